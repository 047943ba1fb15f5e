"""Randomize the settings of a simulated run in a sweep or nightly run, based on its seed.

A bug appears only under certain conditions: a stale snapshot needs snapshots, a lease timed from the wrong moment needs
a delay followed by a partition, and a vote that is counted twice needs duplicate messages. Many seeds of one
configuration never leave its conditions. So each seed draws them: the workload, a few kinds of fault, the options of
the nodes, the numbers of nodes and clients, how clients find the leader, session expiry, and whether to check liveness.
This is swarm testing (Groce et al. 2012), extended to every setting.

The choices come from a *profile* (a `Focus`, see `harness.definition.plan.focus`). One seed in three uses the profile
`BROAD`, and the others a narrower one of related choices. A *mix* is a set of fault kinds that are drawn together. The
*depth* is `fast` if only messages are simulated, and `whole` if sockets and files are too.

Most runs are short and have few operations: per second of CPU time, runs of 3.5 s find about twice as many bugs as runs
of 20 s. Some bugs do need a long run, so one run in 32 is longer, and one in 256 has the full time limit.

Rules
    1. A setting that the user gave (its name is in `explicit`) is kept. That does not disturb the other draws, since
       each has its own random stream. There are two exceptions: some node options raise the weights of related choices
       (`WEIGHT_FACTORS`), and combinations that would make the verdict unknown are avoided.
    2. Only conditions that a correct system survives, and that the system and the depth support, are drawn.
    3. With `require_effect`, the faults and the time limit are kept: in a short run a fault may never take effect.
    4. The result is an ordinary configuration, which the run's plan stores for replay.

>>> varied(Config(), 3, ()) == varied(Config(), 3, ())
True
>>> {varied(Config(workload="lock"), seed, {"workload"}).workload for seed in range(20)}
{'lock'}
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from random import Random
from typing import Any, TypeVar

import msgspec

from splitbrain.harness.definition import drivers, workloads
from splitbrain.harness.definition.config import Config, changed_settings
from splitbrain.harness.definition.config.table import OPERATIONS_MAX
from splitbrain.harness.definition.drivers import payloads
from splitbrain.harness.definition.drivers.tuning import tuned
from splitbrain.harness.definition.plan.focus import BROAD, PERIOD, PERIODIC, ROUND, Focus
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.process.platforms import require_unix
from splitbrain.harness.seeds import Streams, pick
from splitbrain.harness.sim.kernel.cpython import check_interpreter
from splitbrain.nemesis.plan.kinds import FAULTS, FaultKind

T = TypeVar("T")

SHORT_S, LONGER_S = 3.5, 20.0  # the lengths of most runs, and of the longer ones
# One seed in so many runs for `LONGER_S`, or for the full time limit.
LONGER_EVERY, FULL_LENGTH_EVERY = 32, 256
SHORT_RECOVERY_S = 1.0  # the pause before the final reads of a short run
LONG_RUN_OPS = 800.0  # long runs get a lower rate, to stay near this number of operations

#: The minimum number of operations for workloads with a rare operation. If none succeeds, the verdict is unknown.
WORKLOAD_OPS_MIN: Mapping[str, float] = {"lease": 1500.0, "lock": 300.0, "membership": 300.0}
CAS_OPS_MIN = 200.0  # in a run with fewer operations, every cas may fail
RARE_WRITE_OPS_MIN = 350.0  # in a read-heavy run with fewer operations, every write may fail
# The maximum percentage of reads in a run with fewer than `RARE_WRITE_OPS_MIN` operations.
READ_PERCENT_MAX = 90
#: Factors on the rate, for workloads whose operations take many requests, especially under contention.
RATE_FACTORS: Mapping[str, float] = {"lock-set": 0.5}
#: Settings that are specific to a workload. If the user gives one, the workload is not drawn.
WORKLOAD_SETTINGS = frozenset({"workload_options", "checkers", "online", "with_log", "unique_values"})

RATE_MAX_HZ = 450.0  # the highest rate at which a workload may reach its minimum number of operations
KEYS = (1, 2, 2, 5)  # the choices for the number of keys in use at a time
#: The settings of clients that a search draws.
CLIENT_SETTINGS = (
    "via", "attempt_timeout_ms", "op_timeout_ms", "session_ttl_ms", "shuffled_wakeups", "random_commands",
)  # fmt: skip
#: Settings that depth `whole` (full-stack simulation) may not support. If the user gives one, the depth is not drawn.
DEPTH_SETTINGS = frozenset({"faults", "shuffled_wakeups", "random_commands"})
#: For each node option, factors on the weights of the workloads and faults that expose its bugs.
WEIGHT_FACTORS: Mapping[str, Mapping[str, int]] = {
    # Data is stale for only milliseconds, after the old leader is cut off and the new one has written.
    "lease_reads": {
        "register": 5, "set-full": 5, "delay-then-cut": 6, "partition-leader": 6, "transfer-in-trouble": 6,
        "succession-unnoticed": 6,
    },
    "snapshot_entries": {"moving-majority": 3},
    # With long delays, a chunked snapshot is still in flight when the next leader sends another.
    "snapshot_chunk_bytes": {"distance": 15},
}  # fmt: skip
#: For a node option, other options that half of its runs also get. With rare heartbeats, for example, a leader learns
#: late that it is deposed.
COMPANION_OPTIONS: Mapping[str, Mapping[str, Any]] = {"lease_reads": {"heartbeat_ms": 120}}
#: The minimum rate of runs with an option.
OPTION_RATES_MIN_HZ: Mapping[str, float] = {"lease_reads": 100.0}


def varied(config: Config, seed: int, explicit: Collection[str]) -> Config:
    """Return the configuration for one seed.

    Args:
        config: the user's configuration, including defaults.
        seed: the seed from which to draw the other settings.
        explicit: the names of the settings that the user gave.
    """
    # The author of a node that is a program of its own decides which faults it must survive.
    if not config.cluster_kind.is_simulated or drivers.by_name(config.system).command:
        return config
    if config.require_effect:
        explicit = {*explicit, "faults", "fault_intensity", "time_limit_s"}
    streams = Streams(seed)
    focus = _focus(seed)
    settings = _DrawnSettings(config, streams, explicit)
    limits = _draw_raft_settings(settings, focus, streams, explicit)

    # Draw the node options early, since they weight the workload and the faults. They are drawn again at the end, from
    # the same random numbers, once it is known whether the run checks liveness.
    options = _draw_options(config, focus, streams.stream("search/system_options"), keeps_on=False)
    enabled = [name for name, value in (options | _fixed_options(config)).items() if value]

    is_workload_free = WORKLOAD_SETTINGS.isdisjoint(explicit)
    if is_workload_free:
        settings.draw(
            "workload", lambda rng: weighted(rng, _boosted_weights(_workloads(config, focus), enabled))
        )
        # If the run is too small for the drawn workload, go back to the configured one.
        if _ops_max(config, seed, explicit) < WORKLOAD_OPS_MIN.get(settings["workload"], 0):
            settings.draw("workload", lambda _: config.workload)

    # The length of the run, the size of the cluster, and the clients' timeout.
    settings.draw("time_limit_s", lambda _: _length_s(seed, config))
    if settings["time_limit_s"] <= SHORT_S:
        settings.draw("recovery_s", lambda _: SHORT_RECOVERY_S)
    nodes_min = config.damaged_nodes or 0
    settings.draw("nodes", lambda rng: max(pick(rng, focus.nodes), nodes_min))
    waits_ms = _waits_ms(config, settings["workload"])
    settings.draw(
        "attempt_timeout_ms", lambda rng: _attempt_ms(config, waits_ms, pick(rng, focus.attempts_ms))
    )

    # A correct system may fail to progress if the user turned off one of its options, or if operations block for longer
    # than a client waits.
    has_disabled_option = any(value is False for value in config.system_options.values())
    may_be_stuck = has_disabled_option or waits_ms >= settings["attempt_timeout_ms"]
    settings.draw("liveness", lambda rng: pick(rng, focus.liveness) and not may_be_stuck)

    # The faults. If no mix of this profile suits the run, those of `BROAD` are used.
    if settings["liveness"]:
        mix_counts = focus.liveness_mix_counts
    else:
        mix_counts = focus.mix_counts
    mixes = _mixes(settings, focus)
    if not mixes:
        mixes = _mixes(settings, BROAD)
    settings.draw("faults", lambda rng: _draw_faults(_boosted_weights(mixes, enabled), mix_counts, rng))
    settings.draw("fault_intensity", lambda rng: config.fault_intensity * pick(rng, focus.intensities))

    # The load: a rate that gives the workload and the enabled options enough operations, then the clients.
    ops_min = WORKLOAD_OPS_MIN.get(settings["workload"], 0)
    for name in enabled:
        ops_min = max(ops_min, SHORT_S * OPTION_RATES_MIN_HZ.get(name, 0.0))
    factor = RATE_FACTORS.get(settings["workload"], 1.0)
    settings.draw(
        "rate_hz", lambda rng: factor * _rate_hz(settings["time_limit_s"], ops_min, pick(rng, focus.rates_hz))
    )
    settings.draw("concurrency", lambda rng: pick(rng, focus.concurrencies))
    if settings["workload"] == "register" and is_workload_free:
        settings.draw(
            "workload_options", lambda rng: _register_options(pick(rng, focus.register_options), settings)
        )
        # In the narrow profiles many writes time out. With repeated values, those writes could explain a stale read.
        settings.draw("unique_values", lambda _: focus is not BROAD)
    settings.draw("shuffled_wakeups", lambda _: settings["depth"] == "fast")
    settings.draw("keys", lambda rng: pick(rng, KEYS))
    settings.draw("via", lambda rng: _via(pick(rng, focus.vias), focus, settings))
    settings.draw("session_ttl_ms", lambda rng: pick(rng, focus.session_ttls_ms))

    # The final node options, of which the user's take precedence.
    options = _draw_options(
        config, focus, streams.stream("search/system_options"), keeps_on=settings["liveness"]
    )
    options |= limits
    if config.payload_bytes:  # the drawn sizes suit small values; with payloads, a correct system would stall
        options = {name: value for name, value in options.items() if "bytes" not in name.split("_")}
    settings.draw("system_options", lambda _: options | config.system_options)
    return settings.config()


def _ops_max(config: Config, seed: int, explicit: Collection[str]) -> float:
    """Return the most operations that the run of this seed can have, before its rate has been drawn."""
    length_s = config.time_limit_s if "time_limit_s" in explicit else _length_s(seed, config)
    rate_hz = config.rate_hz if "rate_hz" in explicit else RATE_MAX_HZ
    return length_s * rate_hz


def _focus(seed: int) -> Focus:
    """Return the profile of a seed: `BROAD` for a longer run, else its `PERIODIC` one, else its turn in `ROUND`."""
    if seed % LONGER_EVERY == LONGER_EVERY - 1:
        return BROAD
    return PERIODIC.get(seed % PERIOD, ROUND[seed % len(ROUND)])


def _draw_raft_settings(
    settings: _DrawnSettings, focus: Focus, streams: Streams, explicit: Collection[str]
) -> dict[str, int]:
    """Draw a profile's depth and random commands, and return its resource limits for the nodes.

    All three need the built-in Raft store, which alone has random commands, and a workload that the user left open.
    """
    is_workload_fixed = bool({"workload", *WORKLOAD_SETTINGS} & set(explicit))
    if drivers.by_name(settings["system"]).random_commands is None or is_workload_fixed:
        return {}
    if focus.depth == "whole" and not DEPTH_SETTINGS & set(explicit) and _can_simulate_whole():
        settings.draw("depth", lambda _: focus.depth)
    if focus.random_commands and settings["depth"] == "fast":
        settings.draw("random_commands", lambda _: True)
    drawn = {
        name: pick(streams.stream(f"search/limits/{name}"), values) for name, values in focus.limits.items()
    }
    return {name: value for name, value in drawn.items() if value is not None}


def _can_simulate_whole() -> bool:
    try:
        require_unix("depth 'whole'")
        check_interpreter()
    except (ConfigError, SetupError):
        return False
    return True


class _DrawnSettings:
    """The settings drawn so far, layered over the user's configuration."""

    def __init__(self, config: Config, streams: Streams, explicit: Collection[str]) -> None:
        self._config = config
        self._streams = streams
        self._explicit = explicit
        self._drawn: dict[str, Any] = {}

    def draw(self, name: str, make: Any) -> None:
        """Set a setting to `make(rng)` unless the user gave it. For `system_options`, the caller merges the user's."""
        if name not in self._explicit or name == "system_options":
            self._drawn[name] = make(self._streams.stream(f"search/{name}"))

    def __getitem__(self, name: str) -> Any:
        return self._drawn.get(name, getattr(self._config, name))

    def config(self) -> Config:
        """Return the configuration with all drawn settings applied."""
        return msgspec.structs.replace(self._config, **self._drawn)


