"""Randomize the settings of a simulated run in a sweep or nightly run, based on its seed.

A bug appears only under certain conditions: a stale snapshot needs snapshots, a lease timed from the wrong moment needs
a delay followed by a partition, and a vote that is counted twice needs duplicate messages. Many seeds of one
configuration never leave its conditions. So each seed draws them: the workload, a few kinds of fault, the options of
the nodes, the numbers of nodes and clients, how clients find the leader, session expiry, and whether to check liveness.
This is swarm testing (Groce et al. 2012), extended to every setting. Two seeds in three draw from a narrower profile of
related choices (`harness.plan.focus`).

Most runs are short and have few operations: per second of CPU time, runs of 3.5 s find about twice as many bugs as runs
of 20 s. Some bugs do need a long run, so one run in 32 is longer, and one in 256 has the full time limit.

Rules
    1. A setting that the user gave (`stated`) is kept. It does not disturb the other draws, since each has its own
       random stream. There are two exceptions: some node options raise the weights of related choices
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

from splitbrain.harness import systems, workloads
from splitbrain.harness.config import OPERATIONS_MAX, Config, changed_settings
from splitbrain.harness.config.own_code import MAELSTROM
from splitbrain.harness.config.seeds import Streams, pick
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.plan.focus import BROAD, PERIOD, PERIODIC, ROUND, Focus
from splitbrain.harness.process.platforms import require_unix
from splitbrain.harness.sim.kernel.cpython import check_interpreter
from splitbrain.harness.systems.tuning import tuned
from splitbrain.nemesis.plan.kinds import FAULTS, FaultKind

T = TypeVar("T")

SHORT_S, LONGER_S = 3.5, 20.0
LONGER_EVERY, WHOLE_EVERY = 32, 256  # one seed in so many runs for `LONGER_S`, or for the full time limit
SHORT_RECOVERY_S = 1.0
LONG_RUN_OPS = 800.0  # long runs get a lower rate, to stay near this number of operations

#: The minimum number of operations for workloads with a rare operation. If none succeeds, the verdict is unknown.
WORKLOAD_OPS_MIN: Mapping[str, float] = {"lease": 1500.0, "lock": 300.0, "membership": 300.0}
#: Below the first number of operations every cas may fail; below the second, every write of a read-heavy run.
CAS_OPS_MIN, RARE_WRITE_OPS_MIN = 200.0, 350.0
READ_PERCENT_MAX = 90  # the maximum percentage of reads in such a run
#: Factors on the rate, for workloads whose operations take many requests, especially under contention.
RATE_FACTORS: Mapping[str, float] = {"lock-set": 0.5}
#: Settings that are specific to a workload. If the user gives one, the workload is not drawn.
WORKLOAD_SETTINGS = frozenset({"workload_options", "checkers", "online", "with_log", "unique_values"})

RATE_MAX_HZ = 450.0  # the highest rate at which a workload may reach its minimum number of operations
KEYS = (1, 2, 2, 5)
#: The settings of clients that a search draws.
CLIENT_SETTINGS = (
    "via", "attempt_timeout_ms", "op_timeout_ms", "session_ttl_ms", "shuffled_wakeups", "random_commands",
)  # fmt: skip
#: Settings that depth `whole` may not support. If the user gives one, the depth is not drawn.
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
#: Options added to half of the runs with an option. With few heartbeats, a leader learns late that it is deposed.
COMPANION_OPTIONS: Mapping[str, Mapping[str, Any]] = {"lease_reads": {"heartbeat_ms": 120}}
#: The minimum rate of runs with an option.
OPTION_RATES_MIN_HZ: Mapping[str, float] = {"lease_reads": 100.0}


def varied(config: Config, seed: int, stated: Collection[str]) -> Config:
    """Return the configuration for one seed.

    Args:
        config: the user's configuration, including defaults.
        seed: the seed from which to draw the other settings.
        stated: the names of the settings that the user gave.
    """
    # The author of a Maelstrom node decides which faults it must survive.
    if not config.cluster_kind.is_simulated or config.system.startswith(MAELSTROM):
        return config
    if config.require_effect:
        stated = {*stated, "faults", "fault_intensity", "time_limit_s"}
    streams = Streams(seed)
    focus = _focus(seed)
    choice = _Choice(config, streams, stated)
    limits = _draw_extensions(choice, focus, streams, stated)
    options = _draw_options(config, focus, streams.stream("search/system_options"), keeps_on=False)
    enabled = [name for name, value in (options | _fixed_options(config)).items() if value]
    if not WORKLOAD_SETTINGS & set(stated):
        choice.draw(
            "workload", lambda rng: weighted(rng, _boosted_weights(_workloads(config, focus), enabled))
        )
        length_s = config.time_limit_s if "time_limit_s" in stated else _length_s(seed, config)
        ops_max = length_s * (config.rate_hz if "rate_hz" in stated else RATE_MAX_HZ)
        if ops_max < WORKLOAD_OPS_MIN.get(choice["workload"], 0):
            choice.draw("workload", lambda _: config.workload)
    choice.draw("time_limit_s", lambda _: _length_s(seed, config))
    if choice["time_limit_s"] <= SHORT_S:
        choice.draw("recovery_s", lambda _: SHORT_RECOVERY_S)
    choice.draw("nodes", lambda rng: max(pick(rng, focus.nodes), config.damaged_nodes or 0))
    waits_ms = _waits_ms(config, choice["workload"])
    choice.draw("attempt_timeout_ms", lambda rng: _attempt_ms(config, waits_ms, pick(rng, focus.attempts_ms)))
    may_be_stuck = (
        any(
            value is False for value in config.system_options.values()
        )  # progress may depend on the disabled option
        or waits_ms >= choice["attempt_timeout_ms"]
    )
    choice.draw("liveness", lambda rng: pick(rng, focus.liveness) and not may_be_stuck)
    mix_counts = focus.mixed_alive if choice["liveness"] else focus.mixed
    mixes = _mixes(choice, focus) or _mixes(choice, BROAD)
    choice.draw("faults", lambda rng: _draw_faults(_boosted_weights(mixes, enabled), mix_counts, rng))
    choice.draw("fault_intensity", lambda rng: config.fault_intensity * pick(rng, focus.intensities))
    ops_min = WORKLOAD_OPS_MIN.get(choice["workload"], 0)
    rates_hz = [OPTION_RATES_MIN_HZ.get(name, 0.0) for name in enabled]
    ops_min = max(ops_min, SHORT_S * max(rates_hz, default=0.0))
    factor = RATE_FACTORS.get(choice["workload"], 1.0)
    choice.draw(
        "rate_hz", lambda rng: factor * _rate_hz(choice["time_limit_s"], ops_min, pick(rng, focus.rates_hz))
    )
    choice.draw("concurrency", lambda rng: pick(rng, focus.concurrencies))
    if choice["workload"] == "register" and not WORKLOAD_SETTINGS & set(stated):
        choice.draw("workload_options", lambda rng: _register_options(pick(rng, focus.reads), choice))
        # The narrow profiles time out many writes, which could explain any repeated value.
        choice.draw("unique_values", lambda _: focus is not BROAD)
    choice.draw("shuffled_wakeups", lambda _: choice["depth"] == "fast")
    choice.draw("keys", lambda rng: pick(rng, KEYS))
    choice.draw("via", lambda rng: _via(pick(rng, focus.vias), focus, choice))
    choice.draw("session_ttl_ms", lambda rng: pick(rng, focus.session_ttls_ms))
    options = _draw_options(
        config, focus, streams.stream("search/system_options"), keeps_on=choice["liveness"]
    )
    choice.draw("system_options", lambda _: options | limits | config.system_options)
    return choice.config()


def _focus(seed: int) -> Focus:
    if seed % LONGER_EVERY == LONGER_EVERY - 1:
        return BROAD
    return PERIODIC.get(seed % PERIOD, ROUND[seed % len(ROUND)])


def _draw_extensions(
    choice: _Choice, focus: Focus, streams: Streams, stated: Collection[str]
) -> dict[str, int]:
    """Draw a profile's depth and random commands, and return its limits. These need our store and a drawn workload."""
    if systems.by_name(choice["system"]).random_commands is None or {"workload", *WORKLOAD_SETTINGS} & set(
        stated
    ):
        return {}
    if focus.depth == "whole" and not DEPTH_SETTINGS & set(stated) and _can_simulate_whole():
        choice.draw("depth", lambda _: focus.depth)
    if focus.random_commands and choice["depth"] == "fast":
        choice.draw("random_commands", lambda _: True)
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


