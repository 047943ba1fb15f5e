"""Finds the deletes, scans and workloads that a run on real servers has not tested."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers import Op
from splitbrain.checkers.history import SCAN
from splitbrain.harness.config import Config
from splitbrain.harness.plan.requests import OPTIONAL_OPERATIONS, why_not_sent
from splitbrain.harness.systems.contract import UNSUPPORTED
from splitbrain.harness.systems.tuning import system_of
from splitbrain.harness.verdict import reach
from splitbrain.harness.verdict.signature import normalize

_GAPS = {"delete": reach.DELETES, SCAN: reach.SCANS}


def operation_gaps(ops: Sequence[Op], config: Config) -> dict[str, str]:
    """Return a remedy for deletes and for scans, unless one succeeded or the system has no registers."""
    if "register" not in system_of(config).contracts:
        return {}
    succeeded = {op.f for op in ops if op.type == "ok"}
    return {gap: _remedy(ops, config, f) for f, gap in _GAPS.items() if f not in succeeded}


def _remedy(ops: Sequence[Op], config: Config, f: str) -> str:
    if config.workload != "register":
        return system_of(config).why_not_offered("register", f) or "sweep the workload register"
    errors = {op.error for op in ops if op.f == f}
    if UNSUPPORTED in errors:
        return f"the adapter's `{f}` is not implemented" + (", or returns no mapping" if f == SCAN else "")
    if errors:
        return "none succeeded, so look at their errors in the history"
    return why_not_sent(config, f) or f"sweep, or give --option {f}=true"


def excused_operations(ops: Sequence[Op], config: Config) -> set[str]:
    """Return the optional operations that may lack a success; the reach then names them.

    A run has few of them, so faults may make all fail. An error that no other operation had is no such excuse.
    """
    optional = {f for f in OPTIONAL_OPERATIONS.get(config.workload, ()) if config.workload_options.get(f)}
    if not optional:
        return set()
    errors = {(op.f, normalize(op.error)) for op in ops if op.error}
    expected = {UNSUPPORTED, "mismatch"} | {error for f, error in errors if f not in optional}
    return optional - {f for f, error in errors if error not in expected}
