"""Computes a run's `Exercise`: the figures of what it tested, such as leader changes, restarts and contention."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from splitbrain.checkers import Op
from splitbrain.harness.definition.config import Config, obstacles
from splitbrain.harness.definition.config.obstacles import Cause, Obstacle, by_sweep
from splitbrain.harness.definition.config.situations import Situation
from splitbrain.harness.definition.config.system_profiles import CLOCK, DISK_ERROR, POWER_LOSS
from splitbrain.harness.definition.drivers import payloads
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
    has_stubs,
)
from splitbrain.harness.definition.plan import replication
from splitbrain.harness.definition.plan.operations import keys_of
from splitbrain.harness.definition.plan.run_table import background_in
from splitbrain.harness.definition.plan.storage import TIMED_DISK_FAULTS
from splitbrain.harness.run.checks.availability import Availability
from splitbrain.harness.run.checks.design import Design, design_of
from splitbrain.harness.run.checks.disk import limits_of_run
from splitbrain.harness.run.checks.exercise import Exercise
from splitbrain.harness.run.checks.participation import obstacle_to_evidence
from splitbrain.harness.run.checks.request_gaps import isolated_errors, operation_gaps, switches
from splitbrain.harness.run.checks.situations import count_situations
from splitbrain.harness.store.facts import RunRecord, triggered_ids
from splitbrain.harness.store.refused_calls import without_probes
from splitbrain.nemesis.node_exits import count_excused
from splitbrain.nemesis.plan import faults
from splitbrain.nemesis.plan.kinds import kind
from splitbrain.nemesis.plan.timing import FAULT_LENGTH_FACTORS, Timing
from splitbrain.nemesis.plan.trigger import Trigger

_MAIN_FAULTS: dict[str, tuple[type, ...]] = {
    "partition": (faults.Partition,),
    "latency": (faults.Latency,),
    "kill": (faults.Kill, faults.Crash, faults.PowerLoss),
    "pause": (faults.Pause,),
    "clock": (faults.ClockFault,),
    POWER_LOSS: (faults.PowerLoss,),
    DISK_ERROR: (faults.Disk,),
}
#: The events for which a fault can wait, as far as their names do not say it.
_EVENTS = {
    "leader": "an election",
    "candidate": "a candidacy",
    "started": "a restart",
    "acknowledged": "an acknowledgement",
    "activity": "an acknowledgement or a log line",
}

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

_Gaps = dict[str, Obstacle | None]  # by subject


def exercise_of(
    ops: Sequence[Op], system: Driver, config: Config, record: RunRecord, availability: Availability
) -> Exercise:
    """Return the figures of a run: what it tested, and on real servers also what it did not."""
    design = design_of(system, config, record)
    load_ns = min(record.end_ns, int(config.time_limit_s * 1e9))
    concurrent, contending = _pairs(ops, load_ns)

    answers = dict.fromkeys(record.facts.client_nodes or record.nodes, 0)
    for op in ops:
        is_answered = op.type == "ok" or op.error == "mismatch"
        if is_answered and op.node is not None:
            answers[op.node] = answers.get(op.node, 0) + 1
    for node in record.silent_nodes.keys() & answers.keys():
        answers[node] = 0  # a driver may have sent its requests to another node

    # Only a run on real servers has a profile, and these figures.
    profile = ""
    successes: dict[str, int] = {}
    waiting = {}
    untried: _Gaps = {}
    errors = {}
    workloads = {}
    situations = {}
    if record.profile:
        profile = f"{record.profile.name}, because {record.profile.reason}"
        successes = dict(Counter(op.f for op in ops if op.type == "ok"))
        waiting = _waiting_faults(record)
        untried = _untried_faults(system, config, record) | _other_gaps(system, config, record)
        if not record.is_test_driven:  # a user's test chooses its own operations
            untried |= operation_gaps(ops, system, config)
            errors = isolated_errors(ops, config)
            for name in system.contracts:
                # A workload whose methods are still the stubs of `init` cannot run, so it is no gap.
                if name == config.workload or not (system.adapter and has_stubs(system.adapter, name)):
                    workloads[name] = int(name == config.workload)
        if replication.is_replicated(system, config):
            situations = count_situations(ops, record, config, design)
            untried |= _replication_gaps(system, config, design, situations)

    untried_with_reason = {}
    for subject, obstacle in untried.items():
        if config.cluster_kind.is_external and subject not in obstacles.WITHOUT_FAULTS:
            # Built-in faults cannot reach the nodes of an external cluster, whatever else is in the way.
            untried_with_reason[subject] = for_user(system.adapter, _NO_OWN_NODES)
        elif obstacle is not None:
            untried_with_reason[subject] = for_user(system.adapter, obstacle)

    failover_s = config.failover_s
    if (
        design.has_one_leader and failover_s is None
    ):  # no time has set the lengths of the faults, as in a fault plan
        expected_s = design.failover_s
        if expected_s is None and system.adapter is not None:
            expected_s = config.liveness_bound_s / min(FAULT_LENGTH_FACTORS)
        if expected_s == 0 or (expected_s and _has_outlasted_failover(record, expected_s)):
            failover_s = expected_s
    if record.is_test_driven and failover_s:
        # A user's test may end during any fault, so even a fault that is long enough need not cause a failover.
        failover_s = None

    armed = {fault_id: description for fault_id, (description, _) in waiting.items()}
    unaimed_faults = [fault for fault in record.faults if fault.is_unaimed]
    return Exercise(
        failover_s=failover_s,
        leader_changes=None if design.is_leaderless else record.leader_changes,
        # A fault that was meant for another node may be too short for a failover.
        leader_hits=sum(fault.hit_leader and not fault.is_unaimed for fault in record.faults),
        excused_exits=count_excused(record.exits).total(),
        follower_wait_s=record.follower_wait.seconds,
        machine_load=record.machine_load,
        judged_writes=record.facts.quorums.writes,
        backed_writes=record.facts.quorums.backed_writes,
        sites=record.sites,
        site_faults=record.site_faults,
        profile=profile,
        obstacles=untried_with_reason,
        workloads=workloads,
        sweep_workloads=tuple(system.sweep_workloads) if workloads else (),
        awaited=dict(waiting.values()),
        successes=successes,
        isolated_errors=errors,
        switches=switches(system, config, errors),
        refused_calls=without_probes(record.facts.refused_calls),
        disk_limits=limits_of_run(config, record),
        name_words=record.name_words,
        situations=situations,
        backgrounds={background: 1} if (background := background_in(config)) else {},
        armed=dict(Counter(armed.values())),
        fired=_count_among(armed, triggered_ids(record.faults)),
        unaimed=_count_among(armed, triggered_ids(unaimed_faults)),
        service_faults=_fault_kinds_by_service(record),
        services=_faults_by_service(record),
        restarts=_restarts(record),
        answers=answers,
        silent_nodes={name: node.error for name, node in record.silent_nodes.items()},
        concurrent_pairs=concurrent,
        contending_pairs=contending,
        load_s=round(load_ns / 1e9, 3),
        outage_s=round(availability.share_out_in_all * load_ns / 1e9, 3),
        longest_outage_s=round(availability.longest_outage_s, 3),
    )


def _has_outlasted_failover(record: RunRecord, failover_s: float) -> bool:
    """Whether a fault has hit the leader for as long as one that is timed for this failover would."""
    length_ms = min(FAULT_LENGTH_FACTORS) * Timing(1000 * failover_s, 0).unit_ms
    hits = (fault.event for fault in record.faults if fault.hit_leader)
    return any(hit.stop_ms - hit.start_ms >= length_ms for hit in hits)


def _restarts(record: RunRecord) -> int:
    """Count the kills. Of a real node, no more count than it has come back from: it may have been down already."""
    kills, observed = (
        Counter(node for fault in record.faults for node in fault.killed),
        record.facts.restarts_by_node,
    )
    return sum(min(count, observed.get(node, count)) for node, count in kills.items())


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


def _untried_faults(system: Driver, config: Config, record: RunRecord) -> _Gaps:
    """Return the main kinds of fault that apply to the system but were not injected."""
    untried: _Gaps = {}
    injected = [fault.event.fault for fault in record.faults if fault.started_ns is not None]
    # A slow disk tests no error.
    injected = [
        fault for fault in injected if not (isinstance(fault, faults.Disk) and fault.rule().is_only_slow)
    ]
    for name, fault_types in _MAIN_FAULTS.items():
        flag = TIMED_DISK_FAULTS.get(name, name)
        applies = flag not in system.inapplicable_faults and len(record.nodes) >= kind(flag).nodes_min
        if not applies or any(isinstance(fault, fault_types) for fault in injected):
            continue
        if name in (CLOCK, *TIMED_DISK_FAULTS) and (obstacle := _without_shims(config)):
            # The other cluster alone may not be enough.
            further = _by_clock_fault(config) if name == CLOCK else system.obstacle_to(name)
            untried[name] = obstacle.together_with(further)
        elif name == CLOCK:
            untried[name] = _by_clock_fault(config)
        elif name in TIMED_DISK_FAULTS and name not in system.survives and flag not in config.faults:
            untried[name] = system.obstacle_to(name)
        elif name == "kill" and not system.persists_data:
            untried[name] = system.obstacle_to(KILLS)
        else:
            untried[name] = _by_fault(flag, config)
    return untried


def _other_gaps(system: Driver, config: Config, record: RunRecord) -> _Gaps:
    untried: _Gaps = {}
    if obstacle := obstacle_to_evidence(record.silent_nodes):
        untried[obstacles.SILENT_REPLICAS] = obstacle
    if not record.site_faults:
        is_traced = config.cluster_kind.is_traced
        untried[obstacles.FAILPOINTS] = (
            _by_fault("failpoint", config) if is_traced else obstacles.no_failpoints()
        )
    if config.workload in payloads.WORKLOADS and not config.payload_bytes:
        untried[obstacles.PAYLOADS] = (
            by_sweep("--payload-bytes") if system.payload_bytes_max else system.obstacle_to(PAYLOADS)
        )
    if not record.has_rewritten_files:
        untried[obstacles.REWRITES] = (
            by_sweep("a low threshold as --system-option")
            if system.option_values
            else system.obstacle_to(OPTIONS)
        )
    return untried


def _replication_gaps(system: Driver, config: Config, design: Design, situations: Mapping[str, int]) -> _Gaps:
    assert system.service is not None, "a replicated system runs on real nodes"
    has_failover = not replication.why_no_failover(system, config) and not design.is_leaderless
    untried: _Gaps = {}
    if not system.service.tells_digests:
        untried[obstacles.DIGESTS] = system.obstacle_to("digests")
    if not system.service.has_leader:
        untried[obstacles.LEADS] = replication.why_no_failover(system, config)
    elif has_failover and not design.names_terms:
        untried[obstacles.TERMS] = _NO_TERMS
    if has_failover and system.service.member_traits is not None:
        untried |= _member_gaps(system, config, situations)
    outage = (
        _by_fault("kill-all", config) if system.survives_total_outage else system.obstacle_to(TOTAL_OUTAGES)
    )
    majorities = by_sweep("--bare-majorities")
    if config.bare_majorities:
        majorities = Obstacle(
            Cause.ADAPTER if design.has_shards else Cause.SEEDS,
            "that needs three undamaged nodes, no shards, and unconditional writes that succeed in some majority",
        )
    clock = _without_shims(config) or (by_sweep() if CLOCK in system.survives else _by_clock_fault(config))
    lacking = system.inapplicable_faults
    for situation, applies, obstacle in (
        (Situation.DEPOSED_LEADER, has_failover, _by_fault("succession", config)),
        (Situation.FULL_RESTART, system.persists_data and "kill" not in lacking, outage),
        (Situation.LONG_PARTITION, "partition" not in lacking, by_sweep("--fault-length 60s")),
        (
            Situation.BARE_MAJORITIES,
            config.bare_majorities or not design.why_no_majority,
            majorities,
        ),
        (Situation.LEADER_CLOCK, has_failover and CLOCK not in lacking, clock),
    ):
        if applies and not situations[situation]:
            untried[situation.value] = obstacle
    return untried


def _member_gaps(system: Driver, config: Config, situations: Mapping[str, int]) -> _Gaps:
    no_changes = system.obstacle_to(MEMBER_CHANGES)
    untried: _Gaps = {
        Situation.MEMBER_REMOVED.value: no_changes or _by_fault("membership", config),
        Situation.LEADER_TRANSFER.value: system.obstacle_to(TRANSFERS) or _by_fault("transfer", config),
        Situation.SNAPSHOT_INTERRUPTED.value: _NO_INTERRUPTION,
    }
    if not no_changes:
        untried[Situation.MEMBER_ADDED.value] = _by_fault("membership", config)
        untried[obstacles.WIPES] = system.obstacle_to(WIPES)
    return {name: obstacle for name, obstacle in untried.items() if not situations.get(name)}


def _waiting_faults(record: RunRecord) -> dict[str, tuple[str, tuple[str, str]]]:
    """Return an item of `Exercise.awaited` for the id of each reactive fault that was armed."""
    return {
        fault.event.id: _describe_armed(fault.event.fault, fault.event.when)
        for fault in record.faults
        if fault.event.when is not None and fault.requested_ms is not None
    }


def _count_among(descriptions: Mapping[str, str], ids: Collection[str]) -> dict[str, int]:
    return dict(Counter(text for name, text in descriptions.items() if name in ids))


def _describe_armed(fault: faults.Fault, when: Trigger) -> tuple[str, tuple[str, str]]:
    kind_name, is_total = faults.name_of(fault), getattr(fault, "aim", "") == "all"
    name, noun = (f"{kind_name} of all nodes", f"{kind_name}-all") if is_total else (kind_name, kind_name)
    if when.on != "site":
        event = f"the event `{when.on}`"
        return f"{name} on {event}", (noun, _EVENTS.get(when.on, event))
    call = {("file",): "file change", ("sync",): "sync"}.get(when.effects, "system call")  # type: ignore[arg-type]
    event = f"a {'rare ' if when.rare else ''}{call}{' of a restart' if when.recovering else ''}"
    return f"{name} at {event}", (noun, event)


def _fault_kinds_by_service(record: RunRecord) -> dict[str, list[str]]:
    services = record.facts.services or record.facts.roles
    reached = {
        (services.get(node), faults.name_of(fault.event.fault))
        for fault in record.faults
        for node in fault.reached
    }
    return {
        name: sorted(fault for service, fault in reached if service == name) for name in services.values()
    }


def _faults_by_service(record: RunRecord) -> dict[str, int]:
    """Count the faults that affected each service of a deployment. The fact `services` maps nodes to services."""
    services = record.facts.services if record.faults else {}
    reached = [{services.get(node) for node in fault.reached} for fault in record.faults]
    return {name: sum(name in names for names in reached) for name in services.values()}


def untested(figures: Exercise, config: Config, record: RunRecord) -> Iterator[str]:
    """Yield a line on the faults, and on each part of leadership, that a run did not test."""
    if late := sum(fault.is_late and not fault.event.episode for fault in record.faults):
        yield (
            f"{late} of {len(record.faults)} faults were not injected: outages or slow injections delayed them until "
            "the load was over; a longer run has time for them"
        )
    if skipped := {fault.event.episode for fault in record.faults if fault.is_late} - {0}:
        episodes = {fault.event.episode for fault in record.faults} - {0}
        yield f"the recoveries left time for {len(episodes - skipped)} of {len(episodes)} episodes of faults"
    if failover_gap := figures.failover_gap():
        yield failover_gap
    elif config.failover_s == 0 and figures.leader_changes:
        yield (
            "the leader changed, but the faults were timed for a system without failover; give the "
            "system's failover time with --failover"
        )


def _pairs(ops: Sequence[Op], load_ns: int) -> tuple[int, int]:
    """Count the pairs of operations that were in flight together, and those that shared a key."""
    in_flight: dict[int | str, set[str]] = {}
    by_key: dict[str, set[int | str]] = {}
    concurrent = contending = 0
    for op in ops:
        if op.time_ns >= load_ns:
            break
        if op.type == "invoke":
            keys = keys_of(op.f, op.key, op.value) or {""}  # without a key there is one object
            processes_by_key = [by_key.setdefault(key, set()) for key in keys]
            concurrent += len(in_flight)
            contending += len(
                processes_by_key[0] if len(processes_by_key) == 1 else set().union(*processes_by_key)
            )
            in_flight[op.process] = keys
            for processes in processes_by_key:
                processes.add(op.process)
        else:
            for key in in_flight.pop(op.process, ()):
                by_key[key].discard(op.process)
    return concurrent, contending
