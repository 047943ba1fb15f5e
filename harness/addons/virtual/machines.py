"""The machines of `--cluster virtual`, for servers that are installed locally; subclasses run them from images.

`Machines` is the interface through which a real cluster starts, kills and inspects its nodes. Here each node is a
*host*: a simulated machine whose processes run under the `tracer`, a ptrace program that puts them on virtual time. One
more host, `CLIENTS`, runs the adapter's clients. Each host has a *view*, the mounts that determine which files it sees.
In a view, `DATA` is the path of the node's data directory, and `PRIVATE` that of the harness's own files.

`self.fuse`, of the base class, manages power loss and disk errors. Here it drives a `VirtualDisk` instead of FUSE.

To save steps, the monitor thread of a Go program wakes every 1 to 10 ms instead of every 20 us, and only after 200 ms
while it has nothing to do. A restart costs more if the adapter has several commands, a `user`, or an `LD_` variable.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import signal
import socket
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Any

from msgspec.structs import replace

from splitbrain._open_files import raised_limit
from splitbrain.harness.addons.tracing import UPTIME_US, current_cpu
from splitbrain.harness.addons.virtual import cpu, environment, file_view, streams
from splitbrain.harness.addons.virtual.container_view import ContainerView
from splitbrain.harness.addons.virtual.disks import VirtualDisk
from splitbrain.harness.addons.virtual.file_view import DATA, PRIVATE, FileView
from splitbrain.harness.addons.virtual.host import Host
from splitbrain.harness.addons.virtual.net import udp
from splitbrain.harness.addons.virtual.net.internet import CLIENTS, CLIENTS_ADDRESS, Interface, Internet
from splitbrain.harness.addons.virtual.net.traffic import Traffic
from splitbrain.harness.clusters.real import retention
from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.clusters.real.host.process import describe_exit
from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.clusters.real.machines import (
    LINE_BYTES_MAX,
    Launch,
    Machines,
    PipedProcess,
    command_as_node,
    empty_directory,
    read_local_assertions,
)
from splitbrain.harness.definition.config.credentials import masking
from splitbrain.harness.definition.config.dates import start_of
from splitbrain.harness.definition.config.paths import project_of
from splitbrain.harness.definition.drivers.base import Service
from splitbrain.harness.definition.drivers.node_commands import CommandResult
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.model import turn_s
from splitbrain.harness.seeds import Streams, pick
from splitbrain.harness.sim.kernel.clock import EPOCH_S, SimClock
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import SimNetwork
from splitbrain.harness.sim.properties import SDK_OUTPUT_VARIABLE
from splitbrain.nemesis.linux import backend, programs
from splitbrain.nemesis.linux.damage import inflict
from splitbrain.nemesis.linux.tracer import preload_of
from splitbrain.nemesis.linux.tracer.control import Command
from splitbrain.nemesis.node_exits import CrashStack
from splitbrain.nemesis.sites import SiteListener, Visit
from splitbrain.nemesis.target import Damage, DiskRule, LinkProbe, Meter, ProcessState

#: Each node draws its GOMAXPROCS from these. With 1, Go makes a quarter fewer system calls; 2 gives more interleavings.
GO_PROCESSORS = ("1", "1", "1", "2")
RETRIES_PER_FAILOVER = 20


class VirtualMachines(Machines):
    """Traced local processes on simulated links.

    Args:
        servers: the names of all hosts but the clients', with the nodes first; by default only the nodes.

    Attributes:
        links: the simulated network.
        traffic: the record of the packets on it.
        site_listener: called before each system call at which a fault can be injected (`nemesis.sites`).
        epoch_s: the Unix time at which the simulated clocks start.
        project: the directory of the user's adapter, if there is one.
        keeps_all_data: whether the nodes' files are kept for inspection, as in a replay that stops early.
    """

    _private = PRIVATE  # where servers see the harness's files
    has_private_folders = True
    poll_s_min = 0.5  # more frequent polls would cost more CPU time than a moderate load

    def __init__(
        self, plan: Plan, service: Service, directory: Path, tracer: Path, servers: Iterable[str] = ()
    ) -> None:
        # The backend for network faults is only a default here: the simulated links inject them.
        super().__init__(plan, service, directory, backend.choose(backend.parse("")))
        self.loop = SimLoop()  # type: ignore[abstract]  # see `harness.clusters.sim`
        self.traffic = Traffic(self.loop)
        # As on other real clusters, only a fault loses packets.
        self.links = SimNetwork(self.loop, Streams(plan.seed), replace(plan.network, loss=0.0, duplicate=0.0))
        if plan.follows_elections:  # with backoff, a deposed leader would miss the turn that it returns for
            self.links.prompt_retry_us = round(1e6 * turn_s(plan.config) / RETRIES_PER_FAILOVER)
        self.links.observer = functools.partial(udp.record, self.traffic, is_lost=True)
        self.hosts: dict[str, Host] = {}
        self._addresses = {
            name: f"10.0.0.{number}" for number, name in enumerate(servers or plan.nodes, start=1)
        }
        self._addresses[CLIENTS] = CLIENTS_ADDRESS
        self.site_listener: SiteListener | None = None
        self.internet = Internet(self.loop, self.links, self.traffic)
        self._tracer = tracer
        self._hides_kernel = plan.hides_kernel
        # Each node's file of Antithesis assertions, as the node sees it.
        self._assertion_files: dict[str, Path] = {}
        self._disks: dict[str, VirtualDisk] = {}
        # The nodes that have written to each data directory or volume.
        self._writers: dict[Path, set[str]] = {}
        self._views: dict[str, FileView | ContainerView] = {}
        self.epoch_s = int(start_of(plan.config.date).timestamp()) if plan.config.date else EPOCH_S
        self.project = project_of(plan.config.system)
        # The nodes' files might contain the run's secrets.
        self.keeps_all_data = plan.until_s is not None and not masking.sources()
        self._resources = contextlib.ExitStack()

    async def open(self, launch: Launch) -> None:
        self._resources.enter_context(_on_one_cpu())
        directory = scratch.make(self.plan.config.cluster).resolve()
        self._resources.callback(scratch.remove_tree, directory)
        self._resources.callback(self._save_data)
        # The file in which the tracers keep the simulated timestamps of files.
        self._file_times = directory / "file-times"
        self._file_times.touch()
        self._add_servers(directory)
        self._add_view(CLIENTS, directory, self._client_names())
        self._add_host(CLIENTS, PRIVATE)
        for node in self.nodes.values():
            node.ahead_ns = UPTIME_US * 1000  # a host's monotonic clock starts at this uptime, and ours at 0
        await self._launch_all(launch)

    async def _launch_all(self, launch: Launch) -> None:
        for name in self.nodes:
            await launch(name)

    def _client_names(self) -> dict[str, str]:
        """Return the address of each name that the clients can resolve."""
        return dict(self._addresses)

    def _add_servers(self, directory: Path) -> None:
        for name in self.nodes:
            data = self._data_of(name)
            data.mkdir(exist_ok=True)
            self._add_view(name, directory, self._addresses).add_node(data, self.project)
            self._add_host(name)
            self._add_disk(name, data, {DATA: data})

    def _add_view(self, name: str, directory: Path, names: Mapping[str, str]) -> FileView:
        view = self._views[name] = FileView(directory / "hosts" / name, preload_of(self._tracer))
        self._resources.callback(view.close)
        view.describe_machine(self._machine_files(name, name) | file_view.name_files(names))
        return view

    def _machine_files(self, host: str, hostname: str) -> dict[str, str]:
        files = file_view.machine_files(hostname, self._addresses[host], self.epoch_s)
        return files | file_view.KERNEL_FILES if self._hides_kernel else files

    def _file_view(self, name: str) -> FileView:
        view = self._views[name]
        assert isinstance(view, FileView), "it is no container"
        return view

    def _add_host(self, name: str, private: Path | None = None) -> Host:
        """Create a host whose view exists already. `private` overrides where it sees the harness's files."""
        # The directory for `run_command`, as the host sees it.
        commands_directory = (private or self._private) / ".commands"
        host = self.hosts[name] = Host(
            Interface(self.internet, name, self._addresses[name], SimClock(self.loop, self.epoch_s)),
            tracer=self._tracer,
            streams=self.links.streams,
            log=self.log_file(name),
            file_times=self._file_times,
            commands=(self._views[name].real_path(commands_directory), commands_directory),
        )
        host.machine_options = [*cpu.tracer_options(self.plan.cpu_model)]
        if self._hides_kernel:
            host.machine_options.append("--hide-kernel")
        if self.plan.avoids_idle_work:
            host.machine_options.append("--lazy-go-monitor")
        if name in self.nodes:
            host.exposures = self.nodes[name].faults_at
        self._resources.callback(host.terminate)
        self.log_file(name).touch()
        return host

    def _add_disk(self, node: str, root: Path, directories: Mapping[Path, Path]) -> None:
        if not self.fuse.is_used:
            return
        self._resources.enter_context(raised_limit())  # the disk keeps each unsynced file open
        rng = self.links.streams.stream(f"virtual/disk/{node}")
        disk = self._disks[node] = VirtualDisk(
            self.hosts[node],
            root,
            directories,
            self._writers,
            rng,
            model=self.plan.config.crash_model,
            volatile_files=self.service.volatile_files,
        )
        self.hosts[node].on_disk_call = disk.perform
        self.fuse.attach(node, disk)

    def _disk_options(self, host: str) -> list[str]:
        """Return the options that make a host's tracer report the changes to its data directories."""
        directories = self._disks[host].directories if host in self._disks else ()
        return [word for directory in directories for word in ("--disk", str(directory))]

    def finish_installation(self) -> None:
        """Do nothing. This hook for subclasses is called when the cluster is ready for the first time."""

    def _save_data(self) -> None:
        """Do nothing. In this hook, subclasses that keep the nodes' data elsewhere move it into the run directory."""

    def remove(self) -> None:
        self._resources.close()
        # Delete the nodes' files, except those that match the patterns in `service.keep`.
        if self.service.keep is not None and not self.keeps_all_data:
            for node in self._names:
                retention.tidy(self._data_of(node), self.service.keep, with_data=self.keeps_data)

    def facts(self) -> dict[str, Any]:
        return {
            "network_backend": None,
            "disk_backend": "tracer" if self._disks else None,
            "preempted_hosts": [name for name, host in self.hosts.items() if host.preemptions],
            "refused_calls": self.refused_calls(),
        }

    def discarded_files(self) -> Iterable[Path]:
        views = (view for view in self._views.values() if isinstance(view, FileView))
        return (file for view in views for file in view.changed_files())

    def refused_calls(self) -> list[str]:
        """Return the calls of nodes that failed as on a kernel without them."""
        return sorted(
            {call for name, host in self.hosts.items() if name in self.nodes for call in host.refused_calls}
        )

    # -- network

    async def bytes_received(self, node: str) -> int:
        return self.traffic.received_bytes[node]

    async def packets_sent(self, node: str) -> int:
        return self.traffic.deliveries[node, CLIENTS]

    async def start_clients(self, argv: Sequence[str]) -> streams.HostProcess:
        host = self.hosts[CLIENTS]
        return streams.HostProcess(
            host,
            host.start(
                argv, environment.client_variables(), self._file_view(CLIENTS).options(), has_pipes=True
            ),
            LINE_BYTES_MAX,
        )

    def kill_clients(self, process: PipedProcess) -> None:
        del process
        self.hosts[CLIENTS].terminate()

    async def dial(self, node: str) -> Connection:
        return await streams.dial(
            self.hosts[CLIENTS].interface, self.hosts[node].interface, self.service.client_port
        )

    def packets_met(self) -> Mapping[Meter, int]:
        return self.links.met

    async def probe_link(self, src: str, dst: str, count: int = 1, port: int = 0) -> LinkProbe:
        return self.links.probe(src, dst, count, port)

    # -- processes

    async def start(self, node: str) -> None:
        view = self._file_view(node)
        argv, variables, order = environment.node_launch(
            self._argv(sys.executable, node, DATA), self.service.secret_variables(), view
        )
        variables |= self.fuse.environment(DATA) | self._node_variables(node, DATA)
        variables |= environment.translated_secrets(variables, view)
        if order is not None and not environment.needs_launcher(order, self._data_of(node)):
            order = order.revealed(variables)
            programs.remove_empty_files(view.real_path(DATA / name) for name in order.remove_if_empty)
            argv, variables = order.commands[0], variables | order.environment
        self.hosts[node].start(
            argv,
            variables,
            [*view.options(), *self._disk_options(node), "--directory", str(DATA)],
            on_site=self._on_site if self.site_listener else None,
        )

    def _node_variables(self, node: str, data: Path) -> dict[str, str]:
        self._assertion_files[node] = Path(self._assertions_file(node, data, self._private))
        return {
            SDK_OUTPUT_VARIABLE: str(self._assertion_files[node]),
            "GOMAXPROCS": pick(self.links.streams.stream(f"virtual/go/{node}"), GO_PROCESSORS),
        } | self.service.secret_variables()

    def _on_site(self, visit: Visit) -> asyncio.Future[None] | None:
        """Pass a system call to `site_listener`, noting whether the node's current process has yet to become ready."""
        visit.is_recovering = not self.nodes[visit.node].incarnations[-1].was_ready
        return self.site_listener(visit) if self.site_listener else None

    async def run_command(self, node: str, command: Sequence[str], timeout_s: float) -> CommandResult:
        return await self.hosts[node].commands.run(self._command_beside(node, command, timeout_s))

    def _command_beside(self, node: str, arguments: Sequence[str], timeout_s: float) -> Command:
        """Return a command that runs next to a node's server, with the same user, directory and variables."""
        argv = command_as_node(self._argv(sys.executable, node, DATA), arguments, timeout_s)
        view = self._file_view(node)
        launch = environment.node_launch(argv, self.service.secret_variables(), view)
        secrets = environment.translated_secrets(self.service.secret_variables(), view)
        return Command(launch.argv, launch.variables | secrets, str(DATA))

    async def read_assertions(self, node: str) -> bytes | None:
        return read_local_assertions(self._views[node].real_path(self._assertion_files[node]))

    async def kill(self, node: str) -> None:
        self.hosts[node].kill()

    async def send_signal(self, node: str, number: signal.Signals) -> None:
        host = self.hosts[node]
        if number == signal.SIGSTOP:
            host.is_paused = True
        elif number == signal.SIGCONT:
            host.resume()
        elif number != signal.SIGKILL:  # after a SIGKILL the caller calls `kill`, which does the work
            host.send_signal(number)

    async def exit_status(self, node: str) -> str | None:
        return describe_exit(self.hosts[node].exit_code)

    def crash_of(self, node: str) -> CrashStack | None:
        return self.hosts[node].crash

    async def state(self, node: str) -> ProcessState:
        return "paused" if self.hosts[node].is_paused else "running"

    # -- disks

    async def set_disk(self, node: str, rule: DiskRule) -> None:
        self._disks[node].rule = rule

    async def disk_counts(self, node: str) -> Mapping[str, int]:
        # The unary plus drops the counts that are zero.
        return +self._disks[node].counts if node in self._disks else {}

    async def damage_disk(self, node: str, damage: Damage) -> str:
        return inflict(self._data_of(node), damage)

    async def wipe(self, node: str) -> None:
        empty_directory(self._data_of(node))

    def data_directories(self, node: str) -> Mapping[PurePosixPath, Path]:
        return {PurePosixPath(): self._data_of(node)}

    def _data_of(self, node: str) -> Path:
        return (self.directory / "nodes" / node).resolve()


@contextlib.contextmanager
def _on_one_cpu() -> Iterator[None]:
    """Keep this thread and its new children on one CPU; if possible, on one that no other virtual cluster uses."""
    allowed, cpu = os.sched_getaffinity(0), current_cpu()
    with socket.socket(socket.AF_UNIX) as claim:
        # An abstract socket name serves as a machine-wide lock, which is released when this process ends.
        for candidate in (cpu, *sorted(allowed)):
            with contextlib.suppress(OSError):
                claim.bind(f"\0splitbrain-cpu-{candidate}")
                cpu = candidate
                break
        os.sched_setaffinity(0, [cpu])
        try:
            yield
        finally:
            os.sched_setaffinity(0, allowed)
