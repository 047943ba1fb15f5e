"""The user's containers, controlled through the Docker API alone, with nothing installed in them.

Rules of this module
    1. Only a container with a network namespace of its own is ever touched: a rule in any other place would break the
       machine, or another container.
    2. Addresses are read again after each start: Docker may assign others.
    3. A pause uses the freezer, since the first process of a container ignores SIGSTOP from inside.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import threading
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.containers import Box, short
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.network import Network
from splitbrain.nemesis.target import ProcessState

GONE_S = 10.0
POLL_S = 0.005


class Deployed:
    """The containers of the nodes.

    Args:
        client: of the Docker engine.
        containers: the container of each node.
        box: for their helper containers.

    Attributes:
        network: one that all of them share.
        addresses: of each node in it.

    Raises:
        ConfigError: some cannot be tested.
    """

    def __init__(self, client: Any, containers: Mapping[str, Any], box: Box) -> None:
        self._client, self._box = client, box
        self._containers = dict(containers)
        for node, container in containers.items():
            _check(node, container)
        self._started = {
            node: container.attrs["State"]["StartedAt"] for node, container in containers.items()
        }
        self._freezing = {node: threading.Lock() for node in containers}
        self._can_pause = can_pause(client)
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

    @property
    def networks(self) -> list[str]:
        """The networks of all nodes, the shared one first."""
        return list(
            dict.fromkeys(
                [self.network, *(name for node in self._containers for name in self._networks(node))]
            )
        )

    def is_near(self) -> bool:
        """Return whether the shared network's bridge is on this machine; else its addresses mean other hosts here."""
        network = self._client.networks.get(self.network)
        bridge = (network.attrs["Options"] or {}).get(
            "com.docker.network.bridge.name", f"br-{network.id[:12]}"
        )
        container = next(iter(self._containers.values()))
        try:  # another engine's bridge may have the same name, so a container must be one of our processes too
            mounts = Path(f"/proc/{container.attrs['State']['Pid']}/mountinfo").read_text(encoding="utf-8")
            return container.id in mounts and socket.if_nametoindex(bridge) > 0
        except OSError:
            return False

    def state(self, node: str) -> ProcessState:
        """Return the state of the incarnation that the run knows; one that Docker has restarted is down."""
        state = self._state(node)
        if not state["Running"] or state.get("Restarting") or state["StartedAt"] != self._started[node]:
            return "down"
        return "paused" if state["Paused"] else "running"

    def set_paused(self, node: str, *, is_paused: bool) -> None:
        """Freeze or thaw a container that runs."""
        with self._freezing[node]:
            if self._can_pause and self.state(node) == ("running" if is_paused else "paused"):
                (self._containers[node].pause if is_paused else self._containers[node].unpause)()

    def kill(self, node: str) -> None:
        """SIGKILL to all of it, after which Docker does not start it by itself."""
        if self._state(node)["Running"]:
            self._containers[node].kill()
        deadline = time.monotonic() + GONE_S
        while self._state(node)["Running"]:
            if time.monotonic() > deadline:
                raise SetupError(f"container {node} did not end")
            time.sleep(POLL_S)
        self._box.stop_helper(node)

    def start_paused(self, node: str) -> None:
        """Start a container and its helper. Its network has no rules yet, so it is paused at once."""
        container = self._containers[node]
        container.start()
        self._started[node] = self._state(node)["StartedAt"]
        _check(node, container)
        self.set_paused(node, is_paused=True)
        self.addresses[node] = self._address(node)
        self._start_helper(node)

    def start_helpers(self) -> None:
        """Give each node a helper container, and resume those that a killed run has left paused."""
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(self._start_helper, self._containers))
        for node in self._containers:
            self.set_paused(node, is_paused=False)

    def _start_helper(self, node: str) -> None:
        self._box.start_helper(node, images.node_image(), self._containers[node])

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

    def container(self, node: str) -> Any:
        """Return the SDK's object for a node's container."""
        return self._containers[node]

    def network_by(self, backend: Backend) -> Network:
        """Return their network, whose rules the helpers write."""
        return Network(
            self._box.reach(),
            self.addresses,
            backend,
            python=self._box.python,
            published_ports=self._published_ports,
        )

    def _published_ports(self, node: str) -> list[int]:
        """Return the ports of the Docker host through which other containers can reach a node."""
        ports = self._containers[node].attrs["NetworkSettings"]["Ports"] or {}
        bindings = (binding for listed in ports.values() for binding in listed or ())
        return sorted(
            {int(one["HostPort"]) for one in bindings if not one["HostIp"].startswith(("127.", "::1"))}
        )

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


def can_pause(client: Any) -> bool:
    """Return whether the engine has a freezer, which a rootless one has only with control groups v2."""
    return bool(client.info().get("CgroupDriver") != "none")


def leave_whole(client: Any, ids: Sequence[str], backend: Backend) -> None:
    """Let containers be as they were before a run: all go on, and no rule of ours is left."""
    found = {}
    for one in ids:
        with contextlib.suppress(Exception):  # the SDK's own kinds: it has been removed
            container = client.containers.get(one)
            (
                container.unpause if container.status == "paused" else container.start
            )()  # nothing happens if it runs
            container.reload()
            if container.status == "running":
                found[container.name] = container
    if found:
        box = Box(client)
        try:
            deployed = Deployed(client, found, box)
            deployed.start_helpers()
            asyncio.run(deployed.network_by(backend).heal())
        finally:
            box.remove()


def _check(node: str, container: Any) -> None:
    """Raise `ConfigError` unless the container runs, in a network namespace of its own."""
    if container.status not in ("running", "paused"):
        raise ConfigError(
            f"container {container.name} is {container.status}; start it with: docker start {container.name}"
        )
    mode = container.attrs["HostConfig"]["NetworkMode"]
    if mode == "host" or "host" in container.attrs["NetworkSettings"]["Networks"]:
        raise ConfigError(
            f"container {node} uses the network of this machine, which faults would affect too; remove "
            "network_mode: host"
        )
    if mode.startswith("container:"):
        raise ConfigError(f"{node} and another container share one network stack; name only that other one")
