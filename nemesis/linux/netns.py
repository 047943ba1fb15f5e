r"""A private network on one machine: a network namespace for each node, joined by a bridge.

1. No interface, route or named namespace appears on the host. Everything belongs to one "holder" process, which has its
   own network and mount namespaces and, without root, its own user namespace.
2. The network ends with its owner, the process that created it. The holder blocks on a pipe. When the owner closes that
   or dies, the holder exits, and the kernel removes the namespaces, interfaces and rules.
3. Every process inside has a *label*: the environment variable `OWNER_VARIABLE`, with its owner's identity (see
   `nemesis.linux.owners`). `sweep` kills exactly the labelled processes whose owner is gone, including stopped ones.

The namespaces are bind-mounted as files in a directory that only the holder sees, and that other processes reach
through /proc/HOLDER/root. `command` prefixes a command line with `nsenter`. Both nsenter and env call exec, so the
started process is the program itself, and receives signals directly.

        node n1  eth0 10.91.0.1 --- sb1 \
        node n2  eth0 10.91.0.2 --- sb2 -- bridge br0, 10.91.0.254: the side of the clients
        node n3  eth0 10.91.0.3 --- sb3 /
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from splitbrain.nemesis.linux.netns_sockets import SocketFactory
from splitbrain.nemesis.linux.owners import PROC, identity, is_alive, runs, space
from splitbrain.nemesis.plan.fault_base import FaultError

OWNER_VARIABLE = "SPLITBRAIN_OWNER"
DIRECTORY_PREFIX = "sb-netns-"
DEVICE = "eth0"
SUBNET = "10.91.0"
NODES_MAX = 200
OPEN_TIMEOUT_S = 20.0
TOOLS = ("unshare", "nsenter", "ip", "sh")
HOLDER_MOUNTS = ("--mount", "--root")

_LABEL = rb"%b=([^\0]*)" % OWNER_VARIABLE.encode()
# The pattern that finds the label in each file of /proc/PID.
# On a command line the label counts only where `Netns.command` puts it; `grep` or `docker run -e` may just mention it.
_LABEL_PATTERNS = {
    "environ": re.compile(rb"(?:^|\0)" + _LABEL),
    "cmdline": re.compile(rb"(?:^|\0--net=[^\0]*\0--\0)env\0" + _LABEL),
}

# The holder's script. It creates the bridge and the namespace of each node (the function `one`), prints "ready", and
# blocks in `cat` until its input is closed.
_HOLDER_SCRIPT = """
set -e
directory=$1; shift
mount -t tmpfs sb "$directory"
ip link set lo up
ip link add br0 type bridge
ip addr add {subnet}.254/24 dev br0
ip link set br0 up
one() {{
  : > "$directory/$1"
  unshare --net="$directory/$1" ip link set lo up
  ip -batch - <<END
link add sb$2 type veth peer name {device} netns $directory/$1
link set sb$2 master br0 up
END
  nsenter --net="$directory/$1" ip -batch - <<END
addr add {subnet}.$2/24 dev {device}
link set {device} up
END
}}
number=0; started=
for node in "$@"; do
  number=$((number + 1))
  one "$node" $number &
  started="$started $!"
done
for one in $started; do wait $one; done
echo ready
cat > /dev/null || true
umount --recursive --lazy "$directory"
rmdir "$directory"
"""


class NetnsError(RuntimeError):
    """Creating or using a namespace failed. The message has the system's error and, if known, a remedy."""


