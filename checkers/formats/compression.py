"""Recognizes gzip, zstd, bzip2 and xz by their magic bytes, whatever a file's name.

The decompressors are imported on first use, since most files are plain and the imports take longer than a short check.
"""

from __future__ import annotations

import importlib
import sys
from typing import IO, Any, NamedTuple

HEAD_BYTES = 8  # enough for all magic bytes
_ZSTD_MODULE = "compression.zstd" if sys.version_info >= (3, 14) else "backports.zstd"
_ZSTD_SKIPPABLE_FRAMES = tuple(bytes([first]) + b"\x2a\x4d\x18" for first in range(0x50, 0x60))


class Compression(NamedTuple):
    """A format of compressed files, with the module that reads it."""

    name: str
    module: str
    magic: tuple[bytes, ...]

    def open(self, file: IO[bytes]) -> Any:
        """Return the decompressed content of a file."""
        return importlib.import_module(self.module).open(file)


_COMPRESSIONS = (
    Compression("gzip", "gzip", (b"\x1f\x8b",)),
    Compression("zstd", _ZSTD_MODULE, (b"\x28\xb5\x2f\xfd", *_ZSTD_SKIPPABLE_FRAMES)),
    Compression("bzip2", "bz2", (b"BZh",)),
    Compression("xz", "lzma", (b"\xfd7zXZ\0",)),
)


def compression_of(head: bytes) -> Compression | None:
    """Return the format that a file's first bytes show; None for a plain file."""
    return next((compression for compression in _COMPRESSIONS if head.startswith(compression.magic)), None)


def uncompressed(file: IO[bytes]) -> Any:
    """Return the content of a seekable file that may be compressed."""
    compression = compression_of(file.read(HEAD_BYTES))
    file.seek(0)
    return file if compression is None else compression.open(file)


def damage_errors() -> tuple[type[Exception], ...]:
    """Return what the decompressors raise for damaged data, besides `OSError` and `ValueError`."""
    import lzma  # noqa: PLC0415
    import zipfile  # noqa: PLC0415
    import zlib  # noqa: PLC0415

    zstd = importlib.import_module(_ZSTD_MODULE)
    return EOFError, NotImplementedError, lzma.LZMAError, zipfile.BadZipFile, zlib.error, zstd.ZstdError
