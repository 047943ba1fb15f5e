"""The `Machines` of `--cluster ssh`: node processes, files and faults on remote hosts.

The `Site` is the run's temporary installation on the hosts. Its methods block, so they are run in threads, through
`pool.call`.

A *shim* is an `LD_PRELOAD` library that injects clock or disk faults into a node. It shares a *shim file* with the
harness, which writes fault settings into it, while the shim writes its counters. The harness keeps a local copy, and
publishes each change to the host.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import shlex
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePosixPath

from splitbrain.harness.addons.ssh import hosts
from splitbrain.harness.addons.ssh.connections import CommandError, pool_for
from splitbrain.harness.addons.ssh.site import Site
from splitbrain.harness.clusters.base import LOAD_BALANCER
from splitbrain.harness.clusters.real import retention
from splitbrain.harness.clusters.real.faults import shims
from splitbrain.harness.clusters.real.faults.shims import ShimFiles
from splitbrain.harness.clusters.real.host import balancer, scratch
from splitbrain.harness.clusters.real.host.process import CLOCK_SCRIPT, ahead_ms, monotonic_ahead_ns, state_of
from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.clusters.real.machines import (
    ASSERTION_BYTES_MAX,
    Launch,
    LostHost,
    Machines,
    command_as_node,
)
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.base import Service
from splitbrain.harness.definition.drivers.node_commands import OUTPUT_BYTES_MAX, CommandResult
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SetupError
from splitbrain.harness.sim.properties import SDK_OUTPUT_VARIABLE
from splitbrain.nemesis.linux import damage as damages
from splitbrain.nemesis.linux import power
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.network import Network
from splitbrain.nemesis.target import Damage, ProcessState

LOOPBACK = "127.0.0.1"
FREE_PORT_TIMEOUT_S = 5.0


def login_of(config: Config) -> tuple[tuple[str, ...], str | None, str | None]:
    """Return the hosts, the private key and the file of known hosts."""
    return config.hosts, config.ssh_key, config.ssh_known_hosts


class SshMachines(Machines):
    """Hosts that are reached over ssh."""

    may_lose_hosts = True

    def __init__(self, plan: Plan, service: Service, directory: Path, backend: Backend) -> None:
        super().__init__(plan, service, directory, backend)
        hosts, key, known_hosts = login_of(plan.config)
        self._site = Site(pool_for(self._names, hosts, key, known_hosts))
        self._scratch: Path | None = None
        self._balancer: subprocess.Popen[bytes] | None = None
        self._balancer_port = 0

    async def open(self, launch: Launch) -> None:
        self._scratch = scratch.make(self.plan.config.cluster)
        site = self._site
        await site.open()
        self._addresses = site.addresses
        await asyncio.gather(*map(self._require_free_port, self._names))
        for node in self._names:
            self._argv("python3", node, self._data)  # collects the secrets of its files and variables
        await site.install(self.shim_kinds, self.service.secret_variables())
        if not self.service.is_bundled:  # a bundled server is part of the code just installed
            await asyncio.gather(
                *(site.pool.call(site.upload_programs, node, self.service.programs) for node in self._names)
            )
        for node in self._names:
            self.nodes[node].ahead_ns = await monotonic_ahead_ns(functools.partial(self._run_in_site, node))
        self.shims = ShimFiles(self._scratch, self._names)
        if self.shim_kinds:
            await self.shims.mirror(self.shim_kinds, self._run_in_site)
        self.network = Network(
            site,
            self._addresses,
            self.backend,
            python="python3",
            client_port=self.service.client_port,
            open_ports=sorted({hosts.PORT, *(host.port for host in site.pool.hosts.values())}),
        )
        await self.network.open()
        await asyncio.gather(*(launch(node) for node in self._names))
        for node in self._names:
            await site.pool.call(site.follow, node, self.log_file(node))
        if self.plan.config.via == "lb":
            self._balancer_port = balancer.free_port()
            self._balancer = balancer.spawn(
                [], self.service, self._addresses, f"{LOOPBACK}:{self._balancer_port}", self._scratch,
                self.log_file(LOAD_BALANCER),
            )  # fmt: skip

    async def _require_free_port(self, node: str) -> None:
        """Unlike a container or a namespace, a host may run a server of the user's, which would pass for the node."""
        try:
            async with asyncio.timeout(FREE_PORT_TIMEOUT_S):
                _, writer = await asyncio.open_connection(self._addresses[node], self.service.client_port)
        except OSError:
            return
        writer.close()
        raise SetupError(
            f"cluster 'ssh': {self._site.pool.hosts[node].shown} already has a server on port "
            f"{self.service.client_port}, which the clients would write to; stop it, or give the adapter another port"
        )

    def lost_hosts(self) -> Mapping[str, LostHost]:
        return self._site.lost_hosts()

    async def check_hosts(self) -> None:
        await self._site.check_hosts()

    async def _run_in_site(self, node: str, script: str) -> str:
        pool = self._site.pool
        output: bytes = await pool.call(pool.ask, node, f"cd {self._site.directory} && {script}")
        return output.decode()

    async def close(self) -> None:
        """Fetch the logs and the files to keep, then clean up the hosts."""
        await asyncio.gather(*(self._fetch_log(node) for node in self._names))
        await asyncio.gather(*(self._fetch_kept(node) for node in self._names))
        await self._site.close()

    async def _fetch_kept(self, node: str) -> None:
        """Download the node's files that the adapter asks for (`Service.keep`), and its data if the run needs it."""
        keep = self.service.keep or ()
        if keep or self.fetches_data:
            with contextlib.suppress(SetupError, CommandError, OSError):  # best effort, like the log
                script = retention.archive_script(
                    self._site.directory / "data", keep, with_data=self.fetches_data
                )
                archive = await self._site.pool.call(self._site.pool.run, node, script)
                retention.unpack(archive, self.directory / "nodes" / node)

    async def _fetch_log(self, node: str) -> None:
        try:
            await self._site.pool.call(self._site.log, node, self.log_file(node))
        except Exception as error:  # noqa: BLE001 - the cleanup must go on
            self.nodes[node].log_error = str(error) or type(error).__name__
        else:
            self.nodes[node].log_error = ""

    def remove(self) -> None:
        if self._balancer is not None:
            self._balancer.kill()
            self._balancer.wait()
        self._site.drop()
        if self._scratch is not None:
            shutil.rmtree(self._scratch, ignore_errors=True)

    async def dial(self, node: str) -> Connection:
        if node == LOAD_BALANCER:
            return Connection(*await asyncio.open_connection(LOOPBACK, self._balancer_port))
        return Connection(*await asyncio.open_connection(self._addresses[node], self.service.client_port))

    # -- processes ----------------------------------------------------------------------------------------------

    async def exit_status(self, node: str) -> str | None:
        status = await self._site.pool.call(self._site.describe_exit, node)
        if status is not None:
            await self._fetch_log(node)
        return status

    async def kill(self, node: str) -> None:
        await self._site.pool.call(self._site.kill, node)

    async def lose_unsynced(self, node: str, *, torn: bool) -> power.Loss:
        # The file in which the disk shim has recorded what was synced.
        synced = Path(self._site.directory / shims.file_of(node, shims.SYNCED))
        return power.loss_in(await self._run_tool(node, power.argv(self._data, synced, torn=torn)))

    async def start(self, node: str) -> None:
        site = self._site
        argv = self._argv("python3", node, self._data)
        environment = self._environment(node) | self._launcher_variables()
        try:
            await site.pool.call(site.start, node, argv, environment)
        except CommandError as error:
            raise SetupError(f"cluster 'ssh': {node} was not started: {error}") from None

    async def run_command(self, node: str, command: Sequence[str], timeout_s: float) -> CommandResult:
        argv = command_as_node(self._argv("python3", node, self._data), command, timeout_s)
        directory, pool = self._site.directory, self._site.pool
        line = f". {directory}/secrets; {shlex.join(['env', f'PYTHONPATH={directory}/code', *argv])}"
        return CommandResult.of(*await pool.call(pool.execute, node, line, timeout_s, OUTPUT_BYTES_MAX))

    def _environment(self, node: str) -> dict[str, str]:
        """Return the variables that load a node's shims, and that name its file of Antithesis assertions."""
        site = self._site
        libraries = {kind: site.library(kind) for kind in self.shim_kinds}
        site_directory = PurePosixPath(site.directory)
        return shims.environment(
            self.shim_kinds, libraries, site_directory, node, self._data, notes_synced=self._notes_synced
        ) | {SDK_OUTPUT_VARIABLE: self._assertions_file(node, self._data, site_directory)}

    async def read_assertions(self, node: str) -> bytes | None:
        file = shlex.quote(self._environment(node)[SDK_OUTPUT_VARIABLE])
        script = f"[ ! -f {file} ] || {{ echo; head -c {ASSERTION_BYTES_MAX} {file}; }}"
        output = await self._site.pool.call(self._site.pool.run, node, script)
        return output[1:] if output else None  # the newline tells an empty file from a missing one

    @property
    def _data(self) -> Path:
        return Path(self._site.directory / "data")

    async def state(self, node: str) -> ProcessState:
        return state_of(await self._site.pool.call(self._site.stat, node))

    async def wall_ahead_ms(self, node: str) -> float:
        environment = self._environment(node)
        return ahead_ms(await self._site.pool.call(self._site.run_script, node, CLOCK_SCRIPT, environment))

    async def send_signal(self, node: str, number: signal.Signals) -> None:
        await self._site.pool.call(self._site.signal, node, number)

    # -- files ----------------------------------------------------------------------------------------------------

    async def damage_disk(self, node: str, damage: Damage) -> str:
        return (await self._run_tool(node, damages.argv(self._data, damage))).strip()

    async def _run_tool(self, node: str, argv: Sequence[str]) -> str:
        """Run one of splitbrain's own tools on a node's host, and return its output."""
        environment = {"PYTHONPATH": f"{self._site.directory}/code"}
        output: str = await self._site.pool.call(self._site.run_script, node, shlex.join(argv), environment)
        return output

    async def wipe(self, node: str) -> None:
        await self._site.pool.call(self._site.run_script, node, f"rm -rf {self._data}", {})
