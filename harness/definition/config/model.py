"""`Config`: the settings of a run as a value, with their types and defaults."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, Self, TypeAlias, cast

import msgspec

from splitbrain.harness import parts
from splitbrain.harness.definition.config import subject_kinds
from splitbrain.harness.definition.config.cluster_kinds import (
    VIRTUAL_WITH_DEPLOYMENT,
    VIRTUAL_WITH_IMAGE,
    ClusterKind,
    cluster_kind,
)

DEFAULT_FAULTS = ("partition", "latency", "kill", "pause")
#: The default faults of an application: a system whose nodes have different roles; see docs/applications.md.
APPLICATION_FAULTS = (*DEFAULT_FAULTS, "stop", "lost-response")
Depth: TypeAlias = Literal["fast", "whole"]
Repeatability = Literal["exact", "checked", "statistical"]


class ScenarioConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The user's async test that a run executes instead of a workload; see docs/simulator.md.

    Attributes:
        test: `FILE.py:NAME` or `MODULE:NAME`.
        on_cluster: whether the test drives a cluster of the configured system; the other fields do not apply then.
        time_limit_s: the virtual seconds during which faults are injected; None derives it from the test's length.
        arg: passed to the scenario as `Sim.arg`.
        search: explore every schedule in which at most this many events are delayed.
        search_time_s: the CPU time limit of that search.
        late: the numbers of the events (timers or network reads) to delay, to reproduce what a search found.
        fault_plan: a file with the faults to inject instead of random ones.
    """

    test: str
    on_cluster: bool = False
    time_limit_s: float | None = None
    arg: str | None = None
    search: int | None = None
    search_time_s: float = 60.0
    late: tuple[int, ...] = ()
    fault_plan: str | None = None


class _ConfigMeta(msgspec.StructMeta):
    """A metaclass that records the keywords passed to `Config`.

    A msgspec struct has no `__init__` in which to do this. `explicit_settings` reads the recorded keywords.
    """

    def __call__(self, *args: Any, **keywords: Any):  # type: ignore[no-untyped-def]  # noqa: ANN204
        # With a return type here, pyright would not check the arguments of `Config`.
        config = super().__call__(*args, **keywords)
        config.__dict__["_keywords"] = [name for name, value in keywords.items() if value is not None]
        return config


