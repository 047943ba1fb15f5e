"""Finds an unused subnet for the network of a run, from this machine's routing tables.

Docker avoids only its own networks. A container network that overlaps a VPN or a LAN would cut this machine off from it
during the run, or requests for the nodes would leave through it. A subnet is written as the first three numbers
of a /24.

>>> next(free([Route("tun0", IPv4Network("10.0.0.0/8"))])), next(free([]))
('198.18.0', '10.92.0')
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network
from typing import NamedTuple

# The candidates, in order. 198.18.x is reserved for benchmarks (RFC 2544), so it is never routed.
SUBNETS = (*(f"10.{second}.0" for second in range(92, 124)), *(f"198.18.{third}" for third in range(32)))
DEFAULT_ROUTE_PREFIX_MAX = 7  # a route with a prefix up to this length is a default route, or part of one
IP_TIMEOUT_S = 30


class Route(NamedTuple):
    """A route of this machine. One that discards packets, or has several next hops, has the device ""."""

    device: str
    destination: IPv4Network


def routes() -> list[Route]:
    """Return the routes of all tables, except for default routes.

    A machine without `ip` has none that matter: it is a Mac or a container, whose routes are not the engine's.
    """
    program = shutil.which("ip", path=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin")
    if program is None:
        return []
    command = [program, "-4", "-j", "route", "show", "table", "all"]
    listing = subprocess.run(command, capture_output=True, check=True, timeout=IP_TIMEOUT_S)  # noqa: S603
    found = [
        Route(route.get("dev", ""), IPv4Network(route["dst"]))
        for route in json.loads(listing.stdout)
        if route["dst"] != "default"
    ]
    return [route for route in found if route.destination.prefixlen > DEFAULT_ROUTE_PREFIX_MAX]


def devices(taken: Sequence[Route], subnet: str) -> list[str]:
    """Return the devices that have a route into this subnet."""
    wanted = IPv4Network(f"{subnet}.0/24")
    return [route.device for route in taken if route.destination.subnet_of(wanted)]


def free(taken: Sequence[Route]) -> Iterator[str]:
    """Yield each of `SUBNETS` that overlaps none of these routes."""
    for subnet in SUBNETS:
        if not any(IPv4Network(f"{subnet}.0/24").overlaps(route.destination) for route in taken):
            yield subnet
