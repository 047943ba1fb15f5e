"""`Subject`, the interface to a thing under test: a cluster with a workload, a scenario, or a test on a cluster.

A campaign runs many seeds. It sends a `Task` for each to a worker process and receives a `Result`, so both are plain
data. A plan is the list of operations and faults that is drawn at random from a seed. A scenario is a user's asyncio
test that starts its own nodes. A signature identifies a kind of failure (`harness.run.checks.signature`). Each check of
a run is valid, invalid or unknown; the one named "harness" reports crashed nodes.

A run on real time does not repeat, so no other run can refute what it has shown. Every command asks its `Result`:

    the run                                  property         kept   the command
    is invalid, or a node crashed            is_failure       yes    cannot pass, unless `[accept]` covers each bug
    shows a failure that is not confirmed    is_unconfirmed   yes    cannot pass
    was starved, and shows nothing else      is_starved       yes    does not count it; see `starved_runs`
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

import msgspec

from splitbrain.checkers.validity import Validity
from splitbrain.checkers.verdict.unknown import STARVED, UNCONFIRMED
from splitbrain.harness.definition.choices import Choices
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.config.deadline import Deadline
from splitbrain.harness.definition.config.own_code import short
from splitbrain.harness.run.checks.base import Check, merged, weak_passes
from splitbrain.harness.run.checks.exercise import Exercise
from splitbrain.harness.run.checks.guard import IS_MALFUNCTION
from splitbrain.harness.run.checks.signature import (
    Signature,
    by_relevance,
    signature,
    signatures,
    unknown_code,
)
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.circumstance import Circumstance
from splitbrain.harness.store.failure import CRASH, Failure

if TYPE_CHECKING:
    from splitbrain.checkers import Op
    from splitbrain.harness.definition.plan import Plan
    from splitbrain.harness.run.execute import Execution
    from splitbrain.harness.run.progress import Progress
    from splitbrain.harness.run.rerun import Reruns
    from splitbrain.harness.search.shrink.driver import Shrunk, Step
    from splitbrain.harness.store.facts import RunRecord

SHRINK_S, SHRINK_MAELSTROM_S, SHRINK_REAL_S = 60.0, 300.0, 900.0  # the default budgets of `Subject.shrink`
EVIDENCE_LINES = {"invalid": 23, "unknown": 7}  # how many lines of a check a `Result` keeps, by its verdict
#: The signature of a seed on which a second, confirming checker contradicted the first.
DISAGREEMENT = "internal error: the checkers disagree"
#: The prefix of the signature of a run in which a node crashed.
CRASH_SIGNATURE = "harness: crash: "
#: The reasons for a missing verdict that no such failure explains.
_UNCHECKED = frozenset({"over-budget", "checker-error", "ambiguous-history", "unsuitable-check", STARVED})


class Task(msgspec.Struct, frozen=True):
    """One seed to run.

    Attributes:
        prepared: the settings from which the seed draws its plan.
        keep: store a failure in a run directory.
        plan: run this plan instead of drawing one.
        suite: the name of the nightly suite, which is copied to the result.
        monitors_invariants: without the monitor a run is a third faster, and only the history can show a failure.
        cpu_limit_s: CPU time after which a simulated run is interrupted.
        checks_determinism: a scenario that passes is run twice, and is unknown if the runs differ.
        covered_sites: for each kind of fault, the sites that earlier seeds have covered. Only a search uses it.
        basic_check: the name of the basic check that this task runs, which is copied to the result.
        known_signatures: a run with no other bugs is not run again to check that it replays exactly.
        may_prove, harmless_suspicions: whether a valid run may be followed by a proof
            (`harness.search.subjects.proofs`), and the kinds of suspicion that are not worth one.
        accepted_signatures: those of the bugs that the user may have accepted. A run with no others can still pass,
            so it is followed by a proof too.
    """

    prepared: Prepared
    seed: int
    keep: bool = True
    plan: Plan | None = None
    suite: str = ""
    monitors_invariants: bool = True
    cpu_limit_s: float | None = None
    checks_determinism: bool = False
    covered_sites: dict[str, tuple[str, ...]] = {}
    basic_check: str = ""
    known_signatures: tuple[str, ...] = ()
    deadline: Deadline | None = None
    may_prove: bool = False
    harmless_suspicions: tuple[str, ...] = ()
    accepted_signatures: tuple[str, ...] = ()

    @property
    def config(self) -> Config:
        """The settings before the seed varies them."""
        return self.prepared.config

    @property
    def has_given_length(self) -> bool:
        """Whether the user has set its time limit. A basic check has a length of its own."""
        return "time_limit_s" in self.prepared.explicit and not self.basic_check

    def draw(self) -> Plan:
        """Return the given plan, or else draw that of the seed."""
        return self.plan if self.plan is not None else self.prepared.plan(self.seed, self.covered_sites)

    def choices(self) -> Choices | None:
        """Return the settings of the seed with their reasons; None if the plan is given."""
        return self.prepared.choices(self.seed) if self.plan is None else None

    def knows_bugs_of(self, result: Result) -> bool:
        """Whether every bug of a result has one of the `known_signatures`."""
        return all(bug.signature in self.known_signatures for bug in result.by_bug())

    def may_accept_bugs_of(self, result: Result) -> bool:
        """Whether one of the `accepted_signatures` covers each bug of a result."""
        entries = [Signature.parse(text) for text in self.accepted_signatures]
        for bug in result.by_bug():
            found = Signature.parse(bug.signature)
            if not any(entry.covers(found) for entry in entries):
                return False
        return True

    def may_pass(self, result: Result) -> bool:
        """Whether a result is valid, or would be once its accepted bugs are excused."""
        if not result.is_failure:
            return result.valid == "valid"
        return self.may_accept_bugs_of(result) and result.excused().valid == "valid"


class Bug(NamedTuple):
    """One of the bugs that a run shows."""

    signature: str
    evidence: tuple[str, ...]
    circumstances: frozenset[Circumstance]


class Result(msgspec.Struct, frozen=True):
    """The outcome of one seed; also a line of a sweep's results file.

    Attributes:
        signature: see `harness.run.checks.signature`; empty if the run is valid.
        evidence: the first lines of the checks that are not valid, the deciding one first.
        run_dir: where the failure is stored, if it is.
        faults: how many faults were injected.
        recovered_ms: in a liveness test, how long the healed majority took to answer all its clients.
        effects: for each kind of fault in the configuration, "" if it took effect, else why it did not.
        broken: the names of the invalid checks, plus `CRASH` if a node crashed.
        checks: the verdict of each check; empty if all are valid.
        answered: how many operations succeeded.
        properties: for each `splitbrain.sometimes` that the program reached, whether it ever held.
        other_signatures: those of the further bugs that the run shows.
        command: for a seed that is not valid, the command line that repeats it.
        server_version: see `System.server_version`.
        exercise: what the run put to the test, such as failovers (`harness.run.checks.exercise`). For a scenario it
            has only the exits of nodes that do not count as failures.
        programs: for a failure on a virtual cluster, the digest of each image and program.
        events_sha256: for a failure on virtual time, the digest of the history without its header.
        environment: for such a failure, what its cluster has recorded of the machine.
        basic_check: the name of the basic check, if the run is one. It then does not count as a seed.
        warnings: for a pass, why it is weak.
        code: why the run is unknown (`checkers.verdict.unknown`); else empty.
        never_succeeded: the number of attempts of each kind of operation that never succeeded.
        circumstances: for a failure of a cluster, those of each signature.
        remainder: for a failure, the result of the checks that show no bug, unless that is valid.
        other_evidence: for a failure of a cluster, the `evidence` of each of the other signatures.
        cause: why a checker of the history gave no verdict; the first line of `evidence` then only names it.
        is_unreached: its deadline came before its situation arose, or before the end that the user gave. Unless it has
            failed, it counts for nothing.
        cut: if its deadline has cut it, when: such as "after 12.0 of 25 s".
        checker_error: if the user's checker or model has raised or broken its contract, the message with its traceback.
        latency_ms: for the basic check without faults, the percentiles of its operations.
    """

    seed: int
    valid: Validity
    signature: str = ""
    evidence: tuple[str, ...] = ()
    run_dir: str | None = None
    ops: int = 0
    faults: int = 0
    sim_seconds: float = 0.0
    wall_seconds: float = 0.0
    recovered_ms: float | None = None
    suite: str = ""
    effects: dict[str, str] = {}
    broken: tuple[str, ...] = ()
    checks: dict[str, Validity] = {}
    answered: int = 0
    properties: dict[str, bool] = {}
    other_signatures: tuple[str, ...] = ()
    command: str = ""
    server_version: str | None = None
    exercise: Exercise | None = None
    programs: dict[str, str] = {}
    events_sha256: str = ""
    environment: dict[str, str] = {}
    basic_check: str = ""
    warnings: tuple[str, ...] = ()
    code: str = ""
    never_succeeded: dict[str, int] = {}
    circumstances: dict[str, tuple[Circumstance, ...]] = {}
    remainder: Result | None = None
    other_evidence: dict[str, tuple[str, ...]] = {}
    cause: str = ""
    is_unreached: bool = False
    cut: str = ""
    checker_error: tuple[str, ...] = ()
    latency_ms: dict[str, float] = {}

    def labelled(self, task: Task) -> Result:
        """Return the result with the suite and the basic check of its task."""
        return msgspec.structs.replace(self, suite=task.suite, basic_check=task.basic_check)

    @property
    def bugs(self) -> list[Bug]:
        """The bugs that the run shows, the deciding one first. A results file has them in five fields."""
        evidence = self.other_evidence | {self.signature: self.evidence}
        texts = (self.signature, *self.other_signatures) if self.is_failure else ()
        return [Bug(text, evidence.get(text, self.evidence), self.circumstances_of(text)) for text in texts]

    @property
    def signatures(self) -> tuple[str, ...]:
        return tuple(bug.signature for bug in self.bugs)

    def by_bug(self) -> list[Result]:
        """Return the result once for each bug that is not the echo of another, under that bug's signature."""
        echoes = {echo for check in self.broken for echo in check_kind(check).echoes}
        return [
            self.as_bug(bug.signature)
            for bug in self.bugs
            if bug.signature == self.signature
            or Signature.parse(bug.signature).check not in echoes
            or bug.circumstances & {Circumstance.WITHOUT_PANIC, Circumstance.WITHOUT_READS}
        ]

    def as_bug(self, signature: str) -> Result:
        """Return the result with this one of its signatures first."""
        others = {bug.signature: bug.evidence for bug in self.bugs}
        own = others.pop(signature, self.evidence)
        return msgspec.structs.replace(
            self, signature=signature, evidence=own, other_signatures=tuple(others), other_evidence=others
        )

    def circumstances_of(self, signature: str) -> frozenset[Circumstance]:
        of_run = Circumstance.AFTER_FAULT if self.faults else Circumstance.NO_FAULT
        return frozenset(self.circumstances.get(signature, (of_run,)))

    def excused(self) -> Result:
        """Return the result of a run whose bugs are all accepted. If that is valid, `broken` still names them."""
        rest = self.remainder or Result(self.seed, Validity.VALID, broken=self.broken)
        fields = (
            "valid",
            "signature",
            "other_signatures",
            "evidence",
            "cause",
            "checks",
            "code",
            "broken",
            "remainder",
        )
        excused = msgspec.structs.replace(self, **{field: getattr(rest, field) for field in fields})
        if self.is_cut_short and self.exercise is not None:
            # If the accepted bug took a node out of service, its errors do not show that a kind of request is broken.
            exercise = msgspec.structs.replace(self.exercise, isolated_errors={})
            return msgspec.structs.replace(excused, exercise=exercise)
        return excused

    @property
    def is_cut_short(self) -> bool:
        """Whether a bug kept the run from testing all of its plan."""
        return "stopped" in self.checks or any(check_kind(name).cuts_run_short for name in self.broken)

    @property
    def is_failure(self) -> bool:
        """Whether the run shows a bug: it is invalid, or a node crashed."""
        return self.valid == "invalid" or CRASH in self.broken

    @property
    def is_unconfirmed(self) -> bool:
        """Whether the run is unknown because it shows a failure that could not be confirmed."""
        return self.code in UNCONFIRMED

    @property
    def is_starved(self) -> bool:
        """Whether the run is unknown only because the machine gave it too little CPU time."""
        return self.code == STARVED

    @property
    def must_be_kept(self) -> bool:
        """Whether no passing run may take its place in the store or in the summary."""
        return self.is_failure or self.is_unconfirmed or self.is_starved

    @property
    def is_counted(self) -> bool:
        """Whether it is among the runs that give a campaign its verdict."""
        return self.is_failure or not (self.is_unreached or self.is_starved)

    @property
    def is_thin(self) -> bool:
        """Whether the run is unknown only because it tested too little.

        Some kind of operation never succeeded (the check "stats"), or there was an outage ("availability").
        """
        if self.is_starved:
            return False
        not_valid = {name for name, valid in self.checks.items() if valid != "valid"}
        return self.valid == "unknown" and bool(not_valid) and not_valid <= {"stats", "availability"}

    @property
    def reason(self) -> str:
        """Why the run is not valid, in one line."""
        return self.cause or next(iter(self.evidence), "").strip() or self.signature

    @property
    def further_reasons(self) -> list[str]:
        """The evidence after `reason`, which has each node's error and the remedy. A traceback is shown apart."""
        lines = [line.strip() for line in self.evidence if line not in self.checker_error]
        return lines[lines.index(self.reason) + 1 :] if self.reason in lines else []


