"""The adapter API: one subclass of `System` defines how a database's nodes start and how its clients work.

    import etcd_driver, splitbrain

    class Etcd(splitbrain.System):
        port = 2379

        def start(self, node):                      # the command line of a node
            return ["etcd", f"--name={node.name}", ...]

        def leads(self, node):                      # does it lead? raises while it is not ready
            return etcd_driver.connect(node.address).status().is_leader

        def connect(self, node, timeout_s):         # a client, with any library
            return etcd_driver.connect(node.address, timeout=timeout_s)

        def read(self, db, key): ...                # the operations; `db` is what `connect` returned
        def write(self, db, key, value): ...
        def cas(self, db, key, old, new): ...
        def delete(self, db, key): ...              # optional; its result is ignored
        def scan(self, db, prefix): ...             # optional; returns {key: value}

    splitbrain run --system FILE.py:Etcd --cluster local

The way in which an operation's method ends determines the outcome in the history:

    it returns                                     ok      it took effect; a read returns the value
    it returns False, and is not a read            fail    its condition did not hold, so it had no effect
    it raises `Refused`, or one of `refusals`      fail    rejected without any effect; the next node is tried
    it raises `Aborted`, or one of `aborts`        fail    rolled back; the client stays on its connection
    `connect` raises                               fail    nothing was sent; the next node is tried
    it raises anything else, or times out          info    indeterminate; for an operation that only reads, fail

A programming error in the adapter, such as an `AttributeError`, is never held against the server (`adapter_errors`).

Rules for an adapter
    1. A timeout or a broken connection is never a refusal: the operation may have happened, or may still happen.
    2. Turn off the driver's own retries: a second attempt may see the effect of the first.
    3. `connect` returns a new connection each time. After an unknown outcome it is closed and another one is made.
    4. A cas from None succeeds where the key is absent, and only there. A read of an absent key returns None.
    5. Request linearizable reads: a read that a lagging node may serve is stale by design.

`splitbrain verify FILE.py:CLASS` tests each rule against the real system.

`files`, `prepare` and `start` are called in splitbrain's own process, and only describe a node. All other methods run
in a second process in the nodes' network (`harness.definition.drivers.serving`). There each client has its own thread,
or, if the operations are coroutines, all share one event loop. That process has one instance of the class for the whole
run, so clients see what the one-time setup method `form` stores on `self`.

The end of this module has `OPERATIONS`, the table that maps each workload's operations to an adapter's methods.
"""

from __future__ import annotations

import math
import re
import time
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from pathlib import Path
from typing import Any, ClassVar, NamedTuple, TypeVar

from splitbrain.harness.definition.drivers.node_commands import CommandChannel, CommandFailed
from splitbrain.harness.definition.drivers.node_roles import roles_of

PANICS = (
    r"^panic: ",
    r"^fatal error: ",
    r"thread '.*' .*panicked at ",
    r"Assertion [`'].*' failed",
    r"ERROR: \w+Sanitizer",
    r"java\.lang\.AssertionError",
    r"^AssertionError\b",
)
"""How the runtimes of Go, Rust, C, Java and Python report a panic or a failed assertion."""
SNAPSHOT_INSTALLS = (
    (
        r"(?im)^(?!.*\b(fail|error|unable|cannot|could not|reject|ignor))"
        r".*(install|restor|receiv|applying|getting).{0,24}snapshot"
    ),
)
"""How a follower commonly reports that it installs a snapshot, in a line that reports no failure."""
SNAPSHOT_ENDS = (
    r"(?i)\b(install(s|ed|ing)?|restor\w*|received|appl\w+|copied|load\w*)\b.{0,32}snapshot",
    r"(?i)snapshot.{0,32}\b(installed|restored|received|applied|loaded)\b",
)
"""How a follower commonly reports that a snapshot has arrived. One that it installs has arrived too."""


class Refused(Exception):
    """An exception for an operation that was rejected before it had any effect, and can never take effect."""


class Aborted(Exception):
    """An exception for an operation that was rolled back, and can never take effect. The node keeps serving."""


