"""Measures how much a pass shows: counts the reads that saw a write, and warns if none could have failed.

The history is valid, so a result other than the initial state comes from a recorded update. A read of the initial state
could still have failed if it began after an update of its key had completed, as after a put and a delete.

In transactions, the first 1,000 reads are counted. There is no count if the initial state is a filled collection or is
not known, as for a user's model. A pass is also weak if every session has only one operation under ``causal``,
``sequential`` or ``session``.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Any

from msgspec import structs

from splitbrain.checkers.compiled.arrays import count_of, first_of_each, indexes_of, take
from splitbrain.checkers.compiled.events import ENCODED, LIST
from splitbrain.checkers.history import SCAN, WRITES, History, HistoryError, Op, is_transaction, step_name
from splitbrain.checkers.history.calls import calls_of, hashable
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.scans import has_integer_keys, listed_items, parse_scan
from splitbrain.checkers.history.synonyms import REMOVALS, TAKES
from splitbrain.checkers.history.values import same
from splitbrain.checkers.judge.judgement import OBSERVERS, Judgement
from splitbrain.checkers.models import MODELS
from splitbrain.checkers.models.registers import LENIENT_MODELS
from splitbrain.checkers.models.validation import UserModel
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.strength import ReadCounts

NO_READ_COULD_FAIL = (
    "weak pass: no read could have failed, because none saw a recorded write or had to see one; check that updates "
    "succeed, and that clients then read the same keys"
)
NO_SESSION_ORDER = (
    "weak pass: every session has only one operation, so there was no order to check; give the operations of a client "
    "the same process, or the same client= in a recorder"
)
#: The checkers whose objects start empty, or at the history's initial value.
_COUNTED_CHECKERS = frozenset({
    "list-append", "rw-register", "set", "set-full", "counter", "eventual-set", "eventual-counter", "queue",
    "total-queue", "session", "causal", "causal-reverse", "eventual-register",
})  # fmt: skip
#: The checkers that do not look at the results of reads.
_BLIND_CHECKERS = frozenset({"answered", "revisions"})
_SESSION_CHECKS = frozenset({"causal", "sequential", "session"})
#: Decoding all transactions of a long history would take longer than checking them.
_TRANSACTION_READS_MAX = 1_000


def with_strength(judged: Judgement, history: History) -> Judgement:
    """Add the counts of reads, and any warnings, to the first verdict of a pass."""
    first, *others = judged.verdicts
    if first.checker in _BLIND_CHECKERS:
        return judged
    history = judged.history or history
    has_transactions = _has_transactions(history)
    counts = _count_steps(history) if has_transactions else _count_reads(history, first.model)
    warnings = []
    if any(map(_is_about_sessions, judged.verdicts)) and _has_only_single_operations(history):
        warnings.append(NO_SESSION_ORDER)
    elif first.checker == "bank":
        from splitbrain.checkers.workloads import bank  # noqa: PLC0415 - only for banks

        if bank.has_constant_reads(
            call for call in calls_of(history) if (call.f, call.status) == ("read", "ok")
        ):
            warnings.append(f"weak pass: {bank.NO_MONEY_MOVED}")
    elif counts.total and not counts.saw_write and _is_unconstrained(history, first):
        warnings.append(NO_READ_COULD_FAIL)
    is_built_in = first.model in MODELS and not isinstance(judged.model, UserModel)
    knows_initial_state = (is_built_in or first.checker in _COUNTED_CHECKERS) and (
        has_transactions or not (history.initial and isinstance(history.initial, list | tuple | dict))
    )
    reads = counts if counts.total and knows_initial_state else None
    return replace(judged, verdicts=[replace(first, reads=reads, warnings=tuple(warnings)), *others])


def _client_events(history: History) -> Iterator[Op]:
    """Yield the events of clients lazily; iterating over columns would decode all of them first."""
    return (op for op in map(history.lines.__getitem__, range(len(history))) if type(op.process) is int)


def _has_transactions(history: History) -> bool:
    return any(is_transaction(op.value) for op in history.samples if isinstance(op.value, list | tuple))


def _is_about_sessions(verdict: Verdict) -> bool:
    return not _SESSION_CHECKS.isdisjoint((verdict.checker, verdict.model))


def _has_only_single_operations(history: History) -> bool:
    sessions = set()
    for op in _client_events(history):
        if op.type == "invoke":
            if op.process in sessions:
                return False
            sessions.add(op.process)
    return len(sessions) > 1


def _initial_results(f: str, fs: Collection[str], model: str, initial: Any) -> tuple[Any, ...]:
    """Return the results that the read `f` may have before any update; `fs` are all operations of the history."""
    if model == "versioned-kv":
        return None, *([value, version] for value in (None, "") for version in (0, None))
    if f == SCAN:
        return None, [], {}
    if f in TAKES or f == "peek":
        return (None,)
    if initial not in (None, [], ()):
        return None, initial
    is_register = model != "string-kv" and "add" not in fs and any(f in fs for f in (*WRITES, "cas"))
    return (None,) if is_register and (not model or model in MODELS) else (None, 0, "", False, [])


def _count_reads(history: History, model: str) -> ReadCounts:
    fs, lines = history.client_fs(), history.lines
    initial = {f: _initial_results(f, fs, model, history.initial) for f in fs & OBSERVERS}
    total = unchanged = 0
    objects: Collection[Op] = lines
    if isinstance(lines, Events):
        objects = lines.encoded.values()
        labels = lines.table.label.column()
        for position in first_of_each(labels):
            op = lines[position]
            if op.type == "ok" and op.f in initial and not labels[position] & ENCODED:
                codes = take(lines.table.value.column(), indexes_of(labels, labels[position]))
                total += len(codes)
                unchanged += sum(_count_value(lines, codes, value) for value in initial[op.f])
    for op in objects:
        if op.type == "ok" and op.f in initial and type(op.process) is int:
            total += 1
            result = list(op.value) if isinstance(op.value, tuple | set | frozenset) else op.value
            unchanged += result in initial[op.f] and any(same(result, value) for value in initial[op.f])
    return ReadCounts(total, total - unchanged)


def _count_value(events: Events, codes: Any, value: Any) -> int:
    """Count the codes in a column that stand for this value."""
    table = events.table
    if isinstance(value, int | str | None):
        return count_of(codes, table.code(value, 0))
    if isinstance(value, list | tuple):  # equal lists have distinct codes; a list's first cell is its length
        cells = table.cells.column()
        codes = (
            [code for code in codes if code & 3 == LIST and cells[code >> 2] == len(value)] if cells else ()
        )
    return sum(same(table.decode_value(code), value) for code in codes)


def accesses(op: Op) -> Iterator[tuple[bool, tuple[Hashable, Hashable], Any]]:
    """Yield whether it reads, the key and the value, for an event or for each step of its transaction."""
    if not is_transaction(op.value):
        yield op.f in OBSERVERS, (None, hashable(op.key)), op.value
        return
    for step in op.value:
        name, value = step_name(step), step[2] if step[2:] else None
        items = listed_items(value) if name == SCAN else [(step[1], value)]
        yield from ((name in ("r", SCAN), (hashable(op.key), hashable(key)), one) for key, one in items)


def _count_steps(history: History) -> ReadCounts:
    """Count the reads in transactions. Their keys may start with any value, so results are matched with writes."""
    written: set[Hashable] = set()
    total = saw_write = 0
    for op in _client_events(history):
        for is_read, key, value in accesses(op):
            if not is_read:
                written.add((key, hashable(value)) if value is not None else None)
            elif op.type == "ok":
                if saw_write and total >= _TRANSACTION_READS_MAX:
                    return ReadCounts(total, saw_write, is_prefix=True)
                latest = value[-1] if isinstance(value, list | tuple) and value else value
                total += 1
                saw_write += (key, hashable(latest)) in written or (key, hashable(value)) in written
    return ReadCounts(total, saw_write)


class LateReads:
    """Finds the reads that began after their key was updated, or was seen with a value.

    Attributes:
        has_updates: whether any update was invoked.
    """

    def __init__(self) -> None:
        self.has_updates = False
        self._position = 0
        self._invocations: dict[int | str, tuple[int, Op]] = {}  # with their positions, by process
        self._updated_at: dict[Any, int] = {}  # the first position, by key

    def add(self, op: Op, *, learns_from_reads: bool = False) -> list[Any]:
        """Take the next client event, and return the results of its late reads."""
        self._position += 1
        if op.type == "invoke":
            self._invocations[op.process] = self._position, op
            self.has_updates = self.has_updates or not all(is_read for is_read, _, _ in accesses(op))
            return []
        invoked_at, invocation = self._invocations.pop(op.process, (0, op))
        if op.f == SCAN and op.type == "ok":
            with suppress(HistoryError):  # a user's model may have scans of its own
                keys = [key for (_, key), position in self._updated_at.items() if position < invoked_at]
                scan = parse_scan(
                    invocation, op, has_integers=has_integer_keys(keys, [invocation.value]), is_atomic=True
                )
                return [op.value] if any(map(scan.covers, keys)) else []
        results = []
        for is_read, key, value in (
            accesses(structs.replace(op, key=invocation.key)) if op.type == "ok" else ()
        ):
            if is_read and self._updated_at.get(key, invoked_at) < invoked_at:
                results.append(value)
            elif not is_read or (learns_from_reads and value is not None):
                self._updated_at.setdefault(key, self._position)
        return results


def _is_unconstrained(history: History, verdict: Verdict) -> bool:
    """Whether there are updates, and no read had to reflect one."""
    by_session, excuses_null = _is_about_sessions(verdict), verdict.model in LENIENT_MODELS
    # Without real time, a read must reflect only the updates of its own session.
    finders: dict[Hashable, LateReads] = defaultdict(LateReads)
    for op in _client_events(history):
        if op.f in REMOVALS and history.initial is None:  # alone, it leaves the object as it started
            continue
        results = finders[op.process if by_session else None].add(op)
        if any(result is not None or not excuses_null for result in results):
            return False
    return any(finder.has_updates for finder in finders.values())
