"""Proposes the settings that fit the system under test (`harness.definition.choices`).

The defaults suit the reference Raft. For any other system, the failover and restart times come from the user, from the
adapter, or from a measurement. They determine the pauses between faults, the timeouts and the length of a run. The
measurement also shows whether the rate must be lower, or the timeout longer. The result is an ordinary
configuration: plans store it, and `flags.command_of` prints it as a command line.
`harness.search.subjects.prepare` orders these steps.

Measured times are rounded up to coarse steps and cached for a day, so that a seed draws the same plan again.

A disruptive fault is one that the system must recover from, such as a partition. A slot is the time for one such fault
and the recovery after it (`nemesis.plan.timing`). An application is a deployment of different services that depend on
each other, as opposed to one replicated database.

The time limit grows to at most 10 minutes. A node that starts slowly may still rejoin at once after a partition, so the
restart time does not stretch a run that restarts no node.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from splitbrain.harness import clusters
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition import workloads
from splitbrain.harness.definition.choices import Choices
from splitbrain.harness.definition.config import DEFAULT_FAULTS, Config
from splitbrain.harness.definition.config.flags import FITTED
from splitbrain.harness.definition.config.requirements import fault_kinds, waives_failover, with_added_faults
from splitbrain.harness.definition.config.table import OPERATIONS_MAX, SETTINGS
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.drivers.capabilities import KILLS
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.definition.plan.model import has_leader, layout_of, profile_of
from splitbrain.harness.definition.plan.replication import propose_patient_clients
from splitbrain.harness.errors import ConfigError, RefusedCall, SetupError
from splitbrain.harness.run.checks.coverage.failover import Failovers
from splitbrain.harness.run.checks.design import has_fixed_primary
from splitbrain.harness.run.checks.figures import AllFigures
from splitbrain.harness.run.checks.progress.load import Latency
from splitbrain.harness.search.subjects.code_version import PlanCode
from splitbrain.nemesis.plan.kinds import REQUEST, UPGRADES, kind
from splitbrain.nemesis.plan.scope import Scope, scope_of
from splitbrain.nemesis.plan.timing import Timing, is_disruptive

if TYPE_CHECKING:
    from splitbrain.harness.run.execute import Execution
    from splitbrain.harness.run.probes.calibration import Measurement

Log = Callable[[str], object]

DECLARED, MEASURED, SYSTEM_DEFAULT = "declared by the adapter", "measured", "the system's default"
SLOTS_MIN = 6  # in a run, for all disruptive kinds of fault together
LEASED_KEY_SLOTS = 4  # for how many slots a key with a lease stays in use
TIME_LIMIT_S_MAX = 600
OP_TIMEOUT_MS_MAX = 5_000
LIVENESS_RECOVERIES = 4  # the liveness bound, as a multiple of the recovery time
#: Measured times are rounded up to one of these, times a power of ten.
STEPS = (1.0, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0)
STEP_S_MIN = 0.5
CALIBRATION_OPS = 100  # operations in the plan with which times are measured
RATE_SHARE = 0.5  # a fitted rate is at most this share of the capacity
#: The workloads whose capacity is measured. The operations of others wait on purpose, as for a lock or a message.
PROMPT_WORKLOADS = ("register", "causal", "set", "set-full", "counter", "append", "wr", "bank")
EXTERNAL_RATE_HZ = 10.0  # the default on a cluster that has other users
FIXED_LENGTHS = 3  # a run lasts at least this many times `fault_length_s` for each disruptive kind
#: To see what the chosen faults do, they are drawn for so many runs of this length.
SAMPLE_RUNS, SAMPLE_RUN_S = 3, 120.0
FITTED_RUN_S_MIN = 5.0  # a shorter run shows an overload as soon as a measurement would

#: The cache keys of optional measurements that have failed. The cause may pass, so only this process remembers them.
_failed_keys: set[str] = set()


def applies_to(config: Config) -> bool:
    """Whether the settings of this kind of system are fitted at all."""
    return profile_of(config).fits_recovery_times


def _all_kinds(config: Config) -> tuple[str, ...]:
    return (*fault_kinds(config), *workloads.by_name(config.workload).faults)


def reject_unused_upgrade(config: Config) -> None:
    """Raise `ConfigError` if there is a version to upgrade to, but no fault that upgrades."""
    kinds = (name.partition(":")[0] for name in _all_kinds(config))
    if config.upgrade_to is not None and UPGRADES.keys().isdisjoint(kinds):
        raise ConfigError(
            "upgrade_to is set, but no fault uses it; add --fault upgrade", setting="upgrade_to"
        )


def scale_to_times(choices: Choices) -> dict[str, Any]:
    """Derive the settings in `FITTED` from the failover and restart times, and return `Fit.without_restarts`."""
    config, timing = choices.config, plans.timing_of(choices.config)
    if timing is None or not _all_kinds(config):
        return {}
    if timing.restart_ms > timing.unit_ms and not _scope_of_faults(choices.system, config).restarted:
        choices.propose("no fault restarts a node", restart_s=0.0)
        timing = timing._replace(restart_ms=1000 * (choices.config.restart_s or 0.0))
    times = f"a failover of {timing.failover_ms / 1000:g} s and a restart of {timing.restart_ms / 1000:g} s"
    choices.propose(f"scaled to {times}", **_derived_settings(config, timing))
    if timing.restart_ms <= timing.unit_ms or profile_of(config).has_dependent_roles:
        return {}
    # A seed without restarts saves only the time beyond the default length.
    least_s = min(choices.config.time_limit_s, SETTINGS["time_limit_s"].default)
    shorter = _derived_settings(replace(config, time_limit_s=least_s), timing._replace(restart_ms=0.0))
    return {name: value for name, value in shorter.items() if name not in choices.explicit} | {
        "restart_s": 0.0
    }


def _scope_of_faults(system: Driver, config: Config) -> Scope:
    """Return what the runs of these settings may do to each node, whatever their seeds."""
    failover_s = 1.0 if config.failover_s is None else config.failover_s
    sample = replace(config, time_limit_s=SAMPLE_RUN_S, failover_s=failover_s, restart_s=1.0, rate_hz=1.0)
    sample = replace(sample, fault_interval_s=1.0, fault_intensity=1.0, fault_length_s=None)
    sample = replace(sample, liveness=False, bare_majorities=False)
    return _scope_in(system, [plans.draw(sample, seed) for seed in range(SAMPLE_RUNS)])


def _scope_in(system: Driver, drawn: Sequence[plans.Plan]) -> Scope:
    config, nodes = drawn[0].config, drawn[0].nodes
    exits_on_skew = system.service is not None and bool(system.service.clock_exit_message)
    events = [event for plan in drawn for event in plan.faults]
    scope = scope_of(events, nodes, exits_on_skew=exits_on_skew)
    if profile_of(config).has_dependent_roles:  # under any fault, a service may exit because it lacks another
        spared = layout_of(config).spared_nodes()
        return scope._replace(restarted=tuple(node for node in nodes if node not in spared))
    return scope


def _derived_settings(config: Config, timing: Timing) -> dict[str, Any]:
    """Return the settings that follow from the times. Each is at least its current value in `config`."""
    profile, catalogue = profile_of(config), plans.catalogue_of(config)
    disruptive_kinds = max(1, sum(is_disruptive(kind(name, catalogue)) for name in _all_kinds(config)))
    slot_s = timing.slot_ms / 1000
    longest_s = min(TIME_LIMIT_S_MAX, OPERATIONS_MAX // config.rate_hz)
    key_life_s = LEASED_KEY_SLOTS * slot_s if workloads.has_leases(config) else 0
    liveness_bound_s = LIVENESS_RECOVERIES * timing.recovery_ms / 1000 if config.liveness else 0.0
    derived: dict[str, Any] = {
        "ops_per_key": max(config.ops_per_key, math.ceil(key_life_s * config.rate_hz / config.keys)),
        "fault_interval_s": max(config.fault_interval_s, math.ceil(slot_s * disruptive_kinds)),
        "time_limit_s": max(
            config.time_limit_s, min(longest_s, math.ceil(slot_s * max(SLOTS_MIN, disruptive_kinds + 1)))
        ),
        "op_timeout_ms": max(
            config.op_timeout_ms,
            profile.op_timeout_ms_min,
            min(OP_TIMEOUT_MS_MAX, round(timing.failover_ms / 4)),
        ),
        "liveness_bound_s": max(config.liveness_bound_s, liveness_bound_s),
    }
    # Lengthen the run if faults of a fixed length, or the services of an application, need more time.
    needed_s = math.ceil(FIXED_LENGTHS * disruptive_kinds * (config.fault_length_s or 0))
    if profile.has_dependent_roles:  # its services fail one after the other, and each needs time to recover
        needed_s = max(
            needed_s, math.ceil(len(set(layout_of(config).roles.values())) * timing.role_ms / 1000)
        )
        derived["fault_interval_s"] = config.fault_interval_s
    derived["time_limit_s"] = max(derived["time_limit_s"], min(longest_s, needed_s))
    return {name: SETTINGS[name].capped(derived[name]) for name in FITTED}


def propose_system_defaults(choices: Choices, log: Log) -> None:
    """Propose the adapter's defaults, and only the default faults that can apply."""
    config, system = choices.config, choices.system
    choices.propose(DECLARED, workload_options=dict(system.workload_defaults.get(config.workload, {})))
    if system.node_count and not config.hosts:
        choices.propose(DECLARED, nodes=system.node_count)
    # A failover time of 0 means that there is no failover: the adapter says so, or the system has no leader.
    if config.failover_s is None and system.adapter is not None and system.service is not None:
        declared_s = system.adapter.failover_s
        if declared_s == 0 or (declared_s is None and not system.service.has_leader):
            choices.propose(SYSTEM_DEFAULT, failover_s=0.0)
    is_external = config.cluster_kind.is_external
    rate_hz_max = EXTERNAL_RATE_HZ if is_external else profile_of(choices.config).rate_hz_max
    choices.propose(SYSTEM_DEFAULT, rate_hz=min(config.rate_hz, rate_hz_max))
    if config.faults == DEFAULT_FAULTS and "faults" not in choices.explicit:
        choices.propose(SYSTEM_DEFAULT, faults=() if is_external else _applicable_faults(choices, log))
    if any(name.partition(":")[0] == REQUEST.name for name in fault_kinds(with_added_faults(choices.config))):
        propose_patient_clients(choices, "the fault request holds requests for long")


