"""`results.json` as a typed value, `Results`, with its one reader; and `Run`, its view in the Python API.

A missing field gets its default, and an unknown one is ignored. The reader applies `harness.store.migrations`.

A signature is a short text that identifies a failure across runs. A finding is the structured form of a problem that a
check found.
"""

from __future__ import annotations

from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import msgspec
from msgspec import UNSET, UnsetType

from splitbrain.checkers.formats.unpack import read_document, stored
from splitbrain.checkers.history import History, HistoryError
from splitbrain.checkers.interpret.files import read_history
from splitbrain.checkers.validity import Judged, Validity
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.errors import VALID_OF_JSON, ConfigError
from splitbrain.harness.store import files, links
from splitbrain.harness.store.cluster_facts import Facts
from splitbrain.harness.store.failure import Failure

if TYPE_CHECKING:
    from splitbrain.harness.definition.plan import Plan

_FILE_BYTES_MAX = 1 << 30
#: Where the JSON of a run, among its checks, and that of a campaign have the figures.
FIGURES_KEY = "exercised"
SUMMARY_FIELDS = (
    "valid", "seed", "ops", "ok", "fail", "info", "faults", "run_dir", "sim_seconds", "wall_seconds", "history_sha256",
    "signature", "code",
)  # fmt: skip


class CheckResult(msgspec.Struct, Judged, frozen=True, kw_only=True):
    """The result of one check of a run. It is true only if it is valid.

    Attributes:
        name: the name of the check, such as `linearizable`, `stats` or `harness`; docs/verdicts.md lists them.
        valid: `valid`, `invalid` or `unknown`.
        lines: the human-readable explanation.
        code: the stable code of its first finding, such as `node-crashed`; docs/store.md lists them. Empty if the
            run has stored none.
    """

    name: str
    valid: Validity
    lines: tuple[str, ...] = ()
    code: str = ""

    def _reasons(self) -> list[str]:
        return [f"the check {self.name} is {self.valid}", *self.lines]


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


class StoredFault(FaultResult, frozen=True, kw_only=True):
    """An entry of `fault_events`; docs/store.md describes the fields."""

    text: str = ""
    overlapped_by_outcome: dict[str, int] = {}
    overlapped_indexes: tuple[int, ...] = ()
    is_late: bool = False
    requested_ms: tuple[int, int] | None = None
    leader: str | None = None
    trigger: str | None = None
    set_off: int | UnsetType = UNSET  # how often the trigger fired; unset for a fault without a trigger
    pinned: dict[str, Any] | UnsetType = (
        UNSET  # at a site or a deadline: an event that repeats this injection
    )
    hit_leader: bool = False

    @property
    def is_armed(self) -> bool:
        """Whether the entry stands for a fault that waits for a trigger. Each of its injections has its own entry."""
        return self.set_off is not UNSET


class StoredCheck(msgspec.Struct, frozen=True):
    """The fields that the entries of `checks` share; each check adds figures of its own."""

    valid: bool | Literal["unknown"]
    lines: tuple[str, ...] = ()
    findings: tuple[dict[str, Any], ...] = ()
    anomaly: str = ""
    evidence: tuple[str, ...] = ()
    cause: str | None = None
    figure: dict[str, Any] | None = None

    def __post_init__(self) -> None:
        self.violations()  # fail now if a finding is malformed

    @property
    def verdict(self) -> Validity:
        """The field `valid` as a word."""
        return VALID_OF_JSON[self.valid]

    @property
    def code(self) -> str:
        """The code of the first finding; empty if there is none."""
        return str(self.findings[0].get("code", "")) if self.findings else ""

    def violations(self) -> list[InvariantViolation]:
        """Return the findings that are violated invariants."""
        code = InvariantViolation.__struct_config__.tag
        return [
            msgspec.convert(finding, InvariantViolation)
            for finding in self.findings
            if finding.get("code") == code
        ]


class StoredSettings(msgspec.Struct, frozen=True):
    """The kind of a run, its background, its load, and the reason for each setting that was given or changed."""

    kind: str
    rate_hz: float
    time_limit_s: float
    reasons: dict[str, str]
    background: str = ""

    def lines(self) -> list[str]:
        under = f", under the background fault {self.background}" if self.background else ""
        return [
            f"kind of run: {self.kind}{under}",
            f"rate {self.rate_hz:g}/s: {self.reasons.get('rate_hz', 'the default')}",
            f"length {self.time_limit_s:g} s: {self.reasons.get('time_limit_s', 'the default')}",
        ]


class UsedExcuse(msgspec.Struct, frozen=True, kw_only=True):
    """An entry of `excuses`: a row of `nemesis.excuses`, its nodes, and the times of its first and its last use."""

    name: str
    nodes: tuple[str, ...] = ()
    from_s: float | None = None
    to_s: float | None = None


