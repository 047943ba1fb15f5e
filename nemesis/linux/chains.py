"""The iptables chains of a node, which sort its packets into numbered queues by the link that they have crossed.

The chains depend only on the nodes' addresses, and not on the faults. While no program listens to a queue, its packets
pass (`--queue-bypass`). So to inject a fault, the daemon (`nemesis.linux.nfqueue`) only starts to listen, which takes
no run of iptables. And a daemon that dies leaves no node cut off.

Each peer has three queues:

    DIRECT      its packets for one of this node's *paths*, the addresses that the sender's `tc` knows
    OTHER       all its other packets: multicast, broadcast, and those for any other address
    PUBLISHED   this node's packets for a port that the peer has published on the host; they reach it from the gateway

>>> print(text("iptables", Layout(["10.0.0.2"], {7: Sender(["10.0.0.1"], ["02:00:00:00:00:01"], [])})), end="")
*mangle
:SPLITBRAIN - [0:0]
:SPLITBRAIN-DIRECT - [0:0]
:SPLITBRAIN-OUT - [0:0]
-A SPLITBRAIN ! -i lo -d 10.0.0.2 -j SPLITBRAIN-DIRECT
-A SPLITBRAIN-DIRECT -s 10.0.0.1 -j NFQUEUE --queue-num 23319 --queue-bypass
-A SPLITBRAIN ! -i lo -s 10.0.0.1 -j NFQUEUE --queue-num 23320 --queue-bypass
-A SPLITBRAIN-DIRECT -m mac --mac-source 02:00:00:00:00:01 -j NFQUEUE --queue-num 23319 --queue-bypass
-A SPLITBRAIN ! -i lo -m mac --mac-source 02:00:00:00:00:01 -j NFQUEUE --queue-num 23320 --queue-bypass
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

CHAIN = "SPLITBRAIN"
_DIRECT_CHAIN, _OUT_CHAIN = f"{CHAIN}-DIRECT", f"{CHAIN}-OUT"
#: The rules that lead to our chains. All other rules are in those, and are replaced atomically.
JUMPS = f"-A PREROUTING -j {CHAIN}\n-A POSTROUTING -j {_OUT_CHAIN}\n"
FIRST_QUEUE = 0x5B00
#: The queues of the traffic from the test's clients, and to them. Their machine gets no rules.
REQUESTS, RESPONSES = FIRST_QUEUE, FIRST_QUEUE + 1
DIRECT, OTHER, PUBLISHED = range(3)


class Sender(NamedTuple):
    """How a peer's packets are recognized. The fields are tried in this order.

    Attributes:
        paths: its addresses, and its published ports.
        macs: its MAC addresses, if they are to be used.
        aliases: its further addresses.
    """

    paths: Sequence[str | int]
    macs: Sequence[str]
    aliases: Sequence[str]


class Layout(NamedTuple):
    """All that the chains of one node depend on.

    Attributes:
        paths: its own paths. Clients use the first.
        senders: its peers, by their positions among all nodes.
        client_port: the TCP port on which it serves clients; 0 if their links get no faults.
        open_ports: the TCP ports that no fault may touch.
    """

    paths: Sequence[str | int]
    senders: Mapping[int, Sender]
    client_port: int = 0
    open_ports: Sequence[int] = ()


def queue_of(position: int, kind: int) -> int:
    """Return the number of a queue, such as `DIRECT`, for the peer at this position."""
    return RESPONSES + 1 + 3 * position + kind


def passes_tc(queue: int) -> bool:
    """Whether the packets of a queue also pass a leaf of their sender's tree."""
    return queue > RESPONSES and (queue - queue_of(0, 0)) % 3 != OTHER


def text(iptables: str, layout: Layout) -> str:
    """Return the chains for `iptables` or `ip6tables`, as input for its `-restore --noflush`, without the COMMIT."""

    def addresses(paths: Iterable[str | int]) -> list[str]:
        is_ipv6 = iptables == "ip6tables"
        return [path for path in paths if isinstance(path, str) and (":" in path) == is_ipv6]

    lines = [f":{chain} - [0:0]" for chain in (CHAIN, _DIRECT_CHAIN, _OUT_CHAIN)]
    for port in layout.open_ports:
        for end in ("--sport", "--dport"):
            lines += [f"-A {chain} -p tcp {end} {port} -j RETURN" for chain in (CHAIN, _OUT_CHAIN)]

    # The packets of peers. An address comes before a MAC address, since one node may be another's router.
    lines += [f"-A {CHAIN} ! -i lo -d {address} -j {_DIRECT_CHAIN}" for address in addresses(layout.paths)]
    senders = layout.senders.items()
    matches = [(at, f"-s {address}") for at, sender in senders for address in addresses(sender.paths)]
    matches += [(at, f"-m mac --mac-source {mac}") for at, sender in senders for mac in sender.macs]
    matches += [(at, f"-s {address}") for at, sender in senders for address in addresses(sender.aliases)]
    for position, match in matches:
        lines.append(f"-A {_DIRECT_CHAIN} {match} {_to(queue_of(position, DIRECT))}")
        lines.append(f"-A {CHAIN} ! -i lo {match} {_to(queue_of(position, OTHER))}")

    # The traffic that is recognized by its port. That between nodes may use the same ports, and must skip these rules.
    by_port = [line for position, sender in senders for line in _published_ports(position, sender)]
    if layout.client_port:
        for address in addresses(layout.paths[:1]):
            by_port += [
                f"-A {CHAIN} ! -s {address} -d {address} -p tcp --dport {layout.client_port} {_to(REQUESTS)}",
                f"-A {_OUT_CHAIN} -s {address} -p tcp --sport {layout.client_port} {_to(RESPONSES)}",
            ]
    if by_port:
        of_peers = [path for _, sender in senders for path in (*sender.paths, *sender.aliases)]
        lines += [
            f"-A {_OUT_CHAIN} -d {address} -j RETURN" for address in addresses([*layout.paths, *of_peers])
        ]
    return "".join(f"{line}\n" for line in ("*mangle", *lines, *by_port))


def _published_ports(position: int, sender: Sender) -> Iterator[str]:
    for port in sender.paths:
        if isinstance(port, int):
            for protocol in ("tcp", "udp"):
                yield f"-A {CHAIN} ! -i lo -p {protocol} --sport {port} {_to(queue_of(position, OTHER))}"
                yield f"-A {_OUT_CHAIN} ! -o lo -p {protocol} --dport {port} {_to(queue_of(position, PUBLISHED))}"


def _to(queue: int) -> str:
    return f"-j NFQUEUE --queue-num {queue} --queue-bypass"


def heal_script() -> str:
    """Return a shell script that removes our chains and the jumps to them, if they exist."""
    return rf"""for iptables in iptables ip6tables; do
  rules=$($iptables -w -t mangle -S 2>/dev/null | grep -E '^-(N|A P[A-Z]*ROUTING -j) {CHAIN}') || continue
  {{
    echo '*mangle'
    echo "$rules" | sed 's/^-A/-D/; s/^-N/-F/'
    echo "$rules" | sed -n 's/^-N/-X/p'
    echo COMMIT
  }} | $iptables-restore -w --noflush
done
"""
