"""The last paragraph of a timeline: why no correct system could have produced the run.

A checker's proof is exact but hard to read. Most failures are of a few kinds, and each has a sentence that the reader
can verify against the timeline. Operations are named only if the history proves the claim; otherwise the sentence
states the guarantee that was violated.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import freeze
from splitbrain.harness.plan.liveness import LivenessRecord
from splitbrain.harness.systems.invariants import INVARIANTS
from splitbrain.harness.verdict.signature import CRASH
from splitbrain.harness.verdict.violations import INVARIANT, LIVENESS, NODE_CHECKS, Violation

#: The guarantee of each checker.
GUARANTEES: Mapping[str, str] = {
    "list-append": "Transactions must be isolated from each other as their consistency model demands.",
    "rw-register": "Transactions must be isolated from each other as their consistency model demands.",
    "etcd": "Requests must be linearizable in revision order, and watches must deliver each change once, in order.",
    "total-queue": "Each acknowledged enqueue must be dequeued exactly once.",
    "set": "Each acknowledged add must be in the final read.",
    "set-full": "An element that was acknowledged or read must be in every later read.",
    "bank": "Transfers must preserve the total of all accounts.",
    "counter": "A counter must include all acknowledged increments, and no increment that was never requested.",
    "watch": "A watcher must receive every change in order, or be notified of a gap.",
    "lease": "A key with a lease must exist while the lease is renewed, and must disappear when the lease ends.",
    "g2": "If two transactions each check for the other's write, one of them must see it.",
    "eventual-set": "Each acknowledged add must reach every node once the network has healed.",
    "eventual-counter": "Each acknowledged increment must be in every node's final sum.",
    "answered": "Every request must get a response.",
    "echo": "The response must equal the request.",
    "unique-ids": "No identifier may be issued twice.",
    "queue": "Only enqueued elements may be dequeued, and none twice.",
    "causal": "A client that has seen a write must also see the writes that precede it.",
    "causal-reverse": "A client that sees a write must see every write that was acknowledged before that one began.",
    "long-fork": "All clients must see two writes in the same order.",
    "multi-register": "A read of several keys must return their values at a single point in time.",
    "revisions": "Each change must get a unique revision, higher than those of earlier changes.",
    "session": "A client must never read data older than what it has already read or written.",
    "log": "Each acknowledged message must be polled at its offset.",
    "mutex": "A lock has at most one holder.",
    "sequential": "One order of all operations must explain the results, and keep the order of each client.",
    "monotonic": "A value that only grows must never be seen to decrease.",
}
#: The guarantee that each transactional anomaly violates.
ANOMALIES: Mapping[str, str] = {
    "duplicate-elements": "Each append must take effect once, even if its client retries.",
    "unexpected-element": "A read may return only values that were written.",
    "cyclic-versions": "All clients must see the values of a key in one order.",
    "incompatible-order": "All clients must see the elements of a list in one order.",
    "dirty-update": "An aborted write must not affect later writes.",
    "future-read": "A transaction must not read its own later writes.",
    "internal": "A transaction must see its own writes.",
    "G1a": "An aborted write must never be read.",
    "G-single-realtime": "A transaction must see every transaction that committed before it began.",
    "G1b": "Other transactions must see only the last value that a transaction writes to a key.",
}
LINEARIZABILITY = (
    "Each operation must take effect at one point between its invocation and its completion. No such order gives "
    "these results."
)
NO_CRASH = (
    "No injected fault ended this node: it crashed with an exception of its own. A correct program survives whatever "
    "its network, disk and peers do."
)


def explain(
    ops: Sequence[Op],
    violation: Violation,
    liveness: LivenessRecord | None,
    evidence: Sequence[str] = (),
) -> str:
    """Explain a violation, given the checkers' evidence."""
    if violation.what == LIVENESS and liveness is not None:
        return _no_progress(liveness)
    if violation.what == CRASH:
        return NO_CRASH
    if violation.what in NODE_CHECKS:
        return NODE_CHECKS[violation.what]
    if violation.what.startswith(INVARIANT):
        return INVARIANTS[violation.what.removeprefix(INVARIANT)].rationale
    # Runs that earlier releases stored say "with model".
    is_strict = any(
        f"{words} strict-serializable" in line for line in evidence for words in ("violates", "model")
    )
    missed_write = _stale_read(ops, violation) or (_missed_append(ops) if is_strict else "")
    return missed_write or ANOMALIES.get(violation.anomaly) or GUARANTEES.get(violation.what, LINEARIZABILITY)


