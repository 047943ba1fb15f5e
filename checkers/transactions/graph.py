"""Dependency graphs: the kinds of edges, and the search for cycles.

Nodes are transactions. An edge means that the first must precede the second, for one of these reasons:

    WW         the second installed the version after the first's            (Adya's write dependency)
    WR         the second read a version that the first installed            (read dependency)
    RW         the first read a version, and the second installed the next   (anti-dependency)
    PROCESS    the second came later in the same process
    REALTIME   the second began after the first ended

A history is strictly serializable only if the graph is acyclic. Which weaker models a cycle violates depends on its
kinds of edges (`checkers.transactions.cycles`).

Graphs are passed as `successors`, a dict from each node to the targets of its edges. `topological_sort` shows in linear
time that a graph is acyclic. networkx is slow to import, so it is used only on the nodes that cannot be sorted.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

WW, WR, RW, PROCESS, REALTIME = 1, 2, 4, 8, 16
KIND_NAMES = {WW: "ww", WR: "wr", RW: "rw", PROCESS: "process", REALTIME: "realtime"}


def topological_sort(successors: dict[int, list[int]]) -> list[int]:
    """Sort the nodes topologically, leaving out those that are on a cycle or reachable from one."""
    in_degree = dict.fromkeys(successors, 0)
    for targets in successors.values():
        for target in targets:
            in_degree[target] += 1
    order = [node for node, count in in_degree.items() if not count]
    for node in order:  # grows during the loop
        for target in successors[node]:
            in_degree[target] -= 1
            if not in_degree[target]:
                order.append(target)
    return order


def cyclic_components(successors: dict[int, list[int]]) -> list[list[int]]:
    """Return the strongly connected components with more than one node, sorted."""
    unsorted = _unsorted(successors)
    if not unsorted:
        return []
    from splitbrain.checkers.verdict import digraphs  # noqa: PLC0415 - imports networkx

    return digraphs.cyclic_components(digraphs.from_successors(unsorted))


def find_cycle(successors: dict[int, list[int]]) -> list[int]:
    """Return the nodes of a short cycle; an empty list if the graph is acyclic.

    >>> find_cycle({0: [1], 1: [2], 2: [1, 3], 3: []})
    [1, 2]
    """
    components = cyclic_components(successors)
    if not components:
        return []
    from splitbrain.checkers.verdict import digraphs  # noqa: PLC0415 - imports networkx

    graph = digraphs.from_successors({node: successors[node] for node in components[0]})
    return digraphs.shortest_cycle(graph, components[0][:1])


def path_finder(successors: dict[int, list[int]]) -> Callable[[int, int], list[int]]:
    """Return a function that finds a shortest path between two nodes. Its first call builds the networkx graph."""
    graph: Any = None

    def shortest_path(source: int, goal: int) -> list[int]:
        from splitbrain.checkers.verdict import digraphs  # noqa: PLC0415 - imports networkx

        nonlocal graph
        if graph is None:
            graph = digraphs.from_successors(successors)
        return digraphs.shortest_path(graph, source, goal)

    return shortest_path


def _unsorted(successors: dict[int, list[int]]) -> dict[int, list[int]]:
    """Return the subgraph of nodes that are on a cycle or reachable from one."""
    sorted_nodes = set(topological_sort(successors))
    return {node: targets for node, targets in successors.items() if node not in sorted_nodes}
