"""The ports that a host's sockets and connections hold, and Linux's rules for sharing one."""

from __future__ import annotations

import copy
import errno
import itertools
import zlib
from dataclasses import dataclass
from typing import Generic, TypeVar

from splitbrain.harness.clusters.virtual.net.abi import Address
from splitbrain.harness.clusters.virtual.net.options import Options
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.net import ports

EPHEMERAL_PORTS = range(32768, 61000)
_WILDCARD_RANKS = {ports.ANY6: -2, ports.ANY: -1}

Receiver = TypeVar("Receiver")


@dataclass(eq=False, slots=True)
class Binding:
    """The claim of one socket, or of one connection that may outlast its socket, to a port."""

    host: str
    port: int
    options: Options
    remote: Address | None = None
    is_listening: bool = False
    is_time_wait: bool = False

    def matches(self, host: str) -> bool:
        """Return whether it covers an address."""
        return ports.covers(self.host, host, only_ipv6=bool(self.options.only_ipv6))

    def allows(self, remote: Address) -> bool:
        """Return whether a new connection may get its port. Linux reuses TIME_WAIT only on the loopback interface."""
        return self.remote not in (None, remote) or (self.is_time_wait and ports.is_loopback(self.host))

    def enter_time_wait(self) -> None:
        """Become independent of the socket."""
        self.is_time_wait, self.options = True, copy.copy(self.options)

    def excludes(self, new: Binding) -> bool:
        """Return whether it keeps another binding from its port."""
        if self is new or (self.options.reuse_port and new.options.reuse_port):
            return False
        if self.options.reuse_address and new.options.reuse_address and not self.is_listening:
            return False
        if new.host == ports.ANY and not self.options.only_ipv6:
            return True  # even if a connection has given this socket an IPv6 address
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
        """Return the next ephemeral port that is unused; for a connection, one that has only those to other peers."""
        for port in itertools.islice(self._ephemeral, len(EPHEMERAL_PORTS)):
            if all(remote is not None and other.allows(remote) for other in self._on_port(port)):
                return port
        raise os_error(errno.EADDRINUSE if remote is None else errno.EADDRNOTAVAIL)

    def is_connected(self, local: Address, remote: Address) -> bool:
        """Return whether there is a live connection between two addresses."""
        return any(
            (one.host, one.remote) == (local[0], remote) and not one.is_time_wait
            for one in self._on_port(local[1])
        )

    def check(self, binding: Binding) -> None:
        """Raise `OSError` if another binding excludes this one."""
        if any(other.excludes(binding) for other in self._on_port(binding.port)):
            raise os_error(errno.EADDRINUSE)

    def add(self, binding: Binding, receiver: Receiver | None = None) -> None:
        """Add a binding without a check. With a receiver, it takes datagrams or new connections."""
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
        """Return the most specific receiver; of several, one by a hash with SO_REUSEPORT, and otherwise the latest."""
        receivers = self._receivers.get(destination[1], {})
        found = [one for one in receivers if one.matches(destination[0]) and one.remote in (None, source)]
        if len(found) > 1:
            best = max(map(_rank, found))
            found = [one for one in found if _rank(one) == best]
            if found[-1].options.reuse_port:
                return receivers[found[zlib.crc32(repr(source).encode()) % len(found)]]
        return receivers[found[-1]] if found else None


def _rank(binding: Binding) -> tuple[int, bool]:
    return _WILDCARD_RANKS.get(binding.host, 0), binding.remote is not None
