"""Four rules for logs of statements, which the definitions of isolation levels in Elle do not have.

    begin, select x -> 11, rollback              11 must have been committed, or be the transaction's own write
    begin, update x=11, select x -> 10, commit   no level of SQL lets a transaction miss its own write
    insert x=1, insert x=2, and no delete        with ``--assume unique-inserts``, no level lets both commit
    select x for update -> 10, commit            x must still be 10 at the commit; see `checkers.interpret.row_locks`

Nothing more is asked of a transaction that did not commit: it may have seen stale values, or a mixture of states.
Where a rule cannot be decided, the pass gets an `Assumption`, which ``--strict`` asks about.
A *step* is a triple such as ``("r", key, value)``.

Without initial rows, a row may be older than the log until a commit has written it. If only the times of the statements
rule out a delete between two inserts, that is a violation only under a model with the prefix ``strong-``.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from msgspec import structs

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import SCAN, CheckerCall, History, Op, is_transaction, step_name
from splitbrain.checkers.history.assumptions import Assumption
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.history.origin import RowWrite
from splitbrain.checkers.history.scans import PRESENT, listed_items
from splitbrain.checkers.history.synonyms import STATEMENTS
from splitbrain.checkers.interpret.row_evidence import GIVE_INITIAL_ROWS, RECORD_COUNTS
from splitbrain.checkers.judge.judgement import Judgement
from splitbrain.checkers.judge.trials import Trial
from splitbrain.checkers.linear import check_linearizable
from splitbrain.checkers.models import model_by_name
from splitbrain.checkers.transactions import Anomalies, Transaction, rows, show_value, transactions_of
from splitbrain.checkers.transactions.isolation import ANOMALIES, DIRTY_READ, forbids, models_in, violated
from splitbrain.checkers.verdict import Verdict

#: A key as text, with a value. The result of a scan may spell the key 1 as "1", and give `PRESENT` as the value.
_Item = tuple[str, Hashable]
#: The anomalies that this module reports at every level, although Elle's weaker models permit them.
_NEVER_IN_SQL = frozenset({"internal", "lost-update"})


def with_statement_rules(judged: Judgement, history: History, target: object, budget: Budget) -> Judgement:
    """Make the verdict invalid if the history breaks a rule that its `target` has not checked."""
    verdict = judged.verdicts[0]
    if verdict.valid == "invalid" or verdict.code in ("checker-error", "unsuitable-check"):
        return judged
    forbidden, allowed = _forbidden_and_allowed(target)
    calls = calls_of(history)
    facts = history.origin.statement_facts
    findings = Anomalies()
    doubts = [_check_uncommitted_readers(calls, history.initial, findings)]
    if "internal" not in forbidden:
        doubts.append(_check_own_writes(calls, history, findings))
    if facts.surplus_inserts:
        _report_inserts(calls, facts.surplus_inserts, "the log has too few deletes of that key", findings)
    # A model such as multi-register has checked the inserts itself, and may have done so without real time.
    elif facts.unseparated_inserts and isinstance(target, CheckerCall) and "G0-realtime" in forbidden:
        _report_inserts(calls, facts.unseparated_inserts, "no delete of that key ran in time", findings)

    if facts.locked_rows:
        of_locks = _check_locked_rows(calls, history, budget, findings)
        if of_locks.valid == "unknown":
            judged = replace(
                judged, verdicts=[replace(verdict, valid="unknown", code=of_locks.code, cause=of_locks.cause)]
            )

    names = sorted(findings.examples.keys() & (forbidden | _NEVER_IN_SQL) - allowed)
    if names:
        return replace(judged, verdicts=[_invalid(verdict, names, findings)])
    # A model that forbids stale reads has decided these, since each unique insert counts as a read of null.
    if facts.suspect_inserts and "G-single-realtime" not in forbidden:
        doubts.append(_assumption_on_insert(facts.suspect_inserts[0]))
    trials = [Trial(doubt, {}) for doubt in doubts if doubt is not None]
    return replace(judged, trials=(*judged.trials, *trials))


def _check_locked_rows(
    calls: Sequence[Call], history: History, budget: Budget, findings: Anomalies
) -> Verdict:
    """Record a locking read whose row did not have that value when its transaction committed."""
    events = history.origin.statement_facts.locked_rows
    # Concurrent writes before the log give each row its first value. Without initial rows, any that was read will do.
    starts: dict[_Item, Op] = {}
    for op in events:
        value = op.value[0] if op.f == "cas" else op.value
        item = _item(op.key, value)
        if op.f != "write" and (history.initial is None or _is_initial(item, history.initial, set())):
            starts.setdefault(
                item, Op(-1, events[0].time_ns - 1, -1 - len(starts), "invoke", "write", op.key, value)
            )
    recorded = [*starts.values(), *(structs.replace(op, type="ok") for op in starts.values()), *events]
    numbered = [structs.replace(op, index=position, revision=None) for position, op in enumerate(recorded)]
    verdict = check_linearizable(History(numbered, timed=history.timed), model_by_name("kv"), budget=budget)
    if verdict.valid == "invalid":
        processes = {recorded[position].process for position in (*verdict.proof, *verdict.at[:1])}
        commits = [op for op in events if op.process in processes and op.type == "ok"]
        last_indexes = {op.index for op in commits}
        involved = [
            Transaction(call, tuple(_steps_of(call))) for call in calls if call.complete.index in last_indexes
        ]
        message = (
            f"a read that locked key {commits[-1].key} missed a finished commit, or its lock did not hold"
        )
        findings.add_among("lost-update", commits[-1].index, message, *involved)
    return verdict


def _assumption_on_insert(insert: RowWrite) -> Assumption:
    """Name a unique insert that passes only if transactions took effect in another order than they ended."""
    subject = (
        f"the time of the insert that commits at index {insert.last_index}, "
        f"when its key {insert.key} already had a row"
    )
    remedy = "choose a model with real time and without stale reads, such as strict-serializable"
    return Assumption(subject, remedy=remedy)


def _invalid(verdict: Verdict, names: Sequence[str], findings: Anomalies) -> Verdict:
    """Return the verdict as a violation, with an example of each of the named anomalies."""
    examples = [findings.examples[name][0] for name in names]
    evidence = []
    for example in examples:
        evidence.append(f"{example.name}: {example.lines[0]}")
        evidence += [f"  {line}" for line in example.lines[1:]]
    weakest, stronger = violated(names)
    if not _NEVER_IN_SQL.isdisjoint(names):
        weakest, stronger = (verdict.model,), ()
    return replace(
        verdict,
        valid="invalid",
        cause=None,
        evidence=tuple(evidence),
        at=tuple(sorted(example.at for example in examples)),
        anomalies={name: findings.counts[name] for name in names},
        violated=weakest,
        also_violated=stronger,
        proof=examples[0].proof,
        reason=examples[0].lines[0],
        notes=(),
    )


def _forbidden_and_allowed(target: object) -> tuple[frozenset[str], frozenset[str]]:
    """Return the anomalies that a model or checker rules out, and those that its option ``allow`` names."""
    if target == "multi-register":  # its keys may start with any value
        return ANOMALIES, frozenset({"unexpected-element"})
    if not isinstance(target, CheckerCall) or target.name not in ("rw-register", "list-append"):
        return ANOMALIES, frozenset()
    forbidden: set[str] = set()
    for model in models_in(str(target.options.get("model", "strict-serializable"))):
        forbidden |= forbids("read-atomic" if model == "causal" else model)
    allowed = set(str(target.options.get("allow", "")).split("+"))
    if not allowed.isdisjoint(("G1a", "G1b")):  # the same reads, in a transaction that commits
        allowed.add(DIRTY_READ)
    return frozenset(forbidden), frozenset(allowed)


def _steps_of(call: Call) -> list[tuple[str, Any, Any]]:
    """Return the steps of a transaction, or of a write that stands alone."""
    if is_transaction(call.argument):
        steps = call.result if call.status == "ok" and is_transaction(call.result) else call.argument
        return [(step_name(step), step[1], step[2] if len(step) == 3 else None) for step in steps]
    kind = STATEMENTS.get(call.f)
    if kind in ("w", "append"):
        return [(kind, call.key, call.argument)]
    if kind == "cas" and isinstance(call.argument, list | tuple) and call.argument:
        return [("w", call.key, call.argument[-1])]
    return []


def _item(key: Any, value: Any) -> _Item:
    return str(key).removeprefix(":"), hashable(value)


class _Writes(NamedTuple):
    """The values that the calls of a history have written. A key is given as text.

    A write of x=1 gives two items: (x, 1), and (x, `PRESENT`) for the scans that list only names.

    Attributes:
        committed: the items that were committed, or may have been.
        writers: a writer of each item, also of those that were rolled back or overwritten.
        list_keys: the keys that were appended to.
        first_commits: by key, when the first committed transaction that wrote it ended.
    """

    committed: set[_Item]
    writers: dict[_Item, Call]
    list_keys: set[str]
    first_commits: dict[str, int]


def _writes_of(calls: Sequence[Call]) -> _Writes:
    writes = _Writes(set(), {}, set(), {})
    for call in calls:
        appended = []
        last_written: dict[str, _Item] = {}  # by key; a commit publishes only these
        for f, key, value in _steps_of(call):
            item = _item(key, value)
            name = item[0]
            if f == "delete" and value is not False:
                last_written.pop(name, None)
            if f not in ("w", "append"):
                continue

            writes.writers[item] = call
            writes.writers[name, PRESENT] = call
            if f == "w":
                last_written[name] = item
            else:
                appended.append(item)
                writes.list_keys.add(name)
            if call.status == "ok" and call.ret is not None:
                writes.first_commits[name] = min(call.ret, writes.first_commits.get(name, call.ret))
        if call.status != "fail":
            for item in (*appended, *last_written.values()):
                writes.committed.update((item, (item[0], PRESENT)))
    return writes


def _check_uncommitted_readers(calls: Sequence[Call], initial: Any, findings: Anomalies) -> Assumption | None:
    """Record each value that a transaction read without committing, and that was neither committed nor its own.

    Returns:
        An assumption for the first such value that may be older than the log, and is therefore not recorded.
    """
    readers = [call for call in calls if call.status != "ok" and call.f == "txn"]
    if not readers:
        return None
    writes = _writes_of(calls)
    doubt = None
    for reader in readers:
        own: set[_Item] = set()
        for f, target, result in _steps_of(reader):
            if f in ("w", "append"):
                own.update((_item(target, result), _item(target, PRESENT)))
            for item in _items_read(f, target, result, writes.list_keys):
                if item in own or item in writes.committed or _is_initial(item, initial, writes.list_keys):
                    continue
                if initial is not None or _was_replaced(item[0], reader, writes):
                    _report_read(reader, item, writes.writers.get(item), findings)
                elif doubt is None:
                    # The row may have held any value before the log, even one that the log writes.
                    subject = f"the read of key {item[0]} in the uncommitted transaction at index {reader.invoke.index}"
                    doubt = Assumption(subject, remedy=GIVE_INITIAL_ROWS)
    return doubt


def _was_replaced(name: str, reader: Call, writes: _Writes) -> bool:
    """Whether a commit had replaced what a row held before the log, when the reader began."""
    first_commit = writes.first_commits.get(name)
    return first_commit is not None and first_commit < reader.call


def _report_inserts(
    calls: Sequence[Call], inserts: Sequence[RowWrite], reason: str, findings: Anomalies
) -> None:
    """Record that the last of these writes of one key is an insert that met a row. The last two are shown."""
    last = inserts[-1]
    indexes = {insert.last_index for insert in inserts[-2:]}
    inserters = [call for call in calls if call.complete.index in indexes]
    transactions = [Transaction(call, tuple(_steps_of(call))) for call in inserters]
    message = f"an insert of key {last.key} committed although its row existed: {reason}"
    findings.add_among("lost-update", last.last_index, message, *transactions)


def _items_read(f: str, target: Any, result: Any, list_keys: set[str]) -> Iterator[_Item]:
    """Yield the values that a step has read; for a list, each of its elements."""
    entries = []
    if f == "r":
        entries = [(target, result)]
    elif f == SCAN:
        entries = listed_items(result, target.get("keys") if isinstance(target, Mapping) else None)

    for key, value in entries:
        if value is None:
            continue
        name, _ = _item(key, None)
        if isinstance(value, list | tuple) and (name in list_keys or (list_keys and not value)):
            yield from (_item(key, element) for element in value)
        else:
            yield _item(key, value)


def _is_initial(item: _Item, initial: Any, list_keys: set[str]) -> bool:
    name, value = item
    if value is PRESENT:
        return name in initial if isinstance(initial, Mapping) else initial is not None
    if hashable(initial) == value:
        return True
    of_key = initial.get(name) if isinstance(initial, Mapping) else initial
    if name in list_keys and isinstance(of_key, list | tuple):
        return value in map(hashable, of_key)
    return hashable(of_key) == value


def _report_read(reader: Call, item: _Item, writer: Call | None, findings: Anomalies) -> None:
    key, value = item
    if writer is None:
        name, problem = (
            "unexpected-element",
            "no transaction wrote that value, and --initial does not give it",
        )
    elif writer is reader:
        name, problem = "future-read", "it wrote that value only later"
    elif writer.status == "fail":
        name, problem = DIRTY_READ, "the transaction that wrote it failed"
    else:
        name, problem = DIRTY_READ, "its writer overwrote that value before the commit"
    message = f"a transaction that did not commit read {show_value(value)} from key {key}, but {problem}"
    involved = [reader] if writer is None or writer is reader else [reader, writer]
    transactions = [Transaction(call, tuple(_steps_of(call))) for call in involved]
    findings.add_among(name, reader.complete.index, message, *transactions)


def _check_own_writes(calls: Sequence[Call], history: History, findings: Anomalies) -> Assumption | None:
    """Record each committed transaction that misses its own earlier write.

    Returns:
        An assumption for the first missed update that may have found no row, and is therefore not recorded.
    """
    events = set()
    for call in calls:
        if call.status == "ok" and _reads_after_writing(call):
            events |= {id(call.invoke), id(call.complete)}
    if not events:
        return None
    uncertain: dict[int, set[_Item]] = defaultdict(set)  # by the index at which their transaction ends
    for update in history.origin.statement_facts.uncertain_updates:
        uncertain[update.last_index].add(_item(update.key, update.value))

    doubt = None
    part = history.with_lines([op for op in history.lines if id(op) in events])
    for transaction in transactions_of(rows.with_single_keys(part)):
        index = transaction.call.complete.index
        for key, written, value in _missed_writes(transaction, uncertain[index]):
            if _item(key, written) not in uncertain[index]:
                message = (
                    f"a transaction read key {key} as {show_value(value)} after it wrote {show_value(written)} there; "
                    "no level of SQL lets a transaction miss its own write"
                )
                findings.add_among("internal", index, message, transaction)
                break
            if doubt is None:  # another transaction may have inserted the row since
                subject = (
                    f"the read of key {key} in the transaction at index {transaction.call.invoke.index} after its "
                    "own update, which has no count of rows"
                )
                doubt = Assumption(subject, remedy=RECORD_COUNTS)
    return doubt


def _reads_after_writing(call: Call) -> bool:
    has_written = False
    for f, _key, _value in _steps_of(call):
        if f not in ("r", SCAN):
            has_written = True
        elif has_written:
            return True
    return False


def _missed_writes(transaction: Transaction, uncertain: set[_Item]) -> Iterator[tuple[Any, Any, Any]]:
    """Yield the key, the written value and the read value, for each read that misses an own write.

    Scans have become reads of single keys. `uncertain` has the updates that may have found no row.
    """
    own_writes: dict[Any, tuple[str, Any]] = {}  # by key: whether it was a write or an append, and its value
    seen_keys = set()  # those whose latest own write has been read
    for position, (f, key, value) in enumerate(transaction.ops):
        if position in transaction.blind_deletes:  # it may have found no row, which another may then insert
            own_writes.pop(key, None)
        elif f != "r":
            own_writes[key] = (f, value)
            seen_keys.discard(key)
        elif key in own_writes:
            kind, written = own_writes[key]
            if _is_seen(kind, written, value):
                seen_keys.add(key)
            elif value is None and key not in seen_keys and _item(key, written) in uncertain:
                del own_writes[key]  # the read confirms that the update found no row
            else:
                yield key, written, value


def _is_seen(kind: str, written: Any, value: Any) -> bool:
    """Whether a read of `value` reflects a write or an append."""
    if value is PRESENT:
        return written is not None
    if kind == "append":
        return isinstance(value, list | tuple) and hashable(written) in map(hashable, value)
    return hashable(value) == hashable(written)
