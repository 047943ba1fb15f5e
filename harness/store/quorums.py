"""The evidence on whether responses had a majority behind them; see `harness.run.early_responses`.

A replicated store should acknowledge a write only once it knows that a majority of its nodes has it. On a virtual
cluster, the harness sees every TCP segment and every sync to disk, so it can tell when a node cannot have known that.
Such an operation is a *suspect*. Here it is the operation with the index 4:

>>> Suspect(Suspicion.UNSYNCED_WRITE, 4, "n1", ("n1",), invoked_us=0, spread_us=20, completed_us=90).describe()
'acknowledges [4], although to its knowledge only n1 has synced it'
"""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple

import msgspec

from splitbrain.checkers.verdict.words import listed


class Suspicion(StrEnum):
    """What a response may not have waited for."""

    UNREPLICATED_WRITE = "unreplicated-write"  # no majority had received the write
    UNSYNCED_WRITE = "unsynced-write"  # a majority had received it, but had not synced it to disk
    UNCONFIRMED_READ = "unconfirmed-read"  # the node answered a read without asking a majority


class Suspect(msgspec.Struct, frozen=True):
    """A successful operation without a majority behind it.

    Attributes:
        index: that of its invocation in the history.
        node: the one that answered.
        holders: the nodes that, as far as `node` could know, had heard of the operation, or had synced it.
        invoked_us, completed_us: when the operation began and ended.
        spread_us: when any other node first heard of it, or began to sync it; at the latest `completed_us`.
    """

    kind: Suspicion
    index: int
    node: str
    holders: tuple[str, ...]
    invoked_us: int
    spread_us: int
    completed_us: int

    def describe(self) -> str:
        """Say what its node did, for a row of a timeline that begins with that node's name."""
        if not self.holders:
            holders = "no node has"
        elif len(self.holders) == 1:
            holders = f"only {listed(self.holders)} has"
        else:
            holders = f"only {listed(self.holders)} have"

        if self.kind is Suspicion.UNCONFIRMED_READ:
            return f"answers [{self.index}], although {holders} confirmed it"
        verb = "synced" if self.kind is Suspicion.UNSYNCED_WRITE else "received"
        return f"acknowledges [{self.index}], although to its knowledge {holders} {verb} it"


class Quorums(msgspec.Struct, frozen=True):
    """How many writes of a run were judged, how many had a majority behind them, and the first suspects."""

    writes: int = 0
    backed_writes: int = 0
    suspects: tuple[Suspect, ...] = ()


class Step(NamedTuple):
    """A TCP segment that has arrived, or a sync that has finished. A sync has its node as both ends."""

    began_us: int
    ended_us: int
    src: str
    dst: str
