"""Seeded bugs in the responses to clients, and in how their requests are applied."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from splitbrain.raft.api import Compacted, Done, Expired, Query, Refused, Reply, Request, Response, Txn, Watch
from splitbrain.raft.bugs.bug import Bug
from splitbrain.raft.bugs.defects import WaitsOn
from splitbrain.raft.core import Entry
from splitbrain.raft.kv import KeyValue, encode_command, needs_clock
from splitbrain.raft.node import Node


class SessionsForgottenEarly(KeyValue):
    """A state machine that caches the response of only the most recent client."""

    __slots__ = ()

    def __init__(self, sessions_max: int = 1, *limits: int) -> None:
        del sessions_max
        super().__init__(1, *limits)


class AbandonedReportedDone(Node):
    """A deposed leader reports its pending writes as successful."""

    def _answer_abandoned(self) -> Response:
        return Done()


class AnsweredByIndex(WaitsOn):
    """A write is reported as successful when any entry is applied at its index, even one of another term."""

    def _apply(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            if entry.index in self._proposals:
                self._proposals[entry.index] = self._proposals[entry.index]._replace(term=entry.term)
        super()._apply(entries)


class RefusedAndDone(Node):
    """An overloaded leader rejects a write, but appends it to the log anyway."""

    def _propose(self, request: Request, reply: Reply) -> None:
        if not self.core.is_full:
            super()._propose(request, reply)
            return
        clock_us = self._cluster_us() if needs_clock(request) else 0
        self.core.propose(encode_command(request, clock_us), self.host.now_us())
        reply(Refused("too many writes are waiting"))
        self._turn()


class TxnReadsAfterWrites(KeyValue):
    """The reads of a transaction see all of its writes, also those that follow them."""

    __slots__ = ()

    def _on_txn(self, txn: Txn, client: str) -> Response:
        answer = super()._on_txn(txn, client)
        if not isinstance(answer, Done):
            return answer
        results: Any = answer.value
        final_reads = [
            [kind, key, self.value_of(key) if kind == "r" else value] for kind, key, value in results
        ]
        return msgspec.structs.replace(answer, value=final_reads)


class WatchToldOfLastChange(KeyValue):
    """A watch receives only the last of several changes."""

    __slots__ = ()

    def events(self, watch: Watch, after: int) -> Done | Compacted:
        answer = super().events(watch, after)
        if isinstance(answer, Done):
            value: Any = answer.value
            answer = Done({**value, "events": value["events"][-1:]}, revision=answer.revision)
        return answer


class AppliedInAnyOrder(Node):
    """Entries that are committed together are applied in reverse order."""

    def _apply(self, entries: Sequence[Entry]) -> None:
        super()._apply(entries[::-1])
        self.applied_index = entries[-1].index


class ApplyUsesClock(Node):
    """Before applying entries, each node expires leases and sessions by its own estimate of the time."""

    def _apply(self, entries: Sequence[Entry]) -> None:
        if self.machine.clock_us:
            self.machine.advance(self.clock.read(self.host.now_us()))
        super()._apply(entries)


class ReadChangesState(KeyValue):
    """A read increments the counter from which the names of leases and sessions are generated."""

    __slots__ = ()

    def query(self, command: Query, clock_us: int = 0) -> Response:
        self._named += 1
        return super().query(command, clock_us)


class ExpiredSessionRuns(KeyValue):
    """A request of an expired session is executed, even if it was executed before."""

    __slots__ = ()

    def _answered(self, request: Request) -> Response | None:
        answer = super()._answered(request)
        return None if isinstance(answer, Expired) else answer


CLIENTS = (
    Bug(
        name="sessions-forgotten-early",
        summary=(
            "a node remembers only the last client's request, so a retry that follows another client's "
            "request is applied again"
        ),
        breaks=("DU",),
        needs=("P", "C", "D"),
        reference="Ongaro's Raft thesis, section 6.3",
        machine=SessionsForgottenEarly,
    ),
    Bug(
        name="abandoned-reported-done",
        summary="a deposed leader reports success for writes that may never be committed",
        breaks=("LW",),
        needs=("P",),
        reference="Raft paper, section 8; hashicorp/raft#561",
        node=AbandonedReportedDone,
    ),
    Bug(
        name="answered-by-index",
        summary=(
            "another leader's entry replaces a write in the log, but the lost write is still reported as "
            "successful"
        ),
        breaks=("LW",),
        needs=("P",),
        reference="Raft paper, section 5.3",
        node=AnsweredByIndex,
    ),
    Bug(
        name="refused-and-done",
        summary="an overloaded leader reports a write as rejected, although it has appended the write to its log",
        breaks=("DU",),
        needs=("P",),
        reference="RedisLabs/redisraft#23",
        node=RefusedAndDone,
        options={"uncommitted_entries_max": 3},
    ),
    Bug(
        name="txn-reads-after-writes",
        summary="a read in a transaction sees writes that come later in the same transaction",
        breaks=("TX",),
        needs=(),
        reference="Adya 1999, 4.2.2",
        machine=TxnReadsAfterWrites,
    ),
    Bug(
        name="watch-told-of-last-change",
        summary="a watcher receives only the last of several changes",
        breaks=("WG",),
        needs=(),
        reference="etcd-io/etcd#18089",
        machine=WatchToldOfLastChange,
    ),
    Bug(
        name="applied-in-any-order",
        summary="entries that are committed together are applied out of order",
        breaks=("DV",),
        needs=(),
        reference="eBay/NuRaft 972f02d",
        node=AppliedInAnyOrder,
    ),
    Bug(
        name="apply-uses-clock",
        summary="the result of applying an entry depends on the node's local clock",
        breaks=("DV", "LE"),
        needs=("D",),
        reference="hashicorp/nomad#13725",
        node=ApplyUsesClock,
    ),
    Bug(
        name="read-changes-state",
        summary="a read changes the state of the node that answers it",
        breaks=("DV",),
        needs=(),
        reference="multigres#1028",
        machine=ReadChangesState,
    ),
    Bug(
        name="expired-session-runs",
        summary="requests from an expired session are applied, so a retry can be applied twice",
        breaks=("DU",),
        needs=("D",),
        reference="Ongaro's Raft thesis, section 6.3",
        machine=ExpiredSessionRuns,
    ),
)