def _applicable_faults(choices: Choices, log: Log) -> tuple[str, ...]:
    """Leave out the default faults that cannot apply, each with a note; with `upgrade_to`, add an upgrade."""
    config, system = choices.config, choices.system
    why_inapplicable = dict(system.inapplicable_faults)
    if not system.persists_data:
        why_inapplicable.setdefault("kill", system.why_no(KILLS))
    # Leave out the faults whose names the adapter defines itself, and "stop" where "kill" cannot apply.
    omitted = {*(system.service.faults if system.service is not None else ())}
    if "kill" in why_inapplicable:
        omitted.add("stop")
    if system.node_count == 1:  # more nodes are no option, so a note would not help
        omitted.update(name for name in profile_of(config).faults if kind(name).nodes_min > 1)
    faults = [name for name in profile_of(config).faults if name not in omitted]
    for name in faults:
        if config.nodes < kind(name).nodes_min:
            why_inapplicable[name] = f"it needs {kind(name).nodes_min} nodes"
        if name in why_inapplicable:
            log(f"note: the default fault {name} is left out: {why_inapplicable[name]}")
    upgrade = ["upgrade"] if config.upgrade_to is not None else []
    return (*(name for name in faults if name not in why_inapplicable), *upgrade)


def propose_declared_times(choices: Choices, *, will_measure: bool) -> None:
    """Complete the user's times with the adapter's. A restart time counts only if the failover time will be known."""
    config = choices.config
    if _all_kinds(config) and (adapter := choices.system.adapter) is not None:
        _complete(choices, "a single node has no failover", failover_s=0.0 if config.nodes == 1 else None)
        _complete(choices, DECLARED, failover_s=adapter.failover_s)
        if will_measure or choices.config.failover_s is not None:
            _complete(choices, DECLARED, restart_s=adapter.restart_s)