class Effects:
    """The observations of the base classes' connections in one attempt at an operation.

    Attributes:
        has_written: a request may have changed data, so the refusal of a later one says nothing about the operation.
        is_only_accepted: a request got the HTTP status 202, and the adapter has not asked for its outcome since.
    """

    has_written = is_only_accepted = False


class ClientContext:
    """The context of one logical client (a "process" in Jepsen's sense), whichever connection it uses.

    Attributes:
        state: for the adapter's own use, such as the position in a log.
        deadline_s: when the current operation times out, by `time.monotonic`.
        is_refusal: the method of that name of the client's adapter.
    """

    def __init__(self) -> None:
        self.is_refusal: Callable[[BaseException], bool] = lambda _error: False
        self.state: dict[str, Any] = {}
        self.deadline_s = math.inf
        self.effects = Effects()


#: The client whose operation is running in this thread or task.
current_client: ContextVar[ClientContext] = ContextVar("current_client")


def _client() -> ClientContext:
    """Return the client of the current operation. Outside a run, each thread counts as one client."""
    client = current_client.get(None)
    if client is None:
        current_client.set(client := ClientContext())
    return client


def client_state() -> dict[str, Any]:
    """Return a dictionary that is private to the client of the current operation and survives reconnections."""
    return _client().state


def operation_effects() -> Effects:
    """Return the effects of the current operation."""
    return _client().effects


def is_declared_refusal(error: BaseException) -> bool:
    """Return whether the adapter of the current operation counts an error as a refusal."""
    return _client().is_refusal(error)


def time_left_s() -> float:
    """Return the time until the current operation times out; after that, its result is not recorded."""
    return _client().deadline_s - time.monotonic()


def filled(pattern: str, **fields: object) -> str:
    """Replace each `{field}` in a pattern. Unlike `str.format`, this leaves other braces alone, such as those of JSON.

    >>> filled('{"k": "{key}"}', key="a")
    '{"k": "a"}'
    """
    return re.sub(r"\{(\w+)\}", lambda match: str(fields.get(match[1], match[0])), pattern)


class Node(NamedTuple):
    """A node of the cluster.

    Attributes:
        name: n1, n2, ...
        address: the IP address at which other nodes and clients reach it.
        data: the data directory, which is also the working directory of its programs. It survives kills.
            It is empty in the methods that run beside the clients, such as `connect` and `leads`.
        nodes: the addresses of all nodes by name, including this one.
        python: the Python interpreter on the node, for systems written in Python.
    """

    name: str
    address: str
    data: str
    nodes: Mapping[str, str]
    python: str = "python3"

    @property
    def number(self) -> int:
        """The position of the node in the cluster, counting from 1."""
        return list(self.nodes).index(self.name) + 1

    @property
    def first(self) -> str:
        """The address of the first node, for systems in which one node bootstraps the cluster and the others join."""
        return next(iter(self.nodes.values()))

    def peers(self, pattern: str = "{address}", separator: str = ",", *, with_self: bool = True) -> str:
        """Return a list of the nodes for a command line. The pattern may contain `{name}`, `{address}` and `{number}`.

        >>> Node("n1", "10.0.0.1", "/data", {"n1": "10.0.0.1", "n2": "10.0.0.2"}).peers("{name}={address}:2380")
        'n1=10.0.0.1:2380,n2=10.0.0.2:2380'
        """
        return separator.join(
            filled(pattern, name=name, address=address, number=number)
            for number, (name, address) in enumerate(self.nodes.items(), start=1)
            if with_self or name != self.name
        )

    def run(self, *argv: object, timeout_s: float = 10.0) -> str:
        """Run a program on this node, as its user and in its directory, and return the standard output.

        Raises:
            CommandFailed: the node is down or paused, or the program failed or timed out.
        """
        if CommandChannel.current is None:
            raise CommandFailed("node.run needs a running node; before the first start, use `prepare`")
        return CommandChannel.current.run(self.name, list(map(str, argv)), timeout_s)


