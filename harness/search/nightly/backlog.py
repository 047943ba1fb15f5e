"""Reads from the JSON of earlier nights the checks that they left out, where their seeds stopped, and their stalls."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Iterable, Sequence
from pathlib import Path

import msgspec

from splitbrain.harness.store.stall import Stall

NIGHTS_READ = 40  # more than a suite has basic checks, so that even one a night reaches them all
TREND_NIGHTS = 7
_COMPLETED = ("passed", "failed", "not reached")


class _Check(msgspec.Struct):
    name: str
    status: str
    has_result: bool = True  # if it is missing, the status alone says so


class _Exercise(msgspec.Struct):
    longest_stall: Stall | None = None


class _Suite(msgspec.Struct):
    name: str
    basic_checks: list[_Check] = []
    exercised: _Exercise = msgspec.field(default_factory=_Exercise)
    next_place: int | None = None


class _Finding(msgspec.Struct):
    name: str


class _Night(msgspec.Struct):
    seed: int
    suites: list[_Suite]
    findings: list[_Finding] = []


class Backlog:
    """The latest nightly runs in a folder. One that cannot be read is left out, since it only affects an order."""

    def __init__(self, folder: Path) -> None:
        self._nights: list[_Night] = []
        for file in sorted(folder.glob("*.json"))[-NIGHTS_READ:]:
            with contextlib.suppress(OSError, ValueError, RecursionError, msgspec.DecodeError):
                self._nights.append(msgspec.json.decode(file.read_bytes(), type=_Night))

    def checks_in_order(self, suite: str, names: Iterable[str]) -> list[str]:
        """Order a suite's basic checks: the longest waiting comes first. A missing one waits for a result."""
        completed = self.completed_checks(suite)
        ran = [
            [
                check.name
                for check in record.basic_checks
                if check.status not in ("not run", "skipped")
                and (check.has_result or check.name in completed)
            ]
            for record in _records_of(suite, self._nights)
        ]
        return _longest_waiting_first(names, ran)

    def failures_in_order(self, names: Iterable[str]) -> list[str]:
        """Order saved failures: the one whose last rerun is the oldest comes first."""
        return _longest_waiting_first(names, [[one.name for one in night.findings] for night in self._nights])

    def completed_checks(self, suite: str) -> set[str]:
        """Return the basic checks of a suite that have run to a verdict."""
        checks = (check for record in _records_of(suite, self._nights) for check in record.basic_checks)
        return {check.name for check in checks if check.has_result and check.status in _COMPLETED}

    def longest_stalls_s(self, suite: str) -> list[float]:
        """Return the length of a suite's longest stall in each of the latest nights, the oldest first; 0 for none."""
        stalls = (record.exercised.longest_stall for record in _records_of(suite, self._nights))
        return [stall.seconds if stall else 0.0 for stall in stalls][-TREND_NIGHTS:]

    def next_place(self, suite: str, seed: int) -> int | None:
        """Return the `SuiteCampaign.next_place` of the latest night that has one.

        A repeated root seed must give the same runs, so only the nights before its first use count.
        """
        earlier = itertools.takewhile(lambda night: night.seed != seed, self._nights)
        places = [
            record.next_place for record in _records_of(suite, earlier) if record.next_place is not None
        ]
        return places[-1] if places else None


def _records_of(suite: str, nights: Iterable[_Night]) -> list[_Suite]:
    return [record for night in nights for record in night.suites if record.name == suite]


def _longest_waiting_first(names: Iterable[str], ran_by_night: Sequence[Iterable[str]]) -> list[str]:
    last_night = {name: number for number, ran in enumerate(ran_by_night) for name in ran}
    return sorted(names, key=lambda name: last_night.get(name, -1))
