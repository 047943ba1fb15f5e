"""A scenario, that is, a user's asyncio program in the simulator, as a `Subject`.

The nodes of a scenario are known only once it runs, so its faults are drawn during the run. A plan without nodes means
"draw the faults from the seed"; a stored plan lists the nodes and the faults. A search runs one seed in many event
orders, by delaying a few events each time; these are its `late` events.

`scenario_store` is imported only when it is needed, because it would double the start-up time of a passing test.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from splitbrain.harness.addons.asyncio.scenario import Ran, Scenario
from splitbrain.harness.addons.asyncio.scenario.divergence import NONDETERMINISTIC, difference
from splitbrain.harness.addons.asyncio.scenario.faults import FaultPlan
from splitbrain.harness.addons.asyncio.scenario.observer import ScenarioObserver
from splitbrain.harness.addons.asyncio.scenario.runner import ScenarioRunner
from splitbrain.harness.addons.asyncio.scenario_failure import ExplainedRun, explain
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials.settings import require_variables
from splitbrain.harness.errors import SetupError
from splitbrain.harness.process.interrupts import UNINTERRUPTED
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.coverage.effect import Effects
from splitbrain.harness.run.checks.figures import Figures
from splitbrain.harness.run.checks.nodes.completion import Exits
from splitbrain.harness.run.checks.nodes.disk import DiskLimits, limits_of_run
from splitbrain.harness.run.checks.nodes.properties import Properties
from splitbrain.harness.run.checks.progress.stats import attempts_in
from splitbrain.harness.search.subjects.base import (
    SHRINK_S,
    Reduction,
    Rerun,
    Result,
    StoredRun,
    Task,
    Totals,
    result_of,
    with_digest,
)
from splitbrain.harness.search.subjects.settings import rerun_command
from splitbrain.harness.search.subjects.stored_failures import note_stored
from splitbrain.nemesis.node_exits import count_excused

if TYPE_CHECKING:
    from splitbrain.harness.definition.plan import Plan
    from splitbrain.harness.run.execute import Execution
    from splitbrain.harness.run.progress import Progress


class ScenarioSubject:
    """A scenario function; satisfies `Subject`.

    Attributes:
        watch: variables whose values appear in the timeline of a failure.
        shows_output: let the program's output through instead of capturing it.
        is_debugged: skip the determinism check, whose second run would hit each breakpoint again.
        warning: set if two runs of a seed had the same history, but took different steps.
        on_order: called with the number of event orders that a search has run.
        last: the full result of the latest call of `run`, including the exception, which a `Result` cannot hold.
    """

    def __init__(self, function: Scenario) -> None:
        self.function = function
        self.watch: tuple[str, ...] = ()
        self.shows_output = False
        self.is_debugged = False
        self.warning = ""
        self.on_order: Callable[[int], None] = lambda _: None
        self.last: Ran | None = None

    def validate(self, plan: Plan) -> None:
        """Reject a plan that refers to a secret which this machine lacks; the simulator requires nothing else."""
        require_variables(plan.config)

    def run(self, task: Task) -> Result:
        """Run and check one seed; if `Task.keep` is set, store a failure."""
        config = task.plan.config if task.plan is not None else task.prepared.config_of(task.seed)
        outcome = self.simulate(config, task.seed, _planned_faults(task.plan), is_quiet=not self.shows_output)
        if task.checks_determinism and outcome.valid == "valid" and not self.is_debugged:
            outcome = self._with_determinism_check(config, outcome)
        self.last = outcome
        needs_command = outcome.valid != "valid" and task.plan is None  # a seed cannot repeat a given plan
        result = replace(
            with_digest(
                result_of(outcome.seed, outcome.checks, config.system, _figures(config, outcome)), outcome.ops
            ),
            totals=Totals.of(outcome.ops, outcome.faults, outcome.sim_seconds),
            command=rerun_command(config, outcome.seed) if needs_command else "",
        )
        if not (result.is_failure and task.keep):
            return result
        try:
            failure = self.explain(config, outcome)
            with UNINTERRUPTED:
                return note_stored(task, replace(result, run_dir=str(self.store(config, failure))))
        except SetupError as error:
            return replace(result, evidence=(*result.evidence, f"the run is not stored: {error}"))

    def _with_determinism_check(self, config: Config, first: Ran) -> Ran:
        """Run the seed again; if the runs diverge, add a check that makes the result unknown."""
        if first.orders > 1:  # a search over event orders has already repeated the seed
            return first
        second = self.simulate(config, first.seed)
        if (divergence := difference(first, second)) is not None:
            message = f"{divergence}; {NONDETERMINISTIC}"
            check = Check(
                "determinism",
                "unknown",
                (message,),
                {"cause": "two runs of one seed differ"},
                code="nondeterministic",
            )
            return first.with_checks((*first.checks, check))
        if first.trace != second.trace:
            self.warning = f"two runs of seed {first.seed} have the same history but took different steps"
        return first

    def execute(self, plan: Plan, run_dir: Path, progress: Progress) -> Execution:  # noqa: ARG002 - too quick to show
        """Run and check a plan, and fill its run directory."""
        from splitbrain.harness.addons.asyncio.scenario_store import write  # noqa: PLC0415 - see the module

        outcome = self.simulate(plan.config, plan.seed, _planned_faults(plan))
        return write(plan.config, self.explain(plan.config, outcome), run_dir)

    def rerun(self, plan: Plan) -> Rerun:
        """Run and check a plan, and store nothing."""
        runner = ScenarioRunner(self.function, plan.config)
        outcome = runner.run(plan.seed, _planned_faults(plan), ScenarioObserver(), reseed=plan.reseed)
        return Rerun.of(outcome.checks, outcome.ops, outcome.record)

    def timeline(self, plan: Plan, signature: str = "") -> str:  # noqa: ARG002 - it shows all failures
        """Run a plan, and describe what happens."""
        return self.explain(plan.config, self.simulate(plan.config, plan.seed, _planned_faults(plan))).text()

    def shrink(
        self,
        plan: Plan,
        seconds: float | None,
        stored: StoredRun | None = None,  # noqa: ARG002 - too quick to report
        signature: str = "",  # noqa: ARG002 - the search keeps the first failure
    ) -> Reduction | None:
        """Find the fewest and shortest faults with which the seed fails in the same way."""
        from splitbrain.harness.addons.asyncio.scenario_store import plan_of  # noqa: PLC0415 - see the module

        outcome = self.simulate(plan.config, plan.seed, _planned_faults(plan))
        if outcome.valid != "invalid":
            return None
        failure = self.explain(plan.config, outcome, shrink_s=seconds or SHRINK_S)
        if failure.search is None:  # the statistics of shrinking; None if there was none
            return None
        shrunk_plan = plan_of(plan.config, plan.seed, failure.ran)
        return Reduction(shrunk_plan, failure.text(), failure.search)

    def simulate(
        self, config: Config, seed: int, events: FaultPlan | None = None, *, is_quiet: bool = True
    ) -> Ran:
        """Run one seed, or search its event orders if the configuration asks for that."""
        runner = ScenarioRunner(self.function, config)
        # Given `late` events select one event order, so there is nothing to search.
        if runner.settings.search is not None and not runner.settings.late:
            return runner.search(seed, events, self.on_order)
        return runner.run(seed, events, ScenarioObserver() if is_quiet else None)

    def explain(self, config: Config, ran: Ran, *, shrink_s: float = 0.0) -> ExplainedRun:
        """Shrink the faults of a run for up to `shrink_s` of CPU time, and record its timeline."""
        return explain(ScenarioRunner(self.function, config), ran, watch=self.watch, shrink_s=shrink_s)

    def store(self, config: Config, failure: ExplainedRun) -> Path:
        """Write a new run directory for a failure.

        Raises:
            SetupError: the store cannot be written.
        """
        from splitbrain.harness.addons.asyncio.scenario_store import create  # noqa: PLC0415 - see the module

        with UNINTERRUPTED:
            return create(config, failure).run_dir


def _planned_faults(plan: Plan | None) -> FaultPlan | None:
    """Return the faults that a plan lists, or None if they are to be drawn from the seed."""
    return plan.faults if plan is not None and (plan.nodes or plan.faults) else None


def _figures(config: Config, outcome: Ran) -> tuple[Figures, ...]:
    """Return those that the checks of a scenario have."""
    return (
        Exits(excused_exits=count_excused(outcome.record.exits).total()),
        DiskLimits(limits_of_run(config, outcome.record)),
        Effects.of(config, outcome.checks),
        Properties(dict(outcome.reached)),
        attempts_in(outcome.checks),
    )
