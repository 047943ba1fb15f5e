"""Seeded bugs (deliberate defects) in the responses to clients, and in how their requests are applied.

Each class overrides one step of the node (`Node`) or of its state machine (`KeyValue`). `CLIENTS`, at the end, gives
each bug its name, what it `breaks`, and the faults that it `needs`.

A client's *session* caches the response to its last write, so that a retry is not applied twice. A *proposal* is a
write that the leader has appended to its log and not answered yet.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from splitbrain.raft.api import Compacted, Done, Expired, Query, Refused, Reply, Request, Response, Txn, Watch
from splitbrain.raft.bugs.bug import (
    CRASH,
    DIVERGING_REPLICAS,
    EARLY_LEASE_END,
    LOST_WRITE,
    NON_ATOMIC_TXN,
    PARTITION,
    UNEXPECTED_WRITE,
    UNRELIABLE_NETWORK,
    WATCH_GAP,
    Bug,
)
from splitbrain.raft.bugs.defects import PendingWritesKeptNode
from splitbrain.raft.core import Entry
from splitbrain.raft.kv import KeyValue, encode_command, needs_clock
from splitbrain.raft.limits import TableLimits
from splitbrain.raft.node import Node


class SessionsForgottenEarly(KeyValue):
    """A state machine that caches the response of only the most recent client."""

    __slots__ = ()

    def _adopt_limits(self, table_limits: TableLimits) -> None:
        super()._adopt_limits(msgspec.structs.replace(table_limits, sessions_max=1))


class SuccessForUnknownOutcome(Node):
    """A deposed leader reports its pending writes as successful."""

    def _answer_abandoned(self) -> Response:
        """Return success for a write that is still uncommitted; the correct response is `Unknown`."""
        return Done()


class SuccessForReplacedEntry(PendingWritesKeptNode):
    """A write is reported as successful when any entry is applied at its index, even one of another term."""

    def _apply(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            if entry.index in self._proposals:  # defeat the check that the entry has the proposal's term
                self._proposals[entry.index] = self._proposals[entry.index]._replace(term=entry.term)
        super()._apply(entries)


class RejectionOfAppendedWrite(Node):
    """An overloaded leader rejects a write, but appends it to the log anyway."""

    def _propose(self, request: Request, reply: Reply) -> None:
        if not self.core.is_full:  # the number and size of uncommitted entries are below their limits
            super()._propose(request, reply)
            return
        clock_us = self._cluster_us() if needs_clock(request) else 0
        self.core.propose(encode_command(request, clock_us), self.host.now_us())
        reply(Refused("too many writes are waiting"))
        self._run_turn()  # save and replicate the new entry


class TxnReadsAfterWrites(KeyValue):
    """The reads of a transaction see all of its writes, also those that follow them."""

    __slots__ = ()

    def _on_txn(self, txn: Txn, client: str) -> Response:
        response = super()._on_txn(txn, client)
        if not isinstance(response, Done):
            return response
        results: Any = response.value
        final_reads = [
            [kind, key, self.value_of(key) if kind == "r" else value] for kind, key, value in results
        ]
        return msgspec.structs.replace(response, value=final_reads)


class WatchOfLastChangeOnly(KeyValue):
    """A watch receives only the last of several changes."""

    __slots__ = ()

    def events(self, watch: Watch, after: int) -> Done | Compacted:
        response = super().events(watch, after)
        if isinstance(response, Done):
            value: Any = response.value
            response = Done({**value, "events": value["events"][-1:]}, revision=response.revision)
        return response


class ReversedApplyOrder(Node):
    """Entries that are committed together are applied in reverse order."""

    def _apply(self, entries: Sequence[Entry]) -> None:
        super()._apply(entries[::-1])
        self.applied_index = entries[-1].index


class LocalClockInApply(Node):
    """Before applying entries, each node expires leases and sessions by its own estimate of the time."""

    def _apply(self, entries: Sequence[Entry]) -> None:
        if self.machine.clock_us:  # 0 until the first lease or session has put a timestamp into the log
            self.machine.advance(self.clock.read(self.host.now_us()))
        super()._apply(entries)


class StateChangingRead(KeyValue):
    """A read increments the counter from which the names of leases and sessions are generated."""

    __slots__ = ()

    def query(self, command: Query, clock_us: int = 0) -> Response:
        self._named += 1  # the number of names generated so far, which is part of the replicated state
        return super().query(command, clock_us)


class ExpiredSessionAccepted(KeyValue):
    """A request of an expired session is executed, even if it was executed before."""

    __slots__ = ()

    def _answered(self, request: Request) -> Response | None:
        """Return the cached response, or None to execute the request, as wrongly happens for an expired session."""
        response = super()._answered(request)
        return None if isinstance(response, Expired) else response


CLIENTS = (
    Bug(
        name="sessions-forgotten-early",
        summary=(
            "a node remembers only the last client's request, so a retry that follows another client's "
            "request is applied again"
        ),
        breaks=(UNEXPECTED_WRITE,),
        needs=(PARTITION, CRASH, UNRELIABLE_NETWORK),
        reference="Ongaro's Raft thesis, section 6.3",
        machine=SessionsForgottenEarly,
    ),
    Bug(
        name="abandoned-reported-done",
        summary="a deposed leader reports success for writes that may never be committed",
        breaks=(LOST_WRITE,),
        needs=(PARTITION,),
        reference="Raft paper, section 8; hashicorp/raft#561",
        node=SuccessForUnknownOutcome,
    ),
    Bug(
        name="answered-by-index",
        summary=(
            "another leader's entry replaces a write in the log, but the lost write is still reported as "
            "successful"
        ),
        breaks=(LOST_WRITE,),
        needs=(PARTITION,),
        reference="Raft paper, section 5.3",
        node=SuccessForReplacedEntry,
    ),
    Bug(
        name="refused-and-done",
        summary="an overloaded leader reports a write as rejected, although it has appended the write to its log",
        breaks=(UNEXPECTED_WRITE,),
        needs=(PARTITION,),
        reference="RedisLabs/redisraft#23",
        node=RejectionOfAppendedWrite,
        options={"uncommitted_entries_max": 3},
    ),
    Bug(
        name="txn-reads-after-writes",
        summary="a read in a transaction sees writes that come later in the same transaction",
        breaks=(NON_ATOMIC_TXN,),
        needs=(),
        reference="Adya 1999, 4.2.2",
        machine=TxnReadsAfterWrites,
    ),
    Bug(
        name="watch-told-of-last-change",
        summary="a watcher receives only the last of several changes",
        breaks=(WATCH_GAP,),
        needs=(),
        reference="etcd-io/etcd#18089",
        machine=WatchOfLastChangeOnly,
    ),
    Bug(
        name="applied-in-any-order",
        summary="entries that are committed together are applied out of order",
        breaks=(DIVERGING_REPLICAS,),
        needs=(),
        reference="eBay/NuRaft 972f02d",
        node=ReversedApplyOrder,
    ),
    Bug(
        name="apply-uses-clock",
        summary="the result of applying an entry depends on the node's local clock",
        breaks=(DIVERGING_REPLICAS, EARLY_LEASE_END),
        needs=(UNRELIABLE_NETWORK,),
        reference="hashicorp/nomad#13725",
        node=LocalClockInApply,
    ),
    Bug(
        name="read-changes-state",
        summary="a read changes the state of the node that answers it",
        breaks=(DIVERGING_REPLICAS,),
        needs=(),
        reference="multigres#1028",
        machine=StateChangingRead,
    ),
    Bug(
        name="expired-session-runs",
        summary="requests from an expired session are applied, so a retry can be applied twice",
        breaks=(UNEXPECTED_WRITE,),
        needs=(UNRELIABLE_NETWORK,),
        reference="Ongaro's Raft thesis, section 6.3",
        machine=ExpiredSessionAccepted,
    ),
)