def weighted(rng: Random, weights: Mapping[T, int]) -> T:
    """Draw a key with probability proportional to its weight."""
    left = rng.random() * sum(weights.values())
    for item, weight in weights.items():
        left -= weight
        if left < 0:
            return item
    return item


def _boosted_weights(weights: Mapping[T, int], enabled: Sequence[str]) -> dict[T, int]:
    """Multiply the weights by the factors of the enabled options. A fault mix gets the largest factor of its kinds."""
    factors = [WEIGHT_FACTORS[name] for name in enabled if name in WEIGHT_FACTORS]
    return {
        item: weight * max((factor.get(name, 1) for factor in factors for name in _names(item)), default=1)
        for item, weight in weights.items()
    }


def _names(item: object) -> Sequence[str]:
    """Return the fault kinds of a mix, or the name of a workload as a sequence of one."""
    return item if isinstance(item, tuple) else (str(item),)


def _fixed_options(config: Config) -> dict[str, Any]:
    """Return the system options that must not be drawn: the user's, and those that a seeded bug requires."""
    bugs: Mapping[str | None, Any] = getattr(drivers.by_name(config.system), "bugs", {})
    forced: Mapping[str, Any] = getattr(bugs.get(config.bug), "options", {})
    return {**config.system_options, **forced}


