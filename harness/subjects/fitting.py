"""Fits the settings that the user did not set to the system under test.

The defaults suit the reference Raft. For any other system, the failover and restart times come from the user, from the
adapter, or from a measurement. They determine the pauses between faults, the timeouts and the length of a run. The
measurement also shows whether the rate must be lower, or the timeout longer. The result is an ordinary
configuration: plans store it, and `flags.command_of` prints it as a command line.
`harness.subjects.prepare` orders these steps.

Measured times are rounded up to coarse steps and cached for a day, so that a seed draws the same plan again.

A disruptive fault is one that the system must recover from, such as a partition. A slot is the time for one such fault
and the recovery after it (`nemesis.plan.timing`). An application is a deployment of different services that depend on
each other, as opposed to one replicated database. `explicit` names the settings that the user gave.
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from splitbrain.harness import clusters, workloads
from splitbrain.harness import plan as plans
from splitbrain.harness.config import DEFAULT_FAULTS, OPERATIONS_MAX, Config
from splitbrain.harness.config.flags import FITTED
from splitbrain.harness.config.requirements import fault_kinds, waives_failover
from splitbrain.harness.config.table import SETTINGS
from splitbrain.harness.errors import ConfigError, RefusedCall, SetupError
from splitbrain.harness.plan.components import resolve
from splitbrain.harness.plan.model import has_leader, layout_of, profile_of
from splitbrain.harness.subjects.code_version import code_version
from splitbrain.harness.systems.capabilities import KILLS
from splitbrain.harness.systems.tuning import system_of
from splitbrain.harness.verdict.exercise import FIXED_PRIMARY_NOTE
from splitbrain.nemesis.plan.faults import Degrading, Partition, Pause, Slow
from splitbrain.nemesis.plan.kinds import KINDS, UPGRADES, kind
from splitbrain.nemesis.plan.timing import Timing, is_disruptive

if TYPE_CHECKING:
    from splitbrain.harness.run.calibration import Measurement

Log = Callable[[str], object]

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


def scale_to_times(config: Config, explicit: Collection[str]) -> Config:
    """Derive the settings in `FITTED` from the failover and restart times, if those are known."""
    kinds = _all_kinds(config)
    timing = plans.timing_of(config)
    if timing is None or not kinds:
        return config
    catalogue = plans.catalogue_of(config)
    if timing.restart_ms > timing.unit_ms and "restart_s" not in explicit and not _may_restart(config):
        config, timing = replace(config, restart_s=0.0), timing._replace(restart_ms=0.0)
    disruptive_kinds = sum(is_disruptive(kind(name, catalogue)) for name in kinds)
    derived = _derived_settings(config, timing, max(1, disruptive_kinds))
    return replace(
        config, **{name: SETTINGS[name].capped(derived[name]) for name in FITTED if name not in explicit}
    )


def _may_restart(config: Config) -> bool:
    """Whether a fault may restart a node. In an application any may, since a service exits if it lacks another."""
    catalogue, service = plans.catalogue_of(config), system_of(config).service
    harmless = ("network",) if service is not None and service.clock_exit_message else ("network", "clock")
    kinds = (kind(name, catalogue) for name in _all_kinds(config))
    return profile_of(config).has_dependent_roles or not all(
        fault.draw_steps is None
        and fault.base_name in KINDS
        and (fault.category in harmless or fault.base_name.startswith(("pause", "slow")))
        for fault in kinds
    )


def _derived_settings(config: Config, timing: Timing, disruptive_kinds: int) -> dict[str, Any]:
    """Return the settings that follow from the times. Each is at least its current value in `config`."""
    profile = profile_of(config)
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
    return derived | {"time_limit_s": max(derived["time_limit_s"], min(longest_s, needed_s))}


def with_system_defaults(config: Config, explicit: Collection[str], log: Log) -> Config:
    """Apply the adapter's defaults, and keep only the default faults that can apply."""
    system = system_of(config)
    defaults = system.workload_defaults.get(config.workload, {})
    config = replace(config, workload_options={**defaults, **config.workload_options})
    if system.node_count and "nodes" not in explicit and not config.hosts:
        config = replace(config, nodes=system.node_count)
    # A failover time of 0 means that there is no failover: the adapter says so, or the system has no leader.
    if config.failover_s is None and system.adapter is not None and system.service is not None:
        declared_s = system.adapter.failover_s
        if declared_s == 0 or (declared_s is None and not system.service.has_leader):
            config = replace(config, failover_s=0.0)
    if "rate_hz" not in explicit:
        rate_hz_max = EXTERNAL_RATE_HZ if config.cluster_kind.is_external else profile_of(config).rate_hz_max
        config = replace(config, rate_hz=min(config.rate_hz, rate_hz_max))
    return _with_applicable_faults(config, explicit, log)


