"""Translates a `Ruleset` into `tc` commands for the sending node. `nemesis.linux.trees` runs them.

A *batch* is a list of such commands, as input for `tc -batch`.

The root qdisc is an htb without a default class. Each peer has a class (`5b:10` and up, in the order of the peers) and
a u32 filter on its address. The leaf qdisc below the class implements the fault:

    healthy              pfifo, or a netem that does nothing
    blocked              blackhole, which drops packets without an error for the sender
    anything else        netem, if the kernel has it; `is_beyond_netem` has the exceptions

A bandwidth limit is the rate of the class, so it needs no netem. The uniform jitter of a `LinkRule` is an extra delay
in [0, jitter]. netem instead takes a mean delay and a deviation to both sides, so half of the jitter is added to the
mean, and the other half is the deviation.

Invariants
    1. Only traffic to the addresses of peers is shaped. Clients and control connections take the root's direct path.
       Multicast does too, since a sender cannot withhold it from only some nodes; the receiver's queue handles it.
    2. A device's state can be written as a whole, and idempotently. The filters are the same for every ruleset, and
       leaves and rates are replaced in place. So changing one link never opens another, even for a moment.
    3. Only our own root qdisc, which has the handle `5b:`, is ever removed.
    4. A leaf that is replaced drops the packets that it delays. So a netem leaf is only changed, even by a heal.
    5. netem keeps the settings that a change leaves out, but for loss and reordering. So each change states
       the corruption. A jitter distribution cannot be taken back: the handle of a leaf encodes it, and a jitter with
       another one gets a new leaf.

>>> rules = Ruleset({("n1", "n2"): LinkRule(blocked=True), ("n1", "n3"): LinkRule(delay_ms=50)})
>>> print(leaves(rules, "n1", {"n2": "10.0.0.2", "n3": "10.0.0.3"}, "eth0", {}), end="")
class replace dev eth0 parent 5b: classid 5b:10 htb rate 10gbit quantum 60000
qdisc replace dev eth0 parent 5b:10 blackhole
class replace dev eth0 parent 5b: classid 5b:11 htb rate 10gbit quantum 60000
qdisc replace dev eth0 parent 5b:11 handle 1011: netem limit 100000 delay 50ms 0ms corrupt 0%
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple, get_args

import msgspec

from splitbrain.nemesis.jitter import netem_loss, without_exponent
from splitbrain.nemesis.target import Distribution, LinkRule, Ruleset

HANDLE = "5b:"
#: Ends a batch with one line of output. A tc before 5.2 runs a command only when it has read the next line.
LISTING = "qdisc show\n"
#: The handles of the qdiscs that the kernel has chosen itself, of ours, and of the one for incoming packets.
_HARMLESS_HANDLES = ("0:", HANDLE, "ffff:")
NETEM_FIELDS = ("delay_ms", "jitter_ms", "loss", "reorder", "corrupt")
FIRST_CLASS, CLASSES_MAX = 0x10, 0x100  # the class number of the first peer, and the limit on class numbers
FIRST_NETEM = 0x1000  # the lowest handle of a netem leaf; see `_netem_handle`
RATE_UNLIMITED = "10gbit"
RATE_UNLIMITED_KBIT = 10_000_000
RATE_BIT_MIN = 8  # htb counts bytes, and rejects a rate below one byte per second
# netem drops what it cannot hold. About this many full frames are in flight at 300 ms and 300 MB/s.
NETEM_LIMIT_PACKETS = 100_000
# netem silently caps its deviation at 2**31 ns, and tc passes a delay as 2**32 ticks of 64 ns at most.
NETEM_DEVIATION_MS_MAX, NETEM_MEAN_MS_MAX = 2_147, 274_000

#: The ICMPv6 types of neighbour discovery. Like ARP they must always pass, or a one-way fault would cut both ways.
NEIGHBOR_DISCOVERY = (135, 136)

Peers = Mapping[str, str | Sequence[str | int]]
"""The address of each node, or all of its addresses and published ports; the node itself may be among them."""


def needs_netem(rule: LinkRule) -> bool:
    """Whether the rule asks for more than blocking and a rate."""
    return not rule.blocked and any(getattr(rule, name) for name in NETEM_FIELDS)


def is_beyond_netem(rule: LinkRule) -> bool:
    """Whether netem would not shape a link as the rule says. It has duplicates, but does not count them."""
    mean_ms, deviation_ms = _mean_and_deviation_ms(rule)
    is_too_long = deviation_ms > NETEM_DEVIATION_MS_MAX or mean_ms > NETEM_MEAN_MS_MAX
    return bool(is_too_long or rule.delay_correlation or rule.duplicate)


def root(device: str) -> str:
    """Return the batch that gives a device our root qdisc. It fails if the device has one of its own."""
    return f"qdisc add dev {device} root handle {HANDLE} htb default 0\n"


def filters(node: str, peers: Peers, device: str, open_ports: Sequence[int] = ()) -> str:
    """Return the batch that replaces all filters, on a device that has the `leaves`."""
    lines = [f"filter del dev {device} parent {HANDLE}"]
    lines += [
        f"filter add dev {device} parent {HANDLE} protocol ip prio 1 u32 match ip protocol 6 0xff "
        f"match ip {end} {port} 0xffff flowid {HANDLE}"
        for port in open_ports
        for end in ("sport", "dport")
    ]
    # If a peer has an IPv6 address, let neighbour discovery bypass the classes. Protocol 58 is ICMPv6, whose type is
    # the first byte after the 40 bytes of the IPv6 header.
    if any(":" in str(target) for _, _, targets in _classes(node, peers) for target in targets):
        lines += [
            f"filter add dev {device} parent {HANDLE} protocol ipv6 prio 2 u32 match ip6 protocol 58 0xff "
            f"match u8 {kind} 0xff at 40 flowid {HANDLE}"
            for kind in NEIGHBOR_DISCOVERY
        ]
    for classid, _, targets in _classes(node, peers):
        lines += [
            f"filter add dev {device} parent {HANDLE} {match} flowid {classid}"
            for target in targets
            for match in _matches(target)
        ]
    return "".join(f"{line}\n" for line in lines)


def leaves(rules: Ruleset, node: str, peers: Peers, device: str, netems: Mapping[str, str]) -> str:
    """Return the batch that applies these rules to a device that has the root, and these `netem_handles`."""
    lines: list[str] = []
    for classid, peer, _ in _classes(node, peers):
        rule = rules.links.get((node, peer), LinkRule())
        lines += [
            f"class replace dev {device} parent {HANDLE} classid {classid} {_class_options(rule)}",
            f"qdisc replace dev {device} parent {classid} {_leaf_options(rule, classid, netems)}",
        ]
    return "".join(f"{line}\n" for line in lines)


def changed_leaves(
    before: Ruleset, rules: Ruleset, node: str, peers: Peers, device: str, netems: Mapping[str, str]
) -> str:
    """Return the part of `leaves` that a device needs which has the rules `before`."""
    known = set(leaves(before, node, peers, device, netems).splitlines(keepends=True))
    lines = leaves(rules, node, peers, device, netems).splitlines(keepends=True)
    return "".join(line for line in lines if line not in known)


def heal_script(device: str) -> str:
    """Return a shell script that removes our root qdisc, if it exists. This needs no helper on the node."""
    return (
        f"if tc qdisc show dev {device} root | grep -q 'qdisc htb {HANDLE} root'; then\n"
        f"  tc qdisc del dev {device} root\n"
        "fi\n"
    )


class Qdisc(msgspec.Struct, frozen=True):
    """One qdisc in the output of `LISTING`.

    Attributes:
        packets, drops: how many packets it has sent on, and dropped.
        qlen: how many it holds.
    """

    kind: str
    dev: str = ""
    handle: str = "0:"
    parent: str = ""
    packets: int = 0
    drops: int = 0
    qlen: int = 0


class LeafKey(NamedTuple):
    """The place of a leaf in a node's tree."""

    peer: str
    device: str