def propose_measurements(
    choices: Choices, log: Log, *, is_campaign: bool, on_crash: Callable[[Execution], object] | None = None
) -> None:
    """Measure the capacity, and the times that the faults need and the settings lack. This may start a cluster.

    If a node exits, `on_crash` receives that run, and the restart time stays unmeasured. Without it, this raises.
    """
    if not _can_measure(choices):
        return
    from splitbrain.harness.run.execute import CrashInMeasurementError  # noqa: PLC0415 - only for real nodes

    try:
        _propose_measured(choices, log, is_campaign=is_campaign)
    except CrashInMeasurementError as crash:
        if on_crash is None:
            raise
        on_crash(crash.execution)  # the user may have accepted that crash, and its campaign goes on
        if _all_kinds(choices.config):
            _complete(choices, "a node exited in the measurement", restart_s=0.0)
            if choices.config.failover_s is None:
                _propose_measured(choices, log, is_campaign=is_campaign)


def propose_restart_of_plan(choices: Choices, plan: plans.Plan, log: Log) -> None:
    """For a fault plan that restarts nodes, measure that time if the adapter declares only the failover time.

    The bound of a stall follows from both.
    """
    config, adapter = choices.config, choices.system.adapter
    if adapter is None or not adapter.failover_s or not _can_measure(choices):
        return
    given = (config.failover_s, config.restart_s, adapter.restart_s, adapter.stall_bound_s)
    scope = _scope_in(choices.system, [plan])
    if scope.restarted and all(time_s is None for time_s in given):
        measured = _measure(choices.system, replace(config, failover_s=adapter.failover_s), log, scope=scope)
        _complete(choices, MEASURED, restart_s=_rounded_up_ms(measured.timing.restart_ms) / 1000)


