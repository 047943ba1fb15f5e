"""The search of sweeps and nights: what the user did not state is drawn from the seed.

Theory of operation
    A bug shows under some conditions and hides under all others: a stale snapshot needs snapshots, a lease counted from
    the wrong moment needs a delay and then a partition, a vote that is counted twice needs messages that arrive twice.
    One configuration under many seeds never leaves its own conditions. So each seed draws them: the workload, a few
    kinds of fault, the options of the system's nodes, the number of nodes and clients, how clients find the leader,
    sessions that end, and whether the cluster must show progress in the end. That is swarm testing (Groce and others
    2012), carried on to everything that a run can be told. Two seeds of three draw from fewer choices, which belong
    together (`harness.plan.focus`).

    Most runs are short, with few operations. For each second of processor time, runs of 3.5 s show about twice as many
    bugs as runs of 20 s. Some bugs need a long run all the same; so one run of 32 is longer, and one of 256 is as long
    as `splitbrain run` makes it.

Rules of this module
    1. What the user has stated stays as it is, and changes nothing else that is drawn: each choice has a stream of its
       own. Only with some options of the nodes, drawn or stated, other things are drawn more often (`FITTING`);
       and what would leave a run without a verdict is not drawn.
    2. Only what a correct system survives is drawn, and only what the system and the depth can do.
    3. Where each kind of fault must have an effect, faults and length stay: a short run may never come to one.
    4. The outcome is a configuration like any other: the plan of a run holds it, and repeats it.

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
LONGER_EVERY, WHOLE_EVERY = 32, 256
SHORT_RECOVERY_S = 1.0
OPS_OF_LONG = 800.0

#: Those with a kind of operation so rare that without so many in all none may succeed, which is no verdict.
RARELY_DONE: Mapping[str, float] = {"lease": 1500.0, "lock": 300.0, "membership": 300.0}
#: Of fewer operations all compare-and-sets may fail, and all writes where there are few.
FEW_OPS, SELDOM_OPS = 200.0, 350.0
READS_OF_FEW = 90  # of a hundred
#: Those whose operations are many requests each, and more where clients wait for each other: so many as often.
HEAVY: Mapping[str, float] = {"lock-set": 0.5}
#: Settings that mean something with the workload they were stated for.
OF_WORKLOAD = frozenset({"workload_options", "checkers", "online", "with_log", "unique_values"})

RATE_MAX_HZ = 450.0  # for workloads that need so many
KEYS = (1, 2, 2, 5)
#: The settings of clients that a search draws.
CLIENT_SETTINGS = (
    "via", "attempt_timeout_ms", "op_timeout_ms", "session_ttl_ms", "shuffled_wakeups", "random_commands",
)  # fmt: skip
#: Settings that may ask for more than depth `whole` can do.
OF_DEPTH = frozenset({"faults", "shuffled_wakeups", "random_commands"})
#: What an option brings about shows under few conditions: so many times as often these are drawn with it.
FITTING: Mapping[str, Mapping[str, int]] = {
    # Data is stale for some milliseconds, after the old leader was cut off and the new one has written.
    "lease_reads": {
        "register": 5, "set-full": 5, "delay-then-cut": 6, "partition-leader": 6, "transfer-in-trouble": 6,
        "succession-unnoticed": 6,
    },
    "snapshot_entries": {"moving-majority": 3},
    # Over a long way, a snapshot in parts is still under way when the next leader sends another one.
    "snapshot_chunk_bytes": {"distance": 15},
}  # fmt: skip
#: What half of the runs with an option have as well: who sends few heartbeats learns late that others lead.
BESIDE: Mapping[str, Mapping[str, Any]] = {"lease_reads": {"heartbeat_ms": 120}}
#: With such an option, so many operations a second at least.
RATES_OF_OPTION_HZ: Mapping[str, float] = {"lease_reads": 100.0}


def varied(config: Config, seed: int, stated: Collection[str]) -> Config:
    """The configuration of this seed.

    Args:
        config: what the user asked for, with defaults.
        seed: from which the rest is drawn.
        stated: names of the settings that the user has set.
    """
    if not config.cluster_kind.is_simulated or config.system.startswith(
        MAELSTROM
    ):  # whose author says what it must stand
        return config
    if config.require_effect:
        stated = {*stated, "faults", "fault_intensity", "time_limit_s"}
    streams = Streams(seed)
    focus = _focus(seed)
    choice = _Choice(config, streams, stated)
    limits = _draw_extensions(choice, focus, streams, stated)
    options = _options(config, focus, streams.stream("search/system_options"), keeps_on=False)
    switched = [name for name, value in (options | _set_options(config)).items() if value]
    if not OF_WORKLOAD & set(stated):
        choice.draw("workload", lambda rng: weighted(rng, _fitting(_workloads(config, focus), switched)))
        length_s = config.time_limit_s if "time_limit_s" in stated else _length_s(seed, config)
        most = length_s * (config.rate_hz if "rate_hz" in stated else RATE_MAX_HZ)
        if most < RARELY_DONE.get(choice["workload"], 0):
            choice.draw("workload", lambda _: config.workload)
    choice.draw("time_limit_s", lambda _: _length_s(seed, config))
    if choice["time_limit_s"] <= SHORT_S:
        choice.draw("recovery_s", lambda _: SHORT_RECOVERY_S)
    choice.draw("nodes", lambda rng: max(pick(rng, focus.nodes), config.damaged_nodes or 0))
    waits_ms = _waits_ms(config, choice["workload"])
    choice.draw("attempt_timeout_ms", lambda rng: _attempt_ms(config, waits_ms, pick(rng, focus.attempts_ms)))
    may_be_stuck = (
        any(value is False for value in config.system_options.values())  # progress may rest on it
        or waits_ms >= choice["attempt_timeout_ms"]
    )
    choice.draw("liveness", lambda rng: pick(rng, focus.liveness) and not may_be_stuck)
    mixed = focus.mixed_alive if choice["liveness"] else focus.mixed
    mixes = _mixes(choice, focus) or _mixes(choice, BROAD)
    choice.draw("faults", lambda rng: _faults(_fitting(mixes, switched), mixed, rng))
    choice.draw("fault_intensity", lambda rng: config.fault_intensity * pick(rng, focus.intensities))
    least = RARELY_DONE.get(choice["workload"], 0)
    rates_hz = [RATES_OF_OPTION_HZ.get(name, 0.0) for name in switched]
    least = max(least, SHORT_S * max(rates_hz, default=0.0))
    factor = HEAVY.get(choice["workload"], 1.0)
    choice.draw(
        "rate_hz", lambda rng: factor * _rate_hz(choice["time_limit_s"], least, pick(rng, focus.rates_hz))
    )
    choice.draw("concurrency", lambda rng: pick(rng, focus.concurrencies))
    if choice["workload"] == "register" and not OF_WORKLOAD & set(stated):
        choice.draw("workload_options", lambda rng: _reads(pick(rng, focus.reads), choice))
        choice.draw(
            "unique_values", lambda _: focus is not BROAD
        )  # many writes time out, and could explain any value
    choice.draw("shuffled_wakeups", lambda _: choice["depth"] == "fast")
    choice.draw("keys", lambda rng: pick(rng, KEYS))
    choice.draw("via", lambda rng: _via(pick(rng, focus.vias), focus, choice))
    choice.draw("session_ttl_ms", lambda rng: pick(rng, focus.session_ttls_ms))
    options = _options(config, focus, streams.stream("search/system_options"), keeps_on=choice["liveness"])
    choice.draw("system_options", lambda _: options | limits | config.system_options)
    return choice.config()


def _focus(seed: int) -> Focus:
    if seed % LONGER_EVERY == LONGER_EVERY - 1:
        return BROAD
    return PERIODIC.get(seed % PERIOD, ROUND[seed % len(ROUND)])


def _draw_extensions(
    choice: _Choice, focus: Focus, streams: Streams, stated: Collection[str]
) -> dict[str, int]:
    """Draw the depth and the random commands of a focus, and return its limits; all need our store and its workload."""
    if systems.by_name(choice["system"]).random_commands is None or {"workload", *OF_WORKLOAD} & set(stated):
        return {}
    if focus.depth == "whole" and not OF_DEPTH & set(stated) and _can_simulate_whole():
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
    """What is chosen so far."""

    def __init__(self, config: Config, streams: Streams, stated: Collection[str]) -> None:
        self._config = config
        self._streams = streams
        self._stated = stated
        self._drawn: dict[str, Any] = {}

    def draw(self, name: str, make: Any) -> None:
        """Draw this setting, unless the user has stated it; single options of the system stay so as well."""
        if name not in self._stated or name == "system_options":
            self._drawn[name] = make(self._streams.stream(f"search/{name}"))

    def __getitem__(self, name: str) -> Any:
        return self._drawn.get(name, getattr(self._config, name))

    def config(self) -> Config:
        """The whole."""
        return msgspec.structs.replace(self._config, **self._drawn)


def weighted(rng: Random, weights: Mapping[T, int]) -> T:
    """One of the keys, by weight."""
    left = rng.random() * sum(weights.values())
    for item, weight in weights.items():
        left -= weight
        if left < 0:
            return item
    return item


def _fitting(weights: Mapping[T, int], switched: Sequence[str]) -> dict[T, int]:
    """The weights with these options in force; of kinds that go together the one that fits best counts."""
    factors = [FITTING[name] for name in switched if name in FITTING]
    return {
        item: weight * max((one.get(name, 1) for one in factors for name in _names(item)), default=1)
        for item, weight in weights.items()
    }


def _names(item: object) -> Sequence[str]:
    return item if isinstance(item, tuple) else (str(item),)


def _set_options(config: Config) -> dict[str, Any]:
    """Options that are not for the seed to draw: those that are stated, and those of a bug."""
    bugs: Mapping[str | None, Any] = getattr(systems.by_name(config.system), "bugs", {})
    forced: Mapping[str, Any] = getattr(bugs.get(config.bug), "options", {})
    return {**config.system_options, **forced}


def _reads(mix: Mapping[str, int], choice: _Choice) -> dict[str, int]:
    drawn, operations = dict(mix), choice["rate_hz"] * choice["time_limit_s"]
    if operations < SELDOM_OPS and "reads" in mix:
        drawn["reads"] = min(mix["reads"], READS_OF_FEW)
    return drawn | ({"cas": False} if operations < FEW_OPS else {})


def _via(drawn: str, focus: Focus, choice: _Choice) -> str:
    """Clients that keep to their nodes are refused for the most part; only the load of a focus makes up for that."""
    is_enough = (
        choice["workload"] in focus.workloads
        and choice["rate_hz"] * choice["time_limit_s"] >= FEW_OPS
        and choice["nodes"] <= min(choice["concurrency"], max(BROAD.nodes))
    )
    return "nodes" if drawn == "own" and not is_enough else drawn


def _length_s(seed: int, config: Config) -> float:
    """By the seed's number, so that a sweep begins with short runs."""
    if seed % WHOLE_EVERY == WHOLE_EVERY - 1:
        return config.time_limit_s
    return min(config.time_limit_s, LONGER_S if seed % LONGER_EVERY == LONGER_EVERY - 1 else SHORT_S)


