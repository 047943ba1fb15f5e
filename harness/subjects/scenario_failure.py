"""The explanation of a failing seed: shrink its faults, then run it once more to record the timeline."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

import msgspec

from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.report.timeline.scenario import events_of, failure_location
from splitbrain.harness.report.timeline.text import render
from splitbrain.harness.scenario.divergence import NONDETERMINISTIC, difference, first_divergence
from splitbrain.harness.scenario.execute import ScenarioResult
from splitbrain.harness.scenario.faults import FaultPlan
from splitbrain.harness.scenario.observer import ScenarioObserver
from splitbrain.harness.scenario.runner import ScenarioRunner
from splitbrain.harness.shrink.driver import Shrunk
from splitbrain.harness.shrink.scenario import FaultShrinker
from splitbrain.harness.sim.world import TEST

ROWS_MAX = 40
SHRINK_S = 10.0
OTHER_SEEDS = 3


@dataclass(frozen=True, slots=True)
class ExplainedRun:
    """An explained run.

    Attributes:
        ran: the smallest run that was found.
        place: the user's source lines that led to the error, with their values.
        story: the timeline.
        note: what shrinking achieved, that the seed matters, or that the program is nondeterministic.
        search: the figures of shrinking; None if the run cannot be repeated.
    """

    ran: ScenarioResult
    place: tuple[str, ...]
    story: tuple[str, ...]
    note: str
    search: Shrunk[FaultPlan, ScenarioResult] | None = None

    def lines(self) -> list[str]:
        """Return the whole explanation: the reason, the source lines, the timeline and the notes."""
        timeline = ["", *self.story] if self.story else []
        if any(re.search(rf"\b{TEST}\b", row) for row in self.story):
            timeline.insert(
                1, f'in this timeline, "{TEST}" is the host that runs the scenario and its clients'
            )
        notes = [f"note: {note}" for note in self.ran.notes]
        return [*self.ran.lines, *map(mask, (*self.place, *timeline, *filter(None, [self.note]), *notes))]

    def text(self) -> str:
        """Return `lines` as the content of a file."""
        return "".join(f"{line}\n" for line in self.lines())


def explain(
    runner: ScenarioRunner, failed: ScenarioResult, *, watch: Sequence[str] = (), shrink_s: float = SHRINK_S
) -> ExplainedRun:
    """Explain a run.

    Args:
        runner: made the run.
        failed: the run.
        watch: more variables whose values the timeline shows.
        shrink_s: CPU time to look for fewer faults.
    """
    if any(check.name in ("search", "determinism") for check in failed.checks):  # no single run shows these
        return ExplainedRun(failed, (), (), "")
    runner = _with(runner, late=failed.late, require_effect=runner.config.require_effect)

    def rerun(events: FaultPlan, watcher: ScenarioObserver | None = None) -> ScenarioResult:
        return replace(runner.run(failed.seed, events, watcher or ScenarioObserver()), orders=failed.orders)

    if (divergence := difference(failed, rerun(failed.events))) is not None:
        note = f"{divergence}; {NONDETERMINISTIC}"
        return ExplainedRun(failed, failure_location(failed).lines, (), note)
    shrinker = FaultShrinker(failed, rerun, shrink_s)
    search, smallest = shrinker.shrink(), shrinker.best_run
    if search.is_interrupted:
        raise KeyboardInterrupt
    wanted = failure_location(smallest).watched
    wanted = wanted._replace(everywhere=[*watch, *wanted.everywhere])
    watcher = ScenarioObserver(wanted)
    watched = rerun(smallest.events, watcher)
    diverges_at = None
    if watched.valid != "valid" and watcher.recorder is not None:
        # The runs to compare with may have no faults, and must still be able to pass.
        on_time = _with(runner, late=(), require_effect=False).run if failed.late else None
        other = _with(runner, late=failed.late, require_effect=False).run
        diverges_at = first_divergence(watcher.recorder.changes, watched, wanted, other, on_time)
    before, after = len(failed.events), len(smallest.events)
    verb = "is" if after == 1 else "are"
    note = (
        f"shrinking showed that {after} of the {before} faults {verb} enough for this failure"
        if before > after
        else ""
    )
    if watched.valid == "invalid" and not runner.config.faults and not failed.events and not failed.late:
        note = _timing_note(runner, failed.seed)
    timeline = render(events_of(watched, watcher, diverges_at), ROWS_MAX)
    return ExplainedRun(watched, failure_location(watched).lines, tuple(timeline), note, search)


def _timing_note(runner: ScenarioRunner, seed: int) -> str:
    """For a failure without faults: say so if the schedule matters, since one run on a real loop may hide it."""
    for other in range(seed + 1, seed + 1 + OTHER_SEEDS):
        if runner.run(other, (), ScenarioObserver()).valid == "valid":
            return (
                f"seed {other} passes, so the failure depends on what the seed controls: random values, "
                "and the timing of messages, timers and threads"
            )
    return ""


def _with(runner: ScenarioRunner, *, late: tuple[int, ...], require_effect: bool | None) -> ScenarioRunner:
    settings = msgspec.structs.replace(runner.settings, late=late)
    config = msgspec.structs.replace(runner.config, scenario=settings, require_effect=require_effect)
    return replace(runner, config=config)
