"""Groups the statements of a log into transactions; see "Statements" in docs/history-rules.md.

Rules
    1. A statement belongs to the open transaction with its ID, or else to that of its connection. Any other stands
       alone. IDs count within a connection, unless no two connections begin or end the same one.
    2. A transaction has the outcome of its commit. Without one it has failed, unless it needs none: it lacks the
       begin that others have, or the log has no commits.
    3. A statement that failed, or changed no row, writes nothing.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.history import SCAN, History, HistoryError, Op, OpType, is_transaction
from splitbrain.checkers.history.assumptions import INVALID, Alternative, Assumption, assume_field
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.history.scans import as_scans
from splitbrain.checkers.history.synonyms import BEGIN, COMMIT, CONTROLS, ROLLBACK, STATEMENTS
from splitbrain.checkers.interpret.fields import FieldMapping, word
from splitbrain.checkers.interpret.fields.field_table import Columns
from splitbrain.checkers.interpret.fields.vocabulary import (
    leaf,
    may_hold_answers,
    outcome_of,
)
from splitbrain.checkers.interpret.records import field_of
from splitbrain.checkers.verdict.unchecked import RECORDER_ERROR

#: The value of a ``begin`` whose commit is logged only after it has ended, as by the recorder.
LATE_COMMIT = "commit-is-logged-late"
UNLOGGED_COMMITS = "unlogged_commits"  # in `NAMED_ASSUMPTIONS`
GROUPED_NOTE = "statements were grouped into transactions, each cited by its first and its last index"
CONNECTIONS = ("connection", "connection_id", "conn", "conn_id", "session", "session_id")
_ID_NAME = r"(?:txn|tx|trx|transaction|xact)_?(?:id|no|num|number)?|xid"
_COUNT_NAME = r"rows|row_?count|.*affected.*|deleted|updated"
_USUAL_NAMES = {
    **dict.fromkeys(("start", "start_transaction", "begin_transaction"), BEGIN),
    "abort": ROLLBACK,
    **dict.fromkeys(("select", "r"), "read"),
    **dict.fromkeys(("insert", "update", "upsert", "set", "w"), "write"),
}


class Tag(NamedTuple):
    """The fields of an event that only this module uses. `changed` says whether an update found a row."""

    connection: Hashable
    txn: Hashable
    changed: bool | None


def _usual_name(f: str) -> str:
    return _USUAL_NAMES.get(name := field_of(f), name)


def id_field(names: Collection[str], mapping: FieldMapping) -> str:
    """Return the name of the field with the ID of a transaction; "" if there is none."""
    return next(
        (name for name in names if re.fullmatch(_ID_NAME, leaf(name)) and name not in mapping.ignored), ""
    )


def may_have_statements(fs: Collection[str], names: Collection[str], mapping: FieldMapping) -> bool:
    """Whether operations with these names and extra fields may be the statements of transactions."""
    usual = set(map(_usual_name, fs))
    has_ends = not usual.isdisjoint((COMMIT, ROLLBACK)) or BEGIN in fs
    return not usual.isdisjoint(STATEMENTS) and (has_ends or bool(id_field(names, mapping)))


def tagged(
    lines: Sequence[Op], extras: Columns, clients: Sequence[Hashable], mapping: FieldMapping
) -> tuple[list[Op], Columns, list[Tag]] | None:
    """Return the events with the usual names, the other fields, and the tags; None if nothing is to be grouped.

    `clients` has the client of each record of a whole operation, whose process may change within a transaction.
    """
    columns = {name: column for name, column in extras.items() if name not in mapping.ignored}
    nothing = [None] * len(lines)
    ids = columns.pop(id_field(columns, mapping), nothing)
    connections = next((columns.pop(name) for name in CONNECTIONS if name in columns), nothing)
    events = [op if op.process == "nemesis" else _renamed(op) for op in lines]
    if any(op.key is not None for op in events):
        _scan_without_keys(events)
    tags = []
    for op, connection, txn, changed in zip(
        events, connections, ids, _take_counts(events, columns), strict=True
    ):
        client = clients[op.index] if clients else None if op.process == "" else op.process
        is_id = not (txn == "" or isinstance(txn, bool))
        tags.append(
            Tag(
                client if connection is None else hashable(connection),
                hashable(txn) if is_id else None,
                changed,
            )
        )
    if not any(op.f in CONTROLS for op in events):
        groups = [
            tag[:2]
            for op, tag in zip(events, tags, strict=True)
            if op.type != "invoke" and tag.txn is not None
        ]
        if len(set(groups)) == len(groups) or len({tag.txn for tag in tags}) == 1:
            return None
    if all(op.process == "" and tag.connection is not None for op, tag in zip(events, tags, strict=True)):
        numbers: dict[Hashable, int] = defaultdict(count().__next__)
        events = [replace(op, process=numbers[tag.connection]) for op, tag in zip(events, tags, strict=True)]
    return events, columns, tags


def _renamed(op: Op) -> Op:
    f = _usual_name(op.f)
    return (
        op
        if f == op.f
        else replace(
            op, f=f, value=None if (f, op.type) == ("read", "invoke") and op.key is not None else op.value
        )
    )


def _scan_without_keys(events: list[Op]) -> None:
    """Turn each read whose invocation has no key into a scan."""
    is_scan: dict[int | str, bool] = {}
    for at, op in enumerate(events):
        if op.type == "invoke" or op.process == "":
            is_scan[op.process] = op.f == "read" and op.key is None
        if is_scan.get(op.process):
            events[at] = replace(op, f=SCAN)


def _take_counts(events: Sequence[Op], columns: dict[str, Sequence[Any]]) -> list[bool | None]:
    """Remove the numbers of rows that updates of single keys have changed, and return whether each changed any."""
    changed: list[bool | None] = [None] * len(events)
    updates = [
        at for at, op in enumerate(events) if op.type == "ok" and STATEMENTS.get(op.f) in ("w", "delete")
    ]
    for name, column in list(columns.items()):
        is_named = bool(re.fullmatch(_COUNT_NAME, leaf(name)))
        counts = {at: column[at] for at in updates if column[at] is not None}
        has_both = {0, 1} == set(map(hashable, counts.values())) and any(
            n != events[at].value for at, n in counts.items()
        )
        if (is_named or (may_hold_answers(name) and has_both)) and all(n in (0, 1) for n in counts.values()):
            for at, number in counts.items():
                changed[at] = bool(number)
            columns[name] = [
                None if STATEMENTS.get(op.f) in ("w", "delete") else value
                for op, value in zip(events, column, strict=True)
            ]
    return changed


@dataclass(slots=True, eq=False)
class _Group:
    """The statements of a transaction with its begin and its end, or one operation that stands alone."""

    connection: Hashable
    txn: Hashable = None
    is_alone: bool = False
    calls: list[Call] = field(default_factory=list)


class Grouping:
    """The transactions of a history. `tags` are by the index of an event, and whether that is an invocation.

    Raises:
        HistoryError: a statement cannot be part of a transaction.
    """

    def __init__(self, history: History, tags: Mapping[tuple[int, bool], Tag]) -> None:
        self._history, self._tags = as_scans(history), tags
        self._calls = calls_of(self._history)
        if history.timed:  # a connection's statements with equal times are in the order of the file
            self._calls.sort(key=lambda call: (call.invoke.time_ns, call.invoke.index))
        self._fs = {call.f for call in self._calls}
        self._unfinished: Call | None = None

    def history(self) -> History:
        """Return the history with one operation for each transaction."""
        lines = self._history.lines
        places = {id(op): at for at, op in enumerate(lines)}
        events = {(at, True): op for at, op in enumerate(lines) if type(op.process) is not int}
        new_processes = count(1 + max(call.process for call in self._calls))
        busy_until: dict[int, int] = {}  # by process, a place
        processes: dict[Hashable, int] = {}
        for group in self._groups():
            first, last = group.calls[0], group.calls[-1]
            start, end = places[id(first.invoke)], max(places[id(call.complete)] for call in group.calls)
            process = processes.get(
                group.connection, first.process if first.process not in busy_until else None
            )
            if process is None or group.connection is None or busy_until.get(process, -1) > start:
                process = next(new_processes)
            processes.setdefault(group.connection, process)
            busy_until[process] = end
            invocation, completion = first.invoke, replace(last.complete, type=last.status)
            if not group.is_alone or self._tag(first).changed is not None:
                invocation, completion = self._events(group)
            events[start, False] = replace(invocation, process=process)
            events[end, True] = replace(completion, process=process, time_ns=lines[end].time_ns)
        grouped = self._history.with_lines([events[at] for at in sorted(events)])
        grouped.names_processes = any(connection is not None for connection in processes)
        if self._unfinished is not None:
            subject = f"the transaction without a commit or rollback at index {self._unfinished.invoke.index}"
            other = Alternative((assume_field(UNLOGGED_COMMITS),), meaning="if the log may lack its commit")
            grouped.assumptions += (
                Assumption(subject, INVALID, (other,), "add its rollback", "was taken to have failed"),
            )
        return grouped

    def _tag(self, call: Call) -> Tag:
        # A file may lack the invocation or the completion.
        first = self._tags.get((call.invoke.index, True)) or self._tags[call.complete.index, False]
        last = self._tags.get((call.complete.index, False), first)
        return Tag(first.connection, last.txn if first.txn is None else first.txn, last.changed)

    def _identified(self) -> Iterator[tuple[Call, Hashable, Hashable]]:
        """Yield each call with its connection, and its ID as rule 1 has it."""
        tags = list(map(self._tag, self._calls))
        users: dict[tuple[Hashable, bool], set[Hashable]] = defaultdict(set)
        for call, tag in zip(self._calls, tags, strict=True):
            if call.f in CONTROLS and tag.txn is not None:
                users[tag.txn, call.f == BEGIN].add(tag.connection)
        are_global = bool(users) and all(len(connections) == 1 for connections in users.values())
        is_zero_padding = COMMIT in self._fs and all(txn != 0 for txn, _ in users)
        for call, (connection, txn, _) in zip(self._calls, tags, strict=True):
            has_id = txn is not None and not (is_zero_padding and txn == 0)
            yield call, connection, (None if are_global else connection, txn) if has_id else None

    def _groups(self) -> list[_Group]:
        calls, groups = list(self._identified()), []
        #: Without any begin, as in Python's DB-API, these connections open a transaction with each first statement.
        implicit = {
            one for call, one, txn in calls if call.f in CONTROLS and txn is None and BEGIN not in self._fs
        }
        by_id: dict[Hashable, _Group] = {}
        by_connection: dict[Hashable, _Group] = {}
        for call, connection, txn in calls:
            is_end = call.f in (COMMIT, ROLLBACK)
            group = by_id.get(txn) or self._of_connection(
                call, connection, txn, by_connection.get(connection)
            )
            if group is None and is_end:  # such as a rollback after a commit that failed
                continue
            if group is None or call.f == BEGIN:
                is_alone = call.f != BEGIN and txn is None and connection not in implicit
                groups.append(group := _Group(connection, txn, is_alone))
            group.calls.append(call)
            if is_end:
                by_id.pop(group.txn, None)
                if by_connection.get(group.connection) is group:
                    del by_connection[group.connection]
            elif not group.is_alone:
                by_connection[group.connection] = group
                if group.txn is not None:
                    by_id[group.txn] = group
        return groups

    def _of_connection(
        self, call: Call, connection: Hashable, txn: Hashable, current: _Group | None
    ) -> _Group | None:
        """Return the connection's `current` transaction, if a statement without the ID of an open one belongs to it."""
        if call.f in CONTROLS and connection is None and txn is None:
            raise self._refusal(
                call, "has no connection or ID; give --field process=FIELD or --field txn=FIELD"
            )
        if current is None or connection is None:
            return None
        if current.txn is None or (txn is None and call.f in (COMMIT, ROLLBACK)):
            return current
        if txn is not None and current.calls[0].f == BEGIN and call.f not in (BEGIN, ROLLBACK):
            index = current.calls[0].invoke.index
            raise self._refusal(
                call, f"has another ID than the begin at index {index}; correct one, or end that transaction"
            )
        return None

    def _events(self, group: _Group) -> tuple[Op, Op]:
        outcome, error = self._outcome(group)
        statements = [call for call in group.calls if call.f not in CONTROLS]
        steps = [list(step) for call in statements for step in self._steps(call, outcome)]
        common: dict[str, Any] = {"f": "txn", "key": None, "value": steps}
        return (
            replace(group.calls[0].invoke, **common),
            replace(group.calls[-1].complete, **common, type=outcome, error=error),
        )

    def _outcome(self, group: _Group) -> tuple[OpType, str | None]:
        """Apply rule 2."""
        first, last = group.calls[0], group.calls[-1]
        errors = [call.complete.error for call in group.calls if call.complete.error]
        if own_errors := [error for error in errors if error.startswith(RECORDER_ERROR)]:
            return "info", own_errors[0]
        if last.f == ROLLBACK:
            if last.key not in (None, ""):
                raise self._refusal(
                    last, "names a savepoint; leave it out, with the statements that it undoes"
                )
            return "fail", errors[0] if errors else None
        if last.f == COMMIT:
            if (outcome := _outcome_of_commit(last)) is None:
                raise self._refusal(
                    last, f"returned {last.result!r:.40}; record its outcome as ok, fail or info instead"
                )
            return outcome, last.complete.error
        only_reads = all(STATEMENTS.get(call.f) in ("r", SCAN) for call in group.calls)
        needs_commit = first.f == BEGIN if BEGIN in self._fs else COMMIT in self._fs and not only_reads
        if group.is_alone or not needs_commit:
            outcomes = {call.status for call in group.calls}
            return outcomes.pop() if len(outcomes) == 1 else "info", errors[0] if errors else None
        if first.argument == LATE_COMMIT or UNLOGGED_COMMITS in self._history.ignored:
            return "info", None
        self._unfinished = self._unfinished or first
        return "fail", errors[0] if errors else None

    def _steps(self, call: Call, outcome: OpType) -> Sequence[Sequence[Any]]:
        """Apply rule 3. A failed transaction keeps all its writes, so that a read of one is explained."""
        from splitbrain.checkers.transactions.rows import steps_of_statement  # noqa: PLC0415 - few files need it

        if call.f not in STATEMENTS:
            if call.status == "ok" and call.key is None and is_transaction(call.result):
                return list(call.result)
            raise self._refusal(
                call,
                f"is no read, write, delete or scan of a transaction; rename it with --field f=FIELD:{call.f}=NAME, "
                "or name a model that takes it",
            )
        f, changed = STATEMENTS[call.f], self._tag(call).changed
        try:
            steps = steps_of_statement(call)
        except HistoryError as error:
            raise HistoryError(f"{self._history.where(call.invoke.index)}: {error}") from None
        if f == "delete" and changed is not None:
            return [(f, call.key, changed)]
        if (call.status, outcome) == ("info", "ok") and f not in ("r", SCAN):
            raise self._refusal(
                call, "has an unknown outcome, but its transaction committed; record it as ok or fail"
            )
        is_void = (
            call.status == "fail"
            or (call.status == "info" and f in ("r", SCAN))
            or (f == "w" and changed is False)
        )
        return () if is_void and outcome != "fail" else steps

    def _refusal(self, call: Call, problem: str) -> HistoryError:
        return HistoryError(f"{self._history.where(call.invoke.index)}: the {call.f} {problem}")


def _outcome_of_commit(commit: Call) -> OpType | None:
    """A response may report a failure, as PostgreSQL's ``ROLLBACK`` and an SQLSTATE do. None for other words."""
    result, text = commit.result, word(commit.result)
    if commit.status != "ok":
        return commit.status
    if result is False or outcome_of(result) == "fail" or re.fullmatch("roll.*|40001|40p01", text):
        return "fail"
    if outcome_of(result) == "info":
        return "info"
    return "ok" if not isinstance(result, str) or outcome_of(result) == "ok" or text in ("", COMMIT) else None
