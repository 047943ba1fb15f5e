"""Formats the bytes of a network message for the timeline: Redis commands as words, anything else as a bytes literal.

In RESP, the wire protocol of Redis, a command is an array (`*COUNT`) of bulk strings (`$LENGTH`, then the bytes).
"""

from __future__ import annotations

import re

WORD = re.compile(rb"[!-~]+")  # printable ASCII without spaces, which needs no quotes
_LENGTH = re.compile(rb"([*$])(\d{1,9})\r\n")  # the header of an array (*) or a bulk string ($) in RESP


def readable(data: bytes) -> str:
    r"""Format a message as one line.

    >>> readable(b"*2\r\n$3\r\nGET\r\n$3\r\ntea\r\n"), readable(b"$5\r\na cup\r\n"), readable(b"*2\r\n$3\r\nGE")
    ('GET tea', "'a cup'", "b'*2\\r\\n$3\\r\\nGE'")
    """
    commands, offset = [], 0
    while offset < len(data):
        parsed = _parse_value(data, offset)
        if parsed is None:
            return repr(data)
        text, offset = parsed
        commands.append(text)
    return "; ".join(commands) or repr(data)


def _parse_value(data: bytes, offset: int) -> tuple[str, int] | None:
    """Parse a RESP bulk string or an array of them; return its text and where it ends."""
    header = _LENGTH.match(data, offset)
    if header is None:
        return None
    type_byte, offset, count = header[1], header.end(), int(header[2])
    if type_byte == b"$":
        text, end = data[offset : offset + count], offset + count + 2
        if data[end - 2 : end] != b"\r\n":
            return None
        return text.decode() if WORD.fullmatch(text) else repr(text).removeprefix("b"), end
    words = []
    for _ in range(count):
        item = _parse_value(data, offset) if data[offset : offset + 1] == b"$" else None
        if item is None:
            return None
        word, offset = item
        words.append(word)
    return " ".join(words), offset
