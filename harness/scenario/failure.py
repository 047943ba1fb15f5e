"""A failing seed, explained: run again with fewer faults, then once more to tell its story."""

from __future__ import annotations

import functools
from dataclasses import dataclass, replace

from splitbrain.harness.scenario.conduct import Events
from splitbrain.harness.scenario.execute import Ran, run
from splitbrain.harness.scenario.given import Scenario
from splitbrain.harness.scenario.parting import parting
from splitbrain.harness.scenario.repeat import difference
from splitbrain.harness.scenario.smaller import smaller
from splitbrain.harness.scenario.tell import story, where
from splitbrain.harness.scenario.watch import Watcher
from splitbrain.harness.sim.isolation.memory import expect_scenario
from splitbrain.harness.sim.kernel.delay_bounding import DelaySchedule

SHRINK_S = 10.0


@dataclass(frozen=True, slots=True)
class Settings:
    """How each seed of a scenario is run; see `run`.

    Attributes:
        late: the numbers of the events that are late.
        watch: variables whose values a story has.
    """

    kinds: tuple[str, ...] = ()
    limit_s: float | None = None
    arg: str | None = None
    late: tuple[int, ...] = ()
    watch: tuple[str, ...] = ()

    def run(
        self, scenario: Scenario, seed: int, events: Events | None = None, watcher: Watcher | None = None,
        lateness: DelaySchedule | None = None,
    ) -> Ran:  # fmt: skip
        """Run one seed; the output of its programs is shown unless somebody watches."""
        if lateness is None and self.late:
            lateness = DelaySchedule(self.late)
        expect_scenario(scenario)
        return run(
            scenario,
            seed,
            kinds=self.kinds,
            limit_s=self.limit_s,
            arg=self.arg,
            events=events,
            watcher=watcher,
            lateness=lateness,
        )


@dataclass(frozen=True, slots=True)
class Failure:
    """A failing seed.

    Attributes:
        ran: the smallest run that was found.
        place: the lines of the user that led to the error, and their values.
        story: what happened in it, in order of time.
        note: what there is to know of the way to it.
    """

    ran: Ran
    place: tuple[str, ...]
    story: tuple[str, ...]
    note: str


def explain(
    scenario: Scenario, failed: Ran, settings: Settings, *, budget_s: float = SHRINK_S, is_fixed: bool = False
) -> Failure:
    """Look for the fewest faults with which a seed fails, and tell what happens.

    Args:
        scenario: what was run.
        failed: the run of that seed.
        settings: how it was run.
        budget_s: processor time to look for fewer faults.
        is_fixed: a second run is known to be the same.
    """

    def again(events: Events, watcher: Watcher | None = None) -> Ran:
        return settings.run(scenario, failed.seed, events, watcher or Watcher())

    parted = difference(failed, again(failed.events)) if not is_fixed else None
    if parted is not None:
        note = f"{parted}; the program takes something that no seed fixes, see docs/simulator.md"
        return Failure(failed, where(failed).lines, (), note)
    least = smaller(failed, again, budget_s=budget_s) if failed.events and budget_s else failed
    wanted = where(least).wanted
    wanted = wanted._replace(everywhere=[*settings.watch, *wanted.everywhere])
    watcher = Watcher(wanted)
    told = again(least.events, watcher)
    parted_at = None
    if told.valid != "valid" and watcher.recorder is not None:
        runs = functools.partial(settings.run, scenario)
        on_time = functools.partial(replace(settings, late=()).run, scenario) if settings.late else None
        parted_at = parting(watcher.recorder.changes, told, wanted, runs, on_time)
    before, after = len(failed.events), len(least.events)
    enough = "is" if after == 1 else "are"
    note = f"{after} of the {before} faults {enough} enough for this failure" if before > after else ""
    return Failure(told, where(told).lines, tuple(story(told, watcher, parted_at)), note)
