"""NaN, which may be a stored number, or stand for an empty cell.

    the file has                                        a NaN in place of a value is
    no empty, null or missing cell, as from pandas      null
    such cells too                                      null, and the judge tries it as a value

A NaN in any other field, such as an error, is always null.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import Any

from msgspec import structs

from splitbrain.checkers.formats.parsed import NAN
from splitbrain.checkers.history import History, Op
from splitbrain.checkers.history.assumptions import EITHER, Alternative, Doubt, assume_field, assume_option
from splitbrain.checkers.interpret.layout import Cells, Layout
from splitbrain.checkers.interpret.names import DATA_ROLES
from splitbrain.checkers.interpret.words import is_observing

#: The words of these assumptions in `NAMED_ASSUMPTIONS`.
ABSENT_NANS, STORED_NANS = "absent_nans", "stored_nans"


def replaced(value: Any, substitute: str | None) -> Any:
    """Return a value with the substitute in place of each NaN."""
    if isinstance(value, list):
        return [replaced(member, substitute) for member in value]
    if isinstance(value, dict):
        return {name: replaced(member, substitute) for name, member in value.items()}
    return substitute if value is NAN else value


def keep_doubtful(cells: Sequence[Cells], layout: Layout, assumed: Collection[str]) -> None:
    """Make each NaN null, unless it may be a value."""
    counts = Counter(path for one in cells for path, cell in one.items() if cell is not None)
    has_empty_cells = min(counts.values(), default=0) < len(cells)
    may_be_values = STORED_NANS in assumed or (has_empty_cells and ABSENT_NANS not in assumed)
    for one in cells:
        without_nans = replaced(one, None)
        if without_nans == one:
            continue
        row = layout.row(without_nans, "a record")
        # A read has no argument, and no answer beside its answer. An update has no second value.
        is_read = is_observing(str(row.get("f")).lower())
        roles = {"value", "result"} if is_read else DATA_ROLES - {"key", "result"}
        has_value = any(row.get(role) is not None for role in roles)
        for path, cell in one.items():
            role = layout.role_of(path)
            is_value = role in DATA_ROLES if cell is not NAN else role in roles and not has_value
            if not (may_be_values and is_value):
                one[path] = without_nans[path]


def set_aside(history: History) -> None:
    """Give the events null in place of each NaN, and keep their values in `Origin.nans`."""
    lines = []
    nans: dict[tuple[int, str], Any] = {}
    for op in history.lines:
        value = replaced(op.value, None)
        if value != op.value:
            nans[op.index, op.type] = replaced(op.value, str(NAN))
        lines.append(structs.replace(op, value=value))
    history.lines, history.origin = lines, replace(history.origin, nans=nans)


def with_nans(history: History) -> Sequence[Op]:
    """Return the events with each NaN as a value."""
    nans = history.origin.nans
    return [structs.replace(op, value=nans.get((op.index, op.type), op.value)) for op in history.lines]


def doubts_on_nans(history: History) -> Iterator[Doubt]:
    """Yield a doubt if a NaN that may be a value was read as null."""
    if history.origin.nans and STORED_NANS not in history.ignored:
        index, _ = next(iter(history.origin.nans))
        stored = Alternative((assume_field(STORED_NANS),), meaning="if the store can hold it")
        remedy = assume_option(ABSENT_NANS)
        chosen = "was taken for null"
        if not any(kind == "invoke" for _, kind in history.origin.nans):  # then this is the likely answer
            chosen += f", since nothing writes it ({remedy} confirms that)"
        yield Doubt(f"the NaN at index {index}", EITHER, (stored,), remedy, chosen, topic="NaN")
