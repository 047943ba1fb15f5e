"""Works out why a run or a campaign has not tested a subject, from its system, its settings and its figures."""

from __future__ import annotations

from splitbrain.checkers.history import SCAN
from splitbrain.harness.definition import workloads
from splitbrain.harness.definition.config import Config, obstacles
from splitbrain.harness.definition.config.obstacles import Cause, Obstacle, by_sweep, give
from splitbrain.harness.definition.config.situations import Situation
from splitbrain.harness.definition.config.system_profiles import CLOCK
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.drivers.capabilities import (
    KILLS,
    MEMBER_CHANGES,
    OPTIONS,
    PAYLOADS,
    TOTAL_OUTAGES,
    TRANSFERS,
    WIPES,
    for_user,
)
from splitbrain.harness.definition.plan import replication
from splitbrain.harness.definition.plan.requests import why_not_sent
from splitbrain.harness.definition.plan.storage import TIMED_DISK_FAULTS
from splitbrain.harness.definition.workloads.base import defaults_of
from splitbrain.harness.run.checks.coverage.gaps import Coverage, Variety
from splitbrain.harness.run.checks.coverage.untested import MAIN_FAULTS, OPERATIONS, Untested
from splitbrain.harness.run.checks.figures import AllFigures
from splitbrain.harness.run.checks.nodes.participation import obstacle_to_evidence
from splitbrain.harness.run.checks.progress.request_counts import Requests

_NO_OWN_NODES = Obstacle(
    Cause.CLUSTER,
    remedy="let splitbrain start the nodes in a separate sweep, or write a fault of your own (docs/external.md)",
)
_NO_TERMS = Obstacle(
    Cause.ADAPTER,
    "`leads` returns no term",
    "return the term from `leads`",
    condition="if the system has terms",
)
_NO_INTERRUPTION = Obstacle(
    Cause.ADAPTER,
    "no node was hit between the log lines of a transfer",
    "check the adapter's `option_values`, `snapshot_patterns` and `snapshot_end_patterns` (docs/membership.md)",
)


def explain(figures: AllFigures, system: Driver, config: Config) -> Coverage:
    """Add the reasons to the figures of a run, or to the sum of a campaign with these settings."""
    untested = figures[Untested]
    found = {}
    for subject in untested.subjects():
        obstacle = _obstacle(subject, system, config, untested)
        if config.cluster_kind.is_external and subject not in obstacles.WITHOUT_FAULTS:
            # Built-in faults cannot reach the nodes of an external cluster, whatever else is in the way.
            obstacle = _NO_OWN_NODES
        if obstacle is not None:
            found[subject] = for_user(system.adapter, obstacle)
    switches = {
        f: _switch(f, untested.workload_by_f.get(f, config.workload), system)
        for f in figures[Requests].isolated_errors
    }
    drawn = tuple(system.sweep_workloads) if figures[Variety].workloads else ()
    return Coverage(figures, found, switches, drawn)


def _obstacle(subject: str, system: Driver, config: Config, untested: Untested) -> Obstacle | None:
    """Return why a subject was left out; None if the system has no such thing."""
    if subject in MAIN_FAULTS:
        return _of_fault(subject, system, config)
    if subject in OPERATIONS:
        return _of_operation(OPERATIONS[subject], system, config, untested)
    if subject == obstacles.SILENT_REPLICAS:
        return obstacle_to_evidence(untested.unproven_replicas)
    if subject == Situation.BARE_MAJORITIES:
        return _of_bare_majorities(config, untested)
    return _of_input(subject, system, config) or _of_replication(subject, system, config)


def _by_fault(name: str, config: Config) -> Obstacle:
    return by_sweep("a longer --time-limit" if name in config.faults else f"--add-fault {name}")


def _without_shims(config: Config) -> Obstacle | None:
    """Return the obstacle to clock and disk faults in containers that run as the user has deployed them."""
    if config.cluster_kind.programs != "provided" or config.cluster_kind.has_virtual_time:
        return None
    return obstacles.other_cluster("this cluster has no clock or disk faults")


def _by_clock_fault(config: Config) -> Obstacle:
    is_named = CLOCK in (*config.faults, *config.added_faults)
    return _by_fault(CLOCK, config) if is_named else obstacles.NO_CLOCK_FAULTS


