"""Collects what qualifies a verdict: hints at a mistake in the test, the notes on a pass, and a busy machine."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING, Annotated, Any

from splitbrain.harness.run.checks.figures import Figures, by_key, first, if_known

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CAVEATS_MAX = 12
BUSY_LOAD = 2.0  # the load average for each core at which a task waits as long as it runs


def _distinct(one: tuple[str, ...], other: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(dict.fromkeys((*one, *other)))


def _in_both(one: tuple[str, ...], other: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(text for text in one if text in other)


def _first_of_each_code(one: dict[str, str], other: dict[str, str]) -> dict[str, str]:
    return dict(islice(by_key(first)(one, other).items(), CAVEATS_MAX))


class Remarks(Figures, frozen=True):
    """What may explain a verdict other than a pass."""

    #: The declarations that would explain a failure.
    hints: Annotated[tuple[str, ...], _distinct] = ()
    #: The load average for each core, on real time.
    machine_load: Annotated[float, max] = 0.0

    def busy_machine_notes(self) -> list[str]:
        """Return a note for the verdict `unknown`, if a run on real time had to share the CPUs with much other work."""
        if self.machine_load < BUSY_LOAD:
            return []
        busy = f"the machine was busy, with a load average of {self.machine_load:g} for each core"
        return [f"note: {busy}; that can make a verdict unknown, so try again with less other work"]


class Caveats(Figures, frozen=True):
    """What weakens the pass of some run."""

    #: The notes of the checks that passed, such as what they have left unchecked, by their code.
    notes: Annotated[dict[str, str], _first_of_each_code] = {}

    def to_json(self) -> dict[str, Any]:
        return {"caveats": list(self.notes.values())} if self.notes else {}


class WeakPass(Figures, frozen=True):
    """What weakens the pass of every run."""

    is_reported = False
    counts_basic_checks = False

    #: Why a broken system would have passed too, as far as all valid runs agree; None without a valid run.
    warnings: Annotated[tuple[str, ...] | None, if_known(_in_both)] = None


def count(run: FinishedRun) -> Iterator[Figures]:
    # A check that shows a bug prints its own hints with it.
    hints = tuple(hint for check in run.checks if not check.shows_bug for hint in check.hints)
    yield Remarks(hints, run.record.machine_load)
    notes: dict[str, str] = {}
    for check in run.checks:
        notes = _first_of_each_code(notes, check.caveats)
    yield Caveats(notes)
