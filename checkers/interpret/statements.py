"""Groups the statements of a log into transactions; see "Statements" in docs/history-rules.md.

    connection  statements                 result
    1           begin, write x=1, commit   the transaction [["w", "x", 1]], with the outcome of its commit
    2           begin, write y=2           the transaction [["w", "y", 2]], failed: it never committed
    3           read x, which returns 1    stays a read, and counts as a transaction of its own (autocommit)

An *event* (`Op`) is an invocation or a completion, and a `Call` is a pair of them. The name of an operation is its
``f``. Its outcome is ``ok``, ``fail``, or ``info`` (unknown). A *control* is a begin, a commit or a rollback. A *step*,
such as ``["w", "x", 1]``, is a statement as the checkers of transactions take it.

`STATEMENTS` maps the name of each kind of statement to that of its step, such as ``write`` to ``w``. The *recorder* is
splitbrain's own library for writing logs.

First, `checkers.interpret.statement_tags` takes the connection and the transaction ID out of the fields of each event.
The caller then orders the events, and `Grouping` replaces the calls of each transaction by one operation ``txn``.

Rules
    1. A statement belongs to the open transaction with its ID, or else to that of its connection. Any other stands
       alone; see `checkers.interpret.statement_groups`.
    2. A transaction has the outcome of its commit. Without one it has failed, unless it needs none: it lacks the
       begin that others have, or the log has no commits.
    3. A statement that failed, or changed no row, writes nothing. A count of rows also shows whether the row was
       there; see `checkers.interpret.row_evidence`.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Hashable, Mapping, Sequence
from itertools import chain, count
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import (
    DELETE_RANGE,
    SCAN,
    History,
    HistoryError,
    Op,
    OpType,
    collector_paused,
    is_transaction,
)
from splitbrain.checkers.history.assumptions import (
    INVALID,
    Alternative,
    Doubt,
    assume_field,
    assume_option,
)
from splitbrain.checkers.history.calls import Call, calls_of
from splitbrain.checkers.history.origin import NO_FACTS, RowWrite, StatementFacts
from splitbrain.checkers.history.scans import as_scans
from splitbrain.checkers.history.synonyms import BEGIN, COMMIT, CONTROLS, ROLLBACK, STATEMENTS
from splitbrain.checkers.interpret.names import word
from splitbrain.checkers.interpret.row_changes import Statement
from splitbrain.checkers.interpret.row_evidence import (
    LATE_COMMIT,
    RowEvidence,
    deletes_return_counts,
    own_result,
)
from splitbrain.checkers.interpret.row_locks import register_events
from splitbrain.checkers.interpret.statement_groups import Group, error_at, groups_of
from splitbrain.checkers.interpret.statement_tags import Tag, tagged
from splitbrain.checkers.interpret.words import outcome_of
from splitbrain.checkers.verdict.unchecked import RECORDER_ERROR

#: ``--assume unlogged-commits`` puts this word into `History.ignored`.
UNLOGGED_COMMITS = "unlogged_commits"
#: The word of the opposite declaration. If both are given, the first one holds.
UNLOGGED_ROLLBACKS = "unlogged_rollbacks"
GROUPED_NOTE = "statements were grouped into transactions, each cited by its first and its last index"
_QUERIES = ("r", SCAN)  # the kinds of statements that only read


@collector_paused()
def with_transactions(history: History) -> History:
    """Return the history with its statements grouped into transactions; itself if it has none.

    Raises:
        HistoryError: a statement cannot be part of a transaction.
    """
    parts = None if history.origin.ungrouped is not None else tagged(history)
    if parts is None:
        return history
    grouping = Grouping(history.with_lines(parts[0]), parts[1])
    grouped = grouping.history()
    grouped.origin = dataclasses.replace(
        history.origin,
        ungrouped=history,
        has_statements="txn" in grouped.client_fs(),
        statement_facts=grouping.facts,
    )
    return grouped


class _Processes:
    """Gives each transaction a process. A connection keeps one, which no other connection has."""

    def __init__(self, first_unused: int) -> None:
        self.of_connection: dict[Hashable, int] = {}
        self._unused = count(first_unused)
        # For each process, the position at which its latest transaction ends.
        self._busy_until: dict[int, int] = {}

    def assign(self, group: Group, start: int, end: int) -> int:
        """Return the process for a transaction with these first and last positions."""
        process = self.of_connection.get(group.connection)
        recorded = group.calls[0].process
        if process is None and recorded not in self._busy_until:  # that of its first call is still free
            process = recorded
        if process is None or group.connection is None:
            process = next(self._unused)
        elif self._busy_until.get(process, -1) > start:  # a process performs only one operation at a time
            process = next(self._unused)
        self.of_connection.setdefault(group.connection, process)
        self._busy_until[process] = end
        return process


class Grouping:
    """Finds the transactions of a history of statements; `history` returns the result.

    Args:
        history: the events from `tagged`, in order.
        tags: the tag of each event, by the pair (its index, whether it is an invocation).

    Raises:
        HistoryError: a statement cannot be part of a transaction.
    """

    def __init__(self, history: History, tags: Mapping[tuple[int, bool], Tag]) -> None:
        self._history = as_scans(history)  # synonyms such as "mget" become "scan"
        self._tags = tags
        self._calls = calls_of(self._history)
        if history.timed:  # the times order the events; equal times keep the order of the file
            self._calls.sort(key=lambda call: (call.invoke.time_ns, call.invoke.index))
        #: The names of all operations in the log.
        self._fs = {call.f for call in self._calls}
        #: The first call of the first transaction that was taken as failed only because it has no end.
        self._unfinished: Call | None = None
        self._deletes_return_counts = deletes_return_counts(self._calls, history.ignored)
        self.facts = NO_FACTS

    def history(self) -> History:
        """Return the history with one operation for each transaction, from its first event to its last."""
        lines = self._history.lines  # the events
        positions = {id(op): position for position, op in enumerate(lines)}
        # The new events, by (position, whether it is a completion). Those of non-clients, such as the nemesis, stay.
        events = {(position, True): op for position, op in enumerate(lines) if type(op.process) is not int}
        processes = _Processes(first_unused=1 + max(call.process for call in self._calls))

        groups = groups_of(self._history, self._calls, list(map(self._tag, self._calls)))
        statements_by_group = [self._statements(group, positions) for group in groups]
        all_statements = list(chain.from_iterable(statements_by_group))
        evidence = RowEvidence(all_statements, self._history)
        has_transactions = False

        for group, recorded in zip(groups, statements_by_group, strict=True):
            statements = [evidence.without_unknowable_count(statement) for statement in recorded]
            first, last = group.calls[0], group.calls[-1]
            start, end = statements[0].start, statements[0].end
            process = processes.assign(group, start, end)

            # A statement that stands alone stays as it is, unless it shows whether its row was there.
            shows_row = statements[0].changed is not None or evidence.is_unique_insert(statements[0])
            if group.is_alone and not shows_row:
                invocation = first.invoke
                completion = replace(last.complete, type=last.status)
            else:
                invocation, completion = self._txn_events(group, statements, evidence)
                has_transactions = True
            events[start, False] = replace(invocation, process=process)
            events[end, True] = replace(completion, process=process, time_ns=lines[end].time_ns)

        grouped = self._history.with_lines([events[key] for key in sorted(events)])
        # Without any connection, the processes are made up, and do not say which client sent what.
        grouped.names_processes = any(connection is not None for connection in processes.of_connection)

        def located(writes: Sequence[Statement]) -> list[RowWrite]:
            return [RowWrite(events[one.end, True].index, one.call.key, one.call.argument) for one in writes]

        self.facts = StatementFacts(
            surplus_inserts=located(evidence.surplus_inserts()),
            unseparated_inserts=located(evidence.unseparated_inserts()),
            suspect_inserts=located(evidence.suspect_inserts()),
            uncertain_updates=located(evidence.uncertain_updates),
            locked_rows=register_events(statements_by_group, evidence.uncertain_updates),
        )
        grouped.assumptions += tuple(evidence.assumptions(has_transactions=has_transactions))
        if self._unfinished is not None:
            grouped.assumptions += (_assumption_on_unfinished(self._unfinished),)
        return grouped

    def _tag(self, call: Call) -> Tag:
        """Return one tag for a call, from those of its invocation and its completion. A file may lack either."""
        first = self._tags.get((call.invoke.index, True))  # True selects an invocation
        if first is None:
            first = self._tags[call.complete.index, False]
        last = self._tags.get((call.complete.index, False), first)
        txn = last.txn if first.txn is None else first.txn
        return Tag(first.connection, txn, last.changed, first.verb)

    def _statements(self, group: Group, positions: Mapping[int, int]) -> list[Statement]:
        """Describe each call of a transaction. `positions` has the position of each event, by its identity."""
        outcome, _error = self._outcome(group)
        start = positions[id(group.calls[0].invoke)]
        end = max(positions[id(call.complete)] for call in group.calls)
        statements = []
        for call in group.calls:
            tag = self._tag(call)
            changed = tag.changed
            if changed is None and STATEMENTS.get(call.f) == "delete":
                result = own_result(call)
                if call.status == "ok" and call.result is False:
                    changed = False
                elif self._deletes_return_counts and result is not None:
                    changed = bool(result)
            invoked, answered = positions[id(call.invoke)], positions[id(call.complete)]
            statements.append(Statement(call, tag.verb, changed, outcome, start, end, invoked, answered))
        return statements

    def _txn_events(
        self, group: Group, statements: Sequence[Statement], evidence: RowEvidence
    ) -> tuple[Op, Op]:
        """Return the invocation and the completion of the ``txn`` that replaces the calls of a transaction."""
        outcome, error = self._outcome(group)
        steps = []
        for statement in statements:
            if statement.call.f not in CONTROLS:
                steps += evidence.implied_steps(statement)
                steps += map(list, self._steps(statement, evidence))
        first, last = group.calls[0], group.calls[-1]
        invocation = replace(first.invoke, f="txn", key=None, value=steps)
        completion = replace(last.complete, f="txn", key=None, value=steps, type=outcome, error=error)
        return invocation, completion

    def _outcome(self, group: Group) -> tuple[OpType, str | None]:
        """Return whether a transaction committed (``ok``, ``fail`` or ``info``), and its error (rule 2)."""
        first, last = group.calls[0], group.calls[-1]
        errors = [call.complete.error for call in group.calls if call.complete.error]
        first_error = errors[0] if errors else None
        for error in errors:
            # If the recorder itself failed, its log does not show what happened.
            if error.startswith(RECORDER_ERROR):
                return "info", error

        if last.f == ROLLBACK:
            if last.key not in (None, ""):
                raise error_at(
                    self._history, last, "names a savepoint; leave it out, with the statements that it undoes"
                )
            return "fail", first_error
        if last.f == COMMIT:
            outcome = outcome_of_commit(last)
            if outcome is None:
                raise error_at(
                    self._history,
                    last,
                    f"returned {last.result!r:.40}; record its outcome as ok, fail or info instead",
                )
            return outcome, last.complete.error

        # The transaction has no end. Does it need one?
        if group.is_alone:
            needs_commit = False
        elif BEGIN in self._fs:  # the log marks where its transactions begin
            needs_commit = first.f == BEGIN
        elif COMMIT in self._fs:  # as in DB-API, where readers often never commit
            only_reads = all(STATEMENTS.get(call.f) in _QUERIES for call in group.calls)
            needs_commit = not only_reads
        else:  # the log has only IDs
            needs_commit = False

        if not needs_commit:
            # It has the outcome of its statements. If those differ, the outcome is unknown.
            outcomes = {call.status for call in group.calls}
            if len(outcomes) == 1:
                return outcomes.pop(), first_error
            return "info", first_error
        # Its commit may be missing from the log, if the begin says so or the user gave --assume unlogged-commits.
        if first.argument == LATE_COMMIT or UNLOGGED_COMMITS in self._history.ignored:
            return "info", None
        if self._unfinished is None and UNLOGGED_ROLLBACKS not in self._history.ignored:
            self._unfinished = first
        return "fail", first_error

    def _steps(self, statement: Statement, evidence: RowEvidence) -> Sequence[Sequence[Any]]:
        """Return the steps of one statement; none if it had no effect (rule 3)."""
        from splitbrain.checkers.transactions.rows import steps_of_statement  # noqa: PLC0415 - few files need it

        call, changed, outcome = statement.call, statement.changed, statement.outcome
        if call.f not in STATEMENTS:
            has_steps = call.status == "ok" and call.key is None and is_transaction(call.result)
            if has_steps:  # its result is already a list of steps
                return list(call.result)
            origin = self._history.origin
            renaming = (
                f"{origin.renaming(call.f, 'select_for_update')} if it reads a row and locks it, or "
                f"{origin.renaming(call.f, 'write')} if it changes a row"
            )
            raise error_at(
                self._history,
                call,
                f"is no read, write, delete or scan of a transaction; name a model that takes it, or rename it: "
                f"{renaming}. An aggregate such as COUNT(*) cannot be checked; record its rows as a scan",
            )
        kind = STATEMENTS[call.f]
        try:
            steps = steps_of_statement(call)
        except HistoryError as error:
            raise HistoryError(f"{self._history.where(call.invoke.index)}: {error}") from None

        if kind in ("delete", DELETE_RANGE) and changed is not None:
            return evidence.steps_of_counted_delete(statement, target=steps[0][1])
        if outcome == "fail":  # a failed transaction keeps all its writes, so that a read of one is explained
            if kind == "cas" and call.status != "ok":  # it has not read the value that it expects
                return steps[1:]
            return steps
        if call.status == "fail":
            return ()
        if call.status == "info":
            if kind in _QUERIES:  # it has no result to check
                return ()
            if outcome == "ok":
                raise error_at(
                    self._history,
                    call,
                    "has an unknown outcome, but its transaction committed; record it as ok or fail",
                )
        if kind == "w" and changed is False:
            return ()
        return steps


def _assumption_on_unfinished(first: Call) -> Doubt:
    """Return the guess that a transaction without an end has failed. A violation is checked again without it."""
    subject = f"the transaction without a commit or rollback at index {first.invoke.index}"
    other = Alternative((assume_field(UNLOGGED_COMMITS),), meaning="if the log may lack its commit")
    remedy = f"give {assume_option(UNLOGGED_ROLLBACKS)} if it never committed"
    return Doubt(subject, INVALID, (other,), remedy, "was taken to have failed", topic=UNLOGGED_COMMITS)


def outcome_of_commit(commit: Call) -> OpType | None:
    """Return the outcome of a commit, which its result may overrule; None if that is an unfamiliar text."""
    if commit.status != "ok":
        return commit.status
    result = commit.result
    text = word(result)  # in a plain spelling: "rolled_back" for "Rolled-Back"
    stated_outcome = outcome_of(result)  # such as "info" for "Timed-Out"; None for an unfamiliar result
    if result is False or stated_outcome == "fail":
        return "fail"
    # PostgreSQL may answer with ROLLBACK, or with the SQLSTATE of a serialization failure or a deadlock.
    if re.fullmatch("roll.*|40001|40p01", text):
        return "fail"
    if stated_outcome == "info":
        return "info"
    if not isinstance(result, str):  # such as null or true
        return "ok"
    if stated_outcome == "ok" or text in ("", COMMIT):
        return "ok"
    return None
