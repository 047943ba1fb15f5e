"""A workload on a cluster, as a `Subject`.

How a seed is run depends on `Config.repeatability`. A simulated run ("exact") is made in memory, and only a failure is
stored, by running its plan again. Any other run is stored as it goes, and removed if it is valid. Real programs on
virtual time ("checked") should be deterministic, and a failure is run a second time to verify that.

`present` writes the HTML report of a stored run. Ctrl-C during a run does not raise an exception: the run stops early
and is marked as `interrupted`.
"""

from __future__ import annotations

import copy
import dataclasses
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import asdict, replace

from splitbrain.checkers import read_history
from splitbrain.harness import clusters
from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.config.deadline import Deadline
from splitbrain.harness.config.obstacles import (
    TOO_FEW_SEEDS,
    setting,
)
from splitbrain.harness.config.requirements import fault_kinds
from splitbrain.harness.errors import (
    JSON_VALID,
    DisagreementError,
    InternalError,
    SetupError,
    Valid,
)
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.run_kinds import kinds_of_seeds
from splitbrain.harness.plan.run_table import ROWS
from splitbrain.harness.process.interrupts import UNINTERRUPTED
from splitbrain.harness.record import files, node_events, store
from splitbrain.harness.record.divergence import events_of, events_sha256
from splitbrain.harness.record.ending import BUDGET_CHECK
from splitbrain.harness.record.quorums import Suspicion
from splitbrain.harness.report.artifacts import present
from splitbrain.harness.run.execute import Execution, execute, online_check
from splitbrain.harness.run.in_memory import run_in_memory
from splitbrain.harness.run.progress import Announcer, Progress, QuietProgress
from splitbrain.harness.subjects import proofs
from splitbrain.harness.subjects.base import (
    Reduction,
    Rerun,
    Result,
    StoredRun,
    Task,
    effects_of,
    result_of,
    with_digest,
)
from splitbrain.harness.subjects.circumstances import with_circumstances
from splitbrain.harness.subjects.coverage import Observer
from splitbrain.harness.subjects.settings import rerun_command
from splitbrain.harness.subjects.stored_failures import note_stored
from splitbrain.harness.subjects.variation import NARROWING_SETTINGS
from splitbrain.harness.verdict import exercise
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.failures import failures_of
from splitbrain.harness.verdict.signature import Signature


