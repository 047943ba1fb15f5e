"""The user's containers, controlled through the Docker API alone, with nothing installed in them.

Network faults are injected by *helpers*: for each node, a sidecar container that shares its network namespace. An
*incarnation* is one start of a container; Docker's `StartedAt` identifies it.

Rules of this module
    1. Only a container with a network namespace of its own is ever touched: in a shared namespace, network faults
       would also hit the Docker host or another container.
    2. Addresses are read again after each start: Docker may assign others.
    3. A pause uses the cgroup freezer (`docker pause`), since PID 1 of a container ignores SIGSTOP from inside.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from docker.errors import APIError, NotFound
from docker.models.containers import Container

from splitbrain.harness.clusters.deployment import HEALTH_CHARS, STOP_GRACE_S, RestartPolicy, ServiceSpec
from splitbrain.harness.clusters.deployment_secrets import register_container_secrets
from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.engine import (
    ENGINE_ERRORS,
    Engine,
    error_summary,
    id_of,
    local_pid,
)
from splitbrain.harness.clusters.docker.run_containers import RunContainers
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux.backend import Backend
from splitbrain.nemesis.linux.network import Network
from splitbrain.nemesis.target import ProcessState

KILL_TIMEOUT_S = 10.0  # for a killed container to stop
POLL_S = 0.005
EXIT_NOTICE_S = 1.0  # how long the engine may still report a container as running after it has exited


class Deployed:
    """The user's containers that are the nodes of a run.

    Args:
        client: the Docker engine.
        containers: the container of each node.
        helpers: creates their helper containers.

    Attributes:
        networks: the networks of all nodes, the most widely shared one first.
        addresses: each node's address, in the first of these networks that it has.

    Raises:
        ConfigError: a container has no network namespace of its own, or no address.
    """

    def __init__(self, client: Engine, containers: Mapping[str, Container], helpers: RunContainers) -> None:
        self._client, self._helpers = client, helpers
        self._containers = dict(containers)
        for node, container in containers.items():
            _require_own_network(node, container)
        self._started_at = {
            node: container.attrs["State"]["StartedAt"] for node, container in containers.items()
        }
        self._pause_locks = {node: threading.Lock() for node in containers}
        self._paused_by_us: set[str] = set()
        self._can_pause = can_pause(client)
        self._can_join_paused = True
        nodes_per_network = Counter(name for node in containers for name in self._addresses_by_network(node))
        self.networks = [name for name, _ in nodes_per_network.most_common()]
        self.addresses = {node: self._address(node) for node in containers}

    def _addresses_by_network(self, node: str) -> dict[str, str]:
        """Return a node's address in each network. A container that is down has only its static addresses."""
        endpoints = self._containers[node].attrs["NetworkSettings"]["Networks"]
        return {
            name: address
            for name, endpoint in endpoints.items()
            if (address := endpoint.get("IPAddress") or (endpoint.get("IPAMConfig") or {}).get("IPv4Address"))
        }

    def _address(self, node: str) -> str:
        addresses = self._addresses_by_network(node)
        if not addresses:
            raise ConfigError(
                f"{node} is {self._containers[node].status} and has no IPv4 address; give it a network, or name the "
                "other nodes with --node"
            )
        # Prefer the most widely shared network. The node's own come last, in case it has joined another one since.
        return next(addresses[name] for name in (*self.networks, *addresses) if name in addresses)

    def has_local_bridge(self) -> bool:
        """Return whether the first network's bridge is on this machine, so that the nodes' addresses work here."""
        network = self._client.networks.get(self.networks[0])
        bridge = (network.attrs["Options"] or {}).get(
            "com.docker.network.bridge.name", f"br-{id_of(network)[:12]}"
        )
        # Take a running container if there is one; a stopped one has the PID 0.
        container = min(self._containers.values(), key=lambda candidate: not candidate.attrs["State"]["Pid"])
        try:  # another engine's bridge may have the same name, so a container must be one of our processes too
            return local_pid(container) is not None and socket.if_nametoindex(bridge) > 0
        except OSError:
            return False

    def state(self, node: str) -> ProcessState:
        """Return a node's state. If Docker has restarted it by itself, it counts as down: its incarnation ended."""
        state = self._state(node)
        if not state["Running"] or state.get("Restarting") or state["StartedAt"] != self._started_at[node]:
            return "down"
        return "paused" if state["Paused"] else "running"

    def set_paused(self, node: str, *, is_paused: bool) -> None:
        """Freeze or thaw a container that runs."""
        with self._pause_locks[node], self._unless_exited(node):
            if self._can_pause and self.state(node) == ("running" if is_paused else "paused"):
                if is_paused:
                    self._paused_by_us.add(node)
                    self._containers[node].pause()
                else:
                    self._containers[node].unpause()
                    self._paused_by_us.discard(node)

    def paused_from_outside(self, node: str) -> str | None:
        """Return the name of a container if it is paused, and not by `set_paused`."""
        with self._pause_locks[node]:
            is_foreign = node not in self._paused_by_us and self.state(node) == "paused"
        return self._containers[node].name if is_foreign else None

    @contextlib.contextmanager
    def _unless_exited(self, node: str) -> Iterator[None]:
        """Ignore an error of the engine if the container has exited, which it may do at any moment."""
        try:
            yield
        except APIError:
            deadline = time.monotonic() + EXIT_NOTICE_S
            while self.state(node) != "down":
                if time.monotonic() > deadline:
                    raise
                time.sleep(POLL_S)

    def terminate(self, node: str) -> None:
        """Send the container's stop signal to its first process, as `docker stop` does."""
        container = self._containers[node]
        with self._unless_exited(node):
            container.kill(container.attrs["Config"].get("StopSignal") or "SIGTERM")

    def cancel_restart(self, node: str) -> None:
        """End Docker's own wait for a restart, during which a container can be neither attached nor started."""
        if self._state(node).get("Restarting"):
            self.kill(node)

    def health_problem(self, node: str) -> str:
        """Return why the container's health check does not pass, or ""."""
        health = self._state(node).get("Health")
        if not health or health["Status"] == "healthy":
            return ""
        output = (
            " ".join(mask(health["Log"][-1]["Output"]).split())[-HEALTH_CHARS:] if health.get("Log") else ""
        )
        return f"its health check reports {health['Status']}" + (f": {output}" if output else "")

    def kill(self, node: str) -> None:
        """Send SIGKILL and wait for the container to stop; Docker does not restart it by itself after that."""
        with self._unless_exited(node):
            self._containers[node].kill()
        deadline = time.monotonic() + KILL_TIMEOUT_S
        while self._state(node)["Running"]:
            if time.monotonic() > deadline:
                raise SetupError(f"container {node} did not end")
            time.sleep(POLL_S)
        self._helpers.stop_helper(node)

    def start_paused(self, node: str) -> None:
        """Start a container and its helper. Its network has no rules yet, so it is paused as soon as possible."""
        container = self._containers[node]
        container.start()
        self._started_at[node] = self._state(node)["StartedAt"]
        self.set_paused(node, is_paused=self._can_join_paused)
        if self.state(node) == "down":
            return
        self.addresses[node] = self._address(node)
        try:
            self._start_helper(node)
        except APIError:  # Podman starts no container in the network of a paused one
            self.set_paused(node, is_paused=False)
            self._start_helper(node)
            self._can_join_paused = False
        self.set_paused(node, is_paused=True)

    def start_helpers(self) -> None:
        """Give each node a helper container, and resume those that a killed run has left paused."""
        for node in self._containers:
            self.set_paused(node, is_paused=False)
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(self._start_helper, self._containers))

    def _start_helper(self, node: str) -> None:
        with self._unless_exited(node):
            self._helpers.start_helper(node, images.node_image(), self._containers[node])

    def _state(self, node: str) -> Mapping[str, Any]:
        self._containers[node].reload()
        state: Mapping[str, Any] = self._containers[node].attrs["State"]
        return state

    def how_it_ended(self, node: str) -> str:
        """Describe how the node's latest incarnation ended, not counting any that Docker has started by itself."""
        state = self._state(node)
        if state["Running"] and not state.get("Restarting"):
            return "a restart by Docker"
        return f"exit code {state['ExitCode']}" + (" (out of memory)" if state.get("OOMKilled") else "")

    @property
    def ids(self) -> list[str]:
        """The IDs of the containers."""
        return [id_of(container) for container in self._containers.values()]

    def container(self, node: str) -> Container:
        """Return the SDK's object for a node's container."""
        return self._containers[node]

    def fault_network(
        self, backend: Backend, client_port: int = 0, *, has_own_links: bool = False
    ) -> Network:
        """Return the object that injects network faults among the nodes, through the helpers, with this backend."""
        return Network(
            self._helpers.reach(),
            self.addresses,
            backend,
            python=self._helpers.python,
            published_ports=self._published_ports,
            client_port=client_port,
            has_own_links=has_own_links,
        )

    def _published_ports(self, node: str) -> list[int]:
        """Return the ports of the Docker host through which other containers can reach a node."""
        ports = self._containers[node].attrs["NetworkSettings"]["Ports"] or {}
        bindings = (binding for listed in ports.values() for binding in listed or ())
        return sorted(
            {
                int(port_binding["HostPort"])
                for port_binding in bindings
                if not port_binding["HostIp"].startswith(("127.", "::1"))
            }
        )

    def hosts_lines(self) -> str:
        """Return the names by which the containers of these networks know each other, as lines of /etc/hosts."""
        lines = {}  # by container ID
        for network in reversed(self.networks):  # the most widely shared one comes last, so its line wins
            for container in self._client.containers.list(filters={"network": network}, ignore_removed=True):
                endpoint = container.attrs["NetworkSettings"]["Networks"].get(network) or {}
                names = [
                    str(container.name),
                    *(endpoint.get("Aliases") or ()),
                    *(endpoint.get("DNSNames") or ()),
                ]
                if endpoint.get("IPAddress"):
                    names.append(container.attrs["Config"]["Hostname"])
                    lines[container.id] = f"{endpoint['IPAddress']} {' '.join(dict.fromkeys(names))}\n"
        down = (node for node, container in self._containers.items() if container.id not in lines)
        return "".join([*lines.values(), *(f"{self.addresses[node]} {node}\n" for node in down)])


