"""The data behind the web interface: the runs, nightly runs and saved failures in the served folders.

A *night* is one run of `splitbrain nightly`, which runs many seeds of several configurations (*suites*). A *saved
failure* is a failed run that is kept as a regression test, with a timeline in text (its *story*). Failures of the same
kind have the same *signature*. A *store* is a folder of runs.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from splitbrain.harness.errors import ConfigError
from splitbrain.harness.report.archive import listing
from splitbrain.harness.report.archive.listing import Row
from splitbrain.harness.search.nightly import reports
from splitbrain.harness.search.reproduce.corpus import FailureRecord, read_record
from splitbrain.harness.store import files
from splitbrain.harness.store.stall import Stall

DEFAULT_FOLDERS = ("store", "nightly", "failures")
STORY_BYTES = 100_000  # a longer story is cut off
NIGHTS_SHOWN = 60


class Run(msgspec.Struct, frozen=True):
    """A stored run. `row` is its summary for lists, and `store` is the index of its store in `Site.stores`."""

    row: Row
    store: int
    directory: Path

    @property
    def path(self) -> str:
        """The URL path of the run's page."""
        return f"/run/{self.store}/{self.row.name}"


class Finding(msgspec.Struct, frozen=True):
    """A failure in a nightly report. `harness.search.nightly.findings` describes the fields."""

    name: str
    suite: str
    state: str
    signature: str
    since: str
    status: str = ""
    runs: int = 0
    why: tuple[str, ...] = ()


class _Exercise(msgspec.Struct, frozen=True):
    longest_stall: Stall | None = None


class Suite(msgspec.Struct, frozen=True):
    """The results of one suite in a nightly report.

    `unclear` counts the runs without a verdict, by reason. `without_evidence`, unless it is empty, says what the suite
    failed to test, such as a fault that never took effect.
    """

    name: str
    valid: bool | str
    runs: int = 0
    ops: int = 0
    faults: int = 0
    seconds: float = 0.0
    first_failure_s: float | None = None
    unclear: dict[str, int] = {}
    without_evidence: str = ""
    left_out: tuple[str, ...] = ()
    exercised: _Exercise = _Exercise()

    @property
    def longest_stall_s(self) -> float:
        return self.exercised.longest_stall.seconds if self.exercised.longest_stall else 0.0


class Night(msgspec.Struct, frozen=True):
    """A nightly report, as stored in its JSON file."""

    valid: bool | str
    seed: int
    day: str
    findings: tuple[Finding, ...]
    suites: tuple[Suite, ...]
    started: str = ""
    seconds: float = 0.0
    ended: bool = True
    interrupted: bool = False
    problems: tuple[str, ...] = ()

    @property
    def shown(self) -> str:
        """The start time for display. It includes the time of day, since one day may have several runs."""
        return self.started[:16].replace("T", " ") or self.day

    @property
    def name(self) -> str:
        """A unique name, used in URLs."""
        return f"{self.started or self.day}-{self.seed}"


class Group(msgspec.Struct):
    """The runs and saved failures that have the same signature."""

    signature: str
    runs: list[Run]
    saved: list[tuple[str, FailureRecord, str]]  # the name, metadata and story of each saved failure

    @property
    def last(self) -> str:
        """The date on which the failure was last seen."""
        return max([run.row.day for run in self.runs] + [failure.since for _, failure, _ in self.saved])


_read_night = msgspec.json.Decoder(Night).decode


class Site:
    """The contents of the served folders, read again for each request.

    Raises:
        ConfigError: a folder does not exist, or none was given and no default folder exists.
    """

    def __init__(self, folders: Sequence[Path]) -> None:
        folders = folders or [Path(name) for name in DEFAULT_FOLDERS if Path(name).is_dir()]
        if not folders:
            raise ConfigError(
                f"no directory named {' or '.join(DEFAULT_FOLDERS)} exists here; give the directory of your runs"
            )
        self.folders = folders
        self.stores = [listing.folder_of(folder) for folder in folders]
        # For each store, a cache of the summaries of its runs.
        self._indexes: list[listing.MemoryIndex] = [{} for _ in self.stores]
        self._lock = threading.Lock()

    def runs(self) -> list[Run]:
        """Return the runs of all stores, newest first."""
        runs = []
        with self._lock:
            for number, (store, cache) in enumerate(zip(self.stores, self._indexes, strict=True)):
                runs += [Run(row, number, store / row.name) for row in listing.rows(store, cache)]
        return sorted(runs, key=lambda run: (run.row.started, run.row.name), reverse=True)

    def run(self, store: int, name: str) -> Run | None:
        """Return the run with this name in the store with this index, or None."""
        return next((run for run in self.runs() if (run.store, run.row.name) == (store, name)), None)

    def nights(self) -> list[Night]:
        """Return the nightly reports, oldest first."""
        by_name = {}
        for folder in self.folders:
            # The latest report, then those of earlier nights.
            for file in (folder / reports.VALUES, *sorted((folder / reports.NIGHTS).glob("*.json"))):
                try:
                    night = _read_night(file.read_bytes())
                except (OSError, ValueError, RecursionError):  # skip a missing or corrupt report
                    continue
                by_name[night.name] = night
        return [by_name[name] for name in sorted(by_name)]

    def is_night_running(self) -> bool:
        """Whether a nightly run is in progress in one of the folders."""
        return any(
            files.is_under_way(folder) for folder in self.folders if (folder / reports.VALUES).is_file()
        )

    def saved(self) -> Iterator[tuple[str, FailureRecord, str]]:
        """Yield the name, metadata and timeline of each saved failure."""
        for folder in self.folders:
            for file in sorted(folder.glob(f"*/{files.FAILURE}")):
                try:
                    failure = read_record(file.parent)
                except ConfigError:
                    continue  # skip a damaged failure; `splitbrain nightly` reports it
                yield file.parent.name, failure, _read_story(file.with_name(files.STORY))

    def groups(self) -> list[Group]:
        """Return the failures grouped by signature, most recently seen first."""
        by_signature: dict[str, Group] = defaultdict(lambda: Group("", [], []))
        for run in self.runs():
            if run.row.state == "invalid":
                by_signature[run.row.signature].runs.append(run)
        for name, failure, story in self.saved():
            by_signature[failure.signature].saved.append((name, failure, story))
        for signature, group in by_signature.items():
            group.signature = signature
        return sorted(by_signature.values(), key=lambda group: group.last, reverse=True)


def _read_story(file: Path) -> str:
    try:
        with file.open("rb") as opened:
            return opened.read(STORY_BYTES).decode("utf-8", "replace")
    except OSError:
        return ""
