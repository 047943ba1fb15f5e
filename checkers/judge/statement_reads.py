"""Three rules for logs of statements, which the definitions of isolation levels in Elle do not have.

    begin, select x -> 11, rollback              11 must have been committed, or be the transaction's own write
    begin, update x=11, select x -> 10, commit   no level of SQL lets a transaction miss its own write
    insert x=1, insert x=2, and no delete        with ``--assume unique-inserts``, no level lets both commit

Nothing more is asked of a transaction that did not commit: it may have seen stale values, or a mixture of states.
A *step* is a triple such as ``("r", key, value)``.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from splitbrain.checkers.history import SCAN, CheckerCall, History, is_transaction, step_name
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.history.scans import PRESENT, listed_items
from splitbrain.checkers.history.synonyms import STATEMENTS
from splitbrain.checkers.transactions import Anomalies, Transaction, rows, show_value, transactions_of
from splitbrain.checkers.transactions.isolation import ANOMALIES, forbids, models_in, violated
from splitbrain.checkers.verdict import Verdict

#: A key as text, with a value. The result of a scan may spell the key 1 as "1".
_Item = tuple[str, Hashable]
#: The anomalies that this module reports at every level, although Elle's weaker models permit them.
_NEVER_IN_SQL = frozenset({"internal", "lost-update"})


def with_statement_rules(verdict: Verdict, history: History, target: object) -> Verdict:
    """Return an invalid verdict if the history breaks a rule that its `target` has not checked; else `verdict`."""
    if verdict.valid == "invalid" or verdict.code in ("checker-error", "unsuitable-check"):
        return verdict
    forbidden, allowed = _forbidden_and_allowed(target)
    calls = calls_of(history)
    findings = Anomalies()
    _check_uncommitted_readers(calls, history.initial, findings)
    if "internal" not in forbidden:
        _check_own_writes(calls, history, findings)
    _report_surplus_inserts(calls, history.origin.surplus_inserts, findings)

    names = sorted(findings.examples.keys() & (forbidden | _NEVER_IN_SQL) - allowed)
    if not names:
        return verdict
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
    return frozenset(forbidden), frozenset(str(target.options.get("allow", "")).split("+"))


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
            if f == "delete":
                last_written.pop(name, None)
            if f not in ("w", "append"):
                continue

            writes.writers[item] = call
            if f == "w":
                last_written[name] = item
            else:
                appended.append(item)
                writes.list_keys.add(name)
            if call.status == "ok" and call.ret is not None:
                writes.first_commits[name] = min(call.ret, writes.first_commits.get(name, call.ret))
        if call.status != "fail":
            writes.committed.update(appended, last_written.values())
    return writes


def _check_uncommitted_readers(calls: Sequence[Call], initial: Any, findings: Anomalies) -> None:
    """Record each value that a transaction read without committing, and that was neither committed nor its own."""
    readers = [call for call in calls if call.status != "ok" and call.f == "txn"]
    if not readers:
        return
    writes = _writes_of(calls)
    for reader in readers:
        own: set[_Item] = set()
        for f, target, result in _steps_of(reader):
            if f in ("w", "append"):
                own.add(_item(target, result))
            for item in _items_read(f, target, result, writes.list_keys):
                if item not in own and not _is_readable(item, reader, writes, initial):
                    _report_read(reader, item, writes.writers.get(item), findings)


def _is_readable(item: _Item, reader: Call, writes: _Writes, initial: Any) -> bool:
    """Whether an item was committed, is an initial row, or may be older than the log."""
    if item in writes.committed or _is_initial(item, initial, writes.list_keys):
        return True
    if initial is not None or item in writes.writers:
        return False
    # Nothing says what the row held before the log. That value may be read until a commit has replaced it.
    first_commit = writes.first_commits.get(item[0])
    return first_commit is None or first_commit >= reader.call


def _report_surplus_inserts(
    calls: Sequence[Call], inserts: Sequence[tuple[Any, int]], findings: Anomalies
) -> None:
    """Record the violation that `Origin.surplus_inserts` describes, with its last two transactions."""
    if not inserts:
        return
    key, last_index = inserts[-1]
    indexes = {index for _key, index in inserts[-2:]}
    inserters = [call for call in calls if call.complete.index in indexes]
    transactions = [Transaction(call, tuple(_steps_of(call))) for call in inserters]
    message = (
        f"an insert of key {key} committed although its row existed: the log has too few deletes of that key"
    )
    findings.add_among("lost-update", last_index, message, *transactions)


def _items_read(f: str, target: Any, result: Any, list_keys: set[str]) -> Iterator[_Item]:
    """Yield the values that a step has read; for a list, each of its elements."""
    entries = []
    if f == "r":
        entries = [(target, result)]
    elif f == SCAN and isinstance(target, Mapping) and "keys" in target and isinstance(result, list):
        if len(result) == len(target["keys"]) and not any(isinstance(one, list | dict) for one in result):
            entries = [entry for entry in zip(target["keys"], result, strict=True) if entry[0] != entry[1]]
    elif f == SCAN:
        entries = listed_items(result)

    for key, value in entries:
        if value is None or value is PRESENT:
            continue
        name, _ = _item(key, None)
        if isinstance(value, list | tuple) and (name in list_keys or (list_keys and not value)):
            yield from (_item(key, element) for element in value)
        else:
            yield _item(key, value)


def _is_initial(item: _Item, initial: Any, list_keys: set[str]) -> bool:
    name, value = item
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
        name, problem = "G1a", "the transaction that wrote it failed"
    else:
        name, problem = "G1b", "its writer overwrote that value before the commit"
    message = f"a transaction that did not commit read {show_value(value)} from key {key}, but {problem}"
    involved = [reader] if writer is None or writer is reader else [reader, writer]
    transactions = [Transaction(call, tuple(_steps_of(call))) for call in involved]
    findings.add_among(name, reader.complete.index, message, *transactions)


def _check_own_writes(calls: Sequence[Call], history: History, findings: Anomalies) -> None:
    """Record each read of a committed transaction that misses its own earlier write."""
    events = set()
    for call in calls:
        if call.status == "ok" and _reads_after_writing(call):
            events |= {id(call.invoke), id(call.complete)}
    if not events:
        return
    part = history.with_lines([op for op in history.lines if id(op) in events])
    for transaction in transactions_of(rows.with_single_keys(part)):
        message = _missed_write(transaction)
        if message:
            findings.add_among("internal", transaction.call.complete.index, message, transaction)


def _reads_after_writing(call: Call) -> bool:
    has_written = False
    for f, _key, _value in _steps_of(call):
        if f not in ("r", SCAN):
            has_written = True
        elif has_written:
            return True
    return False


def _missed_write(transaction: Transaction) -> str:
    """Describe the first read that misses an own write; "" if none does. Scans have become reads of single keys."""
    own_writes: dict[Any, tuple[str, Any]] = {}  # by key: whether it was a write or an append, and its value
    for position, (f, key, value) in enumerate(transaction.ops):
        if position in transaction.blind_deletes:  # it may have found no row, which another may then insert
            own_writes.pop(key, None)
        elif f != "r":
            own_writes[key] = (f, value)
        elif key in own_writes:
            kind, written = own_writes[key]
            if value is PRESENT:
                is_seen = written is not None
            elif kind == "append":
                is_seen = isinstance(value, list | tuple) and hashable(written) in map(hashable, value)
            else:
                is_seen = hashable(value) == hashable(written)
            if not is_seen:
                return (
                    f"a transaction read key {key} as {show_value(value)} after it wrote {show_value(written)} there; "
                    "no level of SQL lets a transaction miss its own write"
                )
    return ""
