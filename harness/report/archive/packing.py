"""Compress a run directory file by file, to about a tenth of its size.

The files that listings and users read first (`NEVER_PACKED`) stay uncompressed. An original is removed only after its
compressed copy is complete, synced, and has the same modification time. If the process is killed in between, both
files remain, and readers use the original.
"""

from __future__ import annotations

import contextlib
import gzip
import os
import shutil
from pathlib import Path

from splitbrain.harness.errors import SetupError
from splitbrain.harness.report.archive.listing import files_of
from splitbrain.harness.store import files
from splitbrain.harness.store.files import PACKED

NEVER_PACKED = frozenset({files.RESULTS, files.REPORT, files.STORY, files.PAGE})
PACKED_SUFFIXES = (PACKED, ".zst", ".xz", ".bz2", ".png")  # files that are already compressed
SIZE_MIN = 4096  # a smaller file already fits in one block of the file system
GZIP_LEVEL = 6
# The suffix of a cache that nothing reads; it is deleted instead of compressed.
_COLUMNS = ".columns"


def files_to_pack(run_dir: Path) -> list[Path]:
    """Return the files of a run that `pack` would compress or delete."""
    return [file for file in files_of(run_dir) if _should_pack(file)]


def _should_pack(file: Path) -> bool:
    if file.suffix == _COLUMNS:
        return True
    return (
        file.name not in NEVER_PACKED
        and file.suffix not in PACKED_SUFFIXES
        and file.stat().st_size > SIZE_MIN
    )


def pack(run_dir: Path) -> int:
    """Compress the large files of a run, and return the number of bytes saved.

    Raises:
        SetupError: the directory cannot be written. No data is lost.
    """
    saved = 0
    try:
        for file in files_to_pack(run_dir):
            size = file.stat().st_size
            if file.suffix == _COLUMNS:
                file.unlink()
                saved += size
            else:
                saved += size - _pack_file(file)
    except OSError as error:
        raise SetupError(
            f"run {run_dir}: cannot be compressed ({error.strerror}); free some space, or make the directory writable"
        ) from None
    return saved


def _pack_file(file: Path) -> int:
    """Replace a file with its compressed copy, and return the size of the copy."""
    packed = file.with_name(file.name + PACKED)
    temporary = file.with_name(f".{packed.name}.{os.getpid()}")
    original_stat = file.stat()
    try:
        temporary.unlink(missing_ok=True)  # if a symbolic link has this name, do not write through it
        with file.open("rb") as source, temporary.open("wb") as target:
            with gzip.GzipFile(file.name, "wb", GZIP_LEVEL, target, original_stat.st_mtime) as compressor:
                shutil.copyfileobj(source, compressor, 1 << 20)
            target.flush()
            os.fsync(target.fileno())
        os.utime(temporary, ns=(original_stat.st_atime_ns, original_stat.st_mtime_ns))
        temporary.replace(packed)
    finally:
        with contextlib.suppress(OSError):
            temporary.unlink(missing_ok=True)
    file.unlink()
    return packed.stat().st_size
