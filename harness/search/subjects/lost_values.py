"""Distinguishes the stale reads that a lost write causes from those of another bug.

A user who has accepted a bug that loses writes has also accepted the stale reads that follow from it. A stale read with
another cause must still be reported. These histories are of one key, on a single node:

    write 1;  write 2;  kill;  read -> 1;  read -> 1    lost: 2 never comes back, and the kill explains that
    write 1;  write 2;  kill;  read -> 1;  read -> 2    not lost: 2 comes back, so the node still had it
    write 1;  write 2;  read -> 1;  read -> 1           not lost: nothing has happened that could lose 2

Terms
    A read *misses* each value that the key certainly held after the one that it returned. Above, `read -> 1` misses 2.
    A value is *seen* by a read that returns it, and by a successful compare-and-set (cas) that expects it.
    A *symptom* is the first violation of one kind on one key. Its `index` is that of the completion which reveals it.
    A leader is *deposed* if it still claims to lead, although it is cut off or has been replaced.

A value that is seen again after it was missed was not lost, unless a deposed leader returned it. If no missed value is
seen again, the stale reads of a run are blamed on lost values in two cases:

    Rule 1. The checker has proved that a write was lost.
    Rule 2. Each key with stale reads has one that only a loss explains. Such a read meets two conditions:
        - A fault or an election happened between the missed value and the read.
        - The node that answered cannot just be lagging: it is the only node, or the current leader. A newly elected
          leader may still lag, so it counts only if the nodes have broken an invariant or hold different data.

A *split* begins when a deposed leader acknowledges a write to a key that has lost a write. From then on, two leaders
serve different histories, and each misses the writes of the other. So all later stale reads are blamed on that loss.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Hashable, Mapping, Sequence
from operator import attrgetter
from typing import NamedTuple

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import READS, Operation
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.linear import scans
from splitbrain.checkers.linear.anomalies import LOST_WRITE, RESURRECTED, STALE_READ
from splitbrain.checkers.models import Register
from splitbrain.harness.report.timeline.roles import NodeRoles, Role
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.history.linearizable import ModelCheck
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.node_events import NodeEvent, leaderships

#: This model only decodes operations into reads, writes and cas, so it has all of them enabled. It judges nothing: the
#: run's own model has already found the stale reads.
_REGISTER = Register("any register", cas=True, strict_nil=True, delete=True)
_CALL = attrgetter("call")


class _Access(NamedTuple):
    """An operation that saw or wrote a value.

    Attributes:
        call, ret: the positions of its invocation and its completion in real-time order, as in `Operation`. `ret` is
            infinite if its outcome is unknown, since it may then take effect at any later time.
        call_ns: the time of its invocation.
        completion: if it saw the value, the index of its completion in the history; -1 if it wrote the value.
    """

    call: int
    ret: float
    value: Hashable
    call_ns: int = 0
    completion: int = -1


class _StaleRead(NamedTuple):
    """A read that missed a value.

    Attributes:
        completion: the index of its completion in the history.
        held_ns: the last time at which the key is known to have held a missed value: the start of the last operation
            that wrote or saw one. The loss must have happened after it.
    """

    completion: int
    held_ns: int


def are_values_lost(checks: Sequence[Check], ops: Sequence[Op], events: Sequence[NodeEvent]) -> bool:
    """Return whether all stale reads of a run are those of lost values.

    Args:
        checks: the run's verdicts. Only that of linearizability, a `ModelCheck`, has symptoms.
        ops: its history, with the faults.
        events: the starts, exits and elections of its nodes.
    """
    symptoms: list[Failure] = []
    for check in checks:
        if isinstance(check, ModelCheck):
            symptoms += check.symptoms
    # The history of each key. A scan, which reads many keys, counts as a read of each.
    by_key = defaultdict(lambda: History.of([]), scans.projections(History.of(ops)))
    roles = NodeRoles(ops, events)

    def is_deposed(completion: int) -> bool:
        return roles.role_at(ops[completion]) is Role.OLD_LEADER

    # RESURRECTED is a lost delete: the key came back.
    proven_losses = [symptom for symptom in symptoms if symptom.anomaly in (LOST_WRITE, RESURRECTED)]
    split_index = _start_of_split(proven_losses, by_key, ops, is_deposed)

    # No missed value may be seen again. Stale reads after a split into two leaders need no explanation.
    stale_reads_by_key: list[list[_StaleRead]] = []
    for symptom in symptoms:
        if symptom.anomaly == STALE_READ and symptom.index < split_index:
            key = _KeyHistory(by_key[hashable(symptom.key)].operations, is_deposed)
            stale_reads = key.stale_reads_of_lost_values(symptom.index)
            if not stale_reads:
                return False
            stale_reads_by_key.append(stale_reads)

    if proven_losses:  # rule 1
        return True
    if not stale_reads_by_key:  # the run has neither a proven loss nor a stale read
        return False

    # Rule 2: each key needs one stale read that only a loss explains.
    is_single_node = len({event.node for event in events}) == 1
    has_diverged = any(check.shows_bug and check_kind(check.name).shows_divergence for check in checks)
    disruptions_ns = _times_of_faults_and_elections(ops, events)

    def only_loss_explains(stale_read: _StaleRead) -> bool:
        read = ops[stale_read.completion]
        if not any(stale_read.held_ns <= at_ns <= read.time_ns for at_ns in disruptions_ns):
            return False  # nothing has happened that could lose the value
        if is_single_node:
            return True
        if roles.is_near_election(read.time_ns / 1e9) and not has_diverged:
            return False  # a new leader may just not have caught up
        return roles.role_at(read) is Role.LEADER  # a follower or a deposed leader may simply be behind

    for stale_reads in stale_reads_by_key:
        if not any(only_loss_explains(stale_read) for stale_read in stale_reads):
            return False
    return True


def _start_of_split(
    losses: Sequence[Failure],
    by_key: Mapping[Hashable, History],
    ops: Sequence[Op],
    is_deposed: Callable[[int], bool],
) -> float:
    """Return the index at which a deposed leader first acknowledged an update of a key that lost a write.

    From then on, two leaders have served different histories. Return infinity if that never happened.
    """
    first_index = math.inf
    for loss in losses:
        for operation in by_key[hashable(loss.key)].operations:
            if operation.f in READS or operation.status != "ok" or operation.complete_index is None:
                continue
            acknowledgement = ops[operation.complete_index]
            if is_deposed(acknowledgement.index):
                first_index = min(first_index, acknowledgement.index)
    return first_index


def _times_of_faults_and_elections(ops: Sequence[Op], events: Sequence[NodeEvent]) -> list[int]:
    """Return the times, in nanoseconds, of all that could have made the cluster lose a value."""
    # Clients have numbers. Any other process of a history, such as "nemesis", injects or heals faults.
    times_ns = [op.time_ns for op in ops if not isinstance(op.process, int)]
    for leadership in leaderships(events)[1:]:  # the first leader has replaced no other
        times_ns.append(round(leadership.start_s * 1e9))
    return times_ns


class _KeyHistory:
    """The values that the operations on one key wrote and saw.

    `is_deposed` takes the index of a completion in the history, and says whether a deposed leader gave that response.
    """

    def __init__(self, operations: Sequence[Operation], is_deposed: Callable[[int], bool]) -> None:
        self._operations = operations
        self._is_deposed = is_deposed
        self._writes: dict[Hashable, list[_Access]] = defaultdict(list)  # by value
        self._sightings: dict[Hashable, list[_Access]] = defaultdict(list)  # by value
        # A key starts out absent, as if None had been written before all operations. A delete also writes None.
        self._writes[None].append(_Access(call=-1, ret=-1, value=None))

        for operation in operations:
            # `register_code` gives the effect as a tuple. A delete is ("write", None).
            match _REGISTER.register_code(operation):
                case ("read", value):
                    self._add_sighting(operation, value)
                case ("write", value):
                    self._add_write(operation, value)
                case ("cas", expected, new):
                    self._add_sighting(operation, expected)
                    self._add_write(operation, new)

        self._accesses: list[_Access] = []  # all writes and sightings, in the order of their invocations
        for accesses in (*self._writes.values(), *self._sightings.values()):
            self._accesses += accesses
        self._accesses.sort(key=_CALL)

    def _add_write(self, operation: Operation, value: Hashable) -> None:
        self._writes[value].append(_Access(operation.call, _end_of(operation), value, operation.call_ns or 0))

    def _add_sighting(self, operation: Operation, value: Hashable) -> None:
        if operation.status != "ok":  # without a response, it has seen nothing
            return
        call_ns = operation.call_ns or 0
        completion = operation.complete_index or 0
        self._sightings[value].append(_Access(operation.call, _end_of(operation), value, call_ns, completion))

    def stale_reads_of_lost_values(self, symptom_index: int) -> list[_StaleRead]:
        """Return all stale reads of the key; or none at all, if any of them missed a value that is seen again.

        `symptom_index` is the index of the completion that made the key's history impossible.
        """
        stale_reads: dict[int, _StaleRead] = {}  # by completion
        for read in self._operations:
            if read.ret is None or read.complete_index is None:
                continue
            missed = self._missed_by(read, read.ret, is_symptom=read.complete_index == symptom_index)
            # What an earlier stale read returned does not show what the key held, so leave those reads out.
            missed = [access for access in missed if access.completion not in stale_reads]
            if not missed:
                continue
            for value in {access.value for access in missed}:
                if self._is_seen_again(value, read.call, read.ret):
                    return []
            held_ns = max(access.call_ns for access in missed)
            stale_reads[read.complete_index] = _StaleRead(read.complete_index, held_ns)
        return list(stale_reads.values())

    def _missed_by(self, read: Operation, read_ret: int, *, is_symptom: bool) -> list[_Access]:
        """Return the writes and sightings of the values that an operation missed; none if it is not stale."""
        match _REGISTER.register_code(read):
            case ("read", value):
                return self._accesses_that_replaced(value, read.call, read_ret)
            case ("differs", expected) if is_symptom:  # a cas that found another value
                # A cas failed although the key held what it expected, so that is the value which it missed.
                return [write for write in self._writes[expected] if write.call < read_ret]
        return []

    def _accesses_that_replaced(self, value: Hashable, read_call: int, read_ret: int) -> list[_Access]:
        """Return the accesses to other values that lie wholly between the write of a value and a read of it.

        In `write 1;  write 2;  read -> 1`, that is `write 2`. It would not count if it overlapped either of the others.
        """
        # Any write of the value that began before the read ended may be the one that the read saw.
        sources = [write for write in self._writes[value] if write.call < read_ret]
        # The position by which the value had certainly been written. Without such a write, it is the initial value.
        written_at = max((write.ret for write in sources), default=-1)
        if len(sources) == 1:
            # The only write had taken effect when its value was first seen, even if it returned later or never.
            for sighting in self._sightings[value]:
                written_at = min(written_at, sighting.ret)

        start = bisect_right(self._accesses, written_at, key=_CALL)
        stop = bisect_right(self._accesses, read_call, key=_CALL)
        begun_between = self._accesses[start:stop]
        return [access for access in begun_between if access.ret < read_call and access.value != value]

    def _is_seen_again(self, value: Hashable, read_call: int, read_ret: int) -> bool:
        """Return whether a value is seen after the read that missed it, without having been written again."""
        later_writes = [write for write in self._writes[value] if write.ret > read_call]
        rewritten_at = min((write.call for write in later_writes), default=math.inf)
        for sighting in self._sightings[value]:
            is_between = read_ret < sighting.call and sighting.ret < rewritten_at
            # A deposed leader may still have a value that the cluster has lost.
            if is_between and not self._is_deposed(sighting.completion):
                return True
        return False


def _end_of(operation: Operation) -> float:
    """Return the position of an operation's completion in real-time order; infinity if its outcome is unknown."""
    return math.inf if operation.ret is None else operation.ret
