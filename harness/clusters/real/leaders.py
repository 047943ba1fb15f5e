"""Finds the leader of real nodes from their statuses.

The nodes of a system whose logs cannot be parsed are polled, so faults that wait for a new leader work with every
system. They come up to `INTERVAL_S` later than from a log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

INTERVAL_S = 0.1


class Claims:
    """The nodes that claim to be the leader.

    Attributes:
        is_leaderless: several nodes made that claim in the healthy cluster, because all serve alike.
    """

    def __init__(self, term_of: Callable[[Any], int | None]) -> None:
        self.is_leaderless = False
        self._term_of = term_of
        self._order: dict[str, int] = {}  # higher for a claim that began later

    def __len__(self) -> int:
        return len(self._order)

    def leader(self, statuses: Mapping[str, Any]) -> str | None:
        """Return the node with the highest term. Among equal terms the latest claim wins: the other node is deposed.

        >>> claims = Claims(lambda status: 1 if status else None)
        >>> claims.leader({"n1": True, "n2": False}), claims.leader({"n1": True, "n2": True})
        ('n1', 'n2')
        """
        terms = {}
        for node, status in statuses.items():
            if status is None:
                continue
            if (term := self._term_of(status)) is None:
                self._order.pop(node, None)
            else:
                terms[node] = term
        self._order = dict.fromkeys(terms, max(self._order.values(), default=0) + 1) | self._order
        return max(terms, key=lambda node: (terms[node], self._order[node]), default=None)


async def watch(
    leader: Callable[[], Awaitable[str | None]], tell: Callable[[str, str, Mapping[str, Any]], None]
) -> None:
    """Tell of each change, as a log would, until cancelled."""
    before: str | None = None
    while True:
        now = await leader()
        if now is not None and now != before:
            if before is not None:
                tell(before, "follower", {})
            tell(now, "leader", {})
            before = now
        await asyncio.sleep(INTERVAL_S)
