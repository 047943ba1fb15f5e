"""Moves the fields that bound a scan into its key and argument, as `checkers.history.scans` expects them.

Rules of this module
    1. A field is a bound if the user's mapping or its name says so.
    2. Few names say whether an end is inclusive. Otherwise it is taken as exclusive, and the other reading is tried.
    3. Any other field that only scans have may be a bound too, so no verdict is given until it is mapped or ignored.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import Op
from splitbrain.checkers.history.assumptions import EITHER, INVALID, Alternative, Assumption
from splitbrain.checkers.history.scans import MULTI_READS, SCAN_NAMES
from splitbrain.checkers.interpret.fields import SCAN_ROLES, FieldMapping, vocabulary
from splitbrain.checkers.interpret.fields.field_table import FieldTable

_EITHER_END = "either end"
#: The usual names of each bound, without underscores.
_NAMES = {
    "prefix": "prefix keyprefix startswith",
    "start": "start startkey from fromkey rangestart lower lowerbound lo low min minkey gte",
    "after": "after startafter afterkey exclusivestartkey gt",
    "end": "rangeend before endexclusive lt",
    "last": "endinclusive lte",
    _EITHER_END: "end endkey to tokey stop stopkey until upper upperbound hi high max maxkey",
    "limit": "limit maxkeys maxresults pagesize",
    "reverse": "reverse reversed descending desc",
    "more": "more hasmore truncated istruncated",
}
_BOUND_BY_NAME = {name: bound for bound, names in _NAMES.items() for name in names.split()}
#: With one of these words, a name such as ``start_index`` or ``as_of_time`` is not taken for an annotation.
_POSITION = (
    r"(?:^|_)(?:start|end|stop|from|to|after|before|since|until|min|max|first|last|limit|offset|skip|page|cursor|"
    r"as_of|at|time|timestamp|ts|index|seq|sequence|position|level|term|weight)(?:$|_)"
)
_UNSET: tuple[Any, ...] = (None, "", 0, [], {})


def apply_bounds(table: FieldTable, mapping: FieldMapping) -> list[Assumption]:
    """Change the table's events, remove the bounds from its columns, and return the assumptions."""
    scans = _scans_of(table)
    positions = {position for pair in scans.items() for position in pair}
    roles = {source.path: source.role for source in mapping.sources}
    found: dict[int, dict[str, Any]] = {}
    has_other_operations = len(positions) < len(table.client_positions)
    assumptions = []
    for name, column in list(table.columns.items()) if scans else ():
        is_ignored = not mapping.ignored.isdisjoint((name, name.partition(".")[0]))
        values = {
            start: value
            for start, end in scans.items()
            if (value := column[end] if column[start] is None else column[start]) not in _UNSET
        }
        if not values or is_ignored or roles.get(name, SCAN_ROLES[0]) not in SCAN_ROLES:
            continue
        bound = roles[name].removeprefix("scan_") if name in roles else _bound_named(name, table, values)
        if any(
            table.events[start].type != "invoke" for start in values
        ):  # only an invocation has an argument
            bound = None
        is_shared = any(column[p] not in _UNSET for p in table.client_positions if p not in positions)
        may_select = has_other_operations and _is_position(name)
        if bound is None and (is_shared or (_has_other_role(name) and not may_select)):
            continue
        table.need_all_events()
        subject = table.subject(name, next(p for p in sorted(positions) if column[p] not in _UNSET))
        if bound is None:
            assumptions.append(_on_unknown_field(name, subject, table, scans, values))
        elif bound == _EITHER_END:
            assumptions.append(_on_end(name, subject))
        for start, value in values.items() if bound else ():
            found.setdefault(start, {})["end" if bound == _EITHER_END else str(bound)] = value
        table.columns[name] = [None if p in positions else value for p, value in enumerate(column)]
        if not is_shared:
            del table.columns[name]
    assumptions += _on_limits(table, scans, found)
    for start, bounds in found.items():
        _set_bounds(table, start, scans[start], bounds)
    return assumptions


def may_have_bounds(annotations: Iterable[str], samples: Iterable[Op]) -> bool:
    """Whether `apply_bounds` must see these fields, which a fast reader would only list as unused."""
    return any(map(_is_position, annotations)) and any(op.f in SCAN_NAMES for op in samples)


