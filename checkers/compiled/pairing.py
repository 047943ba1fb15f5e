"""Pairs events into operations on columns: the fast counterpart of `checkers.history.pair`.

These kernels produce no error messages. They return False for anything unusual, and the checker then falls back on
objects, where the case is handled or reported. Codes, labels and places are defined in `checkers.compiled.events`.

In short, a *code* is the integer that stands for a value (``4 * payload + tag``), a *label* packs an event's type,
flags and the numbers of its f and error (its *words*), and a *place* is an event's position in the table. An *order
number* or *rank* is an event's position in real time: its place, except that invocations go first among equal times.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Column, Ints, Numbering, Vector, column_of, full, is_rising
from splitbrain.checkers.compiled.events import (
    EMPTY_TEXT,
    ERROR_SHIFT,
    F_SHIFT,
    FAIL,
    HAS_REVISION,
    INFO,
    INTEGER,
    INVOKE,
    LIST,
    MISMATCH,
    NIL,
    NO_WORD,
    NOTE,
    OK,
    OPAQUE,
    TEXT,
    TYPE_MASK,
    WORD_MASK,
    EventTable,
)

#: The completion of an operation that never returns.
NEVER = 1 << 62
#: The *forms* (types) of operations; `DIFFERS` is a cas that found another value.
#: `OperationColumns` turns `DELETE` into `WRITE`, `SUBTRACT` into `ADD`, and an addition with a result into `CAS`.
READ, WRITE, CAS, DIFFERS, ADD, APPEND, DELETE, SUBTRACT = 0, 1, 2, 3, 4, 5, 6, 7
#: The kinds of objects.
REGISTERS, COUNTERS, STRINGS = 0, 1, 2
#: When a failed cas is `DIFFERS`: never, if its error is a mismatch, or also if it has no error.
NO_MISMATCH, NAMED_MISMATCH, BARE_MISMATCH = 0, 1, 2
#: The result of a counter's addition: nothing, the new value, or the old one.
RETURNS_NOTHING, RETURNS_NEW, RETURNS_OLD = 0, 1, 2
#: The state of a counter that is 0, so that no state is negative.
COUNTER_ZERO = 1 << 61
_AMOUNTS_MAX = 1 << 60  # the bound on a counter's values, and on the sum of its absolute updates


def is_scalar(code: int) -> bool:
    """Whether the code belongs to a value that can be compared by its code alone."""
    return code & 3 != LIST and code != OPAQUE


class Pairs:
    """The places of each operation's invocation and completion (-1 for none), in the order of invocations."""

    invocation: Vector
    completion: Vector
    table: EventTable
    _ranks: Ints  # the order number of each event; empty if these equal the places

    def __init__(self, table: EventTable) -> None:
        self.invocation = Vector()
        self.completion = Vector()
        self.table = table
        self._ranks = full(0, 0)

    def pair(self, is_timed: bool) -> bool:
        """Pair all client events; return False if times decrease, or the events do not match up."""
        table: EventTable = self.table
        if is_timed and not is_rising(table.time.column(), 0):
            return False
        if is_timed and not is_rising(table.time.column(), 1):
            self._rank_ties()
        labels: Ints = table.label.column()
        keys: Ints = table.key.column()
        clients: Numbering = Numbering()
        pending: Vector = Vector()  # for each client, 1 + its open operation
        for place in range(len(labels)):
            if labels[place] & NOTE != 0:
                continue
            client = clients.number(0, table.process.items[place])
            pending.reserve(client + 1)
            operation = pending.items[client] - 1
            # A client must invoke exactly when it has no operation in progress.
            if (labels[place] & TYPE_MASK == INVOKE) == (operation >= 0) or not is_scalar(keys[place]):
                return False
            if operation < 0:
                self.invocation.append(place)
                self.completion.append(-1)
                pending.items[client] = self.invocation.size
                continue
            invoked_at = self.invocation.items[operation]
            # The completion must have the invocation's f, and its key or none.
            if ((labels[invoked_at] ^ labels[place]) >> F_SHIFT) & WORD_MASK != 0:
                return False
            if keys[place] != NIL and keys[place] != keys[invoked_at]:
                return False
            self.completion.items[operation] = place
            pending.items[client] = 0
        return True

    def _rank_ties(self) -> None:
        """Assign order numbers so that, among events of one time, invocations come first."""
        times: Ints = self.table.time.column()
        self._ranks = full(len(times), 0)
        first = rank = 0
        while first < len(times):
            end = first
            while end < len(times) and times[end] == times[first]:
                end += 1
            # Number the invocations of this time in turn 0, and the other events in turn 1.
            for turn in range(2):
                for place in range(first, end):
                    if (self.table.label.items[place] & TYPE_MASK == INVOKE) == (turn == 0):
                        self._ranks[place] = rank
                        rank += 1
            first = end

    def rank(self, place: int) -> int:
        """Return the order number of an event."""
        return self._ranks[place] if len(self._ranks) > 0 else place

    def key_codes(self) -> Column:
        """Return the codes of the distinct keys."""
        keys: Numbering = Numbering()
        for operation in range(self.invocation.size):
            keys.number(0, self.table.key.items[self.invocation.items[operation]])
        return keys.second.column()

    def with_keys(self, codes: Ints) -> Column:
        """Return the operations whose key has one of these codes."""
        keys: Numbering = Numbering()
        for n in range(len(codes)):
            keys.number(0, codes[n])
        operations: Vector = Vector()
        for operation in range(self.invocation.size):
            if keys.find(0, self.table.key.items[self.invocation.items[operation]]) >= 0:
                operations.append(operation)
        return operations.column()

    def overlapping(self, start: int, end: int) -> Column:
        """Return the operations that may take effect between two order numbers."""
        operations: Vector = Vector()
        for operation in range(self.invocation.size):
            if self.rank(self.invocation.items[operation]) > end:
                break
            if self.outcome(operation) == INFO or self.rank(self.completion.items[operation]) >= start:
                operations.append(operation)
        return operations.column()

    def places(self, operations: Ints) -> Column:
        """Return the places of the events of some operations, unsorted."""
        places: Vector = Vector()
        for n in range(len(operations)):
            places.append(self.invocation.items[operations[n]])
            if self.completion.items[operations[n]] >= 0:
                places.append(self.completion.items[operations[n]])
        return places.column()

    def distinct_results(self, f: int, count_max: int) -> Column:
        """For the operation named by word `f`, return the first ``ok`` event with each distinct result.

        Results that are null or equal to the operation's argument are skipped.
        """
        values: Ints = self.table.value.column()
        results: Numbering = Numbering()
        places: Vector = Vector()
        for operation in range(self.invocation.size):
            invoked_at, completed_at = self.invocation.items[operation], self.completion.items[operation]
            if (self.table.label.items[invoked_at] >> F_SHIFT) & WORD_MASK != f or self.outcome(
                operation
            ) != OK:
                continue
            if values[completed_at] == NIL or self.table.is_same(values[invoked_at], values[completed_at]):
                continue
            if (
                results.number(completed_at if values[completed_at] == OPAQUE else 0, values[completed_at])
                == places.size
            ):
                places.append(completed_at)
            if places.size == count_max:
                break
        return places.column()

    def decode(self, operation: int, is_timed: bool, make_operation: Any, freeze: Any) -> Any:
        """Return an `Operation` whose events are not `ENCODED`. If it has failed, it counts as a mismatch."""
        table: EventTable = self.table
        call, end = self.invocation.items[operation], self.completion.items[operation]
        outcome = self.outcome(operation)
        has_returned: bool = outcome != INFO
        return make_operation(
            table.process.items[call],
            table.words.text((table.label.items[call] >> F_SHIFT) & WORD_MASK),
            table.frozen_value(table.key.items[call], freeze),
            table.frozen_value(table.value.items[call], freeze),
            table.frozen_value(table.value.items[end] if outcome == OK else NIL, freeze),
            "ok" if outcome == OK else "mismatch" if has_returned else "info",
            self.rank(call),
            self.rank(end) if has_returned else None,
            table.index.items[call],
            table.index.items[end] if end >= 0 else None,
            table.time.items[call] if is_timed else None,
            table.time.items[end] if is_timed and has_returned else None,
            table.revision.items[end]
            if has_returned and table.label.items[end] & HAS_REVISION != 0
            else None,
        )

    def outcome(self, operation: int) -> int:
        """Return `OK`, `FAIL` or `INFO`."""
        end = self.completion.items[operation]
        return INFO if end < 0 else self.table.label.items[end] & TYPE_MASK


