"""Stores the run of a scenario (an asyncio program in the simulator) in the same formats as the run of a cluster."""

from __future__ import annotations

import hashlib
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.verdict.text import printable
from splitbrain.harness.addons.asyncio.scenario import Ran
from splitbrain.harness.addons.asyncio.scenario_failure import ExplainedRun
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.requirements import for_campaign
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.model import PLAN_VERSION
from splitbrain.harness.run.checks.judge import Judgement
from splitbrain.harness.run.execute import Execution, seal
from splitbrain.harness.sim.kernel.network import NetworkParams
from splitbrain.harness.sim.messages.disk import DiskParams
from splitbrain.harness.store import files, store
from splitbrain.harness.store.recorder import Recorder
from splitbrain.nemesis.plan import schedule

DIGEST_CHARS = 8  # of the digest in a run directory's name


def plan_of(config: Config, seed: int, finished_run: Ran | None = None) -> Plan:
    """Return the plan of a seed. If `finished_run` is given, return a plan that repeats that run.

    That plan lists the run's nodes, its faults, and the events that a search over event orders delayed (`late`).
    """
    config = replace(for_campaign(config), seed=seed)
    # The `events` of a result are the run's faults.
    nodes, faults = (finished_run.nodes, finished_run.events) if finished_run is not None else ((), ())
    if finished_run is not None and config.scenario is not None:
        is_invalid = finished_run.valid == "invalid"
        # An invalid run is repeated from its delayed events alone, without the search that found them.
        search = None if is_invalid else config.scenario.search
        scenario = replace(config.scenario, late=finished_run.late, search=search, fault_plan=None)
        config = replace(config, scenario=scenario)
        if is_invalid and not faults:  # the failure needs no fault, so a replay requires none
            config = replace(config, require_effect=False)
    # A scenario issues its own operations, so the plan lists none.
    return Plan(
        version=PLAN_VERSION,
        seed=seed,
        config=config,
        nodes=nodes,
        network=NetworkParams(),
        disk=DiskParams(),
        faults=faults,
        ops=(),
        final=(),
    )


def create(config: Config, failure: ExplainedRun) -> Execution:
    """Store a run in the configuration's store. A test that fails in the same way again adds no directory."""
    finished_run = failure.ran
    plan = plan_of(config, finished_run.seed, finished_run)
    run_text = f"{finished_run.trace}{finished_run.ops}{finished_run.lines}"
    digest = hashlib.sha256(plans.encode(plan) + run_text.encode(errors="replace")).hexdigest()
    run_dir = store.create(Path(config.store), plan, digest=digest[:DIGEST_CHARS])
    return write(config, failure, run_dir)


def write(config: Config, failure: ExplainedRun, run_dir: Path) -> Execution:
    """Fill a run directory.

    Raises:
        SetupError: it cannot be written.
        DisagreementError: the checkers disagree on the history.
    """
    finished_run = failure.ran
    plan = plan_of(config, finished_run.seed, finished_run)
    with files.under_way(run_dir):
        store.save(run_dir, files.PLAN, plans.encode_for(plan, run_dir))
        store.save(run_dir, files.STORY, printable(failure.text()))
        if faults := finished_run.events:
            store.save(run_dir, files.FAULTS, schedule.encode(faults))
        recorder = Recorder(
            run_dir / files.HISTORY,
            model=finished_run.model or "",
            now_ns=_unused_clock,
            fields=config.fields,
        )
        try:
            for op in finished_run.ops:
                recorder.append(op)
        finally:
            recorder.close()
        execution = seal(
            plan, None, run_dir, recorder, finished_run.record, Judgement(finished_run.checks), wall_s=0.0
        )
        from splitbrain.harness.report import page  # noqa: PLC0415 - a passing test needs no page

        page.save(run_dir)
    return execution


def _unused_clock() -> int:
    """Stand in for the recorder's clock, which is not needed because the operations have their times already."""
    return 0