class ClusterSubject:
    """A system, a workload and faults, on any kind of cluster; satisfies `Subject`.

    Args:
        generator: chooses the clients' operations during a stored run, in place of the plan's operations.

    Attributes:
        original_sha256: in a replay, the digest of the original events; "" if that is not known.
    """

    def __init__(self, generator: object = None) -> None:
        self.original_sha256: str | None = None
        self._generator = generator

    def validate(self, plan: Plan) -> None:
        """Reject a plan that this cluster or machine cannot perform."""
        online_check(plan)  # raises if the plan asks for an online check that is impossible
        clusters.check(plan)

    def run(self, task: Task) -> Result:
        """Run and check one seed; if `Task.keep` is set, store a failure."""
        plan = task.draw()
        is_in_memory = plan.config.repeatability == "exact" and plan.config.scenario is None
        return _run_simulated(plan, task) if is_in_memory else self._run_stored(plan, task)

    def execute(self, plan: Plan, run_dir: Path, progress: Progress) -> Execution:
        """Run and check a plan, and fill its run directory."""
        execution = self.check_exactness(plan, self._record(plan, run_dir, progress), progress)
        try:
            execution = present(execution)
        except KeyboardInterrupt:
            if not summarize(execution).is_failure:
                raise
            # The failure is stored, so report it even without its page.
            return dataclasses.replace(execution, results=replace(execution.results, interrupted=True))
        return execution

    def timeline(self, plan: Plan, signature: str = "") -> str:
        """Run a deterministic plan that fails, and describe what happens."""
        from splitbrain.harness.subjects import shrinking  # noqa: PLC0415 - only for a failure

        return shrinking.timeline(plan, Signature.parse(signature) if signature else None)

    def shrink(
        self, plan: Plan, seconds: float | None, stored: StoredRun | None = None, signature: str = ""
    ) -> Reduction | None:
        """Shrink a plan in the simulator, or a stored run of any cluster."""
        from splitbrain.harness.subjects import shrinking  # noqa: PLC0415 - only for a failure

        return shrinking.shrink(plan, seconds, stored, Signature.parse(signature) if signature else None)

    def rerun(self, plan: Plan) -> Rerun:
        """Run a plan, and store nothing."""
        if plan.config.repeatability == "exact" and plan.config.scenario is None:
            run = run_in_memory(plan)
            if run.record.interrupted:
                raise KeyboardInterrupt
            return Rerun.of(run.checks(), run.recorder.ops, run.record)
        from splitbrain.harness.run.rerun import rerun  # noqa: PLC0415 - only for a failure

        with rerun(plan, run=self._record) as attempt:
            return Rerun(attempt.execution.results.failures or (), events_of(attempt.execution.run_dir))

    def check_exactness(self, plan: Plan, execution: Execution, progress: Progress) -> Execution:
        """Run a failure on virtual time again, and store whether it repeated.

        Any other run is returned as it is, and so is one with a generator, which cannot run twice.
        """
        # Maelstrom nodes fall back on real time if this machine cannot trace them.
        is_real_time = execution.results.facts.clock == "real"
        if plan.config.repeatability != "checked" or is_real_time or self._generator is not None:
            return execution
        if execution.results.interrupted or not summarize(execution).is_failure:
            return execution
        from splitbrain.harness.subjects import exactness  # noqa: PLC0415 - only for a failure

        def run_again(again: Plan, run_dir: Path, _quiet: Progress) -> Execution:
            model = again.config.crash_model
            if isinstance(progress, Announcer):
                is_same = model == plan.config.crash_model
                purpose = "to check that it replays exactly" if is_same else f"with the crash model {model}"
                progress.announce(f"the run has failed; running it again, {purpose}")
            # The stored plan may list operations that the test chose, so only its model is taken.
            base = execution.plan if plan.config.scenario is None else plan
            again = replace(base, config=replace(base.config, crash_model=model))
            # The copy keeps the second run from overwriting what a subclass remembers of the first.
            return copy.copy(self)._record(again, run_dir, progress)  # noqa: SLF001

        if self.original_sha256 is None:
            return exactness.check(execution, run_again)
        # A replay is exact only if it equals its original, however well it repeats itself.
        is_equal = events_sha256(execution.run_dir) == self.original_sha256
        return exactness.check(execution, equals_original=True) if is_equal else execution

    def _record(
        self, plan: Plan, run_dir: Path, progress: Progress, deadline: Deadline | None = None
    ) -> Execution:
        return execute(plan, run_dir, progress, live=self._generator, deadline=deadline)

    def _run_stored(self, plan: Plan, task: Task) -> Result:
        self.validate(plan)
        started_s = time.monotonic()
        with UNINTERRUPTED:
            run_dir = store.create(Path(plan.config.store), plan)
            execution = self._record(plan, run_dir, QuietProgress(), task.deadline)
            result = _with_kinds(_with_command(summarize(execution), execution.plan, task), task)
            if task.deadline and BUDGET_CHECK in execution.results.checks:
                result = replace(result, is_unreached=_is_unreached(result, task))
            if result.is_failure:
                ops, events = (
                    read_history(run_dir / files.HISTORY).lines,
                    node_events.read(run_dir / files.EVENTS),
                )
                result = with_circumstances(
                    result, execution.checks, execution.results.failures or (), ops, events
                )
            if result.is_failure and plan.config.repeatability != "statistical":
                environment = execution.results.facts.environment
                result = replace(result, events_sha256=events_sha256(run_dir), environment=environment)
            if task.keep and (result.is_failure or not (result.valid == "valid" or result.is_unreached)):
                execution = execution.explained(task.choices())
                # The signal that interrupts a run may also end a node, which is no crash.
                if result.valid == "invalid" or not execution.results.interrupted:
                    note_stored(task, result)
                if not task.knows_bugs_of(result):
                    execution = self.check_exactness(plan, execution, QuietProgress())
                present(execution)
                return result
            proof = _proof_of(execution, task) if result.valid == "valid" else None
            store.discard(run_dir)
        result = replace(result, run_dir=None)
        # A proof takes about as long as its run, and would show nothing if a deadline cut it short.
        if proof is None or (task.deadline and 2 * (time.monotonic() - started_s) > task.deadline.seconds):
            return result
        return self._with_proof(result, *proof, task)

    def _with_proof(self, result: Result, kind: Suspicion, plan: Plan, task: Task) -> Result:
        """Return the result of a proof if it fails, and else that of its run. The figures are those of the run."""
        started_s = time.monotonic()
        proof = self._run_stored(plan, replace(task, plan=plan, deadline=None, may_prove=False))
        assert result.exercise is not None, "a run with suspects has clients"
        figures = replace(result.exercise, proofs_s=round(time.monotonic() - started_s, 3))
        if proof.is_failure:
            return replace(proof, exercise=figures)
        if proof.run_dir:
            store.discard(Path(proof.run_dir))
        return replace(result, exercise=replace(figures, harmless_proofs={kind.value: 1}))


def _proof_of(execution: Execution, task: Task) -> tuple[Suspicion, Plan] | None:
    """Choose a proof, as far as the sweep may inject its faults. Only a stored one could be repeated."""
    is_search = task.plan is None and (task.prepared.kind or task.prepared.variation == "search")
    suspects = execution.results.facts.quorums.suspects
    if not (suspects and task.may_prove and task.keep and is_search):
        return None
    kinds = proofs.possible_kinds(task.prepared.sweep()).difference(task.harmless_suspicions)
    return proofs.choose(execution.plan, execution.run_dir, suspects, kinds)


def summarize(execution: Execution) -> Result:
    """Reduce a stored run to its result."""
    results = execution.results
    return replace(
        _result_of(execution.plan, execution.checks),
        run_dir=str(execution.run_dir),
        ops=results.ops,
        answered=results.ok,
        faults=results.faults,
        sim_seconds=results.sim_seconds,
        properties=results.facts.sometimes,
        server_version=results.facts.server_version,
        programs={} if results.valid is True else results.facts.programs,
    )


