"""The containers and the network of one run, and the engine that keeps them.

Rules of this module
    1. Everything that is made carries labels: the run, its owner (a process), and the machine of the owner. Only what
       carries them is ever removed, and what belongs to another machine's processes is left alone.
    2. Containers get `NET_ADMIN` and are never privileged. Their first process is Docker's init.
    3. The SDK waits for answers, so these methods are called in threads; each ends within `CALL_TIMEOUT_S`.
    4. Commands for a node run in our image, which has the tools. A node of any other image gets a helper container
       for them, which shares its network namespace.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import importlib
import importlib.util
import io
import os
import re
import shutil
import socket
import sys
import tarfile
import threading
import time
import traceback
import uuid
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path, PurePosixPath
from typing import Any, TypeVar

from splitbrain._origin import install_command
from splitbrain.harness.clusters.docker import addresses
from splitbrain.harness.clusters.real.host.cgroups import Limits
from splitbrain.harness.clusters.real.host.docker_context import DEFAULT_ENGINE, engine_address
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux import owners
from splitbrain.nemesis.linux.shells import ShellReach

RUN_LABEL, OWNER_LABEL, HOST_LABEL = "splitbrain.run", "splitbrain.owner", "splitbrain.host"
CONTAINER_LABEL = "splitbrain.container"
HELPER_LABEL = "splitbrain.helper"
RUN_VARIABLE = "SPLITBRAIN_RUN"
CAUSES_MAX = 10
CALL_TIMEOUT_S = 60
VISIBLE_TIMEOUT_S = 1.0
PING_TIMEOUT_S = 10.0
OUR_NUMBER = 253  # of our own container in the network of a run
CONNECTIONS_MAX = 64  # a log that is followed holds one
LOG_LIMITS = {"max-size": "64m", "max-file": "2"}
IDLE = ("sleep", "infinity")
UNLIMITED = Limits()

T = TypeVar("T")


def engine() -> Any:
    """A connection to the Docker engine.

    Raises:
        SetupError: the SDK is not installed, or there is no engine, or it is not for us.
    """
    try:
        sdk = importlib.import_module("docker")
        client = sdk.from_env(timeout=CALL_TIMEOUT_S, max_pool_size=CONNECTIONS_MAX)
    except (ImportError, AttributeError):
        raise SetupError(
            f"cluster 'docker': the Docker SDK is missing; {install_command('docker')}"
        ) from None
    except Exception as error:  # noqa: BLE001 - the SDK raises its own kinds, which we may not import
        _close_unconnected_socket(error)
        said = system_reason(error) or short(error)
        if "Permission denied" in said:
            raise SetupError(
                "cluster 'docker': no permission to use the Docker engine; run as root or as a member of the "
                "group docker"
            ) from None
        if "URL scheme" in said:  # before 7.1, with requests 2.32 or newer
            raise SetupError(
                f"cluster 'docker': the Docker SDK {getattr(sdk, '__version__', '')} does not work with the library "
                "requests that is installed; pip install 'docker>=7.2'"
            ) from None
        raise SetupError(
            f"cluster 'docker': no Docker engine answers at {engine_address()} ({said}); {_remedy()}"
        ) from None
    try:
        engine_address()
    except SetupError:
        client.close()
        raise
    return client


async def in_thread(cluster: str, what: str, call: Callable[[], T]) -> T:
    """Make calls of the SDK; their errors become a `SetupError` that says `what` failed."""
    try:
        return await asyncio.to_thread(call)
    except ConfigError:
        raise
    except Exception as error:  # noqa: BLE001 - the SDK raises its own kinds, which we may not import
        raise SetupError(f"cluster {cluster!r}: {what}: {short(error)}") from None


def exec_in(container: str, argv: Sequence[str], user: str = "") -> list[str]:
    """Return the command line that runs a command in a container; by default as the container's user."""
    if shutil.which("docker") is None:
        return [sys.executable, str(Path(__file__).with_name("inside.py")), container, user, *argv]
    return ["docker", "exec", "-i", "-u", user, container, *argv]


