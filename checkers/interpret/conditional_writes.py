"""Rewrites the usual conditional writes as a ``cas`` (compare-and-set), for the built-in models and checkers.

    in the file, all for one key       result   becomes
    setnx "a"                          1        cas [null, "a"], which succeeded
    setnx "b"                          0        cas [null, "b"], which failed with "mismatch"
    put "c", with if_match: "a"        1        cas ["a", "c"], which succeeded
    delete, with if_match: "c"         1        cas ["c", null], which succeeded

Files report in several ways that a condition did not hold, so the meaning of a result depends on the others. Only
operations of the same name are compared, since a setnx may return 1 where a put returns nothing:

    setnx "b" completes with                                       becomes
    null, and another setnx returned true or 1                     a failure with "mismatch"
    false, and each setnx returns its own argument                 a success: the result is only an echo
    a failure without an error, and no other operation fails so    a failure with "mismatch"

The value of a cas is ``[expected, new]``, where null stands for an absent key. The error ``mismatch`` is evidence: it
tells the checker that the key did not have the expected value. Such a write is called *refused* here.

An *event* (`Op`) is an invocation or a completion; the type of a completion is ``ok``, ``fail`` or ``info`` (unknown).
Its ``f`` is the name of the operation.
A *column* holds a further field of the file, such as ``if_match``, with one value for each event.

Rules of this module
    1. A write that requires an absent key, by its name (``setnx``) or by a field (``nx``, ``overwrite: false``), is a
       cas from null.
    2. A write or a removal with a field such as ``if_match`` is a cas from that field's value, provided that the field
       holds written values, and not ETags or versions.
    3. Any other condition stays in its column. A later stage finds it there, and makes the verdict "unknown".
"""

from __future__ import annotations

import re
from collections.abc import Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import READS, WRITES, Op
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.synonyms import REMOVALS
from splitbrain.checkers.history.values import same
from splitbrain.checkers.interpret.fields import RESERVED, FieldMapping, word
from splitbrain.checkers.interpret.fields.field_table import Columns
from splitbrain.checkers.interpret.fields.vocabulary import (
    is_condition_name,
    is_creating,
    leaf,
    may_hold_answers,
    outcome_of,
    requires_absence,
    states_condition,
)

#: The names of fields that require an absent key: the first if they are true, the second if they are "*", as in HTTP.
_ABSENCE_FLAG = r"nx|(?:only_?)?if_?(?:absent|not_?exists?)|create_?only"
_ABSENCE_PATTERN = r"if_?none_?match"
#: The names of fields that may hold an expected value, and of those that suggest that it is a version instead.
_EXPECTED_VALUE = r"if_?(?:match|eq|equals?|value)"
_VERSION = r"e_?tag|version|revision|generation"
#: An error which says that a key was not absent.
_KEY_EXISTS = r"(?:err_?)?(?:key_?)?(?:already_?)?exists"
_STORING = frozenset({*WRITES, "set"})
_NOTE = "conditional writes were read as a cas"
_REFUSAL_NOTE = f"{_NOTE}; one that failed without an error counts as proof that its condition did not hold"


def may_have_conditions(fs: Collection[str], names: Collection[str], mapping: FieldMapping) -> bool:
    """Whether `as_cas` could change a file with the operations `fs`, and further fields with these `names`."""
    # Each of `mapping.sources` is an option --field ROLE=NAME. With --field old=NAME, a removal may expect a value.
    if not REMOVALS.isdisjoint(fs) and any(source.role == "old" for source in mapping.sources):
        return True
    return any(map(is_creating, fs)) or any(map(is_condition_name, names))


