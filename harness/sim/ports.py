"""IP addresses of simulated hosts, and the table of the ports on which a host listens.

Rules of this module
    1. As on Linux, `0.0.0.0` matches every IPv4 address of the host and `::` every address, and an exact match wins.
    2. Several listeners may bind one address if all of them ask to share it (``SO_REUSEPORT``). A hash of the sender's
       address then chooses the listener.
    3. Inside the simulator an address is text, and an IPv4 address never has the IPv6 prefix `::ffff:`.
       `normalize_address` converts a program's address to this form, and `to_sockaddr` converts it back.
    4. Addresses are parsed by `ipaddress`, because packages such as PySyncObj replace `socket.inet_ntop`.

>>> ports = Ports()
>>> ports.add(80, "127.0.0.1", "a listener")
>>> ports.find(80, "127.0.0.1").owner, ports.find(80, "10.0.0.2")
('a listener', None)
"""

from __future__ import annotations

import errno
import functools
import ipaddress
import socket
import zlib
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

LOOPBACK, LOOPBACK6 = "127.0.0.1", "::1"
ANY, ANY6 = "0.0.0.0", "::"  # noqa: S104 - names, not a bind
MAPPED = "::ffff:"  # the prefix with which an IPv6 socket shows an IPv4 address

Port = int | str  # a number, or the path of a Unix socket


@functools.lru_cache(maxsize=4096)
def normalize_address(text: str) -> str:
    """Drop the zone (``%eth0``) and the prefix ``::ffff:`` from an address. A host name is returned unchanged."""
    if ":" not in text:
        return text
    try:
        address = ipaddress.IPv6Address(text.partition("%")[0])
    except ValueError:
        return text
    return str(address.ipv4_mapped or address)


@functools.cache
def address6(address: str) -> str:
    """Return the IPv6 address of the host that has this IPv4 address: that address, in the private range fd00::."""
    return str(ipaddress.IPv6Address(b"\xfd" + bytes(11) + ipaddress.IPv4Address(address).packed))


@functools.lru_cache(maxsize=4096)
def is_address(text: str) -> bool:
    """Whether the text is an IP address and not a name."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def is_loopback(address: str) -> bool:
    """Whether the address stays on its host."""
    return address.startswith("127.") or address == LOOPBACK6


def is_broadcast(address: str) -> bool:
    """Whether it is a broadcast address; no simulated host has an address that ends in 255."""
    return address.endswith(".255")


def is_multicast(address: str) -> bool:
    """Whether it is a multicast address."""
    first_octet = address.partition(".")[0]
    return address[:2] == "ff" or (len(first_octet) == 3 and "224" <= first_octet <= "239")


def family_of(address: str) -> socket.AddressFamily:
    """Return `AF_INET` or `AF_INET6`."""
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def source_address(own: str, destination: str) -> str:
    """Return the address from which a host with the IPv4 address `own` sends to the destination."""
    if is_loopback(destination):
        return LOOPBACK6 if ":" in destination else LOOPBACK
    return address6(own) if ":" in destination else own


def to_sockaddr(address: str, port: int, family: int) -> Any:
    """Return the address tuple that a socket of that family reports."""
    if family != socket.AF_INET6:
        return (address, port)
    return (address if ":" in address else MAPPED + address, port, 0, 0)


def covers(bound: str, address: str, *, only_ipv6: bool) -> bool:
    """Whether a socket that is bound to one address receives traffic for another."""
    if bound == ANY6:
        return not only_ipv6 or ":" in address
    return bound == address or (bound == ANY and ":" not in address)


class Binding(NamedTuple):
    """The binding of a listener to an address.

    Attributes:
        address: the IP address; empty for a Unix socket.
        owner: the listener: a server, a listening socket or a datagram transport.
        is_shared: whether other listeners may bind the same address.
        only_ipv6: whether ``IPV6_V6ONLY`` is set, so that `::` does not match IPv4 addresses.
    """

    address: str
    owner: Any
    is_shared: bool
    only_ipv6: bool

    def matches(self, address: str) -> bool:
        """Whether it receives traffic for that address."""
        return covers(self.address, address, only_ipv6=self.only_ipv6)


class Ports:
    """The listeners of one host, by port or by the path of a Unix socket."""

    def __init__(self) -> None:
        self._by_port: dict[Port, list[Binding]] = {}

    def __contains__(self, port: Port) -> bool:
        return port in self._by_port

    def check(self, port: Port, address: str, *, is_shared: bool = False, only_ipv6: bool = False) -> None:
        """Raise `OSError` if the address is in use and not shared."""
        requested = Binding(address, None, is_shared, only_ipv6)
        for bound in self._by_port.get(port, ()):
            overlaps = requested.matches(bound.address) or bound.matches(address)
            if overlaps and not (is_shared and bound.is_shared):
                raise OSError(errno.EADDRINUSE, f"Address already in use: {_format(bound.address, port)}")

    def add(
        self, port: Port, address: str, owner: Any, *, is_shared: bool = False, only_ipv6: bool = False
    ) -> None:
        """Add a listener, or raise `OSError` if the address is in use."""
        self.check(port, address, is_shared=is_shared, only_ipv6=only_ipv6)
        self._by_port.setdefault(port, []).append(Binding(address, owner, is_shared, only_ipv6))

    def find(self, port: Port, address: str, source: Any = None) -> Binding | None:
        """Return the binding that receives traffic for this port and address; `source` chooses among shared ones."""
        bindings = self._by_port.get(port)
        if bindings is None:
            return None
        if len(bindings) == 1:
            return bindings[0] if bindings[0].matches(address) else None
        matching = [bound for bound in bindings if bound.matches(address)]
        exact = [bound for bound in matching if bound.address == address]
        candidates = exact or matching  # rule 1
        return candidates[zlib.crc32(repr(source).encode()) % len(candidates)] if candidates else None

    def find_all(self, port: Port, address: str) -> Iterator[Any]:
        """Yield the listeners that receive a broadcast or multicast to this port and address."""
        for bound in list(self._by_port.get(port, ())):
            if bound.address in (address, ANY, ANY6):
                yield bound.owner

    def has(self, owner: Any) -> bool:
        """Whether the owner listens on any port."""
        return any(bound.owner is owner for bindings in self._by_port.values() for bound in bindings)

    def describe_bindings(self, port: Port) -> str:
        """Describe the addresses that are bound on this port."""
        return " and ".join(
            dict.fromkeys(_format(bound.address, port) for bound in self._by_port.get(port, ()))
        )

    def remove(self, owner: Any) -> None:
        """Remove the owner's listeners."""
        self._keep(lambda bound: bound.owner is not owner)

    def remove_process(self, process: Any) -> None:
        """Remove the listeners of a process."""
        self._keep(lambda bound: bound.owner.process is not process)

    def _keep(self, should_keep: Callable[[Binding], bool]) -> None:
        for port, bindings in list(self._by_port.items()):
            if kept := [bound for bound in bindings if should_keep(bound)]:
                self._by_port[port] = kept
            else:
                del self._by_port[port]

    def clear(self) -> None:
        """Remove all listeners."""
        self._by_port.clear()


def _format(address: str, port: Port) -> str:
    if not address:  # a Unix socket
        return str(port)
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"