class System:
    """The base class of adapters, which define how to start a database's nodes and perform client operations.

    A subclass needs only `port`, `start`, `connect` and the operations of a workload, such as `read`, `write`
    and `cas`; see docs/own-system.md. `--system-option NAME=VALUE` sets any attribute that it defines.

    Besides a database, the system may be an *application*: several services that depend on each other.

    Attributes:
        name: the name in reports; by default the class name in lowercase.
        port: the client port of each node. Probes connect to it to verify that network faults took effect.
        programs: local files to copy to the nodes, such as a server that you built. `start` refers to them by file
            name alone, on any kind of cluster. An executable is on the PATH, so on `local` and `virtual` its
            path must have no colon. Other files, such as a jar or a shared library, are in the node's directory.
            With `--image`, none is copied.
        packages: the Debian packages that provide the programs. They are installed in node images; on other clusters,
            the error for a missing program lists them.
        install: shell commands, run as root, that install programs in an image if no package provides them.
        environment: environment variables for the programs.
        search_path: directories to search for programs after the PATH.
        user: the user to run the programs as, if they cannot run as root.
        refusals: driver exceptions that guarantee that the request was rejected before it had any effect.
        refusal_patterns: regular expressions. An exception whose message matches one gives the same guarantee.
        aborts: driver exceptions that mean that the operation was rolled back and the node keeps serving.
        node_count: the only supported number of nodes, which is then the default; 0 for any number.
        roles: the role of each node, if the nodes differ. The number of roles overrides `node_count`.
        workload_defaults: for each workload, the options that state the system's guarantees, such as
            `{"append": {"model": "snapshot-isolation"}}`.
        failover_s: the time needed to replace a leader; 0 if there is no failover. If None, it is measured.
        restart_s: the time needed to serve clients again after all nodes restart. If None, it is measured.
        ready_timeout_s: the timeout for a new cluster to have all nodes ready and a leader. Unless the adapter sets
            it, an application gets 180 s.
        status_timeout_s: the timeout of `leads`.
        has_unique_terms: whether a term that `leads` returns may have only one leader. Set it to False if each shard
            counts its own terms, or if a new leader may report the previous term. Unless the adapter sets it, several
            leaders of terms in a new cluster make the run unknown.
        remove_if_empty: lock files that a crash may leave empty, and that an operator would remove before a restart.
        volatile_files: patterns of files that serve only as shared memory, such as `*-shm`. On `virtual`, a power loss
            leaves them as they are. With any other writable mapping, it cannot be simulated.
        keep: patterns of files in a node's directory to store with the run, in addition to the node's output.
            Characters such as `:` are percent-encoded.
        log_patterns: regular expressions. The run is invalid if a line of a node's output matches one.
        clock_exit_message: text that a node logs when it exits on purpose because clocks disagree. After a clock
            fault such an exit is not a failure, and the node is restarted once the clocks are right.
        inapplicable_faults: faults that cannot affect the system, as a mapping from `--fault` name to reason.
        bypasses_libc: whether the programs bypass the C library for clock and file access, as Go programs do. Clock
            faults then need ptrace and disk faults need FUSE; they are rejected where that is unavailable.
            It follows from the executables that `start` names or that its scripts `exec`; set it for any other.
        client_command: the command line of a client in any language, which replaces `connect` and the operation
            methods, and also `leads` if that is not defined; see docs/adapters.md#client-programs.
        client_operations: the operation methods which that program implements.
        client_files: files and directories that clients need if they run in a container, such as certificates.
        retries_safely: whether the client may repeat a write, because the server recognizes duplicates.
        is_application: whether the roles depend on each other, as an API, a database and workers do. By default, a
            system with several roles is an application if it has no leader, or if it sets `client_roles` or
            `supervised_roles`. With a leader and no failover, it has a fixed primary; see docs/applications.md.
        client_roles: the roles that serve clients. In an application, by default those that listen on `port`.
        supervised_roles: the roles that are restarted whenever they exit. A Compose file has its own restart policies.
        holds_no_data: the roles or nodes that hold no copy of the data, such as a witness. Any other server must
            answer clients, or receive the updates.
        settle_s: how long an acknowledged operation may take to have its effect. An adapter may also define
            `is_settled(connection)`, which returns whether no work is pending.
        system_profile: how the system is tested: `database`, `fixed-primary` or `application`. By default it follows
            from the roles; see docs/applications.md.
        takes_payloads: whether the operations store any string of ASCII letters and digits, and return it unchanged.
            Sweeps then send large strings in place of small integers, to reach checkpoints and compaction.
        payload_bytes_max: the most payload data that the system accepts under one key, in one value or in a list.
        option_values: for some of the adapter's options, the values from which each seed of a sweep draws one.
        per_node_options: the options that may differ between nodes, as in `--system-option NAME@n2=VALUE`. Sweeps
            draw those for single nodes too. Only `files`, `prepare`, `start`, `start_empty` and `environment` see that.
        survives: the further faults under which the system stays correct: `"power-loss"`, `"disk-error"`, and
            `"clock"` for steps of the wall clock. Sweeps inject those.
        external_prefix: set by splitbrain on `--cluster external`, and otherwise "". The keys that operations get
            already start with it, and so must the name of anything else that the adapter creates.
        persists_data: whether the nodes keep their data on disk. If not, the default faults and the basic checks kill
            no node.
        serves_with_majority: whether any bare majority of the nodes can serve clients. Set it to False if the system
            needs more, such as all replicas, a replica of each shard, or particular roles. Unless the adapter
            sets it, several leaders in a healthy cluster make the run unknown.
        stall_bound_s: how long healthy nodes may serve no client. By default it follows from the failover and restart
            times.
        snapshot_patterns: regular expressions for the line that a follower logs when it installs a snapshot. Without a
            match, the basic check of a lagging follower is reported as not reached. Sweeps interrupt a transfer at its
            first match.
        snapshot_end_patterns: likewise, for the line that shows that the transfer is over. A snapshot counts as
            interrupted only if a fault came between the two lines.
        removed_node_needs_wipe: whether a node that `remove_member` has removed may exit, and can return only with an
            empty disk; see docs/membership.md.
        is_eventually_consistent: whether reads may be stale. Registers, sets and counters must then only agree on all
            nodes once the system has been quiet for `settle_s`, and lose nothing that was acknowledged.
        total_outage_needs_operator: whether the cluster stays down after all nodes were down at once. Unless the
            adapter defines `recover_from_total_outage`, each run then has one node that no fault kills.
        sweep_workloads: the workloads that a sweep draws, unless the user names one. The first gets the basic checks
            and three seeds in four.
        reuses_versions: whether `cas` compares versions that start again after a delete, so that it could mistake a
            new key for the old one. Sweeps then delete only in runs without a cas.
        atomic_scans: whether `scan` returns the keys as they were at one moment. A subclass of a built-in adapter
            that overrides `scan` or `connect` must set it again.
    """

    name: ClassVar[str] = ""
    port: int = 0
    programs: Sequence[str | Path] = ()
    packages: Sequence[str] = ()
    install: str = ""
    environment: Mapping[str, str] = {}
    search_path: Sequence[str] = ()
    user: str = ""
    refusals: tuple[type[BaseException], ...] = ()
    refusal_patterns: Sequence[str] = ()
    aborts: tuple[type[BaseException], ...] = ()
    node_count: int = 0
    roles: Sequence[str] = ()
    workload_defaults: Mapping[str, Mapping[str, Any]] = {}
    failover_s: float | None = None
    restart_s: float | None = None
    ready_timeout_s: float = 60.0
    status_timeout_s: float = 1.0
    remove_if_empty: Sequence[str] = ()
    volatile_files: Sequence[str] = ()
    keep: Sequence[str] = ()
    log_patterns: Sequence[str] = PANICS
    clock_exit_message: str = ""
    inapplicable_faults: Mapping[str, str] = {}
    bypasses_libc: bool = False
    has_unique_terms: bool = True
    client_command: Sequence[str | Path] = ()
    client_operations: Sequence[str] = ("read", "write", "cas")
    client_files: Sequence[str | Path] = ()
    retries_safely: bool = False
    is_application: bool | None = None
    client_roles: Sequence[str] = ()
    supervised_roles: Sequence[str] = ()
    holds_no_data: Sequence[str] = ()
    settle_s: float | None = None
    system_profile: str = ""
    takes_payloads: bool = False
    payload_bytes_max: int = 256 << 10
    option_values: Mapping[str, Sequence[Any]] = {}
    per_node_options: Sequence[str] = ()
    survives: Sequence[str] = ()
    persists_data: bool = True
    serves_with_majority: bool = True
    stall_bound_s: float | None = None
    snapshot_patterns: Sequence[str] = SNAPSHOT_INSTALLS
    snapshot_end_patterns: Sequence[str] = SNAPSHOT_ENDS
    removed_node_needs_wipe: bool = False
    is_eventually_consistent: bool = False
    total_outage_needs_operator: bool = False
    sweep_workloads: Sequence[str] = ()
    reuses_versions: bool = False
    atomic_scans: bool = False
    external_prefix: str = ""

    def __init_subclass__(cls, **keywords: Any) -> None:
        super().__init_subclass__(**keywords)
        if "name" not in cls.__dict__:
            cls.name = cls.__name__.lower()

    # -- nodes ----------------------------------------------------------------------------------------------------

    def role_of(self, node: Node) -> str:
        """Return the role of a node, from `roles` or from the name of its service."""
        return roles_of(node.nodes, self.roles)[node.name]

    def addresses_of(self, role: str, node: Node) -> list[str]:
        """Return the addresses of all nodes with this role, in the cluster of `node`."""
        return [
            node.nodes[name]
            for name, node_role in roles_of(node.nodes, self.roles).items()
            if node_role == role
        ]

    def files(self, node: Node) -> Mapping[str, str]:
        """Return the files to write in the node's directory before its first start, as a mapping from path to text."""
        del node
        return {}

    def prepare(self, node: Node) -> Sequence[Sequence[str]]:
        """Return commands to run in order before the node's first start. Each is retried until it succeeds."""
        del node
        return ()

    def start(self, node: Node) -> Sequence[str] | Sequence[Sequence[str]]:
        """Return the node's command line, or several that start and stop together. All must stay in the foreground."""
        raise NotImplementedError

    def start_empty(self, node: Node) -> Sequence[str] | Sequence[Sequence[str]]:
        """Return the command lines that replace `start` once a fault has wiped the node; they must join the cluster."""
        return self.start(node)

    def form(self, node: Node) -> Any:
        """Set up a new cluster whose nodes are running: for example, join them or create a table.

        It is called with the first node, before any client connects, and is retried until it returns without raising.
        """

    def form_external(self, node: Node) -> Any:
        """Replace `form` on `--cluster external`: create what this run needs, with `external_prefix` in its name.

        It is called with each node in turn, before any client connects, until one call returns without raising.
        """

    def recover_from_total_outage(self, node: Node) -> Any:
        """Do what an operator does after all nodes were down at once, such as to bootstrap the most advanced one.

        It is called with the first node once all nodes run again, and is retried until it returns without raising.
        Clients and faults continue meanwhile, so it must do nothing if the cluster has recovered.
        """

    def leads(self, node: Node) -> int | bool:
        """Return the term or True if the node is the leader, and False otherwise. Raise until the node is ready.

        Two leaders of one term make the run invalid. A system without a leader needs no such method: a node is then
        ready when its health check passes and, if it serves clients, its port is open. In a sharded system, every
        shard's leader leads.
        """
        del node
        return True

    def digests(self, node: Node) -> Mapping[Any, Any]:
        """Return the node's state by position in the system's history, as `{revision: hash}`.

        Two nodes with different states at the same position make the run invalid. Read from the node itself, and read
        the position and the state atomically. If you return the state as a mapping instead of a hash, the report names
        the keys that differ.

        The first entry is the current position; it can usually be compared only at the end of the run. To allow
        comparisons under load, add past positions that all nodes choose alike, such as the latest multiple of 100.

        A node that stays behind for `ready_timeout_s` after the last heal also makes the run invalid. Return `{}` for a
        node that need not keep up, such as a witness.
        """
        raise NotImplementedError

    def server_version(self, node: Node) -> str:
        """Return the version that the node reports. It is stored with each run and each saved failure.

        If this method is not defined, digests of `programs` are stored instead.
        """
        raise NotImplementedError

    # -- clients --------------------------------------------------------------------------------------------------

    def connect(self, node: Node, timeout_s: float) -> Any:
        """Return a new connection to the node, on which every request times out after at most `timeout_s`."""
        raise NotImplementedError

    def close(self, connection: Any) -> Any:
        """Close a connection. By default, call its `close` method if it has one."""
        close = getattr(connection, "close", None)
        return close() if close is not None else None

    def is_refusal(self, error: BaseException) -> bool:
        """Return whether the exception guarantees that the request had no effect.

        By default, `refusals` and `refusal_patterns` decide.
        """
        return isinstance(error, (Refused, *self.refusals)) or any(
            re.search(pattern, str(error)) for pattern in self.refusal_patterns
        )


