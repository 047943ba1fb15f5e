"""The cells that only statements have: the connection, the ID of the transaction, and the count of rows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.history import is_transaction
from splitbrain.checkers.history.origin import StatementCells
from splitbrain.checkers.history.scans import RANGE_NAMES
from splitbrain.checkers.interpret.field_question import question_on_field
from splitbrain.checkers.interpret.habits import Entry
from splitbrain.checkers.interpret.layout import Layout, Row
from splitbrain.checkers.interpret.names import role_of
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.questions import Questions
from splitbrain.checkers.interpret.records import Records
from splitbrain.checkers.interpret.spans import client_of
from splitbrain.checkers.interpret.statement_tags import are_statements, may_have_statements
from splitbrain.checkers.interpret.words import is_nemesis, is_observing

_ROLES = ("txn", "rows")


def statement_cells(
    records: Records,
    rows: Sequence[Row],
    entries: Sequence[Entry],
    layout: Layout,
    indexes: Sequence[int],
    mapping: FieldMapping,
    questions: Questions,
) -> tuple[dict[tuple[int, bool], StatementCells], str] | None:
    """Return the cells by index and by whether they are of an invocation, and the name of a field of statements.

    None if the operations are not statements.
    """
    fs = {entry.f for row, entry in zip(rows, entries, strict=True) if not is_nemesis(row.get("process"))}
    fields = [layout.path(role) for role in _ROLES if layout.has(role)]
    if not fields and not may_have_statements(fs, mapping.ignored):
        return None
    records.need_each_record()
    if fields and (mapping.terms is not None or not (are_statements(fs) or may_have_statements(fs, ()))):
        return None

    counts_are_results = role_of(fields[-1] if fields else "") == "result"
    by_event = {}
    for shape, (row, entry, index) in enumerate(zip(rows, entries, indexes, strict=True)):
        count = row.get("rows")
        if not counts_are_results and not _fits_count(entry, count):
            path = layout.path("rows")
            questions.ask(path, question_on_field(path, count, records.where(shape)))
        connection = row.get("connection", row.get("process"))
        one = StatementCells(None if connection is None else client_of(connection), row.get("txn"), count)
        by_event[index, entry.type == "invoke"] = one
        if layout.is_whole:
            by_event[index, True] = one
    return by_event, fields[0] if fields else ""


def ask_about_statement_fields(
    records: Records, rows: Sequence[Row], entries: Sequence[Entry], layout: Layout, questions: Questions
) -> None:
    """Ask about an ID of a transaction or a count of rows, on operations that are not statements."""
    for role in filter(layout.has, _ROLES):
        for shape, (row, entry) in enumerate(zip(rows, entries, strict=True)):
            is_whole_transaction = is_transaction(entry.argument) or is_transaction(entry.result)
            if row.get(role) is not None and not is_whole_transaction:
                path = layout.path(role)
                questions.ask(path, question_on_field(path, row[role], records.where(shape)))
                break


def _fits_count(entry: Entry, count: Any) -> bool:
    """Whether a cell can be an operation's count of rows. DB-API has -1 where there is none."""
    if not isinstance(count, int | None):
        return False
    if count in (None, -1) or entry.type != "ok" or not is_observing(entry.f):
        return True
    is_list = isinstance(entry.result, list | dict) and (entry.f in RANGE_NAMES or entry.key is None)
    return count == (len(entry.result) if is_list else int(entry.result is not None))