def _register_options(options: Mapping[str, int], settings: _DrawnSettings) -> dict[str, int]:
    """Adjust the register workload's options so that a small run still has successful writes."""
    drawn, operations = dict(options), settings["rate_hz"] * settings["time_limit_s"]
    if operations < RARE_WRITE_OPS_MIN and "reads" in options:
        drawn["reads"] = min(options["reads"], READ_PERCENT_MAX)
    return drawn | ({"cas": False} if operations < CAS_OPS_MIN else {})


def _via(drawn: str, focus: Focus, settings: _DrawnSettings) -> str:
    """Return the drawn routing of clients, but `nodes` in place of `own` if too few operations might succeed.

    With `own` a client never leaves its node, and a node that is not the leader rejects most requests.
    """
    is_enough = (
        settings["workload"] in focus.workloads
        and settings["rate_hz"] * settings["time_limit_s"] >= CAS_OPS_MIN
        and settings["nodes"] <= min(settings["concurrency"], max(BROAD.nodes))
    )
    return "nodes" if drawn == "own" and not is_enough else drawn


def _length_s(seed: int, config: Config) -> float:
    """Return the length of the run. It depends on the seed's value, so that a sweep begins with short runs."""
    if seed % FULL_LENGTH_EVERY == FULL_LENGTH_EVERY - 1:
        return config.time_limit_s
    return min(config.time_limit_s, LONGER_S if seed % LONGER_EVERY == LONGER_EVERY - 1 else SHORT_S)


