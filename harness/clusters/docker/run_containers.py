"""Creates, controls and removes the containers and the network of one run.

Containers are never privileged, and mount nothing of this machine. Their first process is Docker's init.

The harness runs commands for a node, such as tc and iptables, which only our own image is sure to have. So a node with
any other image gets a *helper*: a sidecar container of our image that shares the node's network namespace, and in which
those commands run.

All methods block on the Docker engine, so coroutines call them through `engine.in_thread`.
"""

from __future__ import annotations

import contextlib
import io
import os
import shutil
import socket
import sys
import tarfile
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Any

from docker.errors import APIError, NotFound
from docker.models.containers import Container
from docker.models.networks import Network
from docker.models.volumes import Volume
from docker.types import IPAMConfig, IPAMPool, LogConfig

from splitbrain.harness.clusters.docker import addresses
from splitbrain.harness.clusters.docker.engine import (
    ENGINE_ERRORS,
    Engine,
    archive_of,
    error_summary,
    exec_in,
    run_script,
)
from splitbrain.harness.clusters.docker.leftovers import (
    CONTAINER_LABEL,
    HELPER_LABEL,
    is_removed_elsewhere,
    networks_and_volumes,
    owner_labels,
    remove,
    split_helpers,
)
from splitbrain.harness.clusters.real.host.cgroups import Limits
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux.shells import ShellReach

RUN_LABEL = "splitbrain.run"
#: Set to the run's name in each container, so that the container's processes can be recognized in /proc.
RUN_VARIABLE = "SPLITBRAIN_RUN"
VISIBLE_TIMEOUT_S = 1.0  # how long to wait for `RUN_VARIABLE` to appear in /proc after a start
#: How long the engine may report a container as running after its processes have ended.
EXIT_KNOWN_TIMEOUT_S = 5.0
HARNESS_HOST_NUMBER = 253  # the last byte of the address of the container in which the harness runs
LOG_LIMITS = {"max-size": "64m", "max-file": "2"}
IDLE = ("sleep", "infinity")  # the command of a container that exists only for `docker exec`
UNLIMITED = Limits()
#: For the containers that inject network faults. The packet queue and legacy iptables use raw sockets, which Docker
#: allows by default and Podman does not.
FAULT_CAPABILITIES = ["NET_ADMIN", "NET_RAW"]


@contextlib.contextmanager
def temporary(client: Engine, image: str, argv: Sequence[str], **options: Any) -> Iterator[Container]:
    """Create a container without a network, and remove it afterwards."""
    container = client.containers.create(
        image, entrypoint=list(argv), network_mode="none", labels=owner_labels(client), environment={"LD_PRELOAD": ""},
        log_config=LogConfig(type="json-file"), **options,
    )  # fmt: skip
    try:
        yield container
    finally:
        remove(container)