def _with_applicable_faults(config: Config, explicit: Collection[str], log: Log) -> Config:
    """Leave out the default faults that cannot apply, each with a note; with `upgrade_to`, add an upgrade.

    Faults that the user named stay as they are.
    """
    if config.faults != DEFAULT_FAULTS or "faults" in explicit:
        return config
    if config.cluster_kind.is_external:
        return replace(config, faults=())
    system = system_of(config)
    why_inapplicable = dict(system.inapplicable_faults)
    if not system.persists_data:
        why_inapplicable.setdefault("kill", system.why_no(KILLS))
    # Leave out the faults whose names the adapter defines itself, and "stop" where "kill" cannot apply.
    omitted = {*(system.service.faults if system.service is not None else ())}
    if "kill" in why_inapplicable:
        omitted.add("stop")
    if system.node_count == 1:  # more nodes are no option, so a note would not help
        omitted.update(name for name in profile_of(config).faults if kind(name).nodes_min > 1)
    config = replace(config, faults=tuple(name for name in profile_of(config).faults if name not in omitted))
    for name in config.faults:
        if config.nodes < kind(name).nodes_min:
            why_inapplicable[name] = f"it needs {kind(name).nodes_min} nodes"
        if name in why_inapplicable:
            log(f"note: the default fault {name} is left out: {why_inapplicable[name]}")
    upgrade = ["upgrade"] if config.upgrade_to is not None else []
    return replace(
        config, faults=(*(name for name in config.faults if name not in why_inapplicable), *upgrade)
    )


def with_declared_times(config: Config, *, will_measure: bool) -> Config:
    """Complete the user's times with the adapter's. A restart time counts only if the failover time will be known."""
    if not _all_kinds(config) or (adapter := system_of(config).adapter) is None:
        return config
    declared = replace(
        config,
        failover_s=_given_or(config.failover_s, 0.0 if config.nodes == 1 else adapter.failover_s),
        restart_s=_given_or(config.restart_s, adapter.restart_s),
    )
    return declared if will_measure or declared.failover_s is not None else config


def with_measured_times(config: Config, explicit: Collection[str], log: Log) -> Config:
    """Measure the times that the faults need and the configuration lacks, which may start a cluster."""
    if not (_can_measure(config) and _lacks_times(config)):
        return config
    measured = _measure(config, log)
    config = _with_capacity(config, measured, explicit, log)
    timing = Timing(*map(_rounded_up_ms, measured.timing))
    if measured.all_lead and "leaderless" not in explicit:
        config = replace(config, leaderless=True)
    elif config.failover_s is None and not timing.failover_ms:  # no failover was measured
        log(f"warning: {FIXED_PRIMARY_NOTE}")
        config = replace(config, assume_fixed_primary=True)
    return replace(
        config,
        failover_s=_given_or(config.failover_s, timing.failover_ms / 1000),
        restart_s=_given_or(config.restart_s, timing.restart_ms / 1000),
    )


def with_healthy_cluster_observed(
    config: Config, explicit: Collection[str], log: Log, *, is_campaign: bool
) -> Config:
    """If no time needs to be measured, start a cluster only to see its capacity.

    A campaign also needs to know whether all nodes claim to lead, since it chooses its kinds of run by that.
    """
    if not _can_measure(config) or _lacks_times(config):
        return config
    seeks_leader = is_campaign and (
        bool(_all_kinds(config)) and config.nodes > 1 and has_leader(config) and "leaderless" not in explicit
    )
    if not (seeks_leader or _seeks_capacity(config, explicit)):
        return config
    timed = config if _all_kinds(config) else replace(config, failover_s=0.0, restart_s=0.0)
    # The runs will report any error. But on real time, a single run would wait out a failed start a second time.
    is_optional = is_campaign or config.cluster_kind.has_virtual_time
    with contextlib.suppress(ConfigError, *((SetupError, RefusedCall) if is_optional else ())):
        measured = _measure(timed, log, is_optional=is_optional)
        config = _with_capacity(config, measured, explicit, log)
        return replace(config, leaderless=measured.all_lead) if seeks_leader else config
    return config


def _seeks_capacity(config: Config, explicit: Collection[str]) -> bool:
    """Whether the capacity alone is worth the start of a cluster."""
    is_waived = {"rate_hz", "op_timeout_ms"} <= {*explicit} or {"failover_s", "restart_s"} <= {*explicit}
    has_load = config.scenario is None and config.workload in PROMPT_WORKLOADS
    return has_load and not is_waived and config.time_limit_s >= FITTED_RUN_S_MIN


def _lacks_times(config: Config) -> bool:
    return bool(_all_kinds(config)) and None in (config.failover_s, config.restart_s)


def within_fitted_rate(drawn: Config, base: Config, explicit: Collection[str]) -> Config:
    """Keep the load that a sweep has drawn below a rate that was lowered to fit the system."""
    default_hz = min(SETTINGS["rate_hz"].default, profile_of(base).rate_hz_max)
    is_lowered = "rate_hz" not in explicit and base.rate_hz < default_hz and _can_measure(base)
    return replace(drawn, rate_hz=min(drawn.rate_hz, base.rate_hz)) if is_lowered else drawn