def archive_of(path: PurePosixPath, data: bytes) -> bytes:
    """Return a tar archive of one file, to unpack at the root."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        entry = tarfile.TarInfo(str(path.relative_to("/")))
        entry.size, entry.mode = len(data), 0o644
        tar.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


@contextlib.contextmanager
def temporary(client: Any, image: str, argv: Sequence[str], **options: Any) -> Iterator[Any]:
    """Create a container without a network, and remove it afterwards."""
    container = client.containers.create(
        image, entrypoint=list(argv), network_mode="none", labels=owner_labels(client), environment={"LD_PRELOAD": ""},
        log_config={"type": "json-file"}, **options,
    )  # fmt: skip
    try:
        yield container
    finally:
        container.remove(force=True, v=True)


def output_of(container: Any) -> str:
    """Run a container to its end and return its standard output, or raise `SetupError` if it fails."""
    container.start()
    if container.wait(timeout=CALL_TIMEOUT_S)["StatusCode"]:
        raise SetupError(container.logs(tail=1).decode(errors="replace").strip())
    return str(container.logs(stderr=False).decode(errors="replace"))


def _close_unconnected_socket(error: BaseException | None) -> None:
    """The SDK does not close a Unix socket that it failed to connect; only the traceback still refers to it."""
    for _ in range(CAUSES_MAX):
        if error is None:
            return
        for frame, _line in traceback.walk_tb(error.__traceback__):
            if frame.f_code.co_name == "connect" and isinstance(
                left := frame.f_locals.get("sock"), socket.socket
            ):
                left.close()
        error = error.__cause__ or error.__context__


def _remedy() -> str:
    if os.environ.get("DOCKER_HOST") or shutil.which("docker") or shutil.which("podman"):
        return "start one, or name it in DOCKER_HOST"
    return "Docker is not installed: install Docker Engine, or use the simulator (--cluster sim), which needs nothing"


def system_reason(error: BaseException | None) -> str:
    """What the operating system said, below what the libraries between made of it; empty where it said nothing.

    >>> try:
    ...     raise RuntimeError("('Aborted.', FileNotFoundError(2, ...))") from FileNotFoundError(2, "No such file")
    ... except RuntimeError as error:
    ...     system_reason(error)
    'No such file'
    """
    said = ""
    for _ in range(CAUSES_MAX):
        if error is None:
            break
        if isinstance(error, OSError) and isinstance(error.errno, int) and error.strerror:
            said = error.strerror
        error = error.__cause__ or error.__context__
    return said


def short(error: Exception) -> str:
    """The first line of what an error of the SDK says."""
    text = str(getattr(error, "explanation", None) or error).strip()
    return text.splitlines()[0][:300] if text else type(error).__name__


def this_host() -> str:
    """The machine and the space of process numbers in which an owner can be looked for."""
    try:
        machine = Path("/etc/machine-id").read_text(encoding="ascii").strip()
    except OSError:
        machine = os.uname().nodename
    with contextlib.suppress(OSError):
        machine += f" {Path('/proc/self/ns/pid').readlink()}"
    return machine


def this_container(client: Any) -> str | None:
    """The id of the container of this engine in which we run; None outside of one, and in one of another engine."""
    try:
        mounts = Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="replace")
        found = re.search(r"/containers/([0-9a-f]{64})/(?:hostname|resolv\.conf|hosts) /etc/", mounts)
        return str(client.containers.get(found[1]).id) if found else None
    except Exception:  # noqa: BLE001 - the SDK's own kinds: it knows no such container
        return None


def sees_our_files(client: Any, directory: Path) -> bool:
    """Whether the engine finds a directory of ours by its name; not that of a container, unless it is the machine's."""
    container = this_container(client)
    if container is None:
        return True
    mounts = client.containers.get(container).attrs.get("Mounts") or ()
    return any(
        mount.get("Source") == mount.get("Destination") and directory.is_relative_to(str(mount.get("Source")))
        for mount in mounts
    )


