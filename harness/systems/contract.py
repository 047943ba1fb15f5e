"""A database under test: one class, which says how its nodes are started and what its clients ask.

    import etcd_driver, splitbrain

    class Etcd(splitbrain.System):
        port = 2379

        def start(self, node):                      # the command line of a node
            return ["etcd", f"--name={node.name}", ...]

        def leads(self, node):                      # does it lead? raises while it is not ready
            return etcd_driver.connect(node.address).status().is_leader

        def connect(self, node, timeout_s):         # a client, with any library
            return etcd_driver.connect(node.address, timeout=timeout_s)

        def read(self, db, key): ...                # what it asks; `db` is what `connect` returned
        def write(self, db, key, value): ...
        def cas(self, db, key, old, new): ...

    splitbrain run --system FILE.py:Etcd --cluster local

What an operation does is its outcome. This table is the only one:

    it returns                                     ok      it was done; a read returns what it read
    it returns False, and is no read               fail    its condition did not hold: certainly nothing was done
    it raises `Refused`, or one of `refusals`      fail    refused before anything was done; the next node is asked
    it raises `Aborted`, or one of `aborts`        fail    rolled back; the client stays on its connection
    `connect` raises                               fail    nothing was sent; the next node is asked
    it raises anything else, or is late            info    nobody knows; of an operation that only reads, fail

Rules
    1. A time-out is never a refusal, nor is a connection that broke: the operation may have happened, or may still.
    2. The driver must not try again by itself: the second attempt may find what the first one did. Turn that off.
    3. `connect` returns a new connection each time. After an unknown outcome it is closed and another one is made.
    4. A cas from None succeeds where the key is absent, and only there. A read of an absent key returns None.
    5. A read that may answer from a node that lags is stale by design: ask for a linearizable one.
    `splitbrain verify FILE.py:CLASS` tries each of them against the real system.

Theory of operation
    `files`, `prepare` and `start` are asked in the process of splitbrain; they only say what a node needs. All others
    run in a second process, in the network of the nodes (`harness.systems.serving`), each client in a thread of its own
    or, if its operations are coroutines, in one event loop. It has one instance of the class for the whole run: what
    `form` keeps on `self`, clients find there.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from pathlib import Path
from typing import Any, ClassVar, NamedTuple

#: How the runtimes of Go, Rust, C, Java and Python report a panic or a failed assertion.
PANICS = (
    r"^panic: ",
    r"^fatal error: ",
    r"thread '.*' .*panicked at ",
    r"Assertion [`'].*' failed",
    r"ERROR: \w+Sanitizer",
    r"java\.lang\.AssertionError",
    r"^AssertionError\b",
)


class Refused(Exception):
    """The operation was refused before anything was done: it certainly did not happen, and never will."""


class Aborted(Exception):
    """The operation was rolled back by a node that goes on serving: it did not happen, and never will."""


class ClientContext:
    """The context of one client process of the history, whichever connection it uses.

    Attributes:
        state: for the adapter's own use, such as the position in a log.
        deadline_s: when the current operation times out, by `time.monotonic`.
    """

    def __init__(self) -> None:
        self.state: dict[str, Any] = {}
        self.deadline_s = math.inf


#: Set while an operation runs.
current_client: ContextVar[ClientContext] = ContextVar("current_client")


def _client() -> ClientContext:
    """Return the client of the current operation. A caller outside a run is one client for each thread."""
    client = current_client.get(None)
    if client is None:
        current_client.set(client := ClientContext())
    return client


def client_state() -> dict[str, Any]:
    """Return a dictionary that belongs to the client of the current operation, and outlives its reconnections."""
    return _client().state


def time_left_s() -> float:
    """Return the time until the current operation times out; after that, its result is not recorded."""
    return _client().deadline_s - time.monotonic()


class Node(NamedTuple):
    """A node of the cluster.

    Attributes:
        name: n1, n2, ...
        address: its IP address, for other nodes and for clients.
        data: its directory, which is also the current one of its programs; it outlives kills.
        nodes: the address of every node by name, this one included.
        python: the Python there, for systems that are written in it.
    """

    name: str
    address: str
    data: str
    nodes: Mapping[str, str]
    python: str = "python3"

    @property
    def number(self) -> int:
        """1 for the first node, 2 for the second, ..."""
        return list(self.nodes).index(self.name) + 1

    @property
    def first(self) -> str:
        """The address of the first node, for systems in which one begins and the others join."""
        return next(iter(self.nodes.values()))


class System:
    """What a user writes; see the module. Only `port`, `start`, `leads`, `connect` and some operations are needed.

    `--system-option NAME=VALUE` sets any attribute of a subclass that is a string, a number or a boolean.

    Attributes:
        name: how reports call it; by default the class's name in small letters.
        port: where each node listens to clients. Faults of the network are proved by connections to it.
        programs: files of this machine that nodes run, such as a server that was just built: `start` names them by
            their names alone, wherever the node is.
        packages: Debian packages that bring its programs. Images of nodes get them; elsewhere the error names them.
        install: commands of the shell, as root, that bring its programs into an image where packages do not.
        environment: variables for its programs.
        search_path: directories in which its programs are looked for after those of the PATH.
        user: whom its programs must be run as, if they refuse to be run as root.
        refusals: exceptions of the driver that mean: refused before anything was done.
        aborts: exceptions of the driver that mean: rolled back, by a node that goes on serving.
        node_count: the only number of nodes that it supports, which is then the default; 0 for any.
        roles: the role of each node, if they differ; their number is the `node_count`.
        workload_defaults: for a workload, the options that describe what the system promises.
        failover_s: how long it takes to replace a leader; 0 if it never does. None has it measured.
        restart_s: how long it takes to serve clients again after a restart of all nodes. None has it measured.
        ready_timeout_s: how long a new cluster may take until every node is ready and one leads.
        look_timeout_s: how long `leads` may take.
        keep: patterns of files in the directory of a node that are kept with the run, beside its output.
        log_patterns: regular expressions; a line of a node's output that matches one makes the run invalid.
        unfelt: faults that its programs cannot feel, as `--fault` names them, with the reason.
        calls_kernel: its programs ask the kernel and not the C library for the time and for files, as all do that are
            written in Go: faults that would need an `LD_PRELOAD` shim are rejected.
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
    aborts: tuple[type[BaseException], ...] = ()
    node_count: int = 0
    roles: Sequence[str] = ()
    workload_defaults: Mapping[str, Mapping[str, Any]] = {}
    failover_s: float | None = None
    restart_s: float | None = None
    ready_timeout_s: float = 60.0
    look_timeout_s: float = 1.0
    keep: Sequence[str] = ()
    log_patterns: Sequence[str] = PANICS
    unfelt: Mapping[str, str] = {}
    calls_kernel: bool = False

    def __init_subclass__(cls, **keywords: Any) -> None:
        super().__init_subclass__(**keywords)
        if "name" not in cls.__dict__:
            cls.name = cls.__name__.lower()

    # -- nodes ----------------------------------------------------------------------------------------------------

    def role_of(self, node: Node) -> str:
        """Return the role of a node, from `roles`."""
        return self.roles[node.number - 1]

    def addresses_of(self, role: str, node: Node) -> list[str]:
        """Return the addresses of all nodes with this role, in the cluster of `node`."""
        return [address for address, own in zip(node.nodes.values(), self.roles, strict=True) if own == role]

    def files(self, node: Node) -> Mapping[str, str]:
        """Files to be written below the node's directory before its first start: path and text."""
        del node
        return {}

    def prepare(self, node: Node) -> Sequence[Sequence[str]]:
        """Command lines to be run to their end before the first start, one after the other; each until it succeeds."""
        del node
        return ()

    def start(self, node: Node) -> Sequence[str] | Sequence[Sequence[str]]:
        """The command line of a node, or several, which live and die together. None may go to the background."""
        raise NotImplementedError

    def start_empty(self, node: Node) -> Sequence[str] | Sequence[Sequence[str]]:
        """Like `start`, for all starts of a node after a fault has wiped it: it joins a cluster that exists."""
        return self.start(node)

    def form(self, node: Node) -> Any:
        """Make one cluster of the nodes, which run: called once, with the first of them, and again while it raises."""

    def leads(self, node: Node) -> int | bool:
        """Whether the node leads: its term if it has such, or True; raises while it is not ready to serve.

        Where every node serves alike, return True.
        """
        raise NotImplementedError

    def digests(self, node: Node) -> Mapping[Any, Any]:
        """What the node holds, by the position in the system's history at which it did: `{revision: hash}`.

        Nodes at one position must hold the same, and two that do not make the run invalid. So this must come from the
        node itself, and position and state must belong together. In the place of a hash may stand the state, as a
        mapping: then it is said which of its names differ. The first position is that of now. After it there may be
        positions that all nodes choose alike, such as the last full hundred: they can be compared under load, and that
        of now mostly at the end.
        """
        raise NotImplementedError

    def server_version(self, node: Node) -> str:
        """The version that the node reports; it is stored with each run and each saved failure.

        Without this method, digests of the `programs` stand for it.
        """
        raise NotImplementedError

    # -- clients --------------------------------------------------------------------------------------------------

    def connect(self, node: Node, timeout_s: float) -> Any:
        """A new connection to that node, in which no answer is waited for longer than `timeout_s`."""
        raise NotImplementedError

    def close(self, connection: Any) -> Any:
        """End a connection; by default by its method `close`, if it has one."""
        close = getattr(connection, "close", None)
        return close() if close is not None else None

    def is_refusal(self, error: BaseException) -> bool:
        """Whether the exception means: refused before anything was done. By default by its type."""
        return isinstance(error, (Refused, *self.refusals))