class Config(
    msgspec.Struct, metaclass=_ConfigMeta, frozen=True, dict=True, kw_only=True, forbid_unknown_fields=True
):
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
        faults: kinds of fault, or compositions such as `mix(kill,pause)` (docs/faults.md); empty for no faults.
        fault_interval_s: the mean time between two faults of the same kind.
        fault_intensity: a factor for the frequency of faults; 2 doubles it.
        failover_s, restart_s: the time that the system needs to replace its leader (0: no failover), and to serve
            clients again after all nodes restart. Fault durations are scaled to these times; see docs/faults.md.
        require_effect: whether the verdict is unknown if some kind of fault had no effect. By default, only kinds that
            were requested explicitly must have an effect.
        require_failover: whether the verdict is unknown if faults hit the leader and no other node took over. Defaults
            to `require_effect`; if both are None, it is true unless a run is under 10 s and has no `failover_s`.
        seed: the seed of all random choices; if None, one is chosen when the plan is generated.
        bug: the deliberate bug to enable in the system, or None; see `splitbrain bugs`.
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
        settle_s: the longest time that an acknowledged operation may need to take effect. The final reads wait for it;
            see docs/applications.md.
        fault_length_s: the length of each fault; None for random lengths.
        spared: the roles and nodes that are never the target of a random fault.
        liveness: whether a healed majority must make progress after the workload ends; see docs/sweeps.md.
        liveness_bound_s: the time limit for that progress, and the least bound of a stall.
        online: whether to check a register history while it is recorded, and stop at the first violation.
        stop_when_broken: whether to stop as soon as nodes violate a protocol invariant. Otherwise the run continues, to
            show the effect on clients.
        keep_going: whether a run of unmodified servers continues to its time limit after a violation.
        with_log: whether to store the system's committed log, and add a check that trusts it; see docs/algorithms.md.
        via: how clients find the leader: `nodes` (each is assigned to a node, and follows its redirects), `leader`
            (each stays with the node that responded last), `lb` (all use the load balancer), `own` (each uses only its
            assigned node) or `mixed` (some as in `own`, some as in `nodes`, and some leave an unresponsive node).
        shuffled_wakeups: at depth `fast`, whether a resumed node handles its queued timers, messages and requests in
            random order instead of in order of arrival.
        random_commands: at depth `fast`, whether additional clients send random commands from the system's whole API.
            The invariant monitor checks the responses against a model.
        disk_backend: the backend for disk faults on real time: `fuse`, `shim` (`LD_PRELOAD`), or `auto`, which uses
            FUSE if it is available.
        crash_model: `strict`, `ext4` or `ordered` (docs/disks.md). A stored plan without it has `ordered`.
        damaged_nodes: the total number of nodes hit by faults that destroy synced data; None for at most a minority.
        upgrade_to: a directory with the programs of another version, for the faults `upgrade` and `upgrade-downgrade`.
        date: on `virtual`, the wall clock at the start; None for 2023-11-14.
        node_cpus, node_memory_mb: the resource limits of each node, on `local` and `docker`; None for no limit.
        hosts: for the cluster `ssh`, one `[user@]host[:port][=address]` for each node; for `compose`, the service or
            container of each node; for `external`, its `host[:port]`.
        compose_file: the Compose file to start, or several to merge; on the cluster `compose`, None if the containers
            are already running.
        ssh_key: the private key file for the hosts; None to use the SSH agent and the default keys.
        ssh_known_hosts: a file of host keys, used in addition to the user's own.
        scenario: the settings of the user's async test, if the run executes one; see docs/simulator.md.
        payload_bytes: clients send a string of up to this size in place of each value; 0 for the small integers.
        covered_sites: the sites that failpoints take last, as a sweep encodes them; see docs/failpoints.md.
        cpu_model: on `virtual`, the CPU that nodes see.
        bare_majorities: whether each unmodified server must serve in a bare majority after the final reads.
        basic_checks: whether the sweep or nightly suite of a replicated system opens with them; see docs/sweeps.md.
        strict: whether the verdict is unknown if the checks ignore anything that was recorded.
        fields: what errors and results mean, as in `splitbrain check --field`: `absent=`, `mismatch=` or `assume=`.
        leaderless: whether the system has no leader, although its adapter has `leads`.
        stop_after_faults: whether the load ends once all faults are over and the system has served for a while.
        added_faults: kinds of fault to inject beside `faults` or their defaults. A sweep keeps all its kinds of run.
        pass_env: the variables of the shell that reach the adapter, its clients and its nodes, although they look like
            secrets; see docs/secrets.md.
        packed_faults: whether the faults that leave a majority follow each other closely. It needs the system's
            failover time.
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
    compose_file: str | tuple[str, ...] | None = None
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
    keep_going: bool = False
    crash_model: str = "strict"
    date: str | None = None
    settle_s: float | None = None
    fault_length_s: float | None = None
    spared: tuple[str, ...] = ()
    payload_bytes: int = 0
    covered_sites: str = ""
    cpu_model: str = "x86-64-v3"
    bare_majorities: bool = False
    basic_checks: bool = True
    strict: bool = False
    fields: tuple[str, ...] = ()
    leaderless: bool = False
    stop_after_faults: bool = False
    added_faults: tuple[str, ...] = ()
    pass_env: tuple[str, ...] = ()
    packed_faults: bool = False

    def replace(self, **changes: Any) -> Self:
        """Return a copy with these settings changed. They count as set explicitly, as do the original's keywords.

        `msgspec.structs.replace` forgets the keywords, so one that equals its default would be fitted to the system.
        """
        config = msgspec.structs.replace(self, **changes)
        names = {*self.__dict__.get("_keywords", ()), *changes}
        config.__dict__["_keywords"] = sorted(name for name in names if getattr(config, name) is not None)
        return config

    def __copy__(self) -> Self:
        return self.replace()

    def __replace__(self, **changes: Any) -> Self:
        return self.replace(**changes)

    def __reduce__(self) -> tuple[Any, ...]:
        """Keep the keywords through `pickle` and `copy.deepcopy`."""
        return _config_of, (msgspec.structs.asdict(self),), {"_keywords": self.__dict__.get("_keywords", ())}

    @property
    def is_scenario(self) -> bool:
        """Whether the run tests an asyncio program that starts its own nodes; false if a scenario drives a cluster."""
        return self.subject_kind is subject_kinds.SCENARIO

    @property
    def subject_kind(self) -> subject_kinds.SubjectKind:
        """The traits of the thing under test."""
        if self.scenario is None:
            return subject_kinds.WORKLOAD
        return subject_kinds.CLUSTER_TEST if self.scenario.on_cluster else subject_kinds.SCENARIO

    @property
    def loads_real_servers(self) -> bool:
        """Whether a workload runs on real servers, unlike in a simulation or in a user's test."""
        return self.subject_kind.has_workload and not self.cluster_kind.is_simulated

    @property
    def cluster_kind(self) -> ClusterKind:
        """The capabilities of the chosen cluster."""
        kind = cluster_kind(self.cluster)
        # Only the cluster `virtual` is traced: it runs real programs, and intercepts their system calls.
        if kind.is_traced and self.has_containers:
            return VIRTUAL_WITH_DEPLOYMENT if self.compose_file else VIRTUAL_WITH_IMAGE
        return kind

    @property
    def compose_files(self) -> tuple[Path, ...]:
        """The Compose files, in the order in which they are merged."""
        return tuple(Path(file).absolute() for file in as_tuple(self.compose_file))

    @property
    def has_containers(self) -> bool:
        """Whether the user gives the servers as an image or a Compose file."""
        return self.image is not None or bool(self.compose_file)

    @property
    def repeatability(self) -> Repeatability:
        """Whether a second run of a plan has the same history.

        `exact`: it always does. `checked`: it nearly always does, and a failed run is repeated to confirm that.
        `statistical`: the run uses real time, so only the probability of a failure is the same.
        """
        if conventions := parts.of_name(self.system, "conventions"):
            return cast("Repeatability", conventions.repeatability(self))
        kind = self.cluster_kind
        return "exact" if kind.is_deterministic else "checked" if kind.is_traced else "statistical"

    @property
    def repeats_itself(self) -> bool:
        """Whether `repeatability` is `exact`."""
        return self.repeatability == "exact"


