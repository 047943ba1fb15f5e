"""Explains a failing seed of a scenario: shrinks its faults, then runs it once more to record the timeline.

The `events` of a run are its faults. Its `late` events are those that a search over event orders has delayed.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

import msgspec

from splitbrain.harness.addons.asyncio.scenario.divergence import (
    NONDETERMINISTIC,
    difference,
    first_divergence,
)
from splitbrain.harness.addons.asyncio.scenario.execute import Ran
from splitbrain.harness.addons.asyncio.scenario.faults import FaultPlan
from splitbrain.harness.addons.asyncio.scenario.observer import ScenarioObserver
from splitbrain.harness.addons.asyncio.scenario.runner import ScenarioRunner
from splitbrain.harness.addons.asyncio.shrinker import FaultShrinker
from splitbrain.harness.addons.asyncio.sim.world import TEST
from splitbrain.harness.addons.asyncio.timeline import events_of, failure_location
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.report.timeline.text import render
from splitbrain.harness.search.shrink.driver import Shrunk
from splitbrain.harness.store.check_kinds import check_kind

ROWS_MAX = 40  # of the timeline
SHRINK_S = 10.0
OTHER_SEEDS = 3  # tried to find out whether a failure without faults depends on the seed


@dataclass(frozen=True, slots=True)
class ExplainedRun:
    """A failing run with its explanation.

    Attributes:
        ran: the smallest run that was found.
        source_lines: the user's source lines that led to the error, with their values.
        story: the timeline.
        note: what shrinking achieved, that the seed matters, or that the program is nondeterministic.
        search: the statistics of shrinking; None if the run cannot be repeated.
    """

    ran: Ran
    source_lines: tuple[str, ...]
    story: tuple[str, ...]
    note: str
    search: Shrunk[FaultPlan, Ran] | None = None

    def lines(self) -> list[str]:
        """Return the whole explanation: the reason, the source lines, the timeline and the notes."""
        timeline = ["", *self.story] if self.story else []
        if any(re.search(rf"\b{TEST}\b", row) for row in self.story):
            timeline.insert(
                1, f'in this timeline, "{TEST}" is the host that runs the scenario and its clients'
            )
        notes = [f"note: {note}" for note in self.ran.notes]
        return [
            *self.ran.lines,
            *map(mask, (*self.source_lines, *timeline, *filter(None, [self.note]), *notes)),
        ]

    def text(self) -> str:
        """Return `lines` as the content of a file."""
        return "".join(f"{line}\n" for line in self.lines())


def explain(
    runner: ScenarioRunner, failed: Ran, *, watch: Sequence[str] = (), shrink_s: float = SHRINK_S
) -> ExplainedRun:
    """Explain a run.

    Args:
        runner: made the run.
        failed: the run.
        watch: more variables whose values the timeline shows.
        shrink_s: CPU time to look for fewer faults.
    """
    if any(check_kind(check.name).needs_several_runs for check in failed.checks):
        return ExplainedRun(failed, (), (), "")
    runner = _with_settings(runner, late=failed.late, require_effect=runner.config.require_effect)

    def rerun(events: FaultPlan, observer: ScenarioObserver | None = None) -> Ran:
        return replace(runner.run(failed.seed, events, observer or ScenarioObserver()), orders=failed.orders)

    # Shrinking needs a run that repeats exactly.
    if (divergence := difference(failed, rerun(failed.events))) is not None:
        note = f"{divergence}; {NONDETERMINISTIC}"
        return ExplainedRun(failed, failure_location(failed).lines, (), note)
    shrinker = FaultShrinker(failed, rerun, shrink_s)
    search, smallest = shrinker.shrink(), shrinker.best_run
    if search.is_interrupted:
        raise KeyboardInterrupt
    # Run once more with an observer, which records the variables of the failing source lines, and those that the user
    # asked for (in every function: `everywhere`).
    watch_list = failure_location(smallest).watched
    watch_list = watch_list._replace(everywhere=[*watch, *watch_list.everywhere])
    observer = ScenarioObserver(watch_list)
    observed_run = rerun(smallest.events, observer)
    diverges_at = None
    if observed_run.valid != "valid" and observer.recorder is not None:
        # Find the first value that differs from passing runs. Those may have no faults, so no effect is required.
        run_without_delays = (
            _with_settings(runner, late=(), require_effect=False).run if failed.late else None
        )
        run_other_seed = _with_settings(runner, late=failed.late, require_effect=False).run
        diverges_at = first_divergence(
            observer.recorder.changes, observed_run, watch_list, run_other_seed, run_without_delays
        )
    faults_before, faults_after = len(failed.events), len(smallest.events)
    verb = "is" if faults_after == 1 else "are"
    note = (
        f"shrinking showed that {faults_after} of the {faults_before} faults {verb} enough for this failure"
        if faults_before > faults_after
        else ""
    )
    if observed_run.valid == "invalid" and not runner.config.faults and not failed.events and not failed.late:
        note = _timing_note(runner, failed.seed)
    timeline = render(events_of(observed_run, observer, diverges_at), ROWS_MAX)
    return ExplainedRun(observed_run, failure_location(observed_run).lines, tuple(timeline), note, search)


def _timing_note(runner: ScenarioRunner, seed: int) -> str:
    """For a failure without faults: return a note if another seed passes, since the failure then depends on timing."""
    for other in range(seed + 1, seed + 1 + OTHER_SEEDS):
        if runner.run(other, (), ScenarioObserver()).valid == "valid":
            return (
                f"seed {other} passes, so the failure depends on what the seed controls: random values, "
                "and the timing of messages, timers and threads"
            )
    return ""


def _with_settings(
    runner: ScenarioRunner, *, late: tuple[int, ...], require_effect: bool | None
) -> ScenarioRunner:
    """Return a copy of the runner with these two settings."""
    settings = msgspec.structs.replace(runner.settings, late=late)
    config = msgspec.structs.replace(runner.config, scenario=settings, require_effect=require_effect)
    return replace(runner, config=config)
