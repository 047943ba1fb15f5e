"""Reads a node's network interfaces, with the addresses by which its packets are recognized."""

from __future__ import annotations

import ipaddress
from typing import NamedTuple

import msgspec

COMMAND = ("ip", "-j", "addr", "show")


class _Address(msgspec.Struct):
    local: str = ""
    prefixlen: int = 0
    secondary: bool = False


class _Device(msgspec.Struct):
    ifname: str = ""
    link_type: str = ""
    address: str = ""
    addr_info: list[_Address] = []


class Interfaces(NamedTuple):
    """The interfaces of one node.

    Attributes:
        devices: the device of each of its addresses, except for loopback addresses.
        floating: those of the addresses that may move to another node, as a virtual IP address does.
        macs: its MAC addresses.
    """

    devices: dict[str, str]
    floating: frozenset[str]
    macs: tuple[str, ...]

    @property
    def has_ipv6(self) -> bool:
        return any(":" in address for address in self.devices)


def parse(output: str) -> Interfaces:
    """Parse the output of `COMMAND`, or raise `ValueError`."""
    devices, floating, macs = {}, set(), []
    for device in msgspec.json.decode(output, type=list[_Device]):
        if device.link_type == "ether":
            macs.append(device.address)
        for entry in device.addr_info:
            if not entry.local or (address := ipaddress.ip_address(entry.local)).is_loopback:
                continue
            devices[entry.local] = device.ifname
            if entry.secondary or entry.prefixlen == address.max_prefixlen or device.link_type == "loopback":
                floating.add(entry.local)
    return Interfaces(devices, frozenset(floating), tuple(dict.fromkeys(macs)))
