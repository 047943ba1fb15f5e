"""Which runs go when a store is tidied up.

Rules of this module
    1. A failure stays, and so does a run that goes on. Of the others the newest stay: so many that passed, and as many
       that have no verdict.
    2. A size is reached by the removal of more of these, the oldest first. Where the failures alone are larger, they
       stay, and whoever asked is told.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.archive import listing
from splitbrain.harness.archive.listing import Row
from splitbrain.harness.archive.packing import files_to_pack, pack
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.record import store

_UNITS = {"": 1, "k": 10**3, "m": 10**6, "g": 10**9, "t": 10**12}


class Tidied(NamedTuple):
    """What was done, or is to be done.

    Attributes:
        gone: the runs that are removed.
        packed: those that are compressed.
        kept: all that stay.
        free: bytes that this makes free; of a compressed run nobody knows them before.
    """

    gone: Sequence[Row]
    packed: Sequence[Row]
    kept: Sequence[Row]
    free: int

    @property
    def size(self) -> int:
        """Of what stays."""
        return sum(row.size for row in self.kept)


def tidy(
    directory: Path,
    *,
    passes: int,
    size_max: int | None = None,
    pack_after_s: float,
    dry_run: bool = False,
) -> Tidied:
    """Remove and compress runs of a store. What is old is compressed before runs go for the sake of the size.

    Raises:
        SetupError: a run cannot be compressed or removed.
    """
    rows = listing.rows(directory)
    size_before = sum(row.size for row in rows)
    gone = _removed(directory, _beyond(rows, passes), dry_run=dry_run)
    packed = [row for row in rows if row not in gone and _is_old(row, pack_after_s)]
    packed = [row for row in packed if files_to_pack(directory / row.name)]
    if not dry_run:
        for row in packed:
            with contextlib.suppress(FileNotFoundError):
                pack(directory / row.name)
        rows = listing.rows(directory)
    kept = [row for row in rows if row not in gone]
    if size_max is not None:
        more = _removed(directory, _too_much(kept, size_max), dry_run=dry_run)
        kept = [row for row in kept if row not in more]
        gone = [*gone, *more]
    if gone and not dry_run:
        store.link_newest(directory, kept[0].name if kept else None)
    return Tidied(gone, packed, kept, size_before - sum(row.size for row in kept))


def fit(directory: Path, size_max: int, chosen: Collection[str] = ()) -> int:
    """Compress all runs, and remove some until the rest fits; the size that is left.

    First those without a verdict go, then failures of which another run has the same signature. One run of each failure
    stays, however large it is: one whose name is among the chosen, or else the newest.

    Raises:
        SetupError: a run cannot be compressed or removed.
    """
    with contextlib.suppress(SetupError):  # on a full disk there is room once something is removed
        _pack_all(directory)
    rows = listing.rows(directory)
    failures = [row for row in reversed(rows) if row.state == "invalid" or row.name in chosen]
    failures.sort(key=lambda row: row.name in chosen)
    last = {(row.system, row.workload, row.signature): row for row in failures}
    others = [row for row in rows if row.state != "running" and row not in last.values()]
    size = sum(row.size for row in rows)
    for row in sorted(others, key=lambda one: (one.state == "invalid", one.started, one.name)):
        if size <= size_max:
            break
        size -= sum(one.size for one in _removed(directory, [row], dry_run=False))
    _pack_all(directory)
    return sum(row.size for row in listing.rows(directory))


def _pack_all(directory: Path) -> None:
    """Every run that is over; of several that cannot be compressed the last is told."""
    trouble = None
    for row in listing.rows(directory):
        try:
            if row.state != "running":
                pack(directory / row.name)
        except SetupError as error:
            trouble = error
    if trouble is not None:
        raise trouble


def _beyond(rows: Sequence[Row], passes: int) -> Iterator[Row]:
    """All but the newest that passed, and the newest without a verdict."""
    for is_valid in (True, False):
        mine = [row for row in rows if not is_safe(row) and (row.state == "valid") is is_valid]
        yield from mine[passes:]


def _too_much(rows: Sequence[Row], size_max: int) -> Iterator[Row]:
    """The oldest, until the rest fits."""
    size = sum(row.size for row in rows)
    for row in reversed(rows):
        if size <= size_max:
            return
        if not is_safe(row):
            size -= row.size
            yield row


def _is_old(row: Row, after_s: float) -> bool:
    """A run of next year was made while the clock was wrong."""
    return row.state != "running" and abs(time.time() - row.started) >= after_s


def is_safe(row: Row) -> bool:
    """Whether nothing removes it."""
    return row.state in ("invalid", "running")


def _removed(directory: Path, rows: Iterable[Row], *, dry_run: bool) -> list[Row]:
    rows = list(rows)
    if dry_run:
        return rows
    gone = []
    for row in rows:
        run_dir = directory / row.name
        if store.is_under_way(run_dir):  # since a moment ago
            continue
        store.discard(run_dir)
        if run_dir.exists():
            raise SetupError(f"run {run_dir}: cannot be removed; make its directory writable")
        gone.append(row)
    return gone


def bytes_of(text: str, what: str) -> int:
    """A size as people type it.

    >>> bytes_of("500MB", "size"), bytes_of("1.5 GB", "size"), bytes_of("2GiB", "size")
    (500000000, 1500000000, 2147483648)

    Raises:
        ConfigError: it is none.
    """
    match = re.fullmatch(r"(\d{1,30}(?:\.\d+)?)\s*([kmgt]?)(i?)b?", text.strip().lower())
    factor = _UNITS[match[2]] if match else 0
    if match and match[3]:
        factor = 1024 ** " kmgt".index(match[2] or " ")
    found = int(float(match[1]) * factor) if match else 0
    if found <= 0:
        raise ConfigError(f"{what} is {text!r}; give a size as in 500MB or 10GB")
    return found
