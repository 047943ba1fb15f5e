"""The machines of `--cluster local`: each node is a process of this machine, in a network namespace of its own.

`real.machines.Machines` documents the methods. *Shims* are the `LD_PRELOAD` libraries for clock and disk faults.
`Netns.command(node, argv)` wraps a command line so that it runs in a node's namespace. With None for the node, it runs
in the namespace of the bridge between the nodes, where the clients and the load balancer are.

Each start of a node also gets a new mount namespace, with the node's `PrivateFolders`. Its commands run in there too.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import BinaryIO

from splitbrain._open_files import limit_restorer
from splitbrain.harness.clusters.base import LOAD_BALANCER
from splitbrain.harness.clusters.real import retention
from splitbrain.harness.clusters.real.faults import shims
from splitbrain.harness.clusters.real.faults.shims import ShimFiles
from splitbrain.harness.clusters.real.host import balancer, confinement, scratch
from splitbrain.harness.clusters.real.host.cgroups import Groups
from splitbrain.harness.clusters.real.host.commands import run_process
from splitbrain.harness.clusters.real.host.measurement_cache import cache_directory
from splitbrain.harness.clusters.real.host.private_folders import TMP, PrivateFolders
from splitbrain.harness.clusters.real.host.process import describe_exit, state_of
from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.clusters.real.machines import (
    Launch,
    Machines,
    command_as_node,
    empty_directory,
    read_local_assertions,
)
from splitbrain.harness.definition.config.paths import project_of
from splitbrain.harness.definition.drivers.base import Service
from splitbrain.harness.definition.drivers.node_commands import CommandResult
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SetupError
from splitbrain.harness.sim.properties import SDK_OUTPUT_VARIABLE
from splitbrain.nemesis.linux import power, shim, tree
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.children import finish, start
from splitbrain.nemesis.linux.damage import inflict
from splitbrain.nemesis.linux.mounts import MountError, MountNamespaces
from splitbrain.nemesis.linux.netns import HOLDER_MOUNTS, Netns, NetnsError
from splitbrain.nemesis.linux.network import Network
from splitbrain.nemesis.linux.shells import ShellReach
from splitbrain.nemesis.target import Damage, ProcessState

KILL_TIMEOUT_S = 10.0
CLOCK_TIMEOUT_S = 5.0


def build_shims(kinds: Sequence[str], directory: Path) -> dict[str, PurePosixPath]:
    """Compile the `LD_PRELOAD` libraries into a directory, or raise `SetupError`."""
    if kinds and os.statvfs(directory).f_flag & os.ST_NOEXEC:
        raise SetupError(
            f"cluster 'local': the fault {kinds[0]!r} loads a library from {directory.parent}, which is mounted "
            "noexec; name another directory in TMPDIR"
        )
    try:
        return {kind: PurePosixPath(shim.build(kind, directory, cache_directory())) for kind in kinds}
    except shim.ShimError as error:
        raise SetupError(f"cluster 'local': {error}") from None


class LocalMachines(Machines):
    """Processes of this machine, each in a network namespace of its own."""

    has_private_folders = True

    def __init__(self, plan: Plan, service: Service, directory: Path, backend: Backend) -> None:
        super().__init__(plan, service, directory, backend)
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._kills: dict[str, tree.Kill] = {}  # those that have begun
        self._orphans: dict[str, list[int]] = {}  # what each node that has exited left behind
        self._net: Netns | None = None
        self._scratch: Path | None = None  # a temporary directory for the shims and their control files
        self._cgroups: Groups | None = None
        self._libraries: Mapping[str, PurePosixPath] = {}  # the compiled shim of each kind
        self._mount_namespaces: MountNamespaces | None = None
        self._folders: dict[str, PrivateFolders] = {}
        self._private_files = contextlib.ExitStack()

    # -- opening and closing ------------------------------------------------------------------------------------

    async def open(self, launch: Launch) -> None:
        self._scratch = scratch.make(self.plan.config.cluster)
        self._libraries = build_shims(self.shim_kinds, self._scratch)
        self.shims = ShimFiles(self._scratch, self._names)
        self._cgroups = Groups(self._names, self.limits)
        try:
            self._net = Netns(self._names)
        except NetnsError as error:
            raise SetupError(f"cluster 'local': {error}") from None
        self._add_private_files(self._net, self._scratch)
        self.network = Network(
            ShellReach(self._net.command, self._net.namespace_of),
            self._net.addresses,
            self.backend,
            client_port=self.service.client_port,
            has_own_links=True,
        )
        if self.fuse.is_used:
            await asyncio.gather(*map(self._mount, self._names))
        await asyncio.gather(*(launch(node) for node in self._names))
        if self.plan.config.via == "lb":
            self._processes[LOAD_BALANCER] = balancer.spawn(
                self._net.command(None, []), self.service, self._net.addresses,
                f"{self._net.client_address}:{balancer.PORT}", self._scratch, self.log_file(LOAD_BALANCER),
            )  # fmt: skip

    def _add_private_files(self, net: Netns, control_directory: Path) -> None:
        directory = scratch.make("files").resolve()
        self._private_files.callback(scratch.remove_tree, directory)
        project = project_of(self.plan.config.system)
        for node in self._names:
            folders = self._folders[node] = PrivateFolders(directory / node / "folders", project)
            self._private_files.callback(folders.close)
            self._data_of(node).mkdir(exist_ok=True)
            folders.keep_real(self._data_of(node))
            folders.keep_real(control_directory)
        self._mount_namespaces = MountNamespaces(
            functools.partial(net.command, None, mounts=HOLDER_MOUNTS), is_confined=self.plan.is_confined
        )
        self._private_files.callback(self._mount_namespaces.close)

    async def _mount(self, node: str) -> None:
        """Put a FUSE disk over the node's directory; this process still sees the real one."""
        assert self._net is not None, "the cluster is opening"
        assert self.shims is not None, "the cluster is opening"
        data, enter_namespace = self._data_of(node), self._net.command(None, [])
        await self.fuse.mount(
            node, self._net.pid, data, real=data, rule_file=self.shims.disk_rule(node), prefix=enter_namespace
        )

    def client_command(self, argv: Sequence[str]) -> Sequence[str]:
        assert self._net is not None, "the cluster is open"
        return self._net.command(None, argv)

    def addresses(self) -> dict[str, str]:
        assert self._net is not None, "the cluster is open"
        return dict(self._net.addresses)

    def remove(self) -> None:
        for process in self._processes.values():
            process.kill()
        for node in list(self._orphans):
            self._kill_orphans(node, timeout_s=0)
        self.fuse.close()
        for process in self._processes.values():
            process.wait(KILL_TIMEOUT_S)
        while self._kills:  # the run has ended in the middle of these
            self._kills.popitem()[1].finish(KILL_TIMEOUT_S)
        if self._cgroups is not None:
            self._cgroups.remove()
        if self._net is not None:
            self._net.close()
        self._private_files.close()
        if self._scratch is not None:
            shutil.rmtree(self._scratch, ignore_errors=True)
        if self.service.keep is not None:
            for node in self._names:
                retention.tidy(self._data_of(node), self.service.keep, with_data=self.keeps_data)

    async def dial(self, node: str) -> Connection:
        assert self._net is not None, "the cluster is open"
        sock = self._net.socket()
        try:
            sock.setblocking(False)
            address = (self._net.client_address, balancer.PORT)
            if node != LOAD_BALANCER:
                address = (self._net.addresses[node], self.service.client_port)
            await asyncio.get_running_loop().sock_connect(sock, address)
            return Connection(*await asyncio.open_connection(sock=sock))
        except BaseException:
            sock.close()
            raise

    # -- processes ----------------------------------------------------------------------------------------------

    async def exit_status(self, node: str) -> str | None:
        process = self._processes[node]
        if process.poll() is not None and node not in self._orphans:
            self._orphans[node] = tree.in_session(process.pid)
        return describe_exit(process.returncode)

    def _kill_orphans(self, node: str, timeout_s: float) -> None:
        if orphans := self._orphans.pop(node, None):
            tree.kill_orphans(self._processes[node].pid, orphans, timeout_s)

    async def kill(self, node: str) -> None:
        await self.send_signal(node, signal.SIGKILL)
        await asyncio.to_thread(self._processes[node].wait, KILL_TIMEOUT_S)
        if not await asyncio.to_thread(self._kills.pop(node).finish, KILL_TIMEOUT_S):
            raise SetupError(f"cluster 'local': a process of {node} did not end within {KILL_TIMEOUT_S:g} s")

    async def lose_unsynced(self, node: str, *, torn: bool) -> power.Loss:
        """Cut the node's files back to what the disk shim has recorded as synced."""
        assert self.shims is not None, "the cluster is open"
        return await asyncio.to_thread(power.cut, self._data_of(node), self.shims.synced(node), torn=torn)

    async def start(self, node: str) -> None:
        if node in self._orphans:
            await asyncio.to_thread(self._kill_orphans, node, KILL_TIMEOUT_S)
        data = self._data_of(node)
        argv = self._argv(sys.executable, node, data)
        environment = self._environment(node, data)
        self._folders[node].reveal_launch(argv, environment)
        self._renew_mounts(node)
        # setpriv makes the kernel kill the node when the harness exits.
        command = self._command_on(node, ["setpriv", "--pdeathsig", "KILL", *argv])
        if self._cgroups is not None:
            command = self._cgroups.command(node, command)
        with self.log_file(node).open("ab") as log:
            self._processes[node] = self._spawn(command, log, environment)

    async def run_command(self, node: str, command: Sequence[str], timeout_s: float) -> CommandResult:
        data, folders = self._data_of(node), self._folders[node]
        argv = command_as_node(self._argv(sys.executable, node, data), command, timeout_s)
        environment = self._base_environment(data) | self.service.secret_variables()
        mount_count = folders.mount_count
        folders.reveal_launch(argv, environment)
        if folders.mount_count != mount_count:  # the command names a directory that the server does not see
            self._renew_mounts(node)
        return await run_process(self._command_on(node, argv), environment)

    def _renew_mounts(self, node: str) -> None:
        assert self._mount_namespaces is not None, "the cluster is open"
        folders, directory = self._folders[node], str(Path.cwd())
        folders.reveal([directory])
        writable = [str(path) for path in (*folders.folders, self._data_of(node), self._scratch)]
        try:
            self._mount_namespaces.renew(node, folders.mounts(), directory, writable)
        except MountError as error:
            raise SetupError(
                f"cluster 'local': {node} cannot get its own /tmp, /var/tmp and /dev/shm: {error}; "
                "keep the project, its store and the server outside these folders, or use --cluster docker"
            ) from None

    def _command_on(self, node: str, argv: Sequence[str]) -> list[str]:
        assert self._net is not None, "the cluster is open"
        assert self._mount_namespaces is not None, "the cluster is open"
        if self.plan.is_confined:
            argv = [*confinement.WRAPPER, *argv]
        return self._net.command(node, argv, mounts=self._mount_namespaces.nsenter_options(node))

    def _spawn(
        self, command: list[str], log: BinaryIO, environment: Mapping[str, str]
    ) -> subprocess.Popen[bytes]:
        return subprocess.Popen(  # noqa: S603 - the system's own command line, without a shell
            command,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=subprocess.STDOUT,
            env=environment,
            start_new_session=True,
            preexec_fn=limit_restorer(),  # noqa: PLW1509 - it takes no lock
        )

    def _environment(self, node: str, data: Path) -> dict[str, str]:
        control_directory = PurePosixPath(str(self._scratch))
        variables = shims.environment(
            self.shim_kinds, self._libraries, control_directory, node, data, notes_synced=self._notes_synced
        )
        # This variable tells the system under test where to write the outcomes of its own assertions.
        variables[SDK_OUTPUT_VARIABLE] = self._assertions_file(node, data, control_directory)
        variables |= self.service.secret_variables() | self.fuse.environment(data)
        return self._base_environment(data) | variables

    def _base_environment(self, data: Path) -> dict[str, str]:
        """Return the variables that a node's server and its commands share, apart from the secrets."""
        inherited = confinement.variables(data) if self.plan.is_confined else dict(os.environ)
        return inherited | {"TMPDIR": str(TMP)} | self._launcher_variables()

    reads_assertions_cheaply = True

    async def read_assertions(self, node: str) -> bytes | None:
        file = Path(self._environment(node, self._data_of(node))[SDK_OUTPUT_VARIABLE])
        return read_local_assertions(self._folders[node].real_path(file))

    def discarded_files(self) -> Iterable[Path]:
        return (file for folders in self._folders.values() for file in folders.changed_files())

    def pids(self, node: str) -> Sequence[int]:
        return tree.members(self._processes[node].pid)

    def first_pid(self, node: str) -> int | None:
        process = self._processes.get(node)
        return process.pid if process is not None and process.returncode is None else None

    async def send_signal(self, node: str, number: signal.Signals) -> None:
        pid = self._processes[node].pid
        if number != signal.SIGKILL:
            tree.send(pid, number)
        elif node not in self._kills:  # with a FUSE disk, the signal comes some time before `kill`
            self._kills[node] = tree.Kill(pid)

    # -- probes and files ---------------------------------------------------------------------------------------

    async def state(self, node: str) -> ProcessState:
        try:
            stat = Path(f"/proc/{self._processes[node].pid}/stat").read_text(encoding="ascii")  # noqa: ASYNC240 - no disk
        except OSError:
            return "down"
        return state_of(stat)

    async def wall_ahead_ms(self, node: str) -> float:
        """Read the clock with a process that has the node's environment; the monotonic clock is the reference."""
        script = "import time; print(time.time() - time.monotonic())"
        process = await start(
            sys.executable, "-c", script, stdout=subprocess.PIPE,
            env=self._environment(node, self._data_of(node)),
        )  # fmt: skip
        try:
            output, _ = await asyncio.wait_for(process.communicate(), CLOCK_TIMEOUT_S)
        finally:
            await finish(process)
        return (float(output) - (time.time() - time.monotonic())) * 1000

    async def damage_disk(self, node: str, damage: Damage) -> str:
        return await asyncio.to_thread(inflict, self._data_of(node), damage)

    async def wipe(self, node: str) -> None:
        await asyncio.to_thread(empty_directory, self._data_of(node))

    def data_directories(self, node: str) -> Mapping[PurePosixPath, Path]:
        return {PurePosixPath(): self._data_of(node)}

    def _data_of(self, node: str) -> Path:
        return (self.directory / "nodes" / node).resolve()
