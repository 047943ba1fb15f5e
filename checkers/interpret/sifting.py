"""Finds the operations among the other things that a file holds.

    the file has                                            the reader
    {"ops": [...], "faults": [...]}                         takes the list of operations
    {"type": "nemesis", "action": "kill", "target": 2}      skips this row, and counts it
    {"client": 9, "op": "kill", "value": "n2"}              keeps it, since it has a client; the judge asks
    {"op": "clear", "start": 5, "end": 6}                   keeps it, since it may be an operation

An *envelope* is a file that is one map around its operations. A *marker* is a row for a fault or a phase.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from splitbrain.checkers.history import AmbiguousHistoryError
from splitbrain.checkers.history.assumptions import CONVERT_ADVICE, field_options
from splitbrain.checkers.interpret.layout import Cells, cells_of
from splitbrain.checkers.interpret.names import CLIENT_ROLES, DATA_ROLES, field_of, word
from splitbrain.checkers.interpret.options import SKIPPED, FieldMapping
from splitbrain.checkers.interpret.records import Record
from splitbrain.checkers.interpret.words import (
    CALLS,
    OUTCOMES,
    RETURNS,
    is_nemesis,
    names_fault,
    operation_named,
)

_NAME_ROLES = ("f", "kind", "type")
_SPAN_ROLES = frozenset({"call", "return", "duration"})
#: A row with one of these may be the call or the return of an operation that another row names.
_EVENT_ROLES = DATA_ROLES | {"id", "outcome", "error", "found"}
_EVENT_WORDS = (CALLS | RETURNS | OUTCOMES.keys()) - {"info"}


def list_of_operations(records: Sequence[Record], mapping: FieldMapping, source: str) -> Any:
    """Return the name of the list of operations, if the file is an envelope; otherwise None.

    Raises:
        AmbiguousHistoryError: it has several such lists.
    """
    if len(records) != 1 or any(field_of(name) == "type" for name in records[0]):
        return None
    envelope = records[0]
    lists = {name: maps for name, value in envelope.items() if (maps := _maps_in(value))}
    if len(lists) > 1:
        lists = {
            name: members
            for name, members in lists.items()
            if field_of(name) not in mapping.ignored and _has_operation(members, mapping, source)
        }
    if len(lists) > 1:
        *_, second, first = map(field_of, sorted(lists, key=lambda name: len(lists[name])))
        raise AmbiguousHistoryError(
            f"{source}: the lists {first} and {second} may both hold operations: give "
            f"{field_options([f'ignore={second}'])} if that holds none. Otherwise, {CONVERT_ADVICE}"
        )
    return next((name for name, maps in lists.items() if maps == envelope[name]), None)


def _maps_in(value: Any) -> list[Record]:
    """Return the maps in a list, and in the lists in it."""
    if not isinstance(value, list):
        return []
    return [one for member in value for one in ([member] if isinstance(member, dict) else _maps_in(member))]


def _has_operation(records: Iterable[Record], mapping: FieldMapping, source: str) -> bool:
    """Whether a record names an operation, or has a key, or has a client and a value."""
    for record in records:
        cells = cells_of(record, mapping, source)
        by_role = _by_role(cells, mapping)
        if "key" in by_role or (by_role.keys() & CLIENT_ROLES and by_role.keys() & DATA_ROLES):
            return True
        if any(isinstance(cell, str) and operation_named(cell) for cell in cells.values()):
            return True
    return False


def _by_role(cells: Cells, mapping: FieldMapping) -> dict[str | None, list[Any]]:
    """Return the cells that are not empty, by their roles."""
    by_role: dict[str | None, list[Any]] = {}
    for path, cell in cells.items():
        if cell not in (None, "", {}):
            by_role.setdefault(mapping.role_of(path), []).append(cell)
    return by_role


def declared_markers(records: Sequence[Record], mapping: FieldMapping, source: str) -> set[int]:
    """Return the places of the records that an option such as ``f=op:partition=ignore`` skips."""
    places = set()
    for field in mapping.sources:
        if field.role in _NAME_ROLES and SKIPPED in field.words.values():
            cells = (cells_of(record, mapping, source).get(field.path) for record in records)
            places |= {place for place, cell in enumerate(cells) if field.translate(cell) == SKIPPED}
    return places


def markers(records: Sequence[Record], mapping: FieldMapping, source: str) -> set[int]:
    """Return the places of the records that are markers by what they hold."""
    roles = {name: mapping.role_of(field_of(name)) for name in set().union(*records)}
    is_whole = len(_SPAN_ROLES.intersection(roles.values())) > 1
    client_fields = [name for name, role in roles.items() if role in CLIENT_ROLES]
    name_fields = [name for name, role in roles.items() if role in _NAME_ROLES]

    # Most records show at once that they are operations.
    others, usual_fields = {}, set[Any]()
    for place, record in enumerate(records):
        has_client = any(_is_client(record.get(name), is_whole=is_whole) for name in client_fields)
        if has_client or any(operation_named(str(record.get(name))) for name in name_fields):
            usual_fields.update(name for name, cell in record.items() if cell is not None)
        else:
            others[place] = record
    if not usual_fields:
        return set()
    usual_paths = set(map(field_of, usual_fields))
    return {
        place
        for place, record in others.items()
        if _is_marker(cells_of(record, mapping, source), mapping, usual_paths, is_whole=is_whole)
    }


def _is_client(process: Any, *, is_whole: bool) -> bool:
    """Whether a row belongs to a client. Among events, the nemesis counts too, since a history keeps its rows."""
    if process in (None, ""):
        return False
    return not (is_whole and is_nemesis(process))


def _is_marker(cells: Cells, mapping: FieldMapping, usual_paths: Collection[str], *, is_whole: bool) -> bool:
    """Whether a row is a marker. `usual_paths` are the top-level fields that operations fill."""
    by_role = _by_role(cells, mapping)
    clients, names = _cells_with(by_role, CLIENT_ROLES), list(map(word, _cells_with(by_role, _NAME_ROLES)))
    if any(_is_client(client, is_whole=is_whole) for client in clients) or any(map(operation_named, names)):
        return False
    if clients:  # the nemesis
        return True
    if any(map(names_fault, names)):
        return "key" not in by_role  # "restart" of a key is rather an operation
    if not _EVENT_ROLES.isdisjoint(by_role) or not _EVENT_WORDS.isdisjoint(names):
        return False
    if set(names) - {"info"}:  # any name may be that of an operation, if the row has what those have
        return by_role.keys().isdisjoint(_SPAN_ROLES if is_whole else ("f", "kind"))
    # Go leaves out zeros, so a row without a name needs a field that no operation has.
    return any(path.partition(".")[0] not in usual_paths for path, cell in cells.items() if cell is not None)


def _cells_with(by_role: Mapping[str | None, list[Any]], roles: Iterable[str]) -> list[Any]:
    return [cell for role in roles for cell in by_role.get(role, ())]
