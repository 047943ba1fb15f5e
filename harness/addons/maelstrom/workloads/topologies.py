"""The network topologies that the ``broadcast`` workload sends to the nodes."""

from __future__ import annotations

import math
from collections.abc import Sequence

from splitbrain.harness.errors import ConfigError

TREES = {"tree": 2, "tree2": 2, "tree3": 3, "tree4": 4}  # name -> branching factor
TOPOLOGIES = ("grid", "line", "total", *TREES)


def topology(name: str, nodes: Sequence[str]) -> dict[str, list[str]]:
    """Return the neighbours of each node.

    >>> topology("line", ["a", "b", "c"])
    {'a': ['b'], 'b': ['a', 'c'], 'c': ['b']}
    >>> topology("grid", ["a", "b", "c", "d", "e"])["b"]
    ['a', 'c', 'e']
    >>> topology("tree3", ["a", "b", "c", "d", "e"])["b"]
    ['a', 'e']

    Raises:
        ConfigError: there is no such topology.
    """
    count = len(nodes)
    if name == "total":  # every node is a neighbour of every other
        edges = [(i, j) for i in range(count) for j in range(i)]
    elif name == "line":
        edges = [(i, i - 1) for i in range(1, count)]
    elif name == "grid":
        width = math.ceil(math.sqrt(count))
        edges = [(i, i - width) for i in range(width, count)]  # to the node above
        edges += [(i, i - 1) for i in range(count) if i % width]  # to the node on the left
    elif name in TREES:
        edges = [(i, (i - 1) // TREES[name]) for i in range(1, count)]  # to the parent
    else:
        raise ConfigError(f"topology is {name!r}; give one of {', '.join(TOPOLOGIES)}")
    neighbours: dict[str, set[int]] = {node: set() for node in nodes}
    for i, j in edges:
        neighbours[nodes[i]].add(j)
        neighbours[nodes[j]].add(i)
    return {node: [nodes[index] for index in sorted(indices)] for node, indices in neighbours.items()}
