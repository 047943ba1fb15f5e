"""Shortcuts on columns for objects whose responses give their order: registers with revisions, and counters."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable
from typing import NamedTuple

from splitbrain.checkers.compiled.arrays import full
from splitbrain.checkers.compiled.pairing import ADD, CAS, NEVER, READ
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


class Miscount(NamedTuple):
    """A result of a counter that only grows or only shrinks, and the operation that contradicts it.

    Attributes:
        earlier: the row of that operation, which completed first.
        later: the row of the result.
        reason: a template, with the fields of `refutations.ByCounts.explain`.
    """

    earlier: int
    later: int
    reason: str


_ONE_WAY = "although every update moves the counter in the same direction"
_REPEATED = "[{earlier}] and [{later}] both returned {result}, " + _ONE_WAY
_BACKWARDS = "[{later}] returned {result}, which is behind what [{earlier}] had returned, " + _ONE_WAY
_LOST = "[{later}] returned {result}, although the updates that had completed, up to [{earlier}], add up to"


def miscount(columns: ObjectColumns, key: Hashable, *, returns_new: bool) -> Miscount | None:
    """Return a result that is behind the counter, or that two updates returned; of those, the one completed first."""
    f, a, b, call, ret = columns.f, columns.a, columns.b, columns.call, columns.ret
    rows = columns.operations_of(key)
    amounts = {row: a[row] if f[row] == ADD else b[row] - a[row] for row in rows if f[row] != READ}
    if not amounts or min(amounts.values()) <= 0 <= max(amounts.values()):
        return None
    sign = 1 if max(amounts.values()) > 0 else -1
    completed = sorted((row for row in rows if ret[row] != NEVER), key=ret.__getitem__)
    returns = [ret[row] for row in completed]
    # Values are multiplied by the sign. After each return: the highest value seen and the sum of updates, with rows.
    initial = sign * columns.initial_value[columns.numbers[key]]
    highest, totals = [(initial, -1)], [(initial, -1)]
    results, updates_by_result = b if returns_new else a, dict[int, int]()
    for row in completed:
        seen, total = highest[-1], totals[-1]
        if f[row] != ADD:
            at, old = bisect_left(returns, call[row]), sign * a[row]
            if old < highest[at][0] and highest[at][1] >= 0:
                return Miscount(highest[at][1], row, _BACKWARDS)
            if old < totals[at][0] and totals[at][1] >= 0:
                return Miscount(totals[at][1], row, f"{_LOST} {sign * (totals[at][0] - initial)}")
            if f[row] == CAS and (first := updates_by_result.setdefault(results[row], row)) != row:
                return Miscount(first, row, _REPEATED)
            seen = max(seen, (old + abs(amounts.get(row, 0)), row))
        highest.append(seen)
        totals.append((total[0] + abs(amounts[row]), row) if row in amounts else total)
    return None
