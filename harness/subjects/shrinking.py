"""Shrinks the failure of a cluster's run with the search that fits its nodes, and builds its timeline."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from splitbrain.checkers import Op, read_history
from splitbrain.checkers.formats import unpack
from splitbrain.harness import clusters
from splitbrain.harness.clusters.maelstrom.cluster import tracer_of
from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.config.own_code import MAELSTROM
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.components import resolve
from splitbrain.harness.record import files, store
from splitbrain.harness.record.performed import performed, read_performance
from splitbrain.harness.record.results import find_results
from splitbrain.harness.report.timeline.cluster import ClusterTimeline
from splitbrain.harness.report.timeline.observer import ClusterObserver, logged_events, recorded_events
from splitbrain.harness.run.execute import execute
from splitbrain.harness.run.in_memory import run_in_memory
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.shrink import simulated
from splitbrain.harness.shrink.attempt import try_candidate
from splitbrain.harness.shrink.driver import Budget
from splitbrain.harness.shrink.real_nodes import FailingRun, RealNodeShrinker
from splitbrain.harness.subjects import exactness
from splitbrain.harness.subjects.base import (
    SHRINK_MAELSTROM_S,
    SHRINK_REAL_S,
    SHRINK_S,
    Reduction,
    Result,
    StoredRun,
    result_of,
)
from splitbrain.harness.verdict import judge, report
from splitbrain.harness.verdict.violations import INVARIANT

#: Maelstrom nodes on real time have timers, and count as real nodes, if their run took this fraction of simulated time.
REAL_TIME_SHARE = 0.5


def shrink(plan: Plan, seconds: float | None, stored: StoredRun | None) -> Reduction | None:
    """Shrink a plan; without a stored run, only on virtual time."""
    if stored is None and plan.config.cluster_kind.is_traced:
        return _in_temporary_store(plan, seconds)
    if stored is None:
        return _in_simulator(plan, seconds, None) if plan.config.cluster_kind.is_simulated else None
    results = find_results(stored.run_dir)
    has_real_timers = (
        plan.config.system.startswith(MAELSTROM)
        and isinstance(tracer_of(plan), str)
        and results is not None
        and results.wall_seconds > REAL_TIME_SHARE * results.sim_seconds
    )
    if plan.config.cluster_kind.is_simulated and not has_real_timers:
        return _in_simulator(plan, seconds, stored)
    if not unpack.stored(stored.run_dir / files.HISTORY).exists():
        return _after_replay(plan, seconds, stored)
    if not plan.config.cluster_kind.is_simulated:
        plan = performed(plan, stored.run_dir)
    original = FailingRun.find(plan, read_history(stored.run_dir / files.HISTORY).lines, results)
    if original is None:
        return None
    original = replace(original, positions=read_performance(stored.run_dir).positions)
    return _on_real_nodes(plan, seconds, stored, original)


def timeline(plan: Plan, wanted: str = "") -> str:
    """Run a plan in the simulator, and return the timeline of its first violation, or of the `wanted` kind."""
    observer = ClusterObserver(logs=wanted.startswith(INVARIANT))
    run = try_candidate(plan, prepare=observer.attach)
    violations = sorted(run.violations, key=lambda violation: violation.what != wanted)
    if not wanted and violations and violations[0].what.startswith(INVARIANT):
        return timeline(plan, violations[0].what)
    checks = judge.check_workload(run.ops, resolve(plan.config))
    evidence = [line for check in checks if check.valid == "invalid" for line in check.lines]
    invariants, liveness = (run.record.violations or (), run.record.liveness) if run.record else ((), None)
    return ClusterTimeline(
        plan, run.ops, violations, observer.events(), evidence, invariants, run.deaths, liveness
    ).text()


def _in_simulator(plan: Plan, seconds: float | None, stored: StoredRun | None) -> Reduction | None:
    history: Sequence[Op] = ()
    if stored is not None and unpack.stored(stored.run_dir / files.HISTORY).exists():
        history = read_history(stored.run_dir / files.HISTORY).lines
    default_s = SHRINK_MAELSTROM_S if plan.config.system.startswith(MAELSTROM) else SHRINK_S
    shrunk = simulated.shrink(
        plan, Budget(seconds or default_s), stored.report if stored else None, history=history
    )
    if shrunk is None or shrunk.run is None:
        return None
    smallest = shrunk.case
    if plan.config.repeats_itself:  # an attempt omits some checks, so confirm the signature
        signature = _result(plan).signature
        smallest = next(
            (case for case in reversed(shrunk.cases) if signature in _result(case).signatures), plan
        )
    return Reduction(smallest, timeline(smallest, shrunk.run.violations[0].what), shrunk)


def _on_real_nodes(plan: Plan, seconds: float | None, stored: StoredRun, original: FailingRun) -> Reduction:
    clusters.check(plan)
    budget = Budget(seconds or SHRINK_REAL_S)
    shrinker = RealNodeShrinker(
        plan, budget, stored.report, original=original, directory=stored.store, tries=stored.tries
    )
    try:
        shrunk = shrinker.shrink()
    finally:
        best = shrinker.best_run.execution
        newest = best.run_dir if best is not None else stored.run_dir
        store.link_newest(stored.store, newest.name if newest.parent == stored.store else None)
    run = shrinker.best_run
    if run.execution is None:
        return Reduction(plan, "", shrunk)
    failed = [
        check for check in run.execution.checks if check.valid == "invalid" or "anomaly" in check.details
    ]
    evidence = [line for check in failed for line in report.told(check)]
    run_dir = run.execution.run_dir
    events = [
        *recorded_events(run_dir, with_messages=not plan.config.cluster_kind.is_traced),
        *logged_events(run_dir, run.violation.time_ns),
    ]
    story = ClusterTimeline(shrunk.case, run.ops, [run.violation], events, evidence).text()
    execution = run.execution
    if plan.config.cluster_kind.is_traced and not shrunk.is_interrupted:
        execution = exactness.check(execution, lambda other: execute(shrunk.case, other, QuietProgress()))
    return Reduction(shrunk.case, story, shrunk, execution)


def _after_replay(plan: Plan, seconds: float | None, stored: StoredRun) -> Reduction | None:
    """Replay a saved failure, which has no history, and shrink the first run that fails."""
    clusters.check(plan)
    for _ in range(1 if plan.config.cluster_kind.is_traced else stored.tries):
        execution = execute(plan, store.create(stored.store, plan), QuietProgress())
        if execution.results.interrupted:  # the run has consumed the signal
            raise KeyboardInterrupt
        if reduction := shrink(plan, seconds, stored._replace(run_dir=execution.run_dir)):
            return reduction
        store.discard(execution.run_dir)
    return None


def _in_temporary_store(plan: Plan, seconds: float | None) -> Reduction | None:
    with scratch.passing("shrink") as directory:
        execution = execute(plan, store.create(Path(directory), plan), QuietProgress())
        if execution.results.interrupted:  # the run has consumed the signal
            raise KeyboardInterrupt
        left_s = seconds and max(seconds - execution.results.wall_seconds, 1.0)
        reduction = shrink(plan, left_s, StoredRun(execution.run_dir, Path(directory), 1, lambda _step: None))
    return reduction._replace(execution=None) if reduction is not None and reduction.search.cases else None


def _result(plan: Plan) -> Result:
    return result_of(plan.seed, run_in_memory(plan).checks(), plan.config.system)