def _result_of(plan: Plan, checks: Sequence[Check]) -> Result:
    result = result_of(plan.seed, checks, plan.config.system)
    return replace(
        result, effects=effects_of(fault_kinds(plan.config), checks), exercise=exercise.of_checks(checks)
    )


def _with_command(result: Result, plan: Plan, task: Task) -> Result:
    """Add the command that repeats a seed which is not valid. No seed repeats a given plan, or a deadline."""
    if result.valid == "valid" or task.plan is not None or plan.load_end_ms is not None:
        return result
    return replace(result, command=rerun_command(plan.config, plan.seed))


def _is_unreached(result: Result, task: Task) -> bool:
    """Whether the deadline came too early for a verdict, or for the situation of a basic check."""
    if result.valid == "valid" and task.basic_check and result.exercise:
        return not all(map(result.exercise.situations.get, ROWS[task.basic_check].situations))
    return result.checks.get(BUDGET_CHECK) == "unknown"


def _with_kinds(result: Result, task: Task) -> Result:
    """Add the kind of run that a seed of a search was, and the kinds that it leaves out."""
    if result.exercise is None or task.plan is not None or task.basic_check:
        return result
    sweep, seeds, skipped = task.prepared.sweep(), {}, {}
    if task.prepared.variation == "search":
        kinds = kinds_of_seeds(sweep)
        seeds = {kind.name: 1 for kind in kinds if kind.has(task.seed)}
        skipped = {kind.name: kind.why_skipped or TOO_FEW_SEEDS for kind in kinds if kind.name not in seeds}
        narrowing = sweep.why_chosen(*NARROWING_SETTINGS)
    elif task.prepared.variation == "swarm":
        narrowing = setting("--swarm is given", "omit --swarm")
    else:
        narrowing = setting("all seeds have the same settings", "omit --as-stated")
    changes: dict[str, Any] = {
        "kinds": seeds,
        "skipped": skipped,
        "narrowing": narrowing if result.exercise.profile else None,
    }
    # Unlike `replace` in some versions of msgspec, the constructor derives the released fields.
    return replace(result, exercise=exercise.Exercise(**asdict(result.exercise) | changes))


def _run_simulated(plan: Plan, task: Task) -> Result:
    """Run a plan in memory, and collect the cluster states that it covers; a failure is run again to store it."""
    observer = Observer()

    def prepare(cluster: Cluster) -> None:
        if not task.monitors_invariants:
            cluster.watch_nothing()
        else:
            observer.attach(cluster)

    run = run_in_memory(plan, prepare=prepare, cpu_limit_s=task.cpu_limit_s, online=online_check(plan))
    checks, ops, record = run.checks(), run.recorder.ops, run.record
    result = with_digest(_result_of(plan, checks), ops)
    if (disputed := next((check for check in checks if check.is_disagreement), None)) is not None:
        # Two checkers contradict each other, which is our own bug. Storing the run normally raises this error too, and
        # names the run directory; the `raise` below is for when the run could not be stored.
        _, problems = _store_failure(plan, task, result.valid)
        raise DisagreementError("; ".join([disputed.details["cause"], *problems]))
    recovered_ns = record.liveness.recovered_ns if record.liveness is not None else None
    result = replace(
        _with_command(result, plan, task),
        ops=sum(op.type == "invoke" and isinstance(op.process, int) for op in ops),
        answered=run.recorder.count("ok"),
        faults=sum(fault.started_ns is not None for fault in record.faults),
        sim_seconds=record.end_ns / 1e9,
        recovered_ms=None if recovered_ns is None else round(recovered_ns / 1e6, 3),
        features=observer.features(ops),
    )
    if result.is_failure:
        result = with_circumstances(result, checks, failures_of(checks, ops, record), ops, record.events)
    if not (result.is_failure and task.keep):
        return result
    with UNINTERRUPTED:
        run_dir, problems = _store_failure(plan, task, result.valid)
        return note_stored(task, replace(result, evidence=(*result.evidence, *problems), run_dir=run_dir))


def _store_failure(plan: Plan, task: Task, verdict: Valid) -> tuple[str | None, tuple[str, ...]]:
    """Run a failing plan again to store it. Return its run directory, if any, and the problems in storing it."""
    with UNINTERRUPTED:
        run_dir = None
        try:
            run_dir = store.create(Path(plan.config.store), plan)
            execution = execute(plan, run_dir, QuietProgress()).explained(task.choices())
        except SetupError as error:
            if run_dir is not None:
                store.discard(run_dir)
            return None, (f"the run is not stored: {error}",)
        if execution.results.interrupted:
            store.discard(run_dir)
            return None, ("the run is not stored: it was interrupted",)
        if execution.results.valid != JSON_VALID[verdict]:
            raise InternalError(f"run {run_dir}: it was {verdict}, but not when it was run again")
        try:
            present(execution)
        except SetupError as error:
            return str(run_dir), (f"the HTML report was not written: {error}",)
        return str(run_dir), ()
