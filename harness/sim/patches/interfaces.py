"""The network interfaces of simulated hosts, for packages that ask the C library.

It would tell those of the real machine, and programs would listen on addresses that nobody here has.
"""

from __future__ import annotations

import socket
import sys
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from splitbrain.harness.sim.net.ports import LOOPBACK, LOOPBACK6, address6

FOUND = (("lo", 8, 128), ("eth0", 16, 64))  # names, and the length of their networks


def replaced() -> Iterator[tuple[Any, str, Callable[..., Any]]]:
    """Module, name and what stands there, given who runs now."""
    if "ifaddr" in sys.modules:
        yield sys.modules["ifaddr"], "get_adapters", _adapters
    if "psutil" in sys.modules:
        yield sys.modules["psutil"], "net_if_addrs", _addresses


def _of(source: Any) -> Iterator[tuple[str, str, int, str, int]]:
    own = source.process().host.address
    for (name, bits, bits6), address, other in zip(
        FOUND, (LOOPBACK, own), (LOOPBACK6, address6(own)), strict=True
    ):
        yield name, address, bits, other, bits6


def _adapters(source: Any, include_unconfigured: bool = False) -> list[Any]:  # noqa: ARG001, FBT001, FBT002 - as there
    ifaddr = sys.modules["ifaddr"]
    return [
        ifaddr.Adapter(
            name, name, [ifaddr.IP((six, 0, 0), bits6, name), ifaddr.IP(four, bits, name)], index=number
        )
        for number, (name, four, bits, six, bits6) in enumerate(_of(source), 1)
    ]


class Address(NamedTuple):
    """As psutil tells one."""

    family: socket.AddressFamily
    address: str
    netmask: str | None = None
    broadcast: str | None = None
    ptp: str | None = None


def _addresses(source: Any) -> dict[str, list[Address]]:
    return {
        name: [Address(socket.AF_INET, four), Address(socket.AF_INET6, six)]
        for name, four, _, six, _ in _of(source)
    }
