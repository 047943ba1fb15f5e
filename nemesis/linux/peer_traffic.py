"""Finds out from the kernel's tables whether a node talks to other nodes. It changes and sends nothing.

The tables of a node at 10.0.0.2 might show these sockets:

    state         remote address   data so far   meaning
    established   10.0.0.1, a peer   some        it talks to that peer
    established   10.0.0.1, a peer   none        a connection alone proves nothing
    time-wait     10.0.0.3, a peer   not shown   it has closed a connection to that peer within the last minute
    established   10.0.0.9           some        if it has dialled that address, a proxy there may lead to its peers
"""

from __future__ import annotations

import ipaddress
import re
import struct
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

#: Prints the tables of one node. A kernel without IPv6 lacks two of them, and an image may lack `ss`.
SCRIPT = (
    "cat /proc/net/tcp /proc/net/snmp; cat /proc/net/tcp6 /proc/net/snmp6 2>/dev/null; "
    "ss -OHtnie state established 2>/dev/null | sed 's/^/ss /'\n"
)
#: Prints the counters of one node's interfaces and protocols.
PACKETS_SCRIPT = "cat /proc/net/dev /proc/net/snmp\n"
#: The counters of packets that refuse a peer, or that a peer has refused. A dead replica sends those too.
_REFUSALS = (("Tcp", "OutRsts"), ("Tcp", "AttemptFails"), ("Icmp", "OutDestUnreachs"))
ESTABLISHED, TIME_WAIT, LISTEN = "01", "06", "0A"  # the states of a socket, as /proc/net/tcp prints them
TIME_WAIT_S = 60  # how long the kernel lists a connection after closing it
TICKS_PER_S = 100  # the unit of the timers in /proc/net/tcp


class _Socket(NamedTuple):
    """A TCP socket, with its own `port` and the `remote` address.

    In the state `TIME_WAIT`, `timer_s` is what is left of `TIME_WAIT_S`.
    """

    state: str
    port: int
    remote: str
    timer_s: float
    inode: str


def has_peer_traffic(
    node: str, tables: Mapping[str, str], addresses: Mapping[str, Collection[object]], within_s: float
) -> bool | None:
    """Return whether a node has used a connection with another one, which is open or was closed in the last `within_s`.

    Return None if it may reach its peers in a way that the tables do not show: by UDP, or through a proxy.

    Args:
        node: the name of the node.
        tables: the output of `SCRIPT`, by node.
        addresses: those of each node.
        within_s: the age beyond which a closed connection does not count.
    """
    own_connections = _connections(tables[node], within_s)
    for peer in tables.keys() - {node}:
        # Only the end that closed a connection remembers it, so look at both ends.
        if any(connection.remote in addresses[peer] for connection in own_connections):
            return True
        if any(connection.remote in addresses[node] for connection in _connections(tables[peer], within_s)):
            return True

    listening_ports = {socket.port for socket in _sockets(tables[node]) if socket.state == LISTEN}
    for connection in own_connections:
        has_dialled = connection.port not in listening_ports
        is_to_itself = (
            connection.remote in addresses[node] or ipaddress.ip_address(connection.remote).is_loopback
        )
        if has_dialled and not is_to_itself:
            return None
    if _has_received_datagrams(tables[node]):
        return None
    return False


def packets_sent(table: str) -> int:
    r"""Return how many packets have left a node, apart from refusals, from the output of `PACKETS_SCRIPT`.

    >>> interfaces = "lo: 90 9 0 0 0 0 0 0 90 9 0\neth0: 500 5 0 0 0 0 0 0 700 7 0"
    >>> packets_sent(interfaces + "\nIp: Forwarding\nIp: 1\nTcp: InErrs OutRsts\nTcp: 1 2")
    5
    """
    total = 0
    interfaces, _, _protocols = table.partition("\nIp:")
    for line in interfaces.splitlines():
        interface, colon, counters = line.partition(":")
        if colon and interface.strip() != "lo":
            total += int(counters.split()[9])  # eight counters for receiving, then bytes and packets sent
    return total - sum(_counter(table, protocol, name) for protocol, name in _REFUSALS)


def _counter(table: str, protocol: str, name: str) -> int:
    """Read a counter of /proc/net/snmp, where each protocol has a line of names and one of values."""
    rows = [line.split() for line in table.splitlines() if line.startswith(f"{protocol}:")]
    return int(dict(zip(*rows, strict=True)).get(name, 0)) if rows else 0


def _connections(table: str, within_s: float) -> list[_Socket]:
    """Return the open connections that have carried data, and those that were closed within this time."""
    unused = _unused_inodes(table)
    connections = []
    for socket in _sockets(table):
        is_in_use = socket.state == ESTABLISHED and socket.inode not in unused
        is_recent = socket.state == TIME_WAIT and TIME_WAIT_S - socket.timer_s < within_s
        if is_in_use or is_recent:
            connections.append(socket)
    return connections


def _unused_inodes(table: str) -> set[str]:
    r"""Return the sockets of which `ss` says that they have carried no data. It leaves out a counter that is 0.

    >>> _unused_inodes("ss ino:11 segs_out:2\nss ino:12 segs_out:3 data_segs_in:1")
    {'11'}
    """
    unused = set()
    for line in table.splitlines():
        has_counters = line.startswith("ss ") and re.search(r"\bsegs_(in|out):", line)
        inode = re.search(r"\bino:(\d+)", line)
        if has_counters and inode and "data_segs_" not in line:
            unused.add(inode[1])
    return unused


def _sockets(table: str) -> Iterator[_Socket]:
    """Read the rows of /proc/net/tcp, such as `0: 0200000A:1B58 0100000A:C350 01 0:0 00:00000000 0 0 0 4711`."""
    for line in table.splitlines():
        row = line.split()
        if not row or not row[0].removesuffix(":").isdigit():
            continue  # a heading, or a line of another table
        _number, local, remote, state, _queues, timer, _retransmits, _user, _timeouts, inode, *_rest = row
        local_port = int(local.partition(":")[2], 16)
        remote_address = _address(remote.partition(":")[0])
        timer_ticks = int(timer.partition(":")[2], 16)
        yield _Socket(state, local_port, remote_address, timer_ticks / TICKS_PER_S, inode)


def _address(text: str) -> str:
    """Decode an address, which the kernel prints as words in its own byte order.

    >>> _address("0200000A"), _address("0000000000000000FFFF00000200000A")
    ('10.0.0.2', '10.0.0.2')
    """
    words = [int(text[at : at + 8], 16) for at in range(0, len(text), 8)]
    address = ipaddress.ip_address(struct.pack(f"={len(words)}I", *words))
    return str(getattr(address, "ipv4_mapped", None) or address)


def _has_received_datagrams(table: str) -> bool:
    for line in table.splitlines():
        if line.startswith(("Udp:", "Udp6InDatagrams")):
            count = line.split()[1]  # in the line of headings, it is a word
            if count.isdigit() and int(count) > 0:
                return True
    return False
