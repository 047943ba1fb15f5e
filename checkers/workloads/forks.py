"""Three checkers for single anomalies: long fork, causal reverse and G2.

`long-fork`
    A *group* is a set of keys (or of set elements) that are always read together. Each *member* of a group is written
    once, and a read of the group sees some members. Of any two reads, one must see everything that the other sees. If
    one sees a without b and the other b without a, they observed two orders of the writes, which parallel snapshot
    isolation allows and snapshot isolation does not.

`causal-reverse`
    A write that was acknowledged before another began must be in every read that has the other (strict
    serializability; plain serializability allows it to be missing).

`g2`
    Adya's G2: two transactions each check whether the other's row exists, and insert their own if it does not. At most
    one of them may succeed.

Input rules
    1. A read returns a list of members or values, or of micro-operations ``["r", key, value]`` with null for an absent
       key.
    2. A read of micro-operations covers the group of their keys. Otherwise each operation's key names its group.
    3. In Jepsen's G2 tests an insert's key is in its value: ``[key, [id, null]]`` or ``[key, [null, id]]``.
"""

from __future__ import annotations

import itertools
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import Any

from splitbrain.checkers.history import History, is_transaction
from splitbrain.checkers.history.calls import Call, calls_of, completed_steps, hashable
from splitbrain.checkers.history.values import show
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import (
    Findings,
    elements_read,
    format_values,
    report_unwritten,
    updates_of,
)

LONG_FORK = "long-fork"
CAUSAL_REVERSE = "causal-reverse"
G2 = "g2"


def check_long_fork(history: History) -> Verdict:
    """Check that the reads of each group are ordered by inclusion.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    # For each group, its reads, with the members that they saw.
    groups: dict[Any, list[tuple[Call, frozenset[Any]]]] = {}
    group_of: dict[Any, Any] = {}  # for each key, the first group in which it was read
    mixed_groups_message = ""
    calls = calls_of(history)
    for call in calls:
        if call.status == "ok" and (seen := _members_seen(call)) is not None:
            group = _group(call)
            groups.setdefault(group, []).append((call, seen))
            # A transaction's group is the tuple of its keys, and no key may belong to two groups.
            for member in group if _is_read_only_txn(call.result) else ():
                if group_of.setdefault(member, group) != group:
                    mixed_groups_message = (
                        f"key {member} is read together with different sets of keys; this checker "
                        "requires each key to be read with the same other keys every time"
                    )
    for reads in groups.values():
        # Sorted by size, the reads are ordered by inclusion if each is a subset of the next.
        reads.sort(key=lambda read: (len(read[1]), read[0].call))
        for (smaller, smaller_seen), (larger, larger_seen) in itertools.pairwise(reads):
            if not smaller_seen <= larger_seen:
                only_in_smaller, only_in_larger = (
                    format_values(_ordered(smaller_seen - larger_seen)),
                    format_values(_ordered(larger_seen - smaller_seen)),
                )
                noun = "the write to key " if _is_read_only_txn(smaller.result) else "element "
                message = (
                    f"the read {smaller.span} of process {smaller.process} saw {noun}{only_in_smaller} but not {noun}"
                    f"{only_in_larger}, while the read {larger.span} of process {larger.process} saw the opposite"
                )
                findings.add(
                    "long-fork",
                    max(smaller.complete.index, larger.complete.index),
                    message,
                    proof=itertools.chain(
                        _writes_of(smaller_seen - larger_seen, smaller, calls),
                        _writes_of(larger_seen - smaller_seen, larger, calls),
                        [smaller, larger],
                    ),
                )
    _report_unwritten(calls, findings)
    compared = any(len(reads) > 1 for reads in groups.values())
    cause = mixed_groups_message if compared else "no group of keys was read twice: there is nothing to check"
    if not cause and not any(seen for reads in groups.values() for _, seen in reads):
        cause = "no read saw a write: there is nothing to check"
    return findings.verdict(LONG_FORK, len(calls), len(groups), cause)


def _writes_of(members: frozenset[Any], read: Call, calls: Sequence[Call]) -> Iterator[Call]:
    """Yield the writes of the first of these members, which the read saw."""
    member = _ordered(members)[0]
    if not _is_read_only_txn(read.result):
        yield from updates_of(member, (call for call in calls if call.key == read.key))
        return
    for call in calls:
        if is_transaction(call.argument) and any(
            not _is_read(step) and hashable(step[1]) == member for step in call.argument
        ):
            yield call


def _report_unwritten(calls: Sequence[Call], findings: Findings) -> None:
    report_unwritten(
        (call for call in calls if call.f == "read"), (call for call in calls if call.f == "write"), findings
    )


def _members_seen(call: Call) -> frozenset[Any] | None:
    """Return the members that a read saw; None for any other operation."""
    value = completed_steps(call)
    if _is_read_only_txn(value):
        return frozenset(hashable(key) for _, key, read_value in value if read_value is not None)
    return frozenset(map(hashable, elements_read(call))) if call.f == "read" else None


def _is_read_only_txn(value: Any) -> bool:
    return isinstance(value, list | tuple) and bool(value) and all(_is_read(op) for op in value)


def _is_read(op: Any) -> bool:
    return isinstance(op, list | tuple) and len(op) == 3 and str(op[0]).removeprefix(":") in ("r", "read")


def _group(call: Call) -> Any:
    """Return the group that a read covers: the keys of its steps, or else its own key."""
    if _is_read_only_txn(call.result):
        return tuple(sorted({show(hashable(op[1])) for op in call.result}))
    return hashable(call.key)


def _ordered(elements: frozenset[Any]) -> list[Any]:
    return sorted(elements, key=str)


def check_causal_reverse(history: History) -> Verdict:
    """Check that a read that sees a write also sees all writes that completed before that one began.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    groups: dict[Any, list[Call]] = {}
    calls = calls_of(history)
    for call in calls:
        groups.setdefault(hashable(call.key), []).append(call)
    compared = 0
    for group in groups.values():
        write_of: dict[Any, Call] = {}  # by value
        acknowledged = []
        reads = []
        for call in group:
            if call.f == "write" and call.status != "fail":
                write_of[hashable(call.argument)] = call
                if call.ret is not None:
                    acknowledged.append(call)
            elif call.f == "read" and call.status == "ok":
                reads.append(call)
        acknowledged.sort(key=_completion_time)

        for read in reads:
            seen = {hashable(element) for element in elements_read(read)}
            seen_writes = [write_of[value] for value in seen & write_of.keys()]
            if not seen_writes:
                continue
            compared += 1
            # Of the writes that the read saw, the one that began last requires the most earlier writes.
            latest = max(seen_writes, key=lambda write: write.call)
            earlier_count = bisect_left(acknowledged, latest.call, key=_completion_time)
            missing = []
            for write in acknowledged[:earlier_count]:
                if hashable(write.argument) not in seen:
                    missing.append(write)
            if missing:
                message = _causal_reverse_message(read, latest, missing)
                findings.add("missing-cause", read.complete.index, message, proof=[missing[0], latest])
    _report_unwritten(calls, findings)
    cause = "" if compared else "no read returned a written value: there is nothing to check"
    return findings.verdict(CAUSAL_REVERSE, len(calls), len(groups), cause)


