"""Addresses of simulated hosts, and who listens on which.

Rules of this module
    1. As on Linux: `0.0.0.0` takes every IPv4 address of the host, `::` every address, and a more exact address goes
       first. 127.0.0.0/8 and ::1 belong to their own host.
    2. Listeners share an address if all of them ask for it. Who gets a connection depends on where it comes from.
    3. Addresses travel as text, IPv4 never as `::ffff:`. A program with an IPv6 socket sees them as its kernel would
       tell them.
    4. `ipaddress` reads and writes them: PySyncObj, for one, puts functions of its own in the place of
       `socket.inet_ntop`, and they work on Windows only.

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
from collections.abc import Iterator
from typing import Any, NamedTuple

LOOPBACK, LOOPBACK6 = "127.0.0.1", "::1"
ANY, ANY6 = "0.0.0.0", "::"  # noqa: S104 - names, not a bind
MAPPED = "::ffff:"  # an IPv4 address on an IPv6 socket


@functools.lru_cache(maxsize=4096)
def plain(text: str) -> str:
    """An address or a name in one spelling: without zone, and IPv4 as such."""
    if ":" not in text:
        return text
    try:
        address = ipaddress.IPv6Address(text.partition("%")[0])
    except ValueError:
        return text
    return str(address.ipv4_mapped or address)


@functools.cache
def address6(address: str) -> str:
    """The IPv6 address of the host that has this IPv4 address."""
    return str(ipaddress.IPv6Address(b"\xfd" + bytes(11) + ipaddress.IPv4Address(address).packed))


@functools.lru_cache(maxsize=4096)
def is_address(text: str) -> bool:
    """Whether it is no name."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def is_loopback(address: str) -> bool:
    """Whether it stays on its host."""
    return address.startswith("127.") or address == LOOPBACK6


def is_broadcast(address: str) -> bool:
    """Whether it means every host; no host has such an address itself."""
    return address.endswith(".255")


def is_group(address: str) -> bool:
    """Whether it means those that have joined it."""
    first = address.partition(".")[0]
    return address[:2] == "ff" or (len(first) == 3 and "224" <= first <= "239")


def family_of(address: str) -> socket.AddressFamily:
    """IPv4 or IPv6."""
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def source_address(own: str, destination: str) -> str:
    """Return the address from which a host with the IPv4 address `own` sends to the destination."""
    if is_loopback(destination):
        return LOOPBACK6 if ":" in destination else LOOPBACK
    return address6(own) if ":" in destination else own


def seen(address: str, port: int, family: int) -> Any:
    """An address as a socket of that family tells it."""
    if family != socket.AF_INET6:
        return (address, port)
    return (address if ":" in address else MAPPED + address, port, 0, 0)


class Bound(NamedTuple):
    """A listener on an address; a path has none."""

    address: str
    owner: Any
    is_shared: bool
    only_ipv6: bool

    def takes(self, address: str) -> bool:
        """Whether what goes to that address is its."""
        if self.address == ANY6:
            return not self.only_ipv6 or ":" in address
        return self.address == address or (self.address == ANY and ":" not in address)


class Ports:
    """Who listens on a host, by port or path."""

    def __init__(self) -> None:
        self._at: dict[Any, list[Bound]] = {}

    def __contains__(self, port: Any) -> bool:
        return port in self._at

    def check(self, port: Any, address: str, *, is_shared: bool = False, only_ipv6: bool = False) -> None:
        """Whether one more can listen there.

        Raises:
            OSError: somebody does, and does not share it.
        """
        wanted = Bound(address, None, is_shared, only_ipv6)
        for bound in self._at.get(port, ()):
            meets = wanted.takes(bound.address) or bound.takes(address)
            if meets and not (is_shared and bound.is_shared):
                raise OSError(errno.EADDRINUSE, f"Address already in use: {_told(bound.address, port)}")

    def add(
        self, port: Any, address: str, owner: Any, *, is_shared: bool = False, only_ipv6: bool = False
    ) -> None:
        """Let the owner have what arrives there; see `check`."""
        self.check(port, address, is_shared=is_shared, only_ipv6=only_ipv6)
        self._at.setdefault(port, []).append(Bound(address, owner, is_shared, only_ipv6))

    def find(self, port: Any, address: str, source: Any = None) -> Bound | None:
        """Who gets what arrives there."""
        listening = self._at.get(port)
        if listening is None:
            return None
        if len(listening) == 1:
            return listening[0] if listening[0].takes(address) else None
        found = [bound for bound in listening if bound.takes(address)]
        exact = [bound for bound in found if bound.address == address] or found
        return exact[zlib.crc32(repr(source).encode()) % len(exact)] if exact else None

    def everybody(self, port: Any, address: str) -> Iterator[Any]:
        """All who get what many are sent: those on every address, and on that one."""
        for bound in list(self._at.get(port, ())):
            if bound.address in (address, ANY, ANY6):
                yield bound.owner

    def has(self, owner: Any) -> bool:
        """Whether it listens."""
        return any(bound.owner is owner for listening in self._at.values() for bound in listening)

    def where(self, port: Any) -> str:
        """The addresses on which somebody listens on this port, for messages."""
        return " and ".join(dict.fromkeys(_told(bound.address, port) for bound in self._at.get(port, ())))

    def remove(self, owner: Any) -> None:
        """It listens no more."""
        self._keep(lambda bound: bound.owner is not owner)

    def end(self, process: Any) -> None:
        """A process is over."""
        self._keep(lambda bound: bound.owner.process is not process)

    def _keep(self, wanted: Any) -> None:
        for port, listening in list(self._at.items()):
            if kept := [bound for bound in listening if wanted(bound)]:
                self._at[port] = kept
            else:
                del self._at[port]

    def clear(self) -> None:
        """Nobody listens any more."""
        self._at.clear()


def _told(address: str, port: Any) -> str:
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}" if address else str(port)
