"""The interfaces of a system under test: a `Driver`, its `Service` or `SimDriver` for nodes, and its `Client`.

A `Driver` is the harness's view of one system. Its `Service` runs a node as a real process, and its `SimDriver` runs
one in the simulator, either at *message level* or as the *full stack*: the real program on simulated sockets and
files. An *adapter* is a subclass of `System` that describes an external database; its clients run in a separate
*clients' process*. A *contract* is a table that translates each operation of a workload into requests of one system.

The outcome rule, on which every verdict depends
    ``ok``    the system confirmed the operation
    ``fail``  it certainly did not happen and never will: the system rejected it before doing anything, or reported
              that its condition did not hold
    ``info``  everything else: timeouts, broken connections, "leader changed", any unknown error

    Within one operation, a client may always retry after a definite rejection. After an unknown outcome it may retry
    only if the system makes retries idempotent (client sessions). When time runs out, the operation is ``info`` if any
    attempt had an unknown outcome, and ``fail`` if every attempt was rejected.
"""

from __future__ import annotations

import json
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol, runtime_checkable

import msgspec

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.obstacles import Obstacle, lack
from splitbrain.harness.definition.config.system_profiles import DATABASE
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.drivers.transport import Transport
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.seeds import HasRandom
from splitbrain.nemesis.abilities import OF_ADAPTERS
from splitbrain.nemesis.linux.programs import SECRETS_VARIABLE
from splitbrain.nemesis.target import CrashPoint, Members, MemberTraits

if TYPE_CHECKING:  # a run on real nodes does not load the simulator
    from splitbrain.harness.definition.drivers.contract import System
    from splitbrain.harness.definition.drivers.custom_faults import FaultMethod
    from splitbrain.harness.sim.disk import SimFiles
    from splitbrain.harness.sim.messages.host import Process, SimHost


class Outcome(msgspec.Struct, frozen=True):
    """How an operation ended, by the outcome rule.

    Attributes:
        type: ok, fail or info.
        value: the value to record if it differs from the invocation's, such as the result of a read. For an ``info``,
            what was attempted, such as the element that an indeterminate dequeue may have taken.
        error: why it is not ok, as a short token.
        node: the node that responded last, if any did.
        revision: the revision that it wrote or read, if the system has revisions.
        refusals: the error of each node that refused it.
        is_only_accepted: the response was HTTP's 202 Accepted, so the outcome holds only if the server was done.
    """

    type: Literal["ok", "fail", "info"]
    value: Any = None
    error: str | None = None
    node: str | None = None
    revision: int | None = None
    refusals: dict[str, str] | None = None
    is_only_accepted: bool = False


class Client(Protocol):
    """The connection of one client process to the system; used for one operation at a time."""

    async def invoke(self, f: str, key: Any, value: Any) -> Outcome:
        """Perform an operation and return its outcome. A failure of the system is an outcome, never an exception."""

    async def close(self) -> None:
        """Close the connection; late responses are discarded."""


class ClientOptions(msgspec.Struct, frozen=True):
    """The timeouts, routing and workload of a client.

    Attributes:
        op_timeout_ms: the timeout of a whole operation.
        attempt_timeout_ms: the timeout of one attempt, after which it is retried on another node if that is safe.
        backoff_ms: the pause before a retry while no leader is known.
        session_ttl_ms: open a client session, if the system has them, that expires after so long without a write;
            0 for none.
        follows_leader: try the node that responded last first, rather than the client's home node.
        keeps_home: use only the home node, even if it redirects.
        workload: the name of the contract that translates operations into requests.
        settings: the workload's options.
        payload_bytes: see `Config.payload_bytes`.
    """

    op_timeout_ms: int = 1000
    attempt_timeout_ms: int = 350
    backoff_ms: int = 25
    session_ttl_ms: int = 0
    follows_leader: bool = False
    keeps_home: bool = False
    workload: str = "register"
    settings: dict[str, Any] = {}
    payload_bytes: int = 0