def _completion_time(call: Call) -> int:
    assert call.ret is not None, "it was acknowledged"
    return call.ret


def _causal_reverse_message(read: Call, latest: Call, missing: Sequence[Call]) -> str:
    return (
        f"the read {read.span} of process {read.process} saw {format_values([hashable(latest.argument)])} but not "
        f"{format_values([hashable(write.argument) for write in missing])}, although write {missing[0].span} (value "
        f"{format_values([hashable(missing[0].argument)])}) completed before write {latest.span} (value "
        f"{format_values([hashable(latest.argument)])}) began"
    )


def check_g2(history: History) -> Verdict:
    """Check that at most one insert of each key succeeded.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    first_insert: dict[Any, Call] = {}
    calls = [call for call in calls_of(history) if call.f == "insert"]
    for call in sorted((call for call in calls if call.ret is not None), key=lambda call: call.ret or 0):
        if call.status != "ok":
            continue
        key = _insert_key(call)
        other = first_insert.setdefault(key, call)
        if other is not call:
            message = (
                f"two inserts for key {format_values([key])} succeeded, but at most one may: operations "
                f"{other.span} and {call.span}"
            )
            findings.add("G2", call.complete.index, message, proof=[other])
    cause = "" if first_insert else "no insert succeeded: there is nothing to check"
    return findings.verdict(G2, len(calls), len({_insert_key(call) for call in calls}), cause)


def _insert_key(call: Call) -> Any:
    """Return the key of an insert (rule 3)."""
    match call.argument:
        case [key, [_, None] | [None, _]] if call.key is None:
            return hashable(key)
    return hashable(call.key)
