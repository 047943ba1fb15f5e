"""Prepares a log of statements for `checkers.interpret.statements`, which groups them into transactions.

    record                                              event         tag
    {op: INSERT, key: x, value: 1, session: s1, xid: 7} write x=1     connection s1, transaction 7, verb insert
    {op: UPDATE, key: y, value: 2, rows_affected: 0}    write y=2     changed no row, verb update
    {op: SELECT, result: [[x, 1]]}                      scan          verb select

An *event* (`Op`) is an invocation or a completion, and the name of its operation is its ``f``. A *control* is a begin,
a commit or a rollback. A *column* holds a further field of the file, with one value for each event. `STATEMENTS` maps
the name of each kind of statement to that of its step in a transaction, such as ``write`` to ``w``.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Hashable, Mapping, Sequence
from itertools import count
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.history import DELETE_RANGE, SCAN, Op
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.synonyms import (
    BEGIN,
    COMMIT,
    CONTROLS,
    ROLLBACK,
    STATEMENTS,
    is_locking_read,
)
from splitbrain.checkers.interpret.fields import RESERVED, FieldMapping
from splitbrain.checkers.interpret.fields.field_table import Columns
from splitbrain.checkers.interpret.fields.vocabulary import (
    leaf,
    may_hold_answers,
)
from splitbrain.checkers.interpret.records import field_of
from splitbrain.checkers.interpret.row_changes import UPDATE
from splitbrain.checkers.interpret.row_evidence import EXACT_COUNTS, HIDDEN_CONDITIONS, UNIQUE_INSERTS

#: The usual names of the fields with the connection, the ID of the transaction, and the number of changed rows.
CONNECTIONS = ("connection", "connection_id", "conn", "conn_id", "session", "session_id")
_ID_NAME = r"(?:txn|tx|trx|transaction|xact)_?(?:id|no|num|number)?|xid"
_COUNT_NAME = r"rows|row_?count|.*affected.*|deleted|updated"
_USUAL_NAMES = {
    **dict.fromkeys(("start", "start_transaction", "begin_transaction"), BEGIN),
    "abort": ROLLBACK,
    **dict.fromkeys(("select", "r"), "read"),
    **dict.fromkeys(("insert", "update", "upsert", "set", "w"), "write"),
}


class Tag(NamedTuple):
    """The fields of an event that only the grouping uses. Each is None if the log does not give it.

    Attributes:
        connection: the connection that sent the statement, or else its client.
        txn: the ID of its transaction.
        changed: whether a write or a delete found a row.
        verb: the name of the operation in the log, such as ``insert``.
    """

    connection: Hashable
    txn: Hashable
    changed: bool | None
    verb: str = ""


def usual_name(f: str) -> str:
    """Return the usual name for an operation: ``read`` for ``SELECT``, and ``rollback`` for ``abort``."""
    name = field_of(f)  # in a normal spelling, such as lower case
    return "read" if is_locking_read(name) else _USUAL_NAMES.get(name, name)


def id_field(names: Collection[str], mapping: FieldMapping) -> str:
    """Return the name of the field with the ID of a transaction; "" if there is none."""
    for name in names:
        # The `leaf` of "meta.xid" is "xid". `mapping.ignored` has the names from --field ignore=NAME.
        if re.fullmatch(_ID_NAME, leaf(name)) and name not in mapping.ignored:
            return name
    return ""


def may_have_statements(fs: Collection[str], names: Collection[str], mapping: FieldMapping) -> bool:
    """Whether a log with the operations `fs`, and further fields with these `names`, may have statements to group."""
    usual_fs = set(map(usual_name, fs))
    if BEGIN in fs and COMMIT in fs:  # even if no statement is known, so that the error names that statement
        return True
    if usual_fs.isdisjoint(STATEMENTS):
        return False
    # Only a literal "begin" counts here, and not a synonym such as "start".
    if BEGIN in fs or COMMIT in usual_fs or ROLLBACK in usual_fs:
        return True
    return _are_statements(fs, mapping) or bool(id_field(names, mapping))


def _are_statements(fs: Collection[str], mapping: FieldMapping) -> bool:
    """Whether these operations are all statements, and a name or a declaration shows that they are meant as such."""
    names = set(map(field_of, fs))
    if not set(map(usual_name, names)) <= STATEMENTS.keys():
        return False
    if not names.isdisjoint(("select", UPDATE)) or any(
        map(is_locking_read, names)
    ):  # no model knows these names
        return True
    return not mapping.ignored.isdisjoint((EXACT_COUNTS, HIDDEN_CONDITIONS, UNIQUE_INSERTS))


def tagged(
    lines: Sequence[Op], extras: Columns, clients: Sequence[Hashable], mapping: FieldMapping
) -> tuple[list[Op], Columns, list[Tag]] | None:
    """Prepare a log for `Grouping`: give its operations the usual names, and make a `Tag` for each event.

    For example, an ``INSERT`` with the fields ``session: "s1", xid: 7`` becomes a ``write`` with the tag
    ``Tag("s1", 7, None, "insert")``.

    Args:
        lines: the events. The process of an event is "" if the file names none.
        extras: the further fields of the file, each as a column with one value for each event.
        clients: if one record of the file gives both events of an operation, the client of each record, by
            `Op.index`; otherwise empty.
        mapping: the user's ``--field`` options.

    Returns:
        The events, the fields that the tags have not used up, and the tags. None if nothing is to be grouped.
    """
    columns = {name: column for name, column in extras.items() if name not in mapping.ignored}
    empty_column: Sequence[Any] = [None] * len(lines)
    ids = columns.pop(id_field(columns, mapping), empty_column)
    connections = empty_column
    for name in CONNECTIONS:
        if name in columns:
            connections = columns.pop(name)
            break

    # The process "nemesis" injects faults, and is no client.
    events = [op if op.process == "nemesis" else _renamed(op) for op in lines]
    if any(op.key is not None for op in events):
        _scan_without_keys(events)
    changes = _take_counts(events, columns)

    tags = []
    for op, named_connection, named_txn, changed in zip(lines, connections, ids, changes, strict=True):
        connection = _connection_of(op, named_connection, clients)
        if named_txn == "" or isinstance(named_txn, bool):  # neither identifies a transaction
            txn = None
        else:
            txn = hashable(named_txn)
        tags.append(Tag(connection, txn, changed, field_of(op.f)))

    has_controls = any(op.f in CONTROLS for op in events)
    if not has_controls and not _ids_form_groups(events, tags):
        if not _are_statements({op.f for op in lines if op.process != "nemesis"}, mapping):
            return None
        tags = [tag._replace(txn=None) for tag in tags]  # each statement stands alone

    # If the file names connections but no processes, each connection becomes a process: 0, 1, 2 and so on.
    if all(op.process == "" and tag.connection is not None for op, tag in zip(events, tags, strict=True)):
        numbers: dict[Hashable, int] = defaultdict(count().__next__)
        events = [replace(op, process=numbers[tag.connection]) for op, tag in zip(events, tags, strict=True)]
    return events, columns, tags


def _connection_of(op: Op, named: Any, clients: Sequence[Hashable]) -> Hashable:
    """Return the connection that the file names for an event, or else its client; None if it has neither."""
    if named is not None:
        return hashable(named)
    if clients:  # a client's process may change within a transaction
        return clients[op.index]
    return None if op.process == "" else op.process


def _ids_form_groups(events: Sequence[Op], tags: Sequence[Tag]) -> bool:
    """Whether two statements of a connection share an ID, and the ID is not simply the same on all events."""
    completed_ids = [
        (tag.connection, tag.txn)
        for op, tag in zip(events, tags, strict=True)
        if op.type != "invoke" and tag.txn is not None
    ]
    if len(set(completed_ids)) == len(completed_ids):
        return False
    return len({tag.txn for tag in tags}) > 1


def _renamed(op: Op) -> Op:
    """Return the event with the usual name of its operation."""
    f = usual_name(op.f)
    if f == op.f:
        return op
    if f == "read" and op.type == "invoke" and op.key is not None:  # the read of a key has no argument
        return replace(op, f=f, value=None)
    return replace(op, f=f)


def _scan_without_keys(events: list[Op]) -> None:
    """Turn each read whose invocation has no key into a scan, such as a ``select`` of all rows."""
    is_scan: dict[int | str, bool] = {}  # for each process, whether its current operation is one
    for position, op in enumerate(events):
        # A completion follows its invocation. Without processes they cannot be paired yet, so each event decides.
        if op.type == "invoke" or op.process == "":
            is_scan[op.process] = op.f == "read" and op.key is None
        if is_scan.get(op.process):
            events[position] = replace(op, f=SCAN)


def _take_counts(events: Sequence[Op], columns: dict[str, Sequence[Any]]) -> list[bool | None]:
    """Return for each event whether it changed a row, by a field such as ``rows_affected``; None if unknown.

    Only successful writes and deletes have such a count. The counts are cleared in `columns`.
    """
    changed: list[bool | None] = [None] * len(events)
    updates, range_deletes = [], []  # the positions of their events
    for position, op in enumerate(events):
        kind = STATEMENTS.get(op.f)
        if kind == DELETE_RANGE:
            range_deletes.append(position)
        elif kind in ("w", "delete"):
            updates.append(position)

    for name, column in list(columns.items()):
        counts = _answers_at(updates, column, events)
        if not _are_row_counts(name, counts, events):
            continue
        # Other operations keep their values, since a field such as "result" also holds what reads return.
        remaining = list(column)
        used = updates
        if re.fullmatch(_COUNT_NAME, leaf(name)):
            _clear_implied_counts(remaining, events, _results(events, columns, name))
            of_ranges = _answers_at(range_deletes, column, events)
            if all(type(number) is int and number >= 0 for number in of_ranges.values()):
                counts |= of_ranges
                used = updates + range_deletes
        for position, number in counts.items():
            changed[position] = bool(number)
        for position in used:
            remaining[position] = None
        columns[name] = remaining
    return changed


def _answers_at(positions: Sequence[int], column: Sequence[Any], events: Sequence[Op]) -> dict[int, Any]:
    """Return the filled cells of the successful completions among these positions."""
    return {at: column[at] for at in positions if column[at] is not None and events[at].type == "ok"}


def _results(events: Sequence[Op], columns: Mapping[str, Sequence[Any]], count_name: str) -> list[Any]:
    """Return what each event has returned. That is its value, or else still in a field such as ``result``."""
    results = [op.value for op in events]
    for name, column in columns.items():
        if name != count_name and may_hold_answers(name.removeprefix(RESERVED)):
            results = [known if cell is None else cell for known, cell in zip(results, column, strict=True)]
    return results


def _clear_implied_counts(counts: list[Any], events: Sequence[Op], results: Sequence[Any]) -> None:
    """Clear each count of rows that only repeats its event, as 2 does for a scan that lists two rows."""
    for position, (op, result) in enumerate(zip(events, results, strict=True)):
        if op.type == "invoke":  # it has a count only as a copy, if one record gives both events
            counts[position] = None
            continue
        if op.type != "ok" or op.f in CONTROLS:
            implied = 0
        elif STATEMENTS.get(op.f) == "r":
            implied = 0 if result is None else 1
        elif op.f == SCAN and isinstance(result, list | tuple | dict):
            implied = len(result)
        else:
            continue
        if counts[position] in (implied, -1):  # -1 is DB-API's count where there is none
            counts[position] = None


def _are_row_counts(name: str, values: Mapping[int, Any], events: Sequence[Op]) -> bool:
    """Whether a field holds the number of rows that updates changed. `values` are by the position of the update."""
    if re.fullmatch(_COUNT_NAME, leaf(name)):
        return all(_is_possible_count(value, events[position]) for position, value in values.items())
    if not may_hold_answers(name):  # it is no field for results either
        return False
    # A name such as "result" proves nothing. So both 0 and 1 must occur, and not merely repeat the written values.
    if set(map(hashable, values.values())) != {0, 1}:
        return False
    return any(value != events[position].value for position, value in values.items())


def _is_possible_count(number: Any, update: Op) -> bool:
    """Whether an update can have changed so many rows. One key is at most one row."""
    if update.key is None and STATEMENTS[update.f] == "delete":  # its bounds may still be in other fields
        return type(number) is int and number >= 0
    return number in (0, 1)
