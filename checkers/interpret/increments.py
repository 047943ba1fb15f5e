"""The only ``value`` in the record of an increment, which may be its amount or the counter that it returned.

It is taken for the amount. The other reading is tried on a violation.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from splitbrain.checkers.history import History, Op
from splitbrain.checkers.history.assumptions import INVALID, Alternative, Assumption
from splitbrain.checkers.interpret.fields import FieldMapping

#: Operations of this name usually return the counter, unlike ``add``.
INCREMENTS = frozenset({"increment", "incr", "inc", "incrby", "decrement", "decr", "dec", "decrby"})
#: Results differ from 1 within so many events at the start.
_EVENTS_SAMPLE = 1000


def _roles_of_value(mapping: FieldMapping) -> set[str]:
    return {source.role for source in mapping.sources if source.path == "value"}


def without_amounts(lines: Sequence[Op], mapping: FieldMapping) -> Sequence[Op]:
    """Apply ``--field result=value`` to the invocations of increments, unless another field has their amounts."""
    if "result" not in _roles_of_value(mapping) or any(one.role == "argument" for one in mapping.sources):
        return lines
    return [replace(op, value=None) if op.type == "invoke" and op.f in INCREMENTS else op for op in lines]


def assumptions_on_amounts(history: History, mapping: FieldMapping) -> Iterator[Assumption]:
    """Yield an assumption if increments have several different values, and no result beside them."""
    if history.client_fs().isdisjoint(INCREMENTS) or not _roles_of_value(mapping).isdisjoint(
        ("result", "argument")
    ):
        return
    events = [op for op in history.lines[:_EVENTS_SAMPLE] if op.f in INCREMENTS and type(op.value) is int]
    amounts = {
        op.index: op.value for op in events if op.type == "invoke"
    }  # both events have the record's index
    if len(set(amounts.values())) > 1 and all(op.value == amounts.get(op.index) for op in events):
        yield Assumption(
            f"the value of each {events[0].f}",
            INVALID,
            (Alternative(("result=value",), meaning="if it is the counter that the operation returned"),),
            "--field argument=value",
            "was taken for its amount",
        )
