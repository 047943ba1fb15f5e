"""The check `replicas`: nodes at the same position of the log must hold the same data, and none may stay behind.

    what the nodes reported                          result
    n1 and n2 have digest a at entry 9, n3 has b     invalid: n3 differs
    n3 stays at entry 2 after the last heal          invalid: n3 stays behind
    no two nodes ever reported the same position     unknown

A *digest* is a node's summary of its data. It may have named *parts*, such as one for each key.
`harness.store.replicas` has compared the digests during the run; this module only judges its result.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from splitbrain.checkers import Op
from splitbrain.harness.definition.plan.operations import is_read, keys_of
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.findings import ReplicaBehind, ReplicasDiffer
from splitbrain.harness.run.checks.progress.recovery import REMEDY
from splitbrain.harness.store.facts import REMOVES_REMEDY, RunRecord
from splitbrain.harness.store.failure import WORD, Failure
from splitbrain.harness.store.replicas import EARLIER
from splitbrain.nemesis.excuses import REMOVAL, Grant

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "replicas"


def evaluate(run: FinishedRun) -> tuple[Check, ...]:
    return check_replicas(run.record)


def check_replicas(record: RunRecord) -> tuple[Check, ...]:
    """Return the check, if the system reports digests of its data."""
    replicas = record.replicas
    if replicas is None:
        return ()
    details: dict[str, Any] = {"positions_compared": replicas.compared}
    behind = []
    if not record.crashes:  # a crash may be why a node is behind, and the check `harness` reports it
        behind = [ReplicaBehind(*lag, waited_s=replicas.lag_timeout_s) for lag in replicas.lags]

    difference = replicas.difference
    if difference is not None:
        if behind:  # that is a second bug, which is reported under its own name
            details["other_anomalies"] = [behind[0].anomaly()]
        return (Check.of(CHECK, "invalid", [ReplicasDiffer(*difference), *behind], **details),)
    if behind:
        check = Check.of(CHECK, "invalid", behind, **details)
        return (replace(check, lines=(*check.lines, REMEDY)),)  # the advice to wait longer
    if replicas.is_unknown:
        return (Check(CHECK, "unknown", replicas.lines, details, code="replicas-not-compared"),)
    used = tuple(Grant(excuse, (node,)) for node, excuse in replicas.excused_lags.items())
    maybe_removed = record.recovery.maybe_removed if record.recovery else {}
    doubts = (
        f"{node} stayed behind, and the fault {maybe_removed[node]} may have removed it; {REMOVES_REMEDY}"
        for node, excuse in replicas.excused_lags.items()
        if excuse is REMOVAL and node in maybe_removed
    )
    return (Check(CHECK, "valid", (*doubts, *replicas.lines), details, excuses=used),)


def locate(check: Check, default: Failure, ops: Sequence[Op], _record: RunRecord) -> Iterator[Failure]:
    """Yield a failure for each finding: a difference when it was detected, a lagging node at the end of the run.

    Each is a copy of `default`, the failure that the check gets if nothing more is known.
    """
    for finding in check.findings:
        if isinstance(finding, ReplicasDiffer):
            time_ns = round(finding.detected_s * 1e9)
            # A node that contradicts its own report is listed twice, as "n2" and "n2 (earlier)".
            nodes = tuple(dict.fromkeys(node.removesuffix(EARLIER) for node in finding.nodes))
            update = _last_update(finding.parts, ops, time_ns)
            yield replace(default, time_ns=time_ns, nodes=nodes, update=update)
        elif isinstance(finding, ReplicaBehind):
            yield replace(
                default, nodes=(finding.node,), anomaly=finding.anomaly(), reason=finding.lines()[0]
            )


def _last_update(parts: Sequence[str], ops: Sequence[Op], end_ns: int) -> int | None:
    """Return the index of the last update, invoked by `end_ns`, of a key in which the replicas differ; or None.

    `parts` are the names of the parts that differ. The first one that names an updated key decides.
    """
    index_by_key = {}
    for update in _possible_updates(ops, end_ns):
        for key in keys_of(update.f, update.key, update.value):
            index_by_key[key] = update.index
    for part in parts:
        # An adapter may put a prefix or a word before its keys, as in "key app/k3". So try its words too, the last
        # first. A WORD is a run of letters and digits.
        for word in (part, *reversed(WORD.findall(part))):
            if word in index_by_key:
                return index_by_key[word]
    return None


def _possible_updates(ops: Sequence[Op], end_ns: int) -> list[Op]:
    """Return the invocations of the updates that began by `end_ns` and did not fail, in order."""
    pending: dict[int | str, Op] = {}  # by process
    updates: list[Op] = []
    for op in ops:
        if op.type == "invoke" and op.time_ns <= end_ns and not is_read(op):
            pending[op.process] = op
        elif op.process in pending:  # this is its completion
            invocation = pending.pop(op.process)
            if op.type != "fail":
                updates.append(invocation)
    return sorted([*updates, *pending.values()], key=lambda op: op.index)