def _propose_measured(choices: Choices, log: Log, *, is_campaign: bool) -> None:
    config = choices.config
    if not _all_kinds(config) or None not in (config.failover_s, config.restart_s):
        _observe_healthy_cluster(choices, log, is_campaign=is_campaign)
        return
    measured = _measure(choices.system, config, log)
    _limit_to_capacity(choices, measured, log)
    if measured.all_lead and _may_be_leaderless(choices):
        choices.propose(MEASURED, leaderless=True)
    if measured.spared_leader:
        log(
            f"note: the leader {measured.spared_leader} is spared, so no failover was timed; give it with --failover"
        )
        return
    timing = Timing(*map(_rounded_up_ms, measured.timing))
    _complete(choices, MEASURED, failover_s=timing.failover_ms / 1000, restart_s=timing.restart_ms / 1000)


def _may_be_leaderless(choices: Choices) -> bool:
    """Whether a measurement may decide that. If all nodes claim to be the fixed primary, each run reports it."""
    return "leaderless" not in choices.explicit and not has_fixed_primary(
        choices.system.adapter, choices.config
    )


def _observe_healthy_cluster(choices: Choices, log: Log, *, is_campaign: bool) -> None:
    """Start a cluster only to see its capacity.

    A campaign also needs to know whether all nodes claim to lead, since it chooses its kinds of run by that.
    """
    config, explicit = choices.config, choices.explicit
    seeks_leader = is_campaign and (
        bool(_all_kinds(config)) and config.nodes > 1 and has_leader(config) and _may_be_leaderless(choices)
    )
    if not (seeks_leader or _seeks_capacity(config, explicit)):
        return
    timed = config if _all_kinds(config) else replace(config, failover_s=0.0, restart_s=0.0)
    # The runs will report any error. But on real time, a single run would wait out a failed start a second time.
    is_optional = is_campaign or config.cluster_kind.has_virtual_time
    with contextlib.suppress(ConfigError, *((SetupError, RefusedCall) if is_optional else ())):
        measured = _measure(choices.system, timed, log, is_optional=is_optional)
        _limit_to_capacity(choices, measured, log)
        if seeks_leader:
            choices.propose(MEASURED, leaderless=measured.all_lead)


