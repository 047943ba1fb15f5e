"""Containers that somebody else made: looked at and broken from outside, with nothing installed in them.

Rules of this module
    1. Only a container whose processes run on this machine, in a network of their own, is ever touched: a rule in any
       other place would break the machine itself.
    2. Addresses are asked for again after each start: Docker may give another one.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters.docker.containers import short
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux import tree
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.network import CommandReach, Network

GONE_S = 10.0
POLL_S = 0.005
LOG_LINES_MAX = 200_000


class Deployed:
    """The containers of the nodes.

    Args:
        client: of the Docker engine.
        containers: the container of each node.

    Attributes:
        network: the one that all of them share.
        addresses: of each node in it.

    Raises:
        ConfigError: some cannot be tested from here.
    """

    def __init__(self, client: Any, containers: Mapping[str, Any]) -> None:
        self._client = client
        self._containers = dict(containers)
        self._pids: dict[str, int] = {}
        self._since = int(time.time())
        for node, container in containers.items():
            self._pids[node] = _pid_of(node, container)
        spaces = {node: _network_of(pid) for node, pid in self._pids.items()}
        for node, space in spaces.items():
            others = [other for other, one in spaces.items() if one == space and other != node]
            if space == _network_of(os.getpid()):
                raise ConfigError(
                    f"container {node} uses the network of this machine, which faults would affect too; remove "
                    "network_mode: host"
                )
            if others:
                raise ConfigError(f"{node} and {others[0]} share one network stack; name only one of them")
        self.network = self._shared()
        self.addresses = {node: self._address(node) for node in containers}

    def _networks(self, node: str) -> Mapping[str, Any]:
        found: Mapping[str, Any] = self._containers[node].attrs["NetworkSettings"]["Networks"]
        return {name: one for name, one in found.items() if one.get("IPAddress")}

    def _shared(self) -> str:
        first, *others = self._containers
        for name in self._networks(first):
            if all(name in self._networks(other) for other in others):
                return name
        raise ConfigError(
            f"{', '.join(self._containers)} share no network; connect them: docker network connect"
        )

    def _address(self, node: str) -> str:
        return str(self._networks(node)[self.network]["IPAddress"])

    def pid(self, node: str) -> int:
        """The first process of a container, as this machine numbers it."""
        return self._pids[node]

    def is_running(self, node: str) -> bool:
        """Whether that process is there."""
        return Path(f"/proc/{self._pids[node]}").exists()

    def kill(self, node: str) -> None:
        """SIGKILL to all of it, after which Docker does not start it by itself."""
        if self.is_running(node):
            self._containers[node].kill()
        deadline = time.monotonic() + GONE_S
        while self.is_running(node) or self._state(node)["Running"]:
            if time.monotonic() > deadline:
                raise SetupError(f"container {node} did not end")
            time.sleep(POLL_S)

    def start(self, node: str) -> None:
        """Start it, if it does not run; its address may be another one then."""
        self._containers[node].start()
        self._containers[node].reload()
        self._pids[node] = _pid_of(node, self._containers[node])
        self.addresses[node] = self._address(node)

    def _state(self, node: str) -> Mapping[str, Any]:
        self._containers[node].reload()
        state: Mapping[str, Any] = self._containers[node].attrs["State"]
        return state

    def how_it_ended(self, node: str) -> str:
        """What became of the process that was there."""
        state = self._state(node)
        if state["Running"]:
            return "a restart by Docker"
        return f"exit code {state['ExitCode']}" + (" (out of memory)" if state.get("OOMKilled") else "")

    @property
    def ids(self) -> list[str]:
        """Of the containers."""
        return [container.id for container in self._containers.values()]

    def logs(self, node: str) -> bytes:
        """What a container said since we are here."""
        said: bytes = self._containers[node].logs(since=self._since, tail=LOG_LINES_MAX)
        return said

    def network_by(self, backend: Backend) -> Network:
        """Their network, broken with the tools of this machine."""
        reach = CommandReach(
            lambda node, argv: ["nsenter", f"--target={self._pids[node]}", "--net", "--", *argv]
        )
        return Network(reach, self.addresses, backend)

    def names(self) -> str:
        """The names by which containers of the network know each other, as lines of /etc/hosts."""
        lines = []
        for container in self._client.containers.list(filters={"network": self.network}, ignore_removed=True):
            there = container.attrs["NetworkSettings"]["Networks"].get(self.network) or {}
            names = [container.name, *(there.get("Aliases") or ()), *(there.get("DNSNames") or ())]
            if there.get("IPAddress"):
                names.append(container.attrs["Config"]["Hostname"])
                lines.append(f"{there['IPAddress']} {' '.join(dict.fromkeys(names))}\n")
        return "".join(lines)


def named(client: Any, names: Sequence[str]) -> dict[str, Any]:
    """Running containers, by name.

    Raises:
        ConfigError: there is none of that name.
    """
    found = {}
    for name in names:
        try:
            found[name] = client.containers.get(name)
        except Exception as error:  # noqa: BLE001 - the SDK raises its own kinds, which we may not import
            if type(error).__name__ != "NotFound":
                raise SetupError(f"cluster 'compose': {short(error)}") from None
            there = ", ".join(one.name for one in client.containers.list(ignore_removed=True)) or "none"
            raise ConfigError(f"there is no container {name!r}; running: {there}") from None
    return found


def leave_whole(client: Any, ids: Sequence[str], backend: Backend) -> None:
    """Let containers be as they were before a run: all go on, and no rule of ours is left."""
    found = {}
    for one in ids:
        with contextlib.suppress(Exception):  # the SDK's own kinds: somebody has removed it
            container = client.containers.get(one)
            container.start()  # nothing happens where it runs
            container.reload()
            found[container.name] = container
    if found:
        deployed = Deployed(client, found)
        for node in found:
            tree.send(deployed.pid(node), signal.SIGCONT)
        asyncio.run(deployed.network_by(backend).heal())


def _pid_of(node: str, container: Any) -> int:
    """Its first process.

    Raises:
        ConfigError: it does not run, or not on this machine.
    """
    state = container.attrs["State"]
    if state["Status"] != "running":
        raise ConfigError(
            f"container {container.name} is {state['Status']}; start it with: docker start {container.name}"
        )
    pid = int(state["Pid"])
    try:  # every container has its own /etc/hostname there, so that no stranger is taken for it
        if container.id in Path(f"/proc/{pid}/mountinfo").read_text(encoding="utf-8"):
            return pid
    except OSError:
        pass
    raise SetupError(
        f"cluster 'compose': {node} does not run on this machine; start splitbrain where the Docker engine is"
    )


def _network_of(pid: int) -> str:
    return str(Path(f"/proc/{pid}/ns/net").readlink())
