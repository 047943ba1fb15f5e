"""The state of a store before the first operation, as far as a history reveals it.

Rules
    1. The store's first revision is unknown. So are the revisions and the version of each initial value.
    2. Each unknown has a `Range`, which results can only narrow.
    3. For an initial value, 0 <= create <= mod <= the store's revision. Each version takes a revision of its own.
"""

from __future__ import annotations

import math
from collections.abc import Hashable
from typing import Literal, NamedTuple, Self, TypeVar

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


class FrozenDict(dict[_Key, _Value]):
    """A dictionary that is never changed once it is part of a state."""

    __slots__ = ()

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))

    def with_item(self, key: _Key, value: _Value) -> Self:
        changed = type(self)(self)
        changed[key] = value
        return changed


class Unknown(NamedTuple):
    """A number that is fixed before the history begins."""

    name: Literal["revision", "create", "mod", "version", "absent-is-null"]
    key: Hashable = None


START_REVISION = Unknown("revision")
#: 0 if every condition on the value of an absent key is false, as in etcd; 1 if that value is null.
ABSENT_IS_NULL = Unknown("absent-is-null")


class Range(NamedTuple):
    """The integers from `lowest` to `highest`, without `excluded`."""

    lowest: float = -math.inf
    highest: float = math.inf
    excluded: frozenset[float] = frozenset()

    def intersection(self, other: Range) -> Range:
        lowest, highest = max(self.lowest, other.lowest), min(self.highest, other.highest)
        excluded = self.excluded | other.excluded
        while lowest in excluded:
            lowest += 1
        while highest in excluded:
            highest -= 1
        return Range(lowest, highest, frozenset(number for number in excluded if lowest < number < highest))

    def first_from(self, number: float) -> float:
        """Return the lowest member that is at least `number`; infinity if there is none."""
        rest = self.intersection(Range(number))
        return rest.lowest if rest.lowest <= rest.highest else math.inf


_WIDEST = {
    "revision": Range(-1),  # the first change may have the revision 0
    "create": Range(0),
    "mod": Range(0),
    "version": Range(1),
    "absent-is-null": Range(0, 1),
}


class Origin(FrozenDict[Unknown, Range]):
    """The range of each unknown."""

    __slots__ = ()

    def __missing__(self, unknown: Unknown) -> Range:
        return _WIDEST[unknown.name]

    def narrowed(self, unknown: Unknown, allowed: Range) -> Origin | None:
        """Return the origin in which the unknown is in this range too; None if that is impossible."""
        remaining = self[unknown].intersection(allowed)
        if remaining == self[unknown]:
            return self
        if remaining.lowest > remaining.highest:
            return None
        origin = self.with_item(unknown, remaining)
        if unknown in (START_REVISION, ABSENT_IS_NULL):
            return origin
        lowest_mod = origin.lowest_mod(unknown.key)
        return None if lowest_mod == math.inf else origin.narrowed(START_REVISION, Range(lowest_mod))

    def lowest_mod(self, key: Hashable) -> float:
        """Return the earliest revision at which an initial value can have been written (rule 3), or infinity."""
        create, mod = self[Unknown("create", key)], self[Unknown("mod", key)]
        version = self[Unknown("version", key)]
        if_written_once = create.intersection(mod).first_from(0) if version.lowest == 1 else math.inf
        if_overwritten = mod.first_from(create.lowest + version.first_from(2) - 1)
        return min(if_written_once, if_overwritten)


def split(relation: str, operand: float) -> tuple[Range, Range]:
    """Return the integers that are in this relation to the operand, and the others."""
    floor, ceiling = math.floor(operand), math.ceil(operand)
    equal, different = Range(ceiling, floor), Range(excluded=frozenset({operand}))
    return {
        "=": (equal, different),
        "!=": (different, equal),
        "<": (Range(highest=ceiling - 1), Range(ceiling)),
        ">": (Range(floor + 1), Range(highest=floor)),
    }[relation]