@runtime_checkable
class LoggedClient(Protocol):
    """A client that knows which of its requests need an entry in the system's log.

    Attributes:
        logged: the logged requests of its last operation, each as the client's name and the request's number.
    """

    logged: list[tuple[str, int]]


#: For each (client name, request number): the index of its first log entry, and its commit time in ns of the run.
CommittedRequests = Mapping[tuple[str, int], tuple[int, int]]


class LoggedEntry(NamedTuple):
    """A committed entry of a log: its index, its term, and the client and number of its request, if it has one."""

    place: int  # the index; a tuple already has a method of that name
    term: int
    request: tuple[str, int] | None


class LogPart(NamedTuple):
    """Consecutive committed entries that follow the index `after`, and the commit index of the node that sent them."""

    after: int
    commit_index: int
    entries: Sequence[LoggedEntry]


#: A digest of a node's data, or one for each of its parts, such as keys.
Digest = str | Mapping[str, str]
#: A node's digest at each position of the system's history, such as "entry 7"; the current position comes first.
Digests = Mapping[str, Digest]


class Call(NamedTuple):
    """An HTTP request."""

    method: str
    path: str
    body: bytes


@runtime_checkable
class HttpCodec(Protocol):
    """The part of a `Service` whose clients run in the harness, and speak HTTP."""

    def encode(self, request: Any) -> Call:
        """Encode a client's request."""

    def decode(self, status: int, body: bytes) -> Any:
        """Decode a response. This never raises: a malformed response is an unknown outcome."""


