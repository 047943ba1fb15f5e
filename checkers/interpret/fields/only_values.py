"""Records of updates that have only a ``value``, which may be their argument or their result.

For an increment, that is its amount or the counter; for a delete, padding or the deleted value. It is taken for the
argument, and the other reading is tried if the values suggest it.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterator, Sequence

from msgspec.structs import replace

from splitbrain.checkers.history import WRITES, History, Op
from splitbrain.checkers.history.assumptions import (
    INVALID,
    VALID,
    Alternative,
    Assumption,
    assume_field,
    assume_option,
)
from splitbrain.checkers.history.summaries import distinct_values, own_results
from splitbrain.checkers.history.synonyms import REMOVALS
from splitbrain.checkers.history.values import FALSE
from splitbrain.checkers.interpret.fields import FieldMapping

#: Operations of this name usually return the counter, unlike ``add``.
INCREMENTS = frozenset({"increment", "incr", "inc", "incrby", "decrement", "decr", "dec", "decrby"})


def _roles_of_value(mapping: FieldMapping) -> set[str]:
    return {source.role for source in mapping.sources if source.path == "value"}


def without_arguments(lines: Sequence[Op], mapping: FieldMapping) -> Sequence[Op]:
    """Apply ``--field result=value`` to invocations of increments and deletes, unless a field has their arguments."""
    if "result" not in _roles_of_value(mapping) or any(
        source.role == "argument" for source in mapping.sources
    ):
        return lines
    has_writes = any(op.f in WRITES for op in lines)  # the removal from a set has an argument
    fs = INCREMENTS | REMOVALS if has_writes else INCREMENTS
    return [replace(op, value=None) if op.type == "invoke" and op.f in fs else op for op in lines]


def assumptions_on_only_values(history: History, mapping: FieldMapping) -> Iterator[Assumption]:
    """Yield an assumption for increments with different values, and for deletes that have a value."""
    is_stated = not _roles_of_value(mapping).isdisjoint(("result", "argument"))
    if is_stated or history.client_fs().isdisjoint(INCREMENTS | REMOVALS):
        return
    if len(_only_values(history, INCREMENTS) - {None}) > 1:
        yield _assumption("increment", INVALID, "the counter that the operation returned")
    # Without writes, it is a removal from a set, which has an argument.
    if WRITES.isdisjoint(history.client_fs()) or (deleted := _only_values(history, REMOVALS)) <= {None}:
        return
    # A constant 0 or "" only fills the field. A value that is sometimes null or false, or that was written, looks like
    # the result of the delete.
    is_padding = deleted in ({0}, {""})
    if not is_padding and (
        None in deleted
        or FALSE in deleted
        or not deleted.isdisjoint(distinct_values(history, "invoke", WRITES))
    ):
        # The puts of such a file have no field for a result either.
        yield _assumption("delete", VALID, "the value that was deleted", assume_field("nulls"))
    elif "arguments" not in mapping.ignored:
        yield Assumption("the value of each delete", remedy=assume_option("arguments"))


def _only_values(history: History, fs: Collection[str]) -> set[Hashable]:
    """Return the values of the successful operations of these names; none if one has a result beside its value."""
    fs = {op.f for op in history.samples if op.f in fs and op.type == "ok" and op.value is not None}
    if not fs or any(any(own_results(history, f)) for f in fs):
        return set()
    return distinct_values(history, "ok", fs)


def _assumption(operation: str, overturns: tuple[str, ...], result: str, *fields: str) -> Assumption:
    """Return the assumption that ``value`` is the argument. Its alternative is that it is the `result` described."""
    alternative = Alternative(("result=value", *fields), meaning=f"if it is {result}")
    subject = f"the value of each {operation}"
    return Assumption(
        subject, overturns, (alternative,), "--field argument=value", "was taken for its argument"
    )