class StoredRun(NamedTuple):
    """A stored failure to shrink, with the options of the search. Shrinking on real nodes requires one.

    Attributes:
        store: the directory in which the shrunk run is stored.
        tries: how often a candidate may be run on real nodes.
        report: called after each attempt.
        reruns: runs several candidates at a time, if they may share the machine.
    """

    run_dir: Path
    store: Path
    tries: int
    report: Callable[[Step[Plan]], None]
    reruns: Reruns | None = None


class Reduction(NamedTuple):
    """A shrunk plan with the timeline of its run.

    Attributes:
        story: the timeline, as text.
        search: the statistics of the search. Its `cases` are empty if real nodes did not fail again.
        execution: on real nodes, the stored run in which the plan failed.
        failure: for a workload, the failure that the search has kept.
        other_runs: on real time, the first stored run with each failure that the original did not have.
    """

    plan: Plan
    story: str
    search: Shrunk[Any, Any]
    execution: Execution | None = None
    failure: Failure | None = None
    other_runs: Sequence[Execution] = ()

    @property
    def is_interrupted(self) -> bool:
        """Whether the user ended the search."""
        return self.search.is_interrupted


class Rerun(NamedTuple):
    """The outcome of a run that is not stored: its failures, and its history without the header."""

    failures: Sequence[Failure]
    history: bytes

    @classmethod
    def of(cls, checks: Sequence[Check], ops: Sequence[Op], record: RunRecord) -> Rerun:
        from splitbrain.harness.run.checks.failures import failures_of  # noqa: PLC0415 - loads the checkers

        return cls(failures_of(checks, ops, record), _encoded(ops))


