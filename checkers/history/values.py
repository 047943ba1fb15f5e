"""Values of operations in a canonical, hashable form, so that a checker can compare and intern them.

Rules
    1. Two JSON values have equal canonical forms iff they are equal. In Python ``1 == True``, but a register that was
       given ``true`` and returns ``1`` is broken. So booleans become `TRUE` and `FALSE`, which equal no number.
       Numbers compare by value: ``1`` equals ``1.0``. A number that no float represents is a `Decimal` (see `number`).
    2. Lists become tuples, objects become `Map`, and sets become `Set`. Strings, numbers and None are unchanged. Sets
       and keywords (``:name``) occur only in EDN, the Clojure notation in which Jepsen writes its histories.
    3. `show` formats a value for messages. The text does not depend on the iteration order of a set or an object.

>>> freeze([1, True, {"a": None}])
(1, TRUE, Map((('a', None),)))
>>> freeze(1) == freeze(True)
False
>>> show(freeze([1, True, {"a": None}]))
'[1,true,{"a":null}]'
"""

from __future__ import annotations

import enum
import json
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from functools import lru_cache
from typing import Any

import msgspec

#: Longer keys are shortened in `Verdict.failing_keys` and `Verdict.unknown_keys`.
KEY_CHARS = 40


class Bool(enum.Enum):
    """A JSON boolean. It equals Python's boolean of the same truth value, but never a number."""

    FALSE = 0
    TRUE = 1

    def __bool__(self) -> bool:
        return self is TRUE

    def __eq__(self, other: object) -> bool:
        return other is (self is TRUE) if type(other) is bool else self is other or NotImplemented

    def __hash__(self) -> int:
        return self._value_

    def __repr__(self) -> str:
        return self.name

    def __str__(self) -> str:
        return str(self is TRUE)

    def __int__(self) -> int:
        return self._value_

    def __add__(self, other: Any) -> Any:
        return self._value_ + other

    __radd__ = __add__


TRUE = Bool.TRUE
FALSE = Bool.FALSE


@dataclass(frozen=True, slots=True, eq=False)
class Words:
    """A placeholder for several values, such as "a value that no operation saw". It equals only itself."""

    text: str