def _rate_hz(length_s: float, least: float, drawn_hz: float) -> float:
    """As drawn, but for long runs, which would cost as much as many short ones; at least so many operations in all."""
    most: float = OPERATIONS_MAX
    if length_s > SHORT_S:
        most = min(most, max(least, OPS_OF_LONG, length_s * min(BROAD.rates_hz) / 2))
    return min(max(drawn_hz, least / length_s), most / length_s)


def _waits_ms(config: Config, workload: str) -> int:
    """How long an operation of the workload waits by itself: a watch without news is answered no sooner."""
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
        if all(_suits(FAULTS[name], choice) for name in kinds)
    }


def _suits(kind: FaultKind, choice: _Choice) -> bool:
    if kind.draw_script and choice["workload"] in RARELY_DONE:  # no leader stays long enough
        return False
    # The whole program has no way in for an operator, and on its connections a late message holds up all others.
    if choice["depth"] == "whole" and (kind.category == "membership" or kind.name == "stragglers"):
        return False
    return bool(kind.nodes_min <= choice["nodes"])


def _faults(mixes: Mapping[tuple[str, ...], int], mixed: Sequence[int], rng: Random) -> tuple[str, ...]:
    drawn = [weighted(rng, mixes) for _ in range(pick(rng, mixed))]
    return tuple(dict.fromkeys(name for kinds in drawn for name in kinds))