def _is_position(name: str) -> bool:
    return re.search(_POSITION, vocabulary.leaf(name)) is not None


def _scans_of(table: FieldTable) -> dict[int, int]:
    """Return the position of each scan's completion, by that of its invocation; without one, the two are equal."""
    scans: dict[int, int] = {}
    running: dict[int | str, int] = {}
    for position in table.client_positions:
        op = table.events[position]
        if op.f in SCAN_NAMES and op.type == "invoke":
            scans[position] = running[op.process] = position
        elif op.f in SCAN_NAMES:
            scans[running.pop(op.process, position)] = position
    return scans


def _bound_named(name: str, table: FieldTable, values: Mapping[int, Any]) -> str | None:
    spelling = vocabulary.leaf(name).replace("_", "")
    if spelling == "keys" and all(table.events[position].f in MULTI_READS for position in values):
        return "keys"
    return _BOUND_BY_NAME.get(spelling)


def _has_other_role(name: str) -> bool:
    tests = (
        vocabulary.is_annotation,
        vocabulary.is_error_name,
        vocabulary.is_status_name,
        vocabulary.flag_outcome,
    )
    return vocabulary.may_hold_answers(name) or any(test(name) for test in tests)


def _on_end(name: str, subject: str) -> Assumption:
    inclusive = Alternative((f"scan_last={name}",), meaning="if a scan includes that key")
    return Assumption(
        subject, EITHER, (inclusive,), f"--field scan_end={name}", "was taken as an exclusive end"
    )


def _on_unknown_field(
    name: str, subject: str, table: FieldTable, scans: Mapping[int, int], values: Mapping[int, Any]
) -> Assumption:
    results = (
        (table.columns.get("result") or {scans[p]: table.events[scans[p]].value})[scans[p]] for p in values
    )
    # The size of a result says nothing new, unless it was a limit.
    are_sizes = all(
        isinstance(result, Mapping | list) and len(result) == value
        for result, value in zip(results, values.values(), strict=True)
    )
    remedy = (
        f"if it bounds the scan, give --field ROLE={name} with one of {', '.join(SCAN_ROLES)}, or use --convert; "
        f"if it does not, give --field ignore={name}"
    )
    if vocabulary.is_annotation(name):  # a fast reader has not kept its values
        return Assumption(f'the field "{name}"', EITHER, remedy=remedy)
    return Assumption(subject, INVALID if are_sizes else EITHER, remedy=remedy)


def _on_limits(
    table: FieldTable, scans: Mapping[int, int], found: Mapping[int, Mapping[str, Any]]
) -> list[Assumption]:
    """Return an assumption if the key of a scan with only a limit looks like its start, as in YCSB."""
    results: Sequence[Any] = table.columns.get("result") or [op.value for op in table.events] if found else ()
    for start, bounds in found.items():
        key, result = table.events[start].key, results[scans[start]]
        if bounds.keys() == {"limit"} and isinstance(key, str) and isinstance(result, Mapping | list):
            names = (item[0] if isinstance(item, list) and item else item for item in result)
            if any(isinstance(name, str) and name > key and not name.startswith(key) for name in names):
                remedy = "record it in a field named start_key if the scan starts there, or else in one named prefix"
                return [
                    Assumption(
                        f"the key of the scan on {table.where(start)}", EITHER, (), remedy, "is a prefix"
                    )
                ]
    return []


def _set_bounds(table: FieldTable, start: int, end: int, bounds: dict[str, Any]) -> None:
    invocation, completion = table.events[start], table.events[end]
    key = invocation.key
    if (prefix := bounds.pop("prefix", None)) is not None:
        if key not in (None, "", prefix):  # such as a bucket
            bounds["key beside a prefix"] = key
        key = prefix
        if bounds.keys() & {"end", "last"}:  # or the key would be taken for the start
            bounds.setdefault("start", prefix)
    given = invocation.value
    answers = (column[end] for name, column in table.columns.items() if vocabulary.may_hold_answers(name))
    is_result = table.is_whole and all(answer is None for answer in answers)  # the record has only one value
    if given not in _UNSET and not is_result:
        bounds |= (
            given
            if isinstance(given, Mapping)
            else {"keys" if invocation.f in MULTI_READS else "value": given}
        )
    table.events[end] = replace(completion, key=key)
    table.events[start] = replace(invocation, key=key, value=bounds or None)
