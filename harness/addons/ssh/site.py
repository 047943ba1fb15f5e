"""A run's files and processes on the hosts of an ssh cluster: a directory on each, with the node and the fault tools.

The *site* is this temporary installation as a whole. Each node has its own host, so a node's name also selects its
host. A *shim* is an `LD_PRELOAD` library that injects one kind of fault, such as "clock" or "disk", into a node.

The `Pool` holds the ssh connections. `pool.run` runs a command in a new session, and `pool.ask` in a persistent shell,
which is faster. `Host.shown` is "user@name", for messages.

Rules of this module
    1. All files are below one directory, `/tmp/splitbrain-...`; nothing is installed on the host. If `/tmp` is mounted
       noexec on any host, all hosts use another of `PLACES`.
    2. The hosts clean up however this process ends, and also if their connection is lost (`ssh.watchdog`).
    3. `sudo` starts a root shell, which runs only `tc`, `iptables`, `ip` and `nemesis.linux.fork_server`.
    4. A node's output goes to a file on its host, and is fetched from there.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import io
import shlex
import signal
import socket
import tarfile
import threading
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from splitbrain.harness.addons.ssh.connections import COMMAND_TIMEOUT_S, CommandError, Pool
from splitbrain.harness.addons.ssh.watchdog import Watchdog
from splitbrain.harness.clusters.real.host import bundle, scratch
from splitbrain.harness.clusters.real.host.process import describe_shell_exit
from splitbrain.harness.clusters.real.machines import LostHost
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux import tree
from splitbrain.nemesis.linux.reach import Conversation, NetworkError

SBIN = "PATH=$PATH:/usr/sbin:/sbin"
PYTHON_MIN = (3, 11)

PLACES = ("/tmp", "/var/tmp", "/dev/shm")  # noqa: S108 - the run's directory has a random name

# Prints five lines: user id, architecture, Python version, whether sudo works, and the `PLACES` that allow execution.
_PROBE_SCRIPT = """
id -u
uname -m
python3 -c 'import sys; print("%d.%d" % sys.version_info[:2])' 2>&1 | tail -n 1
sudo -n true 2>/dev/null && echo yes || echo no
for place in {places}; do
  trial=$(mktemp $place/splitbrain-trial-XXXXXX 2>/dev/null) || continue
  echo '#!/bin/sh' >$trial; chmod 700 $trial; $trial 2>/dev/null && printf '%s ' $place; rm -f $trial
