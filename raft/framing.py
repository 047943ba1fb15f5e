"""Checksummed frames, which delimit records in files and messages on connections.

A frame is a length, a checksum and a body. The checksum covers the length too, so a damaged length is detected.
"""

from __future__ import annotations

import errno
import struct
import zlib

_HEADER = struct.Struct("<II")  # length, checksum
HEADER_BYTES = _HEADER.size
FRAME_BYTES_MAX = 1 << 30


def _checksum(length: int, body: bytes) -> int:
    return zlib.crc32(body, zlib.crc32(length.to_bytes(4, "little")))


def frame(body: bytes) -> bytes:
    """Prefix a body with its header.

    >>> frame(b"abc")[8:]
    b'abc'

    Raises:
        OSError: the body is longer than `unframe` accepts.
    """
    length = len(body)
    if length > FRAME_BYTES_MAX:
        raise OSError(
            errno.EFBIG, f"{length} bytes are too many for a file of the log; at most {FRAME_BYTES_MAX}"
        )
    return _HEADER.pack(length, _checksum(length, body)) + body


def unframe(data: bytes, offset: int) -> tuple[bytes, int] | None:
    """Return the body of the frame at an offset and the offset after it; None if no intact frame starts there.

    >>> unframe(frame(b"abc"), 0)
    (b'abc', 11)
    >>> unframe(frame(b"abc")[:-1], 0) is None
    True
    """
    if offset + HEADER_BYTES > len(data):
        return None
    length, checksum = _HEADER.unpack_from(data, offset)
    start, end = offset + HEADER_BYTES, offset + HEADER_BYTES + length
    if not 0 < length <= FRAME_BYTES_MAX or end > len(data):
        return None
    body = data[start:end]
    return (body, end) if _checksum(length, body) == checksum else None


class BadFrame(Exception):
    """A peer sent an invalid frame, so its connection must be closed."""


class Unframer:
    """An incremental decoder of the frames on a connection. The first frame may have its own size limit.

    >>> unframer = Unframer(bytes_max=100)
    >>> list(unframer.feed(frame(b"abc") + frame(b"de")[:5]))
    [b'abc']
    >>> list(unframer.feed(frame(b"de")[5:]))
    [b'de']
    """

    def __init__(self, bytes_max: int, *, first_bytes_max: int | None = None) -> None:
        self._bytes_max = bytes_max if first_bytes_max is None else first_bytes_max
        self._later_bytes_max = bytes_max
        self._buffer = bytearray()

    @property
    def unfinished_bytes(self) -> int:
        """How much of the next frame has arrived."""
        return len(self._buffer)

    def feed(self, data: bytes) -> list[bytes]:
        """Add received bytes, and return the bodies of the frames that they complete; raise `BadFrame` if invalid."""
        buffer = self._buffer
        buffer += data
        offset = 0
        bodies: list[bytes] = []
        while len(buffer) - offset >= HEADER_BYTES:
            length, checksum = _HEADER.unpack_from(buffer, offset)
            if not 0 < length <= self._bytes_max:
                raise BadFrame(f"a frame of {length} bytes; at most {self._bytes_max} are taken")
            end = offset + HEADER_BYTES + length
            if end > len(buffer):
                break
            body = bytes(buffer[offset + HEADER_BYTES : end])
            if _checksum(length, body) != checksum:
                raise BadFrame("a frame whose checksum is wrong")
            bodies.append(body)
            self._bytes_max = self._later_bytes_max
            offset = end
        del buffer[:offset]
        return bodies
