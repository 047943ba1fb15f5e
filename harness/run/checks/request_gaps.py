"""Finds the kinds of request that a run on real servers has not tested, because none was sent or none succeeded."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from itertools import groupby

from splitbrain.checkers import Op
from splitbrain.checkers.history import SCAN
from splitbrain.harness.definition import workloads
from splitbrain.harness.definition.config import Config, obstacles
from splitbrain.harness.definition.config.obstacles import Cause, Obstacle, by_sweep, give
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.drivers.contract import UNSUPPORTED
from splitbrain.harness.definition.plan.requests import OPTIONAL_OPERATIONS, why_not_sent
from splitbrain.harness.run.checks.exercise import MANY_ERRORS, commonest
from splitbrain.harness.run.checks.signature import normalize

_GAPS = {"delete": obstacles.DELETES, SCAN: obstacles.SCANS}


def operation_gaps(ops: Sequence[Op], system: Driver, config: Config) -> dict[str, Obstacle]:
    """Return the obstacles to deletes and scans, unless one succeeded or the system has no registers."""
    if "register" not in system.contracts:
        return {}
    succeeded = {op.f for op in ops if op.type == "ok"}
    return {gap: _obstacle(ops, system, config, f) for f, gap in _GAPS.items() if f not in succeeded}


def _obstacle(ops: Sequence[Op], system: Driver, config: Config, f: str) -> Obstacle:
    errors = {op.error for op in ops if op.f == f and config.workload == "register"}
    if UNSUPPORTED in errors:
        reason = f"the adapter's `{f}` is not implemented" + ", or returns no mapping" * (f == SCAN)
        return Obstacle(Cause.ADAPTER, reason, f"complete the adapter's `{f}`")
    if errors:
        return Obstacle(Cause.SEEDS, "none succeeded", "look at their errors in the history")
    if config.workload == "register":
        return why_not_sent(system, config, f) or by_sweep(f"--option {f}=true")
    flag = "--workload register"
    other_workload = by_sweep(flag) if "register" in system.sweep_workloads else give("", *flag.split())
    return system.obstacle_to_operation("register", f) or other_workload


def isolated_errors(ops: Sequence[Op], config: Config) -> dict[str, dict[str, int]]:
    """Count the errors of each kind of operation that never succeeded, as far as no outage explains them.

    That is so if the same client's nearest operations of other kinds, before and after, got their results.
    """
    succeeded = {op.f for op in ops if op.type == "ok"}
    by_client: dict[int, list[Op]] = defaultdict(list)
    for op in ops:
        if isinstance(op.process, int) and op.type != "invoke" and op.error != UNSUPPORTED:
            by_client[op.process % config.concurrency].append(op)
    errors: dict[str, Counter[str]] = defaultdict(Counter)
    for completions in by_client.values():
        runs = [[*run] for _, run in groupby(completions, key=lambda op: op.f in succeeded)]
        for before, run, after in zip([[], *runs], runs, [*runs[1:], []], strict=False):
            neighbours = (*before[-1:], *after[:1])
            is_served = neighbours and all(op.type == "ok" or op.error == "mismatch" for op in neighbours)
            for op in run if is_served and run[0].f not in succeeded else ():
                errors[op.f][str(op.error or "no response")] += 1
    return {f: commonest(counts) for f, counts in errors.items()}


def switches(system: Driver, config: Config, kinds: Iterable[str]) -> dict[str, str]:
    """Return the setting that turns off each of these kinds of operation, if it has one."""
    options = workloads.settings_of(config)
    is_drawn = config.workload in system.sweep_workloads[1:]
    other_workloads = f"`sweep_workloads` without {config.workload}" if is_drawn else ""
    return {f: f"--option {f}=false" if options.get(f) is True else other_workloads for f in kinds}


def required_operations(ops: Sequence[Op], config: Config) -> Sequence[Op]:
    """Return the history without the kinds of operation that need not succeed."""
    excused = excused_operations(ops, config)
    if not excused:
        return ops
    return [op for op in ops if op.f not in excused]


def excused_operations(ops: Sequence[Op], config: Config) -> set[str]:
    """Return the optional operations that may lack a success; the reach then names them.

    A run has few of them, so faults may make all fail. An error that no other operation had is no such excuse,
    and nor are many errors between the successes of other operations.
    """
    optional = {f for f in OPTIONAL_OPERATIONS.get(config.workload, ()) if config.workload_options.get(f)}
    if not optional:
        return set()
    errors = {(op.f, normalize(op.error)) for op in ops if op.error}
    expected = {UNSUPPORTED, "mismatch"} | {error for f, error in errors if f not in optional}
    isolated = isolated_errors(ops, config)
    broken = {f for f in optional if sum(isolated.get(f, {}).values()) >= MANY_ERRORS}
    return optional - broken - {f for f, error in errors if error not in expected}
