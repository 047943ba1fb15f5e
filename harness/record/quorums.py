"""The evidence on whether responses had a majority behind them; see `harness.run.early_responses`."""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple

import msgspec

from splitbrain.checkers.verdict.words import listed


class Suspicion(StrEnum):
    """The part that a majority may not have played."""

    UNREPLICATED_WRITE = "unreplicated-write"
    UNSYNCED_WRITE = "unsynced-write"
    UNCONFIRMED_READ = "unconfirmed-read"


class Suspect(msgspec.Struct, frozen=True):
    """A successful operation without a majority behind it.

    Attributes:
        index: that of its invocation in the history.
        node: the one that answered.
        holders: those of which it could know that they had heard of the operation, or had synced it.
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
        """Say what its node did."""
        holders = f"only {listed(self.holders)}" if self.holders else "no node"
        holders += " have" if len(self.holders) > 1 else " has"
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
    """A segment that has arrived, or a sync that has finished. A sync has its node as both ends."""

    began_us: int
    ended_us: int
    src: str
    dst: str