class Results(msgspec.Struct, kw_only=True, dict=True):
    """The content of `results.json`; docs/store.md describes the fields.

    Attributes:
        signature: None if the run has not stored it; see `harness.run.checks.migrations`.
        code: why the run is unknown (`checkers.verdict.unknown`); else empty.
        details: the field `checks`, with all figures of each check.
        wrong_s: the time of the earliest failure; None if there is none.
        failures: the failures of all checks; the first is the one that the signature names.
        reach: on real servers, what was tested and what was not (`harness.run.checks.coverage.reach`).
        rerun_command: the command that repeats a single run that did not pass.
        settings: unset if the run was given its plan.
        design: see `harness.run.checks.design.Design`.
        final_index: see `harness.store.facts.RunRecord`.
    """

    valid: bool | Literal["unknown"]
    seed: int
    signature: str | None = None
    code: str = ""
    ops: int
    ok: int
    fail: int
    info: int
    faults: int = 0
    run_dir: str = ""
    sim_seconds: float = 0.0
    wall_seconds: float = 0.0
    history_sha256: str = ""
    system: str = ""
    workload: str = ""
    cluster: str = ""
    bug: str | None = None
    skipped: int = 0
    interrupted: bool = False
    by_f: dict[str, dict[str, int]] = {}
    latency_ms: dict[str, float] = {}
    availability: dict[str, Any] = {}
    details: dict[str, dict[str, Any]] = msgspec.field(name="checks")
    fault_events: tuple[StoredFault, ...] = ()
    stored_facts: dict[str, Any] = msgspec.field(name="facts", default_factory=dict)
    wrong_s: float | UnsetType | None = UNSET
    failures: tuple[Failure, ...] | UnsetType = UNSET
    reach: dict[str, Any] | UnsetType = UNSET
    rerun_command: str | UnsetType = UNSET
    settings: StoredSettings | UnsetType = UNSET
    design: dict[str, Any] = {}
    final_index: int | None = None
    excuses: tuple[UsedExcuse, ...] = ()

    @property
    def verdict(self) -> Validity:
        """The field `valid` as a word."""
        return VALID_OF_JSON[self.valid]

    @property
    def failure(self) -> Failure | None:
        """The failure that the signature names."""
        return self.failures[0] if self.failures else None

    @property
    def figures(self) -> dict[str, Any]:
        """What all checks have counted; see `harness.run.checks.figures`."""
        return self.details.get(FIGURES_KEY, {})

    @property
    def facts(self) -> Facts:
        """The typed view of `stored_facts`."""
        return Facts.of(self.stored_facts)

    @cached_property
    def checks(self) -> dict[str, StoredCheck]:
        """The typed part of each check, by its name."""
        return msgspec.convert(self.details, dict[str, StoredCheck])

    def summary(self) -> dict[str, Any]:
        """Return the fields that `--json` prints."""
        reach = {} if self.reach is UNSET else {"reach": self.reach}
        return {name: getattr(self, name) for name in SUMMARY_FIELDS} | reach


def read_results(run_dir: Path) -> Results:
    """Read the results of a run, or raise `ConfigError` if they are missing or damaged."""
    links.require_contained(run_dir)  # refuse pipes, devices, and links that lead out of the directory
    file = run_dir / files.RESULTS
    try:
        results = msgspec.json.decode(read_document(stored(file), str(file), _FILE_BYTES_MAX), type=Results)
        _ = results.checks, results.facts  # converted lazily, so fail now if they are malformed
    except OSError as error:
        raise ConfigError(
            f"{file}: {error.strerror}; give the directory of a run that has finished"
        ) from None
    except (ValueError, HistoryError, RecursionError) as error:
        raise ConfigError(f"{file} holds no results of a run ({error}); give another run directory") from None
    if results.design:  # every run stores that today
        return results
    from splitbrain.harness.store import migrations  # noqa: PLC0415 - slow to load

    document = msgspec.to_builtins(results)
    migrations.upgrade(document, run_dir)
    return msgspec.convert(document, Results)


def find_results(run_dir: Path) -> Results | None:
    """Like `read_results`, but return None for a run that was killed or is still running."""
    if stored(run_dir / files.RESULTS).exists():
        return read_results(run_dir)
    links.require_contained(run_dir)
    return None


class Run(msgspec.Struct, Judged, frozen=True, kw_only=True):
    """The result of a finished run. It is true only if it is valid.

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
        signature: the failure signature; empty for a valid run, and for one that has stored none.
        code: for an unknown run, the stable code of its reason (docs/verdicts.md); else empty.
    """

    valid: Validity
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
    code: str = ""

    def _reasons(self) -> list[str]:
        reasons = (line for check in self.checks if not check for line in check._reasons())  # noqa: SLF001
        return [f"the run {self.directory} is {self.valid}", *reasons]

    @property
    def history(self) -> History:
        """The history of client operations, read from the run directory."""
        return read_history(self.directory / files.HISTORY)

    @property
    def plan(self) -> Plan:
        """The plan that was executed, read from the run directory."""
        from splitbrain.harness.definition import plan as plans  # noqa: PLC0415 - slow to load

        return plans.read(self.directory / files.PLAN)

    @property
    def report(self) -> str:
        """The human-readable report, read from the run directory."""
        return (self.directory / files.REPORT).read_text(encoding="utf-8")


def read_run(directory: str | Path) -> Run:
    """Read the result of a run from its directory.

    Raises:
        ConfigError: the directory does not contain a finished run.
    """
    return run_of(read_results(Path(directory)), Path(directory))


def run_of(results: Results, directory: Path) -> Run:
    """Return the view of results that the Python API offers."""
    fields = msgspec.structs.asdict(results) | {
        "valid": results.verdict,
        "directory": directory,
        "signature": results.signature or "",
        "faults": [msgspec.structs.asdict(fault) for fault in results.fault_events],
        "checks": [
            CheckResult(name=name, valid=check.verdict, lines=check.lines, code=check.code)
            for name, check in results.checks.items()
        ],
    }
    return msgspec.convert(fields, Run)
