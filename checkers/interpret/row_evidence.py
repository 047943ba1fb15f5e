"""What the writes and deletes in a log of statements show about the rows that they met.

    statement                        shows that the row   and so also counts as      but only with
    update x=2, which changed 1 row  was there            a scan that lists x
    delete x, which returned 1       was there            (its own step says so)
    update x=2, which changed 0      was absent           a read of null             --assume exact-counts
    delete x, which returned 0       was absent           (its own step says so)     --assume exact-counts
    delete a range, which changed 0  was absent           a scan that lists nothing  --assume exact-counts
    insert x=2, which changed 0      was there            a scan that lists x        --assume exact-counts
    insert x=2, which succeeded      was absent           a read of null             --assume unique-inserts

A count of 0 needs a declaration, because the statement may have had a condition that the log omits, as in optimistic
locking. Besides, MySQL does not count a row that already has the new value. No condition explains a count of 1.

A `Call` is an invocation with its completion, and a *step* is a statement as the checkers of transactions take it.
What cannot be checked becomes an `Assumption`, which ``--strict`` does not let pass.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Any, NamedTuple

from splitbrain.checkers.history import DELETE_RANGE, SCAN, OpType
from splitbrain.checkers.history.assumptions import (
    INVALID,
    Alternative,
    Assumption,
    assume_field,
    assume_option,
)
from splitbrain.checkers.history.calls import Call, hashable
from splitbrain.checkers.history.initial_rows import InitialRows
from splitbrain.checkers.history.synonyms import CONTROLS, STATEMENTS
from splitbrain.checkers.history.values import FALSE, TRUE, same, show
from splitbrain.checkers.interpret.fields.vocabulary import is_acknowledgment

INSERT, UPDATE = "insert", "update"
GIVE_INITIAL_ROWS = "give the rows that exist before the log with --initial"
#: The value of a ``begin`` whose commit is logged only after it has ended, as by the recorder.
LATE_COMMIT = "commit-is-logged-late"
#: The words of the declarations in `History.ignored`. If both of a pair are given, the first one holds.
EXACT_COUNTS, HIDDEN_CONDITIONS = "exact_counts", "hidden_conditions"
UNIQUE_INSERTS, REPLACING_INSERTS = "unique_inserts", "replacing_inserts"
_IF_EXACT = "if 0 rows means that the row was absent, or for an insert that it was there"
_IF_CONDITIONAL = (
    "if the log omits a condition, or a row that already has the value is not counted, as in MySQL"
)


class ZeroCounts(Assumption, frozen=True):
    """The assumption that counts of 0 have hidden causes. The judge drops it if its alternative passes too."""


class TrustedZeros(Assumption, frozen=True):
    """The assumption that counts of 0 are exact. It is the strictest reading, so a pass does not depend on it."""


class Statement(NamedTuple):
    """A statement in its transaction.

    Attributes:
        verb: its name in the log, such as ``insert``. The call has the usual name, ``write``.
        changed: whether it changed a row; None if the log does not say.
        is_bare_number: whether `changed` is only inferred from a number that the statement returned.
        outcome: that of its transaction.
        start, end: the positions of the first and the last event of its transaction.
    """

    call: Call
    verb: str
    changed: bool | None
    is_bare_number: bool
    outcome: OpType
    start: int
    end: int


def own_result(call: Call) -> Any:
    """Return the result of an update or a control; None if it did not succeed, or only repeats its argument."""
    if call.status != "ok" or same(call.result, call.argument):
        return None
    return call.result


def deletes_return_counts(calls: Sequence[Call]) -> bool:
    """Whether the results of deletes say if they found their rows.

    They do if they are 0 and 1, or false and true. A constant 0 or true may only acknowledge the delete. So may a
    constant 1, if operations that do not count rows return it too.
    """
    of_deletes = set()
    of_others = set()
    for call in calls:
        kind = STATEMENTS.get(call.f)
        if kind == "delete":
            of_deletes.add(hashable(own_result(call)))
        elif kind == "w" or call.f in CONTROLS:
            of_others.add(hashable(own_result(call)))
    of_deletes.discard(None)
    if of_deletes == {1}:
        return 1 not in of_others
    return of_deletes in ({0, 1}, {FALSE, TRUE})


class RowEvidence:
    """The writes and deletes of one log, by key. `initial` is from ``--initial``, and `declared` from ``--assume``."""

    def __init__(self, statements: Sequence[Statement], initial: Any, declared: Collection[str]) -> None:
        self._statements = statements
        self._declared = declared
        self._initial = initial
        self._initial_rows = InitialRows()
        if isinstance(initial, Mapping):
            self._initial_rows = InitialRows((str(key), value) for key, value in initial.items())

        # The statements that may have had an effect.
        self._writes: dict[Hashable, list[Statement]] = defaultdict(list)
        self._deletes: dict[Hashable, list[Statement]] = defaultdict(list)
        self._range_deletes: list[Statement] = []
        self._written: set[tuple[Hashable, Hashable]] = set()  # pairs of a key and a value
        key_types = set()
        for statement in statements:
            call = statement.call
            if call.key is not None:
                key_types.add(type(call.key))
            if statement.outcome == "fail" or call.status == "fail" or statement.changed is False:
                continue
            kind = STATEMENTS.get(call.f)
            if kind in ("w", "cas"):
                self._writes[hashable(call.key)].append(statement)
                self._written.add((hashable(call.key), hashable(call.argument)))
            elif kind == "delete":
                self._deletes[hashable(call.key)].append(statement)
            elif kind == DELETE_RANGE:
                self._range_deletes.append(statement)
        self._can_scan = key_types in ({int}, {str})  # other keys have no order

        #: The first statement whose count of rows could not be checked, with the remedy.
        self._unchecked_count: tuple[Statement, str] | None = None
        #: The statements whose count of 0 was left out, and the deletes whose count of 0 was taken as exact.
        self._doubted_zeros: list[Statement] = []
        self._trusted_zeros: list[Statement] = []

    def without_unknowable_count(self, statement: Statement) -> Statement:
        """Return the statement, without its count if it is a delete that found a row older than the log."""
        is_delete = STATEMENTS.get(statement.call.f) == "delete"
        if is_delete and statement.changed and self._is_older_than_log(statement):
            self._leave_unchecked(statement, GIVE_INITIAL_ROWS)
            return statement._replace(changed=None)
        return statement

    def _is_older_than_log(self, statement: Statement) -> bool:
        """Whether no initial rows are given, and nothing creates the statement's row in time."""
        writes = self._writes[hashable(statement.call.key)]
        may_be_created = any(write.verb != UPDATE and write.start <= statement.end for write in writes)
        return self._initial is None and not may_be_created

    def implied_steps(self, statement: Statement) -> list[list[Any]]:
        """Return the read that a write implies, if its transaction has committed."""
        if statement.outcome != "ok":
            return []
        if self.is_unique_insert(statement):
            return [["r", statement.call.key, None]]
        if statement.changed is None or statement.verb not in (INSERT, UPDATE):
            return []  # any other write may create its row as well as replace it
        if statement.changed:
            return self._read_of_present_row(statement) if statement.verb == UPDATE else []
        if not self._takes_zero_as_exact(statement):
            return []
        if statement.verb == INSERT:
            return self._read_of_present_row(statement)
        return [["r", statement.call.key, None]]

    def steps_of_counted_delete(self, delete: Statement, target: Any) -> list[list[Any]]:
        """Return the steps of a delete that has a count of rows. `target` is its key or its range."""
        if not delete.changed and not self._takes_zero_as_exact(delete):
            return []
        if STATEMENTS[delete.call.f] == "delete":  # the step says whether it found its key
            return [["delete", target, delete.changed]]
        if not delete.changed:
            return [[SCAN, target, []]]
        # No step can say how many rows it found.
        if delete.outcome == "ok" and "results" not in self._declared:
            self._leave_unchecked(delete, assume_option("results"))
        return [[DELETE_RANGE, target, None]]

    def is_unique_insert(self, statement: Statement) -> bool:
        """Whether this is an insert that has written its row, and the user declared that no row was there then."""
        if statement.verb != INSERT or UNIQUE_INSERTS not in self._declared:
            return False
        return statement.call.status == "ok" and statement.changed is not False

    def _takes_zero_as_exact(self, statement: Statement) -> bool:
        """Whether a statement that changed no row shows if its row was there. A guess is noted for `assumptions`."""
        if EXACT_COUNTS in self._declared or statement.outcome != "ok":
            return True
        if HIDDEN_CONDITIONS in self._declared:
            return False
        # A delete that states that it found nothing is believed, so a contradiction is a question, and never a pass.
        if STATEMENTS.get(statement.call.f) == "delete" and not statement.is_bare_number:
            self._trusted_zeros.append(statement)
            return True
        key = statement.call.key
        may_exist = self._initial_value(key) is not None or bool(self._writes[hashable(key)])
        is_range = STATEMENTS.get(statement.call.f) == DELETE_RANGE
        if may_exist or is_range or statement.verb == INSERT:  # else nothing can contradict it
            self._doubted_zeros.append(statement)
        return False

    def _read_of_present_row(self, statement: Statement) -> list[list[Any]]:
        key = statement.call.key
        writes = self._writes[hashable(key)]
        deletes = chain(self._deletes[hashable(key)], self._range_deletes)
        may_be_deleted = any(delete.start <= statement.end for delete in deletes)

        if not may_be_deleted:
            # A read that any value satisfies is costly to check, so it is left out where the row plainly exists.
            if self._initial_value(key) is not None:
                return []
            if any(write.outcome == "ok" and write.end < statement.start for write in writes):
                return []
        if self._is_older_than_log(statement):
            self._leave_unchecked(statement, GIVE_INITIAL_ROWS)
            return []

        if not self._can_scan or key == "":
            self._leave_unchecked(statement, "use only integers, or only texts, as keys")
            return []
        return [[SCAN, {"start": key, "last": key}, [key]]]

    def _initial_value(self, key: Any) -> Any:
        if isinstance(self._initial, Mapping):
            return self._initial_rows.of(key)
        return self._initial

    def _leave_unchecked(self, statement: Statement, remedy: str) -> None:
        if self._unchecked_count is None:
            self._unchecked_count = (statement, remedy)

    def assumptions(self) -> Iterator[Assumption]:
        """Yield what was left unchecked. Call this after `implied_steps`."""
        if self._unchecked_count is not None:
            statement, remedy = self._unchecked_count
            subject = f"the count of rows of the {statement.verb} at index {statement.call.invoke.index}"
            yield Assumption(subject, remedy=remedy)
        yield from self._assumptions_on_zeros()
        yield from self._assumptions_on_older_rows()
        if "results" not in self._declared:
            yield from self._assumptions_on_results()
        if "arguments" not in self._declared:
            yield from self._assumptions_on_controls()
        if UNIQUE_INSERTS not in self._declared and REPLACING_INSERTS not in self._declared:
            yield from self._assumptions_on_inserts()

    def _assumptions_on_zeros(self) -> Iterator[Assumption]:
        if self._doubted_zeros:
            exact = Alternative((assume_field(EXACT_COUNTS),), meaning=_IF_EXACT)
            yield ZeroCounts(
                _changed_no_row(self._doubted_zeros),
                alternatives=(exact,),
                remedy=f"{assume_option(HIDDEN_CONDITIONS)} ({_IF_CONDITIONAL})",
            )
        if self._trusted_zeros:
            yield TrustedZeros(
                _changed_no_row(self._trusted_zeros),
                INVALID,
                (Alternative((assume_field(HIDDEN_CONDITIONS),), meaning="if the log omits a condition"),),
                remedy=f"{assume_option(EXACT_COUNTS)} if the deletes have no condition",
                chosen="was taken to mean an absent row",
            )

    def _assumptions_on_older_rows(self) -> Iterator[Assumption]:
        """Yield an assumption if a transaction read a row that is older than the log, and did not commit."""
        # A committed reader of such a row is a violation, whose report asks for the initial rows.
        for statement in self._statements:
            call = statement.call
            has_read_row = STATEMENTS.get(call.f) == "r" and call.status == "ok" and call.result is not None
            if has_read_row and statement.outcome != "ok" and self._is_older_than_log(statement):
                if (hashable(call.key), hashable(call.result)) in self._written:
                    continue  # an update in the log has written that value
                subject = f"the {statement.verb} at index {call.invoke.index}, whose key no earlier statement inserts,"
                yield Assumption(subject, remedy=GIVE_INITIAL_ROWS)
                return

    def _assumptions_on_inserts(self) -> Iterator[Assumption]:
        insert = self._insert_of_existing_row()
        if insert is None:
            return
        key = show(hashable(insert.call.key), 40)
        subject = f"the insert at index {insert.call.invoke.index}, whose key {key} already had a row,"
        remedy = (
            f"{assume_option(UNIQUE_INSERTS)} if an insert must fail there, or {assume_option(REPLACING_INSERTS)} "
            "if it may replace the row"
        )
        yield Assumption(subject, remedy=remedy, chosen="was taken for an upsert")

    def _assumptions_on_results(self) -> Iterator[Assumption]:
        """Yield an assumption for each kind of update or control that returns something which no step holds."""
        results: dict[str, dict[Hashable, Call]] = defaultdict(dict)  # by verb, an example of each result
        for statement in self._statements:
            call = statement.call
            kind = STATEMENTS.get(call.f)
            if kind not in ("w", "delete", "append", DELETE_RANGE) and call.f not in CONTROLS:
                continue
            result = own_result(call)
            if result is None or statement.changed is not None or statement.outcome == "fail":
                continue
            if kind == "delete":  # its step holds false; but true may mean that it found its row
                is_understood = result is False or (result is not True and is_acknowledgment(result))
            else:  # a commit may answer with "COMMIT"
                is_understood = is_acknowledgment(result) or str(result).lower() == statement.verb
            if not is_understood:
                results[statement.verb].setdefault(hashable(result), call)

        for verb, examples in results.items():
            if verb in CONTROLS and examples.keys() == {0}:  # the usual code for success
                continue
            example = list(examples.values())[-1]
            shown = show(hashable(example.result), 30)
            subject = f"the result of each {verb} (such as {shown} at index {example.complete.index})"
            yield Assumption(subject, remedy=assume_option("results"), is_about_results=True)

    def _assumptions_on_controls(self) -> Iterator[Assumption]:
        """Yield an assumption for each kind of control that has a key or a value, such as an isolation level."""
        subjects: dict[tuple[str, str], str] = {}
        for statement in self._statements:
            call = statement.call
            if call.f not in CONTROLS:
                continue
            for part, cell in (("key", call.key), ("value", call.argument)):
                if cell and cell != LATE_COMMIT:  # 0 and "" only fill the field
                    example = f"such as {show(hashable(cell), 30)} at index {call.invoke.index}"
                    subjects.setdefault((part, call.f), f"the {part} of each {call.f} ({example})")
        for subject in subjects.values():
            yield Assumption(subject, remedy=assume_option("arguments"))

    def _insert_of_existing_row(self) -> Statement | None:
        """Return a committed insert that follows another write of its key, with no delete that could lie between."""
        for key, writes in self._writes.items():
            if all(write.verb != INSERT for write in writes):
                continue
            unused_deletes = sorted(
                (*self._deletes[key], *self._range_deletes), key=lambda delete: delete.end
            )
            committed = [write for write in writes if write.outcome == "ok"]
            committed.sort(key=lambda write: write.end)

            # `written_at` is where the transaction began that last wrote the row; -1 for an initial row.
            written_at = None
            if committed and self._initial_value(committed[0].call.key) is not None:
                written_at = -1
            for write in committed:
                if write.verb == INSERT and written_at is not None:
                    first = bisect_left(unused_deletes, written_at, key=lambda delete: delete.end)
                    for number in range(first, len(unused_deletes)):
                        if unused_deletes[number].start <= write.end:
                            del unused_deletes[number]  # one delete makes room for one insert
                            break
                    else:
                        return write
                if write.verb != UPDATE:  # an update may have found no row
                    written_at = write.start
        return None

    def surplus_inserts(self) -> list[Statement]:
        """Return the committed unique inserts of the first key that has too few deletes for them, in any order."""
        if UNIQUE_INSERTS not in self._declared:
            return []
        for key, writes in self._writes.items():
            inserts = [write for write in writes if write.outcome == "ok" and self.is_unique_insert(write)]
            if not inserts:
                continue
            # Each delete makes room for one insert, and so does a start without the row.
            room = len(self._deletes[key]) + len(self._range_deletes)
            if self._initial_value(inserts[0].call.key) is None:
                room += 1
            if len(inserts) > room:
                return inserts
        return []


def _changed_no_row(statements: Sequence[Statement]) -> str:
    """Name the counts of 0 of these statements, as the subject of an assumption."""
    first = statements[0]
    subject = f"the count of 0 rows of the {first.verb} at index {first.call.invoke.index}"
    if len(statements) > 1:
        return f"{subject} (and of {len(statements) - 1} more)"
    return subject
