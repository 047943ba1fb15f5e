"""Waits until the delayed effects of acknowledged operations are over, so that the final reads see the final state.

An effect is delayed if, for example, a background worker applies it. The *settle time* is the longest such delay.
A system has *settled* when its adapter's method `is_settled` returns true, or when its state has stopped changing.

The state is observed by *trial reads*: unrecorded runs of the final reads. That is impossible if a final operation may
change the state, as the drain of a queue does. If there is no `is_settled` either, the whole settle time is slept.

Trial reads go to one node after another. Nodes that differ, but each keep their state, have settled too: the final
reads then show the difference (`harness.run.checks.history.agreement`).

With `is_settled`, the wait also ends after three settle times without a change. The state may keep changing for three
settle times, or for as long as the load lasted if that is longer. After that there are no final reads, and the run is
unknown. Only a final operation whose name begins with `read` is taken to change nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Any

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.system_profiles import SETTLE_S
from splitbrain.harness.definition.drivers.base import Client
from splitbrain.harness.definition.drivers.contract import IS_SETTLED, System, has_operation, operation_of
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import Components
from splitbrain.harness.definition.plan.model import profile_in
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.checks.history.agreement import unordered

PROGRESS_FACTOR = 3  # the state may keep changing for so many settle times, or for as long as the load lasted
#: If `is_settled` stays false, the system still counts as settled after this many settle times without any change.
STUCK_FACTOR = 3
POLL_S = 0.5
TRIALS = 10  # the number of trial reads in one settle time
#: How often in a row `is_settled` must be true. One call can miss work that is just moving between two queues.
ANSWERS_IN_A_ROW = 2
_UNREAD = object()


def declared_settle_s(config: Config, adapter: System | None) -> float | None:
    """Return the longest delay of an effect; None if neither the settings nor the adapter mention delayed effects."""
    if config.settle_s is not None or adapter is None:
        return config.settle_s
    has_delays = adapter.is_eventually_consistent or has_operation(adapter, IS_SETTLED)
    return SETTLE_S if adapter.settle_s is None and has_delays else adapter.settle_s


class Settling:
    """The wait before the final reads of one run.

    Attributes:
        time_s: the longest delay of an effect; 0 if there is nothing to wait for.
        bound_s: the longest wait. It leaves time to see that the state no longer changes.
        is_declared: the wait ended because `is_settled` returned true.
    """

    def __init__(self, plan: Plan, components: Components) -> None:
        adapter = components.system.adapter
        self._contract = components.contract
        self._has_is_settled = adapter is not None and has_operation(adapter, IS_SETTLED)
        self.is_declared = False
        time_s = declared_settle_s(plan.config, adapter)
        if time_s is None:  # a linearizable system has no delayed effects
            time_s = profile_in(plan).settle_s if components.model is None else 0.0
        self.time_s = time_s if plan.final else 0.0
        self._quiet_factor = STUCK_FACTOR if self._has_is_settled else 1  # settle times without a change
        unit_s = max(self.time_s, 2 * POLL_S)
        # If the system's background workers were down for most of the run, their backlog takes about as long again.
        self.bound_s = max(PROGRESS_FACTOR * unit_s, plan.config.time_limit_s) + self._quiet_factor * unit_s
        self._obstacles: dict[str, str] = {}  # why it has not settled, by source; for the message

    async def wait(self, final: Sequence[PlannedOp], connect: Callable[[], Client]) -> str:
        """Return "" once the system has settled, or at the bound a message that says why it has not."""
        is_read_only = all(op.is_read or operation_of(self._contract, op.f).reads for op in final)
        if not is_read_only and not self._has_is_settled:
            await asyncio.sleep(self.time_s)
            return ""
        # Wait for whichever comes first: the adapter says that it has settled, or the state stops changing.
        waits = [self._until_declared(connect)] if self._has_is_settled else []
        if is_read_only:
            waits.append(self._until_unchanged(final, connect))
        tasks = [asyncio.create_task(wait) for wait in waits]
        try:
            done, _ = await asyncio.wait(tasks, timeout=self.bound_s, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        for task in done:
            task.result()
        if done:
            return ""
        reasons = "; ".join(self._obstacles.values()) or "the trial reads did not finish"
        return (
            f"the system did not settle within {self.bound_s:g} s after all faults were healed ({reasons}); "
            "if it only needs more time, raise --settle or lower --rate"
        )

    async def _until_declared(self, connect: Callable[[], Client]) -> None:
        """Return once the adapter's `is_settled` has been true `ANSWERS_IN_A_ROW` times."""
        streak = 0
        while streak < ANSWERS_IN_A_ROW:
            await asyncio.sleep(POLL_S)
            ((_, answer),) = await _results([PlannedOp(0, 0, IS_SETTLED)], connect)
            streak = streak + 1 if answer is True else 0
            self._obstacles[IS_SETTLED] = f"{IS_SETTLED}: {answer}"
        self.is_declared = True

    async def _until_unchanged(self, final: Sequence[PlannedOp], connect: Callable[[], Client]) -> None:
        """Return once all trial reads succeed, and their results have been the same for long enough."""
        now_s = asyncio.get_running_loop().time
        # The last successful result of each read, by its index: from any node, and from each node.
        latest: dict[int, object] = {}
        latest_by_node: dict[tuple[int, str | None], object] = {}
        first_s = changed_s = now_s()
        while True:
            began_s = now_s()
            results = await _results(final, connect)
            has_changed, failure = False, None
            for index, (node, result) in enumerate(results):
                if isinstance(result, _Failure):
                    failure = result
                    continue
                value = unordered(result)
                has_changed |= value not in (
                    latest.get(index, _UNREAD),
                    latest_by_node.get((index, node), _UNREAD),
                )
                latest[index] = latest_by_node[index, node] = value
            if has_changed:
                changed_s = now_s()
                self._obstacles["reads"] = f"its state still changed after {changed_s - first_s:.0f} s"
            elif failure is not None:
                self._obstacles["reads"] = f"a read fails: {failure}"
            elif began_s - changed_s >= self.time_s * self._quiet_factor:
                return
            await asyncio.sleep(self.time_s / TRIALS)


class _Failure(str):
    """The error of an operation, in place of its result."""

    __slots__ = ()


async def _results(ops: Sequence[PlannedOp], connect: Callable[[], Client]) -> list[tuple[str | None, Any]]:
    """Perform operations with a new client, up to the first that fails. Return the node and the result of each."""
    results: list[tuple[str | None, Any]] = []
    async with contextlib.AsyncExitStack() as stack:
        client = connect()
        stack.push_async_callback(client.close)
        for op in ops:
            outcome = await client.invoke(op.f, op.key, op.value)
            if outcome.type != "ok":
                return [*results, (outcome.node, _Failure(outcome.error or outcome.type))]
            results.append((outcome.node, outcome.value))
    return results
