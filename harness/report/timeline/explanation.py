"""The last paragraph of a timeline: why no correct system could have produced the run.

It has the checker's reason, which the reader can verify against the timeline, and the guarantee that was violated.
"""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.harness.config.own_code import short
from splitbrain.harness.plan.liveness import LivenessRecord
from splitbrain.harness.record.failure import CRASH, INVARIANT, LIVENESS, NODE_CHECKS, Failure
from splitbrain.harness.systems.invariants import INVARIANTS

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
    "queue": "Only enqueued elements may be dequeued, none twice, and in their order if the queue promises one.",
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
#: The guarantee that an anomaly violates, where it is more specific than that of its checker.
ANOMALIES: Mapping[str, str] = {
    "stale read": "A read must see every write that was acknowledged before it began.",
    "lost write": "An acknowledged write must stay in effect until another write replaces it.",
    "value never written": "A read may return only values that were written.",
    "read of a failed write": "A write that failed must never take effect.",
    "duplicate-elements": "Each append must take effect once, even if its client retries.",
    "unexpected-element": "A read may return only values that were written.",
    "cyclic-versions": "All clients must see the values of a key in one order.",
    "incompatible-order": "All clients must see the elements of a list in one order.",
    "dirty-update": "An aborted write must not affect later writes.",
    "future-read": "A transaction must not read its own later writes.",
    "internal": "A transaction must see its own writes.",
    "G1a": "An aborted write must never be read.",
    "G-single-realtime": "A transaction must see every transaction that committed before it began.",
    "OTV-realtime": "A transaction must see every transaction that committed before it began.",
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


def explain(violation: Failure, liveness: LivenessRecord | None) -> str:
    """Say what is wrong, and which guarantee that violates."""
    if violation.what == LIVENESS and liveness is not None:
        return _no_progress(liveness)
    if violation.what == CRASH:
        return NO_CRASH
    if violation.what in NODE_CHECKS:
        return NODE_CHECKS[violation.what]
    if violation.what.removeprefix(INVARIANT) in INVARIANTS:
        return INVARIANTS[violation.what.removeprefix(INVARIANT)].rationale
    guarantee = ANOMALIES.get(violation.anomaly) or GUARANTEES.get(violation.check)
    if guarantee is None:
        is_model = violation.check.startswith("linearizable")
        guarantee = LINEARIZABILITY if is_model else f"The check {short(violation.check)} forbids this."
    reason = violation.reason.rstrip(".")
    return f"{reason[0].upper()}{reason[1:]}. {guarantee}" if reason else guarantee


def _no_progress(record: LivenessRecord) -> str:
    kinds = sorted(set(record.silent.values())) or ["request"]  # of operations that a client never completed
    return (
        f"After the workload ended, a majority ({', '.join(record.plan.core)}) was healthy and connected for "
        f"{record.plan.bound_ms / 1000:g} s. That is enough to elect a leader and commit a write, yet some "
        f"clients got no response to any {' or any '.join(kinds)}."
    )
