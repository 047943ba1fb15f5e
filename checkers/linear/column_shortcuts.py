"""Shortcuts on columns for objects whose responses give their order: registers with revisions, and counters."""

from __future__ import annotations

from collections.abc import Hashable

from splitbrain.checkers.compiled.arrays import full, indexes_of, take
from splitbrain.checkers.compiled.pairing import ADD, CAS, READ
from splitbrain.checkers.compiled.revision_order import order_by_revisions, row_revisions
from splitbrain.checkers.compiled.zones import FITS
from splitbrain.checkers.history import History
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.linear.columns import ObjectColumns, from_events
from splitbrain.checkers.linear.registers import verify_order
from splitbrain.checkers.models import model_by_name
from splitbrain.checkers.models.revisions import RevisionRegister


def revision_columns(history: History, model: RevisionRegister) -> ObjectColumns | None:
    """Return the columns of the values alone; None unless the history's own columns have all revisions."""
    lines = history.lines
    if not isinstance(lines, Events) or not lines.has_all_fields:
        return None
    # The revision of an initial value is unknown.
    return from_events(history, model_by_name("kv")) if model.start is None else None


def keys_in_revision_order(columns: ObjectColumns) -> set[Hashable]:
    """Return keys of `revision_columns` that are linearizable in the order of their revisions; maybe not all."""
    c, status = columns, full(len(columns.keys), FITS)
    assert c.pairs is not None, "the columns are from events"
    revisions = row_revisions(c.pairs, c.origin, c.f, c.a, c.b, c.ret, len(c.value_key))
    order = order_by_revisions(revisions, c.f, c.a, c.b, c.call, c.ret, c.key, c.initial_value[:], status)
    verify_order(c, order, status)
    return {key for key, result in zip(c.keys, status, strict=True) if result == FITS}


def repeated_count(columns: ObjectColumns, key: Hashable, *, returns_new: bool) -> tuple[int, int] | None:
    """Return the rows of two additions with the same result, if the counter only grows or only shrinks.

    Of all such pairs, this one is complete first.
    """
    f, a, b, rows = columns.f, columns.a, columns.b, columns.operations_of(key)
    results = b if returns_new else a
    with_results = take(rows, indexes_of(take(f, rows), CAS))
    if len(set(take(results, with_results))) == len(with_results):
        return None
    amounts = [a[row] if f[row] == ADD else b[row] - a[row] for row in rows if f[row] != READ]
    if min(amounts) <= 0 <= max(amounts):
        return None
    first_rows: dict[int, int] = {}
    for row in sorted(with_results, key=columns.ret.__getitem__):
        if (first := first_rows.setdefault(results[row], row)) != row:
            return first, row
    return None
