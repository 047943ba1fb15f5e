"""The ssh connections to a cluster's hosts: one for each host, shared by all commands and file transfers.

Rules of this module
    1. Host keys are checked against known_hosts, and an unknown one is rejected unless the configuration of ssh
       allows it: an impostor would receive the commands for `sudo`.
    2. At most `CHANNELS_MAX` commands run on a host at a time, beside a few long-running programs and idle shells.
       That fits sshd's default of ten sessions. If it allows fewer, further connections are opened.
    3. A broken connection is reopened by its next user, with one attempt, unless the host was given up.
    4. Every wait has a timeout. paramiko blocks, so it runs in a bounded pool of threads.
    5. A command is a script for `sh`, whatever the login shell is. What the login prints is skipped.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import errno
import functools
import logging
import shlex
import shutil
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path, PurePosixPath
from typing import Any, TypeVar

import paramiko

from splitbrain.harness.addons.ssh.hosts import PORT, Host, parse_host
from splitbrain.harness.addons.ssh.keys import Keys
from splitbrain.harness.addons.ssh.known_hosts import HostKeyError, KnownHosts
from splitbrain.harness.addons.ssh.shell import Shells
from splitbrain.harness.errors import ConfigError, SetupError

T = TypeVar("T")

CONNECT_TIMEOUT_S = 10.0
COMMAND_TIMEOUT_S = 30.0
OUTPUT_POLL_S = 0.02
CHANNELS_MAX = 4
THREADS_MAX = 64
EXTRA_CONNECTIONS_MAX = 12  # for each host
GREETING_BYTES_MAX = 64 << 10  # what a login may print
_START_MARK = "splitbrain-starts"
#: paramiko may send the end of the input after a quick command's channel has closed, and sshd then disconnects.
_NO_INPUT = "exec </dev/null\n"

logging.getLogger("paramiko").addHandler(logging.NullHandler())  # it also logs the errors that it raises


class CommandError(RuntimeError):
    """A command on a host failed. The message gives the command, the host and the error output."""


class Pool:
    """The connections to all hosts. The methods block, so async code runs them through `call`.

    Args:
        hosts: by the name of the node.
        key: a file with the private key, or None to use the agent and the default keys.
        known_hosts: a file to use in addition to the user's own, or None.
    """

    def __init__(self, hosts: Mapping[str, Host], key: str | None, known_hosts: str | None) -> None:
        self.hosts = dict(hosts)
        self._key = key
        self._extra_known_hosts = (known_hosts,) if known_hosts else ()
        for file in self._extra_known_hosts:
            try:
                Path(file).open("rb").close()
            except OSError as error:
                raise ConfigError(f"{file}: {error.strerror}; fix --ssh-known-hosts") from None
        self._clients: dict[str, Any] = {}
        self._extra_clients: dict[str, list[Any]] = {node: [] for node in hosts}  # see rule 2
        self._given_up: set[str] = set()
        self._locks = {node: threading.Lock() for node in hosts}
        self._channel_limits = {node: threading.BoundedSemaphore(CHANNELS_MAX) for node in hosts}
        self._shells: dict[tuple[str, str], Shells] = {}  # by node and `sudo` prefix
        # For each host, one further thread waits for the helpers of network faults.
        thread_count = min(THREADS_MAX, CHANNELS_MAX * len(hosts)) + len(hosts)
        self._threads = ThreadPoolExecutor(thread_count, thread_name_prefix="ssh")

    async def call(self, work: Callable[..., T], *arguments: Any) -> T:
        """Run a blocking function in one of the pool's threads."""
        return await asyncio.get_running_loop().run_in_executor(self._threads, work, *arguments)

    # -- connections --------------------------------------------------------------------------------------------

    def connect(self, node: str) -> Any:
        """Return the paramiko client of a host, and connect first if it has no live connection.

        Raises:
            SetupError: the connection failed; the message gives the reason and a remedy.
        """
        with self._locks[node]:
            if node in self._given_up:
                raise SetupError(self.describe_loss(node))
            if not self._is_connected(node):
                self._clients[node] = self._open(self.hosts[node])
            return self._clients[node]

    def _is_connected(self, node: str) -> bool:
        client = self._clients.get(node)
        transport = None if client is None else client.get_transport()
        return transport is not None and bool(transport.is_active())

    def describe_loss(self, node: str) -> str:
        """Return the message for a connection that has worked, and is lost."""
        return (
            f"cluster 'ssh': the connection to {self.hosts[node].shown}, the host of {node}, was lost; check the "
            "network and sshd there, and run again"
        )

    def require_connection(self, node: str) -> None:
        """After a failure, raise `SetupError` if its cause is that the connection is lost."""
        if not self._is_connected(node):
            raise SetupError(self.describe_loss(node)) from None

    def give_up(self, node: str) -> None:
        """Close a host's connection for good. The commands that wait for it fail at once."""
        self._given_up.add(node)
        self._disconnect(node)

    def _disconnect(self, node: str) -> None:
        for client in filter(None, (self._clients.get(node), *self._extra_clients[node])):
            with contextlib.suppress(Exception):
                client.close()

    @contextlib.contextmanager
    def _connection(self, node: str) -> Iterator[Any]:
        """Lend a host's client. A connection that breaks meanwhile has many symptoms, which all get one message."""
        client = self.connect(node)
        try:
            yield client
        except (OSError, EOFError, CommandError, paramiko.SSHException):
            self.require_connection(node)
            raise

    def _open(self, host: Host) -> Any:
        known_hosts = KnownHosts(host._replace(known_hosts=host.known_hosts + self._extra_known_hosts))

        class Transport(paramiko.Transport):  # type: ignore[misc]
            @property
            def preferred_keys(self) -> tuple[str, ...]:
                return known_hosts.preferred(super().preferred_keys)

        client = paramiko.SSHClient()
        client.set_missing_host_key_policy(known_hosts)
        try:
            client.connect(
                host.name, host.port, host.user, auth_strategy=Keys(host, self._key),
                timeout=CONNECT_TIMEOUT_S, banner_timeout=CONNECT_TIMEOUT_S, auth_timeout=CONNECT_TIMEOUT_S,
                channel_timeout=COMMAND_TIMEOUT_S, transport_factory=Transport,
            )  # fmt: skip
            client.get_transport().set_keepalive(5)
        except Exception as error:  # noqa: BLE001 - `_remedy` explains each kind
            client.close()
            raise SetupError(f"cluster 'ssh': {host.shown}: {self._remedy(error, host)}") from None
        return client

    def _remedy(self, error: Exception, host: Host) -> str:
        """Describe why connecting failed, and what the user can do about it."""
        port_option = f"-p {host.port} " if host.port != PORT else ""
        if isinstance(error, HostKeyError):
            return str(error)
        if isinstance(error, paramiko.AuthenticationException):
            unusable = "".join(f"{why}; " for why in getattr(error, "unusable", ()))
            login = f"{port_option}{host.user}@{host.name}"
            remedy = f"name the key with --ssh-key, or install one with: ssh-copy-id {login}"
            return f"authentication failed; {unusable}{remedy}"
        if isinstance(error, paramiko.ssh_exception.IncompatiblePeer):
            return f"{error}; splitbrain connects with paramiko, so let sshd allow an algorithm that paramiko has"
        errors = list(getattr(error, "errors", {}).values())  # paramiko has one error for each address
        first_error = errors[0] if errors else error
        reason = getattr(first_error, "strerror", None) or str(error) or type(error).__name__
        return f"no connection ({reason}); check that sshd runs there"

    def close(self) -> None:
        """Close all connections, and wait for the threads."""
        for node in self.hosts:
            self._disconnect(node)
        self._threads.shutdown(wait=True)

    # -- commands -----------------------------------------------------------------------------------------------

    def open_channel(self, node: str, command: str) -> Any:
        """Start a command; the channel is its input and output. The caller closes it."""
        script = base64.b64encode(f"echo {_START_MARK}\n{command}".encode()).decode()
        with self._connection(node) as client:
            channel = self._open_session(node, client)
            channel.settimeout(COMMAND_TIMEOUT_S)
            channel.exec_command(
                f"exec sh -c 'eval \"$(echo {script} | base64 -d)\"'"
            )  # the same in every shell
            greeting = bytearray()
            while not greeting.endswith(f"{_START_MARK}\n".encode()):
                if not (byte := channel.recv(1)) or len(greeting) > GREETING_BYTES_MAX:
                    channel.close()
                    self.require_connection(node)
                    said = (greeting[-200:] or channel.recv_stderr(200)).decode(errors="replace").strip()
                    raise SetupError(
                        f"cluster 'ssh': {self.hosts[node].shown} runs no commands ({said!r}); the login needs a shell"
                    )
                greeting += byte
        return channel

    def _open_session(self, node: str, first_client: Any) -> Any:
        extra = self._extra_clients[node]
        for client in (first_client, *extra):
            transport = client.get_transport()
            with contextlib.suppress(
                paramiko.SSHException
            ):  # it is closed, or has all the sessions that sshd allows
                if transport is not None:
                    return transport.open_session(timeout=CONNECT_TIMEOUT_S)
        self.require_connection(node)
        if len(extra) < EXTRA_CONNECTIONS_MAX:
            extra.append(client := self._open(self.hosts[node]))
            with contextlib.suppress(paramiko.SSHException):
                return client.get_transport().open_session(timeout=CONNECT_TIMEOUT_S)
        raise SetupError(
            f"cluster 'ssh': {self.hosts[node].shown} refuses a session; raise its sshd's MaxSessions"
        )

    def run(self, node: str, command: str, stdin: bytes = b"") -> bytes:
        """Run a shell command in a new session, and return its standard output.

        Raises:
            CommandError: it failed, or took too long.
            SetupError: there is no connection.
        """
        with self._channel_limits[node], self._connection(node):
            channel = self.open_channel(node, command if stdin else _NO_INPUT + command)
            try:
                if stdin:
                    channel.sendall(stdin)
                    channel.shutdown_write()
                out = _read_to_end(channel.recv)
                error = _read_to_end(channel.recv_stderr)
                code = channel.recv_exit_status()
            except TimeoutError:
                raise CommandError(
                    f"{command[:80]!r} on {node} took more than {COMMAND_TIMEOUT_S:g} s"
                ) from None
            finally:
                channel.close()
        if code:
            self.require_connection(node)
            raise CommandError(f"{command[:80]!r} on {node} failed: {error.decode(errors='replace').strip()}")
        return out

    def execute(self, node: str, command: str, timeout_s: float, bytes_max: int) -> tuple[int, bytes, bytes]:
        """Run a user's command, and return its exit code, standard output and standard error.

        The command may be silent for all of `timeout_s`. If its output or its error output grows beyond `bytes_max`,
        return what has arrived so far, with the exit code -1.
        """
        out, error = bytearray(), bytearray()
        with (
            self._channel_limits[node],
            contextlib.closing(self.open_channel(node, _NO_INPUT + command)) as channel,
        ):
            deadline_s = time.monotonic() + timeout_s + COMMAND_TIMEOUT_S
            while max(len(out), len(error)) <= bytes_max:
                has_ended = channel.closed or (channel.eof_received and channel.exit_status_ready())
                if channel.recv_ready():
                    out += channel.recv(1 << 16)
                elif channel.recv_stderr_ready():
                    error += channel.recv_stderr(1 << 16)
                elif has_ended:
                    self.require_connection(node)  # a lost connection looks like the exit code -1
                    return channel.recv_exit_status(), bytes(out), bytes(error)
                elif time.monotonic() > deadline_s:
                    raise CommandError(f"a command on {node} took more than {timeout_s:g} s")
                else:
                    time.sleep(OUTPUT_POLL_S)
        return -1, bytes(out), bytes(error)

    def ask(self, node: str, command: str, stdin: str = "", *, sudo: str = "") -> bytes:
        """Like `run`, but in a persistent shell, which takes only one round trip. The input must be text.

        `sudo` is a prefix for the shell's command line, such as "sudo -n".

        Raises:
            CommandError: it failed, or took too long.
            SetupError: there is no connection.
        """
        with self._locks[node]:
            shells = self._shells.setdefault(
                (node, sudo), Shells(functools.partial(self.open_channel, node, f"{sudo} sh".strip()))
            )
        with self._channel_limits[node], self._connection(node):
            try:
                with shells.borrow() as shell:
                    answer = shell.ask(command, stdin)
            except (OSError, EOFError) as error:
                reason = (
                    f"took more than {COMMAND_TIMEOUT_S:g} s"
                    if isinstance(error, TimeoutError)
                    else str(error)
                )
                raise CommandError(f"{command[:80]!r} on {node}: {reason}") from None
        if answer.code:
            stderr = answer.error.decode(errors="replace").strip()
            raise CommandError(f"{command[:80]!r} on {node} failed: {stderr}")
        return answer.out

    # -- files --------------------------------------------------------------------------------------------------

    def put(self, node: str, path: PurePosixPath, data: bytes) -> None:
        """Write a file on a host."""
        self.run(node, f"cat >{shlex.quote(str(path))}", data)

    def get(self, node: str, path: PurePosixPath, local_file: Path) -> None:
        """Copy a file that only grows from a host to the local path `local_file`.

        That is not truncated first, so it keeps what an earlier copy has brought if this one fails.
        """
        local_file.touch()
        with (
            self._channel_limits[node],
            self._connection(node),
            local_file.open("r+b") as copy,
            contextlib.closing(self.open_channel(node, f"cat {shlex.quote(str(path))}")) as channel,
        ):
            shutil.copyfileobj(channel.makefile("rb"), copy)
            if channel.recv_exit_status():
                raise OSError(errno.EIO, f"{path} cannot be read on {node}")


def _read_to_end(receive: Callable[[int], bytes]) -> bytes:
    parts = []
    while part := receive(1 << 16):
        parts.append(part)
    return b"".join(parts)


def pool_for(nodes: Sequence[str], hosts: Sequence[str], key: str | None, known_hosts: str | None) -> Pool:
    """Return a pool for these nodes, whose `hosts` are the user's `--node` values."""
    return Pool(dict(zip(nodes, map(parse_host, hosts), strict=True)), key, known_hosts)
