"""Runs a configured scenario: one seed, or a search through the schedules (orders of events) of one seed.

The search is delay-bounded (`harness.sim.kernel.delay_bounding`). It first runs the schedule without delayed ("late")
events, then every schedule with one, with two, and so on, so the first failure has the fewest delays. An event is
delayed only if that changes the order in which some host sees events. A `DelaySchedule` takes the sequence numbers of
the events to delay; after the run, its `choices()` are the events that could be delayed in addition.

Stored results call a schedule an "order". The parameter `events` is something else: faults to inject instead of random
ones.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.addons.asyncio.scenario.context import Scenario
from splitbrain.harness.addons.asyncio.scenario.execute import Ran, run
from splitbrain.harness.addons.asyncio.scenario.faults import FaultPlan
from splitbrain.harness.addons.asyncio.scenario.observer import ScenarioObserver
from splitbrain.harness.addons.asyncio.sim.isolation.memory import expect_scenario
from splitbrain.harness.definition.config import Config, ScenarioConfig
from splitbrain.harness.definition.config.credentials.references import resolve
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.seeds import Reseed
from splitbrain.harness.sim.kernel.delay_bounding import DelaySchedule


@dataclass(frozen=True, slots=True)
class ScenarioRunner:
    """A scenario function with its configuration."""

    function: Scenario
    config: Config

    @property
    def settings(self) -> ScenarioConfig:
        """The part of the configuration that only scenarios have."""
        assert self.config.scenario is not None, "the configuration of a scenario"
        return self.config.scenario

    def run(
        self,
        seed: int,
        events: FaultPlan | None = None,
        watcher: ScenarioObserver | None = None,
        delays: DelaySchedule | None = None,
        reseed: Reseed | None = None,
    ) -> Ran:
        """Run one seed; the programs' output is shown unless a watcher captures it."""
        settings = self.settings
        if delays is None and settings.late:
            delays = DelaySchedule(settings.late)
        faults: FaultPlan | Callable[[Sequence[str]], FaultPlan] | None = events
        if events is None and settings.fault_plan is not None:
            from splitbrain.harness.definition.plan.documents import read_faults  # noqa: PLC0415 - slow to load

            faults = partial(read_faults, Path(settings.fault_plan))
        # Lets consecutive runs of one scenario reuse their snapshot of global state.
        expect_scenario(self.function)
        result = run(
            self.function,
            seed,
            kinds=self.config.faults,
            limit_s=settings.time_limit_s,
            arg=resolve("arg", settings.arg),  # it may be a reference to a secret
            events=faults,
            watcher=watcher,
            lateness=delays,
            reseed=reseed,
            strict=self.config.strict,
            fields=self.config.fields,
            crash_model=self.config.crash_model,
            require_effect=bool(self.config.require_effect),
            require_each=bool(self.config.require_effect),
        )
        return replace(result, late=settings.late)

    def search(self, seed: int, events: FaultPlan | None, on_order: Callable[[int], None]) -> Ran:
        """Return the result of the first schedule that is not valid, or else of the schedule without delays.

        The verdict is unknown if CPU time runs out first. `on_order` is called with the number of schedules run so far.
        """
        delays_max, budget_s = self.settings.search or 0, self.settings.search_time_s
        deadline_s = time.process_time() + budget_s
        delays = DelaySchedule()
        undelayed = self.run(seed, events, ScenarioObserver(), delays)
        if undelayed.valid != "valid":
            return undelayed
        schedules_run = 1
        reached = dict(undelayed.reached)  # for each `sometimes` assertion, whether it held in any schedule
        # Breadth-first: the delayed events of a schedule that passed, and the events that could be delayed next.
        pending: deque[tuple[tuple[int, ...], Sequence[int]]] = deque()
        first_choices = delays.choices()
        if delays_max:
            pending.append(((), first_choices))
        while pending:
            prefix, choices = pending.popleft()
            for choice in choices:
                if time.process_time() > deadline_s:
                    reason = (
                        f"not covered: {counted(schedules_run, 'order')} with at most "
                        f"{counted(delays_max, 'late event')} took {budget_s:g} s, and there are more; "
                        "shorten the test, search less, or raise --search-time"
                    )
                    return replace(undelayed, orders=schedules_run).with_checks(
                        (*undelayed.checks, Check("search", "unknown", (reason,), code="over-budget"))
                    )
                late = (*prefix, choice)
                delays = DelaySchedule(late)
                result = self.run(seed, events, ScenarioObserver(), delays)
                schedules_run += 1
                on_order(schedules_run)
                if result.valid != "valid":
                    return replace(result, late=late, orders=schedules_run)
                reached |= {name: held or reached.get(name, False) for name, held in result.reached.items()}
                if len(late) < delays_max:
                    pending.append((late, delays.choices()))
        return replace(undelayed, orders=schedules_run, reached=reached)
