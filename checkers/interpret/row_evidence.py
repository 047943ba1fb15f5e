"""What the writes and deletes in a log of statements show about the rows that they met.

    statement                        shows that the row   and so also counts as      but only with
    update x=2, which changed 1 row  was there            a scan that lists x
    delete x, which returned 1       was there            (its own step says so)
    update x=2, which changed 0      was absent           a read of null             --assume exact-counts
    delete x, which returned 0       was absent           (its own step says so)     --assume exact-counts
    delete a range, which changed 0  was absent           a scan that lists nothing  --assume exact-counts
    insert x=2, which changed 0      was there            a scan that lists x        --assume exact-counts
    insert x=2, which succeeded      was absent           a read of null             --assume unique-inserts

A count of 0 may have another cause: the statement may have had a condition that the log omits, as in optimistic
locking. Besides, MySQL does not count a row that already has the new value. No condition explains a count of 1.
But in some stores an update creates a missing row, and an insert replaces one. Without the declaration, each of these
becomes a `Doubt`, so that the judge tries it on a pass.

The checkers take a row whose value is null for absent, and an update without a count for a write. So a row that may
hold null is not required to be there, and one that such an update may have missed is not required to be absent.

A `Call` is an invocation with its completion, and a *step* is a statement as the checkers of transactions take it.
What the log has too little data to check becomes an `Assumption`, which ``--strict`` does not let pass.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Sequence
from math import inf
from typing import Any

from splitbrain.checkers.history import DELETE_RANGE, SCAN, History
from splitbrain.checkers.history.assumptions import (
    VALID,
    Alternative,
    Assumption,
    Doubt,
    assume_field,
    assume_option,
)
from splitbrain.checkers.history.calls import Call, hashable
from splitbrain.checkers.history.synonyms import CONTROLS, STATEMENTS
from splitbrain.checkers.history.values import FALSE, TRUE, same, show
from splitbrain.checkers.interpret.row_changes import INSERT, UPDATE, RowChanges, Statement
from splitbrain.checkers.interpret.words import is_acknowledgment

RECORD_COUNTS = "record the count of rows of each update, in a field such as rows_affected"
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


def own_result(call: Call) -> Any:
    """Return the result of an update or a control; None if it did not succeed, or only repeats its argument."""
    if call.status != "ok" or same(call.result, call.argument):
        return None
    return call.result


def deletes_return_counts(calls: Sequence[Call], declared: Collection[str]) -> bool:
    """Whether the results of deletes say if they found their rows.

    They do if they are 0 and 1, or false and true. A constant true only acknowledges the delete. So may a constant
    0, unless counts are declared exact, and a constant 1, if operations that do not count rows return it too.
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
    if of_deletes == {0}:
        return EXACT_COUNTS in declared
    if of_deletes == {1}:
        return 1 not in of_others
    return of_deletes in ({0, 1}, {FALSE, TRUE})