class Service(ABC):
    """How a node of a system runs as a process of its own. The defaults are those of a system without the feature.

    Attributes:
        access: how the harness reaches a node: by `http`, or through an `adapter` in the clients' process.
        client_port: where every node listens to clients.
        status_path, digest_path: what to GET for a node's view of itself, and for digests of its data.
        leader_path: what a load balancer GETs; only the leader responds with 200.
        refusal: the body of a response that means: rejected before anything was done.
        logs_events: whether `event` understands the nodes' logs. If not, the nodes are polled.
        has_unique_terms: whether two leaders of one term are a violation.
        declares_terms, declares_majority: the adapter itself sets `has_unique_terms`; and `serves_with_majority`.
        promises_majority: the adapter itself sets `serves_with_majority = True`, so any majority must serve.
        tells_digests, reports_version: whether a node reports digests of its data, and whether it reports its version.
        membership: the requests that change the membership.
        member_traits: for an adapter, how it changes the membership instead.
        faults: the faults that the system defines, by name.
        log_patterns: regular expressions for panics and failed assertions.
        snapshot_patterns, snapshot_end_patterns: as in `System`.
        assertions_file: the file to which an Antithesis SDK in the node writes, if the adapter sets that path.
        clock_exit_message: what a node logs when it exits because clocks disagree.
        ready_timeout_s, status_timeout_s: the time limits for a new cluster, and for a node to report its status.
        roles: of the nodes, in their order.
        client_roles, supervised_roles, holds_no_data: as in `System`.
        profile: the system's profile if it `declares_profile`, or if its nodes have several roles.
        has_leader: whether a node can report that it leads.
        has_operator_step: whether the adapter defines `recover_from_total_outage`.
        keep: the files of a node's directory that are stored with the run; None leaves the directory as it is.
        remove_if_empty, volatile_files: as in `System`.
        is_bundled: whether the server is part of splitbrain, so that nothing else must be installed or examined.
        bypasses_libc: whether its programs make system calls without the C library.
        programs: the files of this machine that nodes run.
        install: the shell command that installs the system into an image.
        user: the user to run as, for programs that refuse to run as root.
        binaries, image: the directory or the image from which the user takes the programs, if any.
    """

    name: str
    access: Literal["http", "adapter"]
    client_port: int
    status_path = digest_path = leader_path = ""
    refusal = b""
    logs_events = tells_digests = reports_version = is_bundled = bypasses_libc = False
    has_unique_terms = True
    declares_terms = True
    declares_majority = promises_majority = False
    membership: MemberService | None = None
    member_traits: MemberTraits | None = None
    faults: Mapping[str, FaultMethod] = {}
    log_patterns: tuple[str, ...] = ()
    snapshot_patterns: tuple[str, ...] = ()
    snapshot_end_patterns: tuple[str, ...] = ()
    clock_exit_message = assertions_file = ""
    ready_timeout_s, status_timeout_s = 30.0, 0.25
    roles: tuple[str, ...] = ()
    profile = DATABASE.because("it elects a leader")
    declares_profile = False
    client_roles: tuple[str, ...] = ()
    secrets: Mapping[str, Any] = MappingProxyType({})  # the secret options, by name
    holds_no_data: tuple[str, ...] = ()
    supervised_roles: tuple[str, ...] = ()
    has_leader = True
    has_operator_step = False
    keep: tuple[str, ...] | None = None
    remove_if_empty: tuple[str, ...] = ()
    volatile_files: tuple[str, ...] = ()
    programs: tuple[Path, ...] = ()
    install = user = ""
    binaries: str | None = None
    image: str | None = None

    @abstractmethod
    def argv(
        self, python: str, node: str, addresses: Mapping[str, str], data: Path, bug: str | None, *,
        first_path: str | None = None, is_wiped: bool = False,
    ) -> list[str]:  # fmt: skip
        """Return the command line of a node, where `addresses` names all nodes and `data` is its directory.

        Programs are looked for in `first_path` before anywhere else. A node that `is_wiped` has lost its files once.
        """

    @abstractmethod
    def leader_term(self, status: Any) -> int | None:
        """Return the term that the node with this status claims to lead.

        The result is True for a leader that reports no term, and None for a follower.
        """

    def founding_calls(self, statuses: Mapping[str, Any]) -> dict[str, Call]:
        """Return the request that each node still needs before a new cluster can elect a leader, given its status."""
        del statuses
        return {}

    def event(self, line: str) -> tuple[int, str, dict[str, Any]] | None:
        """Parse a line of a node's log into its monotonic clock in nanoseconds, the event, and its fields."""
        del line
        return None

    def digests(self, body: bytes) -> Digests:
        """Parse the response to `digest_path`, or raise `ValueError`."""
        raise NotImplementedError

    def secret_variables(self) -> dict[str, str]:
        """Return the environment variables that give a node its `secrets`, which `argv` only names."""
        return {SECRETS_VARIABLE: json.dumps(self.secrets)} if self.secrets else {}

    def serving_argv(self) -> list[str]:
        """Return the command line of the clients' process, if the access is through an adapter."""
        raise NotImplementedError

    def client_files(self) -> list[Path]:
        """Return the files that clients need besides Python modules; raise `ConfigError` if one is missing."""
        return []

    def program_digests(self) -> str:
        """Return a stand-in for the version of a system that reports none."""
        return ""


class MemberService(Protocol):
    """A system whose membership can be changed over HTTP."""

    def members(self, status: Any) -> Members:
        """Return the members according to this status of a node."""

    def change_members(self, voters: Sequence[str], learners: Sequence[str]) -> Call:
        """Return the request that makes a leader begin a membership change; it responds with 2xx if it does."""

    def transfer(self, node: str) -> Call:
        """Return the request that makes a leader hand over to this node; it responds with 2xx if it begins to."""


class Watch(Protocol):
    """The invariant monitor of a simulated cluster, which checks the internal state of the nodes.

    Attributes:
        violations: the first violation, if there was one.
        violated_us: when it was detected, on the simulator's clock.
        on_violated: called at that moment.
        opened_us: when the run began on that clock, or 0 before that; times in messages count from there.
        is_disabled: if set before the nodes start, nothing is checked, which makes the run faster.
    """

    violations: list[InvariantViolation]
    violated_us: int | None
    on_violated: Callable[[], None] | None
    opened_us: int
    is_disabled: bool

    def finish(self) -> None:
        """Check the final state of the nodes, after the run."""

    def committed(self, leader: Any) -> CommittedRequests | str:
        """Return the requests that this leader has committed, with times in microseconds.

        If they cannot be known, return a string with the reason instead.
        """


