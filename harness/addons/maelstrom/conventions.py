"""Maelstrom's `harness.definition.plan.model.Conventions`: its settings, node names, network and timing of faults.

Each kind of fault starts and stops in turn, at intervals that are uniform between zero and twice `fault_interval_s`.
So a partition lasts about ten seconds, and nodes with election timeouts of seconds can elect a leader during it.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.model import Repeatability
from splitbrain.harness.definition.config.system_profiles import SystemProfile
from splitbrain.harness.definition.workloads import settings_of
from splitbrain.harness.seeds import Streams, between
from splitbrain.harness.sim.kernel.network import NetworkParams
from splitbrain.nemesis.plan.faults import Fault, Topology
from splitbrain.nemesis.plan.kinds import kind
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.plan.variants import draw_partitions

PROFILE = SystemProfile("maelstrom", fits_recovery_times=False)
PARTITION = "partition"
TOPOLOGIES: tuple[Topology, ...] = ("one", "halves", "majorities-ring", "minority-third")
SHORTEST_MS = 10  # the minimum length of a fault, and of the gap between two faults
HOP_MEAN_US = 2000  # the mean delay of a message with --latency 0


def repeatability(config: Config) -> Repeatability:
    return "statistical" if config.workload_options.get("clock") == "real" else "checked"


def unlimited_settings(config: Config) -> tuple[str, ...]:
    """The hosts are only names of nodes. The rate may be 0: Maelstrom's tutorial observes an election without load."""
    return ("hosts", "rate_hz") if config.rate_hz == 0 and not config.liveness else ("hosts",)


def node_names(config: Config) -> tuple[str, ...]:
    """Return the names that the user gave, or else n0, n1 and so on."""
    return config.hosts or tuple(f"n{number}" for number in range(config.nodes))


def network(config: Config) -> NetworkParams:
    """Return the healthy network; `harness.addons.maelstrom.network` adds the configured latency."""
    settings = settings_of(config)
    return NetworkParams(
        delay_min_us=0, delay_mean_us=HOP_MEAN_US, loss=settings["loss"], duplicate=settings["duplicate"]
    )


def draw_faults(config: Config, nodes: tuple[str, ...], streams: Streams) -> tuple[FaultEvent, ...] | None:
    """Draw the faults of a run; those still active at the time limit are healed then.

    Raises:
        FaultError: a kind of fault is unknown.
    """
    # This timing supports only kinds by name: no compositions such as mix(A,B), and no targets (A:ROLE).
    has_fault_syntax = bool({"(", ":"} & set("".join(config.faults)))
    if config.spared or config.fault_length_s or has_fault_syntax:
        return None
    end_ms = int(config.time_limit_s * 1000)
    events = []
    for name in config.faults:
        fault_kind = kind(name)
        if len(nodes) < fault_kind.nodes_min:
            continue
        rng = streams.stream(f"maelstrom/fault/{name}")
        faults = _faults(name, nodes, rng)
        at_ms, number = _gap_ms(config, rng), 1
        while at_ms < end_ms:
            stop_ms = min(end_ms, at_ms + _gap_ms(config, rng))
            if stop_ms > at_ms:
                events.append(
                    FaultEvent(id=f"{name}-{number}", start_ms=at_ms, stop_ms=stop_ms, fault=next(faults))
                )
            at_ms, number = stop_ms + _gap_ms(config, rng), number + 1
    return tuple(sorted(events, key=lambda event: (event.start_ms, event.stop_ms, event.id)))


def _gap_ms(config: Config, rng: Random) -> int:
    # The factor 2000 converts seconds to milliseconds, and doubles the mean to get the upper bound.
    return SHORTEST_MS + int(between(rng, 0, 2000 * config.fault_interval_s / config.fault_intensity))


def _faults(name: str, nodes: tuple[str, ...], rng: Random) -> Iterator[Fault]:
    if name == PARTITION:
        # The last two topologies need at least three nodes.
        return draw_partitions(TOPOLOGIES if len(nodes) > 2 else TOPOLOGIES[:2], one_way=False)(nodes, rng)
    return kind(name).draw(nodes, rng)
