"""The Maelstrom wire protocol: messages, error codes, encoding and decoding.

A message is one line of JSON, such as ``{"src": "c1", "dest": "n1", "body": {"type": "read", "msg_id": 3}}``. In the
body, `type` is the kind of message, `msg_id` identifies a request, and `in_reply_to` links a response to its request.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

Body = dict[str, Any]
SHOWN_CHARS = 160  # longer lines are truncated in error messages


class Message(msgspec.Struct, gc=False):
    """A message between nodes, clients or services."""

    src: str
    dest: str
    body: Body


class ErrorCode(NamedTuple):
    """The meaning of an error code. `definite` means that the request had no effect and never will."""

    name: str
    definite: bool


ERRORS: Mapping[int, ErrorCode] = {
    0: ErrorCode("timeout", definite=False),
    1: ErrorCode("node-not-found", definite=True),
    10: ErrorCode("not-supported", definite=True),
    11: ErrorCode("temporarily-unavailable", definite=True),
    12: ErrorCode("malformed-request", definite=True),
    13: ErrorCode("crash", definite=False),
    14: ErrorCode("abort", definite=True),
    20: ErrorCode("key-does-not-exist", definite=True),
    21: ErrorCode("key-already-exists", definite=True),
    22: ErrorCode("precondition-failed", definite=True),
    30: ErrorCode("txn-conflict", definite=True),
}


class RpcError(Exception):
    """An error response from a node.

    Attributes:
        code: the error code; see `ERRORS`. Codes from 1000 on are defined by the node, and are indefinite.
        text: the node's description of the error.
    """

    def __init__(self, code: int, text: str = "") -> None:
        super().__init__(f"error {code}: {text}")
        self.code = code
        self.text = text

    @property
    def name(self) -> str:
        """A short token for the history."""
        return ERRORS[self.code].name if self.code in ERRORS else f"error-{self.code}"

    @property
    def definite(self) -> bool:
        """Whether the request certainly had no effect."""
        return self.code in ERRORS and ERRORS[self.code].definite


class MistakeError(Exception):
    """A protocol violation by a node.

    The message is a sentence without its subject, such as "printed ...". The caller puts the node's name before it.
    """


_decode = msgspec.json.Decoder().decode
_encode = msgspec.json.Encoder().encode


def encode(message: Message) -> bytes:
    """Encode a message as one line of JSON."""
    return _encode(message) + b"\n"


def decode(line: bytes, node: str) -> Message:
    """Parse a line that `node` wrote to its standard output.

    Raises:
        MistakeError: the line is not a valid message.
    """
    try:
        parsed = _decode(line)
    except (msgspec.DecodeError, UnicodeDecodeError):
        if _holds_several_messages(line):
            raise MistakeError(
                f"printed {quote_line(line)}, which is more than one message on a line; end each with a newline, "
                "and hold a lock if several threads print"
            ) from None
        raise MistakeError(
            f"printed {quote_line(line)} to standard output, where each line must be a message in JSON; print "
            "everything else to standard error"
        ) from None
    if not isinstance(parsed, dict):
        raise MistakeError(
            f'printed {quote_line(line)}; a message is an object with "src", "dest" and "body"'
        )
    dest, body = parsed.get("dest"), parsed.get("body")
    if not isinstance(dest, str):
        raise MistakeError(
            f'sent {quote_line(line)}, which has no "dest"; name the node or client that it goes to, '
            'as "src" of the request says'
        )
    if not isinstance(body, dict):
        raise MistakeError(
            f'sent {quote_line(line)}, which has no "body"; give an object with at least a "type"'
        )
    if not isinstance(body.get("type"), str):
        raise MistakeError(f'sent {quote_line(line)}, whose body has no "type"; say what it is, as "echo_ok"')
    src = parsed.get("src", node)
    return Message(src if isinstance(src, str) else node, dest, body)


def _holds_several_messages(line: bytes) -> bool:
    """Whether the line holds several messages, as when two threads print at the same time."""
    try:
        text = line.decode().strip()
        first, end = json.JSONDecoder().raw_decode(text)
    except (ValueError, RecursionError):
        return False
    return isinstance(first, dict) and text[end:].lstrip().startswith("{")


def format_body(body: Body) -> str:
    """Format a body for an error message, truncated if it is long."""
    return quote_line(_encode(body)).strip("'")


def quote_line(line: bytes) -> str:
    """Quote a raw line for an error message, truncated if it is long."""
    text = line.decode(errors="replace").strip()
    return repr(text if len(text) <= SHOWN_CHARS else text[:SHOWN_CHARS] + "...")
