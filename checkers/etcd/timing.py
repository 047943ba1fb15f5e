"""The guarantees of etcd that relate revisions to real time, and that need no model of the key space.

A *revision* is etcd's counter of changes to the store; every response names one. A *compaction* to revision r discards
the revisions before r, so that reads of them must be refused. Real time is measured in positions in the history:
``op.call.call`` is that of the invocation, and `returned_at` gives that of the response.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate

from splitbrain.checkers.etcd.operations import Operation
from splitbrain.checkers.etcd.schema import is_compacted
from splitbrain.checkers.etcd.violations import Precedence, Violation

#: A position, a score, and the operation that they belong to.
_Scored = tuple[float, int, Operation]


def _higher_scored(best: _Scored, item: _Scored) -> _Scored:
    return item if item[1] > best[1] else best


class RunningMaximum:
    """A prefix maximum over operations that each have a position and a score."""

    def __init__(self, items: Iterable[_Scored]) -> None:
        ordered = sorted(items, key=lambda item: item[0])
        self._positions = [item[0] for item in ordered]
        self._best = list(accumulate(ordered, _higher_scored))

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
    # For any point in real time, the highest revision among the responses before it.
    returned_revisions = RunningMaximum(
        (returned_at(op), proven_revision(op), op) for op in operations if proven_revision(op)
    )
    yield from _revision_violations(operations, returned_revisions)
    yield from _compaction_violations(operations)
    yield from _refusal_violations(operations, returned_revisions)


def _revision_violations(
    operations: Sequence[Operation], returned_revisions: RunningMaximum
) -> Iterator[Violation]:
    """Yield revisions that were created twice, that went backwards in real time, or that were read too early."""
    writers: dict[int, Operation] = {}
    for op in operations:
        if not op.revision:
            continue
        span, is_write = op.call.span, bool(op.changed_keys())
        highest, earlier = returned_revisions.before(op.call.call)
        if is_write and (other := writers.setdefault(op.revision, op)) is not op:
            sentence = f"operations {other.call.span} and {span} both created revision {op.revision}"
            yield Violation("duplicate revision", sentence, (other, op))
        # A read must see at least the highest revision that was returned before it began; a write must exceed it.
        elif earlier and op.revision < highest + is_write:
            sentence = (
                f"operation {span} {'created' if is_write else 'returned'} revision {op.revision}, "
                f"but it began after operation {earlier.call.span} had completed at revision {highest}"
            )
            cycle = (Precedence(earlier, op, "real time"), Precedence(op, earlier, "revision"))
            yield Violation("stale revision", sentence, (earlier, op), cycle)
        elif op.request.range and op.request.range.revision > op.revision:
            sentence = (
                f"operation {span} read at revision {op.request.range.revision} while the store was "
                f"only at revision {op.revision}"
            )
            yield Violation("future read", sentence, (op,))


def _requested_revision(operation: Operation) -> int:
    """Return the revision that a read or a compaction names."""
    request = operation.request.compact or operation.request.range
    return request.revision if request else 0


def _compaction_violations(operations: Sequence[Operation]) -> Iterator[Violation]:
    """Yield the reads and compactions that succeeded although their revision had been compacted."""
    succeeded = [op for op in operations if op.call.status == "ok"]
    compactions = [op for op in succeeded if op.request.compact]
    if not compactions:
        return
    # For any point in real time, the highest revision of the compactions that had completed.
    compacted = RunningMaximum((returned_at(op), _requested_revision(op), op) for op in compactions)
    # A read takes effect after every operation of a lower revision, and after the write of its own revision.
    latest_call = RunningMaximum(
        (op.revision - bool(op.changed_keys()), op.call.call, op) for op in succeeded if op.revision
    )
    # The first successful compaction to each revision. A second one to the same revision must be refused.
    first_compaction: dict[int, Operation] = {}
    for op in succeeded:
        revision = _requested_revision(op)
        # The operation took effect after its own invocation, and after those of all operations that precede it in
        # revision order. Find the highest compaction that had completed by then.
        compacted_to, compaction = compacted.before(max(op.call.call, latest_call.before(op.revision)[0]))
        if op.request.compact:
            if first_compaction.setdefault(revision, op) is not op:
                compacted_to, compaction = revision, first_compaction[revision]
            is_wrong = revision <= compacted_to
        else:
            is_wrong = 0 < revision < compacted_to
        if compaction and is_wrong:
            sentence = (
                f"operation {op.call.span} succeeded at revision {revision}, although operation "
                f"{compaction.call.span} had compacted the store to revision {compacted_to}"
            )
            yield Violation("compacted revision", sentence, (compaction, op))


def _refusal_violations(
    operations: Sequence[Operation], returned_revisions: RunningMaximum
) -> Iterator[Violation]:
    """Yield the errors "compacted" and "future revision" that nothing in the history justifies."""
    # For any point in real time, the highest revision of the compactions that had begun and may have taken effect.
    attempted = RunningMaximum(
        (op.call.call, _requested_revision(op), op)
        for op in operations
        if op.request.compact and op.call.status != "fail"
    )
    for op in operations:
        if not op.response.client_error or op.response.error:
            continue
        revision, span = _requested_revision(op), op.call.span
        if is_compacted(op.response):
            # Refusing a compaction needs an earlier one to the same revision; refusing a read needs a higher one.
            if attempted.before(returned_at(op))[0] < revision + bool(op.request.range):
                sentence = (
                    f"operation {span} was told that revision {revision} is compacted, but no "
                    "compaction had reached it"
                )
                yield Violation("wrong refusal", sentence, (op,))
            continue
        highest, earlier = returned_revisions.before(op.call.call)
        if earlier and highest >= revision:
            sentence = (
                f"operation {span} was told that revision {revision} is in the future, but it began "
                f"after operation {earlier.call.span} had completed at revision {highest}"
            )
            yield Violation("wrong refusal", sentence, (earlier, op), (Precedence(earlier, op, "real time"),))
