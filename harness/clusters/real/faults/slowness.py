"""Slow processes: stopped and let go in turns, so that each gets its share of every tenth of a second."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Awaitable, Callable, Mapping

RUN_S = 0.01  # how long a slow process runs at a time


class SlowProcesses:
    """Those of the nodes that are slow.

    Args:
        may_run: whether the process of a node is up, and nobody has paused it.
        send: a signal to the process of a node.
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
        """How often each node was stopped; nothing of one that never was."""
        return self._held

    async def set(self, node: str, factor: float) -> None:
        """Let the node's process run for a while, and stand for so much longer, again and again; 1 heals it."""
        task = self._tasks.pop(node, None)
        if task is not None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        if factor > 1:
            self._tasks[node] = asyncio.create_task(self._slow_down(node, factor))

    async def close(self) -> None:
        """Let all processes go."""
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
                await self._let_go(node)
        finally:
            await asyncio.shield(self._let_go(node))

    async def _let_go(self, node: str) -> None:
        if await self._may_run(node):
            with contextlib.suppress(Exception):  # it may have died a moment ago
                await self._send(node, signal.SIGCONT)
