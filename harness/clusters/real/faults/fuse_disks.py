"""Chooses the backend for disk faults, and controls the FUSE servers of a run.

A *FUSE disk* is a file system that is mounted over a node's data directory. Its server (`nemesis.linux.fuse`), one
process for each node, journals unsynced changes, so that it can fail calls and simulate a power loss. The alternative
is the *shim*, an `LD_PRELOAD` library, which misses programs that bypass libc. By default FUSE is used where it works.

A *virtual* cluster runs real programs on simulated time, under a system call tracer. It keeps the same journal without
a mount, behind the same `DiskServer` interface.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import os
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any, Protocol

import msgspec

from splitbrain._origin import install_command
from splitbrain.harness.clusters.real.host.docker_context import engine_address
from splitbrain.harness.definition.config import availability
from splitbrain.harness.definition.config.cluster_kinds import cluster_kind
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.abilities import BEFORE_SYNC
from splitbrain.nemesis.linux import backend as backends
from splitbrain.nemesis.linux import disk
from splitbrain.nemesis.linux.fuse import mount
from splitbrain.nemesis.linux.power import Loss
from splitbrain.nemesis.target import DiskRule

SERVER = (sys.executable, "-m", "splitbrain.nemesis.linux.fuse.server")
ANSWER_TIMEOUT_S = 60.0
#: How long a power loss waits for the node's next sync, and for a particular sync that the rule chooses.
NEXT_SYNC_TIMEOUT_S, CHOSEN_SYNC_TIMEOUT_S = 0.1, 3.0
BLOCKED_SYNC_S = (
    0.03  # a sync stays blocked this long, so that a premature acknowledgement reaches its client
)
#: The fault capabilities (`nemesis.abilities`) whose names have these prefixes need a disk backend.
PREFIXES = ("disk", "crash-")


@functools.cache
def why_unavailable(cluster: str) -> str:
    """Return why this kind of cluster cannot have FUSE disks here, with the remedy; "" if it can."""
    if not availability.is_linux():
        return "FUSE disks need splitbrain to run on Linux, on the machine of the nodes"
    kind = cluster_kind(cluster)
    if kind.programs not in ("machine", "copied") or kind.is_traced:
        return f"cluster {cluster!r} has no FUSE disk; use --cluster local or docker"
    if not mount.has_binding():
        return f"the package {mount.BINDING} is not installed; {install_command('fuse')}"
    is_root = os.geteuid() == 0
    if kind.programs == "copied" and not (is_root and _is_engine_here()):
        other = ", or use --cluster local" if availability.available("local") else ""
        return f"a mount inside a container needs root on the Docker host; run splitbrain there{other}"
    return _trial_mount(is_root=is_root)


def _trial_mount(*, is_root: bool) -> str:
    unshare = ["unshare", *([] if is_root else ["--user", "--map-root-user"]), "--mount"]
    try:
        result = subprocess.run(  # noqa: S603 - our own command line
            [*unshare, *SERVER, "--check"],
            capture_output=True,
            text=True,
            check=False,
            timeout=ANSWER_TIMEOUT_S,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"a trial mount failed: {error}"
    if result.returncode:
        return f"a trial mount failed: {_last_line(result.stderr)}"
    return result.stdout  # `--check` prints why a mount is impossible, or nothing


def _is_engine_here() -> bool:
    """Whether the Docker engine's processes are visible to us.

    SO_PEERCRED gives the process ID of a socket's peer, or 0 if that process is outside our PID namespace.
    """
    with contextlib.suppress(OSError, SetupError, ImportError), socket.socket(socket.AF_UNIX) as engine:
        engine.settimeout(ANSWER_TIMEOUT_S)
        engine.connect(engine_address().removeprefix("unix://"))
        return engine.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED) != 0  # the first field is the process
    return False


def is_used(plan: Plan) -> bool:
    """Whether the nodes of this plan get FUSE disks, or on a virtual cluster their equivalent."""
    if plan.config.cluster_kind.is_traced:  # a virtual cluster
        return any(need.startswith("disk") for need in capabilities_of(plan))
    if plan.config.disk_backend != "auto":
        return plan.config.disk_backend == "fuse"
    return any(need.startswith(PREFIXES) for need in capabilities_of(plan)) and not why_unavailable(
        plan.config.cluster
    )


def capabilities_of(plan: Plan) -> set[str]:
    """Return the names (`nemesis.abilities`) of all that the plan's faults require of a cluster."""
    return {need for event in plan.faults for need in backends.needs(event.fault, plan.nodes)}


