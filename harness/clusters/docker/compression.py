"""Decompresses image archives and their layers."""

from __future__ import annotations

import gzip
import io
import sys
import zlib
from typing import IO

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

DECOMPRESSION_ERRORS = (zlib.error, zstd.ZstdError)
# The first bytes of compressed data.
GZIP, ZSTD = b"\x1f\x8b", b"\x28\xb5\x2f\xfd"
ZSTD_SKIPPABLE = tuple(bytes([first]) + b"\x2a\x4d\x18" for first in range(0x50, 0x60))


def uncompressed(source: IO[bytes]) -> IO[bytes] | io.BufferedIOBase:
    """Return the content of a file that may be compressed with gzip or zstd."""
    start = source.read(len(ZSTD))
    source.seek(0)
    if start == ZSTD or start in ZSTD_SKIPPABLE:
        return zstd.ZstdFile(source)
    return gzip.GzipFile(fileobj=source) if start.startswith(GZIP) else source