def parse_listing(output: str) -> list[Qdisc]:
    """Parse the output of `LISTING`, or raise `ValueError`."""
    return msgspec.json.decode(output, type=list[Qdisc])


def leaves_in(qdiscs: Sequence[Qdisc], node: str, peers: Peers) -> dict[LeafKey, Qdisc]:
    """Return those of a node's qdiscs that are leaves of ours."""
    peer_of = {classid: peer for classid, peer, _ in _classes(node, peers)}
    return {LeafKey(peer_of[qdisc.parent], qdisc.dev): qdisc for qdisc in qdiscs if qdisc.parent in peer_of}


def netem_handles(qdiscs: Sequence[Qdisc], device: str) -> dict[str, str]:
    """Return the handle of each netem on a device, by its class."""
    return {qdisc.parent: qdisc.handle for qdisc in qdiscs if qdisc.kind == "netem" and qdisc.dev == device}


def has_root(qdiscs: Sequence[Qdisc], device: str) -> bool:
    """Whether a device has our root qdisc."""
    return any(_is_our_root(qdisc) and qdisc.dev == device for qdisc in qdiscs)


def removal(qdiscs: Sequence[Qdisc], devices: Sequence[str]) -> str:
    """Return the batch that removes our root qdisc from those of the devices that have it."""
    return "".join(f"qdisc del dev {device} root\n" for device in devices if has_root(qdiscs, device))