def _config_of(values: dict[str, Any]) -> Config:
    return Config(**values)


def as_tuple(paths: str | Path | Sequence[str] | None) -> tuple[str, ...]:
    """Return the paths of a setting that has none, one or several."""
    if not paths:
        return ()
    return (str(paths),) if isinstance(paths, str | Path) else tuple(paths)


def subject_values(config: Config) -> dict[str, Any]:
    """Return the settings that the user's async test keeps apart from the others; none for a workload."""
    return {} if config.scenario is None else msgspec.structs.asdict(config.scenario)


def with_subject_values(config: Config, **values: Any) -> Config:
    """Return the configuration with some of its `subject_values` replaced, if it has any."""
    scenario = config.scenario and msgspec.structs.replace(config.scenario, **values)
    return msgspec.structs.replace(config, scenario=scenario)


def values_of(config: Config) -> dict[str, Any]:
    """Return the settings by the names of their rows, including the paths among the `subject_values`."""
    values = msgspec.structs.asdict(config)
    if scenario := values.pop("scenario"):
        values |= {"scenario": scenario.test, "fault_plan": scenario.fault_plan}
    return values


def with_values(config: Config, values: Mapping[str, Any]) -> Config:
    """Return the configuration with these settings replaced; the inverse of `values_of`."""
    merged = {**values_of(config), **values}
    test, fault_plan = merged.pop("scenario", None), merged.pop("fault_plan", None)
    return with_subject_values(msgspec.structs.replace(config, **merged), test=test, fault_plan=fault_plan)


def changed_settings(config: Config) -> dict[str, Any]:
    """Return the settings that differ from their defaults."""
    defaults = Config()
    return {
        name: value
        for name, value in msgspec.structs.asdict(config).items()
        if value != getattr(defaults, name)
    }


def explicit_settings(config: Config) -> tuple[str, ...]:
    """Return the settings that a program passed to `Config` by name, or that differ from their defaults.

    >>> explicit_settings(Config(time_limit_s=60))
    ('time_limit_s',)
    """
    return tuple(sorted({*config.__dict__.get("_keywords", ()), *changed_settings(config)}))
