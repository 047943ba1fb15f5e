"""Finds the leader of real nodes from their statuses, which are their answers to polls.

A *claim* is a status in which a node says that it leads. Several nodes can claim at once, since a deposed leader may
not know that it is deposed.

Polling lets faults that wait for a new leader work with systems whose logs cannot be parsed. Such a fault is triggered
up to `INTERVAL_S` later than it would be from a log.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from splitbrain.harness.clusters.real.events import EventStream
from splitbrain.harness.clusters.real.node import RealNode

INTERVAL_S = 0.1
#: A system without failover is polled less often, since a poll may cost the server a new connection and thus CPU time.
FIXED_LEADER_INTERVAL_S = 0.5


class Claims:
    """The nodes that claim to be the leader.

    Attributes:
        is_leaderless: the system has no single leader; for example, all nodes claimed to lead in the healthy cluster.
    """

    def __init__(self, term_of: Callable[[Any], int | None]) -> None:
        self.is_leaderless = False
        self._term_of = term_of
        self._order: dict[str, int] = {}  # higher for a claim that began later

    def __len__(self) -> int:
        return len(self._order)

    def nodes(self) -> set[str]:
        """Return the nodes whose last response made the claim."""
        return set(self._order)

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
        # New claims get the next number; claims that were known already keep theirs.
        next_number = max(self._order.values(), default=0) + 1
        self._order = dict.fromkeys(terms, next_number) | self._order
        return max(terms, key=lambda node: (terms[node], self._order[node]), default=None)


class ClaimRecorder:
    """Turns the polls of one node into the events "leader", "still-leader" and "follower"."""

    def __init__(self, node: RealNode, events: EventStream) -> None:
        self._node, self._events = node, events
        self._claim: tuple[int, int] | None = None  # how often the node had been started, and the term
        self._streak = 0  # how many polls in a row have given `_claim`

    @property
    def is_confirmed(self) -> bool:
        """Whether the last two responses claimed the same leadership."""
        return self._claim is not None and self._streak > 1

    @property
    def is_new(self) -> bool:
        """Whether the last response was the first to claim its leadership."""
        return self._claim is not None and self._streak == 1

    def take(self, term: int | None) -> None:
        """Record a response: a leader's term, True for the leader of a system without terms, or None for a follower."""
        name = self._node.name
        claim = None if term is None else (len(self._node.incarnations), term)
        self._streak = self._streak + 1 if claim == self._claim else 1
        if claim is None and self._claim is not None:
            self._events.record(name, "follower")
        elif claim is not None and self._streak == 1:
            self._events.record(name, "leader", term=None if term is True else term, is_polled=True)
        elif claim is not None and self._streak == 2:
            self._events.record(name, "still-leader")
        self._claim = claim
