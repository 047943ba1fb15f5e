"""Selects the files of a node that are kept after a run: those that match the adapter's `keep`.

A failed run also keeps the other files (`with_data`), the smallest first, but only up to `DATA_BYTES_MAX` for each
node, because a database leaves hundreds of megabytes. Our own Raft store has no `keep`, and its files all stay.

For a local directory, `tidy` deletes the rest. For another machine, `archive_script` packs the selection there.

On `docker` and `ssh`, the other files are fetched only if the failure is known before the nodes are removed.

>>> import tempfile
>>> directory = Path(tempfile.mkdtemp())
>>> (directory / "log").mkdir()
>>> _ = (directory / "log" / "a.log").write_text("a"), (directory / "data").write_text("d")
>>> tidy(directory, ["log/*"])
>>> [str(path.relative_to(directory)) for path in sorted(directory.rglob("*"))]
['log', 'log/a.log']
"""

from __future__ import annotations

import contextlib
import io
import tarfile
from collections.abc import Iterator, Sequence
from pathlib import Path, PurePosixPath
from typing import Any

DATA_BYTES_MAX = 32 << 20


def archive_script(directory: PurePosixPath, patterns: Sequence[str], *, with_data: bool = False) -> str:
    """Return a shell script for the node's machine, which writes an archive of the files to keep."""
    listings = [f"ls -d {' '.join(patterns)}"] if patterns else []
    if with_data:
        listings.append(
            "find . -type f -exec stat -c '%s %n' {} + | sort -n | "
            f"awk '(total += $1) <= {DATA_BYTES_MAX}' | cut -d ' ' -f 2-"
        )
    # tar fails if the running node changes a file, but its archive is complete.
    return f"cd {directory} && (({'; '.join(listings)}) | tar -cf - -T - || true) 2>/dev/null"


def unpack(archive: bytes, directory: Path) -> None:
    """Extract the output of `archive_script` into a directory; an empty or damaged archive is ignored."""
    with contextlib.suppress(tarfile.TarError), tarfile.open(fileobj=io.BytesIO(archive)) as packed:
        # The filter is not in the first releases of Python 3.11.
        filter_option: Any = {"filter": "data"} if hasattr(tarfile, "data_filter") else {}
        packed.extractall(directory, **filter_option)  # noqa: S202 - an archive of our own node


def _smallest_files(directory: Path) -> Iterator[Path]:
    """Yield the regular files from the smallest up, as long as they fit into `DATA_BYTES_MAX` together."""
    sizes = []
    for path in directory.rglob("*"):
        with contextlib.suppress(OSError):
            if path.is_file() and not path.is_symlink():
                sizes.append((path.stat().st_size, path))
    total = 0
    for size, path in sorted(sizes):
        total += size
        if total <= DATA_BYTES_MAX:
            yield path


def tidy(directory: Path, patterns: Sequence[str], *, with_data: bool = False) -> None:
    """Remove the files that are not to be kept, and the directories that become empty."""
    kept = {path for pattern in patterns for path in directory.glob(pattern)}
    kept |= {path for match in kept if match.is_dir() for path in match.rglob("*")}
    if with_data:
        kept.update(_smallest_files(directory))
    for path in sorted(directory.rglob("*"), reverse=True):  # a directory comes after its contents
        with contextlib.suppress(OSError):  # a directory that is not empty stays, as do other users' files
            if path.is_dir() and not path.is_symlink():
                path.rmdir()
            elif path not in kept:
                path.unlink()
    if not patterns:
        with contextlib.suppress(OSError):
            directory.rmdir()
