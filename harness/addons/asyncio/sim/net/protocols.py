"""The interfaces that the network layer needs from a world (one simulated run), its hosts and their processes.

`harness.addons.asyncio.sim.world` implements them. They let the network layer work without importing that package.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from splitbrain.harness.sim.kernel.incarnation import Incarnation
from splitbrain.harness.sim.kernel.protocols import BaseHost, BaseProcess, BaseWorld
from splitbrain.harness.sim.ports import Ports


class NetHost(BaseHost, Protocol):
    """A host with tables of its TCP listeners (`ports`) and its UDP listeners (`datagram_ports`).

    The network layer records in `incarnation` when connections of the host's current process break.
    """

    ports: Ports
    datagram_ports: Ports
    paused: bool
    incarnation: Incarnation

    def free_port(self) -> int:
        """Return an unused ephemeral port."""

    def find_host(self, name: str) -> NetHost | None:
        """Return the host that a name or an address means on this one."""


class NetProcess(BaseProcess, Protocol):
    """A process with its open connections, which are reset when it dies."""

    host: NetHost
    endpoints: dict[Any, None]  # its ends of open connections, as an ordered set
    socket_timeout: float | None  # the default timeout of new sockets

    def after_disk(self, callback: Callable[..., object], *args: Any) -> None:
        """Call back once the disk has finished the process's earlier calls, unless the process is killed first."""


class NetWorld(BaseWorld, Protocol):
    """A world with its sockets by file descriptor."""

    hosts: Mapping[str, NetHost]
    sockets: dict[int, Any]
    open_datagrams: Callable[
        [Any, Any, Any], object
    ]  # `harness.addons.asyncio.sim.net.loop.NetLoop.open_datagrams`

    def current(self) -> NetProcess:
        """Return the running process."""
