"""Reads from the kernel's counters how much a node has sent and received. It changes and sends nothing."""

from __future__ import annotations

from collections.abc import Iterator

#: Prints the counters of one node's interfaces and protocols.
SCRIPT = "cat /proc/net/dev /proc/net/snmp\n"
#: The counters of packets that refuse a peer, or that a peer has refused. A dead replica sends those too.
_REFUSALS = (("Tcp", "OutRsts"), ("Tcp", "AttemptFails"), ("Icmp", "OutDestUnreachs"))
#: The counters of packets that came for a closed port, each with the most bytes that such a packet has.
_UNWANTED_BYTES = {("Tcp", "OutRsts"): 100, ("Udp", "NoPorts"): 1514}
_RECEIVED_BYTES, _SENT_PACKETS = 0, 9  # the columns of /proc/net/dev


def packets_sent(table: str) -> int:
    r"""Return how many packets have left a node, apart from refusals, from the output of `SCRIPT`.

    >>> interfaces = "lo: 90 9 0 0 0 0 0 0 90 9 0\neth0: 500 5 0 0 0 0 0 0 700 7 0"
    >>> packets_sent(interfaces + "\nIp: Forwarding\nIp: 1\nTcp: InErrs OutRsts\nTcp: 1 2")
    5
    """
    refusals = sum(_counter(table, protocol, name) for protocol, name in _REFUSALS)
    return sum(_column(table, _SENT_PACKETS)) - refusals


def bytes_received(table: str) -> int:
    r"""Return how many bytes have reached a node, less an allowance for the packets that its kernel has refused.

    >>> interfaces = "lo: 90 9 0 0 0 0 0 0 90 9 0\neth0: 500 5 0 0 0 0 0 0 700 7 0"
    >>> bytes_received(interfaces + "\nIp: Forwarding\nIp: 1\nTcp: InErrs OutRsts\nTcp: 1 2")
    300
    """
    unwanted = sum(size * _counter(table, *counter) for counter, size in _UNWANTED_BYTES.items())
    return sum(_column(table, _RECEIVED_BYTES)) - unwanted


def _column(table: str, position: int) -> Iterator[int]:
    """Yield a counter of each interface but the loopback."""
    interfaces, _, _protocols = table.partition("\nIp:")
    for line in interfaces.splitlines():
        interface, colon, counters = line.partition(":")
        if colon and interface.strip() != "lo":
            yield int(counters.split()[position])


def _counter(table: str, protocol: str, name: str) -> int:
    """Read a counter of /proc/net/snmp, where each protocol has a line of names and one of values."""
    rows = [line.split() for line in table.splitlines() if line.startswith(f"{protocol}:")]
    return int(dict(zip(*rows, strict=True)).get(name, 0)) if rows else 0
