"""The ports that the sockets and connections of one simulated machine hold, and Linux's rules for sharing a port."""

from __future__ import annotations

import copy
import errno
import itertools
import zlib
from dataclasses import dataclass
from typing import Generic, TypeVar

from splitbrain.harness.addons.virtual.net.abi import Address
from splitbrain.harness.addons.virtual.net.options import Options
from splitbrain.harness.sim import ports
from splitbrain.harness.sim.kernel.failures import os_error

EPHEMERAL_PORTS = range(32768, 61000)
#: How specific a bound address is. Any other address has the rank 0, and so takes precedence over both wildcards.
_WILDCARD_RANKS = {ports.ANY6: -2, ports.ANY: -1}

#: The object that gets what arrives at a port: a UDP socket, or the listener of a TCP socket.
Receiver = TypeVar("Receiver")


@dataclass(eq=False, slots=True)
class Binding:
    """The claim to a port by one socket, or by one TCP connection, which may outlive its socket.

    `host` is the local IP address, which may be a wildcard. `remote` is the peer's address, if it is connected.
    """

    host: str
    port: int
    options: Options
    remote: Address | None = None
    is_listening: bool = False
    is_time_wait: bool = False

    def matches(self, host: str) -> bool:
        """Return whether traffic to this local IP address reaches the binding."""
        return ports.covers(self.host, host, only_ipv6=bool(self.options.only_ipv6))

    def allows(self, remote: Address) -> bool:
        """Return whether a new connection to `remote` may use the same local port as this binding.

        It may if this binding is connected to another peer. On loopback, Linux also reuses a port in TIME_WAIT.
        """
        return self.remote not in (None, remote) or (self.is_time_wait and ports.is_loopback(self.host))

    def enter_time_wait(self) -> None:
        """Enter TIME_WAIT, with a copy of the options, so that later changes to the socket have no effect."""
        self.is_time_wait, self.options = True, copy.copy(self.options)

    def excludes(self, new: Binding) -> bool:
        """Return whether this binding prevents a new one on the same port (EADDRINUSE)."""
        if self is new or (self.options.reuse_port and new.options.reuse_port):
            return False
        if self.options.reuse_address and new.options.reuse_address and not self.is_listening:
            return False
        if new.host == ports.ANY and not self.options.only_ipv6:
            return True  # 0.0.0.0 conflicts even with a dual-stack socket that is connected over IPv6
        return self.matches(new.host) or new.matches(self.host)


class Bindings(Generic[Receiver]):
    """The bindings of one protocol on one host."""

    def __init__(self) -> None:
        self._by_port: dict[int, dict[Binding, None]] = {}
        self._receivers: dict[int, dict[Binding, Receiver]] = {}
        self._ephemeral = itertools.cycle(EPHEMERAL_PORTS)

    def _on_port(self, port: int) -> list[Binding]:
        return list(self._by_port.get(port, ()))

    def free_port(self, remote: Address | None = None) -> int:
        """Return the next unused ephemeral port. A connection to `remote` may share one; see `Binding.allows`."""
        for port in itertools.islice(self._ephemeral, len(EPHEMERAL_PORTS)):
            # Without `remote`, this holds only for a port that has no bindings.
            if all(remote is not None and other.allows(remote) for other in self._on_port(port)):
                return port
        raise os_error(errno.EADDRINUSE if remote is None else errno.EADDRNOTAVAIL)

    def is_connected(self, local: Address, remote: Address) -> bool:
        """Return whether there is a live connection between two addresses."""
        return any(
            (binding.host, binding.remote) == (local[0], remote) and not binding.is_time_wait
            for binding in self._on_port(local[1])
        )

    def check(self, binding: Binding) -> None:
        """Raise `OSError` if another binding excludes this one."""
        if any(other.excludes(binding) for other in self._on_port(binding.port)):
            raise os_error(errno.EADDRINUSE)

    def add(self, binding: Binding, receiver: Receiver | None = None) -> None:
        """Add a binding without checking for conflicts. `receiver`, if given, gets its datagrams or new connections."""
        self._by_port.setdefault(binding.port, {})[binding] = None
        if receiver is not None:
            self._receivers.setdefault(binding.port, {})[binding] = receiver

    def remove(self, binding: Binding) -> None:
        """Remove a binding if it is present."""
        for table in (self._by_port, self._receivers):
            if binding in table.get(binding.port, ()):
                del table[binding.port][binding]
                if not table[binding.port]:
                    del table[binding.port]

    def find(self, destination: Address, source: Address) -> Receiver | None:
        """Return the receiver of a packet: that of the most specific binding which matches.

        If several are equally specific, the latest wins; or with SO_REUSEPORT, one chosen by a hash of the source.
        """
        receivers = self._receivers.get(destination[1], {})
        candidates = [
            binding
            for binding in receivers
            if binding.matches(destination[0]) and binding.remote in (None, source)
        ]
        if len(candidates) > 1:
            best_rank = max(map(_specificity, candidates))
            candidates = [binding for binding in candidates if _specificity(binding) == best_rank]
            if candidates[-1].options.reuse_port:
                return receivers[candidates[zlib.crc32(repr(source).encode()) % len(candidates)]]
        return receivers[candidates[-1]] if candidates else None


def _specificity(binding: Binding) -> tuple[int, bool]:
    """Return a sort key: a specific address beats a wildcard, and then a connected binding an unconnected one."""
    return _WILDCARD_RANKS.get(binding.host, 0), binding.remote is not None