done
echo
"""

# Prints the first IPv4 address of the interface at which this ssh connection has arrived.
_ADDRESS_SCRIPT = f"""
{SBIN}; set -- $SSH_CONNECTION; set -- $(ip -o address show to ${{3%\\%*}})
set -- $(ip -o -4 address show dev "$2"); echo ${{4%/*}}
"""

# A shell, the *keeper*, is the node's parent, and writes its exit status to the file `exit`. It adopts all that the
# node leaves behind, also in another session, and stays until the next start or the watchdog kills it with those.
_START = """
{tree}; {orphans}
cd {directory} || exit 1
. ./secrets
if keeper=$(cat keeper 2>/dev/null); then
  kill_orphans $(cat /proc/$keeper/task/*/children 2>/dev/null); signal KILL $keeper
fi
rm -f exit pid keeper || exit 1
setsid python3 -Sc 'import ctypes, os, sys
ctypes.CDLL(None).prctl({subreaper}, 1); os.execvp("sh", sys.argv[1:])' sh -c 'echo $$ >keeper
{command} </dev/null >>log 2>&1 & echo $! >pid.new; mv pid.new pid
wait $!; echo $? >exit.new; mv exit.new exit
while [ -e keeper ]; do sleep 60; done' </dev/null >/dev/null 2>&1 &
for i in $(seq 500); do [ -s pid ] && exit 0; sleep 0.01; done
echo "it was not started" >&2; exit 1
"""

# Copies the growing log to standard output, until standard input closes.
_FOLLOW = """
import select, sys
with open("log", "rb") as log:
    while not select.select([sys.stdin], [], [], 0.02)[0]:
        sys.stdout.buffer.write(log.read())
        sys.stdout.buffer.flush()
"""

# {tree} defines the shell function `signal`, which signals a process and all its descendants.
# The kill is over when all of them are gone.
_KILL = """
{tree}
cd {directory} || exit 1
signal STOP $(cat pid); pids=$(tree $(cat pid)); signal KILL $(cat pid)
for i in $(seq 500); do
  remaining=
  for pid in $pids; do [ ! -e /proc/$pid ] || remaining=$pid; done
  [ -s exit ] && [ -z "$remaining" ] && exit 0
  sleep 0.01
done
echo "it did not end" >&2; exit 1
"""


@dataclass(frozen=True, slots=True)
class HostFacts:
    """The properties of a host, as probed at the start."""

    sudo: str  # the prefix of a command that needs root; "false" if root is unavailable
    machine: str  # the architecture
    python: str  # the version, such as "3.11"
    address: str
    places: tuple[str, ...]  # those of `PLACES` that allow execution


class Site:
    """The directories and processes of one run on all hosts. Call `open` and `install` first, and `close` at the end.

    The synchronous methods block; async code runs them through `pool.call`.
    """

    def __init__(self, pool: Pool) -> None:
        self.pool = pool
        self.directory = PurePosixPath(PLACES[0], f"splitbrain-{uuid.uuid4().hex[:8]}")
        self.facts: dict[str, HostFacts] = {}
        self._watchdogs: dict[str, Watchdog] = {}
        self._followers: list[tuple[Any, threading.Thread]] = []  # the channel and thread of each `follow`

    @property
    def nodes(self) -> list[str]:
        """Names of all nodes."""
        return list(self.pool.hosts)

    @property
    def addresses(self) -> dict[str, str]:
        """The address at which each node is reached by the others."""
        return {node: facts.address for node, facts in self.facts.items()}

    async def open(self) -> None:
        """Connect to all hosts, probe them, and start the watchdogs, which create the directories.

        Raises:
            SetupError: a host cannot be reached, or lacks Python.
        """
        await asyncio.gather(*(self.pool.call(self._probe_host, node) for node in self.nodes))
        self.directory = PurePosixPath(self._choose_place(), self.directory.name)
        await asyncio.gather(*(self.pool.call(self._start_watchdog, node) for node in self.nodes))

    def _choose_place(self) -> str:
        for place in PLACES:
            if all(place in facts.places for facts in self.facts.values()):
                return place
        host_list = ", ".join(self.pool.hosts[node].shown for node in self.nodes)
        raise SetupError(
            f"cluster 'ssh': none of {', '.join(PLACES)} allows execution on all hosts ({host_list}); mount one of "
            "them there without noexec"
        )

    def _probe_host(self, node: str) -> None:
        host = self.pool.hosts[node]
        lines = self.pool.run(node, _PROBE_SCRIPT.format(places=" ".join(PLACES))).decode().splitlines()
        padded_lines = (*lines, "", "", "", "", "")  # a missing line counts as empty
        uid, machine, python, may_sudo, places = padded_lines[:5]
        version = tuple(int(part) for part in python.split(".") if part.isdigit())
        if version < PYTHON_MIN:
            raise SetupError(
                f"cluster 'ssh': {host.shown}: Python is {python or 'missing'}; install Python 3.11 or newer there"
            )
        if uid == "0":
            sudo = ""
        elif may_sudo == "yes":
            sudo = "sudo -n"
        else:
            sudo = "false"  # as a prefix, this makes every command that needs root fail
        self.facts[node] = HostFacts(sudo, machine, python, _address(self.pool, node), tuple(places.split()))

    def _start_watchdog(self, node: str) -> None:
        facts = self.facts[node]
        self._watchdogs[node] = Watchdog(self.pool, node, self.directory, facts.address, facts.sudo)

    def lost_hosts(self) -> dict[str, LostHost]:
        """Return the hosts that are known to be lost, by node. This does not block."""
        watchdogs = sorted(self._watchdogs.items())
        return {node: watchdog.loss for node, watchdog in watchdogs if watchdog.loss is not None}

    async def check_hosts(self) -> None:
        """Bring `lost_hosts` up to date."""
        await asyncio.gather(*(self.pool.call(watchdog.beat) for watchdog in self._watchdogs.values()))

    async def install(self, kinds: Sequence[str], secrets: Mapping[str, str]) -> None:
        """Copy splitbrain's code, its dependencies, the shims of these kinds, and secret variables to all hosts."""
        # Build first, one after another: hosts with the same Python and architecture then share a cached bundle.
        bundles = {}
        for node in self.nodes:
            facts = self.facts[node]
            bundles[node] = await self.pool.call(_build_bundle, facts.python, facts.machine, tuple(kinds))
        await asyncio.gather(
            *(self.pool.call(self._install, node, bundles[node], kinds, secrets) for node in self.nodes)
        )

    def _install(self, node: str, packed: bytes, kinds: Sequence[str], secrets: Mapping[str, str]) -> None:
        libraries = " ".join(str(self.library(kind)) for kind in kinds)
        exports = "".join(f"export {name}={shlex.quote(value)}\n" for name, value in secrets.items())
        try:
            self.pool.run(node, f"umask 077; cat >{self.directory}/secrets", exports.encode())
            self.pool.run(node, f"mkdir {self.directory}/code && tar -xzf - -C {self.directory}/code", packed)
            # Check now that the code can be imported and the shims can be loaded there.
            self.pool.run(
                node,
                f"cd {self.directory}/code && python3 -c '"
                "import ctypes, sys, splitbrain.raft.server, splitbrain.nemesis.linux.fork_server; "
                f"[ctypes.CDLL(name) for name in sys.argv[1:]]' {libraries}",
            )
        except CommandError as error:
            raise SetupError(f"cluster 'ssh': {self.pool.hosts[node].shown}: {error}") from None

    def upload_programs(self, node: str, programs: Sequence[Path]) -> None:
        """Copy local programs into the subdirectory `programs` on a node's host."""
        directory = self.directory / "programs"
        self.pool.run(node, f"mkdir {directory}")
        for program in programs:
            self.pool.put(node, directory / program.name, program.read_bytes())
        self.pool.run(node, f"chmod -R a+rx {directory}")

    def library(self, kind: str) -> PurePosixPath:
        """Return the path on the hosts of the shim of this kind."""
        return self.directory / "code" / bundle.SHIMS / f"libsb{kind}.so"

    async def close(self) -> None:
        """Make all watchdogs clean up, wait for them, and close the connections."""
        try:
            await asyncio.gather(
                *(self.pool.call(watchdog.clean_up) for watchdog in self._watchdogs.values())
            )
        finally:
            self.drop()

    def drop(self) -> None:
        """Close the connections without waiting; the watchdogs clean up by themselves."""
        for watchdog in self._watchdogs.values():
            watchdog.release()
        for channel, thread in self._followers:
            with contextlib.suppress(OSError, EOFError):  # the connection is lost
                channel.close()
            thread.join(COMMAND_TIMEOUT_S)
        self._followers.clear()
        self.pool.close()

    # -- the node's process -------------------------------------------------------------------------------------

    def start(self, node: str, argv: Sequence[str], environment: Mapping[str, str]) -> None:
        """Start a node's process in the background, with its output appended to the log."""
        variables = [f"{name}={value}" for name, value in environment.items()]
        command = shlex.join(
            ["env", f"PYTHONPATH={self.directory}/code", "PYTHONUNBUFFERED=1", *variables, *argv]
        )
        if "'" in command:
            raise SetupError(f"cluster 'ssh': the command line of {node} needs quotes: {command}")
        script = _START.format(
            directory=self.directory,
            command=command,
            tree=tree.SHELL,
            orphans=tree.ORPHANS_SHELL,
            subreaper=tree.PR_SET_CHILD_SUBREAPER,
        )
        self.pool.ask(node, script)

    def kill(self, node: str) -> None:
        """Send SIGKILL to a node, and wait until all its processes are gone."""
        self.pool.ask(node, _KILL.format(directory=self.directory, tree=tree.SHELL))

    def signal(self, node: str, number: signal.Signals) -> None:
        """Send a signal to a node."""
        self.pool.ask(node, f"{tree.SHELL}; signal {number.name} $(cat {self.directory}/pid)")

    def describe_exit(self, node: str) -> str | None:
        """Describe how a node's process ended; return None while it runs."""
        code = self.pool.ask(node, f"cat {self.directory}/exit 2>/dev/null || true").decode().strip()
        if not code:
            return None
        # The exit is the node's own only if the watchdog is still waiting. Otherwise that has killed it.
        watchdog = self._watchdogs[node]
        watchdog.beat()
        if watchdog.loss is not None:
            raise SetupError(watchdog.loss.message)
        return describe_shell_exit(int(code))

    def stat(self, node: str) -> str:
        """Return the node's `/proc/PID/stat`, or "" if the process is gone."""
        return self.pool.ask(node, f"cat /proc/$(cat {self.directory}/pid)/stat 2>/dev/null || true").decode()

    def run_script(self, node: str, script: str, environment: Mapping[str, str]) -> str:
        """Run a shell script on a node's host with these environment variables, and return its output."""
        variables = [f"{name}={value}" for name, value in environment.items()]
        return self.pool.ask(node, shlex.join(["env", *variables, "sh", "-c", script])).decode()

    def log(self, node: str, local_file: Path) -> None:
        """Copy a node's log to the local file `local_file`."""
        self.pool.get(node, self.directory / "log", local_file)

    def follow(self, node: str, local_file: Path) -> None:
        """Stream a node's log into the local file `local_file`, in a thread, until the connection closes."""
        script = f"cd {self.directory} && touch log && exec python3 -Sc {shlex.quote(_FOLLOW)}"
        channel = self.pool.open_channel(node, script)
        channel.settimeout(None)
        local_file.touch()
        thread = threading.Thread(target=_copy_to_file, args=(channel, local_file), daemon=True)
        self._followers.append((channel, thread))
        thread.start()

    # -- for the network ----------------------------------------------------------------------------------------

    def _root_command(self, argv: Sequence[str]) -> str:
        return f"{SBIN} PYTHONPATH={self.directory}/code {shlex.join(argv)}"

    def _ask_root(self, node: str, argv: Sequence[str], stdin: str) -> str:
        return self.pool.ask(node, self._root_command(argv), stdin, sudo=self.facts[node].sudo).decode()

    async def run(self, node: str, argv: Sequence[str], stdin: str = "") -> str:
        """Run a command as root, and return its output; see `nemesis.linux.reach.Reach`."""
        try:
            return await self.pool.call(self._ask_root, node, argv, stdin)
        except (CommandError, SetupError, OSError) as error:
            raise NetworkError(str(error)) from None

    async def talk(self, node: str, argv: Sequence[str]) -> Conversation:
        """Start a program as root."""
        try:
            script = f"{self.facts[node].sudo} sh -c {shlex.quote(self._root_command(argv))}"
            channel = await self.pool.call(self.pool.open_channel, node, script.strip())
        except (SetupError, OSError) as error:
            raise NetworkError(str(error)) from None
        return _Conversation(self.pool, channel)

    def namespace_of(self, node: str) -> str:
        del node
        return ""


class _Conversation:
    """A program on a host that reads and writes lines."""

    def __init__(self, pool: Pool, channel: Any) -> None:
        self._pool = pool
        self._channel = channel
        self._received = b""

    async def send(self, lines: str) -> None:
        try:
            await self._pool.call(self._channel.sendall, f"{lines}\n".encode())
        except (OSError, EOFError):
            raise NetworkError("it has ended") from None

    async def read_line(self) -> str:
        return await self._pool.call(self._read_line)

    def _read_line(self) -> str:
        try:
            while b"\n" not in self._received:
                part = self._channel.recv(1 << 16)
                if not part:
                    error: bytes = self._channel.recv_stderr(1 << 16)
                    raise NetworkError(error.decode(errors="replace").strip() or "it has ended")
                self._received += part
        except TimeoutError:
            raise NetworkError(f"it was silent for {COMMAND_TIMEOUT_S:g} s") from None
        line, _, self._received = self._received.partition(b"\n")
        return line.decode(errors="replace")

    async def close(self) -> None:
        await self._pool.call(self._close)

    def _close(self) -> None:
        try:
            self._channel.shutdown_write()
            self._channel.status_event.wait(COMMAND_TIMEOUT_S)  # `recv_exit_status` has no timeout
        except OSError:
            pass
        finally:
            self._channel.close()


def _copy_to_file(channel: Any, local_file: Path) -> None:
    with contextlib.suppress(OSError), local_file.open("r+b") as copy:
        while part := channel.recv(1 << 16):
            copy.write(part)
            copy.flush()


def _address(pool: Pool, node: str) -> str:
    """Return the IPv4 address at which the other nodes reach a host."""
    host = pool.hosts[node]
    if host.address:
        return host.address
    with contextlib.suppress(OSError):
        return str(socket.getaddrinfo(host.name, None, socket.AF_INET)[0][4][0])
    if address := pool.run(node, _ADDRESS_SCRIPT).decode().strip():
        return address
    raise SetupError(
        f"cluster 'ssh': {host.shown} has no IPv4 address for its node; give one as --node HOST=ADDRESS"
    )


@functools.cache
def _build_bundle(python: str, machine: str, kinds: tuple[str, ...]) -> bytes:
    """Build the compressed archive of everything that a node needs, for this Python version and architecture."""
    with scratch.temporary("bundle") as name:
        built = bundle.fill(Path(name), python, machine, kinds)
        if missing := [kind for kind in kinds if kind not in built]:
            raise SetupError(
                f"cluster 'ssh': the fault {missing[0]!r} needs a library that is compiled here for the "
                f"hosts; run splitbrain on {machine} Linux with a C compiler (on Debian: apt-get install "
                "gcc libc6-dev)"
            )
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=1) as tar:
            tar.add(name, arcname=".")
        return packed.getvalue()
