"""Shrinks the failure of a cluster's run with the search that suits its nodes, and builds its timeline.

Simulated nodes are deterministic, so each candidate plan runs once, in memory. Real nodes need a stored run to start
from, and may need several tries for each candidate. Traced nodes are real programs on virtual time (a virtual cluster).
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from msgspec import structs

from splitbrain.checkers import Op, read_history
from splitbrain.checkers.formats import unpack
from splitbrain.harness import clusters
from splitbrain.harness.definition import drivers
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.report.timeline import excerpt
from splitbrain.harness.report.timeline.cluster import ClusterTimeline
from splitbrain.harness.report.timeline.observer import ClusterObserver, logged_events, recorded_events
from splitbrain.harness.run.checks import report
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.failures import evidence_of
from splitbrain.harness.run.checks.history.linearizable import ModelCheck
from splitbrain.harness.run.checks.history.workload import check_workload
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.run.rerun import rerun
from splitbrain.harness.search.shrink import cut, simulated
from splitbrain.harness.search.shrink.attempt import try_candidate
from splitbrain.harness.search.shrink.driver import Budget
from splitbrain.harness.search.shrink.real_nodes import FailingRun, RealNodeShrinker
from splitbrain.harness.search.subjects import exactness
from splitbrain.harness.search.subjects.base import (
    SHRINK_MAELSTROM_S,
    SHRINK_REAL_S,
    SHRINK_S,
    Reduction,
    StoredRun,
)
from splitbrain.harness.store import files, store
from splitbrain.harness.store.failure import INVARIANT, Failure
from splitbrain.harness.store.performed import performed, read_performance
from splitbrain.harness.store.results import find_results

#: Simulated nodes that cannot be traced run on real time. If their run took more than this fraction of its simulated
#: time, they are assumed to wait for timers, and are shrunk like real nodes.
REAL_TIME_SHARE = 0.5


def shrink(
    plan: Plan, seconds: float | None, stored: StoredRun | None, wanted: Signature | None = None
) -> Reduction | None:
    """Shrink a plan's wanted failure, or else its first.

    Without a stored run this works only for simulated or traced nodes; otherwise return None.
    """
    if stored is None and plan.config.cluster_kind.is_traced:
        return _in_temporary_store(plan, seconds, wanted)
    if stored is None:
        return _in_simulator(plan, seconds, None, wanted) if plan.config.cluster_kind.is_simulated else None
    # A stored run of simulated nodes is shrunk in memory too, unless they have real timers.
    results = find_results(stored.run_dir)
    has_real_timers = (
        plan.config.cluster_kind.is_simulated
        and drivers.by_name(plan.config.system).has_real_timers(plan.config)
        and results is not None
        and results.wall_seconds > REAL_TIME_SHARE * results.sim_seconds
    )
    if plan.config.cluster_kind.is_simulated and not has_real_timers:
        return _in_simulator(plan, seconds, stored, wanted)
    # The search on real nodes starts from a history, which may be compressed. A saved failure has none.
    if not unpack.stored(stored.run_dir / files.HISTORY).exists():
        return _after_replay(plan, seconds, stored, wanted)
    history = read_history(stored.run_dir / files.HISTORY).lines
    plan = performed(plan, stored.run_dir, history)  # the plan as the run really carried it out
    like = next(filter(wanted.names, results.failures or ()), None) if wanted and results else None
    original = FailingRun.find(plan, history, results, like, run_dir=stored.run_dir)
    if original is None:
        return None
    plan = cut.of_run(plan, stored.run_dir)
    positions = read_performance(stored.run_dir).positions
    if plan.is_recording:  # it has the invocations in their order
        positions = dict(zip(sorted(positions), range(len(plan.ops)), strict=False))
    return _on_real_nodes(plan, seconds, stored, replace(original, positions=positions))


def timeline(plan: Plan, wanted: Signature | None = None, *, has_logs: bool = False) -> str:
    """Run a plan in the simulator, and return the timeline of the wanted failure, or else of its first."""
    observer = ClusterObserver(logs=has_logs)
    run = try_candidate(plan, prepare=observer.attach)
    checks = check_workload(
        run.ops, resolve(plan.config), final_index=run.record.final_index if run.record else None
    )
    proved = [check.failure for check in checks if check.failure is not None]
    proved += [other for check in checks if isinstance(check, ModelCheck) for other in check.other_failures]
    failures = sorted((*proved, *run.violations), key=lambda failure: not (wanted and wanted.names(failure)))
    # A broken invariant is explained by the nodes' Raft logs, so run again and record those.
    if failures and failures[0].what.startswith(INVARIANT) and not has_logs:
        return timeline(plan, wanted, has_logs=True)
    evidence = _evidence(checks, failures[0] if failures else None, lambda check: check.lines)
    invariants, liveness = (run.record.violations or (), run.record.liveness) if run.record else ((), None)
    return ClusterTimeline(
        plan,
        run.ops,
        failures,
        observer.events(),
        evidence,
        invariants,
        run.deaths,
        liveness,
        run.node_events,
    ).text()


def stored_timeline(execution: Execution, wanted: Failure | None = None) -> str:
    """Return the timeline of a stored run's first failure, or of one like `wanted`, with the nodes' logs."""
    run_dir, plan = execution.run_dir, execution.plan
    failure = min(execution.results.failures or (), key=lambda candidate: _is_unwanted(candidate, wanted))
    evidence = _evidence(execution.checks, failure, report.check_lines)
    opening = excerpt.read(run_dir, failure)
    moments_ns = [event.time_ns for event in opening.events]
    events = [
        *recorded_events(run_dir, with_messages=not plan.config.cluster_kind.is_traced),
        *logged_events(run_dir, moments_ns),
    ]
    ops = read_history(run_dir / files.HISTORY).lines
    return ClusterTimeline(plan, ops, [failure], events, evidence, opening=opening).text()


def _evidence(
    checks: Sequence[Check], failure: Failure | None, lines_of: Callable[[Check], Iterable[str]]
) -> list[str]:
    """Return the lines of the checks that show a bug. Those of a model prove only its first failure."""
    lines: list[str] = []
    for check in (check for check in checks if check.shows_bug):
        if failure is not None and isinstance(check, ModelCheck) and failure in check.other_failures:
            lines += evidence_of(failure)
        else:
            lines += lines_of(check)
    return lines


def _is_unwanted(failure: Failure, wanted: Failure | None) -> bool:
    """A sort key that puts the failures like `wanted` first, and otherwise keeps the order."""
    return wanted is None or not failure.is_like(wanted)


def _in_simulator(
    plan: Plan, seconds: float | None, stored: StoredRun | None, wanted: Signature | None
) -> Reduction | None:
    history: Sequence[Op] = ()
    results = None
    if stored is not None and unpack.stored(stored.run_dir / files.HISTORY).exists():
        history = read_history(stored.run_dir / files.HISTORY).lines
        results = find_results(stored.run_dir)
    default_s = SHRINK_MAELSTROM_S if drivers.by_name(plan.config.system).command else SHRINK_S
    shrunk = simulated.shrink(
        structs.replace(plan, is_shrunk=True),
        Budget(seconds or default_s),
        stored.report if stored else None,
        history=history,
        wanted=wanted,
        final_index=results.final_index if results else None,
    )
    if shrunk is None or shrunk.run is None:
        return None
    failure = shrunk.run.violations[0]
    return Reduction(shrunk.case, timeline(shrunk.case, Signature.of(failure)), shrunk, failure=failure)


def _on_real_nodes(plan: Plan, seconds: float | None, stored: StoredRun, original: FailingRun) -> Reduction:
    clusters.check(plan)
    budget = Budget(seconds or SHRINK_REAL_S)
    shrinker = RealNodeShrinker(
        structs.replace(plan, is_shrunk=True),
        budget,
        stored.report,
        original=original,
        directory=stored.store,
        tries=stored.tries,
        reruns=stored.reruns,
    )
    try:
        shrunk = shrinker.shrink()
    finally:  # the search has deleted runs, so the link `latest` may need a new target
        best = shrinker.best_run.execution
        newest = best.run_dir if best is not None else stored.run_dir
        store.link_newest(stored.store, newest.name if newest.parent == stored.store else None)
    run = shrinker.best_run
    if run.execution is None:  # no candidate reproduced the failure
        return Reduction(plan, "", shrunk, other_runs=shrinker.other_runs)
    execution = run.execution
    if plan.config.cluster_kind.is_traced and not shrunk.is_interrupted:
        execution = exactness.check(execution)
    story = stored_timeline(execution, run.violation)
    return Reduction(shrunk.case, story, shrunk, execution, run.violation, shrinker.other_runs)


def _after_replay(
    plan: Plan, seconds: float | None, stored: StoredRun, wanted: Signature | None
) -> Reduction | None:
    """Replay a saved failure, which has no history, and shrink the first run that fails."""
    clusters.check(plan)
    until_s = time.monotonic() + (seconds or SHRINK_REAL_S)
    for _ in range(1 if plan.config.cluster_kind.is_traced else stored.tries):
        with rerun(plan, stored.store) as attempt:
            left_s = max(until_s - time.monotonic(), 0.001)
            if reduction := shrink(plan, left_s, stored._replace(run_dir=attempt.execution.run_dir), wanted):
                attempt.keep()
                return reduction
        if time.monotonic() >= until_s:
            break
    return None


def _in_temporary_store(plan: Plan, seconds: float | None, wanted: Signature | None) -> Reduction | None:
    """Run a plan to get a stored run, and shrink that. The result has no `execution`, since the store is deleted."""
    with rerun(plan) as attempt:
        execution = attempt.execution
        # Without `seconds`, the search gets its default budget.
        left_s = max(seconds - execution.results.wall_seconds, 1.0) if seconds else None
        reduction = shrink(
            plan,
            left_s,
            StoredRun(execution.run_dir, execution.run_dir.parent, 1, lambda _step: None),
            wanted,
        )
    if reduction is None or not reduction.search.cases:
        return None
    return reduction._replace(execution=None, other_runs=())
