"""The results of a run as typed values: what `results.json` of its directory holds.

Rules of this module
    1. `run_of` reads what `harness.verdict.report.results` makes, and the files of every earlier version. A field that
       an older file does not have gets its default; one that is not known here is left out.
    2. History, plan and report are read from the run directory when they are asked for.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers import History, read_history
from splitbrain.harness import plan as plans
from splitbrain.harness.errors import VALID_OF_JSON, ConfigError, Valid
from splitbrain.harness.plan import Plan
from splitbrain.harness.record import store


class CheckResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one check of a run.

    Attributes:
        name: the name of the check, such as `linearizable`, `stats` or `harness`; docs/verdicts.md lists them.
        valid: `valid`, `invalid` or `unknown`.
        lines: the human-readable explanation.
    """

    name: str
    valid: Valid
    lines: tuple[str, ...] = ()


class FaultResult(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of one fault of a run.

    Attributes:
        kind: the name of the fault, as in `--fault`.
        description: a one-line description that names the affected nodes.
        start_s, stop_s: when the fault was active, in seconds since the start of the run; None if it was not injected.
        overlapped_ops: the number of operations that were in flight while it was active.
        proof: `proved` (a probe saw the effect), `refuted` (the effect was absent) or `unproved` (no evidence).
        evidence: the observations of the probes.
        caused: the number of cluster events of each kind, such as elections, during the fault and up to 1 s after it.
    """

    id: str
    kind: str
    description: str = ""
    start_s: float | None = None
    stop_s: float | None = None
    overlapped_ops: int = 0
    proof: str = ""
    evidence: tuple[str, ...] = ()
    caused: dict[str, int] = {}


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a finished run.

    Attributes:
        valid: `valid`, `invalid` or `unknown`: the worst result of its checks.
        seed: the seed of all its random choices.
        directory: the run directory.
        ops, ok, fail, info: the total number of operations, and the number with each outcome.
        faults: the outcome of each fault.
        checks: the result of each check.
        sim_seconds: the duration of the run on the cluster's clock.
        wall_seconds: the real time spent running and checking.
        history_sha256: a digest of the history; identical simulated runs have the same digest.
        bug: the seeded bug that was enabled in the system, or None.
        signature: the failure signature; empty for a valid run, and for a run stored by an earlier release.
    """

    valid: Valid
    seed: int
    directory: Path
    ops: int
    ok: int
    fail: int
    info: int
    faults: tuple[FaultResult, ...] = ()
    checks: tuple[CheckResult, ...] = ()
    sim_seconds: float = 0.0
    wall_seconds: float = 0.0
    history_sha256: str = ""
    system: str = ""
    workload: str = ""
    cluster: str = ""
    bug: str | None = None
    interrupted: bool = False
    signature: str = ""

    @property
    def history(self) -> History:
        """The history of client operations, read from the run directory."""
        return read_history(self.directory / store.HISTORY)

    @property
    def plan(self) -> Plan:
        """The plan that was executed, read from the run directory."""
        return plans.read(self.directory / store.PLAN)

    @property
    def report(self) -> str:
        """The human-readable report, read from the run directory."""
        return (self.directory / store.REPORT).read_text(encoding="utf-8")


def read_run(directory: str | Path) -> Run:
    """Read the result of a run from its directory.

    Raises:
        ConfigError: the directory does not contain a finished run.
    """
    file = Path(directory) / store.RESULTS
    try:
        return run_of(json.loads(file.read_bytes()), Path(directory))
    except OSError as error:
        raise ConfigError(f"{file}: {error.strerror}; give the directory of a finished run") from None
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ConfigError(f"{file} holds no results of a run ({error}); give another run directory") from None


def run_of(results: Mapping[str, Any], directory: Path) -> Run:
    """The typed form of results."""
    checks = [
        {"name": name, "valid": VALID_OF_JSON[check["valid"]], "lines": check["lines"]}
        for name, check in results["checks"].items()
    ]
    known = {
        "valid": VALID_OF_JSON[results["valid"]],
        "directory": directory,
        "faults": results["fault_events"],
        "checks": checks,
    }
    return msgspec.convert({**results, **known}, Run, strict=False)