class OperationColumns:
    """The operations that a model of registers, counters or strings constrains, in the order of their invocations.

    Attributes:
        form: `READ`, `WRITE`, `CAS`, `DIFFERS`, `ADD` or `APPEND`.
        call, ret: the order numbers of its events; `ret` is `NEVER` for an indeterminate operation.
        key: the number of its key in `keys`.
        a: the value that was read (-1 if the read constrains nothing), written, expected, added or appended. A
            register's values are numbered together with their key in `values`, a string is the number of its text, and
            a value read from a counter is offset by `COUNTER_ZERO`.
        b: the new value of a cas, else -1.
        origin: the operation's number in `Pairs`.
        initial: the initial value of each key.
    """

    form: Vector
    a: Vector
    b: Vector
    call: Vector
    ret: Vector
    key: Vector
    origin: Vector
    initial: Vector
    keys: Numbering
    values: Numbering
    _table: EventTable
    _object_kind: int
    _returned: int
    _amount_sum: int  # the sum of the absolute amounts, to rule out an overflow

    def __init__(self, table: EventTable, kind: int, returned: int) -> None:
        self.form, self.a, self.b, self.call = Vector(), Vector(), Vector(), Vector()
        self.ret, self.key, self.origin, self.initial = Vector(), Vector(), Vector(), Vector()
        self.keys, self.values = Numbering(), Numbering()
        self._table = table
        self._object_kind, self._returned = kind, returned
        self._amount_sum = 0

    def fill(self, pairs: Pairs, forms: Ints, initial: int, mismatches: int, is_nil_silent: bool) -> bool:
        """Add all operations; return False if one cannot be represented.

        `forms` maps the word of each f to its form, or to -1 if it is unsupported. `initial` is the code of the
        initial value. `mismatches` is one of the `_MISMATCH` modes. With `is_nil_silent`, a read of nil constrains
        nothing.
        """
        table: EventTable = self._table
        # A counter's columns do not distinguish nil from 0. If a read returned nil, that is only correct when the
        # counter starts as nil and only grows, so that it is never 0 after an update.
        reads_nil, only_grows = False, initial == NIL
        for operation in range(pairs.invocation.size):
            invoked_at, completed_at = pairs.invocation.items[operation], pairs.completion.items[operation]
            form = forms[(table.label.items[invoked_at] >> F_SHIFT) & WORD_MASK]
            outcome = pairs.outcome(operation)
            if form < 0 or (outcome == FAIL and table.value.items[completed_at] == OPAQUE):
                return False
            # A failed operation had no effect. Only a cas that failed on a mismatch says something about the state.
            if outcome == FAIL and (form != CAS or not self._is_mismatch(completed_at, mismatches)):
                continue
            key = self.keys.number(0, table.key.items[invoked_at])
            if key == self.initial.size:
                self.initial.append(self._state(key, initial))
            code = table.value.items[completed_at if form == READ and outcome == OK else invoked_at]
            a = b = -1
            if form == CAS:
                if table.length(code) != 2:
                    return False
                a, b = self._state(key, table.element(code, 0)), self._state(key, table.element(code, 1))
                if a < 0 or b < 0:
                    return False
                form = DIFFERS if outcome == FAIL else CAS
            elif form in (ADD, SUBTRACT):
                a = 1 if code == NIL else code >> 2
                self._amount_sum += abs(a)
                if (code != NIL and code & 3 != INTEGER) or self._amount_sum >= _AMOUNTS_MAX:
                    return False
                form, a = ADD, a if form == ADD else -a
                only_grows = only_grows and a > 0
                if (
                    self._returned != RETURNS_NOTHING
                    and outcome == OK
                    and table.value.items[completed_at] != NIL
                ):
                    result = self._state(key, table.value.items[completed_at])
                    if result < 0:
                        return False
                    b = result if self._returned == RETURNS_NEW else result + a
                    form, a = CAS, b - a
            # A write, delete or append, or a read whose result constrains the state.
            elif form != READ or (outcome == OK and not (is_nil_silent and code == NIL)):
                a = self._state(key, NIL if form == DELETE else code)
                if a < 0 or (self._object_kind == STRINGS and form != READ and code == NIL):
                    return False
                form = WRITE if form == DELETE else form
                reads_nil = reads_nil or code == NIL
            self.form.append(form)
            self.a.append(a)
            self.b.append(b)
            self.call.append(pairs.rank(invoked_at))
            self.ret.append(NEVER if outcome == INFO else pairs.rank(completed_at))
            self.key.append(key)
            self.origin.append(operation)
        if self._object_kind == COUNTERS and reads_nil and not only_grows:
            return False
        # All keys have the same initial value, so the first key shows whether that value is supported.
        return self.initial.size == 0 or self.initial.items[0] >= 0

    def _is_mismatch(self, place: int, mismatches: int) -> bool:
        """Whether the failed cas that completes at `place` found another value than it expected."""
        error = (self._table.label.items[place] >> ERROR_SHIFT) & WORD_MASK
        if error != NO_WORD:
            return mismatches != NO_MISMATCH and error == MISMATCH
        return mismatches == BARE_MISMATCH and self._table.value.items[place] & 3 == LIST

    def _state(self, key: int, code: int) -> int:
        """Return the number of the state that a value stands for, or -1 if it has none."""
        if self._object_kind == REGISTERS:
            return self.values.number(key, code) if is_scalar(code) else -1
        if self._object_kind == STRINGS:
            return EMPTY_TEXT if code == NIL else code >> 2 if code & 3 == TEXT else -1
        if code == NIL:
            return COUNTER_ZERO
        return COUNTER_ZERO + (code >> 2) if code & 3 == INTEGER and abs(code >> 2) < _AMOUNTS_MAX else -1


def operations_on(form: Ints, a: Ints, b: Ints, is_marked: Ints) -> Column:
    """Return the register operations that read, write or swap a value v for which ``is_marked[v]`` is set."""
    operations: Vector = Vector()
    for i in range(len(form)):
        if form[i] != DIFFERS and a[i] >= 0 and (is_marked[a[i]] or (form[i] == CAS and is_marked[b[i]])):
            operations.append(i)
    return operations.column()


def smaller_of_each(one: Ints, other: Ints, count: int) -> Column:
    """Return the minimum of each of the first `count` pairs."""
    out: Ints = full(count, 0)
    for n in range(count):
        out[n] = min(one[n], other[n])
    return column_of(out)


use_compiled(globals())