class Operation(NamedTuple):
    """How an operation of a workload maps to a method of a `System`.

    Attributes:
        method: the method's name; it is called with the connection, the key, and further arguments.
        arguments: computes those arguments from the operation's value and the workload's settings (its options).
        recorded_value: computes the value for the completion in the history, from the method's result and the
            invocation's value. If it returns None, the invocation's value is recorded again.
        reads: whether the operation changes nothing, so that an indeterminate outcome counts as a failure.
        holds: True if the connection holds a lock or a lease after a success, False if it has released one, and None
            if the operation does neither. A client does not switch nodes voluntarily while it holds one.
        is_optional: whether a workload option can leave the operation out, so that a system need not implement it.
    """

    method: str
    arguments: Callable[[Any, Mapping[str, Any]], Sequence[Any]] = lambda value, _settings: (value,)
    recorded_value: Callable[[Any, Any], Any] = lambda _returned, _value: None
    reads: bool = False
    holds: bool | None = None
    is_optional: bool = False


def _no_arguments(_value: Any, _settings: Mapping[str, Any]) -> Sequence[Any]:
    return ()


def _as_returned(returned: Any, _value: Any) -> Any:
    return returned


def _elements(returned: Any, _value: Any) -> list[Any]:
    return list(returned or ())


def _read(method: str, recorded_value: Callable[[Any, Any], Any] = _as_returned) -> Operation:
    return Operation(method, _no_arguments, recorded_value, reads=True)


