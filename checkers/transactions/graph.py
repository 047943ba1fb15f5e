"""Dependency graphs: the kinds of edges, and the test for cycles.

Theory of operation
    Nodes are transactions; an edge says that one comes before another, and why:

    WW   the second installed the next version after that of the first       (Adya's write dependency)
    WR   the second read the version that the first installed                (read dependency)
    RW   the first read a version, the second installed the next one         (anti-dependency)
    PROCESS, REALTIME   the second came later in the same process, or began after the first had ended

    A history is strictly serializable only if the graph has no cycle. Which weaker models it breaks depends on the
    kinds of edges on the cycle (`checkers.transactions.cycles`).

    A correct history has no cycle, which `sorted_by` shows with one look at each edge. networkx is imported only to
    find the cycles among the nodes that it cannot sort.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

WW, WR, RW, PROCESS, REALTIME = 1, 2, 4, 8, 16
KIND_NAMES = {WW: "ww", WR: "wr", RW: "rw", PROCESS: "process", REALTIME: "realtime"}


def sorted_by(out: dict[int, list[int]]) -> list[int]:
    """Sort the nodes topologically, leaving out those that are on a cycle or reachable from one."""
    degree = dict.fromkeys(out, 0)
    for others in out.values():
        for other in others:
            degree[other] += 1
    order = [node for node, count in degree.items() if not count]
    for node in order:  # grows during the loop
        for other in out[node]:
            degree[other] -= 1
            if not degree[other]:
                order.append(other)
    return order


def cyclic_components(out: dict[int, list[int]]) -> list[list[int]]:
    """The strongly connected components of more than one node, sorted."""
    unsorted = _unsorted(out)
    if not unsorted:
        return []
    from splitbrain.checkers.verdict import digraphs  # noqa: PLC0415 - imports networkx

    return digraphs.cyclic_components(digraphs.from_successors(unsorted))


def find_cycle(out: dict[int, list[int]]) -> list[int]:
    """The nodes of a short cycle; empty if the graph has none.

    >>> find_cycle({0: [1], 1: [2], 2: [1, 3], 3: []})
    [1, 2]
    """
    components = cyclic_components(out)
    if not components:
        return []
    from splitbrain.checkers.verdict import digraphs  # noqa: PLC0415 - imports networkx

    graph = digraphs.from_successors({node: out[node] for node in components[0]})
    return digraphs.shortest_cycle(graph, components[0][:1])


def path_finder(out: dict[int, list[int]]) -> Callable[[int, int], list[int]]:
    """A function that returns a shortest path between two nodes; its first call builds the networkx graph."""
    graph: Any = None

    def shortest_path(source: int, target: int) -> list[int]:
        from splitbrain.checkers.verdict import digraphs  # noqa: PLC0415 - imports networkx

        nonlocal graph
        if graph is None:
            graph = digraphs.from_successors(out)
        return digraphs.shortest_path(graph, source, target)

    return shortest_path


def _unsorted(out: dict[int, list[int]]) -> dict[int, list[int]]:
    is_sorted = set(sorted_by(out))
    return {node: others for node, others in out.items() if node not in is_sorted}