def without_restart_time(config: Config, explicit: Collection[str]) -> Config | None:
    """Scale the settings of a sweep again, for seeds that restart no node; None if that makes no difference."""
    timing = plans.timing_of(config)
    if timing is None or timing.restart_ms <= timing.unit_ms or profile_of(config).has_dependent_roles:
        return None
    kept = (*explicit, "op_timeout_ms")
    unscaled = {
        name: min(getattr(config, name), SETTINGS[name].default) for name in FITTED if name not in kept
    }
    return scale_to_times(replace(config, restart_s=0.0, **unscaled), kept)


def draws_restart(config: Config, seed: int) -> bool:
    """Whether a seed has a fault that may restart a node. For a script, only its drawn faults show that."""
    if not _may_restart(config):
        return False
    plan = plans.draw(replace(config, rate_hz=1.0), seed)
    return not all(isinstance(event.fault, Partition | Degrading | Pause | Slow) for event in plan.faults)


def _with_capacity(config: Config, measured: Measurement, explicit: Collection[str], log: Log) -> Config:
    """Lower a rate that cannot be reached, and raise a timeout that is missed without a fault; or say so."""
    from splitbrain.harness.run.calibration import TIMEOUT_MARGIN  # noqa: PLC0415 - loaded only for real nodes
    from splitbrain.harness.verdict.overload import BUSY_SHARE_MIN  # noqa: PLC0415

    if (capacity := measured.capacity) is None or config.workload not in PROMPT_WORKLOADS:
        return config
    share = capacity.clients_cpu_share
    busy = f", and the clients' process was busy ({share:.0%} of a CPU)" if share >= BUSY_SHARE_MIN else ""
    if capacity.slowest_ms > config.op_timeout_ms:
        timeout_ms = round(_rounded_up_ms(TIMEOUT_MARGIN * capacity.slowest_ms))
        finding = f"an operation took {capacity.slowest_ms / 1000:.1f} s without a fault{busy}"
        if "op_timeout_ms" in explicit:
            log(f"warning: {finding}; raise --op-timeout from {config.op_timeout_ms} to {timeout_ms}")
        else:
            log(f"note: {finding}, so --op-timeout is {timeout_ms}")
            config = replace(config, op_timeout_ms=timeout_ms)
    if capacity.rate_hz < config.rate_hz:
        rate_hz = _rounded_down_hz(RATE_SHARE * capacity.rate_hz)
        finding = (
            f"the system and its clients reached only {capacity.rate_hz:.0f} operations per second{busy}"
        )
        if "rate_hz" in explicit:
            log(f"warning: {finding}; lower --rate from {config.rate_hz:g} to {rate_hz:g}")
        else:
            log(f"note: {finding}, so --rate is {rate_hz:g}")
            config = replace(config, rate_hz=rate_hz)
    return config


def _can_measure(config: Config) -> bool:
    """A measurement kills nodes, and saturates them."""
    is_own_cluster = not config.cluster_kind.is_external
    return is_own_cluster and system_of(config).adapter is not None


def _measure(config: Config, log: Log, *, is_optional: bool = False) -> Measurement:
    system = system_of(config)
    adapter = system.adapter
    assert adapter is not None, "see `_can_measure`"
    from splitbrain.harness.clusters.real.host import measurement_cache  # noqa: PLC0415 - loaded only for real nodes
    from splitbrain.harness.report.artifacts import present  # noqa: PLC0415
    from splitbrain.harness.run import calibration  # noqa: PLC0415

    # Faults that the user named are validated now, rather than after a minute of measuring.
    clusters.check(
        plans.draw(replace(config, rate_hz=CALIBRATION_OPS / config.time_limit_s, fault_length_s=None), 0)
    )
    # Measure with a short plan that has a light load and no faults of its own.
    load = replace(
        config, time_limit_s=1, rate_hz=CALIBRATION_OPS, keys=calibration.PROBED_KEYS_MAX, key_skew=1.0
    )
    plan = plans.draw(replace(load, faults=(), liveness=False), 0)

    may_restart = _may_restart(config)
    rate_hz = config.rate_hz if config.workload in PROMPT_WORKLOADS else 0.0

    def measure() -> Measurement:
        measuring = f"measuring how long {system.name} takes to"
        if config.failover_s is None:
            log(f"{measuring} fail over and to restart; --failover and --restart skip this")
        elif config.restart_s is None and may_restart:
            log(f"{measuring} restart; --restart skips this")
        return calibration.measure(
            plan,
            resolve(plan.config),
            adapter,
            log,
            present,
            rate_hz,
            may_restart=may_restart,
            is_optional=is_optional,
        )

    key = _cache_key(plan) + repr((may_restart, bool(rate_hz)))
    if is_optional and key in _failed_keys:
        raise SetupError("this measurement has failed before")
    try:
        return measurement_cache.get_or_measure(key, measure, calibration.Measurement)
    except (SetupError, RefusedCall):
        if is_optional:
            _failed_keys.add(key)
        raise


def _given_or(given: float | None, otherwise: float | None) -> float | None:
    return given if given is not None else otherwise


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
             "restart_s", "keys", "require_failover", "concurrency")  # fmt: skip
    settings = [getattr(config, name) for name in names]
    return repr((settings, waives_failover(config), code_version(plan)))
