"""EDN whose maps are as plain as those of most histories, read by one pattern instead of value by value.

Rules of this module
    1. What comes out is what `checkers.formats.edn` and `checkers.formats.records` make of the same text. Where that is
       not certain, nothing does: then they read it.

Theory of operation
    The first maps tell which names there are, and in which order. From them a pattern is made for a whole map, in which
    process, type and f must be there and the others may. Splitting the text by it gives columns, of which each distinct
    word is read once. What stands between two such maps is blank, or is a map of another kind (what a nemesis did, as a
    rule), which is read value by value.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Any

from splitbrain.checkers.formats.edn import EdnError, read_first, read_members
from splitbrain.checkers.formats.maps import add_extras
from splitbrain.checkers.formats.reading import Reading
from splitbrain.checkers.formats.records import (
    FIELDS,
    TYPES,
    column,
    field_of,
    operation,
    plain,
    says_nothing,
)
from splitbrain.checkers.formats.spans import is_span
from splitbrain.checkers.formats.times import Column, column_of, columns_in
from splitbrain.checkers.history import HistoryError, Op

_STRING = r'"(?:[^"\\]++|\\.)*+"'
_ATOM = r"[^\s,;\"\[\](){}\\#^]++"
_PLAIN = rf"{_ATOM}|{_STRING}|[\s,]++"
#: Values, and vectors of them as deep as transactions are.
_VECTOR = rf"\[(?:{_PLAIN})*+\]"
_VECTORS = rf"\[(?:{_PLAIN}|{_VECTOR})*+\]"
_VALUE = rf"{_ATOM}|{_STRING}|\[(?:{_PLAIN}|{_VECTORS})*+\]"
_FIELD = re.compile(rf":([\w?!*.-]+)[\s,]++(?:{_VALUE})")
_MAP = re.compile(r"\{([^{}]*+)\}")
_NEEDED = frozenset({"process", "type", "f"})
_READ = _NEEDED | {"key", "value", "error", "index", "time"}
#: So many maps, and so much text, tell the names.
_SAMPLE, _SAMPLE_CHARS = 64, 1 << 14
_BLANK = " \t\r\n,"
_COMMENTS = re.compile(r"\A(?:[\s,]*+;[^\n]*+\n)++")
_PROCESS = re.compile(r"\d+|:[A-Za-z][\w-]*")
_WORD = re.compile(r":[\w.-]+")


class _NotPlainError(Exception):
    """The text is for the other reader."""


def read_flat(text: str, source: str) -> Reading | None:
    """The history, or None where the text is not plain enough."""
    try:
        return _read(text, source)
    except (_NotPlainError, EdnError, HistoryError):
        return None


def _read(text: str, source: str) -> Reading:
    names = _names_in(text)
    if not _NEEDED.issubset(names) or is_span(dict.fromkeys(names)):
        raise _NotPlainError
    if any(field_of(name) in FIELDS | {"result"} and name not in _READ for name in names):
        raise _NotPlainError
    parts = _pattern(names).split(text)
    step = len(names) + 1
    odd = _between(parts[::step])
    columns = {name: parts[place::step] for place, name in enumerate(names, 1)}
    return _merged(columns, odd, source)


def _names_in(text: str) -> tuple[str, ...]:
    """The names of the first maps, in an order that they all have."""
    names: list[str] = []
    for _, match in zip(range(_SAMPLE), _MAP.finditer(text, 0, _SAMPLE_CHARS), strict=False):
        at = 0
        for name in _FIELD.findall(match.group(1)):
            if name in names:
                at = names.index(name) + 1
            else:
                names.insert(at, name)
                at += 1
    return tuple(names)


@lru_cache(8)
def _pattern(names: Sequence[str]) -> re.Pattern[str]:
    """For a map with these names, in this order."""
    fields = "".join(
        rf"(?::{re.escape(name)}[\s,]++({_VALUE})[\s,]*+){'' if name in _NEEDED else '?+'}" for name in names
    )
    return re.compile(rf"(?:#jepsen\.history\.Op)?\{{[\s,]*+{fields}\}}")


def _between(gaps: list[str]) -> dict[int, list[Any]]:
    """The maps that stand between those of the pattern, by the number of those before them."""
    gaps[0] = _COMMENTS.sub("", gaps[0])  # before a bracket that encloses all
    first, last = gaps[0].lstrip(_BLANK), gaps[-1].rstrip(_BLANK)
    if first[:1] in {"[", "("}:
        if len(gaps) < 2 or last[-1:] != {"[": "]", "(": ")"}[first[0]]:
            raise _NotPlainError
        gaps[0], gaps[-1] = first[1:], last[:-1]
    odd = {place: gap for place, gap in enumerate(gaps) if gap.strip(_BLANK)}
    if any("\n" not in gap[gap.rfind(";") :] for gap in odd.values() if ";" in gap):
        raise _NotPlainError  # the next map may stand in a comment
    found = {place: list(read_members(gap)) for place, gap in odd.items()}
    if not all(isinstance(form, dict) for forms in found.values() for form in forms):
        raise _NotPlainError
    return found


def _merged(columns: dict[str, list[str | None]], odd: dict[int, list[Any]], source: str) -> Reading:
    """All operations in the order of the text."""
    count = len(columns["process"])
    places: Iterable[int] = range(count)
    if odd:
        before, places = 0, []
        for place in range(count):
            before += len(odd.get(place, ()))
            places.append(place + before)
    nothing = [None] * count
    indexes = column(columns.get("index", nothing), _integer)
    named = (*columns_in(columns), Column("time"))[0]
    times = column(columns.get(named.name, nothing), _value)
    if len(columns_in(columns)) > 1 and all(map(says_nothing, times)):
        raise _NotPlainError  # another column may have them
    told = [time if type(time) is int and named.name == "time" else 0 for time in times]
    lines = list(
        map(
            Op,
            (place if index is None else index for place, index in zip(places, indexes, strict=True)),
            told,
            column(columns["process"], _process),
            column(columns["type"], _type),
            column(columns["f"], _f),
            column(columns.get("key", nothing), _value),
            column(columns.get("value", nothing), _value),
            column(columns.get("error", nothing), _error),
        )
    )
    extras = {
        field_of(name): column(texts, _value)
        for name, texts in columns.items()
        if field_of(name) not in FIELDS and column_of(name) is None
    }
    if odd:
        fields = {place: [plain(form) for form in forms] for place, forms in odd.items()}
        at = _odd_places(fields)
        lines = _inserted(lines, at, [operation(record, place, source) for place, record in at.items()])
        times = _inserted(times, at, [record.get(field_of(named.name)) for record in at.values()])
        indexes = _inserted(indexes, at, [record.get("index") for record in at.values()])
        extras = {name: _inserted(values, at, [None] * len(at)) for name, values in extras.items()}
        for place, record in at.items():
            add_extras(extras, record, place, len(lines))
    return Reading(lines, "edn", times=times, unit=named.unit, numbered=None not in indexes, extras=extras)


def _odd_places(odd: dict[int, list[dict[str, Any]]]) -> dict[int, dict[str, Any]]:
    """Key the maps between those of the pattern by their place among all maps."""
    places: dict[int, dict[str, Any]] = {}
    for before in sorted(odd):
        for record in odd[before]:
            places[before + len(places)] = record
    return places


def _inserted(values: list[Any], places: Iterable[int], others: Sequence[Any]) -> list[Any]:
    """Merge the other values into a column, at these rising places."""
    merged: list[Any] = []
    for count, (place, other) in enumerate(zip(places, others, strict=True)):
        merged += values[len(merged) - count : place - count]
        merged.append(other)
    return merged + values[len(merged) - len(others) :]


def _value(text: str) -> Any:
    return int(text) if len(text) < 19 and text.isdecimal() and text.isascii() else read_first(text)[0]


def _integer(text: str) -> int | None:
    value = _value(text)
    if value is not None and type(value) is not int:
        raise _NotPlainError
    return value


def _process(text: str) -> int | str:
    if not _PROCESS.fullmatch(text):
        raise _NotPlainError
    return text[1:] if text[0] == ":" else int(text)


def _type(text: str) -> str:
    if text[0] != ":" or text[1:] not in TYPES:
        raise _NotPlainError
    return text[1:]


def _f(text: str) -> str:
    if not _WORD.fullmatch(text):
        raise _NotPlainError
    return text[1:]


def _error(text: str) -> str | None:
    value = _value(text)
    return None if value is None else str(value).removeprefix(":")
