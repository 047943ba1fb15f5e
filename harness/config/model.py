"""What the user asked for: options, over a TOML file, over defaults.

>>> load(None, {"rate_hz": 50.0}).rate_hz
50.0
>>> load(None, {"rate_hz": -1.0})
Traceback (most recent call last):
splitbrain.harness.errors.ConfigError: rate is -1.0; give a number above 0, in operations per second
"""

from __future__ import annotations

import contextlib
import math
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal, TypeAlias, get_args

import msgspec

from splitbrain.harness.config.cluster_kinds import ClusterKind, cluster_kind
from splitbrain.harness.config.credentials.masking import mask_value
from splitbrain.harness.config.own_code import MAELSTROM, absolute, file_beside, short
from splitbrain.harness.config.seeds import MAX_SEED
from splitbrain.harness.config.toml_files import line_of, read_toml
from splitbrain.harness.errors import ConfigError
from splitbrain.nemesis.old_order import accepts_old_order

DEFAULT_FAULTS = ("partition", "latency", "kill", "pause")
OPERATIONS_MAX = 5_000_000
FILE_NAME_BYTES_MAX = 255
LATE_MAX = 10
SCENARIO_S_MAX = 1_000_000
_UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_IMAGE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._/:@-]*")
VIA = ("nodes", "leader", "lb", "mixed", "own")
DISK_BACKENDS = ("auto", "fuse", "shim")
Depth: TypeAlias = Literal["fast", "whole"]


class ScenarioConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The user's async test that a run executes instead of a workload; see docs/simulator.md.

    Attributes:
        test: `FILE.py:NAME` or `MODULE:NAME`.
        on_cluster: the test drives a cluster of the configuration's system; the other fields do not apply then.
        time_limit_s: virtual seconds of faults; None fits them to the length of the test.
        arg: passed to the scenario as `Sim.arg`.
        search: run every order of events in which at most so many are late.
        search_time_s: the CPU time after which that search gives up.
        late: the numbers of the events that are late.
        fault_plan: a file with the faults to inject instead of drawn ones.
    """

    test: str
    on_cluster: bool = False
    time_limit_s: float | None = None
    arg: str | None = None
    search: int | None = None
    search_time_s: float = 60.0
    late: tuple[int, ...] = ()
    fault_plan: str | None = None

    def __post_init__(self) -> None:
        if self.search is not None and not 0 <= self.search <= LATE_MAX:
            message = f"search is {self.search}; give a number of delayed events from 0 to {LATE_MAX}"
            raise ConfigError(message, setting="search")
        for field, name in (("time_limit_s", "time limit"), ("search_time_s", "search time")):
            value = getattr(self, field)
            if value is not None and not 0 < value <= SCENARIO_S_MAX:
                message = (
                    f"{name} is {value:g}; give a number of seconds above 0, and at most {SCENARIO_S_MAX:g}"
                )
                raise ConfigError(message, setting=field)


class _ConfigMeta(msgspec.StructMeta):
    """Lets `Config` take the positional arguments of 0.1.0 too; a struct cannot define `__init__`."""

    @accepts_old_order(
        "cluster depth system workload workload_options",
        "nodes concurrency rate_hz time_limit_s faults fault_interval_s fault_intensity require_effect seed bug store "
        "keys ops_per_key unique_values op_timeout_ms attempt_timeout_ms session_ttl_ms recovery_s liveness "
        "liveness_bound_s online stop_when_broken with_log via node_cpus node_memory_mb hosts ssh_key ssh_known_hosts",
        is_old=lambda value: isinstance(value, int),
    )
    def __call__(self, *args: Any, **keywords: Any) -> Any:
        return super().__call__(*args, **keywords)


class Config(msgspec.Struct, metaclass=_ConfigMeta, frozen=True, forbid_unknown_fields=True):
    """The complete configuration of a run.

    Attributes:
        cluster, system, workload: the name of each; see `splitbrain run --help`.
        depth: the simulation depth. `fast` passes messages, requests and records as values; `whole` runs the system's
            real program on simulated streams, files and clocks.
        checkers: checkers to run in addition to the workload's model and checkers, named as in `--checker`.
        workload_options: the options of the workload; see `splitbrain workloads`.
        nodes: the number of nodes.
        concurrency: the number of concurrent client processes.
        rate_hz: operations per second, over all clients.
        time_limit_s: the period during which operations are started and faults are injected.
        faults: kinds of fault, or compositions such as `mix(kill,pause)` (docs/nemesis.md); empty for no faults.
        fault_interval_s: the mean time between two faults of the same kind.
        fault_intensity: a factor for the frequency of faults; 2 doubles it.
        failover_s, restart_s: the time that the system needs to replace its leader (0: no failover), and to serve
            clients again after all nodes restart. Fault durations are scaled to these times; see docs/nemesis.md.
        require_effect: whether the verdict is unknown if some kind of fault had no effect. By default, only kinds that
            were requested explicitly must have an effect.
        require_failover: whether the verdict is unknown if faults hit the leader and no other node took over. Defaults
            to `require_effect`; if both are None, it is true unless a run is under 10 s and has no `failover_s`.
        seed: the seed of all random choices; if None, one is chosen when the plan is generated.
        bug: the seeded bug to enable in the system, or None.
        system_options: the options of the system's nodes, as in `--system-option`.
        binaries: a directory that contains the system's programs; it is prepended to the PATH of each node.
        image: for the cluster `docker`, an image that contains the system's programs.
        store: the directory in which run directories are created.
        keys: the number of keys in use at a time.
        key_skew: each key in use is chosen this many times as often as the next; 1 is uniform.
        ops_per_key: the number of operations after which a key is replaced by a new one.
        unique_values: whether each value is written only once in the whole run.
        op_timeout_ms: the timeout of an operation.
        attempt_timeout_ms: the timeout of one attempt, after which the client retries on another node if that is safe.
        session_ttl_ms: if the system has sessions, a session expires after this time without a write; 0 for no session.
        recovery_s: the pause between healing all faults and the final reads.
        liveness: whether a healed majority must make progress after the workload ends; see docs/sweeps.md.
        liveness_bound_s: the time limit for that progress.
        online: whether to check a register history while it is recorded, and stop at the first violation.
        stop_when_broken: whether to stop as soon as nodes violate a protocol invariant. Otherwise the run continues, to
            show the effect on clients.
        with_log: whether to store the system's committed log, and add a check that trusts it; see docs/algorithms.md.
        via: how clients find the leader: `nodes` (each is assigned to a node, and follows its redirects), `leader`
            (each stays with the node that responded last), `lb` (all use the load balancer), `own` (each uses only its
            assigned node) or `mixed` (some as in `own`, some as in `nodes`, and some leave an unresponsive node).
        shuffled_wakeups: at depth `fast`, whether a resumed node handles its queued timers, messages and requests in
            random order instead of in order of arrival.
        random_commands: at depth `fast`, whether additional clients send random commands from the system's whole API.
            The invariant monitor checks the responses against a model.
        disk_backend: the backend for disk faults on real nodes: `fuse`, `shim` (`LD_PRELOAD`), or `auto`, which uses
            FUSE if it is available.
        damaged_nodes: the total number of nodes hit by faults that destroy synced data; None for at most a minority.
        upgrade_to: a directory with the programs of another version, for the faults `upgrade` and `upgrade-downgrade`.
        node_cpus, node_memory_mb: the resource limits of each node, on `local` and `docker`; None for no limit.
        hosts: for the cluster `ssh`, one `[user@]host[:port][=address]` for each node; for `compose`, the service or
            container of each node.
        compose_file: for the cluster `compose`, the Compose file to start; None if the containers are already running.
        ssh_key: the private key file for the hosts; None to use the SSH agent and the default keys.
        ssh_known_hosts: a file of host keys, used in addition to the user's own.
        scenario: the settings of the user's async test, if the run executes one; see docs/simulator.md.
    """

    cluster: str = "sim"
    depth: Depth = "fast"
    system: str = "raft"
    workload: str = "register"
    workload_options: dict[str, Any] = {}
    checkers: tuple[str, ...] = ()
    nodes: int = 5
    concurrency: int = 10
    rate_hz: float = 100.0
    time_limit_s: float = 60.0
    faults: tuple[str, ...] = DEFAULT_FAULTS
    fault_interval_s: float = 9.0
    fault_intensity: float = 1.0
    require_effect: bool | None = None
    seed: int | None = None
    bug: str | None = None
    system_options: dict[str, Any] = {}
    store: str = "store"
    keys: int = 5
    ops_per_key: int = 120
    unique_values: bool = False
    op_timeout_ms: int = 1000
    attempt_timeout_ms: int = 350
    session_ttl_ms: int = 0
    recovery_s: float = 3.0
    liveness: bool = False
    liveness_bound_s: float = 10.0
    online: bool = False
    stop_when_broken: bool = False
    with_log: bool = False
    via: str = "nodes"
    shuffled_wakeups: bool = False
    node_cpus: float | None = None
    node_memory_mb: int | None = None
    hosts: tuple[str, ...] = ()
    compose_file: str | None = None
    ssh_key: str | None = None
    ssh_known_hosts: str | None = None
    scenario: ScenarioConfig | None = None
    random_commands: bool = False
    failover_s: float | None = None
    restart_s: float | None = None
    binaries: str | None = None
    image: str | None = None
    key_skew: float = 1.0
    disk_backend: str = "auto"
    damaged_nodes: int | None = None
    upgrade_to: str | None = None
    require_failover: bool | None = None

    @property
    def is_scenario(self) -> bool:
        """Whether the run tests an asyncio program that starts its own nodes, rather than a cluster."""
        return self.scenario is not None and not self.scenario.on_cluster

    @property
    def cluster_kind(self) -> ClusterKind:
        """The capabilities of the chosen cluster."""
        return cluster_kind(self.cluster)

    @property
    def repeats_itself(self) -> bool:
        """Whether the run is deterministic: true in the simulator, unless the nodes are external Maelstrom programs."""
        return self.cluster_kind.is_deterministic and not self.system.startswith(MAELSTROM)


# name of the field, what the user calls it, lowest, highest, what it is
_LIMITS: tuple[tuple[str, str, float, float, str], ...] = (
    ("nodes", "nodes", 1, 99, "a whole number from 1 to 99"),
    ("damaged_nodes", "damaged nodes", 1, 99, "a whole number from 1 to the number of nodes"),
    ("concurrency", "concurrency", 1, 10_000, "a whole number from 1 to 10000"),
    ("rate_hz", "rate", 1e-6, 1e6, "a number above 0, in operations per second"),
    ("time_limit_s", "time limit", 1e-3, 86_400, "a number of seconds above 0, at most a day"),
    ("fault_interval_s", "fault interval", 1e-3, 86_400, "a number of seconds above 0, at most a day"),
    ("fault_intensity", "fault intensity", 1e-3, 1_000, "a number from 0.001 to 1000"),
    ("failover_s", "failover", 0, 3_600, "seconds from 0 to 3600"),
    ("restart_s", "restart", 0, 3_600, "seconds from 0 to 3600"),
    ("key_skew", "key skew", 1, 1_000, "a number from 1 to 1000"),
    ("keys", "keys", 1, 100_000, "a whole number from 1 to 100000"),
    ("ops_per_key", "ops per key", 1, 1_000_000, "a whole number from 1 to 1000000"),
    ("op_timeout_ms", "operation timeout", 1, 3_600_000, "milliseconds from 1 to 3600000"),
    ("attempt_timeout_ms", "attempt timeout", 1, 3_600_000, "milliseconds from 1 to 3600000"),
    ("session_ttl_ms", "session ttl", 0, 3_600_000, "milliseconds from 1 to 3600000, or 0 for none"),
    ("node_cpus", "node cpus", 0.01, 1024, "a number of CPUs from 0.01 to 1024"),
    ("node_memory_mb", "node memory", 16, 1 << 20, "megabytes from 16 to 1048576"),
    ("recovery_s", "recovery", 0, 3_600, "seconds from 0 to 3600"),
    ("liveness_bound_s", "liveness bound", 1e-3, 3_600, "a number of seconds above 0, at most an hour"),
)
#: Of these, what no plan can be drawn without. Programs of earlier releases may go beyond the other limits.
_ABOVE_0 = frozenset({"nodes", "concurrency", "rate_hz", "keys"})


def changed_settings(config: Config) -> dict[str, Any]:
    """Return the settings that differ from their defaults."""
    defaults = Config()
    return {
        name: value
        for name, value in msgspec.structs.asdict(config).items()
        if value != getattr(defaults, name)
    }


def overlay(lower: Mapping[str, Any], upper: Mapping[str, Any]) -> dict[str, Any]:
    """Merge two layers of settings; the upper one wins.

    Tables of options are merged key by key, unless the two layers name different workloads or systems for them.
    """
    merged = {**lower, **upper}
    for owner in ("workload", "system"):
        below, above = (layer.get(f"{owner}_options") for layer in (lower, upper))
        names = {short(str(layer[owner])) for layer in (lower, upper) if owner in layer}
        if isinstance(below, dict) and isinstance(above, dict) and len(names) <= 1:
            merged[f"{owner}_options"] = below | above
    return merged


def load(file: Path | None, options: Mapping[str, Any], *, beside: Path | None = None) -> Config:
    """Defaults, overlaid by the file, overlaid by the options that are not None.

    Files that options name by a relative path are looked for in the folder of the configuration file, or in `beside`.

    Raises:
        ConfigError: an unreadable file, an unknown name, or a value out of range.
    """
    given = {name: value for name, value in options.items() if value is not None}
    try:
        if file is None:
            return _of_values(given, beside)
        return _of_values(overlay(read_toml(file), given), file.parent)
    except ConfigError as error:
        if file is None or error.setting is None or error.setting in given:
            raise
        raise ConfigError(f"{file}: {error}{line_of(file, error.setting)}") from None


def _of_values(values: Mapping[str, Any], beside: Path | None) -> Config:
    try:
        config = msgspec.convert(values, Config, strict=False)
    except msgspec.ValidationError as error:
        raise ConfigError(_mistake(str(error), values), setting=setting_in(str(error))) from None
    if config.hosts:
        config = msgspec.structs.replace(config, nodes=len(config.hosts))
    return validate(located(config, beside))


def setting_in(message: str) -> str | None:
    """Find the name of the setting that a message of msgspec is about."""
    match = re.search(r" - at `\$\.(\w+)|unknown field `([^`]*)`", message)
    return match and (match[1] or match[2])


#: What msgspec calls the kinds of values, and what people do; lists of names and places of classes are told apart.
_KINDS = {
    "int": "a whole number",
    "float": "a number",
    "str": "a word",
    "bool": "true or false",
    "array": "a list",
    "object": "names with their values",
}
_PLACES = {
    "system": "a name, or your own as FILE.py:CLASS",
    "workload": "a name, or your own as FILE.py:CLASS",
    "checkers": "a list of names, or of your own as FILE.py:CLASS",
}


def _mistake(said: str, values: Mapping[str, Any]) -> str:
    """What msgspec says of a value, for people; where there is no such setting, those that there are.

    >>> _mistake("Expected `int`, got `str` - at `$.nodes`", {"nodes": "many"})
    "nodes is 'many'; give a whole number"
    >>> _mistake("Expected `array`, got `str` - at `$.faults`", {"faults": "kill"})
    "faults is 'kill'; give a list, as ['kill']"
    """
    place = re.search(r" - at `\$\.(\w+)", said)
    if place is None:
        return f"{said}; known settings: {', '.join(Config.__struct_fields__)}"
    name = place[1]
    wanted = re.match(r"Expected `(\w+)", said)
    kind = " or ".join(get_args(Depth)) if wanted is None else _KINDS.get(wanted[1], wanted[1])
    value = mask_value(name, values.get(name))
    example = f", as [{value!r}]" if kind == _KINDS["array"] and isinstance(value, str) else ""
    return f"{name} is {value!r}; give {_PLACES.get(name, kind)}{example}"


def _typed(config: Config) -> Config:
    """The same configuration, its values as they are stored; a program may have given others.

    Raises:
        ConfigError: names the first value that is of another kind.
    """
    given = {name: getattr(config, name) for name in Config.__struct_fields__}
    values = {}
    for name, value in given.items():
        try:
            values[name] = msgspec.to_builtins(value, enc_hook=_path_as_text)
        except TypeError:
            kind = _PLACES.get(name, "numbers and words, which can be stored")
            raise ConfigError(f"{name} is {mask_value(name, value)!r}; give {kind}") from None
    try:
        return msgspec.convert(values, Config)
    except msgspec.ValidationError as error:
        raise ConfigError(_mistake(str(error), given)) from None


def _path_as_text(value: Any) -> str:
    if isinstance(value, Path):
        return str(value)
    raise TypeError


def located(config: Config, beside: Path | None = None) -> Config:
    """The same configuration, in which the user's own files are named by their whole paths.

    Raises:
        ConfigError: a value is of another kind than its setting, or no operation can be planned with it.
    """
    config = _typed(config)
    for field in ("store", "compose_file", "ssh_key", "ssh_known_hosts", "binaries", "upgrade_to"):
        path = getattr(config, field) or ""
        if any(len(os.fsencode(part)) > FILE_NAME_BYTES_MAX for part in path.split("/")):
            message = f"{field} has a file name of more than {FILE_NAME_BYTES_MAX} bytes; give a shorter one"
            raise ConfigError(message, setting=field)
    for field, name, _, _, what in _LIMITS:
        if field in _ABOVE_0 and not getattr(config, field) > 0 and not _is_without_load(config, field):
            raise ConfigError(f"{name} is {getattr(config, field)}; give {what}", setting=field)
    return msgspec.structs.replace(
        config,
        faults=tuple(kind for kind in config.faults if kind != "none"),
        system=absolute(config.system, beside),
        workload=absolute(config.workload, beside),
        checkers=tuple(absolute(name, beside) for name in config.checkers),
        compose_file=file_beside(config.compose_file, beside) if config.compose_file else None,
        binaries=_directory(config.binaries, config, beside),
        upgrade_to=_directory(config.upgrade_to, config, beside),
    )


def _is_without_load(config: Config, field: str) -> bool:
    """Whether the field is a rate of 0 for Maelstrom nodes, whose tutorial watches an election that way."""
    return (
        field == "rate_hz"
        and config.rate_hz == 0
        and config.system.startswith(MAELSTROM)
        and not config.liveness
    )


def _directory(path: str | None, config: Config, beside: Path | None) -> str | None:
    """Return the absolute path of a directory with programs; for the cluster `ssh` it is one on the hosts."""
    if path is None or config.cluster_kind.programs == "remote":
        return path
    return os.path.normpath(((beside or Path()) / Path(path).expanduser()).absolute())


def validate(config: Config) -> Config:
    """The same configuration, if every number is in its range.

    Raises:
        ConfigError: names the first value that is not, and the range.
    """
    for field, name, low, high, what in _LIMITS:
        value = getattr(config, field)
        if value is not None and not low <= value <= high and not _is_without_load(config, field):
            # "Above 0" is not the rule that a positive value has broken.
            bounds = f"from {f'{low:f}'.rstrip('0')} to {high:.0f}"
            rule = what.replace("above 0", bounds) if value > 0 else what
            raise ConfigError(f"{name} is {value}; give {rule}", setting=field)
    if config.via not in VIA:
        raise ConfigError(f"via is {config.via!r}; give one of {', '.join(VIA)}", setting="via")
    if (
        config.hosts
        and "hosts" not in config.cluster_kind.settings
        and not config.system.startswith(MAELSTROM)
    ):
        raise ConfigError(
            f"--node {config.hosts[0]!r} names a remote host, but the cluster is {config.cluster!r}; add "
            "--cluster ssh"
        )
    if config.compose_file and "compose_file" not in config.cluster_kind.settings:
        raise ConfigError(
            f"{config.compose_file} is a compose file, but cluster is {config.cluster!r}; add --cluster compose"
        )
    _validate_source(config)
    _validate_faults(config)
    limits = [name for name in ("node_cpus", "node_memory_mb") if getattr(config, name) is not None]
    if limits and limits[0] not in config.cluster_kind.settings:
        raise ConfigError(
            f"{limits[0]} is set, but cluster {config.cluster!r} cannot limit the resources of nodes; "
            "remove the setting"
        )
    if config.seed is not None and not 0 <= config.seed <= MAX_SEED:
        raise ConfigError(f"seed is {config.seed}; give a whole number from 0 to {MAX_SEED}", setting="seed")
    if config.depth != "fast" and "depth" not in config.cluster_kind.settings:
        raise ConfigError(
            f"depth is {config.depth!r}, but cluster {config.cluster!r} always runs the whole system; remove it"
        )
    _validate_checks(config)
    if config.rate_hz * config.time_limit_s > OPERATIONS_MAX:
        raise ConfigError(
            f"a rate of {config.rate_hz:.12g} for {config.time_limit_s:g} s makes more than "
            f"{OPERATIONS_MAX} operations; lower the rate or the time limit"
        )
    return config


def _validate_source(config: Config) -> None:
    """The cluster must be able to take programs from where the user says."""
    if config.image is not None and (
        "image" not in config.cluster_kind.settings or not _IMAGE.fullmatch(config.image)
    ):
        raise ConfigError(
            f"image is {config.image!r}; give an image name such as postgres:15, with --cluster docker",
            setting="image",
        )
    for name in ("binaries", "upgrade_to"):
        if getattr(config, name) is not None and name not in config.cluster_kind.settings:
            raise ConfigError(
                f"--{name.replace('_', '-')} names a directory of server programs, which --cluster "
                f"{config.cluster} cannot run; remove the option, or use --cluster local",
                setting=name,
            )


def _validate_faults(config: Config) -> None:
    if config.disk_backend not in DISK_BACKENDS:
        raise ConfigError(
            f"disk backend is {config.disk_backend!r}; give one of {', '.join(DISK_BACKENDS)}",
            setting="disk_backend",
        )
    if config.disk_backend != "auto" and "disk_backend" not in config.cluster_kind.settings:
        raise ConfigError(
            (
                f"disk backend is set, but cluster {config.cluster!r} offers no choice of disk backend; "
                "remove the setting"
            ),
            setting="disk_backend",
        )


def _validate_checks(config: Config) -> None:
    """What is to be checked must be there."""
    for name in ("shuffled_wakeups", "random_commands"):
        if getattr(config, name) and not (config.repeats_itself and config.depth == "fast"):
            raise ConfigError(
                f"{name} is set, but only the simulator with --depth fast supports it; remove the setting"
            )
    if config.online and not config.unique_values:
        raise ConfigError("--online needs each value to be written only once; add --unique-values")
    if config.stop_when_broken and "stop_when_broken" not in config.cluster_kind.settings:
        raise ConfigError(
            f"--stop-when-broken needs the simulator's invariant monitor, which cluster {config.cluster!r} "
            "lacks; remove it"
        )


def parse_duration(text: str, unit: str) -> float:
    """Convert a duration such as 30s to this unit, which a bare number has; raise `ValueError` if it is malformed."""
    suffix = next((suffix for suffix in _UNITS_MS if text.endswith(suffix)), None)
    if suffix is None:
        return float(text)
    return round(float(text.removesuffix(suffix)) * _UNITS_MS[suffix] / _UNITS_MS[unit], 9)


def seconds(text: str, what: str) -> float:
    """Parse a positive duration, or raise a `ConfigError` that names `what`.

    >>> seconds("90s", "budget"), seconds("2h", "budget")
    (90.0, 7200.0)
    """
    with contextlib.suppress(ValueError):
        if 0 < (value := parse_duration(text, "s")) < math.inf:
            return value
    raise ConfigError(f"{what} is {text!r}; give a time as in 90s, 10m or 2h")
