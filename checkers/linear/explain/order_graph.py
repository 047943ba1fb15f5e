"""Explains why a register's history is not linearizable, by the shortest cycle of "must come before" constraints.

The nodes are the initial value and the operations that certainly took effect. Every edge holds in any linearization,
so a cycle proves that there is none. The kinds of edges are:

    start       the initial value precedes every write
    real time   one operation returned before the other was called
    saw         a write precedes each operation that observed its value
    forced      no other write can come between a write and a reader of its value (see `_add_forced_edges`)

A value with several writers gives no edge, because it is unknown which of the writes a reader observed.

A `RegisterCode` is an operation in normal form, such as ``("read", value)``, ``("write", value)`` or
``("cas", expected, new)``. The dictionaries called `codes` hold them by invocation index. In texts, ``[4]`` is the
operation with invocation index 4.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

import networkx as nx

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import show
from splitbrain.checkers.models import Model, RegisterCode, register_code
from splitbrain.checkers.verdict.digraphs import shortest_cycle, shortest_path
from splitbrain.checkers.verdict.figures import START, Arrow

#: The node of the initial value; operations are named by `Operation.invoke_index`.
INITIAL = START
# A placeholder in the texts of edges, later replaced by the caller's `initial_name`.
_INITIAL_NAME = "<initial>"
_NODES_MAX = 40  # a counterexample with more operations is not explained by a graph
_LINES_MAX = 9  # of constraints in the explanation


@dataclass(slots=True)
class _Constraints:
    """The ordering constraints among the operations that certainly took effect."""

    #: An edge has a ``kind``, its reason as ``text``, and the edges that it follows from as ``because``.
    graph: nx.DiGraph = field(default_factory=nx.DiGraph)
    #: Pairs of a reader and the writer of the value that it observed.
    read_from: list[tuple[int, int]] = field(default_factory=list)
    #: The writes and cas operations.
    writers: list[int] = field(default_factory=list)

    def edge(
        self, before: int, after: int, kind: str, text: str, because: tuple[tuple[int, int], ...] = ()
    ) -> bool:
        """Add an edge unless it is a self-loop or exists already; return whether it was added."""
        if before == after or (before, after) in self.graph.edges:
            return False
        self.graph.add_edge(before, after, kind=kind, text=text, because=because)
        return True

    def path(self, source: int, target: int) -> tuple[tuple[int, int], ...]:
        """Return the edges of a shortest path."""
        return tuple(pairwise(shortest_path(self.graph, source, target)))


@dataclass(frozen=True, slots=True)
class Contradiction:
    """A contradiction, as lines of text and as arrows for a figure. Both are empty if none was found."""

    lines: tuple[str, ...] = ()
    arrows: tuple[Arrow, ...] = ()


def contradiction(
    core: Sequence[Operation],
    shown: Sequence[Operation],
    model: Model,
    initial_name: str = "the initial value",
) -> Contradiction:
    """Explain the shortest cycle of constraints, or a read of a value that was never written, if there is either.

    Args:
        core: operations that together are not linearizable. Those whose ``ret`` is None may never have taken effect.
        shown: the operations that the counterexample lists: the completed ones, and the writers of what they observed.
        model: the model. Only registers (`checkers.models.register_code`) can be explained in this way.
        initial_name: what to call the value that the model starts with.
    """
    shown_indexes = {operation.invoke_index for operation in shown}
    nodes = [operation for operation in core if operation.invoke_index in shown_indexes]
    codes = {operation.invoke_index: register_code(model, operation) for operation in core}
    if len(nodes) > _NODES_MAX or any(code is None for code in codes.values()):
        return Contradiction()
    register_codes: dict[int, RegisterCode] = {
        index: code for index, code in codes.items() if code is not None
    }
    unwritten_lines = _explain_unwritten_value(nodes, register_codes, model, initial_name)
    if unwritten_lines:
        return Contradiction(tuple(unwritten_lines))
    constraints = _direct_constraints(nodes, register_codes, model)
    # Add forced edges until a cycle appears. Each round adds at least one edge, which bounds the number of rounds.
    for _ in range(_NODES_MAX * _NODES_MAX):
        cycle = shortest_cycle(constraints.graph, sorted(constraints.graph))
        if cycle:
            return _describe_cycle(constraints.graph, tuple(pairwise([*cycle, cycle[0]])), initial_name)
        if not _add_forced_edges(constraints):
            break
    return Contradiction()


def _new_value(code: RegisterCode) -> list[Hashable]:
    """Return the value that an operation writes, as a list of one element; an empty list if it writes nothing."""
    return [code[-1]] if code[0] in {"write", "cas"} else []


def _seen_value(code: RegisterCode) -> list[Hashable]:
    """Return the value that a read returned or a cas expected, as a list of one element; otherwise an empty list."""
    return [code[1]] if code[0] in {"read", "cas"} and len(code) > 1 else []


def _explain_unwritten_value(
    nodes: Sequence[Operation], codes: dict[int, RegisterCode], model: Model, initial_name: str
) -> list[str]:
    """Return a line about a completed operation that observed a value which was never written; no lines if none did."""
    written = {value for code in codes.values() for value in _new_value(code)} | {model.initial()}
    for operation in nodes:
        for value in _seen_value(codes[operation.invoke_index]):
            if operation.ret is not None and value not in written:
                name, seen = f"[{operation.invoke_index}]", show(value, 40)
                return [
                    (
                        f"operation {name} saw {seen}, but {initial_name} is {show(model.initial(), 40)}, and no "
                        f"operation can have changed it to {seen} before {name} returned"
                    )
                ]
    return []


def _direct_constraints(
    nodes: Sequence[Operation], codes: dict[int, RegisterCode], model: Model
) -> _Constraints:
    """Build the graph with the edges that follow directly from the history: real time, start and saw."""
    constraints = _Constraints()
    writers_of: dict[Hashable, list[int]] = {model.initial(): [INITIAL]}
    for index, code in codes.items():
        for value in _new_value(code):
            writers_of.setdefault(value, []).append(index)
    completed = [operation for operation in nodes if operation.ret is not None]
    # An operation certainly took effect if it completed, or if it is the only writer of a value that was observed.
    certain = {operation.invoke_index for operation in completed}
    for operation in completed:
        index = operation.invoke_index
        for value in _seen_value(codes[index]):
            writers = writers_of.get(value, [])
            if len(writers) == 1 and writers[0] != index:
                constraints.read_from.append((index, writers[0]))
                certain.add(writers[0])
    _add_real_time_edges(
        constraints, completed, [operation for operation in nodes if operation.invoke_index in certain]
    )
    constraints.writers = [index for index in sorted(certain - {INITIAL}) if _new_value(codes[index])]
    for index in constraints.writers:
        constraints.edge(
            INITIAL,
            index,
            "start",
            f"{_INITIAL_NAME} comes before [{index}], as it does before every write",
        )
    for reader, writer in constraints.read_from:
        prefix = "" if writer == INITIAL else f"[{writer}] must come before [{reader}]: "
        constraints.edge(writer, reader, "saw", f"{prefix}[{reader}] saw {_value_of(writer)}")
    return constraints


def _add_real_time_edges(
    constraints: _Constraints, completed: Sequence[Operation], certain: Sequence[Operation]
) -> None:
    for before in completed:
        a = before.invoke_index
        assert before.ret is not None, "firm operations returned"
        for after in certain:
            b = after.invoke_index
            if before.ret < after.call:
                constraints.edge(
                    a, b, "real time", f"[{a}] must come before [{b}]: [{a}] returned before [{b}] was called"
                )


def _add_forced_edges(constraints: _Constraints) -> bool:
    """Add one round of forced edges, and return whether any was new.

    Suppose that `reader` observed the value of `writer`, and `other` is another write. Then `other` cannot lie between
    the two, which gives two rules. If `other` follows `writer`, it must also follow `reader`. If `other` precedes
    `reader`, it must also precede `writer`. The second rule is harder for a user to follow, so it is applied only if
    the first adds nothing.
    """
    descendants = {
        node: set(nx.dfs_preorder_nodes(constraints.graph, node)) - {node}
        for node in (INITIAL, *constraints.writers)
        if node in constraints.graph
    }
    triples = [
        (reader, writer, other)
        for reader, writer in constraints.read_from
        for other in constraints.writers
        if other not in (reader, writer)
    ]
    has_new_edge = False
    # The first rule.
    for reader, writer, other in triples:
        if other in descendants.get(writer, ()):
            text = (
                f"[{reader}] must come before [{other}]: [{reader}] saw {_value_of(writer)}, and "
                f"[{other}] overwrote that value"
            )
            has_new_edge |= constraints.edge(reader, other, "forced", text, constraints.path(writer, other))
    if has_new_edge:
        return True
    # The second rule.
    for reader, writer, other in triples:
        if reader in descendants.get(other, ()):
            text = (
                f"[{other}] must come before {_name(writer)}: otherwise [{reader}] could not have seen "
                f"{_value_of(writer)}"
            )
            has_new_edge |= constraints.edge(other, writer, "forced", text, constraints.path(other, reader))
    return has_new_edge


def _describe_cycle(graph: nx.DiGraph, cycle: Sequence[tuple[int, int]], initial_name: str) -> Contradiction:
    """Describe the edges of a cycle, each after the edges that it follows from."""
    ordered_edges: dict[tuple[int, int], None] = {}  # an ordered set
    for edge in cycle:
        for step in _with_premises(graph, edge, set()):
            ordered_edges.setdefault(step)
    text = {edge: graph.edges[edge]["text"].replace(_INITIAL_NAME, initial_name) for edge in ordered_edges}
    arrows = tuple(
        Arrow(*edge, graph.edges[edge]["kind"], text[edge], in_circle=edge in cycle) for edge in ordered_edges
    )
    lines = [f"  {text[edge]}" for edge in ordered_edges]
    cycle_text = " before ".join(_name(before) for before, _ in cycle)
    conclusion = f"these constraints form a cycle: {cycle_text} before {_name(cycle[0][0])}".replace(
        _INITIAL_NAME, initial_name
    )
    if len(lines) > _LINES_MAX:
        lines = [*lines[: _LINES_MAX - 1], f"  and {len(lines) - _LINES_MAX + 1} more ordering constraints"]
    return Contradiction(("because", *lines, conclusion), arrows)


def _with_premises(
    graph: nx.DiGraph, edge: tuple[int, int], done: set[tuple[int, int]]
) -> Iterator[tuple[int, int]]:
    """Yield the edges that an edge follows from, recursively, and then the edge itself. Skip those in `done`."""
    if edge in done:
        return
    done.add(edge)
    for premise in graph.edges[edge]["because"]:
        yield from _with_premises(graph, premise, done)
    yield edge


def _name(node: int) -> str:
    return _INITIAL_NAME if node == INITIAL else f"[{node}]"


def _value_of(node: int) -> str:
    return _INITIAL_NAME if node == INITIAL else f"the value written by [{node}]"