def why_unused(plan: Plan) -> str:
    """Return what keeps this plan's disk faults from using FUSE, with the remedy."""
    return why_unavailable(plan.config.cluster) or "--disk-backend is shim; remove that option"


def check(plan: Plan) -> None:
    """Raise `SetupError` if the user or a fault asks for FUSE disks, and the run cannot have them."""
    if BEFORE_SYNC in capabilities_of(plan) and not is_used(plan):
        raise SetupError(f"a power loss with before_sync needs a FUSE disk, but {why_unused(plan)}")
    if plan.config.disk_backend == "fuse" and (why := why_unavailable(plan.config.cluster)):
        raise SetupError(f"the disk backend is 'fuse', but {why}")


def _last_line(text: str) -> str:
    return text.strip().rpartition("\n")[2] or "no message"


class DiskServer(Protocol):
    """Keeps the journal of one node, and takes the commands of `nemesis.linux.fuse.server`."""

    async def ask(self, *command: Any) -> Any:
        """Perform a command."""

    def problem(self) -> str:
        """Return an error message if it has failed, and else ""."""

    def close(self) -> None:
        """End it."""


class _Server:
    """The server of one node's disk. It ends when its standard input closes, so also if this process is killed.

    Args:
        node: the name of the node.
        command: `SERVER` and its arguments, prefixed if necessary by a command that enters the node's user namespace.
        log: the file for the server's errors; it is removed if there are none.
    """

    def __init__(self, node: str, command: Sequence[str], log: Path) -> None:
        self._node = node
        self._log = log
        self._lock = asyncio.Lock()
        # The number of lines that the server still owes us: its greeting at first, and then one for each command. A
        # cancelled caller leaves its line unread, so `ask` reads them all and returns the last.
        self._unread_lines = 1
        self._has_failed = False
        with log.open("ab") as errors:
            self._process = subprocess.Popen(  # noqa: S603 - our own command line
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, start_new_session=True,
                bufsize=0,
            )  # fmt: skip

    async def ask(self, *command: Any) -> Any:
        """Call a method of `nemesis.linux.fuse.server.Commands`; raise `SetupError` if the server has failed."""
        assert self._process.stdin is not None, "a pipe was asked for"
        async with self._lock:
            try:
                self._process.stdin.write(json.dumps(command).encode() + b"\n")
                self._unread_lines += 1
                async with asyncio.timeout(ANSWER_TIMEOUT_S):
                    while self._unread_lines:
                        line = await self._read_line()
                        self._unread_lines -= 1
                return json.loads(line)
            except (OSError, EOFError):
                self._has_failed = True
                raise SetupError(self.problem()) from None

    async def _read_line(self) -> bytes:
        assert self._process.stdout is not None, "a pipe was asked for"
        loop, readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._process.stdout, readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(self._process.stdout)
        if line := self._process.stdout.readline():  # the server writes whole lines
            return line
        raise EOFError

    def problem(self) -> str:
        """Return an error message if the server has ended or logged an exception, and else ""."""
        errors = self._log.read_text(encoding="utf-8", errors="replace") if self._log.exists() else ""
        if "Traceback" not in errors and not self._has_failed and self._process.poll() is None:
            return ""
        return f"the FUSE disk of {self._node} failed: {_last_line(errors)}; see {self._log}"

    def close(self) -> None:
        """End the server, and with it all calls that the node is waiting in."""
        is_healthy = not self.problem()
        self._process.kill()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.communicate(timeout=ANSWER_TIMEOUT_S)
        if is_healthy:
            self._log.unlink(missing_ok=True)