def _options(config: Config, focus: Focus, rng: Random, *, keeps_on: bool) -> dict[str, Any]:
    """Options of the system, some of them or none; what a run for liveness rests on stays switched on."""
    system = systems.by_name(config.system)
    if config.with_log:  # which must not be compacted early
        return {}
    chance = pick(rng, focus.option_chances)
    drawn: dict[str, Any] = {}
    tunables = {name: values for name, values in system.tunables.items() if len(values) > 1}
    # Those that begin with the same word belong to one thing: a snapshot every few entries compacts nothing by itself.
    groups = {name.partition("_")[0]: rng.random() < chance for name in tunables}
    for name, values in tunables.items():
        value = pick(rng, focus.options.get(name, values))
        is_drawn = name in focus.options or groups[name.partition("_")[0]]
        if is_drawn and value != values[0] and not (keeps_on and values[0] is True):
            drawn[name] = value
    in_force = drawn | _set_options(config)
    for option, others in BESIDE.items():
        if in_force.get(option) and rng.random() < 0.5:
            drawn.update((name, value) for name, value in others.items() if name in system.tunables)
    return _together(system, drawn, config)


def _together(system: Any, drawn: Mapping[str, Any], config: Config) -> dict[str, Any]:
    """As many of the drawn options as go together with each other, with those that are stated and those of a bug."""
    known = _set_options(config)
    kept: dict[str, Any] = {}
    for name, value in drawn.items():
        try:
            tuned(system, {**kept, name: value, **known})
        except ConfigError:
            continue
        kept[name] = value
    return kept


def nondefault_settings(config: Config) -> dict[str, Any]:
    """Return the client settings that differ from their defaults, and the options of the system."""
    changed = changed_settings(config)
    return {name: changed[name] for name in CLIENT_SETTINGS if name in changed} | {**config.system_options}
