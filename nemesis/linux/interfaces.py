"""Reads a node's network interfaces: the addresses by which its packets are recognized, and the qdiscs on them."""

from __future__ import annotations

import ipaddress
from typing import NamedTuple

import msgspec

from splitbrain.nemesis.linux import tc

#: Prints two lines of JSON. A machine without `tc` has no qdiscs to respect.
SCRIPT = "ip -j addr show && { tc -j qdisc show 2>/dev/null || echo '[]'; }\n"
#: The handles of the qdiscs that the kernel has chosen itself, of ours, and of the one for incoming packets.
_HARMLESS_HANDLES = ("0:", tc.HANDLE, "ffff:")


class _Address(msgspec.Struct):
    local: str = ""
    prefixlen: int = 0
    secondary: bool = False


class _Device(msgspec.Struct):
    ifname: str = ""
    link_type: str = ""
    address: str = ""
    addr_info: list[_Address] = []


class _Qdisc(msgspec.Struct):
    kind: str
    dev: str = ""
    handle: str = "0:"
    parent: str = ""


class Interfaces(NamedTuple):
    """The interfaces of one node.

    Attributes:
        devices: the device of each of its addresses, except for loopback addresses.
        floating: those of the addresses that may move to another node, as a virtual IP address does.
        macs: its MAC addresses.
        own_qdiscs: for each device on which the node has set up a qdisc, its name, such as `tbf 8001:`.
    """

    devices: dict[str, str]
    floating: frozenset[str]
    macs: tuple[str, ...]
    own_qdiscs: dict[str, str]

    @property
    def has_ipv6(self) -> bool:
        return any(":" in address for address in self.devices)


def parse(output: str) -> Interfaces:
    """Parse the output of `SCRIPT`, or raise `ValueError`."""
    device_line, qdisc_line = output.strip().splitlines()
    devices, floating, macs = {}, set(), []
    for device in msgspec.json.decode(device_line, type=list[_Device]):
        if device.link_type == "ether":
            macs.append(device.address)
        for entry in device.addr_info:
            if not entry.local or (address := ipaddress.ip_address(entry.local)).is_loopback:
                continue
            devices[entry.local] = device.ifname
            if entry.secondary or entry.prefixlen == address.max_prefixlen or device.link_type == "loopback":
                floating.add(entry.local)
    own_qdiscs: dict[str, str] = {}
    for qdisc in msgspec.json.decode(qdisc_line, type=list[_Qdisc]):
        if qdisc.handle not in _HARMLESS_HANDLES and not qdisc.parent.startswith(tc.HANDLE):
            own_qdiscs.setdefault(qdisc.dev, f"{qdisc.kind} {qdisc.handle}")
    return Interfaces(devices, frozenset(floating), tuple(dict.fromkeys(macs)), own_qdiscs)
