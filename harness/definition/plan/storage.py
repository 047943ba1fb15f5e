"""The runs of a sweep that test the storage of real servers: their loads, failpoints, disk faults and payloads.

At the default rate a real database finishes most operations before the next one starts, which hides bugs that need
concurrent operations on one key. Each load provokes a different kind of conflict.

On `virtual`, a storage run is short, and kills nodes at failpoints. Most write each register only once, so that no
later write hides a loss. If a Compose file builds some of its services, most runs crash only those. On real time, a
storage run has the full length, and usually concentrates on one or two default faults. Applications keep their load,
and so do the workloads of locks, leases, logs and watches.
"""

from __future__ import annotations

import dataclasses
import itertools
import math
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from splitbrain.harness.definition import workloads
from splitbrain.harness.definition.choices import Choices
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.obstacles import Obstacle, give, other_cluster
from splitbrain.harness.definition.config.system_profiles import (
    DISK_ERROR,
    LARGE_BYTES,
    MEDIUM_BYTES,
    POWER_LOSS,
)
from splitbrain.harness.definition.drivers import payloads
from splitbrain.harness.definition.plan import replication
from splitbrain.harness.definition.plan.model import (
    catalogue_of,
    harmless_faults,
    has_several_roles,
    profile_of,
    timing_of,
)
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.definition.plan.sweep import Sweep
from splitbrain.harness.seeds import Streams, pick
from splitbrain.nemesis.plan import maintenance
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
#: A compaction needs overwritten and deleted data to work on.
MAINTENANCE_OPTIONS = {"reads": 30, "cas": False}
NEW_SITES = "failpoint-new"
#: Of an application's runs with failpoints, the share that spares the services that it does not build.
OWN_CODE_SHARE = 0.8
REPLICAS = 3  # in a run with failpoints, if the sweep may choose
VIRTUAL_RATE_HZ_MIN = 10.0
SINGLE_NODE_OPERATIONS_MIN = 300  # without replication, operations are cheap beside restarts
VIRTUAL_RUN_S_MIN = 12.0
VIRTUAL_SLOTS = 2  # a run has time for this many episodes of a fault, the recovery, and normal service
#: Limits the product of a run's operations, nodes and largest payload. The nodes store about a fifth of it.
DATA_BYTES_MAX = 256 << 20
#: The kind of fault that tests each promise of `System.survives` on real time.
TIMED_DISK_FAULTS = {POWER_LOSS: "power-loss", DISK_ERROR: "disk"}


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class StorageFocus:
    """The choices for one run. By default it has the full length, and the configured faults and load.

    Attributes:
        failpoint: a kind of failpoint, for a short run on virtual time.
        operations: the number of operations in such a run.
        inserts: whether such a run of registers mostly writes new keys, instead of updating a few.
        faults: the default faults to keep. Empty keeps none beside a failpoint, and otherwise all.
        payload_bytes: the size of the largest values, if the system takes payloads.
        disk_fault: `POWER_LOSS` or `DISK_ERROR`, which is injected if the system promises to survive it.
        load: the index of a full run's load in `LOADS`; None keeps the configured one.
        bare_majorities: the setting of that name, if the sweep tests replication.
        has_maintenance: whether the adapter's harmless faults run. With failpoints, they replace the other faults.
        packs_faults: whether a full run has `packed_faults`, if the system must serve through them.
    """

    failpoint: str = ""
    operations: int = 180
    inserts: bool = False
    faults: tuple[str, ...] = ()
    payload_bytes: int = 0
    disk_fault: str = ""
    load: int | None = None
    bare_majorities: bool = False
    has_maintenance: bool = False
    packs_faults: bool = False