def as_cas(
    events: Sequence[Op], extras: Columns, mapping: FieldMapping, *, is_whole: bool
) -> tuple[list[Op], Columns, str]:
    """Rewrite each conditional write as a cas, and mark those that were refused with the error ``mismatch``.

    Args:
        events: in the order of the file.
        extras: their columns, by the name of the field.
        mapping: the user's ``--field`` options.
        is_whole: whether one record of the file gives both events of an operation, as in
            ``{"op": "setnx", "start": 1, "end": 2, "error": "exists"}``.

    Returns:
        The new events, the columns with None for each condition that was used, and a note for the user. The note is
        "" if nothing changed.
    """
    events = list(events)  # copies, which are changed below
    columns = {name: list(column) for name, column in extras.items()}

    # Find the conditional writes. `invoked` and `completed` are positions in `events`.
    conditions = _Conditions(events, columns, mapping)
    writes = []
    invocation_of = {}  # for each of their completions
    for invoked, completed in _pairs(events):
        change = conditions.take(invoked, completed)  # [expected, new]
        if change is None:
            continue
        writes.append((invoked, completed, change))
        if completed is not None:
            invocation_of[completed] = invoked
    if not writes:
        return events, columns, ""

    # Find out how this file reports a refusal. Echoes are recognized first, while 0 and 1 are still numbers.
    other_events = (op for position, op in enumerate(events) if position not in invocation_of)
    bare_failure_is_refusal = not any(map(_is_bare_failure, other_events))
    successes_by_f: dict[str, list[int]] = {events[invoked].f: [] for invoked, _, _ in writes}
    for completed, invoked in invocation_of.items():
        if events[completed].type == "ok":
            successes_by_f[events[invoked].f].append(completed)
    styles = {}
    for f, successes in successes_by_f.items():
        are_echoes = all(same(events[at].value, events[invocation_of[at]].value) for at in successes)
        # The user may declare that results are observations. Whole records have them in a column, which is kept.
        if "previous_values" in mapping.ignored and not is_whole:
            are_echoes = False
        _bits_to_flags(events, columns, successes)
        styles[f] = _RefusalStyle(
            results_are_echoes=are_echoes,
            null_is_refusal=any(_says_yes(events[at].value) for at in successes),
            bare_failure_is_refusal=bare_failure_is_refusal,
            info_may_be_refusal=is_whole,
        )
    _acknowledge_silent_kinds(events, columns, list(successes_by_f.values()))

    # Rewrite both events of each conditional write.
    note = _NOTE
    for invoked, completed, change in writes:
        style = styles[events[invoked].f]
        events[invoked] = replace(events[invoked], f="cas", value=change)
        if completed is None:
            continue
        op = events[completed]
        expected, _new = change
        if style.is_refused(op, expected):
            events[completed] = replace(op, f="cas", value=change, type="fail", error="mismatch")
            if _is_bare_failure(op):
                note = _REFUSAL_NOTE
        elif op.type == "ok" and (not style.results_are_echoes or _has_cell(columns, completed, op.value)):
            # It keeps its result, such as true or "OK", or its own value if the file states that as the result.
            events[completed] = replace(op, f="cas")
        else:
            events[completed] = replace(op, f="cas", value=change)
    return events, columns, note


@dataclass(frozen=True, slots=True)
class _RefusalStyle:
    """How the conditional writes of one name report a refusal.

    Attributes:
        results_are_echoes: every result repeats its argument. It then says nothing, even if it is 0 or false.
        null_is_refusal: one of them returned true or "OK", so null stands in contrast to that.
        bare_failure_is_refusal: only conditional writes fail without an error, so the condition is the cause.
        info_may_be_refusal: the type ``info`` may have been inferred from an error, and not stated by the file.
    """

    results_are_echoes: bool
    null_is_refusal: bool
    bare_failure_is_refusal: bool
    info_may_be_refusal: bool

    def is_refused(self, op: Op, expected: Any) -> bool:
        """Whether the completion `op` says that the key did not have the expected value."""
        if self.bare_failure_is_refusal and _is_bare_failure(op):
            return True
        if op.type == "ok":
            says_no = op.value is False or (self.null_is_refusal and op.value is None)
            return says_no and not self.results_are_echoes
        if op.type == "fail" or self.info_may_be_refusal:
            return _contradicts(op.error, expected)
        return False  # the file itself says that the outcome is unknown


