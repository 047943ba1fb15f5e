"""Find where runs of a scenario diverge.

`difference` compares two runs of one seed, to detect nondeterminism. `first_divergence` compares the variable changes
of a failing run with those of passing runs, to show where the failure began. A variable change is a new value of a
variable that the failing line uses or that the user watches (`harness.addons.asyncio.scenario.variables`).
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from splitbrain.checkers.history import Op
from splitbrain.harness.addons.asyncio.scenario.execute import Ran
from splitbrain.harness.addons.asyncio.scenario.faults import FaultPlan
from splitbrain.harness.addons.asyncio.scenario.observer import ScenarioObserver
from splitbrain.harness.addons.asyncio.scenario.variables import Change, WatchList

SEEDS_TRIED, PASSING_SEEDS = 10, 3  # how many other seeds are tried, and how many passing ones are compared
NONDETERMINISTIC = (
    "the program is nondeterministic: look for set iteration, real files or state kept between runs"
)
_ADDRESS = re.compile(r" at 0x[0-9a-f]+")  # in the messages of exceptions; it does not affect the run

#: Runs the scenario again, with this seed, these faults and this observer.
Rerun = Callable[[int, FaultPlan, ScenarioObserver], Ran]


class Divergence(NamedTuple):
    """The index of the first variable change that passing runs lack, and a note on what they do instead."""

    change: int
    note: str


def difference(first: Ran, second: Ran) -> str | None:
    """Describe the first difference between two runs of one seed; None if there is none."""
    for a, b in zip(first.ops, second.ops, strict=False):
        if a != b:
            return f"two runs of seed {first.seed} differ: first {_encoded(a)}, then {_encoded(b)}"
    ends = [
        (len(run.ops), run.sim_seconds, _ADDRESS.sub("", "\n".join(run.lines))) for run in (first, second)
    ]
    if ends[0] != ends[1]:
        return (
            f"two runs of seed {first.seed} end differently: first {_ending(first)}, then {_ending(second)}"
        )
    return None


def first_divergence(
    changes: Sequence[Change],
    failed: Ran,
    watched: WatchList,
    rerun: Rerun,
    on_time: Rerun | None = None,
) -> Divergence | None:
    """Return the first variable change in which a failing run differs from passing runs, or None.

    The passing runs are chosen in this order:

    1. If the failure needed delayed events, the same seed without these delays.
    2. The same seed without its faults, if it has some and then passes.
    3. Several other seeds. They are compared only up to the point at which they disagree with each other.

    Args:
        changes: the variable changes of the failing run.
        failed: the result of that run; `failed.events` are its faults.
        watched: the variables to record.
        rerun: runs the scenario again.
        on_time: like `rerun`, but without delaying events; None if the failing run delayed none.
    """

    def changes_if_passing(run: Rerun, seed: int, faults: FaultPlan) -> list[Sequence[Change]]:
        """Return a list with the run's variable changes if it passes, else an empty list."""
        observer = ScenarioObserver(watched)
        is_valid = run(seed, faults, observer).valid == "valid"
        return [observer.recorder.changes] if is_valid and observer.recorder is not None else []

    if not changes:
        return None
    if on_time is not None:
        return _compare(
            changes, changes_if_passing(on_time, failed.seed, failed.events), "the run without delayed events"
        )
    if failed.events and (references := changes_if_passing(rerun, failed.seed, ())):
        return _compare(changes, references, "the run without faults")
    others = (
        run
        for seed in range(SEEDS_TRIED)
        if seed != failed.seed
        for run in changes_if_passing(rerun, seed, failed.events)
    )
    references = list(itertools.islice(others, PASSING_SEEDS))
    return _compare(changes, references, "a passing run") if len(references) > 1 else None


def _compare(
    changes: Sequence[Change], references: Sequence[Sequence[Change]], name: str
) -> Divergence | None:
    """Find the first change that differs from the references while they still agree; `name` describes them."""
    for index, (change, *others) in enumerate(itertools.zip_longest(changes, *references)):
        expected = {(other.text, other.location) if other is not None else None for other in others}
        if len(expected) != 1:  # the passing runs disagree
            return None
        (reference,) = expected  # the text and location of their change; None if they have ended
        if change is None or (change.text, change.location) != reference:
            note = (
                f"continues differently, with {reference[0]}"
                if reference is not None
                else "never reaches this step"
            )
            # If the failing run ended first, point at its last change.
            return Divergence(min(index, len(changes) - 1), f"{name} {note}")
    return None


def _ending(run: Ran) -> str:
    """Describe the length and the outcome of a run."""
    failure = f"({run.lines[0][:200]})" if run.lines else "without a failure"
    return f"after {len(run.ops)} lines and {run.sim_seconds:g} s, {failure}"


def _encoded(op: Op) -> str:
    from splitbrain.checkers.interpret.files import encode_op  # noqa: PLC0415 - rare, and slow to import

    return encode_op(op).decode().strip()[:200]
