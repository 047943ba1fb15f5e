"""The shapes of network partitions, as pure functions of node names.

As in Jepsen, a grudge maps each node to the nodes whose messages it drops. It is directed: `{"n1": ("n2",)}` drops
only what n2 sends to n1. A node that drops nothing is left out. A node "hears" another if it receives its messages.

The caller supplies the randomness by shuffling the names. Equal arguments give equal grudges, and the names in a grudge
keep the given order, never hash order.

A shape is built either from groups that cannot reach each other (`complete`), or from the nodes that each node hears
(`invert`). `to_ruleset` converts a grudge into the blocked links `(src, dst)` that a `Target` takes.

>>> complete(bisect(("n1", "n2", "n3")))
{'n1': ('n2', 'n3'), 'n2': ('n1',), 'n3': ('n1',)}
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from random import Random

from splitbrain.nemesis.draws import pick
from splitbrain.nemesis.target import Link, LinkRule, Ruleset

Grudge = dict[str, tuple[str, ...]]

RING_ATTEMPTS_MAX = 100
BLOCKED = LinkRule(blocked=True)


def majority(count: int) -> int:
    """Return the size of the smallest majority of `count` nodes."""
    return count // 2 + 1


def minority_third(count: int) -> int:
    """Return the largest integer strictly below a third of `count`, but at least 1."""
    return max(1, -(-count // 3) - 1)  # -(-a // b) is a / b, rounded up


def bisect(nodes: Sequence[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Split the nodes into two halves. If their number is odd, the second half is the larger."""
    half = len(nodes) // 2
    return tuple(nodes[:half]), tuple(nodes[half:])


def complete(groups: Sequence[Sequence[str]]) -> Grudge:
    """Return the grudge that blocks all traffic between different groups."""
    grudge: Grudge = {}
    for index, group in enumerate(groups):
        others = tuple(
            node for other_index, other in enumerate(groups) if other_index != index for node in other
        )
        grudge.update({node: others for node in group if others})
    return grudge


def one_way(deaf: Sequence[str], mute: Sequence[str]) -> Grudge:
    """Return the grudge that drops only the messages from the `mute` nodes to the `deaf` ones.

    >>> one_way(("n1",), ("n2", "n3"))
    {'n1': ('n2', 'n3')}
    """
    blocked_senders = {node: tuple(other for other in mute if other != node) for node in deaf}
    return {node: others for node, others in blocked_senders.items() if others}


def bridge(middle: str, left: Sequence[str], right: Sequence[str]) -> Grudge:
    """Return the grudge that separates two sides, while the `middle` node stays connected to both."""
    assert middle not in left, f"the bridge {middle} cannot stand on a side as well"
    assert middle not in right, f"the bridge {middle} cannot stand on a side as well"
    return complete((left, right))


def majorities_ring(nodes: Sequence[str]) -> Grudge:
    """Return a grudge under which every node hears a different majority.

    With up to five nodes, each hears exactly the smallest majority, made of its neighbours in the given order. With
    three nodes the ring is therefore one-way: each hears its predecessor. With more than five nodes the connections are
    random, seeded by the order of the names.
    """
    if len(nodes) <= 5:
        return _perfect_ring(nodes)
    return _stochastic_ring(nodes, Random(" ".join(nodes)))


def invert(hears: Mapping[str, Iterable[str]], nodes: Sequence[str]) -> Grudge:
    """Convert a map of the nodes that each node hears into a grudge. A node always hears itself.

    >>> invert({"n1": ["n2"], "n2": ["n1", "n3"], "n3": ["n2"]}, ("n1", "n2", "n3"))
    {'n1': ('n3',), 'n3': ('n1',)}
    """
    heard = {node: frozenset(hears.get(node, ())) | {node} for node in nodes}
    grudge = {node: tuple(other for other in nodes if other not in heard[node]) for node in nodes}
    return {node: others for node, others in grudge.items() if others}


def to_ruleset(grudge: Mapping[str, Sequence[str]]) -> Ruleset:
    """Convert a grudge into a ruleset of blocked links."""
    links: dict[Link, LinkRule] = {(src, dst): BLOCKED for dst, senders in grudge.items() for src in senders}
    return Ruleset(links)


def _perfect_ring(nodes: Sequence[str]) -> Grudge:
    """Let each node hear exactly a bare majority: the run of consecutive nodes on the ring that is centred on it."""
    size, count = majority(len(nodes)), len(nodes)
    hears = {
        nodes[(start + size // 2) % count]: [nodes[(start + step) % count] for step in range(size)]
        for start in range(count)
    }
    return invert(hears, nodes)


def _stochastic_ring(nodes: Sequence[str], random: Random) -> Grudge:
    """Connect nodes at random until each hears a different majority; fall back on a regular ring if that fails."""
    for _ in range(RING_ATTEMPTS_MAX):
        hears = _connect_least_connected(nodes, random)
        if len({frozenset(heard) for heard in hears.values()}) == len(nodes):
            return invert(hears, nodes)
    return invert(_neighbours(nodes, reach=majority(len(nodes)) // 2), nodes)


def _connect_least_connected(nodes: Sequence[str], random: Random) -> dict[str, tuple[str, ...]]:
    """Connect pairs of the least connected nodes in both directions, until every node hears a majority."""
    hears: dict[str, tuple[str, ...]] = {node: (node,) for node in nodes}
    while min(map(len, hears.values())) < majority(len(nodes)):
        first = pick(random, _least_connected(hears, nodes))
        unconnected = [node for node in nodes if node not in hears[first]]
        second = pick(random, _least_connected(hears, unconnected))
        hears[first] += (second,)
        hears[second] += (first,)
    return hears


def _least_connected(hears: Mapping[str, Sequence[str]], nodes: Sequence[str]) -> list[str]:
    fewest = min(len(hears[node]) for node in nodes)
    return [node for node in nodes if len(hears[node]) == fewest]


def _neighbours(nodes: Sequence[str], reach: int) -> dict[str, tuple[str, ...]]:
    """Let each node hear `reach` neighbours on each side of a ring. The majorities are distinct, but not minimal."""
    count = len(nodes)
    return {
        node: tuple(nodes[(index + step) % count] for step in range(-reach, reach + 1))
        for index, node in enumerate(nodes)
    }
