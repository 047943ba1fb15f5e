"""Finds the operations among the other things that a file holds.

    the file has                                            the reader
    {"ops": [...], "faults": [{"kind": "kill", "at": 3}]}   takes the list of operations, and counts the faults
    {"ops": [...], "final": [{"value": 1}]}                 asks, since that list may hold data
    {"type": "nemesis", "action": "kill", "target": 2}      skips this row, and counts it
    {"op": "restart", "state": 1} or {"initial": 5}         asks, since the row may hold data
    {"client": 9, "op": "kill", "value": "n2"}              keeps it, since it has a client; the judge asks
    {"op": "clear", "start": 5, "end": 6}                   keeps it, since it has the shape of an operation

An *envelope* is a file that is one map around its operations. A *stray* is a row that cannot be checked as an
operation. A *marker* is a stray that says that it is a fault or a phase, and has nothing that could be data. Only
markers are skipped without a question.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any

from splitbrain.checkers.history import AmbiguousHistoryError
from splitbrain.checkers.history.assumptions import CONVERT_ADVICE, assume_option, field_options
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret.layout import TIME_ROLES, Cells, cells_of
from splitbrain.checkers.interpret.names import ANNOTATION, CLIENT_ROLES, DATA_ROLES, field_of, role_of, word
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
#: The roles of the fields that say when, where and how a fault was injected.
_CIRCUMSTANCE_ROLES = frozenset(
    {*TIME_ROLES, *_NAME_ROLES, ANNOTATION, "node", "id", "index", "outcome", "error"}
)
#: The words that may stand beside that for a fault, as in ``kill_leader``, or name a field of a marker.
_CIRCUMSTANCE_WORDS = (
    "target node leader follower primary replica server client process network majority minority random all "
    "start stop begin end done at time ms us ns event log schedule name stage step type kind signal reason tag"
)
_KINDS_MAX, _SAMPLE_CHARS, _INITIAL_CHARS = 8, 100, 200
_NO_BEARING = "no bearing on what operations did or saw"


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


def questions_on_envelope(
    envelope: Record, name_of_list: Any, mapping: FieldMapping, source: str
) -> dict[str, str]:
    """Return a question for each further field of an envelope that may hold operations or a state, by its name."""
    questions = {}
    for raw_name, value in envelope.items():
        name = field_of(raw_name)
        if raw_name == name_of_list or name in mapping.ignored:
            continue
        if name.startswith("init") or not _is_harmless(name, value, mapping, source):
            questions[name] = _question_on_field(name, value)
    return questions


def _is_harmless(name: str, value: Any, mapping: FieldMapping, source: str) -> bool:
    """Whether a further field of an envelope has no entries, or only those for faults, phases or nodes."""
    if isinstance(value, dict):  # settings, unless it is an operation or wraps a list of records
        if _has_operation([value], mapping, source):
            return False
        nested = {inner: member for inner, member in value.items() if _holds_records(member)}
        return all(_is_harmless(field_of(inner), member, mapping, source) for inner, member in nested.items())
    if not isinstance(value, list):
        return True
    is_labelled = _is_circumstance(name)
    for entry in value:
        if isinstance(entry, dict):
            cells = cells_of(entry, mapping, source)
            is_skipped = _is_marker(cells, mapping) or (is_labelled and not _may_hold_data(cells, mapping))
        else:
            is_skipped = is_labelled and not isinstance(entry, list)
        if not is_skipped:
            return False
    return not _has_operation(_maps_in(value), mapping, source)


def _holds_records(value: Any) -> bool:
    if isinstance(value, dict):
        return any(map(_holds_records, value.values()))
    return isinstance(value, list) and any(isinstance(member, list | dict) for member in value)


def _question_on_field(name: str, value: Any) -> str:
    """Return the question about a further field of an envelope."""
    subject = f"the top-level field {name} could change the verdict"
    ignore = field_options([f"ignore={name}"])
    if initial := _initial_option(name, value):
        return f"{subject}. If it is the initial value, add: {initial} {ignore}"
    return (
        f"{subject}: it holds {show(freeze(value), _SAMPLE_CHARS)}\n"
        f"If it holds operations or a state, translate the file: {CONVERT_ADVICE}\n"
        f"If it has {_NO_BEARING}, add: {ignore}"
    )


def _initial_option(name: str, value: Any) -> str:
    """Return the option that makes this the initial value; "" unless the name of its field suggests that."""
    if not name.startswith("init") or _maps_in(value):
        return ""
    return f"--initial {shlex.quote(show(freeze(value), _INITIAL_CHARS))}"


def _filled(cells: Cells) -> Cells:
    return {path: cell for path, cell in cells.items() if cell not in (None, "", {})}


def _by_role(cells: Cells, mapping: FieldMapping) -> dict[str | None, list[Any]]:
    """Return the cells that are not empty, by their roles, and as the options translate them."""
    translated = {field.path: field.translate(cells.get(field.path)) for field in mapping.sources}
    by_role: dict[str | None, list[Any]] = {}
    for path, cell in _filled(cells | translated).items():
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


def strays(records: Sequence[Record], mapping: FieldMapping, source: str) -> dict[int, Cells]:
    """Return the cells of the records that cannot be checked as operations, by their places."""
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
        return {}
    usual_paths = set(map(field_of, usual_fields))
    cells = {place: cells_of(record, mapping, source) for place, record in others.items()}
    return {
        place: one for place, one in cells.items() if _is_stray(one, mapping, usual_paths, is_whole=is_whole)
    }


def _is_client(process: Any, *, is_whole: bool) -> bool:
    """Whether a row belongs to a client. Among events, the nemesis counts too, since a history keeps its rows."""
    if process in (None, ""):
        return False
    return not (is_whole and is_nemesis(process))


def _is_stray(cells: Cells, mapping: FieldMapping, usual_paths: Collection[str], *, is_whole: bool) -> bool:
    """Whether a row is a stray. `usual_paths` are the top-level fields that operations fill."""
    by_role = _by_role(cells, mapping)
    clients, names = _cells_with(by_role, CLIENT_ROLES), list(map(word, _cells_with(by_role, _NAME_ROLES)))
    if any(_is_client(client, is_whole=is_whole) for client in clients) or any(map(operation_named, names)):
        return False
    if clients:  # the nemesis
        return True
    if any(map(names_fault, names)) or (is_whole and by_role.keys().isdisjoint(_SPAN_ROLES)):
        return True
    if not _EVENT_ROLES.isdisjoint(by_role) or not _EVENT_WORDS.isdisjoint(names):
        return False
    if set(names) - {"info"}:  # any name may be that of an operation, if the row has what those have
        return not is_whole and by_role.keys().isdisjoint(("f", "kind"))
    # Go leaves out zeros, so a row without a name needs a field that no operation has.
    return any(path.partition(".")[0] not in usual_paths for path, cell in cells.items() if cell is not None)


def doubtful_strays(rows: Mapping[int, Cells], mapping: FieldMapping) -> dict[int, Cells]:
    """Return those of these strays that are no markers."""
    return {place: cells for place, cells in rows.items() if not _is_marker(cells, mapping)}


def _is_marker(cells: Cells, mapping: FieldMapping) -> bool:
    """Whether a row says that it is a fault or a phase, and has nothing that could be data."""
    by_role = _by_role(cells, mapping)
    names = set(map(word, _cells_with(by_role, _NAME_ROLES))) - {"info"}
    # The nemesis observes no data, so the fields of its rows describe its faults.
    if any(map(is_nemesis, _cells_with(by_role, CLIENT_ROLES))):
        return "key" not in by_role
    if any(map(is_nemesis, names)):
        return DATA_ROLES.isdisjoint(by_role)
    # A row without a name may say it in another way, as {"phase": "load"} and {"stage": "heal"} do.
    labels = names or {*_filled(cells), *(word(cell) for cell in cells.values() if isinstance(cell, str))}
    is_labelled = any(names_fault(label) and _is_circumstance(label) for label in labels)
    return is_labelled and not _may_hold_data(cells, mapping)


def _may_hold_data(cells: Cells, mapping: FieldMapping) -> bool:
    for path, cell in _filled(cells).items():
        role = mapping.role_of(path)
        is_circumstance = _is_circumstance(path) if role is None else role in _CIRCUMSTANCE_ROLES
        if not is_circumstance or isinstance(cell, dict) or _maps_in(cell):
            return True
    return False


def _is_circumstance(name: str) -> bool:
    """Whether each word of a name is about faults, phases or nodes.

    >>> [_is_circumstance(name) for name in ("kill_leader", "faults", "hosts", "read_after_restart", "state")]
    [True, True, True, False, False]
    """

    def is_known(part: str) -> bool:
        forms = {part, part.removesuffix("s"), part.removesuffix("es")} - {""}
        is_listed = not forms.isdisjoint(_CIRCUMSTANCE_WORDS.split())
        return is_listed or any(names_fault(form) or role_of(form) == ANNOTATION for form in forms)

    parts = re.findall("[^_.:0-9]+", name)
    return bool(parts) and all(map(is_known, parts))


def question_on_strays(rows: Mapping[int, Cells], mapping: FieldMapping, where: Callable[[int], str]) -> str:
    """Return the question about strays that are no markers. It shows one row of each kind."""
    places_by_kind: dict[tuple[str, ...], int] = {}
    for place, cells in rows.items():
        names = map(word, _cells_with(_by_role(cells, mapping), _NAME_ROLES))
        places_by_kind.setdefault((*names, *_filled(cells)), place)
    examples = {place: _filled(rows[place]) for place in list(places_by_kind.values())[:_KINDS_MAX]}

    lines = ["rows that are neither usual operations nor plain faults or phases could change the verdict"]
    lines += [f"  {where(place)}: {show(freeze(cells), _SAMPLE_CHARS)}" for place, cells in examples.items()]
    if len(places_by_kind) > _KINDS_MAX:
        lines.append(f"  and {len(places_by_kind) - _KINDS_MAX} more kinds")
    skip = assume_option("lines")
    fields = [field for cells in examples.values() for field in cells.items()]
    if renamings := list(filter(None, (_renaming(path, cell, mapping) for path, cell in fields))):
        lines.append(f"If they are operations, add: {field_options(renamings)}")
    if settings := list(filter(None, (_setting(path, cell) for path, cell in fields))):
        lines.append(f"If they only state these settings, add: {' '.join(settings)} {skip}")
    if not renamings and not settings:
        lines.append(f"If they are operations or a state, translate the file: {CONVERT_ADVICE}")
    lines.append(f"If they have {_NO_BEARING}, add: {skip}")
    return "\n".join(lines)


def _renaming(path: str, cell: Any, mapping: FieldMapping) -> str:
    """Return the value of ``--field`` that reads a name such as ``final_read`` as the operation in it; or ""."""
    operations = set(map(operation_named, word(cell).split("_"))) - {None}
    if mapping.role_of(path) not in _NAME_ROLES or len(operations) != 1:
        return ""
    return f"f={path}:{word(cell)}={operations.pop()}"


def _setting(path: str, cell: Any) -> str:
    """Return the option that a field of a stray stands for; or ""."""
    if path == "model" and re.fullmatch("[a-z][a-z-]*", str(cell)):
        return f"--model {cell}"
    return _initial_option(path, cell)


def _cells_with(by_role: Mapping[str | None, list[Any]], roles: Iterable[str]) -> list[Any]:
    return [cell for role in roles for cell in by_role.get(role, ())]
