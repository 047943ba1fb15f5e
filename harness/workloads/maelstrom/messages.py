"""Messages between nodes, clients and services, and the errors that a body can carry.

A message on the wire is a line such as ``{"src": "c1", "dest": "n1", "body": {"type": "read", "msg_id": 3}}``. In a
body, `type` says what it is, `msg_id` numbers it, and `in_reply_to` has the number of the request that it answers.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

Body = dict[str, Any]
SHOWN_CHARS = 160


class Message(msgspec.Struct, gc=False):
    """What one sends to another."""

    src: str
    dest: str
    body: Body


class ErrorCode(NamedTuple):
    """A code of an ``error`` body; a definite one says that the request was not done and never will be."""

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
    """A node answered with an error.

    Attributes:
        code: its number; see `ERRORS`. Numbers from 1000 on are the node's own, and indefinite.
        text: what the node said about it.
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
        """Whether the request certainly was not done."""
        return self.code in ERRORS and ERRORS[self.code].definite


class MistakeError(Exception):
    """A node broke the protocol; a sentence without the node's name in front."""


_decode = msgspec.json.Decoder().decode
_encode = msgspec.json.Encoder().encode


def encode(message: Message) -> bytes:
    """The line of a message."""
    return _encode(message) + b"\n"


def decode(line: bytes, node: str) -> Message:
    """The message that a node wrote on its standard output.

    Raises:
        MistakeError: it is none.
    """
    try:
        found = _decode(line)
    except (msgspec.DecodeError, UnicodeDecodeError):
        if _holds_several(line):
            raise MistakeError(
                f"printed {shown(line)}, which is more than one message on a line; end each with a newline, and "
                "hold a lock if several threads print"
            ) from None
        raise MistakeError(
            f"printed {shown(line)} to standard output, where each line must be a message in JSON; print everything "
            "else to standard error"
        ) from None
    if not isinstance(found, dict):
        raise MistakeError(f'printed {shown(line)}; a message is an object with "src", "dest" and "body"')
    dest, body = found.get("dest"), found.get("body")
    if not isinstance(dest, str):
        raise MistakeError(
            f'sent {shown(line)}, which has no "dest"; name the node or client that it goes to, '
            'as "src" of the request says'
        )
    if not isinstance(body, dict):
        raise MistakeError(f'sent {shown(line)}, which has no "body"; give an object with at least a "type"')
    if not isinstance(body.get("type"), str):
        raise MistakeError(f'sent {shown(line)}, whose body has no "type"; say what it is, as "echo_ok"')
    src = found.get("src", node)
    return Message(src if isinstance(src, str) else node, dest, body)


def _holds_several(line: bytes) -> bool:
    """Whether a message follows another, as when two threads print at the same time."""
    try:
        text = line.decode().strip()
        found, end = json.JSONDecoder().raw_decode(text)
    except (ValueError, RecursionError):
        return False
    return isinstance(found, dict) and text[end:].lstrip().startswith("{")


def told(body: Body) -> str:
    """A body as it can be quoted in a sentence."""
    return shown(_encode(body)).strip("'")


def shown(line: bytes) -> str:
    """A line as it can be quoted in a sentence."""
    text = line.decode(errors="replace").strip()
    return repr(text if len(text) <= SHOWN_CHARS else text[:SHOWN_CHARS] + "...")