class _Choice:
    """The settings drawn so far, layered over the user's configuration."""

    def __init__(self, config: Config, streams: Streams, stated: Collection[str]) -> None:
        self._config = config
        self._streams = streams
        self._stated = stated
        self._drawn: dict[str, Any] = {}

    def draw(self, name: str, make: Any) -> None:
        """Set a setting to `make(rng)` unless the user gave it. For `system_options`, the caller merges the user's."""
        if name not in self._stated or name == "system_options":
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
    return item if isinstance(item, tuple) else (str(item),)


def _fixed_options(config: Config) -> dict[str, Any]:
    """Return the system options that must not be drawn: the user's, and those that a seeded bug requires."""
    bugs: Mapping[str | None, Any] = getattr(systems.by_name(config.system), "bugs", {})
    forced: Mapping[str, Any] = getattr(bugs.get(config.bug), "options", {})
    return {**config.system_options, **forced}


def _register_options(mix: Mapping[str, int], choice: _Choice) -> dict[str, int]:
    """Adjust the register workload's options so that a small run still has successful writes."""
    drawn, operations = dict(mix), choice["rate_hz"] * choice["time_limit_s"]
    if operations < RARE_WRITE_OPS_MIN and "reads" in mix:
        drawn["reads"] = min(mix["reads"], READ_PERCENT_MAX)
    return drawn | ({"cas": False} if operations < CAS_OPS_MIN else {})


