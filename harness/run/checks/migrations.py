"""Derives what the results of earlier releases lack: the signature and the failures."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers import model_by_name, read_history
from splitbrain.checkers.formats.unpack import stored
from splitbrain.checkers.history import Op
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.definition.plan.documents import PLAN_BYTES_MAX, read_json
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.history.linearizable import check_model
from splitbrain.harness.run.checks.history.workload import check_workload
from splitbrain.harness.run.checks.signature import normalize, signature
from splitbrain.harness.store import files
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.failure import CRASH, INVARIANT, Failure
from splitbrain.harness.store.migrations import anomaly_in, violation_in
from splitbrain.harness.store.results import Results, StoredCheck, read_results


def signature_of(run_dir: Path) -> str:
    """Return the failure signature of a stored run (`harness.run.checks.signature`).

    If the run has none, it is derived from the stored checks, and a violation of linearizability is classified by
    checking the history again. No user-defined code is run.

    Raises:
        ConfigError: the results are missing or damaged.
    """
    results = read_results(run_dir)
    if results.signature is not None:
        return results.signature
    checks = {
        name: Check(name, check.verdict, check.lines, results.details[name], is_crash=_is_crash(check))
        for name, check in results.checks.items()
    }
    for check in checks.values():
        if check.valid == "invalid" and (anomaly := anomaly_in(check.details)):
            check.details["anomaly"] = anomaly
    if (invariants := checks.get("invariants")) is not None and invariants.lines:
        violations = results.checks["invariants"].violations() or [violation_in(invariants.lines[0])]
        invariants.details["anomaly"] = normalize(violations[0].invariant)
    linearizable = checks.get("linearizable")
    if linearizable is not None and linearizable.valid == "invalid":
        # With a user's model or a damaged file the violation stays unclassified.
        with contextlib.suppress(OSError, ValueError, KeyError, ConfigError):
            config = json.loads(read_json(run_dir / files.PLAN, "plan", PLAN_BYTES_MAX))["config"]
            limit_ns = int(config["time_limit_s"] * 1e9)
            rechecked = check_model(
                read_history(run_dir / files.HISTORY).lines,
                model_by_name(linearizable.details["model"]),
                confirm="none",
                load_end_ns=limit_ns,
                time_limit_ns=limit_ns,
            )
            if rechecked.valid == "invalid":
                checks["linearizable"] = rechecked
    return signature(list(checks.values()), results.system)


def _is_crash(check: StoredCheck) -> bool:
    return check.verdict == "unknown" and bool(check.anomaly)


def failures_in(results: Results, ops: Sequence[Op]) -> list[Failure]:
    """Return the stored failures; if the run lacks that list, reconstruct those inside the nodes, such as crashes.

    A failure whose time is unknown is placed at the end of the history.
    """
    if results.failures is not msgspec.UNSET:
        return list(results.failures)
    if not ops:
        return []
    end = ops[-1]
    # `wrong_s` is the time of the earliest failure, rounded to a microsecond. Add one, so as not to fall before it.
    time_ns = round(results.wrong_s * 1e9) + 1_000 if results.wrong_s else end.time_ns
    failures = []
    for name, check in results.checks.items():
        # The first violated invariant, or else the name of the check.
        what = next((INVARIANT + violation.invariant for violation in check.violations()), name)
        if check_kind(name).is_inside_nodes and check.valid is False:
            at_ns = end.time_ns if name == "recovery" else time_ns
            failures.append(Failure(None, end.index, at_ns, what, check.anomaly, name))
    if (harness := results.checks.get("harness")) and harness.anomaly:  # this check's anomaly is a crash
        failures.append(Failure(None, end.index, time_ns, CRASH, harness.anomaly, "harness"))
    return failures


def check_again(run_dir: Path, plan: Plan, results: Results) -> tuple[list[Check], Failure | None]:
    """Return the invalid checks of a stored history, and their first failure, or else one inside the nodes."""
    ops = read_history(stored(run_dir / files.HISTORY)).lines
    checks = [check for check in check_workload(ops, resolve(plan.config)) if check.valid == "invalid"]
    failure = next(filter(None, (check.failure for check in checks)), None)
    if failure is None and results.wrong_s:
        failure = next(iter(failures_in(results, ops)), None)
    return checks, failure
