r"""Finds an unused subnet for the network of a run, from this machine's routing table.

Docker avoids only its own networks. A container network that overlaps a VPN or a LAN would cut this machine off from it
during the run. A subnet is written as the first three numbers of a /24.

>>> table = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n"
>>> table += "tun0 0000000A 0100A8C0 0003 0 0 0 000000FF 0 0 0\neth0 00000000 0100A8C0 0003 0 0 0 00000000 0 0 0"
>>> vpn = routes(table)
>>> vpn, next(free(vpn)), next(free([]))
([IPv4Network('10.0.0.0/8')], '198.18.0', '10.92.0')
>>> devices(table + "\nsb-1 00005C0A 00000000 0001 0 0 0 00FFFFFF 0 0 0", "10.92.0")
['sb-1']
"""

from __future__ import annotations

import ipaddress
import socket
import struct
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network
from pathlib import Path

ROUTES = Path("/proc/net/route")
# The candidates, in order. 198.18.x is reserved for benchmarks (RFC 2544), so it is never routed.
SUBNETS = (*(f"10.{second}.0" for second in range(92, 124)), *(f"198.18.{third}" for third in range(32)))
DEFAULT_ROUTE_PREFIX_MAX = 7  # a route with a prefix up to this length is a default route, or part of one


def read_routing_table() -> str:
    """Return `/proc/net/route`; "" if there is none, as on macOS, where containers run in a virtual machine."""
    try:
        return ROUTES.read_text(encoding="ascii")
    except OSError:
        return ""


def routes(table: str) -> list[IPv4Network]:
    """Return the destinations of a routing table, except for default routes."""
    return [network for _, network in _parse_routes(table)]


def devices(table: str, subnet: str) -> list[str]:
    """Return the devices that have a route into this subnet."""
    wanted = ipaddress.IPv4Network(f"{subnet}.0/24")
    return [device for device, network in _parse_routes(table) if network.subnet_of(wanted)]


def _parse_routes(table: str) -> Iterator[tuple[str, IPv4Network]]:
    """Yield the device and the destination of each route, except for default routes."""
    for line in table.splitlines()[1:]:
        fields = line.split()
        device, destination_hex, mask_hex = fields[0], fields[1], fields[7]
        address, mask = (
            socket.inet_ntoa(struct.pack("=L", int(text, 16))) for text in (destination_hex, mask_hex)
        )
        network = ipaddress.IPv4Network(f"{address}/{mask}", strict=False)
        if network.prefixlen > DEFAULT_ROUTE_PREFIX_MAX:
            yield device, network


def free(taken: Sequence[IPv4Network]) -> Iterator[str]:
    """Yield each of `SUBNETS` that overlaps none of these networks."""
    for subnet in SUBNETS:
        if not any(ipaddress.IPv4Network(f"{subnet}.0/24").overlaps(network) for network in taken):
            yield subnet