def _of_fault(name: str, system: Driver, config: Config) -> Obstacle | None:
    flag = TIMED_DISK_FAULTS.get(name, name)
    if name in (CLOCK, *TIMED_DISK_FAULTS) and (obstacle := _without_shims(config)):
        # The other cluster alone may not be enough.
        further = _by_clock_fault(config) if name == CLOCK else system.obstacle_to(name)
        return obstacle.together_with(further)
    if name == CLOCK:
        return _by_clock_fault(config)
    if name in TIMED_DISK_FAULTS and name not in system.survives and flag not in config.faults:
        return system.obstacle_to(name)
    if name == "kill" and not system.persists_data:
        return system.obstacle_to(KILLS)
    return _by_fault(flag, config)


def _of_operation(f: str, system: Driver, config: Config, untested: Untested) -> Obstacle:
    if f in untested.unsupported:
        reason = f"the adapter's `{f}` is not implemented"
        if f == SCAN:
            reason += ", or returns no mapping"
        return Obstacle(Cause.ADAPTER, reason, f"complete the adapter's `{f}`")
    if config.workload == "register" and f not in untested.sent:
        return why_not_sent(system, config, f) or by_sweep(f"--option {f}=true")
    if f in untested.sent:
        return Obstacle(Cause.SEEDS, "none succeeded", "look at their errors in the history")
    flag = "--workload register"
    other_workload = by_sweep(flag) if "register" in system.sweep_workloads else give("", *flag.split())
    return system.obstacle_to_operation("register", f) or other_workload


def _of_bare_majorities(config: Config, untested: Untested) -> Obstacle:
    if not config.bare_majorities:
        return by_sweep("--bare-majorities")
    return Obstacle(
        Cause.ADAPTER if untested.has_shards else Cause.SEEDS,
        "that needs three undamaged nodes, no shards, and unconditional writes that succeed in some majority",
    )


def _of_input(subject: str, system: Driver, config: Config) -> Obstacle | None:
    if subject == obstacles.FAILPOINTS:
        return _by_fault("failpoint", config) if config.cluster_kind.is_traced else obstacles.no_failpoints()
    if subject == obstacles.PAYLOADS:
        return by_sweep("--payload-bytes") if system.payload_bytes_max else system.obstacle_to(PAYLOADS)
    if subject == obstacles.REWRITES:
        has_options = bool(system.option_values)
        return by_sweep("a low threshold as --system-option") if has_options else system.obstacle_to(OPTIONS)
    return None


def _of_replication(subject: str, system: Driver, config: Config) -> Obstacle | None:
    if system.service is None:
        return None
    outage = (
        _by_fault("kill-all", config) if system.survives_total_outage else system.obstacle_to(TOTAL_OUTAGES)
    )
    clock = by_sweep() if CLOCK in system.survives else _by_clock_fault(config)
    by_subject: dict[str, Obstacle | None] = {
        obstacles.DIGESTS: system.obstacle_to("digests"),
        obstacles.LEADS: replication.why_no_failover(system, config),
        obstacles.TERMS: _NO_TERMS,
        obstacles.WIPES: system.obstacle_to(WIPES),
        Situation.MEMBER_REMOVED: system.obstacle_to(MEMBER_CHANGES) or _by_fault("membership", config),
        Situation.MEMBER_ADDED: _by_fault("membership", config),
        Situation.LEADER_TRANSFER: system.obstacle_to(TRANSFERS) or _by_fault("transfer", config),
        Situation.SNAPSHOT_INTERRUPTED: _NO_INTERRUPTION,
        Situation.DEPOSED_LEADER: _by_fault("succession", config),
        Situation.FULL_RESTART: outage,
        Situation.LONG_PARTITION: by_sweep("--fault-length 60s"),
        Situation.LEADER_CLOCK: _without_shims(config) or clock,
    }
    return by_subject.get(subject)


def _switch(f: str, workload: str, system: Driver) -> str:
    """Return the setting that turns off a kind of operation; "" if it has none."""
    if isinstance(defaults_of(workloads.by_name(workload).options).get(f), bool):
        return f"--option {f}=false"
    return f"`sweep_workloads` without {workload}" if workload in system.sweep_workloads[1:] else ""
