"""Names the declaration or setting that a test may lack, so that its failure would be no bug."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from splitbrain.checkers import Op
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.definition.drivers import adapter_errors
from splitbrain.harness.definition.drivers.damaged_values import undecoded_hint
from splitbrain.harness.definition.plan import replication
from splitbrain.harness.definition.plan.components import EVENTUAL_CHECKERS, Components
from splitbrain.harness.definition.plan.operations import FIRST_STAND_IN, is_stand_in, keys_of
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.design import design_of
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.facts import RunRecord

READS_OF_DELETED_MIN = 2
#: The codes of `unknown` that a missing password may cause.
ADAPTER_FAILURES = frozenset(
    {
        "no-success",
        "node-crashed",
        "adapter-error",
        "unavailable",
        "not-recovered",
        "inactive-node",
        "fault-failed",
        "harness-error",
    }
)
OPERATOR_HINT = (
    "if a total outage needs an operator, set total_outage_needs_operator = True in the adapter, or define "
    "`recover_from_total_outage`"
)
EVENTUAL_HINT = (
    "if replicas may lag by design, set is_eventually_consistent = True in the adapter, and `settle_s` to the time "
    "that they need to agree"
)
DELETE_HINT = (
    "no delete had an effect; if the adapter's `delete` has another purpose, give --option delete=false"
)
STAND_IN_HINT = (
    f"the adapter failed only on keys from k{FIRST_STAND_IN} on, which stand in for others after a kill; let it "
    "accept any key, and see `splitbrain docs workloads`"
)


def hints_for(
    checks: Sequence[Check], ops: Sequence[Op], components: Components, record: RunRecord
) -> Iterator[str]:
    """Yield the hints that fit the failed checks of a run."""
    system = components.system
    runs_user_code = system.adapter is not None or bool(system.command)
    if runs_user_code and any(check.code in ADAPTER_FAILURES for check in checks):
        if _fails_only_on_stand_ins(ops):
            yield STAND_IN_HINT
        elif shell.advice():
            yield shell.advice()
    failed = {check.name for check in checks if check.valid == "invalid"}
    if failed:
        yield from _hints_for_violations(failed, ops, components, record)


def _hints_for_violations(
    failed: Collection[str], ops: Sequence[Op], components: Components, record: RunRecord
) -> Iterator[str]:
    config, system = components.config, components.system
    if system.adapter is None or system.service is None:  # every further hint is about an adapter
        return
    if undecoded := _undecoded_read(ops):  # wrong values explain any failure, so other hints would mislead
        yield undecoded
        return
    kinds = [check_kind(name) for name in failed]
    if any(kind.has_model for kind in kinds) and _ignores_deletes(ops):
        yield DELETE_HINT
    if not replication.is_replicated(system, config):  # the other hints are about replicas
        return
    if _may_be_lag(failed, components, record):
        yield EVENTUAL_HINT
    is_operator_declared = system.service.has_operator_step or not system.survives_total_outage
    has_not_recovered = any(kind.follows_healing for kind in kinds)
    if has_not_recovered and not is_operator_declared and _is_down_after_total_outage(record):
        yield OPERATOR_HINT


def _fails_only_on_stand_ins(ops: Sequence[Op]) -> bool:
    failures = [op for op in ops if adapter_errors.find(op.error)]
    for op in failures:
        if not any(map(is_stand_in, keys_of(op.f, op.key, op.value))):
            return False
    return bool(failures)


def _may_be_lag(failed: Collection[str], components: Components, record: RunRecord) -> bool:
    """Whether these failed checks are what a system would show whose replicas lag by design."""
    workload = components.config.workload
    if workload not in EVENTUAL_CHECKERS or components.is_eventual:  # there is no weaker check to switch to
        return False
    # A system with a leader usually promises current reads.
    if not design_of(components.system, components.config, record).is_leaderless:
        return False
    kinds = [check_kind(name) for name in failed]
    if any(
        kind.compares_final_reads for kind in kinds
    ):  # replicas that still differ when idle do not merely lag
        return False
    return any(kind.has_model for kind in kinds) or workload in failed


def _undecoded_read(ops: Sequence[Op]) -> str:
    """Return the advice for the first read that returned a number as its text; "" if none did."""
    written = {value for op in ops if op.type == "invoke" for value in _scalars(op.value)}
    results = (_scalars(op.value) for op in ops if op.type == "ok")
    return next(filter(None, (undecoded_hint(result, written) for result in results)), "")


def _scalars(value: object) -> list[object]:
    if isinstance(value, list | tuple):
        return [scalar for item in value for scalar in _scalars(item)]
    return [value] if isinstance(value, int | str) else []


def _ignores_deletes(ops: Sequence[Op]) -> bool:
    """Whether keys were read after they were written and then deleted, and always had a value."""
    is_deleted: dict[str, bool] = {}  # for each written key
    values = []
    for op in ops:
        if op.type != "ok" or not isinstance(op.key, str):
            continue
        if op.f == "write" or (op.f == "delete" and op.key in is_deleted):
            is_deleted[op.key] = op.f == "delete"
        elif op.f == "read" and is_deleted.get(op.key):
            values.append(op.value)
    return len(values) >= READS_OF_DELETED_MIN and None not in values


def _is_down_after_total_outage(record: RunRecord) -> bool:
    """Whether every node was killed at some time, and then the cluster as a whole failed to recover."""
    killed = {node for fault in record.faults for node in fault.killed}
    if not killed.issuperset(record.nodes):
        return False
    recovery = record.recovery
    if recovery is None or recovery.stuck_majority:  # a stuck majority shows that the whole cluster did serve
        return False
    # Either no node is ready, or all are and yet none serves.
    return len(recovery.unready) in (0, len(record.nodes))
