"""Notes where the states of a model hold booleans and bits, for rule 2 of `checkers.models.native_booleans`.

A *bit* is the number 0 or 1. After the states ``("a", True)`` and ``("a", 1)``, the second position has held both a
boolean and a bit. Python finds these states equal, so a search would take them for one.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from typing import Any

from splitbrain.checkers.models.booleans import members
from splitbrain.checkers.models.effects import State

#: The types whose values cannot be a bit.
_WITHOUT_BITS = frozenset({bool, str, type(None)})
#: The types that have no members.
LEAVES = _WITHOUT_BITS | {int, float}
_SHAPES_MAX = 1 << 12
#: So many members of a state are examined, breadth-first.
_MEMBERS_MAX = 1_000


class Positions:
    """The positions at which the states so far have held booleans, and those at which they have held bits."""

    def __init__(self) -> None:
        self.of_booleans: set[Hashable] = set()
        self.of_bits: set[Hashable] = set()
        #: Two shortcuts for states that are flat tuples without numbers. The *shape* of ``("a", True)`` is
        #: ``(str, bool)``. These are the shapes that were examined, and the latest state that had one of them.
        self._known_shapes: set[tuple[type, ...]] = set()
        self.numberless_state: State = ()

    def note(self, state: State) -> bool:
        """Record the positions in a state, and return whether one has now held both a boolean and a bit."""
        # In a flat tuple without numbers, the types of the members say all. So each such shape is examined only once.
        shape = tuple(map(type, state)) if type(state) is tuple else None
        if shape in self._known_shapes:
            self.numberless_state = state
            return False
        if shape is not None and _WITHOUT_BITS.issuperset(shape) and len(self._known_shapes) < _SHAPES_MAX:
            self._known_shapes.add(shape)
        for position, leaf in _leaves(state):
            if type(leaf) is bool:
                self.of_booleans.add(position)
            elif leaf in (0, 1):
                self.of_bits.add(position)
        return not self.of_booleans.isdisjoint(self.of_bits)


def lacks_numbers(state: State) -> bool:
    """Whether the state is a flat tuple of booleans, strings and None. Any other state may have a number."""
    return type(state) is tuple and _WITHOUT_BITS.issuperset(map(type, state))


def _leaves(state: State) -> Iterator[tuple[Hashable, Any]]:
    """Yield the scalars of a state with their positions. The members of a set share one position.

    The state itself has the position ``()``, and the n-th member of the part at position p has ``(p, n)``.
    So in the state ``("a", True)``, True has the position ``((), 1)``.
    """
    pending: list[tuple[Hashable, Any]] = [((), state)]
    for position, part in pending:  # grows while it is iterated
        if type(part) in LEAVES:
            yield position, part
        elif len(pending) < _MEMBERS_MAX:
            is_set = isinstance(part, frozenset | set)
            for n, member in enumerate(members(part)):
                member_position = (position, None if is_set else n)
                pending.append((member_position, member))
