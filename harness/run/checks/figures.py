"""Figures that add up over runs. The type of a field says how, so a new field cannot be left out of the sum.

    class Load(Figures, frozen=True):
        load_s: float = 0.0
        longest_outage_s: Annotated[float, max] = 0.0

>>> from splitbrain.harness.run.checks.progress.load import Load
>>> total = AllFigures(Load(load_s=10, longest_outage_s=5)) + AllFigures(Load(load_s=20, longest_outage_s=3))
>>> total[Load].load_s, total[Load].longest_outage_s
(30, 5)

Numbers and dicts of counts are summed. Any other field names its *rule*, a function of two values.
"""

from __future__ import annotations

import inspect
import operator
from collections.abc import Callable, Iterator
from typing import Any, ClassVar, Self, TypeVar, cast

import msgspec

Rule = Callable[[Any, Any], Any]


def by_key(add: Rule) -> Rule:
    """Return the rule for a dict whose values have this rule."""

    def add_dicts(one: dict[str, Any], other: dict[str, Any]) -> dict[str, Any]:
        return one | {key: add(one[key], value) if key in one else value for key, value in other.items()}

    return add_dicts


def if_known(add: Rule) -> Rule:
    """Return the rule for a value that may be None."""

    def add_known(one: Any, other: Any) -> Any:
        if one is None or other is None:
            return other if one is None else one
        return add(one, other)

    return add_known


def first(one: Any, other: Any) -> Any:
    """Keep the first value that is not empty."""
    return one or other


def union(one: Any, other: Any) -> Any:
    """Keep the items of both, sorted."""
    return type(one)(sorted({*one, *other}))


summed = by_key(operator.add)
_RULES_BY_TYPE: dict[object, Rule] = {int: operator.add, float: operator.add, dict[str, int]: summed}


class Figures(msgspec.Struct, frozen=True, omit_defaults=True):
    """What one check has counted in a run, or the sum of several. Each field needs a default, and a unique name."""

    #: Whether the JSON of a run and of a campaign shows them, under "exercised".
    is_reported: ClassVar[bool] = True
    #: Whether the sum of a campaign includes its basic checks, or only its seeds.
    counts_basic_checks: ClassVar[bool] = True
    _rules: ClassVar[dict[str, Rule]]

    def __init_subclass__(cls) -> None:
        cls._rules = {}
        for name, hint in inspect.get_annotations(cls, eval_str=True).items():
            if annotations := getattr(hint, "__metadata__", ()):  # of `Annotated`
                cls._rules[name] = annotations[0]
            elif hint in _RULES_BY_TYPE:
                cls._rules[name] = _RULES_BY_TYPE[hint]
            else:
                raise TypeError(f"{cls.__name__}.{name}: say how it adds up, as in Annotated[float, max]")

    def __add__(self, other: Self) -> Self:
        sums = {name: add(getattr(self, name), getattr(other, name)) for name, add in self._rules.items()}
        return type(self)(**sums)

    def in_basic_check(self, _name: str, /) -> Self:
        """Return them as they count for a campaign, if their run is a basic check."""
        return self if self.counts_basic_checks else type(self)()

    def to_json(self) -> dict[str, Any]:
        return msgspec.to_builtins(self) if self.is_reported else {}


F = TypeVar("F", bound=Figures)


class AllFigures:
    """The figures of all checks, by their class. Those that nothing has counted have their defaults."""

    def __init__(self, *figures: Figures) -> None:
        self._by_class = {type(one): one for one in figures}

    def __getitem__(self, cls: type[F]) -> F:
        return cast("F", self._by_class.get(cls) or cls())

    def __iter__(self) -> Iterator[Figures]:
        return iter(self._by_class.values())

    def __eq__(self, other: object) -> bool:
        return isinstance(other, AllFigures) and self._by_class == other._by_class

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"AllFigures({', '.join(map(repr, self))})"

    def __add__(self, other: AllFigures) -> AllFigures:
        return AllFigures(*self, *(self[type(one)] + one for one in other))

    def replace(self, cls: type[Figures], **changes: Any) -> AllFigures:
        """Return a copy in which some fields of one class are changed."""
        return AllFigures(*self, msgspec.structs.replace(self[cls], **changes))

    def in_basic_check(self, name: str) -> AllFigures:
        return AllFigures(*(one.in_basic_check(name) for one in self))

    def to_json(self) -> dict[str, Any]:
        """Return all that are reported, as one object."""
        return {name: value for one in self for name, value in one.to_json().items()}
