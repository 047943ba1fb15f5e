"""One seed of a sweep: drawn, run in memory, judged; a run directory is made only for a failure.

Rules of this module
    1. What goes in and out is plain data: it crosses process borders and stands in the results file.
    2. Whatever goes wrong becomes a result: a seed that ends with an exception is ``unknown``, and says with what.
    3. A failure is stored by running its plan once more: a simulated run repeats itself, and if it does not, that is
       the more interesting failure.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

import msgspec

from splitbrain.harness import clusters
from splitbrain.harness import plan as plans
from splitbrain.harness.clusters.base import Cluster, Insight
from splitbrain.harness.config import Config
from splitbrain.harness.errors import JSON_VALID, DisagreementError, InternalError, SetupError, Valid
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.search import varied
from splitbrain.harness.plan.swarm import swarmed
from splitbrain.harness.record import store
from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.run.execute import execute, present
from splitbrain.harness.run.in_memory import run_in_memory
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.shrink.attempt import DIED
from splitbrain.harness.sweep.pool import UNBROKEN
from splitbrain.harness.sweep.reached import Observer
from splitbrain.harness.verdict.checks import Check, merged
from splitbrain.harness.verdict.signature import normalize, signature
from splitbrain.nemesis.plan.composition import kinds_in, parse

LINES_KEPT = {"invalid": 23, "unknown": 3}  # of a check
#: The signature of a seed on which the graph checker contradicted a fast checker: an internal error.
DISAGREEMENT = "internal error: the checkers disagree"


class Task(msgspec.Struct, frozen=True):
    """What one worker is to do.

    Attributes:
        config: the configuration, but for the seed.
        seed: the seed.
        swarm: whether the seed draws its own mix of faults and rates.
        stated: the settings that the user has set; the seed draws the others (`harness.plan.search`). None where the
            configuration is to be run as it stands.
        keep: whether a failure is to be stored.
        plan: what to run; drawn from the configuration where there is none.
        suite: what the seed belongs to, for who runs several configurations at a time; handed on to the result.
        looks_inside: whether the nodes are watched. Without that a run of the store is a third faster, and only what
            clients saw can show a failure.
        most_s: processor time after which a simulated run is interrupted, for who has a budget.
    """

    config: Config
    seed: int
    swarm: bool = False
    keep: bool = True
    plan: Plan | None = None
    suite: str = ""
    stated: tuple[str, ...] | None = None
    looks_inside: bool = True
    most_s: float | None = None


class Result(msgspec.Struct, frozen=True):
    """What became of one seed; a line of the results file.

    Attributes:
        signature: failures of one kind share it; empty where nothing failed.
        evidence: the first lines of what the checks said that were not valid.
        run_dir: where the failure is stored; None where it is not.
        faults: how many were injected.
        features: what was reached, see `harness.sweep.reached`; in the file only what no run before it had reached,
            so that who resumes the sweep knows it.
        new_features: how many of them no run before it had reached.
        recovered_ms: with liveness: how long the healed majority took to answer all its clients.
        suite: that of the task.
        broken: names of the checks that said invalid, and `DIED` where a node of a simulated cluster ended by itself.
        effects: of each kind of fault that was asked for: "" where one had an effect, else why none had.
    """

    seed: int
    valid: Literal["valid", "invalid", "unknown"]
    signature: str = ""
    evidence: tuple[str, ...] = ()
    run_dir: str | None = None
    ops: int = 0
    faults: int = 0
    sim_seconds: float = 0.0
    wall_seconds: float = 0.0
    recovered_ms: float | None = None
    features: tuple[int, ...] = ()
    new_features: int = 0
    suite: str = ""
    effects: dict[str, str] = {}
    broken: tuple[str, ...] = ()


def run_one(task: Task) -> Result:
    """Run one seed to a result; never raises for what happens in the run."""
    started_s = time.monotonic()
    try:
        result = _run(task)
    except DisagreementError as error:
        result = Result(
            task.seed, "unknown", signature=DISAGREEMENT, evidence=(str(error),), run_dir=error.run_dir
        )
    except Exception as error:  # noqa: BLE001 - rule 2
        result = failed(task, f"{type(error).__name__}: {error}")
    wall_s = round(time.monotonic() - started_s, 3)
    return msgspec.structs.replace(result, wall_seconds=wall_s, suite=task.suite)


def failed(task: Task, why: str) -> Result:
    """The result of a task that could not be run."""
    said = normalize(f"crashed: {why}")
    return Result(task.seed, "unknown", signature=said, evidence=(why,), suite=task.suite)


def plan_of(task: Task) -> Plan:
    """What it runs."""
    if task.plan is not None:
        return task.plan
    return plans.draw(config_of(task), task.seed)


def config_of(task: Task) -> Config:
    """The configuration of its seed."""
    if task.stated is not None:
        return varied(task.config, task.seed, task.stated)
    return swarmed(task.config, task.seed) if task.swarm else task.config


def _run(task: Task) -> Result:
    plan = plan_of(task)
    config = plan.config
    if not config.repeats_itself:
        return _run_real(plan, keep=task.keep)
    observer = Observer()

    def prepare(cluster: Cluster) -> None:
        if not task.looks_inside and isinstance(cluster, Insight):
            cluster.watch_nothing()
        else:
            observer.attach(cluster)

    run = run_in_memory(plan, prepare=prepare, cpu_limit_s=task.most_s)
    cluster, recorder, record, checks = run.cluster, run.recorder, run.record, run.checks()
    verdict = merged(checks)
    if disputed := next((check for check in checks if check.is_disagreement), None):
        # Storing the run raises the same error, with the run directory.
        _, trouble = store_failure(plan, verdict)
        raise DisagreementError("; ".join([disputed.details["cause"], *trouble]))
    bad = [check for check in checks if check.valid != "valid"]
    # Without a verdict, but a node that ends by itself has a bug.
    is_failure = verdict == "invalid" or bool(cluster.deaths())
    run_dir, trouble = store_failure(plan, verdict) if is_failure and task.keep else (None, ())
    return Result(
        task.seed,
        verdict,
        signature=signature(checks, config.system),
        evidence=(*_evidence(bad), *trouble),
        run_dir=run_dir,
        ops=sum(1 for op in recorder.ops if op.type == "invoke" and isinstance(op.process, int)),
        faults=sum(1 for fault in record.faults if fault.started_ns is not None),
        sim_seconds=record.end_ns / 1e9,
        recovered_ms=_recovered_ms(record),
        features=observer.features(recorder.ops),
        effects=_effects(config, checks),
        broken=(*_broken(checks), *([DIED] if cluster.deaths() else [])),
    )


def _run_real(plan: Plan, *, keep: bool) -> Result:
    """On real nodes a run happens once: it is stored as it goes, and removed where it is valid."""
    clusters.check(plan)
    with UNBROKEN:
        return _stored_real(plan, keep=keep)


def _stored_real(plan: Plan, *, keep: bool) -> Result:
    run_dir = store.create(Path(plan.config.store), plan)
    execution = execute(plan, run_dir, QuietProgress())
    verdict = merged(execution.checks)
    bad = [check for check in execution.checks if check.valid != "valid"]
    is_kept = verdict != "valid" and keep
    if is_kept:
        present(execution)
    else:
        store.discard(run_dir)
    return Result(
        plan.seed,
        verdict,
        signature=signature(execution.checks, plan.config.system),
        evidence=_evidence(bad),
        run_dir=str(run_dir) if is_kept else None,
        ops=execution.result["ops"],
        faults=execution.result["faults"],
        sim_seconds=execution.result["sim_seconds"],
        effects=_effects(plan.config, execution.checks),
        broken=_broken(execution.checks),
    )


def _broken(checks: Sequence[Check]) -> tuple[str, ...]:
    return tuple(check.name for check in checks if check.valid == "invalid")


def _evidence(bad: Sequence[Check]) -> tuple[str, ...]:
    """What the checks said, as far as it takes to see why: what is invalid comes first, and is told in full."""
    found = sorted(bad, key=lambda check: check.valid != "invalid")
    return tuple(line for check in found for line in check.lines[: LINES_KEPT[check.valid]])


def _effects(config: Config, checks: Sequence[Check]) -> dict[str, str]:
    missing: dict[str, str] = next(
        (check.details["without_effect"] for check in checks if check.name == "faults"), {}
    )
    return {kind: missing.get(kind, "") for kind in kinds_in(parse(one) for one in config.faults)}


def _recovered_ms(record: RunRecord) -> float | None:
    after_ns = record.liveness.recovered_ns if record.liveness is not None else None
    return round(after_ns / 1e6, 3) if after_ns is not None else None


def store_failure(plan: Plan, verdict: Valid = "invalid") -> tuple[str | None, tuple[str, ...]]:
    """The run directory of a failure. Where it cannot be written the failure is one all the same, and says so."""
    with UNBROKEN:
        return _store_failure(plan, verdict)


def _store_failure(plan: Plan, verdict: Valid) -> tuple[str | None, tuple[str, ...]]:
    run_dir = None
    try:
        run_dir = store.create(Path(plan.config.store), plan)
        execution = execute(plan, run_dir, QuietProgress())
    except SetupError as error:
        if run_dir is not None:
            store.discard(run_dir)
        return None, (f"the run is not stored: {error}",)
    if execution.result["interrupted"]:
        store.discard(run_dir)
        return None, ("the run is not stored: it was interrupted",)
    if execution.result["valid"] != JSON_VALID[verdict]:
        raise InternalError(f"run {run_dir}: it was {verdict}, and is not when it is run again")
    try:
        present(execution)
    except SetupError as error:
        return str(run_dir), (f"the run has no page: {error}",)
    return str(run_dir), ()
