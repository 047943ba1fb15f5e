"""`--cluster local`: nodes are processes of this machine, each in a network namespace of its own.

Rules of this module
    1. What the machine can do is tried before the run (`probe`), in a network made for that; a fault that it
       cannot do is refused (`check`) before anything of the run exists.
    2. Nodes hear nothing of the terminal (a session of their own), and end with this process however it ends
       (the kernel kills them: PR_SET_PDEATHSIG).
    3. The libraries that shift clocks and break disks are put in front of a node only where the plan has such a
       fault.

Theory of operation
    `nemesis.linux.netns` makes the network, `nemesis.linux.network` breaks it by tc or by a queue of packets, signals
    do the rest. Clients talk to nodes from the bridge's side: no rule ever names it, so they reach a node that is cut
    off from its peers. The data directories of nodes stay in the run's directory, for whoever wants to look.
"""

from __future__ import annotations

import asyncio
import functools
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import BinaryIO

from splitbrain.harness.clusters import abilities
from splitbrain.harness.clusters.base import LOAD_BALANCER
from splitbrain.harness.clusters.real import RealCluster, balancer, kept, remembered, scratch, shims
from splitbrain.harness.clusters.real.cgroups import Groups, limits_of
from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.clusters.real.process import state_of
from splitbrain.harness.clusters.real.shims import ShimFiles
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.plan import Plan
from splitbrain.harness.systems.base import Service
from splitbrain.harness.systems.external import ExternalService
from splitbrain.nemesis.linux import backend as backends
from splitbrain.nemesis.linux import power, shim, tree
from splitbrain.nemesis.linux.backend import Abilities
from splitbrain.nemesis.linux.children import finish, start
from splitbrain.nemesis.linux.damage import inflict
from splitbrain.nemesis.linux.netns import Netns, NetnsError
from splitbrain.nemesis.linux.network import Network
from splitbrain.nemesis.linux.shells import ShellReach
from splitbrain.nemesis.plan.faults import FaultError
from splitbrain.nemesis.target import Damage, ProcessState

KILL_TIMEOUT_S = 10.0
CLOCK_TIMEOUT_S = 5.0


@functools.cache
def probe() -> Abilities:
    """What can be done to a network of namespaces on this machine; takes about half a second, once.

    Raises:
        SetupError: there are no namespaces to be had.
    """
    try:
        with Netns(("probe",)) as net:
            return backends.parse(net.run("probe", ["sh"], backends.probe_script(sys.executable)))
    except (NetnsError, OSError, subprocess.SubprocessError) as error:
        raise SetupError(f"cluster 'local': {error}") from None


def _known() -> Abilities:
    """The same, as it was when it was last tried."""
    return remembered.recall("local", probe, Abilities)


def check(plan: Plan) -> None:
    """Refuse a plan that this machine cannot perform.

    Raises:
        ConfigError: a fault has no means here.
        SetupError: a tool is missing.
    """
    if shutil.which("setpriv") is None:
        raise SetupError("cluster 'local': setpriv not found; on Debian: apt-get install util-linux")
    try:
        faults = (event.fault for event in plan.faults)
        backends.check_faults(faults, plan.nodes, backends.choose(_known()), abilities.LOCAL)
    except FaultError as error:
        raise ConfigError(str(error)) from None
    if plan.config.via == "lb":
        balancer.require()
    Groups(("probe",), limits_of(plan)).remove()
    with scratch.passing("shims") as directory:
        _build(shims.needed(plan), Path(directory))


def _build(kinds: Sequence[str], directory: Path) -> dict[str, PurePosixPath]:
    if kinds and os.statvfs(directory).f_flag & os.ST_NOEXEC:
        raise SetupError(
            f"cluster 'local': the fault {kinds[0]!r} loads a library from {directory.parent}, which is mounted "
            "noexec; name another directory in TMPDIR"
        )
    try:
        return {kind: PurePosixPath(shim.build(kind, directory)) for kind in kinds}
    except shim.ShimError as error:
        raise SetupError(f"cluster 'local': {error}") from None


def _empty(directory: Path) -> None:
    """Remove all that is in a directory. It stays itself, since a FUSE disk may be mounted on it."""
    for entry in directory.glob("*"):
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        else:
            entry.unlink()


