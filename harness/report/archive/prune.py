"""Remove and compress old runs in a store, which is a folder of run directories. A `Row` summarizes one run.

`tidy` never removes a failed run or a run in progress. Of the other runs it keeps a given number of the newest that
passed, and the same number of those without a verdict. To meet a size limit it removes more of these, oldest first. If
the failed runs alone exceed the limit they stay, and the result shows the remaining size.

`fit` is stricter: it also removes failed runs that have the same signature (kind of failure) as one that it keeps.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.report.archive import listing
from splitbrain.harness.report.archive.listing import Row
from splitbrain.harness.report.archive.packing import files_to_pack, pack
from splitbrain.harness.store import files, store

_UNITS = {"": 1, "k": 10**3, "m": 10**6, "g": 10**9, "t": 10**12}


class Tidied(NamedTuple):
    """The result of `tidy`, or what it would be in a dry run.

    Attributes:
        gone: the removed runs.
        packed: the compressed runs.
        kept: all remaining runs.
        free: the number of bytes freed. A dry run cannot predict what compression saves.
    """

    gone: Sequence[Row]
    packed: Sequence[Row]
    kept: Sequence[Row]
    free: int

    @property
    def size(self) -> int:
        """The total size of the remaining runs."""
        return sum(row.size for row in self.kept)


def tidy(
    directory: Path,
    *,
    passes: int,
    size_max: int | None = None,
    pack_after_s: float,
    dry_run: bool = False,
) -> Tidied:
    """Remove surplus runs, compress the runs older than `pack_after_s`, then remove more to meet `size_max` bytes.

    `passes` is the number of valid runs to keep, and also the number of runs without a verdict to keep.

    Raises:
        SetupError: a run cannot be compressed or removed.
    """
    rows = listing.rows(directory)
    size_before = sum(row.size for row in rows)
    removed = _remove(directory, _surplus_by_count(rows, passes), dry_run=dry_run)
    packed = [row for row in rows if row not in removed and _is_old(row, pack_after_s)]
    packed = [row for row in packed if files_to_pack(directory / row.name)]
    if not dry_run:
        for row in packed:
            with contextlib.suppress(FileNotFoundError):
                pack(directory / row.name)
        rows = listing.rows(directory)
    kept = [row for row in rows if row not in removed]
    if size_max is not None:
        removed_for_size = _remove(directory, _surplus_by_size(kept, size_max), dry_run=dry_run)
        kept = [row for row in kept if row not in removed_for_size]
        removed = [*removed, *removed_for_size]
    if removed and not dry_run:
        # The link `latest` may point to a removed run.
        store.link_newest(directory, kept[0].name if kept else None)
    return Tidied(removed, packed, kept, size_before - sum(row.size for row in kept))


def fit(directory: Path, size_max: int, chosen: Collection[str] = ()) -> int:
    """Compress all runs, remove runs until the store fits in `size_max`, and return the remaining size.

    Runs that did not fail go first, then failures that share their signature with another run. One run of each failure
    stays regardless of its size: one whose name is in `chosen`, or else the newest.

    Raises:
        SetupError: a run cannot be compressed or removed.
    """
    with contextlib.suppress(SetupError):  # on a full disk, this succeeds only after the removals below
        _pack_all(directory)
    rows = listing.rows(directory)
    # The last run of each kind of failure represents it, so order the runs oldest first, with the chosen ones last.
    failures = [row for row in reversed(rows) if row.state == "invalid" or row.name in chosen]
    failures.sort(key=lambda row: row.name in chosen)
    representatives = {(row.system, row.workload, row.signature): row for row in failures}
    others = [row for row in rows if row.state != "running" and row not in representatives.values()]
    size = sum(row.size for row in rows)
    for row in sorted(others, key=lambda run: (run.state == "invalid", run.started, run.name)):
        if size <= size_max:
            break
        size -= sum(run.size for run in _remove(directory, [row], dry_run=False))
    _pack_all(directory)
    return sum(row.size for row in listing.rows(directory))


def _pack_all(directory: Path) -> None:
    """Compress every finished run. If some fail, continue, and raise the last error at the end."""
    last_error = None
    for row in listing.rows(directory):
        try:
            if row.state != "running":
                pack(directory / row.name)
        except SetupError as error:
            last_error = error
    if last_error is not None:
        raise last_error


def _surplus_by_count(rows: Sequence[Row], passes: int) -> Iterator[Row]:
    """Yield the removable runs beyond the newest `passes` valid ones and the newest `passes` without a verdict."""
    for is_valid in (True, False):
        group = [row for row in rows if not is_protected(row) and (row.state == "valid") is is_valid]
        yield from group[passes:]


def _surplus_by_size(rows: Sequence[Row], size_max: int) -> Iterator[Row]:
    """Yield the oldest removable runs until the rest fit in `size_max`."""
    size = sum(row.size for row in rows)
    for row in reversed(rows):
        if size <= size_max:
            return
        if not is_protected(row):
            size -= row.size
            yield row


def _is_old(row: Row, after_s: float) -> bool:
    """Whether a finished run is old enough to compress. A start far in the future, from a wrong clock, counts too."""
    return row.state != "running" and abs(time.time() - row.started) >= after_s


def is_protected(row: Row) -> bool:
    """Whether the run is protected from removal by `tidy`."""
    return row.state in ("invalid", "running")


def _remove(directory: Path, rows: Iterable[Row], *, dry_run: bool) -> list[Row]:
    """Delete the runs, unless this is a dry run, and return those that were deleted."""
    rows = list(rows)
    if dry_run:
        return rows
    removed = []
    for row in rows:
        run_dir = directory / row.name
        if files.is_under_way(run_dir):  # it has started since the listing
            continue
        store.discard(run_dir)
        if run_dir.exists():
            raise SetupError(f"run {run_dir}: cannot be removed; make its directory writable")
        removed.append(row)
    return removed


def bytes_of(text: str, what: str) -> int:
    """Parse a size such as 500MB, and return it in bytes. `what` names it in the error message.

    >>> bytes_of("500MB", "size"), bytes_of("1.5 GB", "size"), bytes_of("2GiB", "size")
    (500000000, 1500000000, 2147483648)

    Raises:
        ConfigError: the text is not a positive size.
    """
    match = re.fullmatch(r"(\d{1,30}(?:\.\d+)?)\s*([kmgt]?)(i?)b?", text.strip().lower())
    size = 0
    if match:
        number, prefix, is_binary = match.groups()
        power = " kmgt".index(prefix or " ")  # 0 without a prefix, 1 for k, 2 for m, and so on
        factor = 1024**power if is_binary else _UNITS[prefix]
        size = int(float(number) * factor)
    if size <= 0:
        raise ConfigError(f"{what} is {text!r}; give a size as in 500MB or 10GB")
    return size
