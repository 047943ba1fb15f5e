"""Scales a kind of run that tests replication (`harness.plan.focus`) to real servers."""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import Any

from msgspec.structs import replace

from splitbrain.harness import workloads
from splitbrain.harness.config import Config
from splitbrain.harness.config.seeds import Streams, pick
from splitbrain.harness.config.system_profiles import APPLICATION
from splitbrain.harness.config.table import SETTINGS
from splitbrain.harness.plan.focus import Focus
from splitbrain.harness.plan.model import has_several_roles, profile_of, turn_s
from splitbrain.harness.plan.search import WORKLOAD_OPS_MIN, weighted
from splitbrain.harness.systems.tuning import system_of
from splitbrain.nemesis.plan.failovers import WINDOW
from splitbrain.nemesis.plan.kinds import kind
from splitbrain.nemesis.plan.timing import REFERENCE_FAILOVER_MS

VIRTUAL_WINDOWS = 2  # the length of a run with changes of leader on virtual time
VIRTUAL_S_MAX = 600
RECOVERY_S = 1.0  # on virtual time
RATE_HZ_MIN = 0.1
VOTERS_MAX = 5  # a larger cluster often has fewer replicas than nodes
READS_MAX = 70  # percent; with more, too few writes would succeed


def is_replicated(config: Config) -> bool:
    """Whether a workload runs on several real servers that hold the same data."""
    if config.cluster_kind.is_simulated or config.scenario is not None or config.nodes < 2:
        return False
    service = system_of(config).service
    return service is not None and (service.has_leader or profile_of(config).name != APPLICATION.name)


def why_no_failover(config: Config) -> str:
    """Return why the leader of a replicated system cannot be replaced by a majority; "" if it can."""
    service = system_of(config).service
    if service is None or not service.has_leader:
        return "the adapter has no `leads`"
    if config.failover_s == 0:
        return "the system has no failover"
    return "it needs 3 nodes" if config.nodes < 3 else ""


def changes_leaders(config: Config, explicit: Collection[str]) -> bool:
    """Whether half of the seeds of a sweep are runs with changes of leader."""
    is_chosen = "faults" in explicit or any(
        (config.require_effect, config.upgrade_to, config.fault_length_s, config.spared)
    )
    return (
        not is_chosen
        and {"partition", "latency"} <= set(config.faults)
        and is_replicated(config)
        and not why_no_failover(config)
        and not profile_of(config).has_dependent_roles
        and not _has_rare_operations(config)
    )


def _has_rare_operations(config: Config) -> bool:
    """Whether the workload needs its full load, and calm periods, for each kind of operation to succeed."""
    return workloads.has_leases(config) or config.workload in WORKLOAD_OPS_MIN


def with_leader_changes(config: Config, focus: Focus, seed: int, explicit: Collection[str]) -> Config:
    """Return a run with those of the focus's faults that scale to any system."""
    mixes = {mix: weight for mix, weight in focus.mixes.items() if any(kind(name).draw_steps for name in mix)}
    mix = weighted(Streams(seed).stream("search/faults"), mixes)
    config = replace(config, faults=tuple(name for name in mix if kind(name).draw_steps))
    if config.cluster_kind.is_traced and "time_limit_s" not in explicit:
        length_s = math.ceil(VIRTUAL_WINDOWS * WINDOW * turn_s(config))
        config = replace(config, time_limit_s=min(VIRTUAL_S_MAX, length_s))
    return with_focus(config, focus, seed, explicit)


def with_focus(config: Config, focus: Focus, seed: int, explicit: Collection[str]) -> Config:
    """Apply the nodes, options and load of a focus, except for settings that the user gave."""
    streams, system = Streams(seed), system_of(config)
    drawn: dict[str, Any] = {"recovery_s": RECOVERY_S} if config.cluster_kind.is_traced else {}
    if config.faults and config.failover_s is None:  # our own store, which is never measured
        drawn["failover_s"] = turn_s(config)
    if focus.nodes and not (system.node_count or config.hosts or config.damaged_nodes):
        drawn["nodes"] = pick(streams.stream("search/nodes"), focus.nodes)
    timeout_ms = max(
        config.op_timeout_ms,
        profile_of(config).op_timeout_ms_min,
        round(1000 * focus.timeout_failovers * turn_s(config)),
    )
    drawn["op_timeout_ms"] = SETTINGS["op_timeout_ms"].capped(timeout_ms)
    if not _has_rare_operations(config):
        drawn |= _load(config, focus, streams)
    config = replace(config, **{name: value for name, value in drawn.items() if name not in explicit})
    if config.via == "own" and config.concurrency < config.nodes and "via" not in explicit:
        config = replace(config, via="nodes")  # some leaders would have no client
    if config.workload == "register":
        reads = pick(streams.stream("search/workload_options"), focus.register_options).get("reads", 50)
        # If most writes are rejected, a cas seldom finds the value that it expects.
        options = {"reads": min(reads, READS_MAX)} | ({"cas": False} if config.via == "own" else {})
        config = replace(config, workload_options=options | config.workload_options)
    if focus.has_low_thresholds:
        config = replace(config, system_options=_low_thresholds(config) | config.system_options)
    return with_majority_check(config, focus, explicit)


def with_majority_check(config: Config, focus: Focus, explicit: Collection[str]) -> Config:
    """Turn on `bare_majorities`, if the focus has it and the system promises to serve with any majority."""
    if not focus.bare_majorities or "bare_majorities" in explicit or not serves_with_majority(config):
        return config
    return replace(config, bare_majorities=True)


def serves_with_majority(config: Config) -> bool:
    """Whether any majority of the nodes must be able to serve. That is not assumed of nodes with different roles."""
    return (
        not why_no_failover(config)
        and system_of(config).serves_with_majority
        and not has_several_roles(config)
        and config.nodes <= VOTERS_MAX
    )


def _load(config: Config, focus: Focus, streams: Streams) -> dict[str, Any]:
    """Draw as many operations for each failover as in the simulator. On real time they are cheap, and may be more."""
    per_failover = pick(streams.stream("search/rate_hz"), focus.rates_hz) * REFERENCE_FAILOVER_MS / 1000
    rate_hz = min(max(per_failover / turn_s(config), RATE_HZ_MIN), profile_of(config).rate_hz_max)
    load: dict[str, Any] = {"rate_hz": round(rate_hz, 2)} if config.cluster_kind.is_traced else {}
    if workloads.has_interchangeable_clients(config):
        load["concurrency"] = pick(streams.stream("search/concurrency"), focus.concurrencies)
        load["via"] = pick(streams.stream("search/via"), focus.vias)
    if config.workload == "register":
        load |= {"keys": 1, "ops_per_key": focus.ops_per_key, "unique_values": True}
    return load


def _low_thresholds(config: Config) -> dict[str, Any]:
    """Return the lowest of the adapter's values for each numeric option. A leading 0 stands for the default."""
    numbers = {
        name: [
            value
            for value in values
            if type(value) in (int, float) and (value > 0 or value == 0 != values[0])
        ]
        for name, values in system_of(config).option_values.items()
    }
    return {name: min(values) for name, values in numbers.items() if values}