#: Guarantee: a crash between any two system calls loses nothing. Each operation costs CPU time. Races and snapshots
#: need many; a crash needs few, which leaves time for more crashes.
_LARGE_INSERTS = StorageFocus(failpoint="failpoint", inserts=True, payload_bytes=LARGE_BYTES)
_DISK_ERRORS_IN_INSERTS = StorageFocus(
    failpoint="failpoint", operations=300, inserts=True, disk_fault=DISK_ERROR
)
_RARE_CRASHES_IN_PARTITIONS = StorageFocus(
    failpoint="failpoint-rare",
    operations=600,
    faults=("partition",),
    payload_bytes=MEDIUM_BYTES,
    bare_majorities=True,
)
_POWER_LOSSES_IN_INSERTS = StorageFocus(
    failpoint="failpoint", inserts=True, payload_bytes=LARGE_BYTES, disk_fault=POWER_LOSS
)
_MEDIUM_INSERTS = StorageFocus(failpoint="failpoint", inserts=True, payload_bytes=MEDIUM_BYTES)
_SLOW_NODES = StorageFocus(failpoint="failpoint", operations=300, faults=("pause", "latency"))
_RARE_CRASHES_IN_INSERTS = StorageFocus(
    failpoint="failpoint-rare", operations=300, inserts=True, payload_bytes=LARGE_BYTES
)
_DISK_ERRORS_IN_UPDATES = StorageFocus(
    failpoint="failpoint", payload_bytes=LARGE_BYTES, disk_fault=DISK_ERROR
)
_OUTAGES = StorageFocus(
    failpoint="failpoint",
    inserts=True,
    faults=("partition", "kill"),
    payload_bytes=MEDIUM_BYTES,
    bare_majorities=True,
)
_POWER_LOSSES_IN_PARTITIONS = StorageFocus(
    failpoint="failpoint", faults=("partition",), disk_fault=POWER_LOSS
)
_MAINTENANCE = StorageFocus(failpoint="failpoint", operations=400, inserts=True, has_maintenance=True)
_MAINTENANCE_WITH_PAYLOADS = StorageFocus(
    failpoint="failpoint", operations=400, inserts=True, payload_bytes=MEDIUM_BYTES, has_maintenance=True
)
FAILPOINT_ROUND = (
    _LARGE_INSERTS,
    _DISK_ERRORS_IN_INSERTS,
    _RARE_CRASHES_IN_PARTITIONS,
    _POWER_LOSSES_IN_INSERTS,
    _MEDIUM_INSERTS,
    _SLOW_NODES,
    _RARE_CRASHES_IN_INSERTS,
    _DISK_ERRORS_IN_UPDATES,
    _OUTAGES,
    _POWER_LOSSES_IN_PARTITIONS,
)
#: An adapter with harmless faults has them in every fourth run, once in place of a similar run.
_MAINTENANCE_ROUND = (
    _MAINTENANCE,
    _LARGE_INSERTS,
    _DISK_ERRORS_IN_INSERTS,
    _RARE_CRASHES_IN_PARTITIONS,
    _MAINTENANCE_WITH_PAYLOADS,
    _POWER_LOSSES_IN_INSERTS,
    _SLOW_NODES,
    _RARE_CRASHES_IN_INSERTS,
    _MAINTENANCE,
    _DISK_ERRORS_IN_UPDATES,
    _OUTAGES,
    _POWER_LOSSES_IN_PARTITIONS,
)
#: A slow system has time for only two faults of each kind, so most seeds concentrate on one or two kinds. Restarting
#: all nodes during a partition exposes what they had persisted, since no running node can supply it.
_total_outages = partial(StorageFocus, faults=("partition", "kill-all"), has_maintenance=True)
_delays = partial(StorageFocus, faults=("pause", "latency"), packs_faults=True)
_kills = partial(StorageFocus, faults=("kill",), has_maintenance=True, packs_faults=True)
_all_faults = partial(StorageFocus, packs_faults=True)
#: Each of the five loads with each choice of faults. A third of the runs are not packed, since timeouts and stalls need
#: long faults and calm stretches.
TIMED_ROUND = (
    _all_faults(load=0),
    _total_outages(load=1, payload_bytes=LARGE_BYTES),
    _delays(load=2),
    _kills(load=3),
    _all_faults(load=4, payload_bytes=MEDIUM_BYTES, disk_fault=POWER_LOSS),
    _total_outages(load=0),
    _delays(load=1),
    _kills(load=2),
    _all_faults(load=3, disk_fault=DISK_ERROR, packs_faults=False),
    _total_outages(load=4),
    _delays(load=0),
    _kills(load=1, payload_bytes=LARGE_BYTES),
    _all_faults(load=2, disk_fault=POWER_LOSS),
    _total_outages(load=3),
    _delays(load=4),
    _kills(load=0, packs_faults=False),
    _all_faults(load=1, payload_bytes=MEDIUM_BYTES, disk_fault=DISK_ERROR),
    _total_outages(load=2),
    _delays(load=3),
    _kills(load=4),
)


