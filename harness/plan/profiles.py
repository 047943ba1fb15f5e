"""Gives each seed of a sweep or nightly run on real servers its focus: a load, faults, payloads and options.

At the default rate a real database finishes most operations before the next one starts, which hides bugs that need
concurrent operations on one key. Each load provokes a different kind of conflict. `harness.plan.focus` lists the
kinds of run. Settings that the user gave, named in `explicit`, are never changed.

>>> from splitbrain.harness.config import Config
>>> config = Config(cluster="local", workload="append", nodes=1)
>>> len({(one.keys, one.key_skew, one.ops_per_key) for one in (profiled(config, n, ()) for n in range(5))})
5
>>> {profiled(config, seed, ["rate_hz"]).rate_hz for seed in range(5)}
{100.0}
"""

from __future__ import annotations

import dataclasses
import itertools
import math
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.harness import workloads
from splitbrain.harness.config import Config
from splitbrain.harness.config.requirements import draws_failpoints
from splitbrain.harness.config.seeds import Streams, pick
from splitbrain.harness.config.system_profiles import DISK_ERROR, POWER_LOSS
from splitbrain.harness.plan import replication
from splitbrain.harness.plan.focus import (
    ADAPTER_FAULT,
    FAILPOINT_ROUND,
    FULL_RUN,
    LEADER_ROUND,
    TIMED_ROUND,
    VIRTUAL_LEADER_ROUND,
    Focus,
)
from splitbrain.harness.plan.model import catalogue_of, profile_of, timing_of
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.systems import payloads
from splitbrain.harness.systems.tuning import system_of
from splitbrain.nemesis.draws import deck
from splitbrain.nemesis.plan.kinds import FAULTS, kind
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
MIX_INTENSITY = 1.5  # how much more often disruptive faults occur in a run with only some kinds

#: On virtual time each operation costs CPU time, so loads are light. Failpoints make the operations overlap.
#: Keys are replaced often, because a later write to a key would hide the loss of its value.
VIRTUAL_LOADS: Sequence[Mapping[str, Any]] = (
    {"keys": 2, "ops_per_key": 12},
    {"keys": 10, "ops_per_key": 8},
    {"keys": 3, "ops_per_key": 16},
)
#: Most keys are written once, and then read several times. So clients see a write before a crash, and again after it.
INSERT_LOAD, INSERT_OPTIONS = {"keys": 1, "ops_per_key": 5}, {"reads": 70, "cas": False}
VIRTUAL_RATE_HZ_MIN = 10.0
SINGLE_NODE_OPERATIONS_MIN = 300  # without replication, operations are cheap beside restarts
VIRTUAL_RUN_S_MIN = 12.0
VIRTUAL_SLOTS = 2  # a run has time for this many episodes of a fault, the recovery, and normal service
#: Limits the product of a run's operations, nodes and largest payload. The nodes store about a fifth of it.
DATA_BYTES_MAX = 256 << 20
#: The kind of fault that tests each promise of `System.survives` on real time.
TIMED_DISK_FAULTS = {POWER_LOSS: "power-loss", DISK_ERROR: "disk"}