class RunContainers:
    """The containers and the network of one run.

    Attributes:
        name: the name of the run and of its network; containers are called NAME-NODE.
        bridge: the network's device on the engine's machine.
    """

    def __init__(self, client: Engine) -> None:
        run_id = uuid.uuid4().hex[:8]
        self.name = f"splitbrain-{run_id}"
        self.bridge = f"sb-{run_id}"
        # None means not determined yet. Without root and nsenter, the answer is known at once.
        self._has_direct_access: bool | None = (
            None if os.geteuid() == 0 and shutil.which("nsenter") else False
        )
        self._client = client
        self._labels = {RUN_LABEL: self.name, **owner_labels(client)}
        self._containers: dict[str, Container] = {}
        self._helpers: dict[str, Container] = {}
        self._pids: dict[str, int] = {}  # of each container's first process
        self._may_have_resources = False  # we have asked the engine to create something
        self._subnet = ""  # a /24 without its last byte, such as "10.92.0"
        self._has_joined = False  # the harness runs in a container, which was connected to the run's network

    @property
    def has_direct_access(self) -> bool:
        """Whether we are root and see the containers' processes, so that nsenter and kill work without `docker exec`.

        It is determined once, by looking for `RUN_VARIABLE` in the first container's process. That may block for a
        moment, because the variable appears only when that process has called exec.
        """
        deadline = time.monotonic() + VISIBLE_TIMEOUT_S
        while self._has_direct_access is None and self._pids:
            pid = next(iter(self._pids.values()))  # of the container that was started first
            if f"{RUN_VARIABLE}={self.name}".encode() in _environ(pid):
                self._has_direct_access = True
            elif time.monotonic() > deadline:
                self._has_direct_access = False
            else:
                time.sleep(0.01)
        return bool(self._has_direct_access)

    @property
    def python(self) -> str:
        """The Python interpreter for commands that run in a node's network namespace (see `reach`)."""
        return sys.executable if self.uses_nsenter else "python3"

    @property
    def uses_nsenter(self) -> bool:
        """Whether network rules are written with this machine's tools, rather than with those of the image."""
        path = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
        return (
            not self._helpers
            and self.has_direct_access
            and all(shutil.which(tool, path=path) for tool in ("tc", "iptables"))
        )

    @property
    def nodes(self) -> list[str]:
        """The names of the containers that were created, without helpers."""
        return list(self._containers)

    def make_network(self, nodes: Sequence[str]) -> dict[str, str]:
        """Create a private network in a free subnet, and return the address of each node."""
        self._may_have_resources = True
        last_error = "all overlap routes of this machine"
        free_subnets = [*addresses.free(addresses.routes())]
        # Start the search at a random place, so that concurrent runs usually try different subnets first.
        random_run_id = int(self.bridge.partition("-")[2], 16)
        first = random_run_id % max(1, len(free_subnets))
        for subnet in free_subnets[first:] + free_subnets[:first]:
            pool = IPAMPool(subnet=f"{subnet}.0/24", gateway=f"{subnet}.254")
            try:
                self._client.networks.create(
                    self.name,
                    driver="bridge",
                    options={"com.docker.network.bridge.name": self.bridge},
                    ipam=IPAMConfig(pool_configs=[pool]),
                    labels=self._labels,
                )
            except APIError as error:  # usually another network has taken the subnet
                last_error = error_summary(error)
                continue
            self._subnet = subnet
            self._join(f"{subnet}.{HARNESS_HOST_NUMBER}")
            return {node: f"{subnet}.{number}" for number, node in enumerate(nodes, start=1)}
        raise SetupError(
            "cluster 'docker': none of the subnets 10.92.0.0/24 to 10.123.0.0/24 and 198.18.0.0/24 to 198.18.31.0/24 "
            f"is free ({last_error}); remove unused networks with docker network prune"
        )

    def make_volume(self, purpose: str) -> str:
        """Create a volume, and return its name."""
        self._may_have_resources = True
        return self._client.volumes.create(f"{self.name}-{purpose}", labels=self._labels).name

    def _join(self, address: str) -> None:
        """If the harness runs in a container of this engine, connect it to the network, so that it reaches nodes."""
        container = self._labels.get(CONTAINER_LABEL)
        if container is not None:
            # This fails if that container uses the host's network, but then it has a route already.
            with contextlib.suppress(*ENGINE_ERRORS):
                self._client.networks.get(self.name).connect(container, ipv4_address=address)
                self._has_joined = True

    def are_addresses_local(self) -> bool:
        """Whether a connection from this machine to a container's address arrives at that container.

        That is not so with a rootless engine, or with one in a virtual machine. On this machine, the same addresses may
        then belong to the nodes of another run.

        Raises:
            SetupError: two networks of this machine have our subnet.
        """
        if self._has_joined:
            return True
        try:
            socket.if_nametoindex(self.bridge)
        except OSError:
            return False
        devices = addresses.devices(addresses.routes(), self._subnet)
        if others := [device for device in devices if device != self.bridge]:
            raise SetupError(
                f"cluster 'docker': the subnet {self._subnet}.0/24 was taken by {others[0]} at the same moment; start "
                "the run again"
            )
        return True

    def create(
        self,
        node: str,
        image: str,
        argv: Sequence[str],
        *,
        address: str | None = None,
        environment: Mapping[str, str] | None = None,
        limits: Limits = UNLIMITED,
        **overrides: Any,
    ) -> None:
        """Create a container without starting it.

        Args:
            node: its name within the run.
            image: its image.
            argv: its command line.
            address: its address in the run's network; without one, it has no network.
            environment: variables in addition to the image's.
            limits: its limits of CPU and memory.
            overrides: further options of the SDK's `containers.create`.
        """
        self._may_have_resources = True
        options: dict[str, Any] = {"network_mode": "none"}
        if address is not None:
            endpoint = self._client.api.create_endpoint_config(ipv4_address=address, aliases=[node])
            options = {"network": self.name, "networking_config": {self.name: endpoint}}
        if limits.cpus is not None:
            options["nano_cpus"] = round(limits.cpus * 1e9)
        if limits.memory_mb is not None:
            options["mem_limit"] = options["memswap_limit"] = limits.memory_mb << 20
        options |= {"hostname": node, **overrides}
        self._containers[node] = self._client.containers.create(
            image, entrypoint=list(argv), name=f"{self.name}-{node}", init=True,
            labels=self._labels, environment={**(environment or {}), RUN_VARIABLE: self.name},
            log_config=LogConfig(type="json-file", config=LOG_LIMITS), **options,
        )  # fmt: skip

    def container(self, node: str) -> Container:
        """Return the SDK's object for a container of this run."""
        return self._containers[node]

    def start_helper(self, node: str, image: str, target: Container, **options: Any) -> None:
        """Start a node's helper in the network namespace of `target`; call this after each start of that container."""
        self._may_have_resources = True
        self.stop_helper(node)
        if node not in self._helpers:
            self._helpers[node] = self._client.containers.create(
                image, entrypoint=list(IDLE), name=f"{self.name}-helper-{node}", cap_add=FAULT_CAPABILITIES,
                network_mode=f"container:{target.id}", labels={**self._labels, HELPER_LABEL: node}, **options,
            )  # fmt: skip
        self._helpers[node].start()

    def stop_helper(self, node: str) -> None:
        """Stop a node's helper, which would otherwise keep the network namespace of a stopped container alive."""
        if node in self._helpers:
            self._helpers[node].stop(timeout=0)

    def _command_container(self, node: str) -> Container:
        """Return the container in which commands for this node run: its helper if it has one, or else its own."""
        return self._helpers.get(node) or self._containers[node]

    def start(self, node: str) -> None:
        """Start or restart a container."""
        container = self._containers[node]
        container.start()
        container.reload()
        self._pids[node] = int(container.attrs["State"]["Pid"])

    def is_running(self, node: str) -> bool:
        """Whether the container runs, even if the node's process in it has exited."""
        if self.has_direct_access:
            return Path(f"/proc/{self._pids[node]}").exists()
        state = self._state(node)
        return state is not None and bool(state["Running"])

    def name_if_paused(self, node: str) -> str | None:
        """Return the name of a container if the engine has paused it."""
        state = self._state(node)
        return self._containers[node].name if state is not None and state["Paused"] else None

    def _state(self, node: str) -> dict[str, Any] | None:
        """Return the engine's state of a container; None if it was removed externally."""
        container = self._containers[node]
        try:
            container.reload()
        except NotFound:
            return None
        state: dict[str, Any] = container.attrs["State"]
        return state

    def how_it_ended(self, node: str) -> str:
        """Describe why a container is not running, in words that can follow "its container, "."""
        deadline_s = time.monotonic() + EXIT_KNOWN_TIMEOUT_S
        while (state := self._state(node)) and state["Running"] and time.monotonic() < deadline_s:
            time.sleep(0.02)
        if state is None or state["Status"] in ("removing", "dead"):  # a removal first kills the container
            return "which was removed externally"
        return f"exit code {state['ExitCode']}" + (" (out of memory)" if state.get("OOMKilled") else "")

    def run(self, node: str, script: str, *, with_shims: bool = False) -> str:
        """Run a shell script as root in a container and return its output; raise `SetupError` if it fails."""
        environment = None if with_shims else {"LD_PRELOAD": ""}
        code, text = run_script(self._command_container(node), script, "0", environment)
        if code:
            raise SetupError(f"{script[:80]!r} in {node} failed: {text}")
        return text

    def pid(self, node: str) -> int:
        """Return the ID of the container's first process on the engine's machine."""
        return self._pids[node]

    def put(self, node: str, path: PurePosixPath, data: bytes) -> None:
        """Write a file into a container, running or not."""
        self._containers[node].put_archive("/", archive_of(path, data))

    def get(self, node: str, path: PurePosixPath) -> bytes:
        """Return a file or a directory of a container, running or not, as a tar archive."""
        return _archive_from(self._command_container(node), str(path))

    def read(self, node: str, path: str) -> bytes | None:
        """Return the contents of a container's file; None if it has none."""
        return read_file(self._command_container(node), path)

    def reach(self) -> ShellReach:
        """Return the object that runs commands in the network namespace of a node."""
        return ShellReach(self._command, self._namespace_of)

    def _namespace_of(self, node: str) -> str:
        return f"/proc/{self._pids[node]}/ns/net" if self.uses_nsenter else ""

    def _command(self, node: str, argv: Sequence[str]) -> list[str]:
        if self.uses_nsenter:
            return ["nsenter", f"--target={self._pids[node]}", "--net", "--", *argv]
        return self.exec_command(node, argv)

    def exec_command(self, node: str, argv: Sequence[str]) -> list[str]:
        """Return the command line that runs a command as root in a container, or in its helper."""
        name = str(self._helpers[node].name) if node in self._helpers else f"{self.name}-{node}"
        return exec_in(name, argv, user="0")

    def remove(self) -> None:
        """Remove everything that has this run's label, which includes what an interrupted call created.

        Raises:
            SetupError: something is left; the message names it.
        """
        label = f"{RUN_LABEL}={self.name}"
        try:
            containers = self._client.containers.list(all=True, filters={"label": label}, ignore_removed=True)
            # Each outcome is an error text, or "" on success. Helpers go first: they use their nodes' volumes.
            # One at a time, since Docker before 20.10.27 can deadlock if two containers leave a network together.
            outcomes = [_try_removing(one) for group in split_helpers(containers) for one in group]
            outcomes += map(_try_removing, networks_and_volumes(self._client, label))
        except ENGINE_ERRORS as error:
            outcomes = (
                [f"all that is named {self.name} ({error_summary(error)})"]
                if self._may_have_resources
                else []
            )
        if left := [text for text in outcomes if text]:
            raise SetupError(
                f"cluster 'docker': the engine did not remove {', '.join(left)}; `splitbrain doctor --heal` removes it "
                "once the engine answers"
            )


def _try_removing(resource: Container | Network | Volume) -> str:
    """Return "" if the resource is gone; otherwise its name and the engine's error. Raise if it does not answer."""
    try:
        remove(resource)
    except APIError as error:
        return "" if is_removed_elsewhere(error) else f"{resource.name} ({error_summary(error)})"
    return ""


def _environ(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/environ").read_bytes()
    except OSError:
        return b""


def _archive_from(container: Container, path: str, size_max_bytes: int = 64 << 20) -> bytes:
    archive = bytearray()
    chunks, _stat = container.get_archive(path)
    for chunk in chunks:
        archive += chunk
        if len(archive) > size_max_bytes:
            raise SetupError(
                f"{path} of {container.name} is larger than {size_max_bytes} bytes; copy it with docker cp"
            )
    return bytes(archive)


def read_file(container: Container, path: str) -> bytes | None:
    """Return the contents of a file in a container, running or not; None if it has none."""
    try:
        archive = _archive_from(container, path)
    except NotFound:
        return None
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        member = tar.next()
        file = tar.extractfile(member) if member is not None and member.isfile() else None
        return file.read() if file is not None else None