def round_of(sweep: Sweep) -> list[StorageFocus]:
    """Return the choices that a sweep takes in turn, without those that do not suit its system."""
    profile, survives = profile_of(sweep.config), sweep.system.survives
    substitutes = {} if sweep.system.survives_total_outage else {"kill-all": "kill"}
    tests_replication = not sweep.why_no_scripts()
    failpoint_round = _MAINTENANCE_ROUND if harmless_faults(sweep.config) else FAILPOINT_ROUND
    return [
        dataclasses.replace(
            focus,
            faults=()
            if profile.has_dependent_roles
            else tuple(substitutes.get(name, name) for name in focus.faults),
            load=focus.load if profile.varies_load else None,
            disk_fault=focus.disk_fault if focus.disk_fault in survives else "",
            bare_majorities=focus.bare_majorities and tests_replication,
        )
        for focus in (failpoint_round if sweep.config.cluster_kind.is_traced else TIMED_ROUND)
    ]


def node_count(sweep: Sweep) -> int:
    """Return the size of the cluster. Fewer replicas cost less, and hide fewer of each other's losses."""
    config = sweep.config
    is_fixed = (
        "nodes" in sweep.explicit
        or not replication.has_free_size(sweep.system, config)
        or sweep.why_no_failpoints()
        or sweep.why_no_leader_changes()
        or has_several_roles(config)
        or harmless_faults(replace(config, nodes=REPLICAS)) != harmless_faults(config)
    )
    return config.nodes if is_fixed else REPLICAS


def for_seed(focus: StorageFocus, sweep: Sweep, choices: Choices, seed: int) -> None:
    """Propose the settings of a seed."""
    streams = Streams(seed)
    choices.propose(choices.by_kind, nodes=node_count(sweep))
    if focus.bare_majorities and replication.serves_with_majority(choices.system, choices.config):
        choices.propose(choices.by_kind, bare_majorities=True)
    if not focus.failpoint:
        _propose_load(focus, choices, streams)
        _propose_faults(focus, choices, sweep)
        if focus.packs_faults and sweep.may_pack_faults():
            choices.propose(choices.by_kind, packed_faults=True)
        if focus.has_maintenance:
            add_harmless_faults(choices, sweep)
    elif not sweep.why_no_failpoints():
        _propose_light_load(focus, choices, streams)
        faults = _failpoint_faults(choices.config, focus)
        if sweep.has_dependent_roles() and not focus.disk_fault:  # the disks that matter are the database's
            faults = _aimed_at_own_code(faults, sweep.own_nodes(sweep.config), streams)
        choices.propose(choices.by_kind, faults=faults)
    elif not sweep.has_dependent_roles():  # services need a full run to recover from the user's faults
        _propose_light_load(focus, choices, streams)


