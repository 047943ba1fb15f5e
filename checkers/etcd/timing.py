"""The guarantees of etcd that relate revisions to real time, and that need no model of the key space."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate

from splitbrain.checkers.etcd.operations import Operation
from splitbrain.checkers.etcd.schema import is_compacted
from splitbrain.checkers.etcd.violations import Precedence, Violation

_Scored = tuple[float, int, Operation]


def _higher(best: _Scored, item: _Scored) -> _Scored:
    return item if item[1] > best[1] else best


class RunningMaximum:
    """Finds, among operations with a position and a score, the highest score before a position."""

    def __init__(self, items: Iterable[_Scored]) -> None:
        ordered = sorted(items, key=lambda item: item[0])
        self._positions = [item[0] for item in ordered]
        self._best = list(accumulate(ordered, _higher))

    def before(self, position: float) -> tuple[float, Operation | None]:
        """Return the highest score at a smaller position, and its operation; minus infinity if there is none."""
        count = bisect_left(self._positions, position)
        return self._best[count - 1][1:] if count else (-math.inf, None)


def proven_revision(operation: Operation) -> int:
    """Return the revision that the store had reached when the operation returned; 0 if it proves none."""
    if operation.request.compact and operation.call.status == "ok":
        return operation.request.compact.revision
    return operation.revision


def returned_at(operation: Operation) -> int:
    """Return the position of a completed operation's response in real-time order."""
    assert operation.call.ret is not None, "the operation has a definite outcome"
    return operation.call.ret


def timing_violations(operations: Sequence[Operation]) -> Iterator[Violation]:
    """Yield revisions that repeat or go backwards, and reads and compactions that ignore a compaction."""
    reached = RunningMaximum(
        (returned_at(one), proven_revision(one), one) for one in operations if proven_revision(one)
    )
    yield from _revision_violations(operations, reached)
    yield from _compaction_violations(operations)
    yield from _refusal_violations(operations, reached)


def _revision_violations(operations: Sequence[Operation], reached: RunningMaximum) -> Iterator[Violation]:
    writers: dict[int, Operation] = {}
    for one in operations:
        if not one.revision:
            continue
        span, is_write = one.call.span, bool(one.changed_keys())
        highest, earlier = reached.before(one.call.call)
        if is_write and (other := writers.setdefault(one.revision, one)) is not one:
            sentence = f"operations {other.call.span} and {span} both created revision {one.revision}"
            yield Violation("duplicate revision", sentence, (other, one))
        elif earlier and one.revision < highest + is_write:
            sentence = (
                f"operation {span} {'created' if is_write else 'returned'} revision {one.revision}, "
                f"but it began after operation {earlier.call.span} had completed at revision {highest}"
            )
            cycle = (Precedence(earlier, one, "real time"), Precedence(one, earlier, "revision"))
            yield Violation("stale revision", sentence, (earlier, one), cycle)
        elif one.request.range and one.request.range.revision > one.revision:
            sentence = (
                f"operation {span} read at revision {one.request.range.revision} while the store was "
                f"only at revision {one.revision}"
            )
            yield Violation("future read", sentence, (one,))


def _requested_revision(operation: Operation) -> int:
    """Return the revision that a read or a compaction names."""
    named = operation.request.compact or operation.request.range
    return named.revision if named else 0


def _compaction_violations(operations: Sequence[Operation]) -> Iterator[Violation]:
    """Yield the reads and compactions that succeeded although their revision had been compacted."""
    succeeded = [one for one in operations if one.call.status == "ok"]
    compactions = [one for one in succeeded if one.request.compact]
    if not compactions:
        return
    compacted = RunningMaximum((returned_at(one), _requested_revision(one), one) for one in compactions)
    # A read takes effect after every operation of a lower revision, and after the write of its own revision.
    latest_call = RunningMaximum(
        (one.revision - bool(one.changed_keys()), one.call.call, one) for one in succeeded if one.revision
    )
    first: dict[int, Operation] = {}
    for one in succeeded:
        revision = _requested_revision(one)
        floor, other = compacted.before(max(one.call.call, latest_call.before(one.revision)[0]))
        if one.request.compact:
            if first.setdefault(revision, one) is not one:
                floor, other = revision, first[revision]
            is_wrong = revision <= floor
        else:
            is_wrong = 0 < revision < floor
        if other and is_wrong:
            sentence = (
                f"operation {one.call.span} succeeded at revision {revision}, although operation "
                f"{other.call.span} had compacted the store to revision {floor}"
            )
            yield Violation("compacted revision", sentence, (other, one))


def _refusal_violations(operations: Sequence[Operation], reached: RunningMaximum) -> Iterator[Violation]:
    """Yield the refusals "compacted" and "future revision" that nothing justifies."""
    attempted = RunningMaximum(
        (one.call.call, _requested_revision(one), one)
        for one in operations
        if one.request.compact and one.call.status != "fail"
    )
    for one in operations:
        if not one.response.client_error or one.response.error:
            continue
        revision, span = _requested_revision(one), one.call.span
        if is_compacted(one.response):
            if attempted.before(returned_at(one))[0] < revision + bool(one.request.range):
                sentence = (
                    f"operation {span} was told that revision {revision} is compacted, but no "
                    "compaction had reached it"
                )
                yield Violation("wrong refusal", sentence, (one,))
            continue
        highest, earlier = reached.before(one.call.call)
        if earlier and highest >= revision:
            sentence = (
                f"operation {span} was told that revision {revision} is in the future, but it began "
                f"after operation {earlier.call.span} had completed at revision {highest}"
            )
            yield Violation(
                "wrong refusal", sentence, (earlier, one), (Precedence(earlier, one, "real time"),)
            )
