"""`Machines`: the interface by which the harness controls the processes, files and network of real nodes.

Each kind of cluster (local, docker, compose, ssh, virtual) implements it in its own way. Terms:

    service           the description of how the system's nodes run (`harness.definition.drivers.base.Service`)
    clients' process  the subprocess in which a user's adapter runs (`real.clients`)
    shim              an `LD_PRELOAD` library that injects clock or disk faults, controlled through a file
    one-shot job      a service of a Compose file that exits when its work is done, such as a migration
"""

from __future__ import annotations

import asyncio
import dataclasses
import os
import shutil
import signal
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from pathlib import Path, PurePath, PurePosixPath
from typing import Any, NamedTuple, Protocol

from splitbrain.harness.clusters.deployment import RestartPolicy, ServiceSpec
from splitbrain.harness.clusters.real.faults import shims
from splitbrain.harness.clusters.real.faults.fuse_disks import FuseDisks
from splitbrain.harness.clusters.real.faults.shims import ShimFiles
from splitbrain.harness.clusters.real.host.cgroups import limits_of
from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.definition.config.credentials import masking
from splitbrain.harness.definition.drivers.base import (
    Service,
)
from splitbrain.harness.definition.drivers.node_commands import CommandResult
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.model import layout_of
from splitbrain.nemesis.linux import children, power, programs, tree
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.network import Network
from splitbrain.nemesis.linux.prober import PROBE_PORT
from splitbrain.nemesis.node_exits import CrashStack
from splitbrain.nemesis.target import (
    Damage,
    DiskRule,
    LinkProbe,
    Meter,
    ProcessState,
)

PROBE_TIMEOUT_MS = 400.0

#: Starts the node with this name, and does the bookkeeping for its new process.
Launch = Callable[[str], Awaitable[None]]

ASSERTION_BYTES_MAX = 32 << 20
LINE_BYTES_MAX = 64 << 20  # the longest message that is read from the clients' process


class LostHost(NamedTuple):
    """A host whose connection is lost, so that it kills its node."""

    message: str
    since_ns: int  # the last contact, on our monotonic clock


class Input(Protocol):
    """The standard input of a `PipedProcess`."""

    def write(self, data: bytes) -> None:
        """Write without waiting."""

    def is_closing(self) -> bool:
        """Return whether it takes no more data."""


class PipedProcess(Protocol):
    """The part of `asyncio.subprocess.Process` that the harness uses of the clients' process."""

    @property
    def pid(self) -> int: ...

    @property
    def returncode(self) -> int | None: ...

    @property
    def stdin(self) -> Input | None: ...

    @property
    def stdout(self) -> asyncio.StreamReader | None: ...

    async def wait(self) -> object: ...