class FuseDisks:
    """The FUSE disks of one run. For a node without one, every method does nothing.

    Attributes:
        is_used: whether the run's nodes are to have them.
        missed_sync: the nodes whose last power loss was to happen at a chosen sync, which they never reached.
    """

    def __init__(self, plan: Plan, logs: Path) -> None:
        self.is_used = is_used(plan)
        self.missed_sync: set[str] = set()
        self._seed = plan.seed
        self._model = plan.config.crash_model
        self._logs = logs
        self._servers: dict[str, DiskServer] = {}

    def __contains__(self, node: str) -> bool:
        return node in self._servers

    async def mount(
        self, node: str, pid: int, path: Path, *, real: Path, rule_file: Path, prefix: Sequence[str] = ()
    ) -> None:
        """Serve the directory `real` on `path`, in the mount namespace of the process `pid`.

        `prefix` is the command line that enters the user namespace of that process, if it has its own.
        """
        if node in self._servers:
            self._servers.pop(node).close()
        arguments = map(str, (pid, path, real, rule_file, f"{self._seed}/{node}", self._model))
        self._servers[node] = _Server(node, [*prefix, *SERVER, *arguments], self._logs / f"{node}-disk.log")
        await self.starting(node)

    def attach(self, node: str, server: DiskServer) -> None:
        """Use a server that needs no mount, as on a virtual cluster."""
        self._servers[node] = server

    def environment(self, data: Path) -> dict[str, str]:
        """Return the variable that makes a node sync its initial files, so that a power loss does not discard them."""
        return {disk.DIRECTORY_VARIABLE: str(data)} if self.is_used else {}

    async def starting(self, node: str) -> None:
        """Prepare for a new incarnation of the node."""
        await self._ask(node, "reset")

    async def paused(self, node: str) -> None:
        """Complete the node's stalled or delayed file system calls; its SIGSTOP takes effect only when they return."""
        await self._ask(node, "let_pass")

    async def killed(self, node: str) -> None:
        """Fail the node's blocked file system calls; its SIGKILL takes effect only when they return."""
        await self._ask(node, "abort")

    async def block_sync(self, node: str, rule: DiskRule) -> None:
        """Wait for the node's next sync, or for the one that the rule chooses, and block it until the node is dead."""
        timeout_s = CHOSEN_SYNC_TIMEOUT_S if rule.before_sync else NEXT_SYNC_TIMEOUT_S
        sync_number = rule.before_sync or 1  # 1 is the next sync
        is_blocked = await self._ask(node, "hold", sync_number, rule.sync_path, timeout_s)
        if is_blocked:
            self.missed_sync.discard(node)
            await asyncio.sleep(BLOCKED_SYNC_S)

    async def lose_power(self, node: str, torn_write: float) -> Loss:
        """Discard the unsynced changes of a node that is down."""
        return msgspec.convert(await self._servers[node].ask("lose_power", torn_write), Loss)

    async def has_dropped_writes(self, node: str) -> bool:
        """Whether the node can still read writes that a failed sync has dropped."""
        return bool(await self._ask(node, "has_dropped_writes"))

    async def evict(self, node: str) -> Loss:
        """Discard the writes that a failed sync has dropped, as a page cache eviction would; the node must be down."""
        return msgspec.convert(await self._servers[node].ask("evict"), Loss)

    @contextlib.asynccontextmanager
    async def changing_files(self, node: str) -> AsyncIterator[None]:
        """Let the harness change the files of a node that is down; no power loss will undo that."""
        await self._ask(node, "sync_all")
        yield
        await self._ask(node, "sync_all")

    def problems(self) -> list[str]:
        """Return an error message for each server that has failed."""
        return [why for server in self._servers.values() if (why := server.problem())]

    def close(self) -> None:
        """End all servers."""
        while self._servers:
            self._servers.popitem()[1].close()

    async def _ask(self, node: str, *command: Any) -> Any:
        return await self._servers[node].ask(*command) if node in self._servers else None
