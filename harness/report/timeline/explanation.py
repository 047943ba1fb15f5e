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
from splitbrain.checkers.values import freeze
from splitbrain.harness.plan.liveness import LivenessRecord
from splitbrain.harness.verdict.signature import CRASH
from splitbrain.harness.verdict.violations import INVARIANT, LIVENESS, NODE_CHECKS, Violation

#: Each invariant, and the consequence of breaking it.
INVARIANTS: Mapping[str, str] = {
    "Election Safety": (
        "A leader needs a majority of votes, and a node votes once per term, so a term has at most one "
        "leader. Two leaders acknowledge conflicting writes, and one leader's writes are lost."
    ),
    "Leader Append-Only": "A leader only appends to its log. An entry that it removes may be an acknowledged write.",
    "Log Matching": (
        "Two logs that have an entry with the same index and term are identical up to it. Otherwise their nodes end "
        "up with different data."
    ),
    "Leader Completeness": (
        "A committed entry is on a majority, so some voter of each new leader has it and must reject a candidate "
        "that lacks it. A leader without the entry overwrites it."
    ),
    "State Machine Safety": (
        "All nodes apply the same entries in the same order. These two applied different entries at one index, so "
        "the result of a read depends on the node."
    ),
    "Equal States": "Nodes that applied the same entries must hold the same data, or reads depend on the node.",
    "Whole Snapshots": (
        "A snapshot replaces the log before it. Whatever it lacks is lost for every node that is restored from it."
    ),
    "Durable Votes": (
        "A vote must be on disk before it is sent. A node that loses it in a crash can vote twice in one term, "
        "which can elect two leaders."
    ),
    "Commitment": (
        "A leader may commit an entry only if it is from the current term and on the disks of a "
        "majority. Otherwise a crash or another leader can undo an acknowledged write."
    ),
    "Acknowledgement": (
        "A follower may acknowledge only entries that are on its disk. Otherwise a restart can lose a committed write."
    ),
    "Sole Lease": (
        "A leader with a lease serves reads locally, because no other leader can exist until the lease expires. "
        "Here another leader was elected before the lease expired, so the old leader could serve stale reads."
    ),
    "Model": (
        "The state machine must do what the API specifies. Replicas that share a bug agree with each "
        "other, so each is also compared with a sequential model."
    ),
    "Recovery": (
        "After a crash, the write-ahead log must return everything that was synced. Otherwise the node breaks its "
        "promises, or cannot start."
    ),
    "Monotonic Term": "A node's term never decreases. Otherwise it can vote twice in one term.",
    "Monotonic Vote": "A node votes once per term. A second vote can give two candidates a majority.",
    "Monotonic Commit": "A commit is final, since clients have been told of it. Here a node reverted a commit.",
    "Transfer": (
        "A leader accepts no writes while it transfers leadership. It must abort the transfer after an election "
        "timeout, or the cluster stays unavailable."
    ),
    "Elections": (
        "A cluster holds an election only if a majority cannot reach a leader. An unnecessary election is an outage."
    ),
    "Durable Log": "No node may remove a committed entry: it may be an acknowledged write.",
    "Fresh Reads": "A read must see every write that was committed before the read began. This one did not.",
    "Exactly Once": "Clients retry after a timeout, so a request must run at most once. This one ran twice.",
    "Membership": (
        "The log determines the members of the cluster. A node with another configuration can mistake a minority "
        "for a majority."
    ),
}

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
    invariants: Sequence[str],
    liveness: LivenessRecord | None,
    evidence: Sequence[str] = (),
) -> str:
    """Explain a violation, given the messages of the broken invariants and the checkers' evidence."""
    if violation.what == LIVENESS and liveness is not None:
        return _no_progress(liveness)
    if violation.what == CRASH:
        return NO_CRASH
    if violation.what in NODE_CHECKS:
        return NODE_CHECKS[violation.what]
    if violation.what.startswith(INVARIANT):
        name = violation.what.removeprefix(INVARIANT)
        message = next((message for message in invariants if message.startswith(name)), name)
        return INVARIANTS.get(name, f"{message}. The system relies on this invariant.")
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