class Machines(ABC):
    """The processes, files and network of one run.

    The methods need not be idempotent: `Supervisor` tracks each node's state, and kills only a node that is up, for
    example.

    Attributes:
        directory: the run directory.
        backend: how network faults are injected on these machines.
        nodes: the state of each node, by name.
        layout: the role of each node.
        specs: how each node is deployed: its restart policy and its dependencies.
        limits: the CPU and memory limits of each node.
        network: injects network faults; None until `open` sets it.
        shims: the files that control the shims; None until `open` sets it.
        network_lock: allows one change of the network at a time.
        keeps_data: whether the nodes' data files stay after the run, if they are already in the run directory.
            At most `retention.DATA_BYTES_MAX` are kept.
        fetches_data: whether to copy them into the run directory, if they are on other machines; with the same limit.
        shim_kinds: the shims that the plan's faults need.
        fuse: the nodes' FUSE disks, which replace the disk shim where they are available.
        poll_s_min: the shortest pause between two requests for a node's status.
        key_prefix: goes before the clients' keys, if the nodes may hold data from before the run.
        has_private_folders: whether the nodes see this machine's files, apart from its temporary folders.
    """

    poll_s_min = 0.0
    key_prefix = ""
    has_private_folders = False
    start_s_max = float("inf")  # limits the first wait for the nodes

    def __init__(self, plan: Plan, service: Service, directory: Path, backend: Backend) -> None:
        self.plan, self.service, self.directory, self.backend = plan, service, directory, backend
        self.nodes = {name: RealNode(name, self.log_file(name)) for name in plan.nodes}
        self.layout = layout_of(plan.config, plan.nodes)
        # The nodes that are restarted whenever they exit, as a service manager would do.
        supervised = {node for role in service.supervised_roles for node in self.layout.select(role)}
        self.specs = {
            node: ServiceSpec(role, restart=RestartPolicy("always" if node in supervised else "never"))
            for node, role in self.layout.roles.items()
        }
        self.keeps_data = self.fetches_data = False
        self.limits = limits_of(plan)
        self.network: Network | None = None
        self.network_lock = asyncio.Lock()
        self.shims: ShimFiles | None = None
        self.shim_kinds = shims.needed(plan)
        self.fuse = FuseDisks(plan, directory / "nodes")
        self._names = tuple(plan.nodes)
        self._addresses: dict[str, str] = {}
        # Whether the disk shim must record which writes were synced, which it needs to simulate a power loss.
        self._notes_synced = shims.loses_power(plan)

    @abstractmethod
    async def open(self, launch: Launch) -> None:
        """Create the machines, and start each node with `launch`."""

    async def close(self) -> None:  # noqa: B027 - optional
        """Do the part of the cleanup that needs the event loop."""

    @abstractmethod
    def remove(self) -> None:
        """Remove everything, also after `open` has failed. This is called once, and last."""

    def facts(self) -> dict[str, Any]:
        """Return what this kind of cluster adds to the results."""
        return {}

    def discarded_files(self) -> Iterable[Path]:
        """Return the user's files that nodes have changed only in their own temporary folders."""
        return ()

    def secret_sources(self) -> list[str]:
        """Name the secrets that the nodes' memory, messages or files may hold."""
        return masking.sources()

    def finished_nodes(self) -> list[str]:
        """Return the nodes that turned out to be one-shot jobs."""
        return [name for name, node in self.nodes.items() if node.is_finished]

    def log_file(self, name: str) -> Path:
        """Return the file for the output of a node or of a helper process."""
        return self.directory / "nodes" / f"{name}.log"

    # -- remote hosts

    may_lose_hosts = False

    def lost_hosts(self) -> Mapping[str, LostHost]:
        """Return the hosts that are known to be lost, by node."""
        return {}

    async def check_hosts(self) -> None:  # noqa: B027 - optional
        """Bring `lost_hosts` up to date, which may otherwise lag a little."""

    # -- network

    def addresses(self) -> dict[str, str]:
        """Return the addresses by which nodes and clients know the nodes."""
        return {name: self._addresses[name] for name in self._names}

    def client_port(self, node: str) -> int:
        """Return the port on which a node serves clients."""
        del node
        return self.service.client_port

    def client_command(self, argv: Sequence[str]) -> Sequence[str]:
        """Wrap a command line, so that it runs where the nodes' addresses can be reached."""
        return argv

    @property
    def has_client_container(self) -> bool:
        """Whether the process of `start_clients` only relays to one in a container."""
        return False

    async def start_clients(self, argv: Sequence[str]) -> PipedProcess:
        """Start the clients' process where it reaches the nodes."""
        # An external cluster may be reachable only through the user's proxy.
        own = "" if self.plan.config.cluster_kind.is_external else ",".join(self.addresses().values())
        variables = os.environ | programs.proxy_exemptions(os.environ, own)
        with self.log_file("clients").open("ab") as log:
            return await children.start(
                *self.client_command(argv), stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=log,
                start_new_session=True, limit=LINE_BYTES_MAX, env=variables,
            )  # fmt: skip

    def kill_clients(self, process: PipedProcess) -> None:
        """Kill the clients' process and the programs that it has started; this needs no event loop."""
        tree.send(process.pid, signal.SIGKILL)

    @abstractmethod
    async def dial(self, node: str) -> Connection:
        """Connect to the client port of a node, or raise `OSError`."""

    async def probe_link(self, src: str, dst: str, count: int = 1, port: int = 0) -> LinkProbe:
        """Time connections from the machine of one node to that of another."""
        assert self.network is not None, "the cluster is open"
        round_trips_ms = await self.network.probe(src, dst, port or PROBE_PORT, count, PROBE_TIMEOUT_MS)
        successful_ms = tuple(time_ms for time_ms in round_trips_ms if time_ms is not None)
        return LinkProbe(count, len(successful_ms), successful_ms)

    def packets_met(self) -> Mapping[Meter, int]:
        """See `ProbeTarget.probe_met`."""
        return {} if self.network is None else dict(self.network.met)

    async def bytes_received(self, node: str) -> int | None:
        """Return a count of the bytes that have reached a node; None if that cannot be seen."""
        return None if self.network is None else await self.network.bytes_received(node)

    async def packets_sent(self, node: str) -> int:
        """Return a count that rises whenever a node sends something to a client; 0 if that cannot be seen."""
        return 0 if self.network is None else await self.network.packets_sent(node)

    # -- processes

    @abstractmethod
    async def start(self, node: str) -> None:
        """Start the node's process."""

    @abstractmethod
    async def kill(self, node: str) -> None:
        """Send SIGKILL, and wait until all of the node's processes are gone."""

    @abstractmethod
    async def send_signal(self, node: str, number: signal.Signals) -> None:
        """Send a signal to the node's processes."""

    @abstractmethod
    async def exit_status(self, node: str) -> str | None:
        """Return how the node's process ended, and update its log; None while it runs."""

    async def paused_from_outside(self, node: str) -> str | None:
        """Return the name of a node's container, if someone else has paused it."""
        del node
        return None

    @abstractmethod
    async def state(self, node: str) -> ProcessState:
        """Return the state of a process that has not ended, according to the operating system."""

    def data_directories(self, node: str) -> Mapping[PurePosixPath, Path]:
        """Map the node's own name of each directory with its data to that directory, if it is on this machine."""
        del node
        return {}

    def crash_of(self, node: str) -> CrashStack | None:
        """Return the stack of the crash that ended a node, if this cluster can see it."""
        del node
        return None

    async def run_command(self, node: str, command: Sequence[str], timeout_s: float) -> CommandResult:
        """Run a program on a node that is up. The caller cancels this after the timeout."""
        raise NotImplementedError

    async def health_problem(self, node: str) -> str:
        """Return why a node's health check does not pass; "" if it does, or if there is none."""
        del node
        return ""

    def health_delay_s(self) -> float:
        """Return by how much the intervals of health checks may delay the report that all nodes are healthy."""
        return 0.0

    def expire_health_results(self) -> None:
        """Make `health_problem` disregard the checks that have passed so far, if these machines can."""
        return

    def pids(self, node: str) -> Sequence[int]:
        """Return the processes of a node that are visible from here."""
        del node
        return ()

    def first_pid(self, node: str) -> int | None:
        """Return the process of this machine from which all those of a node descend; None if there is none."""
        del node
        return None

    def _launcher_variables(self) -> dict[str, str]:
        """Return what `nemesis.linux.programs` needs besides its command line and the secrets."""
        return {programs.ADDRESSES_VARIABLE: ",".join([*self.addresses().values(), *self.nodes])}

    def _argv(self, python: str, name: str, data: Path) -> list[str]:
        """Return the command line for the node's next start."""
        config, node = self.plan.config, self.nodes[name]
        # An upgraded node looks for its programs in the new version's directory first.
        first_path = config.upgrade_to if node.is_upgraded else None
        return self.service.argv(
            python, name, self.addresses(), data, config.bug, first_path=first_path, is_wiped=node.is_wiped
        )

    # -- assertions: a server that uses an Antithesis SDK writes their outcomes to a file

    #: Whether `read_assertions` needs no request to an engine or another machine.
    reads_assertions_cheaply = False

    async def read_assertions(self, node: str) -> bytes | None:
        """Return up to `ASSERTION_BYTES_MAX` of a node's assertions file; None if it has none."""
        del node
        return None

    def _assertions_file(self, node: str, data: PurePath, outside: PurePath) -> str:
        """Return the path of a node's assertions file.

        That is the adapter's choice within `data`, or else a file in `outside`, a directory that no disk fault affects.
        The tracer knows the latter by its name (`tracer/files.c`).
        """
        chosen = self.service.assertions_file
        return str(data / chosen if chosen else outside / f"{node}-assertions.jsonl")

    # -- clocks and disks; a kind of cluster that lacks these abilities gets no such call

    async def wall_ahead_ms(self, node: str) -> float:
        """Return how far the wall clock of a node's process is ahead."""
        raise NotImplementedError

    async def set_disk(self, node: str, rule: DiskRule) -> None:
        """Make a node's disk follow a rule."""
        assert self.shims is not None, "the run has a disk backend"
        await self.shims.set_disk(node, rule)

    async def disk_counts(self, node: str) -> Mapping[str, int]:
        """Return how many system calls each disk fault has affected since the start of the run."""
        return await self.shims.disk_fault_counts(node) if self.shims is not None else {}

    async def lose_unsynced(self, node: str, *, torn: bool) -> power.Loss:
        """Discard what a node that is down has not synced, according to the shim."""
        raise NotImplementedError

    async def damage_disk(self, node: str, damage: Damage) -> str:
        """Damage a file of a node that is down, and describe the change."""
        raise NotImplementedError

    async def wipe(self, node: str) -> None:
        """Remove the files of a node that is down."""
        raise NotImplementedError


def command_as_node(argv: Sequence[str], command: Sequence[str], timeout_s: float) -> list[str]:
    """Turn a node's command line into one that runs `command` with the node's user, directory and variables.

    The last argument of a node's command line is an encoded `programs.Order`, which specifies what to run and how.
    """
    order = dataclasses.replace(
        programs.order_of(argv[-1]), commands=[list(command)], prepare=[], files={}, timeout_s=timeout_s
    )
    return [*argv[:-1], order.encode()]


def read_local_assertions(file: str | Path) -> bytes | None:
    """Implement `Machines.read_assertions` for a file of this machine."""
    if not Path(file).is_file():
        return None
    with Path(file).open("rb") as output:
        return output.read(ASSERTION_BYTES_MAX)


def empty_directory(directory: Path) -> None:
    """Implement `Machines.wipe` on this machine. The directory stays: mounts and file times refer to its inode."""
    for entry in directory.glob("*"):
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        else:
            entry.unlink()