def why_no_disk_fault(name: str, sweep: Sweep) -> Obstacle | None:
    """Return why no seed injects `POWER_LOSS` or `DISK_ERROR`."""
    config = sweep.config
    if name not in sweep.system.survives:
        return sweep.system.obstacle_to(name)
    if config.cluster_kind.is_traced:
        return sweep.why_no_failpoints()
    if why := _why_faults_are_fixed(sweep):
        return why
    with_fault = replace(config, faults=(*config.faults, TIMED_DISK_FAULTS[name]))
    if sweep.can_inject_disk_faults(with_fault):
        return None
    why = other_cluster("the nodes get no FUSE disks")
    if why.remedy or sweep.why_not_runnable(with_fault):
        return why
    return give("without FUSE, only named disk faults are injected", "--fault", TIMED_DISK_FAULTS[name])


def _why_faults_are_fixed(sweep: Sweep) -> Obstacle | None:
    return sweep.why_chosen("faults", "require_effect", "upgrade_to", "fault_interval_s", "fault_intensity")


def propose_payloads(choices: Choices, wanted_bytes: int, seed: int) -> None:
    """Propose a size of payloads, as far as it fits the system's limit for one key and ours for a run."""
    config = choices.config
    key_bytes_max = choices.system.payload_bytes_max
    if not (wanted_bytes and key_bytes_max and config.workload in payloads.WORKLOADS):
        return
    planned, _ = workloads.by_name(config.workload).plan(config, workloads.settings_of(config), Streams(seed))
    operations = [(op.f, op.key, op.value) for op in itertools.starmap(PlannedOp, planned)]
    size = min(
        wanted_bytes,
        key_bytes_max // payloads.values_per_key(config.workload, operations),
        DATA_BYTES_MAX // max(1, len(operations) * config.nodes),
    )
    choices.propose(choices.by_kind, payload_bytes=size if size >= payloads.BYTES_MIN else 0)