def _encoded(ops: Sequence[Op]) -> bytes:
    from splitbrain.checkers import encode_op  # noqa: PLC0415 - a passing scenario needs no checkers

    return b"".join(map(encode_op, ops))


def with_digest(result: Result, ops: Sequence[Op]) -> Result:
    """Add the digest of a failing run's events."""
    if not result.is_failure:
        return result
    return msgspec.structs.replace(result, events_sha256=hashlib.sha256(_encoded(ops)).hexdigest())


class Subject(Protocol):
    """A thing under test."""

    def validate(self, plan: Plan) -> None:
        """Raise a `SplitbrainError` if the plan cannot run here, before anything is started or stored."""

    def run(self, task: Task) -> Result:
        """Run and check one seed; if `Task.keep` is set, store a failure."""

    def execute(self, plan: Plan, run_dir: Path, progress: Progress) -> Execution:
        """Run and check a plan, and fill its run directory, including the HTML report."""

    def rerun(self, plan: Plan) -> Rerun:
        """Run and check a plan, and store nothing."""

    def timeline(self, plan: Plan, signature: str = "") -> str:
        """Run a deterministic plan that fails, and describe what happens. `signature` selects one of several bugs."""

    def shrink(
        self, plan: Plan, seconds: float | None, stored: StoredRun | None = None, signature: str = ""
    ) -> Reduction | None:
        """Search for a smaller plan with the same signature; None if the plan does not fail, or cannot be shrunk.

        `signature` selects one of several bugs; by default the search keeps the first.
        """


