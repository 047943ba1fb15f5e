"""An async test that drives a cluster, as a `Subject`: `splitbrain.simulate(system=...)`.

Each seed is an ordinary run with the test in place of the workload's operations. Faults are injected until the test
ends. The test must not raise, and the history of its operations must fit the workload's model.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from splitbrain.harness.addons.asyncio.scenario.checks import check_test
from splitbrain.harness.addons.asyncio.scenario.context import eventually
from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.definition.config.deadline import Deadline
from splitbrain.harness.definition.drivers.contract import Refused
from splitbrain.harness.definition.plan import Plan, components
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.conducted_load import Ask
from splitbrain.harness.run.execute import Execution, execute
from splitbrain.harness.run.progress import Progress
from splitbrain.harness.search.shrink.driver import Budget
from splitbrain.harness.search.subjects.base import SHRINK_REAL_S, SHRINK_S, Reduction, StoredRun
from splitbrain.harness.search.subjects.cluster import ClusterSubject
from splitbrain.harness.seeds import Streams
from splitbrain.harness.store import store
from splitbrain.harness.store.results import find_results

TEST_CHECK = "test"
RETRY_PAUSE_S = 0.1
TEST_LIMIT_FACTOR = 20.0  # a test times out after this many times the run's time limit

Test = Callable[["Running"], Coroutine[Any, Any, Any]]


class Running:
    """The argument `sim` of a test on a cluster.

    Attributes:
        world: the cluster, which can `kill`, `start`, `pause` and `resume` a node by its name.
        nodes: the names of the nodes.
    """

    def __init__(self, plan: Plan, cluster: Cluster, ask: Ask) -> None:
        self.world = cluster
        self.nodes: Sequence[str] = plan.nodes
        self._ask = ask
        self._streams = Streams(plan.seed)

    async def ask(self, f: str, key: Any = None, value: Any = None) -> Any:
        """Perform an operation of the workload, as ``ask("write", "x", 1)``, and return its result.

        Any number may be in flight at once. A `cas` whose condition does not hold returns False.

        Raises:
            Refused: the operation certainly did not take effect.
            TimeoutError: the operation may or may not have taken effect.
        """
        outcome, result = await self._ask(f, key, value)
        if outcome == "ok":
            return result
        if outcome == "mismatch":
            return False
        error = (TimeoutError if outcome == "info" else Refused)(f"{f} of {key}: {result}")
        error.add_note("a correct system may do this during a fault; catch it, or see sim.ask_until_answered")
        raise error

    async def ask_until_answered(
        self, f: str, key: Any = None, value: Any = None, *, within: float = 120.0
    ) -> Any:
        """Like `ask`, but repeat the operation until it succeeds, for up to `within` seconds.

        After an unknown outcome, only a `read` or a `write` is repeated, since others could take effect twice. The
        earlier write may still take effect later, so do not expect a second value of its key to last.

        Raises:
            Refused: no attempt took effect.
            TimeoutError: an attempt may or may not have taken effect.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + within
        error_type: type[Exception] = Refused
        while True:
            try:
                return await self.ask(f, key, value)
            except (Refused, TimeoutError) as error:
                if isinstance(error, TimeoutError):
                    error_type = TimeoutError
                    if f not in ("read", "write"):
                        raise
                if loop.time() >= deadline_s:
                    raise error_type(f"no answer within {within:g} s: {error}") from None
            await asyncio.sleep(RETRY_PAUSE_S)

    def stream(self, name: str) -> random.Random:
        """Return a random number generator for the test's own choices, determined by the seed and the name."""
        return self._streams.stream(f"test/{name}")

    async def eventually(self, condition: Callable[[], Any], *, within: float, every: float = 0.1) -> Any:
        """Wait until a condition holds; see `Sim.eventually`."""
        return await eventually(condition, within=within, every=every)


class _Conductor:
    """Runs the user's test in place of the workload's clients; satisfies `harness.run.conducted_load.Conductor`."""

    def __init__(self, plan: Plan, test: Test) -> None:
        self.error: BaseException | None = None
        self._plan = plan
        self._test = test

    async def conduct(self, cluster: Cluster, ask: Ask) -> None:
        """Run the test. Its exception is saved and not raised, because the run must still heal and be checked."""
        limit_s = self._plan.config.time_limit_s * TEST_LIMIT_FACTOR
        try:
            async with asyncio.timeout(limit_s) as limit:
                await self._test(Running(self._plan, cluster, ask))
        except (KeyboardInterrupt, asyncio.CancelledError, GeneratorExit):
            raise
        except BaseException as error:  # noqa: BLE001 - any exception is the test's outcome, even `pytest.skip`
            self.error = (
                TimeoutError(f"the test took longer than {limit_s:g} s") if limit.expired() else error
            )

    def check(self) -> Check:
        """Judge how the test ended."""
        return check_test(self.error)


class ClusterTestSubject(ClusterSubject):
    """A cluster on which a user's test performs the operations.

    Attributes:
        error: what the test raised in the most recent run.
    """

    def __init__(self, test: Test) -> None:
        super().__init__()
        self.error: BaseException | None = None
        self._test = test

    def shrink(
        self, plan: Plan, seconds: float | None, stored: StoredRun | None = None, signature: str = ""
    ) -> Reduction | None:
        """Shrink the operations that the test made; if the test itself failed, rerun it with fewer faults."""
        if stored is None:
            return None
        results = find_results(stored.run_dir)
        # If the test itself did not fail, a checker did: drop the test (`scenario`), and shrink as for a workload.
        if results is not None and results.details.get(TEST_CHECK, {}).get("valid") is not False:
            return super().shrink(
                replace(plan, config=replace(plan.config, scenario=None)), seconds, stored, signature
            )
        from splitbrain.harness.addons.asyncio.faults_only import FaultShrinker  # noqa: PLC0415 - only for a failure
        from splitbrain.harness.search.subjects.shrinking import stored_timeline  # noqa: PLC0415 - likewise

        is_real_time = plan.config.repeatability == "statistical"
        budget = Budget(seconds or (SHRINK_S if plan.config.cluster_kind.is_simulated else SHRINK_REAL_S))
        shrunk = FaultShrinker(
            plan,
            budget,
            stored.report,
            run=self._record,
            directory=stored.store,
            tries=stored.tries if is_real_time else 1,
        ).shrink()
        if shrunk.run is None:
            # No run failed. That is inconclusive on real time or after Ctrl-C; otherwise the plan does not fail.
            return Reduction(plan, "", shrunk) if is_real_time or shrunk.is_interrupted else None
        store.link_newest(stored.store, shrunk.run.run_dir.name)
        return Reduction(shrunk.case, stored_timeline(shrunk.run), shrunk, shrunk.run)

    def _record(
        self, plan: Plan, run_dir: Path, progress: Progress, deadline: Deadline | None = None
    ) -> Execution:
        conductor = _Conductor(plan, self._test)
        execution = execute(
            plan, components.resolve(plan.config), run_dir, progress, live=conductor, deadline=deadline
        )
        self.error = conductor.error
        return execution