CONNECT = "connect"  # an operation of every workload, which only opens the connection
IS_SETTLED = "is_settled"  # an operation of every workload, without a key; see `harness.run.probes.settling`
REGISTER = {
    "read": _read("read"),
    "write": Operation("write"),
    "cas": Operation("cas", lambda value, _settings: value),
}
DELETE = Operation("delete", _no_arguments, is_optional=True)
SCAN = Operation("scan", _no_arguments, _as_returned, reads=True, is_optional=True)
DELETE_WATCHED = Operation(
    "delete_watched", _no_arguments, lambda revision, _value: revision and [None, revision], is_optional=True
)
#: Sweeps send these if the adapter has their methods. The workload's option of the operation's name turns each on.
ADDED_BY_SWEEPS = (DELETE, SCAN, DELETE_WATCHED)
#: The error of such an operation whose method turns out to be a stub, or to have another purpose.
UNSUPPORTED = "unsupported"
#: `changes` raises `Aborted` with this message if the revisions that it needs are gone.
COMPACTED = "compacted"
SETS = {"add": Operation("add"), "read": _read("elements", _elements)}
TRANSACTIONS = {"txn": Operation("txn", recorded_value=_as_returned)}
QUEUE = {"enqueue": Operation("enqueue"), "dequeue": Operation("dequeue", _no_arguments, _as_returned)}
MEMBERS = {"write": Operation("put_member"), "read": _read("members", _elements)}