class Operation(NamedTuple):
    """How an operation of a workload is asked of a `System`.

    Attributes:
        method: of the user's class; it is called with the connection, the key, and more arguments.
        arguments: these, made of the operation's value and the settings of the workload.
        told: what is recorded as the value, made of what was returned and the operation's value; None for nothing.
        reads: it changes nothing, so that an unknown outcome is none.
        holds: after it has succeeded the connection holds something (True), or no longer does (False).
        is_optional: an option of the workload leaves it out, so a system can serve the workload without it.
    """

    method: str
    arguments: Callable[[Any, Mapping[str, Any]], Sequence[Any]] = lambda value, _settings: (value,)
    told: Callable[[Any, Any], Any] = lambda _returned, _value: None
    reads: bool = False
    holds: bool | None = None
    is_optional: bool = False


def _no_arguments(_value: Any, _settings: Mapping[str, Any]) -> Sequence[Any]:
    return ()


def _as_returned(returned: Any, _value: Any) -> Any:
    return returned


def _elements(returned: Any, _value: Any) -> list[Any]:
    return list(returned or ())


def _read(method: str, told: Callable[[Any, Any], Any] = _as_returned) -> Operation:
    return Operation(method, _no_arguments, told, reads=True)


REGISTER = {
    "read": _read("read"),
    "write": Operation("write"),
    "cas": Operation("cas", lambda value, _settings: value),
}
SETS = {"add": Operation("add"), "read": _read("elements", _elements)}
TRANSACTIONS = {"txn": Operation("txn", told=_as_returned)}
QUEUE = {"enqueue": Operation("enqueue"), "dequeue": Operation("dequeue", _no_arguments, _as_returned)}
MEMBERS = {"write": Operation("put_member"), "read": _read("members", _elements)}

