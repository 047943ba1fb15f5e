"""Stored values that cannot be decoded. Each is recorded as text, which checkers report as never written.

An adapter that decodes with `decode_value` gets that directly. If its own parser raises instead, the exception must
prove that the value was at fault, and not the message that carried it.

That holds in two cases:

    - In an embedded adapter, `read`, `elements`, `members`, `dequeue` or `drain` raises a decoder's error
      (`decoder_errors`).
    - `read`, `elements` or `members` cannot parse one of our payloads as JSON or UTF-8. The read is then repeated on
      the same connection, to rule out a response that a crash cut short.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection
from typing import Any

from splitbrain.harness.definition.drivers.decoder_errors import decoder_of

PREFIX = "an undecodable value: "
CAUSES_MAX = 5  # how far a chain of exceptions is followed
#: The start of a payload (`harness.definition.drivers.payloads`), or its digits after a damaged start.
_PAYLOAD = re.compile(r'[\s\["]*p-?\d+x|[^{]{0,4096}?[0-9a-f]{200}|\x00{16}')
#: The adapter's methods that return one stored value, and those that return a list of them.
_RETURN_VALUE, _RETURN_LIST = ("read", "dequeue"), ("elements", "members", "drain")


def decode_value(stored: str | bytes | None) -> Any:
    """Decode a stored value from JSON; None stays None. Unlike `json.loads`, this lets a damaged value fail the run.

    >>> decode_value(b"7"), decode_value(None), decode_value('"ab')
    (7, None, 'an undecodable value: "ab')
    """
    try:
        return None if stored is None else json.loads(stored)
    except (ValueError, RecursionError):
        return _describe(_as_text(stored))


def undecoded_hint(read: Any, written: Collection[Any]) -> str:
    """Return advice if a read, or an element of it, is the text of a number that was written; otherwise "".

    >>> undecoded_hint([7, "18"], [7, 18])
    'the read returned the string "18", but the number 18 was written; decode it with `decode_value`'
    >>> undecoded_hint("18", [7]), undecoded_hint("18", [18, "18"])
    ('', '')
    """
    texts = [
        value for value in (read if isinstance(read, list | tuple) else [read]) if isinstance(value, str)
    ]
    for text in texts:
        if type(number := decode_value(text)) is int and number in written and text not in written:
            return (
                f"the read returned the string {json.dumps(text)}, but the number {number} was written; decode it "
                "with `decode_value`"
            )
    return ""


def undecodable_text(error: BaseException | None) -> str | None:
    """Return the text that a parser rejected, or else its message; None unless a decoding error led to this one."""
    for _ in range(CAUSES_MAX):
        if error is None:
            break
        if decoder_of(error):
            return _as_text(getattr(error, "doc", getattr(error, "object", error)))
        error = error.__cause__
    return None


def is_payload(text: str) -> bool:
    """Whether a text is what remains of a payload, rather than a message that contains one."""
    return _PAYLOAD.match(text) is not None


def damaged_result(method: str, text: str) -> str | list[str] | None:
    """Return what a method of an adapter would return for this stored text; None if that is not known."""
    if method in _RETURN_LIST:
        return [_describe(text)]
    return _describe(text) if method in _RETURN_VALUE else None


def _as_text(stored: object) -> str:
    return stored.decode("latin-1") if isinstance(stored, bytes | bytearray) else str(stored)


def _describe(text: str) -> str:
    return PREFIX + (ascii(text[:40])[1:-1] or "no bytes")
