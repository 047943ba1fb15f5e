"""Counts the situations of replication that arose in a run, from what its clients and nodes were seen to do.

A follower lags if it has missed 20 acknowledged writes. A snapshot counts as interrupted only if its receiver logs the
end after the fault has healed. NATS and PySyncObj log no start, so their faults come too late, and do not count. If all
connected followers log a match while writes succeed, the pattern is too wide, and no transfer is counted.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import paired_places
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.situations import Situation
from splitbrain.harness.definition.plan.operations import is_read
from splitbrain.harness.run.checks.design import Design
from splitbrain.harness.store.facts import FaultRecord, RunRecord
from splitbrain.harness.store.member_requests import JOINED, LEFT, REQUEST, RESPONSE
from splitbrain.harness.store.node_events import RECEIVING, RESTORED, NodeEvent, leaderships
from splitbrain.nemesis.excuses import NEVER_NS
from splitbrain.nemesis.plan.faults import ClockSkew, Latency, Loss, Membership, Partition
from splitbrain.nemesis.target import CLIENTS

LAG_MIN = 20  # a follower lags if it has missed this many acknowledged writes
LONG_PARTITION_NS = 10 * 10**9
HEAL_NS = 200_000_000  # on real time, a link may be open this long before its heal is recorded
_ENDS_PROCESS = ("killed", "exited", "crashed", "started")
_CHANGES = {LEFT: Situation.MEMBER_REMOVED, JOINED: Situation.MEMBER_ADDED}


class _Request(NamedTuple):
    start_ns: int
    end_ns: int
    node: str | None
    is_write: bool
    outcome: str

    @property
    def is_acknowledged_write(self) -> bool:
        return self.is_write and self.outcome == "ok"


def count_situations(ops: Sequence[Op], record: RunRecord, config: Config, design: Design) -> dict[str, int]:
    """Return how often each situation arose."""
    counts = Counter(_Run(ops, record, config, design).situations())
    return {situation.value: counts[situation] for situation in Situation}


class _Run:
    """The requests, faults and leaders of a run."""

    def __init__(self, ops: Sequence[Op], record: RunRecord, config: Config, design: Design) -> None:
        self._record, self._timeout_ns = record, config.op_timeout_ms * 1_000_000
        self._design = design
        requests = (
            _Request(
                ops[start].time_ns,
                ops[end].time_ns,
                ops[end].node,
                not is_read(ops[start]),
                "mismatch" if ops[end].error == "mismatch" else ops[end].type,
            )
            for start, end in paired_places(History(ops))
            if end is not None
        )
        self._requests = sorted(requests, key=lambda request: request.start_ns)
        self._faults = [fault for fault in record.faults if fault.started_ns is not None]
        self._leaders = [] if self._design.is_leaderless else leaderships(record.events)
        self._process_events = [event for event in record.events if event.event in _ENDS_PROCESS]
        self._snapshot_events = [event for event in record.events if event.event in (RECEIVING, RESTORED)]
        if self._snapshot_events and any(map(self._has_ordinary_matches, [None, *self._faults])):
            self._snapshot_events = []

    def situations(self) -> Iterator[Situation]:
        nodes, recovery = set(self._record.nodes), self._record.recovery
        for old, new in pairwise(self._leaders):
            is_change = old.node != new.node and new.start_s > 0 and not self._is_first_shard_leader(new.node)
            if is_change and not self._has_died(old.node, old.start_s, new.start_s):
                yield Situation.DEPOSED_LEADER
        for fault in self._faults:
            if nodes <= set(fault.killed):
                yield from self._of_full_restart(fault)
            elif isinstance(fault.event.fault, Loss) and CLIENTS in fault.event.fault.peers:
                yield from self._of_lost_responses(fault)
            elif fault.hit_leader and isinstance(fault.event.fault, Partition):
                yield from self._of_isolated_leader(fault)
            yield from self._of_lagging_nodes(fault)
            yield from self._of_long_partition(fault)
            yield from self._of_clock_step(fault)
        if recovery is not None and recovery.served_in_majority == set(recovery.voters or nodes):
            yield Situation.BARE_MAJORITIES
        yield from (_CHANGES[event.event] for event in self._record.events if event.event in _CHANGES)
        yield from [Situation.LEADER_TRANSFER] * self._count_transfers()
        for node in self._record.nodes:
            yield from self._of_snapshots([event for event in self._snapshot_events if event.node == node])

    def _count_transfers(self) -> int:
        """Count the leaders that the previous leader had agreed to hand over to, and that no other fault explains."""
        requested_s, handovers = {}, set()
        for at_s, via, event, fields in self._record.events:
            if event == REQUEST and fields["action"] == "transfer":
                requested_s[via, fields["member"]] = at_s
            elif event == RESPONSE and (fields["action"], fields["outcome"]) == ("transfer", "accepted"):
                handovers.add((via, fields["member"], requested_s[via, fields["member"]]))
        return sum(
            any(
                (via, member) == (old.node, new.node) and self._is_handover(old.node, at_s, new.start_s)
                for via, member, at_s in handovers
            )
            for old, new in pairwise(self._leaders)
        )

    def _is_handover(self, leader: str, requested_s: float, elected_s: float) -> bool:
        """Whether an election followed a request within its fault, while the leader could reach all other nodes."""
        requested_ns, elected_ns, is_prompt = requested_s * 1e9, elected_s * 1e9, False
        for record in self._faults:
            fault, (start_ns, stop_ns) = record.event.fault, _period(record)
            if start_ns > elected_ns or stop_ns < requested_ns:
                continue
            if isinstance(fault, Partition) or leader in (*record.killed, *record.cut_off):
                return False
            is_prompt |= (
                isinstance(fault, Membership) and fault.change == "transfer" and elected_ns <= stop_ns
            )
        return is_prompt and requested_s <= elected_s

    def _has_ordinary_matches(self, fault: FaultRecord | None) -> bool:
        """Whether the pattern for snapshots matches ordinary log lines, during an outage or before the first fault.

        While writes are acknowledged, some connected follower keeps up, so they cannot all need a snapshot.
        """
        if fault is None:
            starts_ns = (_period(one)[0] for one in self._faults if not isinstance(one.event.fault, Latency))
            start_ns, stop_ns = 0, min(starts_ns, default=NEVER_NS)
        else:
            start_ns, stop_ns = _period(fault) if fault.cut_off else (0, 0)
        writes = (request for request in self._between(start_ns, stop_ns) if request.is_acknowledged_write)
        from_ns = min((write.end_ns for write in writes), default=NEVER_NS)
        excepted = {self._leader_at(from_ns / 1e9), *(fault.cut_off if fault else ())}
        followers = set(self._record.nodes) - excepted
        return bool(followers) and followers <= self._nodes_with_matches(from_ns, stop_ns)

    def _nodes_with_matches(self, from_ns: int, to_ns: int) -> set[str]:
        """Return the nodes that logged a snapshot in a period. After a restart, a node restores its own."""
        return {
            event.node
            for event in self._snapshot_events
            if from_ns < event.at_s * 1e9 < to_ns
            and not self._has_died(event.node, from_ns / 1e9, event.at_s)
        }

    def _of_snapshots(self, events: Sequence[NodeEvent]) -> Iterator[Situation]:
        """Look for a fault that hit the receiver or the leader in a transfer, and was healed before the transfer ended.

        An end that is logged during the fault means that the data had arrived. Without any end, nothing is known.
        """
        for position, (start, following) in enumerate(pairwise(events), 1):
            end = next((event for event in events[position:] if event.event == RESTORED), None)
            if start.event == RECEIVING and end is not None:
                start_ns, following_ns, end_ns = (
                    round(event.at_s * 1e9) for event in (start, following, end)
                )
                if any(
                    {start.node, fault.leader} & {*fault.killed, *fault.cut_off}
                    and start_ns <= _period(fault)[0] < following_ns
                    and _period(fault)[1] <= end_ns
                    for fault in self._faults
                ):
                    yield Situation.SNAPSHOT_INTERRUPTED

    def _is_first_shard_leader(self, node: str) -> bool:
        """With shards, the first leaders are recorded one after another, although none has replaced another."""
        return len(self._design.first_claims) > 1 and node in self._design.first_claims

    def _has_died(self, node: str, from_s: float, to_s: float) -> bool:
        return any(
            event.node == node and from_s < event.at_s <= to_s for event in self._process_events
        ) or any(node in fault.killed and from_s < _period(fault)[0] / 1e9 <= to_s for fault in self._faults)

    def _between(self, from_ns: int, to_ns: int) -> list[_Request]:
        """Return the requests that began in a period."""
        first, last = (
            bisect_left(self._requests, at_ns, key=lambda request: request.start_ns)
            for at_ns in (from_ns, to_ns)
        )
        return self._requests[first:last]

    def _writes_of_majority(self, fault: FaultRecord) -> list[_Request]:
        """Return the writes that began and were acknowledged during a fault, by nodes that it had not cut off."""
        start_ns, stop_ns = _period(fault)
        return [
            request
            for request in self._between(start_ns, stop_ns)
            if request.is_acknowledged_write
            and request.end_ns <= stop_ns
            and request.node not in fault.cut_off
        ]

    def _election_during(self, fault: FaultRecord) -> int | None:
        """Return when a node became the leader during a fault."""
        start_ns, stop_ns = _period(fault)
        times_ns = (
            round(period.start_s * 1e9) for period in self._leaders if period.node not in fault.cut_off
        )
        return next((at_ns for at_ns in times_ns if start_ns < at_ns <= stop_ns), None)

    def _of_full_restart(self, fault: FaultRecord) -> Iterator[Situation]:
        start_ns, stop_ns = _period(fault)
        has_data = any(request.is_acknowledged_write for request in self._between(0, start_ns))
        if has_data and any(request.outcome == "ok" for request in self._between(stop_ns, NEVER_NS)):
            yield Situation.FULL_RESTART

    def _of_isolated_leader(self, fault: FaultRecord) -> Iterator[Situation]:
        start_ns, stop_ns = _period(fault)
        at_leader = [request for request in self._between(start_ns, stop_ns) if request.node == fault.leader]
        overtaken_ns = min((write.end_ns for write in self._writes_of_majority(fault)), default=NEVER_NS)
        if any(request.start_ns > overtaken_ns for request in at_leader):
            yield Situation.BOTH_SIDES
        # A write whose client gave up before the leader returned could not have been acknowledged wrongly.
        if self._election_during(fault) is not None and any(
            request.is_write
            and (request.end_ns > stop_ns or request.outcome != "fail")
            and request.start_ns + self._timeout_ns > stop_ns
            for request in at_leader
        ):
            yield Situation.PENDING_WRITES

    def _of_long_partition(self, fault: FaultRecord) -> Iterator[Situation]:
        """Look for requests on both sides, once the partition has become long. A timeout may name no node."""
        if not isinstance(partition := fault.event.fault, Partition) or partition.ports:
            return
        start_ns, stop_ns = _period(fault)
        side = {*(fault.cut_off or partition.nodes)}
        nodes = {request.node for request in self._between(start_ns + LONG_PARTITION_NS, stop_ns)}
        if len(nodes) > 1 and (None in nodes or (nodes & side and nodes - side)):
            yield Situation.LONG_PARTITION

    def _of_clock_step(self, fault: FaultRecord) -> Iterator[Situation]:
        step = fault.event.fault
        if isinstance(step, ClockSkew) and step.offset_ms < 0 and fault.leader in fault.reached:
            cuts = (_period(other) for other in self._faults if other.hit_leader and not other.killed)
            if any(start_ns <= _period(fault)[0] < stop_ns for start_ns, stop_ns in cuts):
                yield Situation.LEADER_CLOCK

    def _of_lost_responses(self, fault: FaultRecord) -> Iterator[Situation]:
        """Look for a write that the leader had ample time to commit, and that got no response in that time."""
        # On real time, all clients of the leader may be waiting before the injection is confirmed.
        start_ns, elected_ns = fault.event.start_ms * 1_000_000, self._election_during(fault)
        if elected_ns is None or fault.evidence.verdict != "proved":
            return
        cuts_ns = (_period(other)[0] for other in self._faults if other.hit_leader)
        cut_ns = min((at_ns for at_ns in cuts_ns if at_ns > start_ns), default=elected_ns)
        if any(
            request.is_write and request.outcome != "fail" and request.end_ns > cut_ns
            for request in self._between(start_ns, cut_ns - (cut_ns - start_ns) // 4)
        ):
            yield Situation.LOST_RESPONSE

    def _of_lagging_nodes(self, fault: FaultRecord) -> Iterator[Situation]:
        if not fault.cut_off or len(self._writes_of_majority(fault)) < LAG_MIN:
            return
        start_ns, stop_ns = _period(fault)
        healed_ns = stop_ns - HEAL_NS
        too_early = self._nodes_with_matches((start_ns + stop_ns) // 2, healed_ns)
        for node in fault.cut_off:
            yield Situation.LAGGING_FOLLOWER
            if self._was_needed(node, stop_ns):
                yield Situation.FOLLOWER_NEEDED
            # In some systems, only the leader logs a transfer. Neither party can have one during the outage.
            if any(
                event.node in {node, self._leader_at(event.at_s)} - too_early
                and event.at_s > healed_ns / 1e9
                and not self._has_died(event.node, start_ns / 1e9, event.at_s)
                for event in self._snapshot_events
            ):
                yield Situation.SNAPSHOT_TRANSFER

    def _leader_at(self, at_s: float) -> str | None:
        return next((period.node for period in reversed(self._leaders) if period.start_s <= at_s), None)

    def _was_needed(self, node: str, after_ns: int) -> bool:
        """Whether the node was later part of a bare majority that acknowledged a write."""
        recovery, largest_minority = self._record.recovery, (len(self._record.nodes) - 1) // 2
        return (recovery is not None and node in recovery.served_in_majority) or any(
            _period(fault)[0] >= after_ns
            and len(fault.cut_off) == largest_minority
            and node not in fault.cut_off
            and self._writes_of_majority(fault)
            for fault in self._faults
        )


def _period(fault: FaultRecord) -> tuple[int, int]:
    return fault.started_ns or 0, NEVER_NS if fault.stopped_ns is None else fault.stopped_ns