def spec_of(container: Container) -> ServiceSpec:
    """Return the restart policy and stop timeout of a container that has no Compose file."""
    policy = container.attrs["HostConfig"].get("RestartPolicy") or {}
    return ServiceSpec(
        str(container.name),
        restart=RestartPolicy.named(policy.get("Name", ""), policy.get("MaximumRetryCount", 0)),
        stop_grace_s=container.attrs["Config"].get("StopTimeout") or STOP_GRACE_S,
    )


def find_containers(client: Engine, names: Sequence[str]) -> dict[str, Container]:
    """Return the containers with these names, or raise `ConfigError` if one is missing or stopped."""
    containers = {}
    for name in names:
        try:
            containers[name] = client.containers.get(name)
        except NotFound:
            running = (
                ", ".join(str(other.name) for other in client.containers.list(ignore_removed=True)) or "none"
            )
            raise ConfigError(f"there is no container {name!r}; running: {running}") from None
        except ENGINE_ERRORS as error:
            raise SetupError(f"cluster 'compose': {error_summary(error)}") from None
        if containers[name].status not in ("running", "paused"):
            raise ConfigError(
                f"container {name} is {containers[name].status}; start it with: docker start {name}"
            )
        register_container_secrets(name, containers[name].attrs["Config"])
    return containers


