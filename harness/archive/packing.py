"""A run directory in a tenth of its size, file by file.

Rules of this module
    1. What a list and a person read first stays as it is: the results, the report, the story.
    2. A file goes only after its compressed form is whole and on disk, with the time of the original. Whoever is killed
       meanwhile leaves both, and the plain one counts.
"""

from __future__ import annotations

import contextlib
import gzip
import os
import shutil
from pathlib import Path

from splitbrain.harness.archive.listing import files_of
from splitbrain.harness.errors import SetupError
from splitbrain.harness.record import files
from splitbrain.harness.record.files import PACKED

PLAIN = frozenset({files.RESULTS, files.REPORT, files.STORY, files.PAGE})
PACKED_SUFFIXES = (PACKED, ".zst", ".xz", ".bz2", ".png")
SIZE_MIN = 4096  # the file system's block: there is nothing to gain below
LEVEL = 6
_COLUMNS = ".columns"  # a cache that earlier releases wrote


def files_to_pack(run_dir: Path) -> list[Path]:
    """Those that are worth it."""
    return [file for file in files_of(run_dir) if _is_worth_it(file)]


def _is_worth_it(file: Path) -> bool:
    if file.suffix == _COLUMNS:
        return True
    return file.name not in PLAIN and file.suffix not in PACKED_SUFFIXES and file.stat().st_size > SIZE_MIN


def pack(run_dir: Path) -> int:
    """Compress what is worth it; how many bytes that has saved.

    Raises:
        SetupError: the directory cannot be written; what was there is there still.
    """
    saved = 0
    try:
        for file in files_to_pack(run_dir):
            size = file.stat().st_size
            if file.suffix == _COLUMNS:
                file.unlink()
                saved += size
            else:
                saved += size - _pack(file)
    except OSError as error:
        raise SetupError(
            f"run {run_dir}: cannot be compressed ({error.strerror}); free some space, or make the directory writable"
        ) from None
    return saved


def _pack(file: Path) -> int:
    packed = file.with_name(file.name + PACKED)
    beside = file.with_name(f".{packed.name}.{os.getpid()}")
    times = file.stat()
    try:
        beside.unlink(missing_ok=True)  # it may be a link
        with file.open("rb") as plain, beside.open("wb") as raw:
            with gzip.GzipFile(file.name, "wb", LEVEL, raw, times.st_mtime) as out:
                shutil.copyfileobj(plain, out, 1 << 20)
            raw.flush()
            os.fsync(raw.fileno())
        os.utime(beside, ns=(times.st_atime_ns, times.st_mtime_ns))
        beside.replace(packed)
    finally:
        with contextlib.suppress(OSError):
            beside.unlink(missing_ok=True)
    file.unlink()
    return packed.stat().st_size
