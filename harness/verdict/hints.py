"""Names the declaration with which a failure would be the system's design, and no bug."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from splitbrain.checkers import Op
from splitbrain.harness.plan import replication
from splitbrain.harness.plan.components import EVENTUAL_CHECKERS, Components
from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.systems.damaged_values import undecoded_hint
from splitbrain.harness.verdict.checks import Check

READS_OF_DELETED_MIN = 2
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


def hints_for(
    checks: Sequence[Check], ops: Sequence[Op], components: Components, record: RunRecord
) -> Iterator[str]:
    """Yield the hints that fit the failed checks of a run."""
    config, system = components.config, components.system
    failed = {check.name for check in checks if check.valid == "invalid"}
    if not failed or system.adapter is None or system.service is None:
        return
    if undecoded := _undecoded_read(ops):
        yield undecoded
        return
    if "linearizable" in failed and _ignores_deletes(ops):
        yield DELETE_HINT
    if not replication.is_replicated(config):
        return
    may_be_stale = config.workload in EVENTUAL_CHECKERS and not failed.isdisjoint(
        ("linearizable", config.workload)
    )
    if (
        may_be_stale
        and record.facts.is_leaderless
        and not components.is_eventual
        and "agreement" not in failed
    ):
        yield EVENTUAL_HINT
    killed = {node for fault in record.faults for node in fault.killed}
    is_declared = system.service.has_operator_step or not system.survives_total_outage
    if "recovery" in failed and killed >= set(record.nodes) and not is_declared and _is_all_down(record):
        yield OPERATOR_HINT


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


def _is_all_down(record: RunRecord) -> bool:
    recovery = record.recovery
    return (
        recovery is not None
        and not recovery.stuck_majority
        and len(recovery.unready) in (0, len(record.nodes))
    )