def _rate_hz(length_s: float, ops_min: float, drawn_hz: float) -> float:
    """Return the drawn rate, raised to give at least `ops_min` operations, and capped to keep long runs cheap."""
    ops_max: float = OPERATIONS_MAX
    if length_s > SHORT_S:
        ops_max = min(ops_max, max(ops_min, LONG_RUN_OPS, length_s * min(BROAD.rates_hz) / 2))
    return min(max(drawn_hz, ops_min / length_s), ops_max / length_s)


def _waits_ms(config: Config, workload: str) -> int:
    """Return how long an operation of the workload blocks by design, as a watch does when nothing changes."""
    waits_ms: int = workloads.settings_of(msgspec.structs.replace(config, workload=workload)).get(
        "wait_ms", 0
    )
    return waits_ms


def _attempt_ms(config: Config, waits_ms: int, drawn_ms: int) -> int:
    """Return the drawn timeout of an attempt, or the configured one if operations block that long by design."""
    return drawn_ms if drawn_ms > waits_ms else config.attempt_timeout_ms


def _workloads(config: Config, focus: Focus) -> Mapping[str, int]:
    """Return the weights of the profile's workloads that the system supports; if none, the configured workload."""
    contracts = drivers.by_name(config.system).contracts
    supported = {name: weight for name, weight in focus.workloads.items() if name in contracts}
    if config.payload_bytes:
        supported = {name: weight for name, weight in supported.items() if name in payloads.WORKLOADS}
    return supported or {config.workload: 1}


