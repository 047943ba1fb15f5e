"""Who is whose neighbour, as nodes are told in ``broadcast``."""

from __future__ import annotations

import math
from collections.abc import Sequence

from splitbrain.harness.errors import ConfigError

TREES = {"tree": 2, "tree2": 2, "tree3": 3, "tree4": 4}
TOPOLOGIES = ("grid", "line", "total", *TREES)


def topology(name: str, nodes: Sequence[str]) -> dict[str, list[str]]:
    """The neighbours of each node.

    >>> topology("line", ["a", "b", "c"])
    {'a': ['b'], 'b': ['a', 'c'], 'c': ['b']}
    >>> topology("grid", ["a", "b", "c", "d", "e"])["b"]
    ['a', 'c', 'e']
    >>> topology("tree3", ["a", "b", "c", "d", "e"])["b"]
    ['a', 'e']

    Raises:
        ConfigError: there is none of that name.
    """
    count = len(nodes)
    if name == "total":
        pairs = [(one, other) for one in range(count) for other in range(one)]
    elif name == "line":
        pairs = [(one, one - 1) for one in range(1, count)]
    elif name == "grid":
        width = math.ceil(math.sqrt(count))
        pairs = [(one, one - width) for one in range(width, count)]
        pairs += [(one, one - 1) for one in range(count) if one % width]
    elif name in TREES:
        pairs = [(one, (one - 1) // TREES[name]) for one in range(1, count)]
    else:
        raise ConfigError(f"topology is {name!r}; give one of {', '.join(TOPOLOGIES)}")
    found: dict[str, set[int]] = {node: set() for node in nodes}
    for one, other in pairs:
        found[nodes[one]].add(other)
        found[nodes[other]].add(one)
    return {node: [nodes[place] for place in sorted(places)] for node, places in found.items()}
