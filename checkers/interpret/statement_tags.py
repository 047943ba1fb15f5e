"""Prepares a log of statements for `checkers.interpret.statements`, which groups them into transactions.

    record                                              event         tag
    {op: INSERT, key: x, value: 1, session: s1, xid: 7} write x=1     connection s1, transaction 7, verb insert
    {op: UPDATE, key: y, value: 2, rows_affected: 0}    write y=2     changed no row, verb update
    {op: SELECT, result: [[x, 1]]}                      scan          verb select

An *event* (`Op`) is an invocation or a completion, and the name of its operation is its ``f``. A *control* is a begin,
a commit or a rollback. `STATEMENTS` maps the name of each kind of statement to that of its step in a transaction, such
as ``write`` to ``w``.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.history import DELETE_RANGE, SCAN, History, HistoryError, Op
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.origin import StatementCells
from splitbrain.checkers.history.synonyms import (
    BEGIN,
    COMMIT,
    CONTROLS,
    ROLLBACK,
    STATEMENTS,
    is_locking_read,
)
from splitbrain.checkers.interpret.names import field_of
from splitbrain.checkers.interpret.row_changes import UPDATE
from splitbrain.checkers.interpret.row_evidence import EXACT_COUNTS, HIDDEN_CONDITIONS, UNIQUE_INSERTS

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


def are_statements(fs: Collection[str]) -> bool:
    """Whether each of these operations can be a statement."""
    return set(map(usual_name, fs)) <= STATEMENTS.keys()


def may_have_statements(fs: Collection[str], declared: Collection[str]) -> bool:
    """Whether the names of a log's operations, or the words of its ``--assume`` options, show it to have statements."""
    usual_fs = set(map(usual_name, fs))
    if BEGIN in fs and COMMIT in fs:  # even if no statement is known, so that the error names that statement
        return True
    if usual_fs.isdisjoint(STATEMENTS):
        return False
    # Only a literal "begin" counts here, and not a synonym such as "start".
    if BEGIN in fs or COMMIT in usual_fs or ROLLBACK in usual_fs:
        return True
    # No model knows these names.
    has_own_names = any(name in ("select", UPDATE) or is_locking_read(name) for name in map(field_of, fs))
    is_declared = not {EXACT_COUNTS, HIDDEN_CONDITIONS, UNIQUE_INSERTS}.isdisjoint(declared)
    return are_statements(fs) and (has_own_names or is_declared)


def tagged(history: History) -> tuple[list[Op], dict[tuple[int, bool], Tag]] | None:
    """Give the operations of a log their usual names, and make a `Tag` for each event; None if it has no statements.

    For example, an ``INSERT`` with the fields ``session: "s1", xid: 7`` becomes a ``write`` with the tag
    ``Tag("s1", 7, None, "insert")``. The tags are by the pair of an event's index and whether it is an invocation.

    Raises:
        HistoryError: a count of rows is impossible.
    """
    has_names = may_have_statements(history.client_fs(), history.ignored)
    if not has_names and not history.origin.statement_field:
        return None
    events = [_renamed(op) if type(op.process) is int else op for op in history.lines]
    if any(op.key is not None for op in events):
        _scan_without_keys(events)

    all_cells = history.origin.statement_cells
    tags = []
    for recorded, op in zip(history.lines, events, strict=True):
        # A file without invocations has cells only for its completions.
        cells = all_cells.get((op.index, op.type == "invoke")) or all_cells.get((op.index, False))
        connection, txn, count = cells or StatementCells(op.process if history.names_processes else None)
        is_id = txn != "" and not isinstance(txn, bool)
        tags.append(
            Tag(
                connection,
                hashable(txn) if is_id else None,
                _changed(history, op, count),
                field_of(recorded.f),
            )
        )

    if not any(op.f in CONTROLS for op in events) and not _ids_form_groups(events, tags):
        if not has_names and all(tag.changed is None for tag in tags):
            return None
        tags = [tag._replace(txn=None) for tag in tags]  # each statement stands alone
    return events, {(op.index, op.type == "invoke"): tag for op, tag in zip(events, tags, strict=True)}


def _changed(history: History, op: Op, count: object) -> bool | None:
    """Return whether a write or a delete has changed a row; None if that is unknown, as for DB-API's count of -1."""
    kind = STATEMENTS.get(op.f)
    if op.type != "ok" or kind not in ("w", "delete", DELETE_RANGE) or count in (None, -1):
        return None
    if count not in (0, 1) and kind != DELETE_RANGE and op.key is not None:
        raise HistoryError(
            f"{history.where(op.index, op.type)}: the {op.f} of one key has changed {count} rows; record each row as "
            "a statement of its own, or ignore the field of that count with --field ignore=FIELD"
        )
    return bool(count)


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
        if op.type == "invoke":
            is_scan[op.process] = op.f == "read" and op.key is None
        if is_scan.get(op.process):
            events[position] = replace(op, f=SCAN)