def can_pause(client: Engine) -> bool:
    """Return whether the engine has a freezer, which a rootless one has only with control groups v2."""
    return bool(client.info().get("CgroupDriver") != "none")


def restore(client: Engine, ids: Sequence[str], backend: Backend) -> None:
    """Restore containers after a run: unpause or start them, and remove our network rules."""
    running = {}
    for container_id in ids:
        with contextlib.suppress(*ENGINE_ERRORS):  # it has been removed
            container = client.containers.get(container_id)
            if container.status == "paused":
                container.unpause()
            else:
                container.start()  # has no effect if it is running
            container.reload()
            if container.status == "running":
                running[str(container.name)] = container
    if running:
        helpers = RunContainers(client)
        try:
            deployed = Deployed(client, running, helpers)
            deployed.start_helpers()
            asyncio.run(deployed.fault_network(backend).heal())
        finally:
            helpers.remove()


def _require_own_network(node: str, container: Container) -> None:
    """Raise `ConfigError` unless the container has a network namespace of its own."""
    mode = container.attrs["HostConfig"]["NetworkMode"]
    if mode == "host" or "host" in container.attrs["NetworkSettings"]["Networks"]:
        raise ConfigError(
            f"container {node} uses the network of this machine, which faults would affect too; remove "
            "network_mode: host"
        )
    if mode.startswith("container:"):
        raise ConfigError(f"{node} and another container share one network stack; name only that other one")
