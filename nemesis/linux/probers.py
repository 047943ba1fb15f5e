"""Manages one prober for each node: a small program that measures round trips to other nodes (`nemesis.linux.prober`).

1. Each prober has one request in flight at a time.
2. If a caller is cancelled, the prober keeps running, and the next request waits for the abandoned response. This is
   common: a short fault ends before its probes do, and the next fault follows soon.
3. A prober that has timed out is ended, since its late response would be mistaken for the next one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Protocol

NO_ANSWER = "nothing"  # begins the text that `Conversation.ask` returns after a timeout or the program's exit


class Conversation(Protocol):
    """A program on a node that responds to each line with a line."""

    async def ask(self, line: str) -> str:
        """Send a line and return the response. Without one, the text is empty or begins with `NO_ANSWER`."""

    async def beat(self) -> None:
        """Send a heartbeat: an empty line, which gets no response. Ignore it if the program has ended."""

    async def close(self) -> None:
        """Close the program's input, and wait for it to exit."""


class Probers:
    """The prober processes of all nodes.

    Args:
        start: starts the prober on a node.
    """

    def __init__(self, start: Callable[[str], Awaitable[Conversation]]) -> None:
        self._start = start
        self._running: dict[str, Conversation] = {}
        self._requests: dict[str, asyncio.Future[str]] = {}
        self._locks: dict[str, asyncio.Lock] = {}

    @property
    def all(self) -> Iterable[Conversation]:
        """The running probers."""
        return self._running.values()

    async def open(self, node: str) -> None:
        """Start a node's prober, so that the first request need not wait for it."""
        async with self._locks.setdefault(node, asyncio.Lock()):
            await self._get_or_start(node)

    async def ask(self, node: str, line: str) -> str:
        """Send a request to a node's prober and return the response; empty if the prober was ended meanwhile."""
        async with self._locks.setdefault(node, asyncio.Lock()):
            if (previous := self._requests.get(node)) is not None:
                await asyncio.wait([previous])
                if not _is_answered(previous):
                    await self.leave(node)
            program = await self._get_or_start(node)
            request = self._requests[node] = asyncio.ensure_future(program.ask(line))
            request.add_done_callback(_is_answered)  # retrieves the exception, in case the caller has gone
            await asyncio.wait([request])  # unlike a plain await, this does not pass our cancellation on
        return "" if request.cancelled() else request.result()

    async def _get_or_start(self, node: str) -> Conversation:
        if node not in self._running:
            self._running[node] = await self._start(node)
        return self._running[node]

    async def leave(self, node: str) -> None:
        """End a node's prober, even during a request."""
        request, program = self._requests.pop(node, None), self._running.pop(node, None)
        if request is not None:
            request.cancel()
            await asyncio.gather(request, return_exceptions=True)
        if program is not None:
            await program.close()

    async def leave_all(self) -> None:
        """End all probers, even if that fails for some."""
        results = await asyncio.gather(
            *(self.leave(node) for node in (*self._running,)), return_exceptions=True
        )
        for error in filter(None, results):  # raise the first error, if any
            raise error


def _is_answered(request: asyncio.Future[str]) -> bool:
    """Whether a request got its response, so that no late one can follow."""
    if request.cancelled() or request.exception() is not None:
        return False
    return bool(request.result()) and not request.result().startswith(NO_ANSWER)