def sweep() -> list[str]:
    """Remove containers and networks of owners that are gone; says what was removed, and what could not be."""
    if importlib.util.find_spec("docker") is None:
        return []  # no container was ever made from here
    try:
        client = engine()
    except SetupError as error:
        is_used = "DOCKER_HOST" in os.environ or Path(DEFAULT_ENGINE.removeprefix("unix://")).exists()
        return [f"could not look for containers: {error}"] if is_used else []
    found = []
    with contextlib.closing(client):
        try:
            left = _abandoned(client)
        except Exception as error:  # noqa: BLE001 - as above
            return [f"could not look for containers: {short(error)}"]
        for kind, name, remove in left:
            try:
                remove()
            except Exception as error:  # noqa: BLE001 - as above
                if not _is_going(error):
                    found.append(f"could not remove {kind} {name}: {short(error)}")
            else:
                found.append(f"removed {kind} {name}")
    return found


def _abandoned(client: Any) -> list[tuple[str, str, Callable[[], None]]]:
    """Containers first, which keep a network in use: what each is, its name, and how to remove it."""
    running = {one.id for one in client.containers.list(ignore_removed=True)}
    of_ours = {"label": OWNER_LABEL}
    containers = client.containers.list(all=True, filters=of_ours, ignore_removed=True)
    networks = client.networks.list(filters=of_ours)
    return [
        ("container", one.name, functools.partial(one.remove, force=True, v=True))
        for group in _helpers_first(containers)
        for one in group
        if _is_abandoned(one.labels, running)
    ] + [
        ("network", one.name, functools.partial(_remove_network, one))
        for one in networks
        if _is_abandoned(one.attrs["Labels"], running)
    ]


def _helpers_first(containers: Sequence[Any]) -> list[list[Any]]:
    """Return the helpers, and the other containers: a volume goes with its container only if no other one uses it."""
    helpers = [one for one in containers if HELPER_LABEL in one.labels]
    return [helpers, [one for one in containers if one not in helpers]]


def _is_abandoned(labels: Mapping[str, str], running: Collection[str]) -> bool:
    """Whether the owner is known to be gone: a process of ours, or one in a container that does not run."""
    if labels.get(HOST_LABEL) == this_host():
        return not owners.is_alive(labels[OWNER_LABEL])
    container = labels.get(CONTAINER_LABEL)
    return bool(container) and not any(one.startswith(str(container)) for one in running)


def owner_labels(client: Any) -> dict[str, str]:
    """Return the labels by which `sweep` finds a container or network that this process left behind."""
    labels = {OWNER_LABEL: owners.identity(os.getpid()), HOST_LABEL: this_host()}
    if (container := this_container(client)) is not None:
        labels[CONTAINER_LABEL] = container
    return labels


