"""Counts the needless disruptions of leadership and of replication in a run. Some designs allow each of them.

The *failover time* is how long the system needs to replace a leader. If it is 1 s, n1 leads, and no other fault is
near:

    what happened                                                         disruption
    n1 accepts a request to transfer its leadership, but 2 s later        FAILED_TRANSFER
      no other node has been elected
    n3 is cut off from 5 s to 10 s, and a leader is elected at 10.3 s     DEPOSED_ON_RETURN
    n1 is cut off from 5 s to 12 s, and still claims to lead at 12 s      KEPT_LEADING
    n3 installs ten snapshots while only two writes succeed               SNAPSHOT_LOOP

They are only counted, with one exception: four failed transfers without any successful one are a violation.
A time is *calm* if no fault was active in it that could explain an election or a failed transfer.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from enum import StrEnum
from typing import NamedTuple

from splitbrain.harness.run.checks.design import Design
from splitbrain.harness.run.checks.progress.fault_times import extent_of
from splitbrain.harness.store.facts import FaultRecord, RunRecord
from splitbrain.harness.store.member_requests import REQUEST, RESPONSE
from splitbrain.harness.store.node_events import RESTORED, Leadership, leaderships
from splitbrain.nemesis.plan.faults import Latency, Partition

# In multiples of the failover time:
CONSEQUENCE = 2  # an election this soon after a transfer or a heal is its consequence
STEP_DOWN = 6  # a leader that is cut off for longer should have stepped down
DELAY_SHARE_MAX = 0.35  # a longer delay of messages explains a failed transfer or an election

#: So many failed transfers in a healthy cluster are no accident, if no accepted one has succeeded.
IGNORED_TRANSFERS_MIN = 4
#: A new snapshot needs a new write. So a follower that installs so many, with at most so many writes, repeats one.
LOOP_INSTALLS, LOOP_WRITES_MAX = 10, 4


class _Transfer(NamedTuple):
    """An accepted request to transfer the leadership. `via` is the node that was asked."""

    via: str
    requested_s: float
    accepted_s: float


class _TransferCounts(NamedTuple):
    happened: int  # another node took over, in time or late
    failed: int  # none had by the deadline


class Disruption(StrEnum):
    """A needless disturbance of leadership or replication."""

    FAILED_TRANSFER = "failed-transfers"
    DEPOSED_ON_RETURN = "leaders-deposed-on-return"
    KEPT_LEADING = "cut-off-leaders-kept"
    SNAPSHOT_LOOP = "snapshot-loops"


class Disruptions:
    """The disruptions of one run. It has none unless the system has a single leader, and `failover_s` is not 0.

    `writes_s` has the times at which writes succeeded.

    Attributes:
        counts: how often each kind of disruption happened.
        ignored_transfers: how many transfers failed in a healthy cluster, if that is a violation; else 0.
    """

    def __init__(self, record: RunRecord, design: Design, writes_s: Sequence[float]) -> None:
        self._record = record
        self._failover_s = design.failover_s or 0.0
        self._faults = [fault for fault in record.faults if self._may_disrupt(fault)]
        self._leaderships: list[Leadership] = []
        if design.has_one_leader and design.failover_s:
            # Each is a time in which one node claimed to lead, from `start_s` until the event `end`, if any.
            self._leaderships = leaderships(record.events)

        self.counts = Counter[str]()
        self.ignored_transfers = 0
        if not self._leaderships:
            return

        if looping_nodes := self._nodes_in_snapshot_loops(sorted(writes_s)):
            self.counts[Disruption.SNAPSHOT_LOOP] = len(looping_nodes)
        transfers = self._count_transfers()
        if transfers.failed:
            self.counts[Disruption.FAILED_TRANSFER] = transfers.failed
        # If the harness loses its connection to a host, the node there is killed, and cannot take over.
        has_all_hosts = record.lost_ns is None
        if transfers.failed >= IGNORED_TRANSFERS_MIN and transfers.happened == 0 and has_all_hosts:
            self.ignored_transfers = transfers.failed
        for fault in self._faults:
            if not fault.cut_off:  # it separated no node from a running majority
                continue
            if self._has_kept_leading(fault):
                self.counts[Disruption.KEPT_LEADING] += 1
            if self._is_deposed_on_return(fault):
                self.counts[Disruption.DEPOSED_ON_RETURN] += 1

    def _nodes_in_snapshot_loops(self, writes_s: Sequence[float]) -> set[str]:
        """Return the nodes that installed the same snapshot again and again, without a restart in between."""
        looping = set()
        installs_s: defaultdict[str, list[float]] = defaultdict(list)  # since each node's last start
        for at_s, node, event, _ in self._record.events:
            if event == "started":
                installs_s[node].clear()
            if event != RESTORED:
                continue
            installs_s[node].append(at_s)
            if len(installs_s[node]) >= LOOP_INSTALLS:
                first_s = installs_s[node][-LOOP_INSTALLS]
                if bisect_right(writes_s, at_s) - bisect_left(writes_s, first_s) <= LOOP_WRITES_MAX:
                    looping.add(node)
        return looping

    def _may_disrupt(self, fault: FaultRecord) -> bool:
        """Return whether a fault could explain an election or a failed transfer."""
        if fault.impact is None:  # it was never injected
            return False
        if fault.impact.transfer_to is not None:  # it is itself the request for a transfer
            return False
        if isinstance(fault.event.fault, Latency):
            delays_ms = [rule.delay_ms + rule.jitter_ms for rule in fault.impact.rules.flows.values()]
            return max(delays_ms, default=0.0) > 1000 * DELAY_SHARE_MAX * self._failover_s
        return True

    def _is_calm(self, from_s: float, to_s: float, ignoring: FaultRecord | None = None) -> bool:
        """Return whether no fault that may disrupt was active in this time, other than `ignoring`."""
        for fault in self._faults:
            if fault is ignoring:
                continue
            start_ns, stop_ns = extent_of(fault)
            if start_ns / 1e9 < to_s and from_s < stop_ns / 1e9:
                return False
        return True

    def _elections(self, from_s: float, to_s: float) -> list[Leadership]:
        """Return, in order, the leaderships that began after `from_s`, and by `to_s`."""
        return [leadership for leadership in self._leaderships if from_s < leadership.start_s <= to_s]

    def _leaderships_at(self, at_s: float) -> list[Leadership]:
        """Return the claims to lead at this time. There can be several, if a replaced leader has not noticed."""
        current = []
        for leadership in self._leaderships:
            has_ended = leadership.end is not None and leadership.end.at_s < at_s
            if leadership.start_s < at_s and not has_ended:
                current.append(leadership)
        return current

    def _accepted_transfers(self) -> Iterator[_Transfer]:
        """Yield the requests for a transfer of leadership that the system accepted."""
        requested_s = {}  # by the node that was asked, and the node that should take over
        for at_s, via, event, fields in self._record.events:
            if event not in (REQUEST, RESPONSE) or fields["action"] != "transfer":
                continue
            if event == REQUEST:
                requested_s[via, fields["member"]] = at_s
            elif fields["outcome"] == "accepted":
                yield _Transfer(via, requested_s[via, fields["member"]], accepted_s=at_s)

    def _count_transfers(self) -> _TransferCounts:
        """Count the accepted transfers that happened, and those that failed to happen by their deadline.

        One that happened late counts as both. One counts as neither if a fault explains its election or its failure.
        """
        end_s = self._record.end_ns / 1e9
        happened = 0
        failed = 0
        for transfer in self._accepted_transfers():
            deadline_s = transfer.accepted_s + CONSEQUENCE * self._failover_s
            # A fault that ended just before the request may still cause a failover.
            calm_from_s = transfer.requested_s - self._failover_s
            # A slow system may miss the deadline, so any later change of leader counts that no fault explains.
            elections = self._elections(transfer.requested_s, end_s)
            successors = [leadership for leadership in elections if leadership.node != transfer.via]
            is_in_time = False
            if successors and self._is_calm(calm_from_s, successors[0].start_s):
                happened += 1
                is_in_time = successors[0].start_s <= deadline_s
            has_missed_deadline = not is_in_time and deadline_s < end_s
            if has_missed_deadline and self._is_calm(calm_from_s, deadline_s):
                failed += 1
        return _TransferCounts(happened, failed)

    def _extent_s(self, fault: FaultRecord) -> tuple[float, float]:
        """Return the start and the stop of a fault. One that was never healed stops at the end of the run."""
        start_ns, stop_ns = extent_of(fault)
        end_ns = self._record.end_ns
        return min(start_ns, end_ns) / 1e9, min(stop_ns, end_ns) / 1e9

    def _has_kept_leading(self, fault: FaultRecord) -> bool:
        """Return whether a leader that a long partition cut off still claimed to lead when the partition healed."""
        if not isinstance(fault.event.fault, Partition):  # a node that does not run cannot step down
            return False
        start_s, stop_s = self._extent_s(fault)
        if stop_s - start_s <= STEP_DOWN * self._failover_s:
            return False
        for leadership in self._leaderships_at(stop_s):
            if leadership.node in fault.cut_off and leadership.start_s < start_s:
                return True
        return False

    def _is_deposed_on_return(self, fault: FaultRecord) -> bool:
        """Return whether the return of the nodes that a fault cut off cost the majority its leader."""
        start_s, stop_s = self._extent_s(fault)
        leaders = {leadership.node for leadership in self._leaderships_at(stop_s)}
        leaders_of_majority = leaders.difference(fault.cut_off)
        if not leaders_of_majority:  # an election was due anyway
            return False

        until_s = stop_s + CONSEQUENCE * self._failover_s
        elections = self._elections(stop_s, until_s)
        if not elections:
            return False

        # Another fault, or a requested transfer, would explain the election.
        if not self._is_calm(stop_s - self._failover_s, elections[0].start_s, ignoring=fault):
            return False
        for other in self._record.faults:
            is_transfer = other.impact is not None and bool(other.impact.transfer_to)
            if is_transfer and start_s <= extent_of(other).start_ns / 1e9 <= until_s:
                return False
        return True
