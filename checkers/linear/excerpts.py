"""Cuts an excerpt out of a long key of strings, such that the key is not linearizable if the excerpt is not.

The excerpt starts with an *anchor*, a completed write. A linearization of the key, from the anchor on, is also legal
from the initial state. Operations that overlap the anchor or the excerpt's end may lie outside that stretch, so they
are weakened (`checkers.linear.explain.weakening`). A weakened update whose text occurs in none of the excerpt's reads
is never needed, and is left out. An excerpt that is linearizable proves nothing.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Callable, Hashable

from splitbrain.checkers.compiled.arrays import Column
from splitbrain.checkers.compiled.pairing import NEVER, WRITE
from splitbrain.checkers.history import READS, Operation
from splitbrain.checkers.linear.columns import ObjectColumns
from splitbrain.checkers.linear.explain.weakening import between, weaken_selected
from splitbrain.checkers.models import Model

#: An excerpt has at least this many operations on each side of its position.
MARGIN = 128


def excerpt_around(
    position: int,
    columns: ObjectColumns,
    key: Hashable,
    model: Model,
    decode: Callable[[Column], list[Operation]],
) -> list[Operation]:
    """Return the excerpt around a position of `columns.ret`; it is empty if no write can be its anchor."""
    rows, call, ret = columns.operations_of(key), columns.call, columns.ret
    middle = bisect_left(rows, position, key=call.__getitem__)
    start, end = max(0, middle - MARGIN), middle + MARGIN
    writes = (row for row in reversed(rows[:start]) if columns.f[row] == WRITE)
    anchor = next((row for row in writes if ret[row] < call[rows[start]]), None)
    if anchor is None:
        return []
    kept = array("q", (row for row in rows[:end] if ret[row] > call[anchor]))
    operations = decode(kept)
    overlapping = {
        operation.invoke_index
        for row, operation in zip(kept, operations, strict=True)
        if row != anchor and call[row] < ret[anchor]
    }
    last = operations[-1].call if end < len(rows) else NEVER
    return _without_unseen(weaken_selected(between(operations, -1, last, model), overlapping, model))


def _without_unseen(operations: list[Operation]) -> list[Operation]:
    seen = "".join(str(op.result or "") for op in operations if op.f in READS)
    return [op for op in operations if op.ret is not None or str(op.argument) in seen]