def result_of(seed: int, checks: Sequence[Check], system: str) -> Result:
    """Reduce the checks of a run to a result; the caller adds the counts and durations."""
    verdict = merged(checks)
    if verdict == "valid":
        return Result(seed, verdict, warnings=weak_passes(checks))

    evidence: list[str] = []
    failing = by_relevance(checks)
    for check in failing:
        kept = list(check.lines[: EVIDENCE_LINES[check.valid]])
        if kept and not check.has_headline:  # its last line has the remedy
            kept[-1] = check.lines[-1]
        evidence += kept

    # If the most relevant message is the headline of an unknown check, the line below it gives the cause.
    cause = ""
    with_message = [check for check in failing if check.lines]
    if with_message:
        first = with_message[0]
        if first.valid == "unknown" and first.has_headline and len(first.lines) > 1:
            cause = first.lines[1].strip()

    broken = [short(check.name) for check in checks if check.valid == "invalid"]
    if any(check.name == "harness" and check.shows_bug for check in checks):
        broken.append(CRASH)

    never_succeeded = {}
    for check in checks:
        if check.name == "stats":
            never_succeeded = check.details.get("never_succeeded", {})
            break

    result = Result(
        seed,
        verdict,
        signature=signature(checks, system),
        evidence=tuple(evidence),
        cause=cause,
        broken=tuple(broken),
        other_signatures=signatures(checks, system)[1:],
        code=unknown_code(checks),
        never_succeeded=never_succeeded,
        checker_error=next((check.lines for check in checks if check.details.get(IS_MALFUNCTION)), ()),
        checks={short(check.name): Validity(check.valid) for check in checks},
    )
    if not result.is_failure:
        return result

    # The remainder is what the run would be without its bugs. It counts if the user accepts those.
    others = [_without_bug(check, is_cut_short=result.is_cut_short) for check in checks]
    remainder = result_of(seed, others, system)
    if remainder.valid == "valid":
        return result
    return msgspec.structs.replace(result, remainder=remainder)


