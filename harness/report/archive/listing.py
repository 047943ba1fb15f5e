"""List and find the runs in a store, which is a folder with one directory for each run.

Each run is summarized as a `Row`. An index caches the rows, so that a listing reads the results only of the runs that
have changed. A run's files may be compressed, and then have the suffix `PACKED`. A *saved failure* is a run that was
turned into a regression test; it is not listed.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Literal

import msgspec

from splitbrain.checkers.formats.unpack import open_lines
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.store import files
from splitbrain.harness.store.files import PACKED
from splitbrain.harness.store.results import read_results

INDEX = ".index.json"
VERSION = 2  # of the index format
WHY_CHARS_MAX = 200  # the maximum length of `Row.why`
# The timestamp that begins a run's name.
_START_TIME = re.compile(r"(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)(?=-|\Z)")
#: The names that `store.store.create` gives.
_RUN_NAME = re.compile(r"\d{8}T\d{6}-.+-.+-seed-?\d+(-\d+)?|.+-.+-seed-?\d+-[0-9a-f]{8}")
_HISTORY_START = b'{"splitbrain":'
_RUN_FILES = frozenset({files.PLAN, files.PLAN + PACKED, files.RESULTS})  # any of these marks a run directory

State = Literal["valid", "invalid", "unknown", "running", "unfinished", "damaged"]
STATES: tuple[State, ...] = ("valid", "invalid", "unknown", "running", "unfinished", "damaged")


class Row(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The summary of a run in a listing.

    Attributes:
        name: the name of its directory.
        state: its verdict; or `running`, `unfinished` (it was killed), or `damaged` (its results are unreadable).
        started: a Unix timestamp.
        signature: the failure signature, which failures of the same kind share.
        why: unless the run is valid, the first line of the message of the check that decided its verdict.
        size: the total size of its files, in bytes.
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
        """The start time in UTC, formatted for display."""
        return f"{dt.datetime.fromtimestamp(self.started, dt.UTC):%Y-%m-%d %H:%M}"


#: What shows that a run has changed: the modification times of its directory and its results, and the results' size.
_Stamp = tuple[int, int, int]


#: An in-memory index, keyed by the run's name.
MemoryIndex = dict[str, tuple[_Stamp, Row]]


class _Index(msgspec.Struct):
    version: int
    rows: dict[str, tuple[_Stamp, Row]]


_read_index = msgspec.json.Decoder(_Index).decode


def folder_of(directory: Path) -> Path:
    """Return the store that a directory stands for: itself, or its `runs` folder if it belongs to a nightly run.

    Raises:
        ConfigError: the directory does not exist.
    """
    if not directory.is_dir():
        raise ConfigError(
            f"the store directory '{directory}' does not exist; give the directory of your runs"
        )
    runs = directory / "runs"
    return runs if runs.is_dir() and (directory / "nightly.json").is_file() else directory


def rows(directory: Path, memory: MemoryIndex | None = None) -> list[Row]:
    """Return all runs in a store, newest first.

    Args:
        directory: the store.
        memory: an index that is updated in place of the index file, for callers that list repeatedly.

    Raises:
        ConfigError: the directory cannot be read.
    """
    cached = memory or _load_index(directory)  # an in-memory index that is still empty starts from the file
    index: dict[str, tuple[_Stamp, Row]] = {}
    incomplete: list[Row] = []
    try:
        with os.scandir(directory) as entries:
            names = [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
    except OSError as error:
        raise ConfigError(f"store {directory}: {error.strerror}; name another with --store DIR") from None
    for name in names:
        if not _is_ours(directory, name):
            continue
        run_dir = f"{directory}/{name}"
        try:
            stamp = _stamp(run_dir)
        except OSError:  # there is no results file
            if (row := _incomplete_row(directory / name)) is not None:
                incomplete.append(row)
            continue
        cached_stamp, cached_row = cached.get(name, (None, None))
        if cached_row is not None and cached_stamp == stamp:
            index[name] = (stamp, cached_row)
        else:
            index[name] = (stamp, _read_row(directory / name))
    if memory is not None:
        memory.clear()
        memory.update(index)
    elif index != cached:
        _save_index(directory, index)
    return sorted((*(row for _, row in index.values()), *incomplete), key=_start_and_name, reverse=True)


def _is_ours(directory: Path, name: str) -> bool:
    """Whether splitbrain has made a folder. A file results.json is no proof, and a user may have renamed a run."""
    if _RUN_NAME.fullmatch(name):
        return True
    try:
        with open_lines(directory / name / files.HISTORY) as history:
            return history.read(len(_HISTORY_START)) == _HISTORY_START
    except (OSError, ValueError):
        return False


def _start_and_name(row: Row) -> tuple[float, str]:
    return row.started, row.name


def _stamp(run_dir: str) -> _Stamp:
    results = os.stat(f"{run_dir}/{files.RESULTS}")  # noqa: PTH116 - pathlib takes half of the time of a long list
    return os.stat(run_dir).st_mtime_ns, results.st_mtime_ns, results.st_size  # noqa: PTH116


def _load_index(directory: Path) -> dict[str, tuple[_Stamp, Row]]:
    try:
        index = _read_index((directory / INDEX).read_bytes())
    except (OSError, ValueError, RecursionError):  # missing or corrupt, so every run is read again
        return {}
    return index.rows if index.version == VERSION else {}


def _save_index(directory: Path, index: dict[str, tuple[_Stamp, Row]]) -> None:
    with contextlib.suppress(OSError):  # a store that is read-only or full is read without an index
        files.write_atomically(directory / INDEX, msgspec.json.encode(_Index(VERSION, index)))


def _incomplete_row(run_dir: Path) -> Row | None:
    """Return the row of a running or killed run; None for any other folder, such as a saved failure."""
    try:
        names = set(os.listdir(run_dir))  # noqa: PTH208 - names only
    except OSError:
        return None
    if not names & _RUN_FILES or files.FAILURE in names:
        return None
    state: State = "running" if files.is_under_way(run_dir) else "unfinished"
    return Row(name=run_dir.name, state=state, started=_started(run_dir), size=size_of(run_dir))


def _read_row(run_dir: Path) -> Row:
    started, size = _started(run_dir), size_of(run_dir)
    try:
        results = read_results(run_dir)
        verdict = results.verdict
        signature = results.signature
        if signature is None:
            from splitbrain.harness.run.checks import migrations  # noqa: PLC0415 - slow to load

            signature = "" if verdict == "valid" else migrations.signature_of(run_dir)
    except ConfigError as error:
        return Row(
            name=run_dir.name, state="damaged", started=started, size=size, why=str(error)[:WHY_CHARS_MAX]
        )
    # Explain the run by the first check that has the run's verdict. A valid run has no signature, and needs no reason.
    deciding = (check for check in results.checks.values() if check.valid == results.valid and signature)
    explaining_check = next((check for check in deciding if check.lines), None)
    return Row(
        name=run_dir.name, state=verdict.value, started=started, size=size, seed=results.seed, system=results.system,
        workload=results.workload, cluster=results.cluster, bug=results.bug, ops=results.ops, faults=results.faults,
        sim_seconds=results.sim_seconds, wall_seconds=results.wall_seconds, signature=signature,
        why=explaining_check.lines[0][:WHY_CHARS_MAX] if explaining_check is not None else "",
    )  # fmt: skip


def _started(run_dir: Path) -> float:
    """Return the start time from the directory's name, or else its modification time."""
    match = _START_TIME.match(run_dir.name)
    if match is not None:
        with contextlib.suppress(ValueError):
            year, month, day, hour, minute, second = map(int, match.groups())
            return dt.datetime(year, month, day, hour, minute, second, tzinfo=dt.UTC).timestamp()
    try:
        return float(int(run_dir.stat().st_mtime))
    except OSError:
        return 0.0


