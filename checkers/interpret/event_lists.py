"""Events whose returns do not repeat their calls, such as Porcupine's: ``{"Kind": true, "Id": 7, "Value": ...}``.

A call and the return with its ID become one record of a whole operation. Its times are those of the events, or else
their places in the file. The *kind* of an event says whether it is a call or a return. A *place* is the position of a
record in its file, counted from 0.
"""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.compiled.arrays import Column, take
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret.layout import by_path
from splitbrain.checkers.interpret.names import CLIENT_ROLES, field_of, role_of, word
from splitbrain.checkers.interpret.options import FieldMapping, Source
from splitbrain.checkers.interpret.records import Record, Records
from splitbrain.checkers.interpret.times import precedence, unit_of
from splitbrain.checkers.interpret.words import CALLS, OUTCOMES, RETURNS

_Fields = dict[str, Any]


def as_operations(records: Records, mapping: FieldMapping, source: str) -> tuple[Records, FieldMapping]:
    """Join calls and returns, and return the mapping for the result. Other records stay as they are.

    Raises:
        HistoryError: the IDs do not pair.
    """
    first = _named(records.shapes[0], mapping, source)
    roles = {name: _role(name, mapping) for name in first}
    if "id" not in roles.values() or {"call", "return"} <= set(roles.values()):
        return records, mapping
    shapes = [_named(shape, mapping, source) for shape in records.shapes]
    identifiers = [name for name in first if roles[name] == "id" and all(name in shape for shape in shapes)]
    kind = _kind_field(shapes, roles, mapping)
    if kind is None or not identifiers:
        return records, mapping

    declared_id = _declared("id", mapping)
    identifier = declared_id.path if declared_id else min(identifiers, key=len)
    time = _time_field(roles, mapping)
    are_calls = array("q", (word(kind.translate(shape[kind.path])) in CALLS for shape in shapes))
    ids = records.numbered([shape[identifier] for shape in shapes])
    calls, returns = _paired(*ids, take(are_calls, records.shape_of), records, source)
    joined = records.joined(calls, returns, _Joiner(identifier, kind, time, mapping, source))
    return joined, _mapping_of_joined(mapping, time)


def _kind_field(
    shapes: Sequence[_Fields], roles: dict[str, str | None], mapping: FieldMapping
) -> Source | None:
    """Return the field that tells calls from returns."""
    candidates = [Source("type", name, {}) for name in ("type", "kind", "event")]
    if declared := _declared("type", mapping):
        candidates = [declared]
    return next((one for one in candidates if _is_kind(one, shapes, roles)), None)


def _time_field(roles: dict[str, str | None], mapping: FieldMapping) -> Source | None:
    """Return the field that orders the events: a time, or else an index."""
    if declared := _declared("time", mapping):
        return declared
    if times := [name for name, role in roles.items() if role == "time"]:
        best = min(times, key=precedence)
        return Source("time", best, {}, unit_of(best))
    if "index" in roles.values():
        return Source("time", "index", {})
    return None


def _mapping_of_joined(mapping: FieldMapping, time: Source | None) -> FieldMapping:
    """Return the mapping for joined records, which have a call and a return in place of an ID, a kind and a time."""
    sources = [_inside_groups(one) for one in mapping.sources if one.role not in ("id", "type", "time")]
    unit = time.unit if time else 0
    sources += [Source(role, role, {}, unit) for role in ("call", "return")]
    return replace(mapping, sources=tuple(sources))


def _inside_groups(source: Source) -> Source:
    """Return the field as the joined record has it, in which the ``value`` of each event is an input or an output."""
    if not source.path.startswith("value."):
        return source
    group = "output" if source.role in ("result", "outcome", "error", "found", "revision") else "input"
    return replace(source, path=source.path.replace("value", group, 1))


def _named(record: Record, mapping: FieldMapping, source: str) -> _Fields:
    return by_path(((field_of(name), value) for name, value in record.items()), mapping, source)


def _declared(role: str, mapping: FieldMapping) -> Source | None:
    return next((one for one in mapping.sources if one.role == role), None)


def _role(name: str, mapping: FieldMapping) -> str | None:
    given = next((one.role for one in mapping.sources if one.path == name), None)
    return given or (None if name in mapping.ignored else role_of(name))


def _is_kind(field: Source, shapes: Sequence[_Fields], roles: dict[str, str | None]) -> bool:
    """Whether each value of a field means a call or a return, and the events do not pair by their processes."""
    words = {word(field.translate(shape.get(field.path))) for shape in shapes}
    if "invoke" in words and not set(CLIENT_ROLES).isdisjoint(roles.values()) and words.isdisjoint(RETURNS):
        return False
    return bool(words & CALLS) and bool(words - CALLS) and words <= CALLS | RETURNS | OUTCOMES.keys()


def _paired(
    numbers: Column, identifiers: Sequence[Any], is_call: Column, records: Records, source: str
) -> tuple[Column, Column]:
    """Return the places of the calls, and those of their returns or -1. `numbers` stand for `identifiers`."""
    calls, returns = array("q"), array("q")
    pending: dict[int, int] = {}
    for place, number in enumerate(numbers):
        # A call needs an ID that is not pending, and a return needs one that is.
        if is_call[place] == (number in pending):
            fault = "repeats the ID of a pending call" if is_call[place] else "has the ID of no pending call"
            raise HistoryError(
                f"{source}: {records.parsed.where(place)} {fault}, {show(freeze(identifiers[number]), 40)}; give each "
                "call its own ID, and list it before its return"
            )
        if is_call[place]:
            pending[number] = len(calls)
            calls.append(place)
            returns.append(-1)
        else:
            returns[pending.pop(number)] = place
    return calls, returns


class _Joiner:
    """Makes one record of a call and its return."""

    def __init__(
        self, identifier: str, kind: Source, time: Source | None, mapping: FieldMapping, source: str
    ) -> None:
        self._identifier, self._kind, self._time = identifier, kind, time
        self._mapping, self._source = mapping, source

    def __call__(self, call: Record, ret: Record | None, places: Sequence[int]) -> Record:
        operation, _, call_time = self._split(call, places[0])
        names_operation = any(_role(name, self._mapping) in ("f", "kind") for name in operation)
        value = operation.get("value")
        if isinstance(value, dict) and not (
            names_operation and {"key", "value"}.isdisjoint(map(field_of, value))
        ):
            operation["input"] = operation.pop("value")
        elif "value" in operation:
            operation["argument"] = operation.pop("value")
        operation |= {"call": call_time, "return": None}
        if ret is None:
            return operation

        response, kind, operation["return"] = self._split(ret, places[1])
        if kind not in RETURNS:  # such as "timeout"
            operation["outcome"] = kind
        if "value" in response and all(role_of(name) != "result" for name in response):
            response["output" if "input" in operation else "result"] = response.pop("value")
        # Go writes zeros into the fields of a return that only a call sets.
        for name, cell in response.items():
            is_of_call = _role(name, self._mapping) in (
                *CLIENT_ROLES,
                "f",
                "kind",
                "argument",
                "key",
                "value",
            )
            if not is_of_call or (operation.get(name) is None and name != "value"):
                operation[name] = operation.get(name) if cell is None else cell
        return operation

    def _split(self, record: Record, place: int) -> tuple[_Fields, str, Any]:
        """Return the other fields of an event, its kind, and its time."""
        fields = _named(record, self._mapping, self._source)
        del fields[self._identifier]
        kind = word(self._kind.translate(fields.pop(self._kind.path)))
        time = place if self._time is None else fields.pop(self._time.path, None)
        return fields, kind, time