def _via(drawn: str, focus: Focus, choice: _Choice) -> str:
    """Return the drawn routing, but `own` only with enough load: most requests to a fixed node are rejected."""
    is_enough = (
        choice["workload"] in focus.workloads
        and choice["rate_hz"] * choice["time_limit_s"] >= CAS_OPS_MIN
        and choice["nodes"] <= min(choice["concurrency"], max(BROAD.nodes))
    )
    return "nodes" if drawn == "own" and not is_enough else drawn


def _length_s(seed: int, config: Config) -> float:
    """Return the length of the run. It depends on the seed's value, so that a sweep begins with short runs."""
    if seed % WHOLE_EVERY == WHOLE_EVERY - 1:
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
    return drawn_ms if drawn_ms > waits_ms else config.attempt_timeout_ms


def _workloads(config: Config, focus: Focus) -> Mapping[str, int]:
    contracts = systems.by_name(config.system).contracts
    return {name: weight for name, weight in focus.workloads.items() if name in contracts} or {
        config.workload: 1
    }


def _mixes(choice: _Choice, focus: Focus) -> dict[tuple[str, ...], int]:
    return {
        kinds: weight
        for kinds, weight in focus.mixes.items()
        if all(_is_suitable(FAULTS[name], choice) for name in kinds)
    }


def _is_suitable(kind: FaultKind, choice: _Choice) -> bool:
    """Whether a kind of fault fits the workload, depth and number of nodes drawn so far."""
    if kind.draw_script and choice["workload"] in WORKLOAD_OPS_MIN:  # no leader stays long enough
        return False
    # Full-stack simulation has no operator interface, and a late message blocks its whole connection.
    if choice["depth"] == "whole" and (kind.category == "membership" or kind.name == "stragglers"):
        return False
    return bool(kind.nodes_min <= choice["nodes"])


def _draw_faults(
    mixes: Mapping[tuple[str, ...], int], mix_counts: Sequence[int], rng: Random
) -> tuple[str, ...]:
    drawn = [weighted(rng, mixes) for _ in range(pick(rng, mix_counts))]
    return tuple(dict.fromkeys(name for kinds in drawn for name in kinds))


def _draw_options(config: Config, focus: Focus, rng: Random, *, keeps_on: bool) -> dict[str, Any]:
    """Draw options of the system. With `keeps_on`, options that are on by default stay on: liveness needs them."""
    system = systems.by_name(config.system)
    if config.with_log:  # the log must not be compacted early
        return {}
    chance = pick(rng, focus.option_chances)
    drawn: dict[str, Any] = {}
    tunables = {name: values for name, values in system.tunables.items() if len(values) > 1}
    # Options that share a first word are drawn together: frequent snapshots alone, for example, compact nothing.
    groups = {name.partition("_")[0]: rng.random() < chance for name in tunables}
    for name, values in tunables.items():
        value = pick(rng, focus.options.get(name, values))
        is_drawn = name in focus.options or groups[name.partition("_")[0]]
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
