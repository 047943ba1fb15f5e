"""A run whose operations an async test asks for, one after the other or many at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Protocol, runtime_checkable

from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.verdict.checks import Check

Ask = Callable[[str, Any, Any], Awaitable[tuple[str, Any]]]


class Worker(Protocol):
    """A client, see `harness.run.runner`."""

    async def perform_asked(self, op: PlannedOp) -> tuple[str, Any]:
        """Perform an operation, and tell how it ended."""


@runtime_checkable
class Conductor(Protocol):
    """Who asks."""

    async def conduct(self, cluster: Cluster, ask: Ask) -> None:
        """Run the test. `ask` takes an operation, key and value, and returns the outcome and the value or the error."""

    def check(self) -> Check:
        """Judge how the test ended."""


async def conduct(
    conductor: Conductor, cluster: Cluster, workers: Sequence[Worker], performed: list[PlannedOp]
) -> None:
    """Let it ask; more operations at once than there are clients wait for one."""
    free: asyncio.LifoQueue[int] = asyncio.LifoQueue()
    for number in reversed(range(len(workers))):
        free.put_nowait(number)
    going_on: dict[asyncio.Task[tuple[str, Any]], None] = {}

    async def ask(f: str, key: Any, value: Any) -> tuple[str, Any]:
        number = await free.get()
        op = PlannedOp(cluster.now_ns() // 1000, number, f, key, value)
        performed.append(op)
        task = asyncio.ensure_future(workers[number].perform_asked(op))
        going_on[task] = None

        def end(_: object) -> None:
            del going_on[task]
            free.put_nowait(number)

        task.add_done_callback(end)
        return await asyncio.shield(task)  # who gives up does not end the operation

    try:
        await conductor.conduct(cluster, ask)
    finally:
        await asyncio.gather(*going_on, return_exceptions=True)