#: What each workload asks, by the name of its operation. A system serves a workload if it has all of its methods.
OPERATIONS: Mapping[str, Mapping[str, Operation]] = {
    "register": REGISTER,
    "causal": REGISTER,
    "set": SETS,
    "set-full": SETS,
    "append": TRANSACTIONS,
    "wr": TRANSACTIONS,
    "bank": {
        "transfer": Operation(
            "transfer", lambda value, had: (value["from"], value["to"], value["amount"], had["balance"])
        ),
        "read": Operation(
            "balances",
            lambda _value, had: (had["accounts"], had["balance"]),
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
        "add": Operation("add_locked", lambda value, had: (value, had["ttl_ms"], had["fencing"])),
        "read": _read("elements", _elements),
    },
    "lease": {
        "hold": Operation("hold", lambda _value, had: (had["ttl_ms"],), _as_returned, holds=True),
        "renew": Operation("renew", _no_arguments, _as_returned),
        "drop": Operation("drop", _no_arguments, _as_returned, holds=False),
        "look": _read("holder"),
    },
    "watch": {
        "write": Operation("write_watched", told=lambda revision, value: [value, revision]),
        "watch": Operation(
            "changes",
            lambda value, had: (value == 0, had["wait_ms"]),
            _as_returned,
            reads=True,
        ),
    },
    "log": {
        "send": Operation("send", told=lambda offset, value: [offset, value]),
        "poll": Operation("poll", told=_as_returned, reads=True),
        "txn": Operation("log_txn", told=_as_returned, is_optional=True),
        "assign": Operation("assign", told=_as_returned, reads=True),
    },
    "causal-reverse": MEMBERS,
    "long-fork": MEMBERS,
    "g2": {"insert": Operation("insert_alone")},
    "multi-register": {"txn": Operation("group_txn", told=_as_returned)},
}


def operation_of(workload: str, f: str) -> Operation:
    """How that operation is asked; one of a workload of the user's own by the method of its name, key and value."""
    known = OPERATIONS.get(workload, {}).get(f)
    # An unknown operation may leave anything on the connection.
    return known or Operation(f.replace("-", "_"), told=_as_returned, reads=f.startswith("read"), holds=True)


def serves(system: type[System] | System, workload: str) -> bool:
    """Whether the system has all that the workload asks for."""
    return workload in OPERATIONS and not missing(system, workload)


def missing(system: type[System] | System, workload: str) -> list[str]:
    """The methods that a workload of splitbrain asks for and the system does not have."""
    wanted = dict.fromkeys(
        operation.method for operation in OPERATIONS[workload].values() if not operation.is_optional
    )
    return [method for method in wanted if not callable(getattr(system, method, None))]