def profiled(
    config: Config,
    seed: int,
    explicit: Collection[str],
    can_inject: Callable[[Config], bool] = lambda _config: True,
) -> Config:
    """Return the configuration of a seed. `can_inject` says whether this machine can inject its disk faults."""
    if config.scenario is not None:
        return config
    profile, streams = profile_of(config), Streams(seed)
    if not profile.fits_recovery_times:  # Maelstrom nodes
        return config
    changes_leaders = replication.changes_leaders(config, explicit)
    focus = focus_of(config, seed, explicit)
    if focus.mixes:
        return _with_options(replication.with_leader_changes(config, focus, seed, explicit), seed // 2)
    config = _with_options(config, seed // 2 if changes_leaders else seed)
    if changes_leaders:
        config = replication.with_majority_check(config, focus, explicit)
    if focus.disk_fault not in system_of(config).survives:
        focus = dataclasses.replace(focus, disk_fault="")
    if not focus.failpoint:
        config = _with_faults(_with_load(config, focus, streams, explicit), focus, explicit, can_inject)
    elif draws_failpoints(config, explicit):
        config = _with_failpoints(_with_light_load(config, focus, streams, explicit), focus, streams)
    elif not profile.has_dependent_roles:  # services need a full run to recover from the user's faults
        config = _with_light_load(config, focus, streams, explicit)
    return config if "payload_bytes" in explicit else _with_payloads(config, focus, seed)


def focus_of(config: Config, seed: int, explicit: Collection[str]) -> Focus:
    """Return the kind of run that a seed makes."""
    profile, is_virtual = profile_of(config), config.cluster_kind.is_traced
    half, is_odd = divmod(seed, 2)
    if replication.changes_leaders(config, explicit):
        if not is_odd:
            usable = _leader_round(config)
            return usable[half % len(usable)]
        seed = half
    elif profile.has_dependent_roles and is_virtual:
        if not is_odd:  # services need long outages, and time to recover from them
            return FULL_RUN
        seed = half
    cycle = FAILPOINT_ROUND if is_virtual else TIMED_ROUND
    focus = cycle[seed % len(cycle)]
    return dataclasses.replace(
        focus,
        faults=() if profile.has_dependent_roles else focus.faults,
        load=focus.load if profile.varies_load else None,
    )


def cycle_of(config: Config) -> int:
    """Return a number of seeds after which `focus_of` repeats."""
    return 2 * math.lcm(len(_leader_round(config)) or 1, len(FAILPOINT_ROUND), len(TIMED_ROUND))


def _leader_round(config: Config) -> list[Focus]:
    whole = VIRTUAL_LEADER_ROUND if config.cluster_kind.is_traced else LEADER_ROUND
    return [focus for focus in whole if focus.needs in config.faults]


def _with_options(config: Config, seed: int) -> Config:
    """Give each option all its values in each block of consecutive seeds, in a random order."""
    drawn = {}
    for name, values in system_of(config).option_values.items():
        block, position = divmod(seed, len(values))
        rng = Streams(block).stream(f"search/option/{name}")
        drawn[name] = next(itertools.islice(deck(rng, values), position, None))
    return replace(config, system_options=drawn | config.system_options)


def _with_payloads(config: Config, focus: Focus, seed: int) -> Config:
    """Use the focus's payloads, as far as they fit the system's limit for one key and ours for a run."""
    key_bytes_max = system_of(config).payload_bytes_max
    if not (focus.payload_bytes and key_bytes_max and config.workload in payloads.WORKLOADS):
        return config
    planned, _ = workloads.by_name(config.workload).plan(config, workloads.settings_of(config), Streams(seed))
    operations = [(op.f, op.key, op.value) for op in itertools.starmap(PlannedOp, planned)]
    size = min(
        focus.payload_bytes,
        key_bytes_max // payloads.values_per_key(config.workload, operations),
        DATA_BYTES_MAX // max(1, len(operations) * config.nodes),
    )
    return replace(config, payload_bytes=size if size >= payloads.BYTES_MIN else 0)


def _with_light_load(config: Config, focus: Focus, streams: Streams, explicit: Collection[str]) -> Config:
    """Return a short run with little load, unless the workload or an upgrade needs the time."""
    if workloads.has_leases(config) or config.upgrade_to or config.require_effect or config.fault_length_s:
        return config
    timing = timing_of(config)
    length_s = max(VIRTUAL_RUN_S_MIN, math.ceil(VIRTUAL_SLOTS * timing.slot_ms / 1000) if timing else 0)
    operations = max(focus.operations, SINGLE_NODE_OPERATIONS_MIN if config.nodes == 1 else 0)
    drawn: dict[str, Any] = {
        "rate_hz": max(VIRTUAL_RATE_HZ_MIN, operations // float(length_s)),
        "time_limit_s": min(config.time_limit_s, length_s),
        "recovery_s": replication.RECOVERY_S,
    }
    if workloads.has_interchangeable_clients(config):
        drawn |= pick(streams.stream("search/load"), VIRTUAL_LOADS)
    if config.workload == "register":
        drawn["unique_values"] = True
        if focus.inserts:
            drawn |= INSERT_LOAD
            declared = system_of(config).workload_defaults.get("register", {})
            config = replace(
                config, workload_options={**INSERT_OPTIONS, **declared, **config.workload_options}
            )
    return replace(config, **{name: value for name, value in drawn.items() if name not in explicit})


def _with_failpoints(config: Config, focus: Focus, streams: Streams) -> Config:
    """Replace the default faults with those of a short run."""
    failpoint = f"failpoint-{focus.disk_fault}" if focus.disk_fault else focus.failpoint
    if catalogue_of(config)[failpoint] is not kind(failpoint):  # the adapter has a fault of that name
        return config
    others = [name for name in focus.faults if name in config.faults]
    if (
        config.nodes == 1 and "kill" in others
    ):  # no node could fall behind, so a long outage only wastes the run
        others.remove("kill")
    if ADAPTER_FAULT in focus.faults and (adapter_faults := _safe_adapter_faults(config)):
        others.append(pick(streams.stream("search/faults"), adapter_faults))
    return replace(config, faults=(failpoint, *others))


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


def _with_faults(
    config: Config, focus: Focus, explicit: Collection[str], can_inject: Callable[[Config], bool]
) -> Config:
    """Add the focus's disk fault, or use its faults with an intensity that fills the time of the omitted kinds.

    Kinds are omitted only if the system's restart time is known, since faults are then stretched to fit it. Other runs
    have time for every kind.
    """
    is_fixed = (
        config.require_effect
        or config.upgrade_to
        or not {"faults", "fault_interval_s", "fault_intensity"}.isdisjoint(explicit)
    )
    if focus.disk_fault and not is_fixed:
        extended = replace(config, faults=(*config.faults, TIMED_DISK_FAULTS[focus.disk_fault]))
        return extended if can_inject(extended) else config
    mix = focus.faults or config.faults
    families = {name.partition("-")[0] for name in mix}  # "kill" for "kill-all"
    # The mix must omit some of the configured faults and add no others, and all of those must be built-in kinds.
    narrows_faults = families < set(config.faults) and set(config.faults) <= FAULTS.keys()
    if is_fixed or config.restart_s is None or not narrows_faults:
        return config
    disruptive_in_mix, disruptive_in_all = (
        sum(is_disruptive(kind(name)) for name in kinds) for kinds in (mix, config.faults)
    )
    return replace(config, faults=mix, fault_intensity=MIX_INTENSITY * disruptive_in_all / disruptive_in_mix)


def _with_load(config: Config, focus: Focus, streams: Streams, explicit: Collection[str]) -> Config:
    """Apply the focus's load, unless the workload's clients have state of their own."""
    if (
        focus.load is None
        or not workloads.has_interchangeable_clients(config)
        or workloads.has_leases(config)
    ):
        return config
    options = workloads.by_name(config.workload).options
    loads = TRANSACTION_LOADS if "txn_length" in options else LOADS  # only transactions have that option
    drawn = dict(list(loads.values())[focus.load])
    if "rate_hz" in drawn:
        # Cap the profile's rate so that the history stays checkable, but never go below the configured rate.
        drawn["rate_hz"] = max(config.rate_hz, min(drawn["rate_hz"], OPERATIONS_MAX // config.time_limit_s))
        if config.workload == "register":  # with many timeouts, repeated values could explain any read
            drawn["unique_values"] = True
    config = replace(config, **{name: value for name, value in drawn.items() if name not in explicit})
    if "txn_length" in options and "txn_length" not in config.workload_options:
        length = pick(streams.stream("search/txn_length"), TXN_LENGTHS)
        if length != options["txn_length"].default:
            config = replace(config, workload_options=config.workload_options | {"txn_length": length})
    return config