class RowEvidence:
    """The writes and deletes of one log, by key."""

    def __init__(self, statements: Sequence[Statement], history: History) -> None:
        self._statements = statements
        self._upsert_remedy = f"{history.origin.renaming(UPDATE, 'upsert')} if an update may create its row"
        self._declared = declared = history.ignored  # from --assume
        self._changes = RowChanges(statements, history.initial)
        self._duplicates = list(self._changes.duplicate_inserts())

        #: The updates without a count of rows that may have found no row.
        self.uncertain_updates: list[Statement] = []
        # Where the first transaction with such an update starts, by key. Under None, that of all keys.
        self._uncertain_since: dict[Hashable, int] = {}
        for statement in statements:
            if statement.verb != UPDATE or statement.changed is not None:
                continue
            if "fail" in (statement.outcome, statement.call.status) or self._changes.surely_exists(statement):
                continue
            self.uncertain_updates.append(statement)
            for key in (statement.key, None):
                self._uncertain_since[key] = min(
                    statement.start, self._uncertain_since.get(key, statement.start)
                )

        missed = [
            one for one in statements if one.verb == UPDATE and one.changed is False and one.outcome == "ok"
        ]
        is_declared = EXACT_COUNTS in declared or HIDDEN_CONDITIONS in declared
        self._updates_need_rows = is_declared or any(map(self._changes.is_surely_absent, missed))

        #: For each remedy, the first thing that could not be checked without it.
        self._unchecked: dict[str, str] = {}
        #: For each topic, the first doubt that a statement has raised.
        self._doubts: dict[str, Doubt] = {}

    def without_unknowable_count(self, statement: Statement) -> Statement:
        """Return the statement, without its count if it is a delete whose row the checkers may not know."""
        is_delete = STATEMENTS.get(statement.call.f) == "delete"
        if is_delete and statement.changed and not self._can_require_row(statement):
            return statement._replace(changed=None)
        return statement

    def _can_require_row(self, statement: Statement) -> bool:
        """Whether the checkers know every row that the statement may have found. If not, that is noted."""
        if self._changes.may_be_older_than_log(statement):
            other = f"{self._upsert_remedy}, or " if statement.verb == UPDATE else ""
            self._leave_unchecked(statement, other + GIVE_INITIAL_ROWS)
            return False
        if self._changes.may_hold_null(statement):
            if not self._changes.surely_exists(statement):
                self._leave_unchecked(statement, "record another value in place of a null that a row holds")
            return False
        return True

    def _can_require_absence(self, statement: Statement) -> bool:
        """Whether no update that may have found no row precedes the statement. If one does, that is noted."""
        is_range = STATEMENTS.get(statement.call.f) == DELETE_RANGE
        if self._uncertain_since.get(None if is_range else statement.key, inf) > statement.end:
            return True
        if statement.verb == INSERT:
            subject = f"whether the insert at index {statement.call.invoke.index} met a row"
            self._unchecked.setdefault(RECORD_COUNTS, subject)
        else:
            self._leave_unchecked(statement, RECORD_COUNTS)
        return False

    def implied_steps(self, statement: Statement) -> list[list[Any]]:
        """Return the read that a write implies, if its transaction has committed."""
        if statement.outcome != "ok":
            return []
        if self.is_unique_insert(statement):
            return self._read_of_absent_row(statement)
        if statement.changed is None or statement.verb not in (INSERT, UPDATE):
            return []  # any other write may create its row as well as replace it
        if statement.changed:
            return self._read_of_present_row(statement) if statement.verb == UPDATE else []
        if not self._takes_zero_as_exact(statement):
            return []
        if statement.verb == INSERT:
            return self._read_of_present_row(statement)
        return self._read_of_absent_row(statement)

    def steps_of_counted_delete(self, delete: Statement, target: Any) -> list[list[Any]]:
        """Return the steps of a delete that has a count of rows. `target` is its key or its range."""
        if not delete.changed:
            if not self._takes_zero_as_exact(delete):
                return []
            if delete.outcome == "ok" and not self._can_require_absence(delete):
                return []
        if STATEMENTS[delete.call.f] == "delete":  # the step says whether it found its key
            return [["delete", target, delete.changed]]
        if not delete.changed:
            return [[SCAN, target, []]]
        # No step can say how many rows it found.
        if delete.outcome == "ok" and "results" not in self._declared:
            self._doubt(delete, "ranges", f"declare it irrelevant with {assume_option('results')}")
        return [[DELETE_RANGE, target, None]]

    def is_unique_insert(self, statement: Statement) -> bool:
        """Whether this is an insert that has written its row, and the user declared that no row was there then."""
        if statement.verb != INSERT or UNIQUE_INSERTS not in self._declared:
            return False
        return statement.call.status == "ok" and statement.changed is not False

    def _takes_zero_as_exact(self, statement: Statement) -> bool:
        """Whether a statement that changed no row shows if its row was there. If undeclared, that is a doubt."""
        if EXACT_COUNTS in self._declared or statement.outcome != "ok":
            return True
        if HIDDEN_CONDITIONS in self._declared:
            return False
        may_exist = self._changes.has_initial_row(statement.call.key) or statement.key in self._changes.writes
        is_range = STATEMENTS.get(statement.call.f) == DELETE_RANGE
        if may_exist or is_range or statement.verb == INSERT:  # else nothing can contradict it
            remedy = f"{assume_option(HIDDEN_CONDITIONS)} ({_IF_CONDITIONAL})"
            self._doubt(
                statement, "zeros", remedy, Alternative((assume_field(EXACT_COUNTS),), meaning=_IF_EXACT)
            )
        return False

    def _read_of_absent_row(self, statement: Statement) -> list[list[Any]]:
        if not self._can_require_absence(statement):
            return []
        return [["r", statement.call.key, None]]

    def _read_of_present_row(self, statement: Statement) -> list[list[Any]]:
        key = statement.call.key
        changes = self._changes
        # A read that any value satisfies is costly to check, so it is left out where the row plainly exists.
        is_created = changes.has_initial_row(key) or changes.creator_before(statement) is not None
        if is_created and not changes.may_be_deleted(statement.key, 0, statement.end):
            return []
        if not self._can_require_row(statement):
            return []
        if statement.verb == UPDATE and not self._updates_need_rows:
            exact = Alternative((assume_field(EXACT_COUNTS),), meaning="if an update creates no row")
            self._doubt(statement, "updates", self._upsert_remedy, exact)
            return []

        if not changes.has_ordered_keys or key == "":
            self._leave_unchecked(statement, "use only integers, or only texts, as keys")
            return []
        return [[SCAN, {"start": key, "last": key}, [key]]]

    def _leave_unchecked(self, statement: Statement, remedy: str) -> None:
        subject = f"the count of rows of the {statement.verb} at index {statement.call.invoke.index}"
        self._unchecked.setdefault(remedy, subject)

    def _doubt(self, statement: Statement, topic: str, remedy: str, *stricter: Alternative) -> None:
        count = "rows" if statement.changed else "0 rows"
        subject = f"the count of {count} of the {statement.verb} at index {statement.call.invoke.index}"
        self._doubts.setdefault(
            topic, Doubt(subject, VALID, stricter, remedy, "was not checked", topic=topic)
        )

    def assumptions(self, *, has_transactions: bool) -> Iterator[Assumption]:
        """Yield what was left unchecked. Call this after `implied_steps`."""
        for remedy, subject in self._unchecked.items():
            yield Assumption(subject, remedy=remedy)
        yield from self._doubts.values()
        # Without transactions, a model checks the history, and itself names the results that it leaves out.
        if has_transactions and "results" not in self._declared:
            yield from self._assumptions_on_results()
        if "arguments" not in self._declared:
            yield from self._assumptions_on_controls()
        if self._duplicates and {UNIQUE_INSERTS, REPLACING_INSERTS}.isdisjoint(self._declared):
            yield _doubt_on_insert(self._duplicates[0].insert)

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
            # The step of a delete holds false, and a commit may answer with "COMMIT".
            is_understood = (
                is_acknowledgment(result)
                or (kind == "delete" and result is False)
                or str(result).lower() == statement.verb
            )
            if not is_understood:
                results[statement.verb].setdefault(hashable(result), call)

        for verb, examples in results.items():
            if verb in CONTROLS and examples.keys() == {0}:  # the usual code for success
                continue
            example = list(examples.values())[-1]
            shown = show(hashable(example.result), 30)
            subject = f"the result of each {verb} (such as {shown} at index {example.complete.index})"
            remedy = f"declare it irrelevant with {assume_option('results')}"
            stricter = []
            if STATEMENTS.get(example.f) == "delete" and examples.keys() == {0}:
                stricter.append(Alternative((assume_field(EXACT_COUNTS),), meaning=_IF_EXACT))
            yield Doubt(
                subject, VALID, tuple(stricter), remedy, "was not checked", topic=f"results of {verb}"
            )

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

    def surplus_inserts(self) -> list[Statement]:
        """Return the committed unique inserts of a key that has too few deletes for them, in any order."""
        if UNIQUE_INSERTS not in self._declared:
            return []
        return self._changes.surplus_inserts()

    def suspect_inserts(self) -> list[Statement]:
        """Return the committed unique inserts that meet a row, if transactions commit in the order of their ends."""
        if UNIQUE_INSERTS not in self._declared:
            return []
        return [duplicate.insert for duplicate in self._duplicates]

    def unseparated_inserts(self) -> list[Statement]:
        """Return a committed unique insert, after the write before it, if real time puts no delete between them."""
        if UNIQUE_INSERTS not in self._declared:
            return []
        for previous, insert, is_proven in self._duplicates:
            if is_proven:
                return [insert] if previous is None else [previous, insert]
        return []


def _doubt_on_insert(insert: Statement) -> Doubt:
    return Doubt(
        f"the insert at index {insert.call.invoke.index} of the key {show(insert.key, 40)} that already had a row",
        VALID,
        (Alternative((assume_field(UNIQUE_INSERTS),), meaning="if an insert must fail there"),),
        f"{assume_option(REPLACING_INSERTS)} if it may replace the row",
        "was taken for an upsert",
        topic=UNIQUE_INSERTS,
    )