def own_qdisc(qdiscs: Sequence[Qdisc], devices: Sequence[str]) -> str:
    """Name a qdisc that a node itself has set up on one of the devices, such as `tbf 7: on eth0`; or return ""."""
    for qdisc in qdiscs:
        is_harmless = qdisc.handle in _HARMLESS_HANDLES or qdisc.parent.startswith(HANDLE)
        if qdisc.dev in devices and not is_harmless:
            return f"{qdisc.kind} {qdisc.handle} on {qdisc.dev}"
    return ""


def _is_our_root(qdisc: Qdisc) -> bool:
    return qdisc.kind == "htb" and qdisc.handle == HANDLE and not qdisc.parent


def _classes(node: str, peers: Peers) -> Iterator[tuple[str, str, Sequence[str | int]]]:
    """Yield the class id, the name, and the addresses and ports ("targets") of each peer but the node itself."""
    others = [(peer, address) for peer, address in peers.items() if peer != node]
    for number, (peer, address) in enumerate(others, FIRST_CLASS):  # tc's class numbers are hexadecimal
        yield f"{HANDLE}{number:x}", peer, [address] if isinstance(address, str) else address


def _matches(target: str | int) -> list[str]:
    """Return the filters for an address, or for a port on any address that no other filter names."""
    if isinstance(target, int):
        return [
            f"protocol ip prio 3 u32 match ip dport {target} 0xffff",
            f"protocol ipv6 prio 4 u32 match ip6 dport {target} 0xffff",
        ]
    ip = ipaddress.ip_address(target)
    if ip.version == 6:
        return [f"protocol ipv6 prio 2 u32 match ip6 dst {ip}/128"]
    return [f"protocol ip prio 1 u32 match ip dst {ip}/32"]


def _class_options(rule: LinkRule) -> str:
    is_limit = 0 < rule.rate_kbit < RATE_UNLIMITED_KBIT
    rate = f"{max(RATE_BIT_MIN, round(rule.rate_kbit * 1000))}bit" if is_limit else RATE_UNLIMITED
    return f"htb rate {rate} quantum 60000"


def _netem_handle(rule: LinkRule, classid: str) -> str:
    """Return the handle of a new netem leaf; see invariant 5. The kernel numbers the other leaves from 0x8001."""
    distribution = get_args(Distribution).index(rule.distribution if rule.jitter_ms else "uniform")
    return f"{FIRST_NETEM + distribution * CLASSES_MAX + int(classid.removeprefix(HANDLE), 16):x}:"


def _leaf_options(rule: LinkRule, classid: str, netems: Mapping[str, str]) -> str:
    if rule.blocked:
        return "blackhole"
    if classid in netems and not rule.jitter_ms:
        handle = netems[classid]
    elif needs_netem(rule):
        handle = _netem_handle(rule, classid)
    else:
        return "pfifo limit 10000"
    options = [f"handle {handle} netem limit {NETEM_LIMIT_PACKETS} delay {_delay_options(rule)}"]
    if rule.loss:
        options.append(f"loss {netem_loss(rule)}")
    if rule.reorder:
        options.append(f"reorder {without_exponent(rule.reorder * 100)}%")
    options.append(f"corrupt {without_exponent(rule.corrupt * 100)}%")
    return " ".join(options)


def _mean_and_deviation_ms(rule: LinkRule) -> tuple[float, float]:
    return rule.delay_ms + rule.jitter_ms / 2, rule.jitter_ms / (2 if rule.distribution == "uniform" else 4)


def _delay_options(rule: LinkRule) -> str:
    mean_ms, deviation_ms = _mean_and_deviation_ms(rule)
    shape = f" distribution {rule.distribution}" if rule.distribution != "uniform" and rule.jitter_ms else ""
    return f"{without_exponent(mean_ms)}ms {without_exponent(deviation_ms)}ms{shape}"
