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
    """One check of a run.

    Attributes:
        name: such as `linearizable`, `stats` or `harness`; docs/workloads.md lists them.
        valid: `valid`, `invalid` or `unknown`.
        lines: the reasons, for people.
    """

    name: str
    valid: Valid
    lines: tuple[str, ...] = ()


class FaultResult(msgspec.Struct, frozen=True, kw_only=True):
    """One fault of a run.

    Attributes:
        kind: what `--fault` calls it.
        description: one line, with the nodes that it hit.
        start_s, stop_s: when it was in force, in seconds of the run; None where it was not injected.
        overlapped_ops: how many operations were under way meanwhile.
        proof: `proved`, `unproved` or another word of `nemesis.live.proof`.
        evidence: what a probe found.
        caused: what the cluster did meanwhile and shortly after, by kind.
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
    """A run that is over.

    Attributes:
        valid: `valid`, `invalid` or `unknown`: the worst of its checks.
        seed: the root of its random choices.
        directory: where it is stored.
        ops, ok, fail, info: how many operations there were, and how they ended.
        faults: what became of each fault.
        checks: what was checked, and what came of it.
        sim_seconds: length of the run on the cluster's clock.
        wall_seconds: how long running and checking took.
        history_sha256: digest of the history; equal for equal runs of the simulator.
        bug: the seeded bug that the system had, or None.
        signature: identifies the kind of failure; empty for a valid run, and for one of an earlier release.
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
        """What clients asked, and what they were told."""
        return read_history(self.directory / store.HISTORY)

    @property
    def plan(self) -> Plan:
        """The plan that was performed."""
        return plans.read(self.directory / store.PLAN)

    @property
    def report(self) -> str:
        """The report for people."""
        return (self.directory / store.REPORT).read_text(encoding="utf-8")


def read_run(directory: str | Path) -> Run:
    """The run that a run directory holds.

    Raises:
        ConfigError: the directory holds no finished run.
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
