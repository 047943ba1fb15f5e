"""The states of registers with revisions, along the path of a `checkers.linear.snapshot_search`."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Hashable, Sequence

from splitbrain.checkers.history import READS, SCAN, Operation
from splitbrain.checkers.models.effects import Inconsistent
from splitbrain.checkers.models.revisions import RegisterState, RevisionRegister


class RevisionTracker:
    """Says which operations the revisions allow next. Operations are named by their positions."""

    def __init__(self, operations: Sequence[Operation], model: RevisionRegister) -> None:
        self._operations, self._model = operations, model
        self._states: dict[Hashable, list[RegisterState]] = defaultdict(lambda: [model.initial()])
        #: The operations that must take effect at a revision of their key. At one revision, the change comes first.
        self._ranks = {
            number: (-op.revision, op.f not in READS, -number)
            for number, op in enumerate(operations)
            if op.revision and op.status == "ok" and op.ret is not None and op.f != SCAN
        }
        #: For each key, the ranks of those that remain, with the next one last.
        self._remaining: dict[Hashable, list[tuple[int, bool, int]]] = defaultdict(list)
        for number in sorted(self._ranks, key=self._ranks.__getitem__):
            self._remaining[operations[number].key].append(self._ranks[number])

    def allows(self, number: int) -> bool:
        """Whether the operation is legal now, and leaves the next revision of its key within reach."""
        operation = self._operations[number]
        if operation.f == SCAN:
            return True
        after = self._model.step(self._states[operation.key][-1], operation)
        if not isinstance(after, RegisterState):
            return False
        remaining = (-rank[-1] for rank in reversed(self._remaining[operation.key]))
        following = next((other for other in remaining if other != number), None)
        return (
            following is None
            or -self._ranks[following][0] > after.store
            or not isinstance(self._model.step(after, self._operations[following]), Inconsistent)
        )

    def apply(self, number: int) -> None:
        """Apply an operation that the tracker `allows`."""
        operation = self._operations[number]
        if operation.f != SCAN:
            states = self._states[operation.key]
            after = self._model.step(states[-1], operation)
            assert isinstance(after, RegisterState), "it is allowed"
            states.append(after)
        if number in self._ranks:
            remaining = self._remaining[operation.key]
            del remaining[bisect_left(remaining, self._ranks[number])]

    def undo(self, number: int) -> None:
        """Take back the last operation that was applied."""
        operation = self._operations[number]
        if operation.f != SCAN:
            self._states[operation.key].pop()
        if number in self._ranks:
            insort(self._remaining[operation.key], self._ranks[number])
