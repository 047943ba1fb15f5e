"""Load and fault profiles, through which the seeds of a sweep or nightly run on a real cluster rotate.

At the default rate a real database finishes most operations before the next one starts, which hides bugs that need
concurrent operations on one key. Each load profile provokes a different kind of conflict. A run on a slow system has
time for only two faults of each kind, so most seeds concentrate on one or two kinds. Settings that the user gave are
never changed; `explicit` holds their names.

The cluster `virtual` (`is_traced`) runs real servers on virtual time. Its seeds get short runs with *failpoints*:
faults that hold a thread, or kill or pause a node, just before a system call. An *application* is a system whose nodes
have different roles that depend on each other, such as a web service and its database.

>>> from splitbrain.harness.config import Config
>>> config = Config(cluster="local", workload="append")
>>> len({(one.keys, one.key_skew, one.ops_per_key) for one in (profiled(config, n, ()) for n in range(5))})
5
>>> {profiled(config, seed, ["rate_hz"]).rate_hz for seed in range(5)}
{100.0}
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.harness import workloads
from splitbrain.harness.config import Config
from splitbrain.harness.config.requirements import draws_failpoints
from splitbrain.harness.config.seeds import Streams, pick
from splitbrain.harness.plan.model import catalogue_of, is_certain_application, layout_of, timing_of
from splitbrain.harness.systems.tuning import system_of
from splitbrain.nemesis.plan.kinds import FAILPOINT, FAULTS, RARE_FAILPOINT, kind
from splitbrain.nemesis.plan.timing import is_disruptive

SATURATING_HZ = 1_500.0
OPERATIONS_MAX = 100_000  # in a saturated run, so that its history can still be checked in seconds
TXN_LENGTHS = (4, 4, 2, 8)

#: Overrides of `Config` fields. `SATURATING_HZ` stands for more than the system can serve.
LOADS: Mapping[str, Mapping[str, Any]] = {
    "fresh keys, saturated": {"keys": 3, "ops_per_key": 8, "rate_hz": SATURATING_HZ},
    "steady": {},
    "skewed keys, saturated": {"keys": 10, "key_skew": 2.0, "ops_per_key": 32, "rate_hz": SATURATING_HZ},
    "hot key": {"keys": 2, "key_skew": 4.0, "rate_hz": 300.0},
    "many long-lived keys": {"keys": 50},
}
#: An isolation anomaly needs transactions that overlap, and many need the first insert of a key.
TRANSACTION_LOADS: Mapping[str, Mapping[str, Any]] = {
    "fresh keys": LOADS["fresh keys, saturated"],
    "fresh, skewed keys": {"keys": 6, "key_skew": 2.0, "ops_per_key": 6, "rate_hz": SATURATING_HZ},
    "skewed keys": LOADS["skewed keys, saturated"],
    "fresh, hot keys": {"keys": 2, "ops_per_key": 6, "rate_hz": SATURATING_HZ},
    "steady": {},
}
#: Seeds rotate through the default faults and these three mixes. Four is coprime to the five loads, so every pair
#: occurs. Restarting all nodes during a partition exposes what they had persisted, since no running node can supply it.
FAULT_MIXES = (("partition", "kill-all"), ("pause", "latency"), ("kill",))
MIX_INTENSITY = 1.5  # how much more often disruptive faults occur in a run with one of those mixes

#: On virtual time each operation costs CPU time, so loads are light. Failpoints make the operations overlap.
VIRTUAL_LOADS: Sequence[Mapping[str, Any]] = ({"keys": 2}, {"keys": 10}, {"keys": 3, "ops_per_key": 16})
#: Operations per run. Races and snapshots need many; a crash needs few, and the time saved allows more crashes.
VIRTUAL_OPERATIONS = (600, 180, 300, 180)
VIRTUAL_RATE_HZ_MIN = 10.0
VIRTUAL_RUN_S_MIN = 12.0
VIRTUAL_SLOTS = 2  # a run has time for this many episodes of a fault, the recovery, and normal service
VIRTUAL_RECOVERY_S = 1.0
#: Faults in addition to failpoints. None stands for one of the adapter's own faults.
VIRTUAL_MIXES = ((), ("partition",), None, ("pause", "latency"), ("partition", "kill"))


def profiled(config: Config, seed: int, explicit: Collection[str]) -> Config:
    """Return the configuration with the load and the faults of this seed."""
    if config.scenario is not None:
        return config
    # On virtual time, an application alternates between long runs and short runs with failpoints.
    is_short_turn = config.cluster_kind.is_traced and seed % 2 and draws_failpoints(config, explicit)
    # An application needs its long faults, so it keeps them, except in the short runs of odd seeds on virtual time.
    # It also keeps its load, since saturation would only fill its queues, unless it may really be a database.
    if layout_of(config).is_application and not is_short_turn:
        keeps_load = is_certain_application(config) or config.cluster_kind.is_traced
        return config if keeps_load else _with_load(config, seed, explicit)
    if config.cluster_kind.is_traced:
        return _with_failpoints(_with_light_load(config, seed, explicit), seed, explicit)
    return _with_faults(_with_load(config, seed, explicit), seed, explicit)


def _with_light_load(config: Config, seed: int, explicit: Collection[str]) -> Config:
    """Return a short run with little load, unless the workload or an upgrade needs the time."""
    if workloads.has_leases(config) or config.upgrade_to or config.require_effect or config.fault_length_s:
        return config
    timing = timing_of(config)
    length_s = max(VIRTUAL_RUN_S_MIN, math.ceil(VIRTUAL_SLOTS * timing.slot_ms / 1000) if timing else 0)
    drawn: dict[str, Any] = {
        "rate_hz": max(
            VIRTUAL_RATE_HZ_MIN, VIRTUAL_OPERATIONS[seed % len(VIRTUAL_OPERATIONS)] // float(length_s)
        ),
        "time_limit_s": min(config.time_limit_s, length_s),
        "recovery_s": VIRTUAL_RECOVERY_S,
    }
    if workloads.has_interchangeable_clients(config):
        drawn |= VIRTUAL_LOADS[seed % len(VIRTUAL_LOADS)]
    if config.workload == "register":
        drawn["unique_values"] = True
    return replace(config, **{name: value for name, value in drawn.items() if name not in explicit})


def _with_failpoints(config: Config, seed: int, explicit: Collection[str]) -> Config:
    """Return the configuration with failpoints and this seed's fault mix, unless failpoints do not apply."""
    has_most_ops = VIRTUAL_OPERATIONS[seed % len(VIRTUAL_OPERATIONS)] == max(VIRTUAL_OPERATIONS)
    failpoint = RARE_FAILPOINT if has_most_ops else FAILPOINT
    # The catalogue has a different entry if the system restricts or redefines this kind of fault.
    if not draws_failpoints(config, explicit) or catalogue_of(config)[failpoint.name] is not failpoint:
        return config
    mix: Sequence[str] | None = VIRTUAL_MIXES[seed % len(VIRTUAL_MIXES)]
    if mix is None:
        adapter_faults = _safe_adapter_faults(config)
        mix = [pick(Streams(seed).stream("search/faults"), adapter_faults)] if adapter_faults else []
    else:
        # An application gets these faults only in its long runs. A short run leaves it no time to recover from them.
        mix = [name for name in mix if name in config.faults and not layout_of(config).is_application]
    return replace(config, faults=(failpoint.name, *mix))