def _propose_light_load(focus: StorageFocus, choices: Choices, streams: Streams) -> None:
    """Propose a short run with little load, unless the workload or an upgrade needs the time."""
    config, propose = choices.config, partial(choices.propose, choices.by_kind)
    if workloads.has_leases(config) or config.upgrade_to or config.require_effect or config.fault_length_s:
        return
    timing = timing_of(config)
    length_s = max(VIRTUAL_RUN_S_MIN, math.ceil(VIRTUAL_SLOTS * timing.slot_ms / 1000) if timing else 0)
    reason = f"time for {VIRTUAL_SLOTS} faults and their recoveries, and at least {VIRTUAL_RUN_S_MIN:g} s"
    choices.limit(reason, time_limit_s=length_s)
    operations = max(focus.operations, SINGLE_NODE_OPERATIONS_MIN if config.nodes == 1 else 0)
    reason = f"{operations} operations in {length_s:g} s, and at least {VIRTUAL_RATE_HZ_MIN:g} a second"
    choices.propose(reason, rate_hz=max(VIRTUAL_RATE_HZ_MIN, operations // float(length_s)))
    propose(recovery_s=replication.RECOVERY_S)
    if workloads.has_interchangeable_clients(config):
        propose(**pick(streams.stream("search/load"), VIRTUAL_LOADS))
    if config.workload == "register":
        propose(unique_values=True)
        if focus.inserts:
            options = MAINTENANCE_OPTIONS if focus.has_maintenance else INSERT_OPTIONS
            declared = choices.system.workload_defaults.get("register", {})
            propose(**INSERT_LOAD, workload_options={**options, **declared})


def _failpoint_faults(config: Config, focus: StorageFocus) -> tuple[str, ...]:
    """Return the faults of a short run, which replace the default ones."""
    if focus.has_maintenance:
        return (maintenance.WITH_CRASHES,)
    failpoint = f"failpoint-{focus.disk_fault}" if focus.disk_fault else focus.failpoint
    if catalogue_of(config)[failpoint] is not kind(failpoint):  # the adapter has a fault of that name
        return config.faults
    others = [name for name in focus.faults if name in config.faults]
    if config.nodes == 1 and "kill" in others:
        others.remove("kill")  # no node could fall behind, so a long outage only wastes the run
    if catalogue_of(config)[NEW_SITES] is kind(NEW_SITES) and not focus.disk_fault:
        others.append(NEW_SITES)
    return (failpoint, *others)


def _aimed_at_own_code(
    faults: tuple[str, ...], own_nodes: Sequence[str], streams: Streams
) -> tuple[str, ...]:
    """Aim the failpoints of most seeds at the user's own services. A database has more sites, and would get most."""
    if not own_nodes or streams.stream("search/own_code").random() >= OWN_CODE_SHARE:
        return faults
    aimed = []
    for name in faults:
        if name == "failpoint-rare":  # it needs changes of files, which a service may never make
            aimed.append(f"failpoint:{'+'.join(own_nodes)}")
        elif name in ("failpoint", NEW_SITES):
            aimed.append(f"{name}:{'+'.join(own_nodes)}")
        else:
            aimed.append(name)
    return tuple(aimed)


def add_harmless_faults(choices: Choices, sweep: Sweep) -> None:
    """Add all of the adapter's harmless faults, unless the user chose the faults or the run has them."""
    config = choices.config
    is_added = not {maintenance.NAME, maintenance.WITH_CRASHES}.isdisjoint(config.faults)
    if is_added or _why_faults_are_fixed(sweep) or not harmless_faults(config):
        return
    is_shadowed_by_adapter = catalogue_of(config)[maintenance.NAME].draw_steps is None
    added = harmless_faults(config) if is_shadowed_by_adapter else [maintenance.NAME]
    choices.propose(choices.by_kind, faults=(*config.faults, *added))


def _propose_faults(focus: StorageFocus, choices: Choices, sweep: Sweep) -> None:
    """Add the focus's disk fault, or use its faults with an intensity that fills the time of the omitted kinds.

    Kinds are omitted only if the system's restart time is known, since faults are then stretched to fit it. Other runs
    have time for every kind.
    """
    config = choices.config
    if focus.disk_fault and not why_no_disk_fault(focus.disk_fault, sweep):
        choices.propose(choices.by_kind, faults=(*config.faults, TIMED_DISK_FAULTS[focus.disk_fault]))
    if focus.disk_fault or _why_faults_are_fixed(sweep):
        return
    mix = focus.faults or config.faults
    families = {name.partition("-")[0] for name in mix}  # "kill" for "kill-all"
    # The mix must omit some of the configured faults and add no others, and all of those must be built-in kinds.
    narrows_faults = families < set(config.faults) and set(config.faults) <= FAULTS.keys()
    if config.restart_s is None or not narrows_faults:
        return
    disruptive_in_mix, disruptive_in_all = (
        sum(is_disruptive(kind(name)) for name in kinds) for kinds in (mix, config.faults)
    )
    intensity = MIX_INTENSITY * disruptive_in_all / disruptive_in_mix
    choices.propose(choices.by_kind, faults=mix, fault_intensity=intensity)


def _propose_load(focus: StorageFocus, choices: Choices, streams: Streams) -> None:
    """Propose the focus's load, unless the workload's clients have state of their own."""
    config = choices.config
    if (
        focus.load is None
        or not workloads.has_interchangeable_clients(config)
        or workloads.has_leases(config)
    ):
        return
    options = workloads.by_name(config.workload).options
    loads = TRANSACTION_LOADS if "txn_length" in options else LOADS  # only transactions have that option
    name = list(loads)[focus.load]
    drawn = dict(loads[name])
    if "rate_hz" in drawn:
        # Cap the profile's rate so that the history stays checkable, but never go below the configured rate.
        drawn["rate_hz"] = max(config.rate_hz, min(drawn["rate_hz"], OPERATIONS_MAX // config.time_limit_s))
        if config.workload == "register":  # with many timeouts, repeated values could explain any read
            drawn["unique_values"] = True
    length = pick(streams.stream("search/txn_length"), TXN_LENGTHS)
    if "txn_length" in options and length != options["txn_length"].default:
        drawn["workload_options"] = {"txn_length": length}
    choices.propose(f'the load "{name}"', **drawn)