def _mixes(settings: _DrawnSettings, focus: Focus) -> dict[tuple[str, ...], int]:
    """Return the weights of the profile's fault mixes in which every kind suits the run."""
    return {
        kinds: weight
        for kinds, weight in focus.mixes.items()
        if all(_is_suitable(FAULTS[name], settings) for name in kinds)
    }


def _is_suitable(kind: FaultKind, settings: _DrawnSettings) -> bool:
    """Whether a kind of fault fits the workload, depth and number of nodes drawn so far."""
    # Scripted faults replace the leader too often for a workload's rare operation to succeed.
    if kind.draw_script and settings["workload"] in WORKLOAD_OPS_MIN:
        return False
    # Full-stack simulation cannot change the membership, and there a delayed message blocks its whole connection.
    if settings["depth"] == "whole" and (kind.category == "membership" or kind.name == "stragglers"):
        return False
    return bool(kind.nodes_min <= settings["nodes"])


def _draw_faults(
    mixes: Mapping[tuple[str, ...], int], mix_counts: Sequence[int], rng: Random
) -> tuple[str, ...]:
    drawn = [weighted(rng, mixes) for _ in range(pick(rng, mix_counts))]
    return tuple(dict.fromkeys(name for kinds in drawn for name in kinds))


def _draw_options(config: Config, focus: Focus, rng: Random, *, keeps_on: bool) -> dict[str, Any]:
    """Draw options of the system. With `keeps_on`, options that are on by default stay on: liveness needs them."""
    system = drivers.by_name(config.system)
    if config.with_log:  # the log must not be compacted early
        return {}
    chance = pick(rng, focus.option_chances)
    drawn: dict[str, Any] = {}
    # `tunables` lists the possible values of each option, of which the first is the default.
    tunables = {name: values for name, values in system.tunables.items() if len(values) > 1}
    # Options that share a first word are drawn together: frequent snapshots alone, for example, compact nothing.
    is_group_drawn = {name.partition("_")[0]: rng.random() < chance for name in tunables}
    for name, values in tunables.items():
        value = pick(rng, focus.options.get(name, values))
        is_drawn = name in focus.options or is_group_drawn[name.partition("_")[0]]
        if is_drawn and value != values[0] and not (keeps_on and values[0] is True):
            drawn[name] = value
    active = drawn | _fixed_options(config)
    for option, others in COMPANION_OPTIONS.items():
        if active.get(option) and rng.random() < 0.5:
            drawn.update((name, value) for name, value in others.items() if name in system.tunables)
    return _compatible_options(system, drawn, config)


def _compatible_options(system: Any, drawn: Mapping[str, Any], config: Config) -> dict[str, Any]:
    """Keep the drawn options that are compatible with each other and with the fixed options."""
    fixed = _fixed_options(config)
    compatible: dict[str, Any] = {}
    for name, value in drawn.items():
        try:
            tuned(system, {**compatible, name: value, **fixed})
        except ConfigError:
            continue
        compatible[name] = value
    return compatible


def nondefault_settings(config: Config) -> dict[str, Any]:
    """Return the client settings that differ from their defaults, and the options of the system."""
    changed = changed_settings(config)
    return {name: changed[name] for name in CLIENT_SETTINGS if name in changed} | {**config.system_options}