def needs_no_measurement(config: Config, figures: AllFigures) -> bool:
    """Whether a pass without faults has shown that `_observe_healthy_cluster` would change nothing.

    Even with one operation after another, such a system would keep up with any rate that a measurement could propose.
    """
    if not (latency_ms := figures[Latency].latency_ms):
        return False
    if has_leader(config) and figures[Failovers].leader_changes is None:  # all nodes claimed to lead
        return False
    is_quick = latency_ms["p90"] <= 1000 / (RATE_SHARE * config.rate_hz)
    return is_quick and latency_ms["max"] <= config.op_timeout_ms


def _seeks_capacity(config: Config, explicit: Collection[str]) -> bool:
    """Whether the capacity alone is worth the start of a cluster."""
    is_waived = {"rate_hz", "op_timeout_ms"} <= {*explicit} or {"failover_s", "restart_s"} <= {*explicit}
    has_load = config.subject_kind.has_workload and config.workload in PROMPT_WORKLOADS
    return has_load and not is_waived and config.time_limit_s >= FITTED_RUN_S_MIN


def draws_restart(choices: Choices, seed: int) -> bool:
    """Whether a seed has a fault that may restart a node."""
    plan = plans.draw(replace(choices.config, rate_hz=1.0), seed)
    return bool(_scope_in(choices.system, [plan]).restarted)


def _limit_to_capacity(choices: Choices, measured: Measurement, log: Log) -> None:
    """Lower a rate that cannot be reached, and raise a timeout that is missed without a fault; or say so."""
    from splitbrain.harness.run.checks.progress.overload import BUSY_SHARE_MIN  # noqa: PLC0415
    from splitbrain.harness.run.probes.calibration import TIMEOUT_MARGIN  # noqa: PLC0415 - loaded only for real nodes

    config, explicit = choices.config, choices.explicit
    if (capacity := measured.capacity) is None or config.workload not in PROMPT_WORKLOADS:
        return
    share = capacity.clients_cpu_share
    busy = f", and the clients' process was busy ({share:.0%} of a CPU)" if share >= BUSY_SHARE_MIN else ""
    if capacity.slowest_ms > config.op_timeout_ms:
        timeout_ms = round(_rounded_up_ms(TIMEOUT_MARGIN * capacity.slowest_ms))
        finding = f"an operation took {capacity.slowest_ms / 1000:.1f} s without a fault{busy}"
        if "op_timeout_ms" in explicit:
            log(f"warning: {finding}; raise --op-timeout from {config.op_timeout_ms} to {timeout_ms}")
        else:
            log(f"note: {finding}, so the timeout is raised to {timeout_ms} ms")
            choices.propose(finding, op_timeout_ms=timeout_ms)
    if capacity.rate_hz < config.rate_hz:
        rate_hz = _rounded_down_hz(RATE_SHARE * capacity.rate_hz)
        finding = (
            f"the system and its clients reached only {capacity.rate_hz:.0f} operations per second{busy}"
        )
        if "rate_hz" in explicit:
            log(f"warning: {finding}; lower --rate from {config.rate_hz:g} to {rate_hz:g}")
        else:
            log(f"note: {finding}, so the rate is lowered to {rate_hz:g}")
            choices.limit(finding, rate_hz=rate_hz)


