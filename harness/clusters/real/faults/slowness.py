"""Slows a node down by alternating SIGSTOP and SIGCONT, so that it runs for only a fraction of the time."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Awaitable, Callable, Mapping

RUN_S = 0.01  # how long a slow process runs at a time


class SlowProcesses:
    """The slowed nodes of one run.

    Args:
        may_run: whether a node's process is up and not paused by another fault.
        send: sends a signal to a node's process.
    """

    def __init__(
        self,
        may_run: Callable[[str], Awaitable[bool]],
        send: Callable[[str, signal.Signals], Awaitable[None]],
    ) -> None:
        self._may_run = may_run
        self._send = send
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._held: dict[str, int] = {}

    @property
    def held(self) -> Mapping[str, int]:
        """How often each node was stopped; a node that never was has no entry."""
        return self._held

    async def set(self, node: str, factor: float) -> None:
        """Make a node `factor` times as slow; 1 heals it."""
        task = self._tasks.pop(node, None)
        if task is not None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        if factor > 1:
            self._tasks[node] = asyncio.create_task(self._slow_down(node, factor))

    async def close(self) -> None:
        """Heal all nodes."""
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)

    async def _slow_down(self, node: str, factor: float) -> None:
        try:
            while True:
                await asyncio.sleep(RUN_S)
                if not await self._may_run(node):
                    continue
                await self._send(node, signal.SIGSTOP)
                self._held[node] = self._held.get(node, 0) + 1
                await asyncio.sleep(RUN_S * (factor - 1))
                await self._resume(node)
        finally:
            await asyncio.shield(self._resume(node))

    async def _resume(self, node: str) -> None:
        if await self._may_run(node):
            with contextlib.suppress(Exception):  # it may have died a moment ago
                await self._send(node, signal.SIGCONT)
