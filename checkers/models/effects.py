"""The special results of `Model.step`, and the declarations that a model can make about its operations.

These types are shared by `checkers.models` and its submodules; users import them from the top-level package.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass

State = Hashable


@dataclass(frozen=True, slots=True)
class Inconsistent:
    """The result of `Model.step` for an operation that a correct object could not have completed in that way.

    Attributes:
        reason: the explanation, as a clause that can follow "but", such as "the maximum is 3".
    """

    reason: str


class Deferred(Inconsistent):
    """An `Inconsistent` whose reason is formatted on demand. A search rejects many steps, and reads few reasons."""

    __slots__ = ("_format",)
    _format: Callable[[], str]

    def __init__(self, format_reason: Callable[[], str]) -> None:
        object.__setattr__(self, "_format", format_reason)

    @property
    def reason(self) -> str:
        """See `Inconsistent`."""
        return self._format()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Inconsistent) and self.reason == other.reason

    __hash__ = Inconsistent.__hash__

    def __reduce__(self) -> tuple[type[Inconsistent], tuple[str]]:
        return Inconsistent, (self.reason,)


@dataclass(frozen=True, slots=True, init=False)
class AnyOf:
    """The result of `Model.step` or `Model.initial` if the object may be in any of several states.

    Later steps are tried in each of them. `AnyOf([])` rejects the operation.

    Attributes:
        states: the possible states.
    """

    states: frozenset[State]

    def __init__(self, states: Iterable[State]) -> None:
        object.__setattr__(self, "states", frozenset(states))


class Use(enum.Flag):
    """The parts of an operation that a model reads."""

    NOTHING = 0
    ARGUMENT = enum.auto()
    RESULT = enum.auto()
    BOTH = ARGUMENT | RESULT


class Effect(enum.Enum):
    """The effect that an operation can have on the state of a model, in any state.

    Attributes:
        PURE: never changes the state (a read). May be illegal in some states.
        OVERWRITE: legal in every state, and the new state does not depend on the old one (a write).
        BLIND: legal in every state, and its result reveals nothing about the state (an append).
        GENERAL: any other effect.
    """

    PURE = "pure"
    OVERWRITE = "overwrite"
    BLIND = "blind"
    GENERAL = "general"


class AmbiguousBooleanError(Exception):
    """A step cannot be given a boolean that is both Python's own and different from a number."""


class ConfusableError(Exception):
    """The data could confuse booleans with numbers, so the steps that got Python's own booleans are void."""