class Netns:
    """The namespaces of some nodes, which exist from construction until `close` or the end of this process.

    With `rootless` they are inside a user namespace. That is the default unless this process is root.

    Attributes:
        addresses: IPv4 address of each node.
        device: name of the network device in each namespace.
        client_address: address of the clients' side, where `command(None, ...)` runs.
    """

    def __init__(self, nodes: Sequence[str], *, rootless: bool | None = None) -> None:
        _check_nodes(nodes)
        self.addresses: Mapping[str, str] = {
            node: f"{SUBNET}.{number}" for number, node in enumerate(nodes, start=1)
        }
        self.device = DEVICE
        self.client_address = f"{SUBNET}.254"
        self._rootless = os.geteuid() != 0 if rootless is None else rootless
        self._directory = Path(tempfile.mkdtemp(prefix=f"{DIRECTORY_PREFIX}{os.getpid()}-"))
        self._socket_factory: SocketFactory | None = None
        self._holder = self._start_holder(nodes)

    @property
    def pid(self) -> int:
        """The process id of the holder, whose private mount namespace ends with this network."""
        return self._holder.pid

    def namespace_of(self, node: str | None) -> str:
        """Return the file of a node's network namespace, or that of the clients' if `node` is None."""
        return f"/proc/{self.pid}/root{self._directory}/{node}" if node else f"/proc/{self.pid}/ns/net"

    def command(self, node: str | None, argv: Sequence[str], *, mounts: Sequence[str] = ()) -> list[str]:
        """Return a command line that runs `argv` in a node's namespace, or in the clients' if `node` is None.

        `mounts` are the options of nsenter for a mount namespace: `HOLDER_MOUNTS`, or those of `nemesis.linux.mounts`.
        """
        user = ["--user", "--preserve-credentials"] if self._rootless else []
        variables = [f"{OWNER_VARIABLE}={identity(os.getpid())}", f"PATH={_search_path()}"]
        return [
            "nsenter",
            f"--target={self.pid}",
            *user,
            *mounts,
            f"--net={self.namespace_of(node)}",
            "--",
            "env",
            *variables,
            *argv,
        ]

    def run(self, node: str | None, argv: Sequence[str], stdin: str = "") -> str:
        """Run a command in a namespace and return its output; raise `NetnsError` if it fails."""
        done = subprocess.run(  # noqa: S603 - the caller's command, without a shell
            self.command(node, argv), input=stdin, capture_output=True, text=True, check=False, timeout=60
        )
        if done.returncode:
            raise NetnsError(f"{' '.join(argv)} in {node or 'the clients'} failed: {done.stderr.strip()}")
        return done.stdout

    def socket(self) -> socket.socket:
        """Return a TCP socket in the clients' namespace, with which this process can connect to a node."""
        if self._socket_factory is None:
            self._socket_factory = SocketFactory(lambda argv: self.command(None, argv))
        return self._socket_factory.socket()

    def close(self) -> None:
        """Kill all processes inside, and let the kernel remove the rest. Idempotent."""
        if self._holder.poll() is None:
            for pid in self._processes_inside():
                _kill(pid)
        if self._socket_factory is not None:
            self._socket_factory.close()
            self._socket_factory = None
        self._end_holder()
        shutil.rmtree(self._directory, ignore_errors=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _start_holder(self, nodes: Sequence[str]) -> subprocess.Popen[str]:
        missing = [tool for tool in TOOLS if shutil.which(tool, path=_search_path()) is None]
        if missing:
            self._directory.rmdir()
            raise NetnsError(
                f"{', '.join(missing)} not found; on Debian: apt-get install iproute2 util-linux"
            )
        user = ["--user", "--map-root-user"] if self._rootless else []
        script = _HOLDER_SCRIPT.format(subnet=SUBNET, device=DEVICE)
        argv = ["unshare", *user, "--net", "--mount", "sh", "-c", script, "sb-netns", str(self._directory)]
        holder = subprocess.Popen(  # noqa: S603 - our own script; names of nodes are checked
            [*argv, *nodes],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,  # Ctrl-C must reach only the owner, which still needs the namespaces to heal
            env=os.environ | {"PATH": _search_path(), OWNER_VARIABLE: identity(os.getpid())},
        )
        assert holder.stdout, "stdout was asked for as a pipe"
        if holder.stdout.readline() != "ready\n":
            _, error = holder.communicate()
            shutil.rmtree(self._directory, ignore_errors=True)
            raise NetnsError(
                f"no network namespaces here: {error.strip() or 'the holder ended'}; run as root or allow "
                "user namespaces (sysctl kernel.apparmor_restrict_unprivileged_userns=0 on Ubuntu 24.04, else "
                "kernel.unprivileged_userns_clone=1 and user.max_user_namespaces=1000)"
            )
        return holder

    def _end_holder(self) -> None:
        try:
            self._holder.communicate(timeout=OPEN_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._holder.kill()
            self._holder.communicate()

    def _processes_inside(self) -> Iterator[int]:
        """Yield the processes in our network namespaces, except the holder and its children."""
        our_namespaces = {_inode(Path(self.namespace_of(node))) for node in (*self.addresses, None)} - {None}
        for pid in _pids():
            is_holder_or_child = self._holder.pid in (pid, _parent(pid))
            if not is_holder_or_child and _inode(Path(f"/proc/{pid}/ns/net")) in our_namespaces:
                yield pid


def sweep() -> list[str]:
    """Kill the processes and remove the directories of owners that no longer exist.

    Return a message for each action. Those of failures begin with `could not`.
    """
    messages: list[str] = []
    our_pid_namespace = space()
    for pid in _pids():
        owner = _owner(pid)
        # In another PID namespace, such as a container, the owner's pid means a different process or none.
        if owner and space(pid) == our_pid_namespace and not is_alive(owner):
            name = _read(Path(f"/proc/{pid}/comm")).decode(errors="replace").strip() or "?"
            process = f"process {pid} ({name}), left by process {owner.partition(':')[0]}"
            try:
                os.kill(pid, signal.SIGKILL)
            except ProcessLookupError:
                continue
            except PermissionError:
                messages.append(
                    f"could not kill {process}: it is another user's; run as that user or as root"
                )
                continue
            messages.append(f"killed {process}")
    for directory in sorted(Path(tempfile.gettempdir()).glob(f"{DIRECTORY_PREFIX}*")):
        if _is_abandoned(directory):
            messages += remove_directory(directory)
    return messages


def remove_directory(directory: Path) -> list[str]:
    """Remove a leftover directory. Return a message about the outcome, or none if it did not exist."""
    errors: list[str] = []

    def record_error(_call: object, _path: object, exc_info: tuple[object, BaseException, object]) -> None:
        _, error, _ = exc_info
        if not isinstance(error, FileNotFoundError):
            errors.append(str(getattr(error, "strerror", "") or error))

    existed = directory.exists()
    shutil.rmtree(directory, onerror=record_error)
    if directory.exists():
        return [f"could not remove {directory}: {errors[0] if errors else 'it is still there'}"]
    return [f"removed {directory}"] if existed else []


def _is_abandoned(directory: Path) -> bool:
    """Whether both the directory's creator, whose pid is in its name, and its holder have ended."""
    creator_pid = directory.name.removeprefix(DIRECTORY_PREFIX).partition("-")[0]
    name = str(directory).encode()
    if creator_pid.isdigit() and runs(int(creator_pid)):
        return False
    # The holder has the directory as an argument on its command line.
    return not any(name in _read(Path(f"/proc/{pid}/cmdline")).split(b"\0") for pid in _pids())


def _check_nodes(nodes: Sequence[str]) -> None:
    if not 1 <= len(nodes) <= NODES_MAX:
        raise FaultError(f"{len(nodes)} nodes; a network of namespaces takes 1 to {NODES_MAX}")
    for node in nodes:
        if not node.replace("-", "").replace("_", "").isalnum():
            raise FaultError(f"node name {node!r} cannot name a namespace; use letters, digits, '-' and '_'")


def _search_path() -> str:
    """Return PATH plus the directories of `ip` and `tc`, which an ordinary user's PATH may lack."""
    return f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"


def _owner(pid: int) -> str | None:
    """Return a process's owner label: from its environment, or its command line if it was stopped before `env` ran."""
    for source, pattern in _LABEL_PATTERNS.items():
        if label := pattern.search(_read(Path(f"/proc/{pid}/{source}"))):
            return label[1].decode(errors="replace")
    return None


def _parent(pid: int) -> int:
    """Return the pid of a process's parent, or 0 if the process has ended."""
    # The line is "PID (NAME) STATE PARENT ...", and the name may contain spaces and parentheses.
    fields = _read(Path(f"/proc/{pid}/stat")).rpartition(b")")[2].split()
    return int(fields[1]) if len(fields) > 1 else 0


def _pids() -> list[int]:
    """Return the ids of all processes; none without `/proc`, where there are no namespaces either."""
    return sorted(int(entry.name) for entry in PROC.glob("[0-9]*") if entry.name.isdigit())


def _inode(path: Path) -> int | None:
    try:
        return path.stat().st_ino
    except OSError:
        return None


def _read(path: Path) -> bytes:
    """Return a file of `/proc`; empty if the process has ended or belongs to another user."""
    try:
        return path.read_bytes()
    except OSError:
        return b""


def _kill(pid: int) -> None:
    try:
        os.kill(pid, signal.SIGKILL)
    except (ProcessLookupError, PermissionError):
        return
