"""Fields that a recorder left out because they were false or zero, as Go's ``omitempty`` does.

A flag is restored where the file shows that it omits it. Where the file cannot show that, the other reading becomes an
assumption.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import Op
from splitbrain.checkers.history.assumptions import (
    EITHER,
    INVALID,
    Alternative,
    Assumption,
    assume_field,
    field_options,
)
from splitbrain.checkers.interpret.fields import vocabulary
from splitbrain.checkers.interpret.fields.field_table import CONDITIONAL, EMPTY, LOOKUPS, FieldTable
from splitbrain.checkers.interpret.records import VALUE_STORING

#: The word of the assumption that makes 0 or the empty string equal to a missing value.
ZEROS = "zeros"
#: For a file that writes a zero, and whose reads never return it.
OMITTED_ZERO = Assumption(
    "a read without a value",
    INVALID,
    (Alternative((assume_field(ZEROS),), meaning="if the recorder omits 0 and the empty string"),),
    "state the result of each read with --convert",
    "was taken for an absent key",
)
_EMPTY_WRITE = Assumption(
    "a write without a value",
    INVALID,
    OMITTED_ZERO.alternatives,
    "state the value of each write with --convert",
    "was taken for a write of null",
)
_EMPTY_EXPECTATION = Assumption(
    "a cas without an expected value",
    INVALID,
    (Alternative((assume_field(ZEROS),), meaning="if an absent key equals 0 or the empty string"),),
    "state the pair of each cas with --convert",
    "was taken to expect 0 or the empty string",
)


def omitted_refusal(f: str, name: str, meaning: str, overturns: tuple[str, ...]) -> Assumption:
    """Return the assumption that the operations `f` succeeded, although none has the flag `name`."""
    alternative = Alternative(
        (f"outcome={name}:null={meaning}",), meaning="if the recorder omits a false flag"
    )
    return Assumption(
        f'each {f} without the field "{name}"',
        overturns,
        (alternative,),
        field_options([f"outcome={name}:null=ok"]),
        "was taken to have succeeded",
    )


def restore_flag(table: FieldTable, name: str, *, includes_lookups: bool) -> bool:
    """Fill in false for each kind of operation on which the field is only true or missing; return whether any was."""
    column, events = table.columns[name], table.events
    flagged_fs = {events[n].f for n in table.ok_positions() if column[n] is True}
    if not flagged_fs or table.is_known_early(column):
        return False
    flagged_fs -= {
        events[n].f for n in table.ok_positions() if column[n] is not True and column[n] is not None
    }
    missing = {n for n in table.ok_positions() if column[n] is None and events[n].f in flagged_fs}
    lookups = {n for n in missing if events[n].f in LOOKUPS}
    if any(_has_result(table, n) for n in lookups):  # it succeeded without the flag
        return False
    restored = missing if includes_lookups else missing - lookups
    table.columns[name] = [False if n in restored else value for n, value in enumerate(column)]
    return bool(restored)


def _has_result(table: FieldTable, position: int) -> bool:
    results = (
        column[position] for name, column in table.columns.items() if vocabulary.may_hold_answers(name)
    )
    return any(result not in EMPTY for result in (table.events[position].value, *results))


def assumptions_on_unflagged(table: FieldTable, name: str) -> Iterator[Assumption]:
    """Yield an assumption if a flag of success is never false, and some kind of update never reports its outcome."""
    column, events = table.columns[name], table.events
    flagged_fs = {events[n].f for n in table.ok_positions() if column[n] is True}
    if flagged_fs <= CONDITIONAL or any(value is False for value in column):
        return
    reporting_fs = {op.f for op in events if op.type == "fail" or isinstance(op.value, bool)}
    for other_name, other in table.columns.items():
        if vocabulary.flag_outcome(other_name) == "ok" or vocabulary.may_hold_answers(other_name):
            reporting_fs |= {events[n].f for n in table.ok_positions() if other[n] is not None}
    unflagged_fs = {events[n].f for n in table.ok_positions()} - flagged_fs
    silent_fs = unflagged_fs - reporting_fs
    if "cas" in silent_fs:
        yield omitted_refusal("cas", name, "mismatch", EITHER)
    elif silent_fs and silent_fs == unflagged_fs and silent_fs.isdisjoint(LOOKUPS):
        yield omitted_refusal(min(silent_fs), name, "fail", INVALID)


def restore_zeros(
    table: FieldTable, found: Sequence[Any], *, omits_false: bool, ignores_zeros: bool
) -> list[Assumption]:
    """Fill in the zero that writes and reads left out, since the flag `found` tells it from an absent key.

    Return the assumptions that remain.
    """
    events = table.events
    written = written_values(events)
    if None not in written or _writes_zero(events):
        return assumptions_on_empty_reads(table, found)
    empty_reads = _empty_reads(table, found)
    # A cas that expects nothing may mean the zero or an absent key. To allow both, the two must stay equal.
    expects_nothing = any(_is_cas(op.f, op.value) and op.value[0] is None for op in events)
    if (
        not (empty_reads or omits_false)
        or (expects_nothing and ignores_zeros)
        or _may_have_values_elsewhere(table)
    ):
        return []
    zero = "" if any(isinstance(value, str) for value in written) else 0
    for n in empty_reads:
        events[n] = replace(events[n], value=zero)
    for n, op in enumerate(events):
        if op.type == "invoke" or op.f == "cas":
            events[n] = _with_operands(op, lambda value: zero if value is None else value)
    return [_EMPTY_EXPECTATION] if expects_nothing else []


def _empty_reads(table: FieldTable, flag: Sequence[Any]) -> list[int]:
    events = table.events
    return [
        n
        for n in table.ok_positions()
        if flag[n] is True and events[n].f in LOOKUPS and events[n].value is None
    ]


def _may_have_values_elsewhere(table: FieldTable) -> bool:
    """Whether no write has a value, but some write has a field that is not used."""
    writes = [n for n, op in enumerate(table.events) if op.type == "invoke" and op.f in VALUE_STORING]
    return all(table.events[n].value is None for n in writes) and any(
        column[n] is not None for column in table.columns.values() for n in writes
    )


def assumptions_on_empty_reads(table: FieldTable, flag: Sequence[Any]) -> list[Assumption]:
    """Return an assumption if a zero is written, and a read has the flag but no value."""
    is_possible = _empty_reads(table, flag) and any(map(is_zero, written_values(table.events)))
    return [OMITTED_ZERO] if is_possible else []


def assumptions_on_empty_writes(table: FieldTable) -> list[Assumption]:
    """Return an assumption if an update stores no value, and only a read or the pair of a cas has a zero."""
    events = table.events
    if None not in written_values(events) or _writes_zero(events):
        return []
    table.need_all_events()
    return [_EMPTY_WRITE] if without_zeros(events) != events else []


def _writes_zero(events: Sequence[Op]) -> bool:
    """Whether a write has its zero. A cas does not count, since a pair keeps its zero with any recorder."""
    return any(map(is_zero, written_values(op for op in events if op.f != "cas")))


def written_values(events: Iterable[Op]) -> list[Any]:
    return [
        stored_value(op.f, op.value) for op in events if op.type == "invoke" and stores_value(op.f, op.value)
    ]


def without_zeros(events: Sequence[Op]) -> list[Op]:
    """Apply ``--assume zero-is-absent``."""
    return [
        replace(op, value=None)
        if op.f in LOOKUPS and is_zero(op.value)
        else _with_operands(op, lambda value: None if is_zero(value) else value)
        for op in events
    ]


def is_zero(value: Any) -> bool:
    return type(value) in {int, str} and not value


def stores_value(f: str, argument: Any) -> bool:
    return (f in VALUE_STORING and f != "add") or _is_cas(f, argument)


def stored_value(f: str, argument: Any) -> Any:
    return argument[1] if f == "cas" else argument


def _is_cas(f: str, argument: Any) -> bool:
    return f == "cas" and isinstance(argument, list) and len(argument) == 2


def _with_operands(op: Op, change: Callable[[Any], Any]) -> Op:
    if not stores_value(op.f, op.value):
        return op
    return replace(op, value=list(map(change, op.value)) if op.f == "cas" else change(op.value))
