"""Stores the run of a scenario (an asyncio program in the simulator) in the same formats as the run of a cluster."""

from __future__ import annotations

import hashlib
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness import plan as plans
from splitbrain.harness.config import Config
from splitbrain.harness.config.requirements import for_campaign
from splitbrain.harness.plan import Plan
from splitbrain.harness.record import files, store
from splitbrain.harness.record.recorder import Recorder
from splitbrain.harness.run.execute import Execution, seal
from splitbrain.harness.scenario import ScenarioResult
from splitbrain.harness.sim.kernel.network import NetworkParams
from splitbrain.harness.sim.messages.disk import DiskParams
from splitbrain.harness.subjects.scenario_failure import ExplainedRun
from splitbrain.nemesis.plan import schedule

DIGEST_CHARS = 8  # of the digest in a run directory's name


def plan_of(config: Config, seed: int, ran: ScenarioResult | None = None) -> Plan:
    """Return the plan of a seed. Given the finished run `ran`, return a plan that repeats that run.

    That plan lists the run's nodes, its faults, and the events that a search over event orders delayed (`late`).
    """
    config = replace(for_campaign(config), seed=seed)
    if ran is not None and config.scenario is not None:
        # An invalid run is repeated from its delayed events alone, without the search that found them.
        search = config.scenario.search if ran.valid != "invalid" else None
        config = replace(
            config, scenario=replace(config.scenario, late=ran.late, search=search, fault_plan=None)
        )
        if not ran.events and ran.valid == "invalid":  # the failure needs no fault, so a replay requires none
            config = replace(config, require_effect=False)
    nodes, faults = (ran.nodes, ran.events) if ran is not None else ((), ())
    return Plan(plans.PLAN_VERSION, seed, config, nodes, NetworkParams(), DiskParams(), faults, (), ())


def create(config: Config, failure: ExplainedRun) -> Execution:
    """Store a run in the configuration's store. A test that fails in the same way again adds no directory."""
    plan = plan_of(config, failure.ran.seed, failure.ran)
    content = plans.encode(plan) + f"{failure.ran.trace}{failure.ran.ops}{failure.ran.lines}".encode(
        errors="replace"
    )
    run_dir = store.create(
        Path(config.store), plan, digest=hashlib.sha256(content).hexdigest()[:DIGEST_CHARS]
    )
    return write(config, failure, run_dir)


def write(config: Config, failure: ExplainedRun, run_dir: Path) -> Execution:
    """Fill a run directory.

    Raises:
        SetupError: it cannot be written.
        DisagreementError: the checkers disagree on the history.
    """
    ran = failure.ran
    plan = plan_of(config, ran.seed, ran)
    with store.under_way(run_dir):
        store.save(run_dir, files.PLAN, plans.encode_for(plan, run_dir))
        store.save(run_dir, files.STORY, failure.text())
        if ran.events:
            store.save(run_dir, files.FAULTS, schedule.encode(ran.events))
        # The clock is never read, because the operations have their times already.
        recorder = Recorder(run_dir / files.HISTORY, model=ran.model or "", now_ns=int)
        try:
            for op in ran.ops:
                recorder.append(op)
        finally:
            recorder.close()
        execution = seal(plan, run_dir, recorder, ran.record, ran.checks, wall_s=0.0)
        from splitbrain.harness.report import page  # noqa: PLC0415 - a passing test needs no page

        page.save(run_dir)
    return execution