#: The operations of each workload, by their name in the history. A system serves a workload if it has all its methods.
OPERATIONS: Mapping[str, Mapping[str, Operation]] = {
    "register": {**REGISTER, "delete": DELETE, "scan": SCAN},
    "causal": REGISTER,
    "set": SETS,
    "set-full": SETS,
    "append": TRANSACTIONS,
    "wr": TRANSACTIONS,
    "bank": {
        "transfer": Operation(
            "transfer",
            lambda value, options: (value["from"], value["to"], value["amount"], options["balance"]),
        ),
        "read": Operation(
            "balances",
            lambda _value, options: (options["accounts"], options["balance"]),
            lambda returned, _value: {str(number): balance for number, balance in enumerate(returned)},
            reads=True,
        ),
    },
    "counter": {
        "add": Operation("increase"),
        "read": _read("count", lambda returned, _value: returned or 0),
    },
    "unique-ids": {"generate": Operation("next_id", _no_arguments, _as_returned)},
    "queue": QUEUE,
    "total-queue": {**QUEUE, "drain": Operation("drain", _no_arguments, _elements)},
    "session": {"append": Operation("add"), "read": _read("elements", _elements)},
    "lock": {
        "acquire": Operation("acquire", _no_arguments, holds=True),
        "release": Operation("release", _no_arguments, holds=False),
    },
    "lock-set": {
        "add": Operation("add_locked", lambda value, options: (value, options["ttl_ms"], options["fencing"])),
        "read": _read("elements", _elements),
    },
    "lease": {
        "hold": Operation("hold", lambda _value, options: (options["ttl_ms"],), _as_returned, holds=True),
        "renew": Operation("renew", _no_arguments, _as_returned),
        "drop": Operation("drop", _no_arguments, _as_returned, holds=False),
        "look": _read("holder"),
    },
    "watch": {
        "write": Operation("write_watched", recorded_value=lambda revision, value: [value, revision]),
        "delete": DELETE_WATCHED,
        "watch": Operation(
            "changes",
            lambda value, options: (value == 0, options["wait_ms"]),  # the value 0 means "from the beginning"
            _as_returned,
            reads=True,
        ),
    },
    "log": {
        "send": Operation("send", recorded_value=lambda offset, value: [offset, value]),
        "poll": Operation("poll", recorded_value=_as_returned, reads=True),
        "txn": Operation("log_txn", recorded_value=_as_returned, is_optional=True),
        "assign": Operation("assign", recorded_value=_as_returned, reads=True),
    },
    "causal-reverse": MEMBERS,
    "long-fork": MEMBERS,
    "g2": {"insert": Operation("insert_alone")},
    "multi-register": {"txn": Operation("group_txn", recorded_value=_as_returned)},
}


