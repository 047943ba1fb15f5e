"""Which version each node runs during a rolling upgrade, as the node itself reports it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

POLL_S = 0.1
REPORT_TIMEOUT_S = 5.0  # after that the upgrade goes on with the next node


class Versions:
    """The versions of one run.

    Args:
        ask: returns a node's version, or None while it does not answer.
        now_ns: the time of the run.

    Attributes:
        changes: each node's first version and every change of it, as dicts with `at_s`, `node` and `version`.
    """

    def __init__(self, ask: Callable[[str], Awaitable[str | None]], now_ns: Callable[[], int]) -> None:
        self.changes: list[dict[str, Any]] = []
        self._ask_version = ask
        self._now_ns = now_ns
        self._reported: dict[str, str] = {}  # each node's latest version
        self._before_switch: dict[str, str | None] = {}  # each node's version before its last `switch`
        self._switched: set[str] = set()  # the nodes that were switched and have not been started since
        self._polls: dict[str, asyncio.Task[None]] = {}

    def switch(self, node: str) -> None:
        """Note that the node will run another version from its next start on."""
        self._before_switch[node] = self._reported.get(node)
        self._switched.add(node)

    def begin(self, nodes: Sequence[str]) -> None:
        """Follow the versions of these nodes, from the start of the run."""
        self._polls = {node: asyncio.create_task(self._poll(node, 0.0)) for node in nodes}

    def started(self, node: str) -> None:
        """Ask a node that has started again for its version, until it answers or the run ends."""
        if node in self._polls:
            self._polls[node].cancel()
            self._polls[node] = asyncio.create_task(self._poll(node, self._now_ns() / 1e9))
            self._switched.discard(node)

    async def _poll(self, node: str, at_s: float) -> None:
        """Ask until the node answers. Record a new version with the time `at_s`, at which the node was started."""
        while (version := await self._ask_version(node)) is None:  # noqa: ASYNC110 - only the node knows
            await asyncio.sleep(POLL_S)
        if version != self._reported.get(node):
            self._reported[node] = version
            self.changes.append({"at_s": round(at_s, 3), "node": node, "version": version})

    async def change_of(self, node: str) -> tuple[str | None, str | None]:
        """Return the versions that a node reported before and after its last switch; None where it reported none."""
        poll = self._polls[node]
        await asyncio.wait([poll], timeout=REPORT_TIMEOUT_S)
        has_reported = (
            node not in self._switched and poll.done() and not poll.cancelled() and not poll.exception()
        )
        return self._before_switch.get(node), self._reported[node] if has_reported else None

    async def close(self) -> None:
        """Stop asking."""
        for poll in self._polls.values():
            poll.cancel()
        await asyncio.gather(*self._polls.values(), return_exceptions=True)