def files_of(run_dir: Path) -> Iterator[Path]:
    """Yield all files of a run, sorted by path."""
    yield from sorted(Path(entry.path) for entry in _entries(run_dir))


def size_of(run_dir: Path) -> int:
    """Return the total size of a run's files, ignoring any that vanish meanwhile."""
    size = 0
    for entry in _entries(run_dir):
        try:  # noqa: SIM105 - a long list has thousands of files
            size += entry.stat(follow_symlinks=False).st_size
        except OSError:
            pass
    return size


def _entries(run_dir: Path) -> Iterator[os.DirEntry[str]]:
    """Yield the regular files under a directory, recursively and in no particular order."""
    folders = [str(run_dir)]
    while folders:
        with contextlib.suppress(OSError), os.scandir(folders.pop()) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    folders.append(entry.path)
                elif entry.is_file(follow_symlinks=False):
                    yield entry


def find(store: Path, wanted: str) -> Path:
    """Return the run directory that the user means by a path, `latest`, a name, or a unique part of a name.

    Args:
        store: as for `folder_of`. It need not exist if `wanted` is a path.
        wanted: the user's text.

    Raises:
        ConfigError: no run matches, or several do.
    """
    # A name in the store wins over a local directory of that name. `latest` is such a name: a link to the newest run.
    is_name = wanted not in ("", ".", "..") and "/" not in wanted
    if is_name and store.is_dir() and (folder_of(store) / wanted).is_dir():
        return folder_of(store) / wanted
    path = Path(wanted)
    if path.is_dir():
        if not any((path / name).is_file() for name in (*_RUN_FILES, files.HISTORY, files.HISTORY + PACKED)):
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
    matches = [row.name for row in rows(directory) if wanted in row.name]
    if len(matches) == 1:
        return directory / matches[0]
    problem = (
        f"{len(matches)} runs match that name, such as {matches[0]}" if matches else "there is no such run"
    )
    raise ConfigError(f"run {wanted!r}: {problem} in {directory}; `splitbrain store list` shows the runs")


def matching(found: Iterable[Row], words: Sequence[str], states: Sequence[str] = ()) -> list[Row]:
    """Return the rows that contain all the words, ignoring case, and are in one of `states` if any are given."""
    wanted = [word.casefold() for word in words]
    return [
        row
        for row in found
        if (not states or row.state in states) and all(word in _searchable_text(row) for word in wanted)
    ]


def _searchable_text(row: Row) -> str:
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
    """Format a number of bytes for display.

    >>> shown_size(999), shown_size(1_250_000), shown_size(37_000_000_000)
    ('999 B', '1.2 MB', '37 GB')
    """
    value, unit = float(size), "B"
    for unit in ("B", "kB", "MB", "GB", "TB"):
        if value < 1000 or unit == "TB":
            break
        value /= 1000
    return f"{value:.1f} {unit}" if value < 10 and unit != "B" else f"{value:.0f} {unit}"