def _can_measure(choices: Choices) -> bool:
    """A measurement kills nodes, and saturates them."""
    return not choices.config.cluster_kind.is_external and choices.system.adapter is not None


def _measure(
    system: Driver, config: Config, log: Log, *, is_optional: bool = False, scope: Scope | None = None
) -> Measurement:
    adapter = system.adapter
    assert adapter is not None, "see `_can_measure`"
    from splitbrain.harness.clusters.real.host import measurement_cache  # noqa: PLC0415 - loaded only for real nodes
    from splitbrain.harness.report.artifacts import present  # noqa: PLC0415
    from splitbrain.harness.run.probes import calibration  # noqa: PLC0415

    # Faults that the user named are validated now, rather than after a minute of measuring.
    clusters.check(
        plans.draw(replace(config, rate_hz=CALIBRATION_OPS / config.time_limit_s, fault_length_s=None), 0)
    )
    # Measure with a short plan that has a light load and no faults of its own.
    load = replace(
        config, time_limit_s=1, rate_hz=CALIBRATION_OPS, keys=calibration.PROBED_KEYS_MAX, key_skew=1.0
    )
    plan = plans.draw(replace(load, faults=(), liveness=False), 0)

    scope = scope or _scope_of_faults(system, config)
    rate_hz = config.rate_hz if config.workload in PROMPT_WORKLOADS else 0.0

    def measure() -> Measurement:
        measuring = f"measuring how long {system.name} takes to"
        if config.failover_s is None:
            log(f"{measuring} fail over and to restart; --failover TIME and --restart TIME skip this")
        elif config.restart_s is None and scope.restarted:
            log(f"{measuring} restart; --restart TIME skips this")
        return calibration.measure(
            plan, resolve(plan.config), adapter, log, present, rate_hz, scope=scope, is_optional=is_optional
        )

    key = _cache_key(plan) + repr((scope, bool(rate_hz)))
    if is_optional and key in _failed_keys:
        raise SetupError("this measurement has failed before")
    try:
        return measurement_cache.get_or_measure(key, measure, calibration.Measurement)
    except (SetupError, RefusedCall):
        if is_optional:
            _failed_keys.add(key)
        raise


def _complete(choices: Choices, reason: str, **times_s: float | None) -> None:
    """Propose those of the times that are still unknown."""
    choices.propose(
        reason, **{name: times_s[name] for name in times_s if getattr(choices.config, name) is None}
    )


def _rounded_up_ms(time_ms: float) -> float:
    """Round a measured time up to the next step.

    >>> [_rounded_up_ms(time_ms) for time_ms in (0, 80, 700, 1210, 11_300)]
    [0.0, 500.0, 800.0, 1500.0, 15000.0]
    """
    if not time_ms:
        return 0.0
    time_ms = max(time_ms, 1000 * STEP_S_MIN)
    power = 10.0 ** math.floor(math.log10(time_ms))
    return next(step * power for step in STEPS if step * power >= time_ms)


def _rounded_down_hz(rate_hz: float) -> float:
    """Round a rate down to the next step.

    >>> [_rounded_down_hz(rate_hz) for rate_hz in (0.2, 7.7, 10, 49)]
    [1.0, 6.0, 10.0, 40.0]
    """
    rate_hz = max(rate_hz, 1.0)
    power = 10.0 ** math.floor(math.log10(rate_hz))
    return max(step * power for step in STEPS if step * power <= rate_hz)


def _cache_key(plan: plans.Plan) -> str:
    """Describe everything on which the times depend: the settings, the adapter's code and the programs."""
    config = plan.config
    names = ("system", "system_options", "cluster", "nodes", "hosts", "image", "binaries", "node_cpus", "failover_s",
             "restart_s", "keys", "require_failover", "concurrency", "spared")  # fmt: skip
    settings = [getattr(config, name) for name in names]
    return repr((settings, waives_failover(config), PlanCode(plan).digest))
