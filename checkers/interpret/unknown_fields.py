"""Decides which fields without a role are ignored, and which need a question.

Ignored are annotations, an ID that no two operations share, and a field that is the same on every line, unless its name
is that of a parameter.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from splitbrain.checkers.history.scans import RANGE_NAMES
from splitbrain.checkers.interpret.layout import Cells, Layout
from splitbrain.checkers.interpret.names import (
    REQUESTS,
    RESPONSES,
    SERIALS,
    is_parameter,
    spelling,
    word,
)
from splitbrain.checkers.interpret.records import Records
from splitbrain.checkers.interpret.words import event_type, is_nemesis


class UnknownFields(NamedTuple):
    """The fields of a file that have no role.

    Attributes:
        ignored: the names of those that need no question.
        leftovers: the distinct values of the others, by path.
        bounds: the shape of the first scan, for each of those that may bound one.
    """

    ignored: set[str]
    leftovers: dict[str, list[Any]]
    bounds: dict[str, int]


def unknown_fields(
    records: Records, cells: Sequence[Cells], layout: Layout, *, is_exempt: bool
) -> UnknownFields:
    """Sort the fields without a role. `is_exempt` ignores them all."""
    found = UnknownFields(set(), {}, {})
    process = layout.path("process") if layout.has("process") else ""
    of_clients = [not is_nemesis(one.get(process)) for one in cells]
    for path in (*layout.annotations, *layout.unknown):
        by_shape = [
            one.get(path) if is_kept else None for one, is_kept in zip(cells, of_clients, strict=True)
        ]
        shape = next((shape for shape, cell in enumerate(by_shape) if cell not in (None, {})), None)
        if shape is None:
            continue
        outer = path.partition(".")[0]
        name = path if outer in (*REQUESTS, *RESPONSES) else outer
        if is_exempt or path in layout.annotations:
            found.ignored.add(name)
            continue

        values = [value for value in records.numbered(by_shape)[1] if value is not None]
        is_constant = len(values) == 1 and by_shape.count(None) == of_clients.count(False)
        is_on_a_range = word(layout.row(cells[shape], "").get("f")) in RANGE_NAMES
        if (is_constant and not is_parameter(path)) or _is_serial(path, records, cells, layout):
            found.ignored.add(name)
        elif is_on_a_range and outer not in RESPONSES and isinstance(values[0], str | int):
            found.bounds[path] = shape
        else:
            found.leftovers[path] = values
    return found


def _is_serial(path: str, records: Records, cells: Sequence[Cells], layout: Layout) -> bool:
    """Whether a field only numbers the operations: no two invocations, and no two other records, share a value."""
    name = spelling(path)
    if name not in SERIALS or (name == "id" and not layout.has("key")):
        return False
    of_calls, of_others = [], []
    for one in cells:
        types = [event_type(source.translate(one.get(source.path))) for source in layout.sources("type")]
        of_calls.append(one.get(path) if "invoke" in types else None)
        of_others.append(None if "invoke" in types else one.get(path))
    return not records.repeats(of_calls) and not records.repeats(of_others)