def _safe_adapter_faults(config: Config) -> list[str]:
    """Return the adapter's faults that destroy no data, stop no node, and have no undo that a crash could prevent."""
    system = system_of(config)
    return [
        name
        for name, method in (system.service.faults if system.service is not None else {}).items()
        if not (method.is_destructive or method.traits.stops or method.traits.has_undo)
        and method.nodes_min <= config.nodes
        and name not in system.inapplicable_faults
    ]


def _with_faults(config: Config, seed: int, explicit: Collection[str]) -> Config:
    """Use this seed's fault mix, with a higher intensity that fills the time of the omitted kinds.

    This applies only if the system's restart time is known, since faults are then stretched to fit it. Other runs have
    time for every kind.
    """
    is_fixed = (
        config.require_effect
        or config.upgrade_to
        or not {"faults", "fault_interval_s", "fault_intensity"}.isdisjoint(explicit)
    )
    mix = (config.faults, *FAULT_MIXES)[seed % (len(FAULT_MIXES) + 1)]
    families = {name.partition("-")[0] for name in mix}  # "kill" for "kill-all"
    # The mix must omit some of the configured faults and add no others, and all of those must be built-in kinds.
    narrows_faults = families < set(config.faults) and set(config.faults) <= FAULTS.keys()
    if is_fixed or config.restart_s is None or not narrows_faults:
        return config
    disruptive_in_mix, disruptive_in_all = (
        sum(is_disruptive(kind(name)) for name in kinds) for kinds in (mix, config.faults)
    )
    return replace(config, faults=mix, fault_intensity=MIX_INTENSITY * disruptive_in_all / disruptive_in_mix)


def _with_load(config: Config, seed: int, explicit: Collection[str]) -> Config:
    """Apply this seed's load profile, unless the workload's clients have state of their own."""
    if not workloads.has_interchangeable_clients(config) or workloads.has_leases(config):
        return config
    options = workloads.by_name(config.workload).options
    loads = TRANSACTION_LOADS if "txn_length" in options else LOADS  # only transactions have that option
    drawn = dict(list(loads.values())[seed % len(loads)])
    if "rate_hz" in drawn:
        # Cap the profile's rate so that the history stays checkable, but never go below the configured rate.
        drawn["rate_hz"] = max(config.rate_hz, min(drawn["rate_hz"], OPERATIONS_MAX // config.time_limit_s))
        if config.workload == "register":  # with many timeouts, repeated values could explain any read
            drawn["unique_values"] = True
    config = replace(config, **{name: value for name, value in drawn.items() if name not in explicit})
    if "txn_length" in options and "txn_length" not in config.workload_options:
        length = pick(Streams(seed).stream("search/txn_length"), TXN_LENGTHS)
        if length != options["txn_length"].default:
            config = replace(config, workload_options=config.workload_options | {"txn_length": length})
    return config
