"""What there is to be shown: the runs, the nights and the saved failures in the folders that people name."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from splitbrain.harness.archive import listing
from splitbrain.harness.archive.listing import Row
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.nightly import reports
from splitbrain.harness.nightly.corpus import Failure
from splitbrain.harness.record import files, links

DEFAULTS = ("store", "nightly", "failures")
STORY_BYTES = 100_000
NIGHTS_SHOWN = 60


class Run(msgspec.Struct, frozen=True):
    """A run, and the address of its page."""

    row: Row
    store: int
    directory: Path

    @property
    def path(self) -> str:
        """Of its page."""
        return f"/run/{self.store}/{self.row.name}"


class Finding(msgspec.Struct, frozen=True):
    """A finding of a night; see `harness.nightly.reports.to_json`."""

    name: str
    suite: str
    state: str
    signature: str
    since: str
    status: str = ""
    runs: int = 0
    why: tuple[str, ...] = ()


class Suite(msgspec.Struct, frozen=True):
    """A suite of a night."""

    name: str
    valid: bool | str
    runs: int = 0
    ops: int = 0
    faults: int = 0
    seconds: float = 0.0
    first_failure_s: float | None = None
    unclear: dict[str, int] = {}
    without_evidence: str = ""


class Night(msgspec.Struct, frozen=True):
    """A night, as its file has it."""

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
        """When it began, for people; two may have begun on one day."""
        return self.started[:16].replace("T", " ") or self.day

    @property
    def name(self) -> str:
        """One of its own."""
        return f"{self.started or self.day}-{self.seed}"


class Group(msgspec.Struct):
    """Failures with one signature."""

    signature: str
    runs: list[Run]
    saved: list[tuple[str, Failure, str]]

    @property
    def last(self) -> str:
        """When it was seen last."""
        return max([run.row.day for run in self.runs] + [failure.since for _, failure, _ in self.saved])


_read_night = msgspec.json.Decoder(Night).decode
_read_failure = msgspec.json.Decoder(Failure).decode


class Site:
    """All of it, looked up anew for each page.

    Raises:
        ConfigError: a folder does not exist, or there is none.
    """

    def __init__(self, folders: Sequence[Path]) -> None:
        folders = folders or [Path(name) for name in DEFAULTS if Path(name).is_dir()]
        if not folders:
            raise ConfigError(
                f"no directory named {' or '.join(DEFAULTS)} exists here; give the directory of your runs"
            )
        self.folders = folders
        self.stores = [listing.folder_of(folder) for folder in folders]
        self._memories: list[listing.Memory] = [{} for _ in self.stores]
        self._lock = threading.Lock()

    def runs(self) -> list[Run]:
        """Of all stores, the newest first."""
        found = []
        with self._lock:
            for number, (store, memory) in enumerate(zip(self.stores, self._memories, strict=True)):
                found += [Run(row, number, store / row.name) for row in listing.rows(store, memory)]
        return sorted(found, key=lambda run: (run.row.started, run.row.name), reverse=True)

    def run(self, store: int, name: str) -> Run | None:
        """That one, if there is one."""
        return next((run for run in self.runs() if (run.store, run.row.name) == (store, name)), None)

    def nights(self) -> list[Night]:
        """In order of time."""
        found = {}
        for folder in self.folders:
            for file in (folder / reports.VALUES, *sorted((folder / reports.NIGHTS).glob("*.json"))):
                try:
                    night = _read_night(file.read_bytes())
                except (
                    OSError,
                    ValueError,
                    RecursionError,
                ):  # there is none, or it is damaged: the others are shown
                    continue
                found[night.name] = night
        return [found[name] for name in sorted(found)]

    def night_goes_on(self) -> bool:
        """Whether one is at work on one of the folders."""
        return any(
            files.is_under_way(folder) for folder in self.folders if (folder / reports.VALUES).is_file()
        )

    def saved(self) -> Iterator[tuple[str, Failure, str]]:
        """Name, facts and story of each saved failure."""
        for folder in self.folders:
            for file in sorted(folder.glob(f"*/{files.FAILURE}")):
                try:
                    links.require_contained(file.parent)
                    failure = _read_failure(file.read_bytes())
                except (
                    ConfigError,
                    OSError,
                    ValueError,
                    RecursionError,
                ):  # `splitbrain nightly` tells what is wrong with it
                    continue
                yield file.parent.name, failure, _text(file.with_name(files.STORY))

    def groups(self) -> list[Group]:
        """Failures by their signature, the one that was seen last first."""
        found: dict[str, Group] = defaultdict(lambda: Group("", [], []))
        for run in self.runs():
            if run.row.state == "invalid":
                found[run.row.signature].runs.append(run)
        for name, failure, story in self.saved():
            found[failure.signature].saved.append((name, failure, story))
        for signature, group in found.items():
            group.signature = signature
        return sorted(found.values(), key=lambda group: group.last, reverse=True)


def _text(file: Path) -> str:
    try:
        with file.open("rb") as opened:
            return opened.read(STORY_BYTES).decode("utf-8", "replace")
    except OSError:
        return ""
