"""The signature of a stored run, also of one from a release that stored no signatures."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

from splitbrain.checkers import model_by_name, read_history
from splitbrain.harness.definition.plan.documents import PLAN_BYTES_MAX, read_json
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.linearizable import check_model
from splitbrain.harness.run.checks.signature import normalize, signature
from splitbrain.harness.store import files
from splitbrain.harness.store.migrations import anomaly_in, violation_in
from splitbrain.harness.store.results import read_results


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
        name: Check(name, check.verdict, check.lines, results.details[name])
        for name, check in results.checks.items()
    }
    for check in checks.values():
        if check.valid == "invalid" and (anomaly := anomaly_in(check.details)):
            check.details["anomaly"] = anomaly
    if (invariants := checks.get("invariants")) is not None and invariants.lines:
        invariants.details["anomaly"] = normalize(violation_in(invariants.lines[0]).invariant)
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
