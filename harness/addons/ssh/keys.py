"""Offers a host the keys that `ssh` would: those of the agent, and then those in files."""

from __future__ import annotations

import contextlib
import socket
import subprocess
from collections.abc import Iterator
from typing import Any

import paramiko
from paramiko.auth_strategy import AuthStrategy, InMemoryPrivateKey

from splitbrain.harness.addons.ssh.hosts import RESOLVE_TIMEOUT_S, Host

AGENT_TIMEOUT_S = 60.0  # a password manager may ask its user


class NoKeyError(paramiko.AuthenticationException):  # type: ignore[misc]
    """The host has accepted no key. `unusable` says why some files were not tried."""

    def __init__(self, unusable: list[str]) -> None:
        super().__init__()
        self.unusable = unusable


class Keys(AuthStrategy):  # type: ignore[misc]
    """The keys for a host. If the user has given a file as `only_key`, no other key is tried."""

    def __init__(self, host: Host, only_key: str | None) -> None:
        super().__init__(ssh_config=None)
        self._host = host._replace(keys=(only_key,), keys_only=True) if only_key else host
        self._unusable: list[str] = []

    def authenticate(self, transport: Any) -> Any:
        with contextlib.ExitStack() as self._stack:
            try:
                return super().authenticate(transport)
            except paramiko.AuthenticationException:
                raise NoKeyError(self._unusable) from None

    def get_sources(self) -> Iterator[Any]:
        host = self._host
        if agent_keys := self._agent_keys():
            listed = "".join(map(_fingerprint_line, host.keys))
            named = [key for key in agent_keys if f" {key.fingerprint} " in listed]
            others = [] if host.keys_only else [key for key in agent_keys if key not in named]
            yield from (InMemoryPrivateKey(host.user, key) for key in (*named, *others))
        for file in host.keys:
            try:
                key = paramiko.PKey.from_path(file)
            except Exception as error:  # noqa: BLE001 - each format and each library has its own
                self._unusable.append(f"{file} cannot be used without an agent ({str(error)[:80]})")
            else:
                yield InMemoryPrivateKey(host.user, key)

    def _agent_keys(self) -> tuple[Any, ...]:
        """Like `ssh`, go on without an agent that does not answer."""
        with contextlib.suppress(OSError, paramiko.SSHException):
            if self._host.agent is None:
                return tuple(self._stack.enter_context(contextlib.closing(paramiko.Agent())).get_keys())
            connection = self._stack.enter_context(socket.socket(socket.AF_UNIX))
            connection.settimeout(AGENT_TIMEOUT_S)
            connection.connect(self._host.agent)
            agent = paramiko.agent.AgentSSH()
            agent._connect(connection)  # noqa: SLF001 - its public classes take the path only from the environment
            return tuple(agent.get_keys())
        return ()


def _fingerprint_line(file: str) -> str:
    """Return a line with the fingerprint of a public or private key, which needs no passphrase."""
    argv = ["ssh-keygen", "-l", "-E", "sha256", "-f", file]
    return subprocess.run(  # noqa: S603 - no shell
        argv,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        errors="replace",
        timeout=RESOLVE_TIMEOUT_S,
        check=False,
    ).stdout