class _Tagged(tuple[Any, ...]):
    """A tuple that equals only tuples of its own class (so ``{}`` is not ``[]``)."""

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and tuple.__eq__(self, other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash((type(self).__name__, tuple(self)))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({tuple.__repr__(self)})"


class Map(_Tagged):
    """A JSON object: a tuple of (key, value) pairs in the order of `show` of the keys.

    A string as a subscript is a key, and also matches an EDN keyword; an integer is a position.

    >>> point = freeze({"x": 1, ":y": 2})
    >>> point["x"], point["y"], point.get("z"), "x" in point, point[0]
    (1, 2, None, True, (':y', 2))
    """

    __slots__ = ()

    def get(self, key: Hashable, default: Any = None) -> Any:
        """Return the value of a key, or `default`."""
        values = dict(self)
        return values[key] if key in values else values.get(f":{key}", default)

    def items(self) -> tuple[tuple[Any, Any], ...]:
        """Return the (key, value) pairs."""
        return tuple(self)

    def __getitem__(self, key: Any) -> Any:
        # `self` serves as the marker of a missing key, because a map cannot contain itself.
        value = self.get(key, self) if isinstance(key, str) else tuple.__getitem__(self, key)
        if value is self:
            raise KeyError(key)
        return value

    def __contains__(self, key: object) -> bool:
        # As in `__getitem__`, `self` marks a missing key.
        return self.get(key, self) is not self if isinstance(key, str) else tuple.__contains__(self, key)


class Set(_Tagged):
    """An EDN set: a tuple of its members, sorted by `show`."""

    __slots__ = ()


#: Python refuses to convert integers with this many digits to or from text.
_INTEGER_DIGITS = 4300
#: A number with fewer characters than this survives the round trip through a float.
_FLOAT_DIGITS = 17


def number(text: str) -> int | float | Decimal:
    """Parse a number without losing digits. The result is a float only for a fraction that a float preserves.

    >>> number("12.0"), number("1.50"), number("0.12345678901234567890")
    (12, 1.5, Decimal('0.1234567890123456789'))
    """
    if text.lstrip("+-").isdigit() and len(text) < _INTEGER_DIGITS:
        return int(text)
    nearest_float = float(text)
    # The common case: the float loses nothing, so the slower `Decimal` is not needed.
    if _FLOAT_MAGNITUDE_MIN < abs(nearest_float) < _FLOAT_MAGNITUDE_MAX and (
        len(text) < _FLOAT_DIGITS or repr(nearest_float) == text
    ):
        return int(nearest_float) if nearest_float.is_integer() else nearest_float
    try:
        exact = Decimal(text)
    except ArithmeticError:
        raise ValueError(f"the exponent of {text[:40]} is too large") from None
    # Use the simplest type that is exact: an int if Python can print it, else a float, else a `Decimal`.
    if _EXACT.to_integral_value(exact) == exact and exact.adjusted() < _INTEGER_DIGITS - 1:
        return int(exact)
    return nearest_float if Decimal(repr(nearest_float)) == exact else _EXACT.normalize(exact)


#: Between these magnitudes, a number with fewer than `_FLOAT_DIGITS` characters survives the round trip.
_FLOAT_MAGNITUDE_MIN, _FLOAT_MAGNITUDE_MAX = 1e-300, 1e15
_EXACT = Context(prec=MAX_PREC, Emax=MAX_EMAX, Emin=MIN_EMIN)  # a decimal context that never rounds


def freeze(value: Any) -> Hashable:
    """Return the canonical, hashable form of a JSON value: lists become tuples, and objects become `Map`.

    Args:
        value: any JSON or EDN value. A canonical form is returned unchanged.

    Raises:
        TypeError: the object is not such a value.
    """
    kind = type(value)
    if value is None or kind is int or kind is str:
        return value  # type: ignore[no-any-return]
    if kind is bool:
        return TRUE if value else FALSE
    if kind is list or kind is tuple:
        return tuple(map(freeze, value))
    handler = _FREEZERS.get(kind)
    if handler is not None:
        return handler(value)
    raise TypeError(
        f"a value of type {kind.__name__} is not a JSON value: use numbers, strings, lists, objects"
    )


def same(one: Any, other: Any) -> bool:
    """Whether two JSON values are equal. Unlike with ``==``, a boolean never equals a number.

    >>> same([1], [1.0]), same([1], [True])
    (True, False)
    """
    return bool(one == other) and (one is other or freeze(one) == freeze(other))


_CACHED_KEYS_MAX = 16  # the key order is cached for maps up to this size


@lru_cache(1 << 8, typed=True)
def _text_key_order(*keys: Hashable) -> list[Hashable] | None:
    """Return the keys of a map in their canonical order; None unless all are strings."""
    return sorted(keys, key=show) if all(type(key) is str for key in keys) else None


def _freeze_map(value: dict[Any, Any]) -> Map:
    order = _text_key_order(*value) if len(value) <= _CACHED_KEYS_MAX else None
    if order is not None:
        return Map([(key, freeze(value[key])) for key in order])
    pairs = ((freeze(key), freeze(member)) for key, member in value.items())
    return Map(sorted(pairs, key=lambda pair: show(pair[0])))


def _freeze_set(value: frozenset[Any] | set[Any]) -> Set:
    return Set(sorted({freeze(member) for member in value}, key=show))


_FREEZERS: dict[type, Callable[[Any], Hashable]] = {
    float: lambda value: int(value) if value.is_integer() else value,
    Decimal: lambda value: value,
    dict: _freeze_map,
    set: _freeze_set,
    frozenset: _freeze_set,
    Bool: lambda value: value,
    Map: lambda value: value,
    Set: lambda value: value,
    Words: lambda value: value,
}


def thaw(value: Any) -> Any:
    """Convert a canonical form back to a JSON value; sets become lists."""
    if isinstance(value, Bool):
        return value is TRUE
    if isinstance(value, Map):
        return {key if isinstance(key, str) else show(key): thaw(member) for key, member in value}
    if isinstance(value, tuple):
        return [thaw(member) for member in value]
    return value.text if isinstance(value, Words) else value


_encoder = msgspec.json.Encoder(decimal_format="number")


def show(value: Any, limit: int = 0) -> str:
    """Format a value as compact JSON, truncated to `limit` characters unless that is 0.

    >>> show("x" * 30, limit=12)
    '"xxxxxxxx...'
    """
    if type(value) is Words:
        return value.text
    is_scalar = value is None or type(value) in {int, str}
    thawed = value if is_scalar else thaw(value)
    try:
        text = _encoder.encode(thawed).decode()
    except UnicodeEncodeError:  # half of a surrogate pair, which JSON and EDN can write as an escape
        text = json.dumps(thawed, separators=(",", ":"), default=str)
    if limit and len(text) > limit:
        return text[: limit - 3] + "..."
    return text


def show_apart(one: Any, other: Any, limit: int = 60) -> tuple[str, str]:
    """Format two different values like `show`; for long strings and lists, show the part where they diverge.

    >>> show_apart([1, 2], [2])
    ('[1,2]', '[2]')
    >>> show_apart("x" * 100 + "ab", "x" * 100 + "b", limit=20)
    ('"...xxxxxxxxxxab"', '"...xxxxxxxxxxb"')
    >>> show_apart(tuple(range(50)), (*range(30), 99), limit=20)[1]
    '[... 25 more, 25,26,27,28,29,99]'
    """
    are_strings = isinstance(one, str) and isinstance(other, str)
    are_lists = isinstance(one, tuple) and isinstance(other, tuple)
    # Only two strings or two lists have a point of divergence, and short ones can be shown whole.
    if not (are_strings or are_lists) or max(len(one), len(other)) <= (
        limit if are_strings else _ELEMENTS_SHOWN
    ):
        return show(one, limit), show(other, limit)
    prefix_length = _common_prefix_length(one, other)
    if are_strings:
        start = max(0, prefix_length - limit // 2)
        return _string_excerpt(one, start, limit), _string_excerpt(other, start, limit)
    start = max(0, prefix_length - _ELEMENTS_SHOWN // 2 - 1)
    return _list_excerpt(one, start), _list_excerpt(other, start)


_ELEMENTS_SHOWN = 8  # the most elements of a list that `show_apart` shows


def _common_prefix_length(one: Any, other: Any) -> int:
    """Return the length of the common prefix of two strings or tuples, by bisection since they may be long."""
    low, high = 0, min(len(one), len(other))
    while low < high:
        middle = (low + high + 1) // 2
        low, high = (middle, high) if one[low:middle] == other[low:middle] else (low, middle - 1)
    return low


def _string_excerpt(text: str, start: int, limit: int) -> str:
    end = start + limit
    return show(("..." if start else "") + text[start:end] + ("..." if len(text) > end else ""))


def _list_excerpt(values: tuple[Any, ...], start: int) -> str:
    end = start + _ELEMENTS_SHOWN
    before = f"... {start} more, " if start else ""
    after = f", ... {len(values) - end} more" if len(values) > end else ""
    elements = show(values[start:end])[1:-1]  # without the brackets
    return f"[{before}{elements}{after}]"