def _no_progress(record: LivenessRecord) -> str:
    kinds = sorted(set(record.silent.values())) or ["request"]
    return (
        f"After the workload ended, a majority ({', '.join(record.plan.core)}) was healthy and connected for "
        f"{record.plan.bound_ms / 1000:g} s. That is enough to elect a leader and commit a write, yet some "
        f"clients got no response to any {' or any '.join(kinds)}."
    )


def _stale_read(ops: Sequence[Op], violation: Violation) -> str:
    """Name the write that a read of a register missed, or return "" if the history does not prove one."""
    last = ops[violation.index] if violation.index < len(ops) else None
    if last is None or (last.f, last.type) != ("read", "ok") or isinstance(last.value, list | dict):
        return ""
    calls = [
        call
        for call in History.of(ops).operations
        if call.key == freeze(last.key) and call.status != "mismatch"
    ]
    read = next((call for call in calls if call.complete_index == violation.index), None)
    if read is None or any(call.f not in ("read", "write", "cas") for call in calls):
        return ""

    def writes_of(value: Any) -> list[Operation]:
        return [call for call in calls if call.f != "read" and _value_after(call) == value]

    sources = writes_of(read.result)
    result = "null" if read.result is None else read.result
    observation = f"client {last.process} read {last.key} and got {result}"
    if read.result is not None and all(call.invoke_index > violation.index for call in sources):
        return f"At {_time(last)} {observation}, a value that had never been written."
    if any(call.complete_index is None or call.status != "ok" for call in sources):
        return ""  # an indeterminate write may take effect at any time
    overwritten_after = max((call.complete_index or 0 for call in sources), default=-1)
    for call in calls:  # look for one that completed before the read, and shows a later value
        if call.status != "ok" or call.complete_index is None or call.complete_index > read.invoke_index:
            continue
        value = _value_after(call)
        writes = writes_of(value) if call.f == "read" else [call]
        if value != read.result and len(writes) == 1 and writes[0].invoke_index > overwritten_after:
            return (
                f"At {_time(ops[call.complete_index])} client {call.process}'s {call.f} of {value} completed. After "
                f"that, at {_time(ops[read.invoke_index])}, {observation}, which was stale. A read must see every "
                "write that was acknowledged before it began."
            )
    return ""


def _value_after(call: Operation) -> Any:
    if call.f == "cas" and isinstance(call.argument, tuple) and len(call.argument) == 2:
        return call.argument[1]
    return call.result if call.f == "read" else call.argument


def _missed_append(ops: Sequence[Op]) -> str:
    """Name an acknowledged append that a later transaction missed, or return ""."""
    invoked: dict[int, int] = {}
    acknowledged: dict[Any, list[tuple[Any, int]]] = {}  # elements by key, with the index of the completion
    for at, op in enumerate(ops):
        if not isinstance(op.process, int) or op.f != "txn":
            continue
        if op.type == "invoke":
            invoked[op.process] = at
        first = invoked.get(op.process)
        if op.type != "ok" or first is None or not isinstance(op.value, list | tuple):
            continue
        for f, key, value in op.value:
            earlier = acknowledged.get(key, ()) if f == "r" and isinstance(value, list | tuple | None) else ()
            for element, ended in earlier:
                if ended < first and element not in (value or ()):
                    return (
                        f"At {_time(ops[ended])} client {ops[ended].process}'s append of {element} to "
                        f"{key} completed. After that, at {_time(ops[first])}, client {op.process} read {key} "
                        f"and got {value or '[]'}. A transaction must see every transaction that "
                        "committed before it began."
                    )
        for f, key, value in op.value:
            if f == "append":
                acknowledged.setdefault(key, []).append((value, at))
    return ""


def _time(op: Op) -> str:
    return f"{op.time_ns / 1e9:.6f} s"
