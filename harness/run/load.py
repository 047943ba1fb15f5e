"""The load of a run: the operations that the workers perform until the time limit.

The load is usually the plan's list of operations, whose keys and clients may change after a kill (`rereading_load`) or
be left open (`following_load`). It can also be decided during the run, by a generator (`generated_load`) or by an async
test (`conducted_load`).
"""

from __future__ import annotations

import abc
import asyncio
from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.run.worker import Worker
from splitbrain.harness.store.facts import RunRecord


class LoadSource(abc.ABC):
    """Decides which operations the workers perform, and when.

    Attributes:
        is_planned: whether the operations come from the plan. Other sources append theirs to `RunRecord.performed`.
        is_test: whether the operations come from the user's async test. The faults end when that test ends.
    """

    is_planned = False
    is_test = False

    @abc.abstractmethod
    async def perform(self, run: RunContext, workers: Sequence[Worker]) -> None:
        """Perform the load, and return when no operation is in flight."""

    def checks(self) -> tuple[Check, ...]:
        """Return the source's own verdicts on the finished run."""
        return ()

    def stored_plan(self, plan: Plan, record: RunRecord) -> Plan:
        """Return the plan with the choices that were made during the run; the same object if there were none."""
        return plan if self.is_planned else replace(plan, ops=tuple(record.performed), rereads_keys=False)


class PlannedLoad(LoadSource):
    """Starts each operation of the plan at its time, or later if no worker is free for it."""

    is_planned = True

    async def perform(self, run: RunContext, workers: Sequence[Worker]) -> None:
        if not run.plan.config.rate_hz:  # a run with faults only
            await run.sleep_until(run.limit_ns // 1000)
        elif run.plan.shares_operations:
            await self._perform_from_one_queue(run, workers)
        else:
            queues = by_worker(run.plan.ops, workers)
            await asyncio.gather(*(self._perform_in_order(run, worker, ops) for worker, ops in queues))

    async def _perform_from_one_queue(self, run: RunContext, workers: Sequence[Worker]) -> None:
        """Start the operations in order: each on its worker if that is free, else on the one idle for longest."""
        idle = dict.fromkeys(range(len(workers)))  # an ordered set of worker indexes, the longest idle first
        busy: dict[asyncio.Task[str], int] = {}  # the worker index of each operation in flight
        try:
            for started_count, planned in enumerate(run.plan.ops):
                await run.sleep_until(planned.at_us)
                if not idle:
                    ended = next(filter(asyncio.Task.done, busy), None)  # to watch all would cost much more
                    await asyncio.wait(
                        busy if ended is None else [ended], return_when=asyncio.FIRST_COMPLETED
                    )
                for task in [*filter(asyncio.Task.done, busy)]:
                    task.result()
                    idle[busy.pop(task)] = None
                if run.time_is_up():
                    run.record.skipped += len(run.plan.ops) - started_count
                    break
                op = self._choose(run, planned, idle)
                index = op.worker if op.worker in idle else next(iter(idle))
                del idle[index]
                busy[asyncio.create_task(self._perform_one(run, workers[index], op))] = index
            await asyncio.gather(*busy)
        finally:
            for task in busy:
                task.cancel()

    async def _perform_in_order(self, run: RunContext, worker: Worker, ops: list[PlannedOp]) -> None:
        for done_count, op in enumerate(ops):
            await run.sleep_until(op.at_us)
            if run.time_is_up():
                run.record.skipped += len(ops) - done_count
                return
            await self._perform_one(run, worker, self._choose(run, op, [op.worker]))

    def _choose(self, run: RunContext, planned: PlannedOp, idle: Collection[int]) -> PlannedOp:
        """Return the operation to perform for a planned one that is due, given the idle workers."""
        del run, idle
        return planned

    async def _perform_one(self, run: RunContext, worker: Worker, op: PlannedOp) -> str:
        del run
        return await worker.perform(op)


def by_worker(ops: Iterable[PlannedOp], workers: Sequence[Worker]) -> list[tuple[Worker, list[PlannedOp]]]:
    """Pair each worker with the operations that are planned for it."""
    queues: list[tuple[Worker, list[PlannedOp]]] = [(worker, []) for worker in workers]
    for op in ops:
        queues[op.worker][1].append(op)
    return queues