class Machine(Protocol):
    """A host of a full-stack simulation, as a node's program sees it.

    Attributes:
        name: the node's name.
        files: its disk.
        joins: it starts with an empty disk, as a new member.
    """

    name: str
    files: SimFiles
    joins: bool

    @property
    def is_disk_damaged(self) -> bool:
        """Whether a fault may have changed or removed data that was synced."""

    def observe(self, event: str, **fields: Any) -> None:
        """Receive an event of the program."""

    def reached(self, point: CrashPoint) -> None:
        """Report a crash point; if it is armed, this raises `harness.sim.kernel.failures.Crashed`."""


class WholeProgram(Protocol):
    """One incarnation of a node's real program, in a full-stack simulation."""

    async def run(self) -> None:
        """Serve until killed. A `DiskError` is blamed on the disk, and any other exception on the program."""

    def leader_term(self) -> int | None:
        """Return the term in which this node claims to lead, or None."""


class Driver(ABC):
    """A system under test: its clients, how its nodes run, and its capabilities.

    The defaults are those of a system without the feature. No code outside this package tests a driver's class.

    Attributes:
        service: how a node runs as a real process.
        simulation: how a node runs inside the simulator.
        command: the command line of a node that is a program of its own, on the simulated network.
        adapter: the user's description of the system, which can be verified, and whose recovery times are measured.
        random_commands: sends commands that are checked against a model.
        bugs: the seeded bugs, by name: deliberate defects that `--bug` switches on, to test the harness itself.
        contracts: the workloads that its clients can serve, by name.
        tunables: its options, each with the values from which a randomized search chooses.
        features: the optional settings that it supports: `via` a load balancer, `with_log`, `bug`, `session_ttl_ms`.
        unsupported: the names of `nemesis.abilities` that it lacks, each with the reason.
        inapplicable_faults: the kinds of fault that cannot affect it, each with the reason.
        workload_defaults: options for each workload.
        node_count: the number of nodes that it must have; 0 for any.
        payload_bytes_max: the most payload data under one key; 0 if the system takes no payloads.
        option_values, survives, persists_data, serves_with_majority: as in `System`; sweeps on real servers use them.
        is_eventually_consistent, sweep_workloads, reuses_versions: as in `System`.
        atomic_scans: likewise; None if the adapter has neither promised nor denied it.
        has_known_errors: whether its client is ours, so that no error stands for an absent key or a mismatch.
        election_s: without an adapter, its longest election timeout; None unless any healthy majority must serve.
        why_no_election_s: the reason for None, in words that follow "because".
        pages_scans: whether the workload's option `paged_scans` applies to it, and then waives `atomic_scans`.
        survives_total_outage: whether the cluster returns after all nodes were down, if need be by the adapter's step.
    """

    name: str
    service: Service | None = None
    simulation: SimDriver | None = None
    command: Sequence[str] = ()
    adapter: System | None = None
    random_commands: RandomCommandDriver | None = None
    bugs: Mapping[str, Any] = {}
    contracts: Mapping[str, Any] = {}
    tunables: Mapping[str, Sequence[Any]] = {}
    features: tuple[str, ...] = ()
    # By default, the faults that need an adapter: upgrades and user-defined faults.
    unsupported: Mapping[str, str] = dict.fromkeys(
        OF_ADAPTERS, "it needs a system with an adapter; remove the fault, or give --system"
    )
    inapplicable_faults: Mapping[str, str] = {}
    workload_defaults: Mapping[str, Mapping[str, Any]] = {}
    node_count = 0
    payload_bytes_max = 0
    option_values: Mapping[str, Sequence[Any]] = {}
    survives: Sequence[str] = ()
    persists_data = serves_with_majority = survives_total_outage = True
    is_eventually_consistent = reuses_versions = pages_scans = False
    atomic_scans: bool | None = False
    has_known_errors = True
    sweep_workloads: Sequence[str] = ()
    election_s: float | None = None
    why_no_election_s = "the system holds no elections"

    @abstractmethod
    def client(
        self, transport: Transport, nodes: tuple[str, ...], home: str, client_id: str, options: ClientOptions
    ) -> Client:
        """Create a client that prefers the node `home`."""

    def with_options(self, options: Mapping[str, Any]) -> Driver:
        """Return a driver with these values of its `tunables`, or raise `ValueError` for a bad one."""
        raise NotImplementedError

    def from_source(self, binaries: str | None, image: str | None) -> Driver:
        """Return a driver that takes the system's programs from this directory or image."""
        del image
        name = "binaries" if binaries is not None else "image"
        raise ConfigError(f"the system {self.name} is part of splitbrain; remove --{name}", setting=name)

    def has_real_timers(self, config: Config) -> bool:
        """Return whether its nodes wait for real timers, although their cluster is simulated."""
        del config
        return False

    def numbers(self, contract: str) -> Literal["store", "key"] | None:
        """Return which revision number the reads of this contract report.

        "store" is the revision of the whole store, and "key" that of the key's last change. None means neither.
        """
        del contract
        return None

    def obstacle_to_operation(self, workload: str, f: str) -> Obstacle | None:
        """Return why sweeps must not add this optional operation to a workload."""
        return None if f in self.contracts.get(workload, ()) else lack(f"the system has no {f}")

    def obstacle_to(self, name: str) -> Obstacle | None:
        """Return why the system lacks one of `drivers.capabilities`, which its attributes show to be off."""
        return lack(f"only an adapter can declare {name}")

    def why_no(self, name: str) -> str:
        """Return `obstacle_to` as text."""
        return str(self.obstacle_to(name) or "")

    def why_not(self, workload: str, operations: Iterable[str]) -> str:
        """Return why the system cannot serve a workload with these operations; "" if no reason is known."""
        del workload, operations
        return ""

    def commands(self, nodes: Sequence[str]) -> list[str]:
        """Return the names of the programs that must be installed for its nodes."""
        del nodes
        return []

    def installed_programs(self, nodes: Sequence[str]) -> list[Path]:
        """Return the files of `commands` on this machine, or raise `SetupError` if one is missing."""
        del nodes
        return []

    def started_programs(self, nodes: Sequence[str]) -> list[Path]:
        """Return the executables of this machine that nodes are known to run."""
        return self.installed_programs(nodes)

    def code_files(self, nodes: Sequence[str]) -> list[Path]:
        """Return the files of this machine that nodes and clients are known to run, apart from splitbrain."""
        return [*self.installed_programs(nodes), *self.client_code_files()]

    def client_code_files(self) -> list[Path]:
        """Return the files of this machine that the clients are known to run."""
        return []


class RandomCommandDriver(Protocol):
    """A driver that can send random commands and check the replies against a model (`Config.random_commands`)."""

    def check_replies(self, watch: Any) -> None:
        """Make the invariant monitor check replies; to be called before the nodes start."""

    def send_random_commands(
        self, name: str, transport: Transport, nodes: Sequence[str], rng: HasRandom, duration_s: float
    ) -> Coroutine[Any, Any, None]:
        """Act as one client for so long."""


class SimDriver(Protocol):
    """The part of a driver that runs nodes in the simulator."""

    name: str
    service: Service
    random_commands: RandomCommandDriver | None

    def watch(self, now_us: Callable[[], int]) -> Watch:
        """Create the invariant monitor for one simulated cluster."""

    def sim_process(self, host: SimHost, nodes: tuple[str, ...], bug: str | None, watch: Any) -> Process:
        """Create a node for message-level simulation."""

    def whole_program(
        self, machine: Machine, addresses: Mapping[str, str], bug: str | None, watch: Any
    ) -> WholeProgram:
        """Create a node's real program for full-stack simulation; `addresses` names all nodes."""