def _bits_to_flags(events: list[Op], columns: dict[str, list[Any]], positions: Sequence[int]) -> None:
    """Turn the results at these positions into booleans if all are 1 or 0, as those of Redis are."""
    if _are_bits(events[position].value for position in positions):
        for position in positions:
            events[position] = replace(events[position], value=bool(events[position].value))
    # The results may also be in a column. `may_hold_answers` accepts the names of such fields, like "result".
    for name, column in columns.items():
        if may_hold_answers(name) and _are_bits(column[position] for position in positions):
            for position in positions:
                column[position] = bool(column[position])


def _acknowledge_silent_kinds(
    events: list[Op], columns: dict[str, list[Any]], kinds: Sequence[Sequence[int]]
) -> None:
    """Give a kind of write that never has a result the acknowledgment of another kind, such as true or "OK".

    Each kind is the positions of the successful completions of one name. All of them become a cas, and a later stage
    takes a cas without a result for refused if others have one.
    """
    values = [op.value for op in events]
    result_columns = [column for name, column in columns.items() if may_hold_answers(name)]
    for results in (values, *result_columns):
        acknowledgments = [results[at] for kind in kinds for at in kind if _says_yes(results[at])]
        for kind in kinds:
            if acknowledgments and all(results[at] is None for at in kind):
                for at in kind:
                    results[at] = acknowledgments[0]
    for kind in kinds:
        for at in kind:
            events[at] = replace(events[at], value=values[at])


def _has_cell(columns: Columns, position: int, value: Any) -> bool:
    """Whether a column of results has this value, which is no flag, at this position."""
    if value is None or value in (0, 1):
        return False
    return any(may_hold_answers(name) and same(column[position], value) for name, column in columns.items())


def _says_yes(result: Any) -> bool:
    return result is True or word(result) == "ok"


def _are_bits(values: Iterable[Any]) -> bool:
    return all(type(value) is int and value in (0, 1) for value in values)


def _is_bare_failure(op: Op) -> bool:
    """Whether an operation failed without an error that says why."""
    return op.type == "fail" and op.error is None


def _contradicts(error: str | None, expected: Any) -> bool:
    """Whether an error says that the key did not have the expected value."""
    meaning = outcome_of(error)  # what a familiar error means, such as "absent" for "ErrNoKey"
    if meaning == "mismatch":
        return True
    if expected is None:  # the write expected no key, so "already exists" contradicts it
        return re.fullmatch(_KEY_EXISTS, word(error)) is not None
    return meaning == "absent"  # it expected a value, so "not found" does


def _pairs(events: Sequence[Op]) -> list[tuple[int, int | None]]:
    """Return the position of each invocation, with that of its completion or None.

    The list is empty unless each process alternates between invoking and completing, in the order of the file.
    """
    pending: dict[int | str, int] = {}  # for each process, the position of its open invocation
    pairs: list[tuple[int, int | None]] = []
    for position, op in enumerate(events):
        if op.process == "nemesis":  # it injects faults, and is no client
            continue
        if op.type == "invoke":
            if op.process in pending:
                return []
            pending[op.process] = position
        else:
            if op.process not in pending:
                return []
            pairs.append((pending.pop(op.process), position))
    for invoked in pending.values():
        pairs.append((invoked, None))
    return pairs