def _without_bug(check: Check, *, is_cut_short: bool) -> Check:
    """Return what remains of a check if the run's bugs are accepted.

    A bug that cuts a run short explains missing observations. It never excuses operations that did not succeed once,
    or observations that were made and not checked.
    """
    rest = check.unexamined if check.shows_bug else check
    if rest is None or (is_cut_short and rest.name != "stats" and rest.code not in _UNCHECKED):
        return Check(check.name, "valid")
    return rest


def effects_of(kinds: Sequence[str], checks: Sequence[Check]) -> dict[str, str]:
    """Return `Result.effects` for these kinds of fault."""
    why_no_effect: Mapping[str, str] = {}
    for check in checks:
        if check.name == "faults":  # it has no details if it crashed, and then no effect is known
            why_no_effect = check.details.get("without_effect", dict.fromkeys(kinds, "its check crashed"))
    return {kind: why_no_effect.get(kind, "") for kind in kinds}


def error_result(task: Task, message: str) -> Result:
    """Return the result of a task that raised an exception, or whose worker died."""
    code = "harness-error"
    crash_signature = Signature("crashed", code, short(task.config.system))
    return Result(
        task.seed, Validity.UNKNOWN, str(crash_signature), evidence=(mask(message),), code=code
    ).labelled(task)