class Box:
    """The containers and the network of one run.

    Attributes:
        name: of the run, and of its network; containers are called NAME-NODE.
        bridge: the device of that network, on the machine of the engine.
        shared: directories of this machine that every container sees at the same path, read-only.
    """

    def __init__(self, client: Any) -> None:
        self.shared: Sequence[Path] = ()
        number = uuid.uuid4().hex[:8]
        self.name = f"splitbrain-{number}"
        self.bridge = f"sb-{number}"
        self._is_here: bool | None = None if os.geteuid() == 0 and shutil.which("nsenter") else False
        self._client = client
        self._labels = {RUN_LABEL: self.name, **owner_labels(client)}
        self._containers: dict[str, Any] = {}
        self._helpers: dict[str, Any] = {}
        self._pids: dict[str, int] = {}
        self._is_used = False  # something may have been made
        self._subnet = ""
        self._has_joined = False

    @property
    def is_here(self) -> bool:
        """Whether the containers' processes are visible to us as root, so that nsenter and kill reach them.

        Found out once, of the first container, which may just be about to become what it is to be.
        """
        deadline = time.monotonic() + VISIBLE_TIMEOUT_S
        while self._is_here is None and self._pids:
            pid = next(iter(self._pids.values()))
            if f"{RUN_VARIABLE}={self.name}".encode() in _environ(pid):
                self._is_here = True
            elif time.monotonic() > deadline:
                self._is_here = False
            else:
                time.sleep(0.01)
        return bool(self._is_here)

    @property
    def python(self) -> str:
        """The Python that runs where `reach` leads."""
        return sys.executable if self.uses_nsenter else "python3"

    @property
    def uses_nsenter(self) -> bool:
        """Whether rules can be written from here; else the tools of the image write them, from inside."""
        path = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
        return (
            not self._helpers
            and self.is_here
            and all(shutil.which(tool, path=path) for tool in ("tc", "iptables"))
        )

    @property
    def nodes(self) -> list[str]:
        """Names of what was made."""
        return list(self._containers)

    def make_network(self, nodes: Sequence[str]) -> dict[str, str]:
        """A private network in a subnet that is free; returns the address of each node."""
        self._is_used = True
        types = importlib.import_module("docker").types
        refusal = "all overlap routes of this machine"
        free = [*addresses.free(addresses.routes(addresses.here()))]
        first = int(self.bridge.partition("-")[2], 16) % max(1, len(free))  # others may be choosing too
        for subnet in free[first:] + free[:first]:
            pool = types.IPAMPool(subnet=f"{subnet}.0/24", gateway=f"{subnet}.254")
            try:
                self._client.networks.create(
                    self.name,
                    driver="bridge",
                    options={"com.docker.network.bridge.name": self.bridge},
                    ipam=types.IPAMConfig(pool_configs=[pool]),
                    labels=self._labels,
                )
            except Exception as error:  # noqa: BLE001 - the SDK's own kinds; taken by somebody else
                refusal = short(error)
                continue
            self._subnet = subnet
            self._join(f"{subnet}.{OUR_NUMBER}")
            return {node: f"{subnet}.{number}" for number, node in enumerate(nodes, start=1)}
        raise SetupError(
            "cluster 'docker': none of the subnets 10.92.0.0/24 to 10.123.0.0/24 and 198.18.0.0/24 to 198.18.31.0/24 "
            f"is free ({refusal}); remove unused networks with docker network prune"
        )

    def _join(self, address: str) -> None:
        """Where we run in a container of this engine, that is in the network too: else nodes could not be reached."""
        container = self._labels.get(CONTAINER_LABEL)
        if container is not None:
            with contextlib.suppress(Exception):  # it has the network of the machine, which reaches all
                self._client.networks.get(self.name).connect(container, ipv4_address=address)
                self._has_joined = True

    def is_near(self) -> bool:
        """Whether the addresses of our containers mean them here too.

        Not for the network of a virtual machine or of a rootless engine, which nobody sees from here: the same
        addresses may lead to the nodes of another run.

        Raises:
            SetupError: two networks of this machine have our subnet.
        """
        if self._has_joined:
            return True
        try:
            socket.if_nametoindex(self.bridge)
        except OSError:
            return False
        devices = addresses.devices(addresses.here(), self._subnet)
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
        directories: Mapping[Path, PurePosixPath] | None = None,
        limits: Limits = UNLIMITED,
        **overrides: Any,
    ) -> None:
        """A container, not started yet: in our network with that address, or in none.

        Args:
            node: what to call it.
            image: of what.
            argv: its command line.
            address: in the network of the run.
            environment: variables, beside the image's.
            directories: of this machine, and where they are seen.
            limits: of CPU and memory.
            overrides: further options of the SDK's `containers.create`.
        """
        self._is_used = True
        options: dict[str, Any] = {"network_mode": "none"}
        if address is not None:
            endpoint = self._client.api.create_endpoint_config(ipv4_address=address, aliases=[node])
            options = {"network": self.name, "networking_config": {self.name: endpoint}}
        if limits.cpus is not None:
            options["nano_cpus"] = round(limits.cpus * 1e9)
        if limits.memory_mb is not None:
            options["mem_limit"] = options["memswap_limit"] = limits.memory_mb << 20
        types = importlib.import_module("docker").types
        binds = {str(here): {"bind": str(there), "mode": "rw"} for here, there in (directories or {}).items()}
        binds |= {str(path): {"bind": str(path), "mode": "ro"} for path in self.shared}
        options |= {"hostname": node, "cap_add": ["NET_ADMIN"], **overrides}
        self._containers[node] = self._client.containers.create(
            image, entrypoint=list(argv), name=f"{self.name}-{node}", init=True,
            labels=self._labels, environment={**(environment or {}), RUN_VARIABLE: self.name}, volumes=binds,
            log_config=types.LogConfig(type="json-file", config=LOG_LIMITS), **options,
        )  # fmt: skip

    def container(self, node: str) -> Any:
        """Return the SDK's object for a container of this run."""
        return self._containers[node]

    def start_helper(self, node: str, image: str, target: Any, **options: Any) -> None:
        """Start the helper of a node in the network namespace of the container `target`, after each of its starts."""
        self._is_used = True
        self.stop_helper(node)
        if node not in self._helpers:
            self._helpers[node] = self._client.containers.create(
                image, entrypoint=list(IDLE), name=f"{self.name}-helper-{node}", cap_add=["NET_ADMIN"],
                network_mode=f"container:{target.id}", labels={**self._labels, HELPER_LABEL: node}, **options,
            )  # fmt: skip
        self._helpers[node].start()

    def stop_helper(self, node: str) -> None:
        """Stop the helper of a node, which keeps the namespace of an ended container alive."""
        if node in self._helpers:
            self._helpers[node].stop(timeout=0)

    def _tools(self, node: str) -> Any:
        return self._helpers.get(node) or self._containers[node]

    def start(self, node: str) -> None:
        """Start it, the first time or again."""
        container = self._containers[node]
        container.start()
        container.reload()
        self._pids[node] = int(container.attrs["State"]["Pid"])

    def is_running(self, node: str) -> bool:
        """Whether the container runs, whatever the node in it does."""
        if self.is_here:
            return Path(f"/proc/{self._pids[node]}").exists()
        state = self._state(node)
        return state is not None and bool(state["Running"])

    def _state(self, node: str) -> dict[str, Any] | None:
        """What the engine says of a container; None where somebody has removed it."""
        container = self._containers[node]
        try:
            container.reload()
        except Exception as error:
            if type(error).__name__ == "NotFound":
                return None
            raise
        state: dict[str, Any] = container.attrs["State"]
        return state

    def how_it_ended(self, node: str) -> str:
        """What became of a container that does not run."""
        state = self._state(node)
        if state is None:
            return "which was removed externally"
        return f"exit code {state['ExitCode']}" + (" (out of memory)" if state.get("OOMKilled") else "")

    def run(self, node: str, script: str) -> str:
        """Run a script of the shell in a container, as root, to its end."""
        code, said = self._tools(node).exec_run(["sh", "-c", script], user="0")
        text = said.decode(errors="replace").strip()
        if code:
            raise SetupError(f"{script[:80]!r} in {node} failed: {text}")
        return str(text)

    def pid(self, node: str) -> int:
        """The container's first process, as this machine numbers it."""
        return self._pids[node]

    def put(self, node: str, path: PurePosixPath, data: bytes) -> None:
        """Write a file into a container, running or not."""
        self._containers[node].put_archive("/", archive_of(path, data))

    def get(self, node: str, path: PurePosixPath, size_max_bytes: int = 64 << 20) -> bytes:
        """A file or a directory of a container, running or not, as a tar archive."""
        packed = bytearray()
        for part in self._tools(node).get_archive(str(path))[0]:
            packed += part
            if len(packed) > size_max_bytes:
                raise SetupError(
                    f"{path} of {node} is larger than {size_max_bytes} bytes; copy it with docker cp"
                )
        return bytes(packed)

    def read(self, node: str, path: str) -> bytes:
        """Return the contents of a container's file; nothing if it has none."""
        try:
            archive = self.get(node, PurePosixPath(path))
        except importlib.import_module("docker").errors.NotFound:
            return b""
        with tarfile.open(fileobj=io.BytesIO(archive)) as packed:
            member = packed.next()
            file = packed.extractfile(member) if member is not None and member.isfile() else None
            return file.read() if file is not None else b""

    def reach(self) -> ShellReach:
        """How commands get into the network of a node."""
        return ShellReach(self._command)

    def _command(self, node: str, argv: Sequence[str]) -> list[str]:
        if self.uses_nsenter:
            return ["nsenter", f"--target={self._pids[node]}", "--net", "--", *argv]
        return self.exec_command(node, argv)

    def exec_command(self, node: str, argv: Sequence[str]) -> list[str]:
        """Return the command line that runs a command as root in a container, or in its helper."""
        name = self._helpers[node].name if node in self._helpers else f"{self.name}-{node}"
        return exec_in(name, argv, user="0")

    def answers(self) -> bool:
        """Whether the engine does, and soon: one that has gone must not be waited for again and again."""
        said: list[bool] = []

        def ask() -> None:
            with contextlib.suppress(Exception):  # the SDK's own kinds
                said.append(bool(self._client.ping()))

        thread = threading.Thread(target=ask, daemon=True)
        thread.start()
        thread.join(PING_TIMEOUT_S)
        return said == [True]

    def remove(self) -> None:
        """Everything of this run, found by its label, also what was made by a call that was cut short.

        Raises:
            SetupError: something is left; it says what.
        """
        mine = {"label": f"{RUN_LABEL}={self.name}"}
        try:
            found = self._client.containers.list(all=True, filters=mine, ignore_removed=True)
            with ThreadPoolExecutor(8) as threads:
                left = [
                    name for group in _helpers_first(found) for name in threads.map(_removed, group) if name
                ]
            left += [
                name for network in self._client.networks.list(filters=mine) if (name := _removed(network))
            ]
        except Exception as error:  # noqa: BLE001 - the SDK's own kinds
            left = [f"all that is named {self.name} ({short(error)})"] if self._is_used else []
        if left:
            raise SetupError(
                f"cluster 'docker': the engine did not remove {', '.join(left)}; `splitbrain doctor --heal` removes it "
                "once the engine answers"
            )


def _removed(one: Any) -> str:
    """Remove a container or a network; empty, or its name and why it is still there."""
    try:
        one.remove(force=True, v=True) if hasattr(one, "exec_run") else _remove_network(one)
    except Exception as error:  # noqa: BLE001 - the SDK's own kinds
        return "" if _is_going(error) else f"{one.name} ({short(error)})"
    return ""


def _is_going(error: Exception) -> bool:
    """Whether somebody else was quicker: it is gone, or is just being removed."""
    return type(error).__name__ == "NotFound" or "already in progress" in short(error)


def _remove_network(network: Any) -> None:
    """Remove it, after the container in which its owner ran has left it."""
    container = network.attrs["Labels"].get(CONTAINER_LABEL)
    if container:
        with contextlib.suppress(Exception):  # it is gone, or never was in it
            network.disconnect(container, force=True)
    network.remove()


def _environ(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/environ").read_bytes()
    except OSError:
        return b""