class _Conditions:
    """The columns that hold conditions. `take` clears the values that it uses in the caller's `columns`."""

    def __init__(self, events: Sequence[Op], columns: dict[str, list[Any]], mapping: FieldMapping) -> None:
        self._events = events
        #: The columns whose names suggest a condition, unless the user said to ignore them.
        self._columns: dict[str, list[Any]] = {}
        for name, column in columns.items():
            outer_name = name.partition(".")[0]  # "options" for "options.nx"
            is_ignored = name in mapping.ignored or outer_name in mapping.ignored
            if is_condition_name(name) and not is_ignored:
                self._columns[name] = column

        #: The columns that the user named with --field old=NAME.
        self._mapped_olds = []
        for source in mapping.sources:
            name = RESERVED + source.path  # the column of a mapped field has this prefix before NAME
            if source.role == "old" and name in columns:
                self._mapped_olds.append(columns[name])

        #: The fields that are the same on every invocation, in a file with reads. If even reads have
        #: ``overwrite: false``, that is a default which the log fills in, and no condition.
        self._constant_fields = set()
        for name, column in self._columns.items():
            values = {
                hashable(value) for op, value in zip(events, column, strict=True) if op.type == "invoke"
            }
            if len(values) == 1 and any(op.f in READS for op in events):
                self._constant_fields.add(name)

        #: The fields that hold expected values (rule 2): they have such a name, and some value that was written.
        self._expecting = set()
        written = _written_values(events)
        if not _has_versions(events, columns):  # else "if_match: 3" could mean version 3
            for name, column in self._columns.items():
                inner_name = leaf(name)  # "if_match" for "options.if_match"
                if not re.fullmatch(_EXPECTED_VALUE, inner_name):
                    continue
                if not written.isdisjoint(map(hashable, column)):
                    self._expecting.add(name)

    def take(self, invoked: int, completed: int | None) -> list[Any] | None:
        """Return ``[expected, new]`` for the operation at these positions, and clear its condition in its column.

        Return None, and clear nothing, unless the operation has exactly one condition, of a known kind.
        """
        op = self._events[invoked]
        # Without a key, a list may be [key, value], which is not the value to write.
        if op.key is None and isinstance(op.value, list):
            return None
        # The fields that this operation sets. ``nx: 0`` and ``if_match: ""`` state no condition; ``if_match: 0`` does.
        names = [name for name, column in self._columns.items() if states_condition(name, column[invoked])]
        if len(names) > 1:  # a cas has only one condition (rule 3)
            return None

        # Without such a field, the name of the operation or the user's mapping may still state a condition.
        if not names:
            if is_creating(op.f):
                return [None, op.value]
            if op.f in REMOVALS:
                for olds in self._mapped_olds:
                    if olds[invoked] not in (None, ""):
                        return [olds[invoked], None]
            return None

        name = names[0]
        column = self._columns[name]
        condition = column[invoked]
        if re.fullmatch(_ABSENCE_FLAG, leaf(name)):  # nx: true
            needs_absence = word(condition) in {"true", "1"}
        elif re.fullmatch(_ABSENCE_PATTERN, leaf(name)):  # if_none_match: "*"
            needs_absence = condition == "*"
        else:  # an option such as overwrite: false
            needs_absence = requires_absence(name, condition) and name not in self._constant_fields
        expects_value = name in self._expecting and condition != "*"  # "*" matches any value

        if needs_absence and (op.f in _STORING or is_creating(op.f)):  # rule 1
            change = [None, op.value]
        elif expects_value and op.f in _STORING:  # rule 2
            change = [condition, op.value]
        elif expects_value and op.f in REMOVALS:
            change = [condition, None]
        else:  # rule 3
            return None
        column[invoked] = None
        if completed is not None:
            column[completed] = None
        return change


def _has_versions(events: Sequence[Op], names: Iterable[str]) -> bool:
    """Whether the file has ETags, versions or revisions, in a field with one of these names or in its events."""
    if any(re.search(_VERSION, leaf(name)) for name in names):
        return True
    return any(op.revision is not None for op in events)


def _written_values(events: Sequence[Op]) -> set[Hashable]:
    """Return the values that writes store, except those that stand for "no value" or "any value" in a condition."""
    written = set()
    for op in events:
        if op.type == "invoke" and (op.f in _STORING or is_creating(op.f)):
            written.add(hashable(op.value))
    return written - {None, "", "*"}
