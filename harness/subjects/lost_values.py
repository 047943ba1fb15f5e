"""Distinguishes the stale reads that a lost write causes from those of another bug.

    write 1;  write 2;  read -> 1;  read -> 1;  write 3      2 may be lost
    write 1;  write 2;  read -> 1;  read -> 2                2 was only missed: some node still had it

A read *misses* each value that the key certainly held after the one that it returned. The stale reads of a run are
those of lost values if no missed value is seen again, except through a deposed leader, and if one of these holds:

    1. The run proves that a write was lost.
    2. A fault or an election lies between each key's missed value and a stale read that only a loss explains: one from
       the only node, or from a leader that is neither deposed nor new. A new leader may just not have caught up, unless
       the nodes have broken an invariant or hold different data.

If a deposed leader has acknowledged a write to a key that lost one, two leaders have served different histories. From
then on each misses the writes of the other, so all later stale reads belong to that loss.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from itertools import chain
from operator import attrgetter
from typing import NamedTuple

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import READS, Operation
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.linear import scans
from splitbrain.checkers.linear.anomalies import LOST_WRITE, RESURRECTED, STALE_READ
from splitbrain.checkers.models import Register
from splitbrain.harness.record.node_events import NodeEvent, leaderships
from splitbrain.harness.report.timeline.roles import NodeRoles, Role
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.linearizable import ModelCheck

#: Decodes the operations of any register. A stale read has already been found with the run's own model.
_REGISTER = Register("any register", cas=True, strict_nil=True, delete=True)
_CALL = attrgetter("call")


class _Access(NamedTuple):
    """An operation that saw or wrote a value. `ret` is infinite if its outcome is unknown."""

    call: int
    ret: float
    value: Hashable
    call_ns: int = 0
    completion: int = -1


class _Miss(NamedTuple):
    """A stale read: the index of its completion, and when its key last held a value that it missed."""

    completion: int
    held_ns: int


def are_values_lost(checks: Sequence[Check], ops: Sequence[Op], events: Sequence[NodeEvent]) -> bool:
    """Whether all stale reads of a run are those of lost values."""
    symptoms = [symptom for check in checks if isinstance(check, ModelCheck) for symptom in check.symptoms]
    by_key = defaultdict(lambda: History.of([]), scans.projections(History.of(ops)))
    roles, is_alone = NodeRoles(ops, events), len({event.node for event in events}) == 1

    def is_deposed(completion: int) -> bool:
        return roles.role_at(ops[completion]) is Role.OLD_LEADER

    losses = [symptom for symptom in symptoms if symptom.anomaly in (LOST_WRITE, RESURRECTED)]
    updates = (
        ops[operation.complete_index]
        for loss in losses
        for operation in by_key[hashable(loss.key)].operations
        if operation.f not in READS and operation.status == "ok" and operation.complete_index is not None
    )
    split_at = min((op.index for op in updates if is_deposed(op.index)), default=math.inf)
    misses = [
        _Key(by_key[hashable(symptom.key)].operations, is_deposed).misses(symptom.index)
        for symptom in symptoms
        if symptom.anomaly == STALE_READ and symptom.index < split_at
    ]
    if losses or not all(misses):
        return all(misses)
    has_diverged = any(check.shows_bug and check.name in ("invariants", "replicas") for check in checks)
    changes_ns = [op.time_ns for op in ops if not isinstance(op.process, int)]
    changes_ns += [round(period.start_s * 1e9) for period in leaderships(events)[1:]]

    def needs_loss(miss: _Miss) -> bool:
        read = ops[miss.completion]
        is_established = has_diverged or not roles.is_near_election(read.time_ns / 1e9)
        return any(miss.held_ns <= at_ns <= read.time_ns for at_ns in changes_ns) and (
            is_alone or (is_established and roles.role_at(read) is Role.LEADER)
        )

    return bool(misses) and all(any(map(needs_loss, of_key)) for of_key in misses)


class _Key:
    """The values that the operations on one key wrote and saw. `is_deposed` takes the index of a completion."""

    def __init__(self, operations: Sequence[Operation], is_deposed: Callable[[int], bool]) -> None:
        self._operations, self._is_deposed = operations, is_deposed
        self._writes: dict[Hashable, list[_Access]] = defaultdict(list, {None: [_Access(-1, -1, None)]})
        self._sightings: dict[Hashable, list[_Access]] = defaultdict(list)
        for operation in operations:
            ret, call_ns = math.inf if operation.ret is None else operation.ret, operation.call_ns or 0
            kind, *values = _REGISTER.register_code(operation) or ("",)
            if kind in ("write", "cas"):
                self._writes[values[-1]].append(_Access(operation.call, ret, values[-1], call_ns))
            if kind in ("read", "cas") and operation.status == "ok":
                self._sightings[values[0]].append(
                    _Access(operation.call, ret, values[0], call_ns, operation.complete_index or 0)
                )
        self._held = sorted(chain(*self._writes.values(), *self._sightings.values()), key=_CALL)

    def misses(self, first: int) -> list[_Miss]:
        """Return the stale reads; none if a value that they missed is seen again.

        `first` is the index of the completion that made the key's history impossible.
        """
        misses: dict[int, _Miss] = {}
        for read in self._operations:
            if read.ret is None or read.complete_index is None:
                continue
            missed = self._missed_by(read, read.ret, is_first=read.complete_index == first)
            missed = [
                access for access in missed if access.completion not in misses
            ]  # a stale read shows nothing
            if any(
                self._is_seen_again(value, read.call, read.ret) for value in {one.value for one in missed}
            ):
                return []
            if missed:
                misses[read.complete_index] = _Miss(read.complete_index, max(one.call_ns for one in missed))
        return list(misses.values())

    def _missed_by(self, read: Operation, ret: int, *, is_first: bool) -> list[_Access]:
        match _REGISTER.register_code(read):
            case ("differs", expected) if is_first:  # a cas failed although the key held what it expected
                return [write for write in self._writes[expected] if write.call < ret]
            case ("read", value):
                ends = [write.ret for write in self._writes[value] if write.call < ret]
                if len(ends) == 1:  # then it had taken effect when the value was first seen
                    ends = [min(*ends, *(sighting.ret for sighting in self._sightings[value]))]
                start = bisect_right(
                    self._held, max(ends, default=-1), key=_CALL
                )  # or it is the initial value
                later = self._held[start : bisect_right(self._held, read.call, key=_CALL)]
                return [access for access in later if access.ret < read.call and access.value != value]
        return []

    def _is_seen_again(self, value: Hashable, call: int, ret: int) -> bool:
        rewritten = min((write.call for write in self._writes[value] if write.ret > call), default=math.inf)
        return any(
            ret < seen.call and seen.ret < rewritten and not self._is_deposed(seen.completion)
            for seen in self._sightings[value]
        )
