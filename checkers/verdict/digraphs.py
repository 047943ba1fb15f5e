"""Cycles and counterexamples as networkx graphs.

Importing networkx takes longer than checking most histories, so callers import this module only once they have a
cycle or a counterexample.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import replace
from typing import TypeVar

import networkx as nx

from splitbrain.checkers.verdict import drawing
from splitbrain.checkers.verdict.figures import START, Arrow, Figure
from splitbrain.checkers.verdict.text import printable

Node = TypeVar("Node", bound=Hashable)


def from_successors(successors: Mapping[Node, Iterable[Node]]) -> nx.DiGraph:
    """Build a graph whose nodes are the keys of the mapping. Edges to any other node are left out."""
    graph = nx.DiGraph()
    graph.add_nodes_from(successors)
    graph.add_edges_from(
        (node, target) for node, targets in successors.items() for target in targets if target in successors
    )
    return graph


def shortest_path(graph: nx.DiGraph, source: Node, target: Node) -> list[Node]:
    """Return the nodes of a shortest path, including both ends; an empty list if there is no path."""
    try:
        return list(nx.bidirectional_shortest_path(graph, source, target))
    except nx.NetworkXNoPath:
        return []


def shortest_cycle(graph: nx.DiGraph, starts: Iterable[Node]) -> list[Node]:
    """Return the shortest cycle through any node of `starts`, beginning with that node; an empty list if there is none.

    >>> shortest_cycle(from_successors({1: [2], 2: [3], 3: [1, 2]}), [1, 2])
    [2, 3]
    """
    best: list[Node] = []
    # A temporary copy of the start node, with the same successors. A path from the copy to the start node is a cycle.
    twin = object()
    for start in starts:
        graph.add_node(twin)
        graph.add_edges_from([(twin, successor) for successor in graph.successors(start)])
        path = shortest_path(graph, twin, start)
        graph.remove_node(twin)
        if path and (not best or len(path) - 1 < len(best)):
            best = [start, *path[1:-1]]  # type: ignore[list-item]
    return best


def cyclic_components(graph: nx.DiGraph) -> list[list[int]]:
    """Return the strongly connected components that have more than one node, sorted."""
    return sorted(sorted(nodes) for nodes in nx.strongly_connected_components(graph) if len(nodes) > 1)


def counterexample_graph(figure: Figure) -> nx.DiGraph:
    """Build the graph of a counterexample, with an edge wherever one operation must precede another.

    `Verdict.digraph` lists the attributes of its nodes and edges.
    """
    figure = _with_real_time_order(figure)
    import networkx  # noqa: ICN001, PLC0415 - users get a graph of the whole library

    graph = networkx.DiGraph(title=figure.title, summary=figure.summary)
    if any(START in (arrow.before, arrow.after) for arrow in figure.arrows):
        graph.add_node(START, label=figure.start)
    for box in figure.boxes:
        graph.add_node(box.index, label=box.text, process=box.process, status=box.status)
    for arrow in figure.arrows:
        graph.add_edge(
            arrow.before, arrow.after, kind=arrow.kind, reason=arrow.text, in_cycle=arrow.in_circle
        )
    return graph


def dot(figure: Figure) -> str:
    """Render the counterexample's graph in the DOT language."""
    return drawing.dot(_with_real_time_order(figure))


def graphml(figure: Figure) -> str:
    """Render the counterexample's graph as a GraphML document."""
    graph = counterexample_graph(figure)
    for attributes in (graph.graph, *graph.nodes.values(), *graph.edges.values()):
        attributes.update(
            {name: printable(text) for name, text in attributes.items() if isinstance(text, str)}
        )
    from networkx import generate_graphml  # noqa: PLC0415 - slow to import

    return "\n".join(['<?xml version="1.0" encoding="utf-8"?>', *generate_graphml(graph), ""])


def _with_real_time_order(figure: Figure) -> Figure:
    """Add the arrows of real-time order to a figure that has no arrows, because its counterexample is not a cycle.

    An arrow from A to C is omitted if it follows from arrows from A to B and from B to C.
    """
    if figure.arrows:
        return figure
    successors: dict[int, list[int]] = {}
    for box in figure.boxes:
        later = [other for other in figure.boxes if box.ret is not None and box.ret < other.call]
        # A box that is called after one of `later` has returned is reached through that one, and needs no arrow.
        first_return = min((other.ret for other in later if other.ret is not None), default=None)
        successors[box.index] = [
            other.index for other in later if first_return is None or other.call < first_return
        ]
    arrows = tuple(
        Arrow(before, after, "real time", f"[{before}] returned before [{after}] was called", in_circle=False)
        for before, targets in successors.items()
        for after in targets
    )
    return replace(figure, arrows=arrows)
