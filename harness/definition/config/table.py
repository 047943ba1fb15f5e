"""The table of settings, from which come the flags, validation, the rerun command and docs/settings.md.

A new setting is a field of `Config` or `ScenarioConfig`, which gives its type and default, and a row (a `Setting`)
here. The clusters that take it are declared in `cluster_kinds`. A *scenario* is a user's async test that starts its own
nodes in the simulator.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, replace
from types import UnionType
from typing import Any, Literal, get_args, get_origin

import msgspec

from splitbrain.harness.definition.config.cluster_kinds import CLUSTER_KINDS
from splitbrain.harness.definition.config.model import Config, Depth, ScenarioConfig
from splitbrain.harness.seeds import MAX_SEED

OPERATIONS_MAX = 5_000_000  # in one run
FILE_NAME_BYTES_MAX = 255
LATE_MAX = 10  # the most events that --search may delay in one run
SCENARIO_S_MAX = 1_000_000  # the longest time limit of a scenario
SCENARIO_LIMITS_S = (1e-9, SCENARIO_S_MAX)
VIA = ("nodes", "leader", "lb", "mixed", "own")  # the choices of --via
DISK_BACKENDS = ("auto", "fuse", "shim")

_FIELDS = {field.name: field for owner in (ScenarioConfig, Config) for field in msgspec.structs.fields(owner)}
_UNITS = {"hz": "operations per second", "s": "seconds", "ms": "milliseconds", "mb": "megabytes"}


@dataclass(frozen=True, slots=True)
class Setting:
    """One setting of a run.

    Attributes:
        name: its name in `Config` and in TOML files, which ends with its unit.
        metavar: the name of the flag's argument in the help; None for a switch.
        limits: the lowest and the highest value.
        is_size: whether a run's memory grows with the value, which must then be positive.
        scope: whether it applies to a workload on a cluster, to a scenario, or to both.
        path: what the value names on disk (`harness.definition.config.paths`): a file, a directory of programs, or user
            code as FILE.py:NAME (`spec`). An `output` is written and not read, so it is relative to the current
            directory.
        owner: whether it describes the system, the machine or the test. When a failure that was saved as a regression
            test is run again, it keeps its own test settings, and takes the current system and machine settings.
    """

    name: str
    flag: str
    metavar: str | None = None
    _: KW_ONLY
    help: str
    limits: tuple[float, float] | None = None
    choices: tuple[str, ...] = ()
    is_size: bool = False
    scope: Literal["cluster", "scenario", "both"] = "cluster"
    path: Literal["file", "directory", "spec", "output"] | None = None
    owner: Literal["system", "machine", "test"] = "test"

    @property
    def type(self) -> Any:
        """The class of a value that is not None, such as `int` or `tuple`."""
        hint = _FIELDS[self.name].type
        hint = get_args(hint)[0] if isinstance(hint, UnionType) else hint  # `int | None` becomes `int`
        if self.choices or hint is ScenarioConfig:  # the user gives these as text
            return str
        return get_origin(hint) or hint  # `tuple[str, ...]` becomes `tuple`

    @property
    def is_one_or_many(self) -> bool:
        """Whether the value is a text, or a list of them if the flag is repeated."""
        return {str, tuple[str, ...]} <= set(get_args(_FIELDS[self.name].type))

    @property
    def default(self) -> Any:
        """The value that applies if no file, flag or adapter gives one."""
        return {} if self.type is dict else _FIELDS[self.name].default

    @property
    def unit(self) -> str:
        """The suffix of the name that is a unit, such as `ms`; empty if there is none."""
        suffix = self.name.rpartition("_")[2]
        return suffix if suffix in _UNITS else ""

    @property
    def label(self) -> str:
        """The name in an error message, such as `time limit`."""
        return self.name.removesuffix(f"_{self.unit}").replace("_", " ")

    @property
    def is_path(self) -> bool:
        """Whether the value names a file or a directory."""
        return self.path not in (None, "spec")

    @property
    def clusters(self) -> tuple[str, ...]:
        """The kinds of cluster that take the setting; empty if all do."""
        return tuple(name for name, kind in CLUSTER_KINDS.items() if self.name in kind.settings)

    @property
    def allowed(self) -> str:
        """The allowed values in words; empty if the type is the only restriction."""
        if self.limits is None:
            return f"one of {', '.join(self.choices)}" if self.choices else ""
        low, high = self.limits
        number = "a whole number" if self.type is int else "a number"
        unit = f" {_UNITS[self.unit]}" if self.unit else ""
        low_text = f"{low:.9f}".rstrip("0").rstrip(".")  # 0.000001 rather than 1e-06
        return f"{number} from {low_text} to {int(high)}{unit}"

    def allows(self, value: Any) -> bool:
        """Return whether a value of the right type is within the limits or among the choices."""
        if self.limits is not None and value is not None:
            return bool(self.limits[0] <= value <= self.limits[1])
        return not self.choices or value in self.choices

    def capped(self, value: Any) -> Any:
        """Return a derived value, lowered to the upper limit so that the rerun command is accepted."""
        return value if self.limits is None else min(value, self.limits[1])


#: The rows, under their headings in `--help`.
GROUPS: Mapping[str, tuple[Setting, ...]] = {
    "general": (
        Setting(
            "seed", "--seed", "N", limits=(0, MAX_SEED), scope="both",
            help="the seed of every random choice (default: a random seed, which is printed)",
        ),
        Setting(
            "store", "--store", "DIR", scope="both", path="output", owner="machine",
            help="the directory in which runs are stored",
        ),
    ),
    "system under test": (
        Setting(
            "system", "--system", "NAME", path="spec", owner="system",
            help="the system to test: a name from `splitbrain systems`, or your adapter as FILE.py:CLASS",
        ),
        Setting(
            "system_options", "--system-option", "NAME=VALUE", owner="system",
            help="set an option of the built-in Raft store (see docs/raft.md#options), or an attribute of your "
            "adapter; repeatable. Give a secret as NAME=env:VARIABLE (see docs/secrets.md)",
        ),
        Setting(
            "binaries", "--binaries", "DIR", path="directory", owner="system",
            help="take the system's programs from this directory (default: the PATH)",
        ),
        Setting(
            "upgrade_to", "--upgrade-to", "DIR", path="directory", owner="system",
            help="the directory with another version's programs, for --fault upgrade",
        ),
        Setting(
            "image", "--image", "NAME", path="file", owner="system",
            help="take the system's programs from this image, or from an archive of `docker save` such as db.tar",
        ),
        Setting(
            "scenario", "--scenario", "FILE.py:NAME", scope="both", path="spec", owner="system",
            help="run this scenario (a function that starts its own nodes) or @splitbrain.simulate test in the "
            "simulator, instead of a system; see docs/simulator.md",
        ),
    ),
    "cluster": (
        Setting(
            "cluster", "--cluster", "KIND", choices=tuple(CLUSTER_KINDS), owner="machine",
            help="where the nodes run; `sim` is the simulator",
        ),
        Setting(
            "nodes", "--nodes", "N", limits=(1, 99), is_size=True,
            help="number of nodes",
        ),
        Setting(
            "date", "--date", "DATE", owner="system",
            help="the date in UTC on which a virtual run starts, such as 2031-05-06 or `today` (default: 2023-11-14)",
        ),
        Setting(
            "cpu_model", "--cpu-model", "NAME", choices=("x86-64-v3", "x86-64-v4", "host"),
            help="the CPU that nodes see, if this machine can hide its own; see docs/virtual.md",
        ),
        Setting(
            "node_cpus", "--node-cpus", "N", limits=(0.01, 1024), owner="machine",
            help="CPU limit of each node",
        ),
        Setting(
            "node_memory_mb", "--node-memory", "MB", limits=(16, 1_048_576), owner="machine",
            help="memory limit of each node",
        ),
        Setting(
            "hosts", "--node", "[USER@]HOST[:PORT][=ADDRESS]", owner="machine",
            help="a node's host, or its Compose service or running container; repeatable. Add =ADDRESS if the other "
            "nodes reach the host at an address other than its ssh address. On external, HOST[:PORT] is where the node "
            "serves clients",
        ),
        Setting(
            "compose_file", "--file", "FILE", path="file", owner="system",
            help="the Compose file whose services are started for the run and removed afterwards; repeat it to merge "
            "files, as in Compose",
        ),
        Setting(
            "pass_env", "--pass-env", "NAME", owner="system",
            help="let the adapter, its clients and its nodes see this variable of your shell, which looks like a "
            "secret; repeatable",
        ),
        Setting(
            "ssh_key", "--ssh-key", "FILE", path="file", owner="machine",
            help="with --cluster ssh: the private key (default: those that ssh would offer)",
        ),
        Setting(
            "ssh_known_hosts", "--ssh-known-hosts", "FILE", path="file", owner="machine",
            help="with --cluster ssh: a file of host keys to trust in addition to ~/.ssh/known_hosts",
        ),
    ),
    "workload": (
        Setting(
            "workload", "--workload", "NAME", path="spec",
            help="the workload: a name from `splitbrain workloads`, or your own as FILE.py:CLASS",
        ),
        Setting(
            "workload_options", "--option", "NAME=VALUE",
            help="set an option of the workload; repeatable",
        ),
        Setting(
            "time_limit_s", "--time-limit", "TIME", limits=(0.001, 86_400), scope="both",
            help="duration of the load and the faults",
        ),
        Setting(
            "rate_hz", "--rate", "N", limits=(1e-06, 1_000_000.0), is_size=True,
            help="operations per second",
        ),
        Setting(
            "keys", "--keys", "N", limits=(1, 100_000), is_size=True,
            help="number of keys in use at a time",
        ),
        Setting(
            "key_skew", "--key-skew", "X", limits=(1, 1000),
            help="use each key X times as often as the next key; 1 is uniform",
        ),
        Setting(
            "ops_per_key", "--ops-per-key", "N", limits=(1, 1_000_000),
            help="number of operations on a key before a new key replaces it",
        ),
        Setting(
            "unique_values", "--unique-values",
            help="write each value only once",
        ),
        Setting(
            "payload_bytes", "--payload-bytes", "N", limits=(0, 16 << 20),
            help="send a string of up to N bytes in place of each value, and check that it comes back intact",
        ),
        Setting(
            "recovery_s", "--recovery", "TIME", limits=(0, 3600),
            help="pause between healing the cluster and the final reads",
        ),
        Setting(
            "settle_s", "--settle", "TIME", limits=(0, 3600),
            help="how long an acknowledged operation may take to have its effect; the final reads wait until the "
            "system has settled (default: the adapter's settle_s, or 30s for an application)",
        ),
    ),
    "clients": (
        Setting(
            "concurrency", "--concurrency", "N", limits=(1, 10_000), is_size=True,
            help="number of clients",
        ),
        Setting(
            "via", "--via", "ROUTE", choices=VIA,
            help="where each client sends its requests. `nodes`: to its assigned node, following redirects; `own`: "
            "to its assigned node, ignoring redirects; `leader`: to the node that last answered, normally the "
            "leader; `mixed`: a mix of these; `lb`: to the load balancer. See docs/clusters.md",
        ),
        Setting(
            "op_timeout_ms", "--op-timeout", "TIME", limits=(1, 3_600_000),
            help="an operation times out after this time, and its outcome is recorded as unknown (`info`)",
        ),
        Setting(
            "attempt_timeout_ms", "--attempt-timeout", "TIME", limits=(1, 3_600_000),
            help="a client tries another node after this time",
        ),
    ),
    "faults": (
        Setting(
            "faults", "--fault", "NAME", scope="both",
            help="the faults to inject: a name from `splitbrain faults`, or `none`; repeatable. They replace the "
            "default faults, and those that a sweep would choose. To combine or aim them, see docs/faults.md",
        ),
        Setting(
            "added_faults", "--add-fault", "NAME",
            help="inject this fault beside the default ones; repeatable",
        ),
        Setting(
            "fault_interval_s", "--fault-interval", "TIME", limits=(0.001, 86_400),
            help="mean time between two faults of one kind",
        ),
        Setting(
            "fault_intensity", "--fault-intensity", "X", limits=(0.001, 1000),
            help="multiplies the fault rate: 2 makes faults twice as frequent",
        ),
        Setting(
            "packed_faults", "--packed-faults",
            help="let the faults that leave a majority follow each other closely, each for about one failover "
            "(default: in two of three seeds with random faults on real time)",
        ),
        Setting(
            "fault_length_s", "--fault-length", "TIME", limits=(0.001, 86_400),
            help="how long each fault lasts (default: drawn to fit the system; for an application, up to 34s)",
        ),
        Setting(
            "spared", "--spare", "ROLE",
            help="never aim a fault at this role or node; repeatable",
        ),
        Setting(
            "failover_s", "--failover", "TIME", limits=(0, 3600),
            help="the time that the system needs to replace a failed leader, used to choose how long faults last; 0 "
            "means no failover (default: from the adapter, or measured)",
        ),
        Setting(
            "leaderless", "--leaderless",
            help="test the system as one without a leader. Sweeps set this if the adapter's `leads` is true on "
            "every node of a new cluster",
        ),
        Setting(
            "restart_s", "--restart", "TIME", limits=(0, 3600),
            help="how long the system takes to serve clients after a restart of all nodes (default: from the "
            "adapter, or measured)",
        ),
        Setting(
            "fault_plan", "--fault-plan", "FILE", scope="both", path="file",
            help="inject the faults of this file instead of random ones; see docs/fault-plans.md",
        ),
        Setting(
            "require_effect", "--require-effect", scope="both",
            help="require every kind of fault to take effect in every run; otherwise the verdict is unknown. By "
            "default, each kind named with --fault must take effect in at least one run. --no-require-effect "
            "turns off this check and the failover check",
        ),
        Setting(
            "require_failover", "--require-failover",
            help="in every run where faults hit the leader, another node must take over. If none does, the verdict "
            "is unknown. By default, one failover in a whole sweep is enough",
        ),
        Setting(
            "damaged_nodes", "--damaged-nodes", "N", limits=(1, 99),
            help="how many nodes in total may be hit by faults that destroy synced data, such as bit-flip (default: "
            "at most a minority)",
        ),
        Setting(
            "disk_backend", "--disk-backend", "NAME", choices=DISK_BACKENDS, owner="machine",
            help="how disk faults are injected: through a FUSE file system or an LD_PRELOAD shim; `auto` uses FUSE "
            "if it works",
        ),
        Setting(
            "crash_model", "--crash-model", "NAME", choices=("strict", "ext4", "ordered"), scope="both",
            help="what FUSE disks, virtual disks and simulated files may lose: `strict` reorders unsynced writes, "
            "drops them after a failed fsync, and syncs each directory separately; `ext4` is milder, and "
            "`ordered` mildest; see docs/disks.md",
        ),
    ),
    "checks": (
        Setting(
            "checkers", "--checker", "NAME", path="spec",
            help="also run this checker: a name that `splitbrain check --checker` accepts, or your own as "
            "FILE.py:CLASS; repeatable",
        ),
        Setting(
            "strict", "--strict", scope="both",
            help="the verdict is unknown if a result goes unchecked, or a client meets an error such as TypeError",
        ),
        Setting(
            "fields", "--field", "ROLE=TEXT", scope="both",
            help=(
                "declare what an error or a result means, as for `check`: absent=, mismatch= or assume=; repeatable. "
                "--assume NAME is short for --field assume=NAME"
            ),
        ),
        Setting(
            "liveness", "--liveness",
            help="check liveness at the end of the run: heal a majority of the nodes, leave the others faulty, and "
            "require the cluster to serve requests",
        ),
        Setting(
            "liveness_bound_s", "--liveness-bound", "TIME", limits=(0.001, 3600),
            help="the time within which a healthy majority must serve; a slow system gets more",
        ),
        Setting(
            "bare_majorities", "--bare-majorities",
            help="after the final reads, check that each node has recovered: cut off enough others that a write "
            "needs it",
        ),
        Setting(
            "basic_checks", "--basic-checks",
            help="open a sweep or nightly suite of replicated servers with short checks of textbook situations "
            "(default: the checks that fit the chosen faults)",
        ),
        Setting(
            "keep_going", "--keep-going",
            help="on unmodified servers, continue to the time limit after a violation (default: stop soon after it)",
        ),
        Setting(
            "online", "--online",
            help="check the history during the run, and stop at the first violation; needs a register workload with "
            "--unique-values and --option cas=false",
        ),
    ),
    "set by sweeps": (
        Setting(
            "covered_sites", "--covered-sites", "CODE",
            help="the system calls at which earlier seeds injected faults; needed to rerun a seed of a sweep",
        ),
        Setting(
            "stop_after_faults", "--stop-after-faults",
            help="end the load before its time limit, once all faults are over and the system has served for a while",
        ),
    ),
    "built-in Raft store only": (
        Setting(
            "bug", "--bug", "NAME", owner="system",
            help="enable a seeded (deliberate) bug of the built-in Raft store; see `splitbrain bugs`",
        ),
        Setting(
            "depth", "--depth", "DEPTH", choices=get_args(Depth),
            help="`fast` simulates only messages; `whole` also simulates sockets, HTTP and files",
        ),
        Setting(
            "session_ttl_ms", "--session-ttl", "TIME", limits=(0, 3_600_000),
            help="a client session expires after this time without a write; 0 disables expiry",
        ),
        Setting(
            "with_log", "--with-log",
            help="store the built-in Raft store's committed log, and add a stricter linearizability check that uses "
            "the log to tell which operations took effect",
        ),
        Setting(
            "stop_when_broken", "--stop-when-broken",
            help="stop when nodes violate a protocol invariant (default: continue, to see whether clients notice)",
        ),
        Setting(
            "shuffled_wakeups", "--shuffled-wakeups",
            help="with --cluster sim: a node that resumes from a pause handles its pending events in random order",
        ),
        Setting(
            "random_commands", "--random-commands",
            help="with --cluster sim: add clients that send random commands from the Raft store's whole API, and "
            "check the replies against a model",
        ),
    ),
    "scenarios": (
        Setting(
            "arg", "--arg", "TEXT", scope="scenario",
            help="a value that the scenario can read as sim.arg",
        ),
        Setting(
            "search", "--search", "N", limits=(0, LATE_MAX), scope="scenario",
            help="search one seed for race conditions: rerun it many times, each time delaying a different set of at "
            "most N events (timers or network reads)",
        ),
        Setting(
            "search_time_s", "--search-time", "TIME", limits=SCENARIO_LIMITS_S, scope="scenario",
            help="CPU time limit for --search; if it runs out, the verdict is unknown",
        ),
        Setting(
            "late", "--late", "N,N", scope="scenario",
            help="reproduce a failure that --search found, by delaying the events with these numbers (--search "
            "prints them)",
        ),
    ),
}  # fmt: skip
SETTINGS: Mapping[str, Setting] = {row.name: row for rows in GROUPS.values() for row in rows}
#: The settings with which any command starts a cluster, apart from the choice of the system and its seeded bug.
DEPLOYMENT_SETTINGS = tuple(
    name
    for name, row in SETTINGS.items()
    if row.owner != "test" and row.scope == "cluster" and name not in ("system", "bug")
)
#: The rows as they apply to a scenario, whose virtual time may be much longer than a run on a cluster.
SCENARIO_SETTINGS: Mapping[str, Setting] = {
    **{name: row for name, row in SETTINGS.items() if row.scope != "cluster"},
    "time_limit_s": replace(
        SETTINGS["time_limit_s"],
        limits=SCENARIO_LIMITS_S,
        help="how long to inject faults, in virtual time (default: derived from how long the test takes)",
    ),
}
