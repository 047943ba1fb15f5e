"""Which runs a store has, and what each came to."""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Literal

import msgspec

from splitbrain.harness.errors import ConfigError
from splitbrain.harness.record import files
from splitbrain.harness.record.files import PACKED
from splitbrain.harness.record.results import read_results

INDEX = ".index.json"
VERSION = 2
WHY_CHARS = 200
_STARTED = re.compile(r"(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)(?=-|\Z)")
_OF_A_RUN = frozenset({files.PLAN, files.PLAN + PACKED, files.RESULTS})

State = Literal["valid", "invalid", "unknown", "running", "unfinished", "damaged"]
STATES: tuple[State, ...] = ("valid", "invalid", "unknown", "running", "unfinished", "damaged")


class Row(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A run, as a list shows it.

    Attributes:
        name: of its directory.
        state: its verdict; `running`; `unfinished`, where it was killed; `damaged`, where its results cannot be read.
        started: seconds since 1970.
        signature: failures of one kind share it.
        why: the first line of what a check said that was not valid.
        size: of all its files.
    """

    name: str
    state: State
    started: float = 0.0
    seed: int | None = None
    system: str = ""
    workload: str = ""
    cluster: str = ""
    bug: str | None = None
    ops: int = 0
    faults: int = 0
    sim_seconds: float = 0.0
    wall_seconds: float = 0.0
    signature: str = ""
    why: str = ""
    size: int = 0

    @property
    def day(self) -> str:
        """When it started, for people."""
        return f"{dt.datetime.fromtimestamp(self.started, dt.UTC):%Y-%m-%d %H:%M}"


#: The times of the directory and of its results, and the size of these.
_Stamp = tuple[int, int, int]


#: What is known of each run, by its name.
Memory = dict[str, tuple[_Stamp, Row]]


class _Index(msgspec.Struct):
    version: int
    rows: dict[str, tuple[_Stamp, Row]]


_read_index = msgspec.json.Decoder(_Index).decode


def folder_of(directory: Path) -> Path:
    """The store that people mean: that folder, or the runs in the folder of a night.

    Raises:
        ConfigError: there is no such folder.
    """
    if not directory.is_dir():
        raise ConfigError(
            f"the store directory '{directory}' does not exist; give the directory of your runs"
        )
    runs = directory / "runs"
    return runs if runs.is_dir() and (directory / "nightly.json").is_file() else directory


def rows(directory: Path, memory: Memory | None = None) -> list[Row]:
    """All runs of a store, the newest first.

    Args:
        directory: the store.
        memory: takes the place of an index that is written down, for who asks again and again.

    Raises:
        ConfigError: the folder cannot be read.
    """
    known = memory or _known(directory)
    found: dict[str, tuple[_Stamp, Row]] = {}
    unsettled: list[Row] = []
    try:
        with os.scandir(directory) as entries:
            names = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
    except OSError as error:
        raise ConfigError(f"store {directory}: {error.strerror}; name another with --store DIR") from None
    for name in names:
        run_dir = f"{directory}/{name}"
        try:
            stamp = _stamp(run_dir)
        except OSError:
            if (row := _without_results(directory / name)) is not None:
                unsettled.append(row)
            continue
        old = known.get(name)
        found[name] = old if old is not None and old[0] == stamp else (stamp, _row(directory / name))
    if memory is not None:
        memory.clear()
        memory.update(found)
    elif found != known:
        _keep(directory, found)
    return sorted((*(row for _, row in found.values()), *unsettled), key=_newest_first, reverse=True)


def _newest_first(row: Row) -> tuple[float, str]:
    return row.started, row.name


def _stamp(run_dir: str) -> _Stamp:
    results = os.stat(f"{run_dir}/{files.RESULTS}")  # noqa: PTH116 - pathlib takes half of the time of a long list
    return os.stat(run_dir).st_mtime_ns, results.st_mtime_ns, results.st_size  # noqa: PTH116


def _known(directory: Path) -> dict[str, tuple[_Stamp, Row]]:
    try:
        index = _read_index((directory / INDEX).read_bytes())
    except (OSError, ValueError, RecursionError):  # there is none, or it is damaged: all is read again
        return {}
    return index.rows if index.version == VERSION else {}


def _keep(directory: Path, found: dict[str, tuple[_Stamp, Row]]) -> None:
    with contextlib.suppress(OSError):  # a store that is read-only or full is read without an index
        files.write_whole(directory / INDEX, msgspec.json.encode(_Index(VERSION, found)))


def _without_results(run_dir: Path) -> Row | None:
    """A run that goes on or was killed; None for a folder that is no run, such as a saved failure."""
    try:
        names = set(os.listdir(run_dir))  # noqa: PTH208 - names only
    except OSError:
        return None
    if not names & _OF_A_RUN or files.FAILURE in names:
        return None
    state: State = "running" if files.is_under_way(run_dir) else "unfinished"
    return Row(name=run_dir.name, state=state, started=_started(run_dir), size=size_of(run_dir))


def _row(run_dir: Path) -> Row:
    started, size = _started(run_dir), size_of(run_dir)
    try:
        results = read_results(run_dir)
        verdict = results.verdict
        signature = results.signature
        if signature is None:
            from splitbrain.harness.verdict import stored  # noqa: PLC0415 - slow to load, and only for old runs

            signature = "" if verdict == "valid" else stored.signature_of(run_dir)
    except ConfigError as error:
        return Row(name=run_dir.name, state="damaged", started=started, size=size, why=str(error)[:WHY_CHARS])
    deciding = (check for check in results.checks.values() if check.valid == results.valid and signature)
    worst = next((check for check in deciding if check.lines), None)
    return Row(
        name=run_dir.name, state=verdict, started=started, size=size, seed=results.seed, system=results.system,
        workload=results.workload, cluster=results.cluster, bug=results.bug, ops=results.ops, faults=results.faults,
        sim_seconds=results.sim_seconds, wall_seconds=results.wall_seconds, signature=signature,
        why=worst.lines[0][:WHY_CHARS] if worst is not None else "",
    )  # fmt: skip


def _started(run_dir: Path) -> float:
    """As its name says, else as the file system does."""
    match = _STARTED.match(run_dir.name)
    if match is not None:
        with contextlib.suppress(ValueError):
            year, month, day, hour, minute, second = map(int, match.groups())
            return dt.datetime(year, month, day, hour, minute, second, tzinfo=dt.UTC).timestamp()
    try:
        return float(int(run_dir.stat().st_mtime))
    except OSError:
        return 0.0


def files_of(run_dir: Path) -> Iterator[Path]:
    """All files of a run, in order."""
    yield from sorted(Path(entry.path) for entry in _entries(run_dir))


def size_of(run_dir: Path) -> int:
    """Bytes of all its files; one that vanishes meanwhile counts nothing."""
    size = 0
    for entry in _entries(run_dir):
        try:  # noqa: SIM105 - a long list has thousands of files
            size += entry.stat(follow_symlinks=False).st_size
        except OSError:
            pass
    return size


def _entries(run_dir: Path) -> Iterator[os.DirEntry[str]]:
    """Its files, also those in folders of it, in no order."""
    folders = [str(run_dir)]
    while folders:
        with contextlib.suppress(OSError), os.scandir(folders.pop()) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    folders.append(entry.path)
                elif entry.is_file(follow_symlinks=False):
                    yield entry


def find(store: Path, wanted: str) -> Path:
    """The run directory that people mean: a path, `latest`, a name in the store, or a part of just one.

    Args:
        store: as for `folder_of`; who gives a path needs none.
        wanted: what they typed.

    Raises:
        ConfigError: there is none, or more than one.
    """
    is_name = wanted not in ("", ".", "..") and "/" not in wanted
    if is_name and store.is_dir() and (folder_of(store) / wanted).is_dir():
        return folder_of(store) / wanted
    path = Path(wanted)
    if path.is_dir():
        if not any((path / name).is_file() for name in (*_OF_A_RUN, files.HISTORY, files.HISTORY + PACKED)):
            raise ConfigError(
                f"run {wanted!r}: the directory holds no run; name a run inside it, or give the folder of "
                "runs as --store"
            )
        return path
    if "/" in wanted:
        raise ConfigError(
            f"run {wanted!r}: no such directory; `splitbrain store list` names the runs of a store"
        )
    directory = folder_of(store)
    fits = [row.name for row in rows(directory) if wanted in row.name]
    if len(fits) == 1:
        return directory / fits[0]
    found = f"{len(fits)} runs match that name, such as {fits[0]}" if fits else "there is no such run"
    raise ConfigError(f"run {wanted!r}: {found} in {directory}; `splitbrain store list` shows the runs")


def matching(found: Iterable[Row], words: Sequence[str], states: Sequence[str] = ()) -> list[Row]:
    """The rows that have all these words anywhere, in one of these states."""
    wanted = [word.casefold() for word in words]
    return [
        row
        for row in found
        if (not states or row.state in states) and all(word in _text(row) for word in wanted)
    ]


def _text(row: Row) -> str:
    parts = (
        row.name,
        row.state,
        row.system,
        row.workload,
        row.cluster,
        row.bug or "",
        row.signature,
        row.why,
    )
    return " ".join(parts).casefold()


def shown_size(size: int) -> str:
    """A size for people.

    >>> shown_size(999), shown_size(1_250_000), shown_size(37_000_000_000)
    ('999 B', '1.2 MB', '37 GB')
    """
    value, unit = float(size), "B"
    for unit in ("B", "kB", "MB", "GB", "TB"):
        if value < 1000 or unit == "TB":
            break
        value /= 1000
    return f"{value:.1f} {unit}" if value < 10 and unit != "B" else f"{value:.0f} {unit}"