def operation_of(workload: str, f: str, settings: Mapping[str, Any] | None = None) -> Operation:
    """Return how to call the operation `f`. An operation of a user-defined workload calls the method named `f`."""
    if f == IS_SETTLED:
        return _read(IS_SETTLED, lambda returned, _value: bool(returned))
    known = OPERATIONS.get(workload, {}).get(f)
    if known in ADDED_BY_SWEEPS and settings is not None and f not in settings:
        known = (
            None  # a user-defined workload has borrowed the contract, and has its own operation of this name
        )
    # A user-defined operation may take a lock that belongs to the connection, so assume that it does (`holds`).
    return known or Operation(
        f.replace("-", "_"), recorded_value=_as_returned, reads=f.startswith("read"), holds=True
    )


def serves(system: type[System] | System, workload: str) -> bool:
    """Whether the system has all methods of a built-in workload."""
    return workload in OPERATIONS and not missing(system, workload)


def missing(system: type[System] | System, workload: str) -> list[str]:
    """Return the methods that a built-in workload requires and the system lacks."""
    wanted = dict.fromkeys(
        operation.method for operation in OPERATIONS[workload].values() if not operation.is_optional
    )
    return [method for method in wanted if not has_operation(system, method)]


def has_operation(system: type[System] | System, method: str) -> bool:
    """Return whether the adapter, or its client program, implements an operation method."""
    if system.client_command:
        return method in system.client_operations
    function = getattr(system, method, None)
    condition = condition_of(function)
    return callable(function) and (condition is None or bool(condition(system)))


_Method = TypeVar("_Method", bound=Callable[..., Any])


def offered_if(condition: Callable[[Any], object]) -> Callable[[_Method], _Method]:
    """Mark a derived operation method, which counts only for an adapter that has what it is derived from."""

    def mark(method: _Method) -> _Method:
        method._is_offered_by = condition  # type: ignore[attr-defined]  # noqa: SLF001 - see `condition_of`
        return method

    return mark


def condition_of(method: object) -> Callable[[Any], object] | None:
    """Return the condition that `offered_if` has given a method, if any."""
    return getattr(method, "_is_offered_by", None)
