"""The load of a run in which the user's async test requests the operations, one at a time or concurrently.

A `Conductor` wraps that test. `ConductedLoad` passes it a function, `ask`, that performs one operation on a free worker
(one of the run's concurrent clients) and records it in the history.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Protocol, runtime_checkable

from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.run.load import LoadSource
from splitbrain.harness.run.worker import Worker

#: Performs an operation (name, key, value). Returns the outcome as `Worker.perform` does, and the value or the error.
Ask = Callable[[str, Any, Any], Awaitable[tuple[str, Any]]]


@runtime_checkable
class Conductor(Protocol):
    """Runs a user's test against an open cluster."""

    async def conduct(self, cluster: Cluster, ask: Ask) -> None:
        """Run the test, which performs its operations through `ask`."""

    def check(self) -> Check:
        """Return the verdict on how the test ended."""


class ConductedLoad(LoadSource):
    """Gives each operation of the test to a free worker; if all are busy, the operation waits."""

    is_test = True

    def __init__(self, conductor: Conductor) -> None:
        self._conductor = conductor

    async def perform(self, run: RunContext, workers: Sequence[Worker]) -> None:
        free_workers: asyncio.LifoQueue[int] = asyncio.LifoQueue()
        for index in reversed(range(len(workers))):
            free_workers.put_nowait(index)
        in_flight: dict[asyncio.Task[tuple[str, Any]], None] = {}  # an ordered set

        async def ask(f: str, key: Any, value: Any) -> tuple[str, Any]:
            index = await free_workers.get()
            op = PlannedOp(run.cluster.now_ns() // 1000, index, f, key, value)
            run.record.performed.append(op)
            task = asyncio.ensure_future(_perform(workers[index], op))
            in_flight[task] = None

            def release_worker(_: object) -> None:
                del in_flight[task]
                free_workers.put_nowait(index)

            task.add_done_callback(release_worker)
            return await asyncio.shield(task)  # the operation continues if the test cancels its wait

        try:
            await self._conductor.conduct(run.cluster, ask)
        finally:
            await asyncio.gather(*in_flight, return_exceptions=True)

    def checks(self) -> tuple[Check, ...]:
        return (self._conductor.check(),)


async def _perform(worker: Worker, op: PlannedOp) -> tuple[str, Any]:
    outcome = await worker.perform(op)
    return outcome, worker.value if outcome == "ok" else worker.error
