"""Finds the kinds of request that never succeeded, although no outage explains that."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import groupby

from splitbrain.checkers import Op
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.contract import UNSUPPORTED
from splitbrain.harness.definition.plan.requests import OPTIONAL_OPERATIONS
from splitbrain.harness.run.checks.progress.request_counts import MANY_ERRORS, commonest
from splitbrain.harness.run.checks.signature import normalize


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
            if is_served and run[0].f not in succeeded:
                for op in run:
                    errors[op.f][str(op.error or "no response")] += 1
    return {f: commonest(counts) for f, counts in errors.items()}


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