class LocalCluster(RealCluster):
    """See the module."""

    kind = "local"

    def __init__(self, plan: Plan, service: Service, directory: Path) -> None:
        super().__init__(plan, service, directory, backends.choose(_known()))
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._net: Netns | None = None
        self._scratch: Path | None = None
        self._groups: Groups | None = None
        self._libraries: Mapping[str, PurePosixPath] = {}

    # -- opening and closing ------------------------------------------------------------------------------------

    async def _begin(self) -> None:
        self._scratch = scratch.make(self.kind)
        self._libraries = _build(self._kinds, self._scratch)
        self._shims = ShimFiles(self._scratch, self._nodes)
        self._groups = Groups(self._nodes, self._limits)
        try:
            self._net = Netns(self._nodes)
        except NetnsError as error:
            raise SetupError(f"cluster 'local': {error}") from None
        self._network = Network(ShellReach(self._net.command), self._net.addresses, self._backend)
        if self._fuse.is_used:
            await asyncio.gather(*map(self._mount, self._nodes))
        await asyncio.gather(*(self._launch(node) for node in self._nodes))
        if self._plan.config.via == "lb":
            self._processes[LOAD_BALANCER] = balancer.spawn(
                self._net.command(None, []), self._service, self._net.addresses,
                f"{self._net.client_address}:{balancer.PORT}", self._scratch, self.log_file(LOAD_BALANCER),
            )  # fmt: skip

    async def _mount(self, node: str) -> None:
        """Put a FUSE disk over the node's directory; this process still sees the real one."""
        assert self._net is not None, "the cluster is opening"
        assert self._shims is not None, "the cluster is opening"
        data, enter = self._data_of(node), self._net.command(None, [])
        data.mkdir(exist_ok=True)
        await self._fuse.mount(
            node, self._net.pid, data, real=data, rule_file=self._shims.disk_rule(node), prefix=enter
        )

    def _client_command(self, argv: Sequence[str]) -> Sequence[str]:
        assert self._net is not None, "the cluster is open"
        return self._net.command(None, argv)

    def _node_addresses(self) -> dict[str, str]:
        assert self._net is not None, "the cluster is open"
        return dict(self._net.addresses)

    def _end(self) -> None:
        for process in self._processes.values():
            process.kill()
        self._fuse.close()
        for process in self._processes.values():
            process.wait(KILL_TIMEOUT_S)
        if self._groups is not None:
            self._groups.remove()
        if self._net is not None:
            self._net.close()
        if self._scratch is not None:
            shutil.rmtree(self._scratch, ignore_errors=True)
        if isinstance(self._service, ExternalService):
            for node in self._nodes:
                kept.tidy(self._data_of(node), self._service.keep)

    async def _dial(self, node: str) -> Connection:
        assert self._net is not None, "the cluster is open"
        end = self._net.socket()
        try:
            end.setblocking(False)
            address = (self._net.client_address, balancer.PORT)
            if node != LOAD_BALANCER:
                address = (self._net.addresses[node], self._service.client_port)
            await asyncio.get_running_loop().sock_connect(end, address)
            return Connection(*await asyncio.open_connection(sock=end))
        except BaseException:
            end.close()
            raise

    # -- processes ----------------------------------------------------------------------------------------------

    async def _ended(self, node: str) -> str | None:
        code = self._processes[node].poll()
        if code is None:
            return None
        return f"signal {signal.Signals(-code).name}" if code < 0 else f"exit code {code}"

    async def _kill(self, node: str) -> None:
        tree.send(self._processes[node].pid, signal.SIGKILL)
        await asyncio.to_thread(self._processes[node].wait, KILL_TIMEOUT_S)

    async def _lose(self, node: str, *, torn: bool) -> power.Loss:
        assert self._shims is not None, "the cluster is open"
        return await asyncio.to_thread(power.cut, self._data_of(node), self._shims.synced(node), torn=torn)

    async def _start(self, node: str) -> None:
        assert self._net is not None, "the cluster is open"
        data = self._data_of(node)
        argv = self._argv(sys.executable, node, data)
        command = self._net.command(
            node, ["setpriv", "--pdeathsig", "KILL", *argv], sees_mounts=self._fuse.is_used
        )
        if self._groups is not None:
            command = self._groups.command(node, command)
        with self.log_file(node).open("ab") as log:
            self._processes[node] = self._spawn(command, log, self._environment(node, data))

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
        )

    def _environment(self, node: str, data: Path) -> dict[str, str]:
        files = PurePosixPath(str(self._scratch))
        variables = shims.environment(
            self._kinds, self._libraries, files, node, data, notes_synced=self._notes_synced
        )
        return dict(os.environ) | variables | self._fuse.environment(data)

    def _programs(self, node: str) -> Sequence[int]:
        return tree.members(self._processes[node].pid)

    async def _signal(self, node: str, number: signal.Signals) -> None:
        tree.send(self._processes[node].pid, number)

    # -- the nemesis' side --------------------------------------------------------------------------------------

    async def _state(self, node: str) -> ProcessState:
        """The letter in `/proc/PID/stat`."""
        try:
            stat = Path(f"/proc/{self._processes[node].pid}/stat").read_text(encoding="ascii")  # noqa: ASYNC240 - no disk
        except OSError:
            return "down"
        return state_of(stat)

    async def _wall_ahead_ms(self, node: str) -> float:
        """From a process that is started as the node's is; the monotonic clock, which nobody shifts, is the measure."""
        script = "import time; print(time.time() - time.monotonic())"
        process = await start(
            sys.executable, "-c", script, stdout=subprocess.PIPE,
            env=self._environment(node, self._data_of(node)),
        )  # fmt: skip
        try:
            said, _ = await asyncio.wait_for(process.communicate(), CLOCK_TIMEOUT_S)
        finally:
            await finish(process)
        return (float(said) - (time.time() - time.monotonic())) * 1000

    async def damage_disk(self, node: str, damage: Damage) -> str:
        """Damage a file of a node that is down; that it may not start again is no surprise."""
        self._damaged(node)
        async with self._fuse.changing_files(node):
            return await asyncio.to_thread(inflict, self._data_of(node), damage)

    async def wipe(self, node: str) -> None:
        """Forget the node's files; it comes back as one that joins."""
        async with self._fuse.changing_files(node):
            await asyncio.to_thread(_empty, self._data_of(node))
        self._joins.add(node)

    def _data_of(self, node: str) -> Path:
        return (self._directory / "nodes" / node).resolve()
