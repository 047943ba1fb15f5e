"""The states of registers with revisions, along the path of a `checkers.linear.atomic_scan_search`."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Hashable, Sequence

from splitbrain.checkers.history import READS, SCAN, Operation
from splitbrain.checkers.models.revisions import RegisterState, RevisionRegister


class RevisionTracker:
    """Says which operations the revisions allow next. Operations are named by their positions."""

    def __init__(self, operations: Sequence[Operation], model: RevisionRegister) -> None:
        self._operations, self._model = operations, model
        self._states: dict[Hashable, list[RegisterState]] = defaultdict(lambda: [model.initial()])
        #: For each key, the remaining operations with a revision, in one list for each `_kind`. An entry is the negated
        #: revision and the position, so the lowest revision is last.
        self._remaining: dict[Hashable, list[list[tuple[int, int]]]] = defaultdict(lambda: [[], [], []])
        self._entries = {
            number: (-op.revision, number)
            for number, op in enumerate(operations)
            if op.revision and op.ret is not None and op.f != SCAN
        }
        for _, number in sorted(self._entries.values()):
            self._list_of(number).append(self._entries[number])

    def _list_of(self, number: int) -> list[tuple[int, int]]:
        operation = self._operations[number]
        return self._remaining[operation.key][_kind(operation)]

    def allows(self, number: int) -> bool:
        """Whether the operation is legal now, and passes no revision that another one still needs."""
        operation = self._operations[number]
        if operation.f == SCAN:
            return True
        after = self._model.step(self._states[operation.key][-1], operation)
        return isinstance(after, RegisterState) and all(
            isinstance(self._model.step(after, self._operations[other]), RegisterState)
            for entries in self._remaining[operation.key]
            for negated, other in entries[-2:]  # the last may be this operation
            if other != number and -negated <= after.store
        )

    def apply(self, number: int) -> None:
        """Apply an operation that the tracker `allows`."""
        operation = self._operations[number]
        if operation.f != SCAN:
            states = self._states[operation.key]
            after = self._model.step(states[-1], operation)
            assert isinstance(after, RegisterState), "it is allowed"
            states.append(after)
        if number in self._entries:
            entries = self._list_of(number)
            del entries[bisect_left(entries, self._entries[number])]

    def undo(self, number: int) -> None:
        """Take back the last operation that was applied."""
        operation = self._operations[number]
        if operation.f != SCAN:
            self._states[operation.key].pop()
        if number in self._entries:
            insort(self._list_of(number), self._entries[number])


def _kind(operation: Operation) -> int:
    """Return 0 for a read, 1 for a failed cas, and 2 for an update."""
    return 0 if operation.f in READS else 1 if operation.status == "mismatch" else 2
