"""The guarantees of reads that lock their rows, such as ``SELECT ... FOR UPDATE``, at every isolation level.

    transaction   on the row x                     commits at   counts as
    A             locking read -> 0, update to 1   15..16       a cas from 0 to 1
    B             locking read -> 0, update to 1   22..23       a cas from 0 to 1, which is impossible after A

A locking read returns the latest committed value, and no other transaction can change the row until the reader ends. So
the row still has that value when the reader commits. Each transaction thus acts on the row at one moment of its commit,
like one operation on a register. `checkers.judge.statement_reads` checks that those operations are linearizable.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import DELETE_RANGE, SCAN, Op
from splitbrain.checkers.history.scans import PRESENT, listed_items
from splitbrain.checkers.history.synonyms import STATEMENTS, is_locking_read
from splitbrain.checkers.interpret.row_changes import Statement


def register_events(
    transactions: Sequence[Sequence[Statement]], uncertain: Collection[Statement]
) -> list[Op]:
    """Return the operations on the rows that some transaction has locked; `uncertain` updates may have found no row."""
    statements = [statement for transaction in transactions for statement in transaction]
    rows = {row for statement in statements for row, _value in _locked_values(statement)}
    rows -= {_row(statement.call.key) for statement in statements if statement.call.f == "append"}
    if not rows:
        return []
    uncertain_positions = {statement.invoked for statement in uncertain}
    events: list[tuple[int, Op]] = []  # with their positions in the log
    for transaction in transactions:
        commit = transaction[-1]
        if commit.outcome == "fail":
            continue
        for row, f, value, is_certain in _operations(transaction, rows, uncertain_positions):
            process = len(events)  # a transaction acts on all its rows at once
            invocation = replace(commit.call.invoke, process=process, f=f, key=row, value=value)
            events.append((commit.invoked, invocation))
            if is_certain and commit.outcome == "ok":
                completion = replace(
                    commit.call.complete, process=process, f=f, key=row, value=value, type="ok"
                )
                events.append((commit.end, completion))
    return [event for _position, event in sorted(events, key=lambda entry: entry[0])]


def _row(key: Any) -> str:
    """Return a key as text, since the result of a scan may spell the key 1 as "1"."""
    return str(key).removeprefix(":")


def _locked_values(statement: Statement) -> list[tuple[str, Any]]:
    call = statement.call
    if call.status != "ok" or not is_locking_read(statement.verb):
        return []
    items = listed_items(call.result) if call.f == SCAN else [(call.key, call.result)]
    return [(_row(key), value) for key, value in items if value is not PRESENT]


def _operations(
    transaction: Sequence[Statement], rows: Collection[str], uncertain_positions: Collection[int]
) -> Iterator[tuple[str, str, Any, bool]]:
    """Yield the row, the name and the value of each operation, and whether a commit surely performs it."""
    locked: dict[str, Any] = {}
    writes: dict[str, list[tuple[Any, bool]]] = {}  # the values that it may leave, with their certainty
    for statement in transaction:
        call, kind = statement.call, STATEMENTS.get(statement.call.f)
        for row, value in _locked_values(statement):
            # An absent row has no lock, so another transaction may insert it meanwhile.
            if row in rows and row not in writes and value is not None:
                locked.setdefault(row, value)
        if call.status == "fail" or statement.changed is False:
            continue
        if kind == DELETE_RANGE:  # rather than find its rows, let it delete any
            for row in rows:
                writes.setdefault(row, []).append((None, False))
        elif kind in ("w", "cas", "delete") and (row := _row(call.key)) in rows:
            value = {"w": call.argument, "delete": None}[kind] if kind != "cas" else call.argument[-1]
            # Without a lock or a count, a delete may have found no row.
            has_row = row in locked or statement.changed or kind != "delete"
            if has_row and (row in locked or statement.invoked not in uncertain_positions):
                writes[row] = [(value, True)]
            else:
                writes.setdefault(row, []).append((value, False))

    for row, value in locked.items():
        if len(writes.get(row, ())) == 1 and writes[row][0][1]:
            yield row, "cas", [value, writes.pop(row)[0][0]], True
        else:
            yield row, "read", value, True
    for row, values in writes.items():
        for value, is_certain in values:
            yield row, "write", value, is_certain
