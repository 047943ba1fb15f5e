"""Name resolution among the hosts of a world (one simulated run).

Each host has one IPv4 address, one IPv6 address, and the loopback addresses 127.0.0.0/8 and ::1. Its name resolves to
the IPv4 address, unless the caller asks for IPv6.
"""

from __future__ import annotations

import errno
import socket
from typing import Any

from splitbrain.harness.addons.asyncio.sim.net.protocols import NetHost, NetWorld
from splitbrain.harness.sim import ports


def getaddrinfo(
    world: NetWorld, host: Any, port: Any = None, family: int = 0, type: int = 0, proto: int = 0, flags: int = 0,  # noqa: A002
) -> list[Any]:  # fmt: skip
    """Simulate `socket.getaddrinfo`."""
    try:
        port_number = int(port or 0)
    except ValueError:
        port_number = socket.getservbyname(as_text(port))
    address = address_of(world, host, family, flags)
    address_family = ports.family_of(address)
    kinds = ((socket.SOCK_STREAM, 6), (socket.SOCK_DGRAM, 17), (socket.SOCK_RAW, 0))  # 6 is TCP, 17 is UDP
    return [
        (address_family, kind, protocol, "", ports.to_sockaddr(address, port_number, address_family))
        for kind, protocol in kinds
        if type in (0, kind) and proto in (0, protocol)
    ]


def address_of(world: NetWorld, host: Any, family: int = 0, flags: int = 0) -> str:
    """Return the address that a name means on the current host."""
    text = as_text(host)
    wants_ipv6 = family == socket.AF_INET6
    if not text and flags & socket.AI_PASSIVE:
        return ports.ANY6 if wants_ipv6 else ports.ANY
    if text in ("", "localhost"):
        return ports.LOOPBACK6 if wants_ipv6 else ports.LOOPBACK
    if ports.is_address(text.partition("%")[0]):
        if family in (0, ports.family_of(text)):
            return text if text.startswith(ports.MAPPED) else ports.normalize_address(text)
        if wants_ipv6 and flags & socket.AI_V4MAPPED:
            return ports.MAPPED + text
        raise socket.gaierror(socket.EAI_ADDRFAMILY, f"Address family for hostname not supported: {text}")
    if flags and flags & socket.AI_NUMERICHOST:
        raise socket.gaierror(socket.EAI_NONAME, f"Name or service not known: {text!r} is no address")
    address = host_of(world, text).address
    return ports.address6(address) if wants_ipv6 else address


def getnameinfo(world: NetWorld, sockaddr: Any, flags: int = 0) -> tuple[str, str]:
    """Simulate `socket.getnameinfo`."""
    address = ports.normalize_address(str(sockaddr[0]))
    host = world.current().host.find_host(address)
    if flags & socket.NI_NUMERICHOST or host is None:
        return address, str(sockaddr[1])
    name = "localhost" if ports.is_loopback(address) else host.name
    return name, str(sockaddr[1])


def host_of(world: NetWorld, name: Any) -> NetHost:
    """Return the host with that name or address, or raise `socket.gaierror`."""
    text = as_text(name)
    host = world.current().host.find_host(text)
    if host is None:
        message = f"Name or service not known: {text!r}; the hosts of this world are {', '.join(world.hosts)}"
        raise socket.gaierror(socket.EAI_NONAME, message)
    return host


def bind_address(world: NetWorld, name: Any, port: Any, family: int = 0) -> str:
    """Return the address to bind to, or raise `OSError` if the name belongs to another host."""
    local_host = world.current().host
    text = as_text(name)
    if local_host.find_host(text) is local_host:
        return ports.normalize_address(
            address_of(world, text, family, socket.AI_PASSIVE | socket.AI_V4MAPPED)
        )
    if ports.is_address(text):
        message = f"error while attempting to bind on address {(text, port)}: cannot assign requested address"
        raise OSError(
            errno.EADDRNOTAVAIL, f"{message}; {local_host.name} has the address {local_host.address}"
        )
    host_of(world, text)  # raises `socket.gaierror` if the name is unknown
    raise OSError(errno.EADDRNOTAVAIL, f"{text} is another host than {local_host.name}; listen on 0.0.0.0")


def as_text(name: str | bytes | None) -> str:
    """Return a host name as text; None becomes the empty name."""
    return name.decode() if isinstance(name, bytes) else name or ""
