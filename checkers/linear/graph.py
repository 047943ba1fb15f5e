"""Linearizability as reachability in a networkx graph of configurations, in the manner of Knossos.

Invariants
    1. Only the model and the history format are shared with the fast checkers; import-linter enforces it. A bug in one
       of them therefore shows as a disagreement (`checkers.linear.confirmation`).
    2. Work is counted in steps of the model and in estimated bytes. Without a deadline the result is deterministic.

Theory of operation
    A node is a `Configuration`: which operations have taken effect, and the state that they left. An edge applies one
    more operation that the model allows and that no remaining operation precedes, in real time or in its process. The
    operations are linearizable iff a node is reachable in which every *required* operation has taken effect. *Optional*
    operations (indeterminate ones) may take effect at any time after their call, or never.

        p0  |-- write 1 --|                      ({}, 0) --write 1--> ({w}, 1) --read 1--> ({w, r}, 1)   linearizable
        p1        |-- read 1 --|                    `-- read 1 is inconsistent with the state 0: no edge

    The graph is exponential, so it is built while networkx searches it depth first: a node gets its edges when the
    search arrives at it. Three kinds of edges are left out. None of them changes the answer:

    - If a required operation is read-only (`Effect.PURE`) and fits the state, it gets the only edge. In any
      linearization it can be moved to this point: no state changes, and nothing that remains precedes it.
    - A new node is not added if an existing node is the same except that it has used only a subset of the new node's
      optional operations. The existing node can make every move that the new one could.
    - Of optional operations that a built-in model cannot tell apart, only the earliest unused one is tried.
"""

from __future__ import annotations

import math
import time
from collections.abc import Hashable, Iterator, Sequence, Sized
from dataclasses import dataclass
from typing import Literal, NamedTuple

import networkx as nx

from splitbrain.checkers.history import Operation
from splitbrain.checkers.models import Model, effect_of
from splitbrain.checkers.models.effects import Effect, Inconsistent, State
from splitbrain.checkers.models.validation import UserModel

Limit = Literal["configurations", "bytes", "seconds"]

#: Estimated memory of a node with its edge, of a cached step, and of one element of a state.
_NODE_BYTES, _TRANSITION_BYTES, _ELEMENT_BYTES = 1_000, 130, 16
#: A new node is compared with at most this many nodes that differ from it only in their optional operations.
_SUBSETS_MAX = 64
_STEPS_BETWEEN_CLOCK_READS = 256


class Configuration(NamedTuple):
    """A node of the graph.

    Attributes:
        position: the index of the first required operation that has not taken effect, in the order of returns.
        ahead: bit i is set if the required operation at `position` + i has taken effect.
        state: index of the model's state in `_Graph.states`.
        optional: bit i is set if optional operation i has taken effect.
        is_fallback: marks the auxiliary node that holds a configuration's edges for optional operations. The search
            visits it last, so that a history that needs few of them does not pay for all.
    """

    position: int
    ahead: int
    state: int
    optional: int
    is_fallback: bool = False


@dataclass(frozen=True, slots=True)
class Window:
    """Operations of one object that are to be linearized from a known state.

    Attributes:
        start: the state before them.
        required: each takes effect between its call and its return.
        optional: each takes effect at some time after its call, or never.
    """

    start: State
    required: Sequence[Operation]
    optional: Sequence[Operation]

    @classmethod
    def whole(cls, operations: Sequence[Operation], model: Model) -> Window:
        """Return the window that holds the complete history of an object."""
        required = [operation for operation in operations if operation.ret is not None]
        return cls(
            model.initial(), required, [operation for operation in operations if operation.ret is None]
        )


@dataclass(frozen=True, slots=True)
class SearchResult:
    """The result of one search.

    Attributes:
        is_linearizable: None if the search reached `limit` first.
        steps: how many steps of the model it tried.
        completions: the length, in completions, of the longest linearizable prefix that it found.
        blocked: the operation with the next completion, which it could not pass; None if it passed all.
    """

    is_linearizable: bool | None
    steps: int
    completions: int
    blocked: Operation | None
    limit: Limit | None = None


def search(
    window: Window, model: Model, *, steps_max: int, bytes_max: int, deadline_s: float = math.inf
) -> SearchResult:
    """Decide whether the window is linearizable.

    Args:
        window: the operations.
        model: the sequential specification.
        steps_max: how many steps of the model may be tried.
        bytes_max: how much memory the graph may take, by estimate.
        deadline_s: the `time.process_time` at which to give up.

    >>> from splitbrain.checkers.models import model_by_name
    >>> model = model_by_name("register", initial=0)
    >>> write = Operation(0, "write", None, 1, 1, "ok", call=0, ret=1, invoke_index=0)
    >>> stale_read = Operation(1, "read", None, None, 0, "ok", call=2, ret=3, invoke_index=2)
    >>> search(Window.whole([write, stale_read], model), model, steps_max=10, bytes_max=1 << 20).is_linearizable
    False
    """
    graph = _Graph(window, model, steps_max, bytes_max, deadline_s)
    furthest, expanded = 0, 0
    # A path applies each operation once, and passes one auxiliary node before each optional one.
    longest_path = len(window.required) + 2 * len(window.optional) + 2
    try:
        for node in nx.dfs_preorder_nodes(graph.digraph, graph.start, depth_limit=longest_path):
            if node.position == len(graph.required):
                return SearchResult(True, graph.steps, node.position, None)
            furthest = max(furthest, node.position)
            graph.expand(node)
            expanded += 1
    except _LimitReached as reached:
        return SearchResult(None, graph.steps, furthest, graph.required[furthest], reached.limit)
    if expanded != len(graph.digraph):
        raise RuntimeError("networkx did not follow the edges that were added during its search")
    return SearchResult(False, graph.steps, furthest, graph.required[furthest])


class _LimitReached(Exception):
    def __init__(self, limit: Limit) -> None:
        super().__init__(limit)
        self.limit = limit


class _Graph:
    """The part of the graph of configurations that the search has seen."""

    def __init__(
        self, window: Window, model: Model, steps_max: int, bytes_max: int, deadline_s: float
    ) -> None:
        self.model = model
        self.required = sorted(window.required, key=_return_of)
        self.optional = sorted(
            (operation for operation in window.optional if effect_of(model, operation) is not Effect.PURE),
            key=lambda operation: operation.call,
        )
        self.states: list[State] = [window.start]
        self.start = Configuration(0, 0, 0, 0)
        self.digraph: nx.DiGraph = nx.DiGraph()
        self.digraph.add_node(self.start)
        self.steps = 0
        self._steps_max = steps_max
        self._bytes_left = bytes_max
        self._deadline_s = deadline_s
        self._state_indexes: dict[State, int] = {window.start: 0}
        #: The memoized steps: (state index, id of the operation) -> the next state's index, or None if rejected.
        self._targets: dict[tuple[int, int], int | None] = {}
        self._is_pure = [effect_of(model, operation) is Effect.PURE for operation in self.required]
        self._interchangeable = _interchangeable(self.optional, model)
        #: For each (position, ahead, state), the `Configuration.optional` masks of the nodes that exist.
        self._optional_sets: dict[tuple[int, int, int], list[int]] = {(0, 0, 0): [0]}
        #: For each position, the required operations that are in flight just before its return; filled on demand.
        self._pending: list[list[int]] = []
        self._pending_source = _pending_at_each_return(self.required)

    def expand(self, node: Configuration) -> None:
        """Add the edges that leave the node."""
        while len(self._pending) <= node.position:
            self._pending.append(next(self._pending_source))
            self._allocate(_ELEMENT_BYTES * len(self._pending[-1]))
        # For each process, its earliest remaining operation. A process can have several in flight if their timestamps
        # are equal, and only the earliest may go next.
        next_by_process: dict[int, int] = {}
        for index in self._pending[node.position]:
            has_taken_effect = node.ahead >> (index - node.position) & 1
            if not has_taken_effect:
                next_by_process.setdefault(self.required[index].process, index)
        if node.is_fallback:
            self._add_optional_edges(
                node, {process: self.required[i].call for process, i in next_by_process.items()}
            )
            return
        remaining = next_by_process.values()
        # A read that fits the state gets the only edge.
        for index in remaining:
            if self._is_pure[index] and self._step(node, self.required[index]) is not None:
                self._add_edge(node, _after_required(node, index, node.state))
                return
        # Otherwise each legal update gets one.
        for index in remaining:
            if not self._is_pure[index] and (state := self._step(node, self.required[index])) is not None:
                self._add_edge(node, _after_required(node, index, state))
        # If an optional operation has been called by now, add last a fallback copy of this node, for their edges.
        if self.optional and self.optional[0].call < _return_of(self.required[node.position]):
            self._allocate(_NODE_BYTES)
            self.digraph.add_edge(node, Configuration(*node[:-1], is_fallback=True))

    def _add_optional_edges(self, node: Configuration, next_calls: dict[int, int]) -> None:
        """Add an edge for one operation of each interchangeable group.

        `next_calls` has, for each process, the call of its earliest remaining required operation.
        """
        next_return = _return_of(self.required[node.position])
        for group in self._interchangeable:
            if self.optional[group[0]].call > next_return:
                break
            # Find the group's first unused operation that does not follow a remaining required one of its process.
            for index in group:
                operation = self.optional[index]
                if not node.optional >> index & 1 and operation.call < next_calls.get(
                    operation.process, math.inf
                ):
                    break
            else:
                continue
            if operation.call > next_return:
                continue
            state = self._step(node, operation)
            if state is not None:
                self._add_edge(
                    node, Configuration(node.position, node.ahead, state, node.optional | 1 << index)
                )

    def _add_edge(self, source: Configuration, target: Configuration) -> None:
        """Add an edge, unless a node like `target` exists that has used only a subset of its optional operations."""
        known_masks = self._optional_sets.setdefault((target.position, target.ahead, target.state), [])
        if known_masks and any(optional & target.optional == optional for optional in known_masks):
            return
        if len(known_masks) < _SUBSETS_MAX:
            known_masks.append(target.optional)
        self._allocate(_NODE_BYTES + (target.ahead.bit_length() + target.optional.bit_length()) // 8)
        self.digraph.add_edge(source, target)

    def _step(self, node: Configuration, operation: Operation) -> int | None:
        """Return the index of the state after the operation, or None if the model rejects it."""
        if self.steps >= self._steps_max:
            raise _LimitReached("configurations")
        if self.steps % _STEPS_BETWEEN_CLOCK_READS == 0 and time.process_time() > self._deadline_s:
            raise _LimitReached("seconds")
        self.steps += 1
        transition = node.state, id(operation)
        if transition not in self._targets:
            self._allocate(_TRANSITION_BYTES)
            self._targets[transition] = self._index_of(self.model.step(self.states[node.state], operation))
        return self._targets[transition]

    def _index_of(self, state: State | Inconsistent) -> int | None:
        """Return the index of a state, which is added if it is new; None for a rejection."""
        if isinstance(state, Inconsistent):
            return None
        index = self._state_indexes.setdefault(state, len(self.states))
        if index == len(self.states):
            self.states.append(state)
            self._allocate(_ELEMENT_BYTES * _elements(state))
        return index

    def _allocate(self, size: int) -> None:
        """Count this many bytes against the memory limit."""
        self._bytes_left -= size
        if self._bytes_left < 0:
            raise _LimitReached("bytes")


def _return_of(operation: Operation) -> int:
    assert operation.ret is not None, "a required operation has returned"
    return operation.ret


def _after_required(node: Configuration, index: int, state: int) -> Configuration:
    """Return the node after the required operation `index` has taken effect and left this state."""
    position, ahead = node.position, node.ahead | 1 << (index - node.position)
    while ahead & 1:  # move `position` past the operations that have taken effect
        position, ahead = position + 1, ahead >> 1
    return Configuration(position, ahead, state, node.optional)


def _pending_at_each_return(required: Sequence[Operation]) -> Iterator[list[int]]:
    """Yield, for each return in turn, the sorted indexes of the operations that are in flight just before it."""
    uncalled = sorted(range(len(required)), key=lambda index: required[index].call, reverse=True)
    pending: list[int] = []
    for operation in required:
        while uncalled and required[uncalled[-1]].call < _return_of(operation):
            pending.append(uncalled.pop())
        pending.sort()
        yield pending
        pending = pending[1:]  # indexes follow the order of returns, so the first one has just returned


def _interchangeable(optional: Sequence[Operation], model: Model) -> list[list[int]]:
    """Group the indexes of optional operations that differ only in process and time, unless the model reads those."""
    if isinstance(model, UserModel) or getattr(model, "uses_process", False):
        return [[index] for index in range(len(optional))]
    groups: dict[Hashable, list[int]] = {}
    for index, op in enumerate(optional):
        groups.setdefault((op.f, op.key, op.argument, op.result, op.status, op.revision), []).append(index)
    return list(groups.values())


def _elements(state: State) -> int:
    """Estimate the number of elements in a state. A short tuple is taken for a record, and its fields are summed."""
    if isinstance(state, tuple) and len(state) <= 4:
        return sum(len(field) if isinstance(field, Sized) else 1 for field in state)
    if isinstance(state, frozenset):
        return 4 * len(state)  # a hash table has several slots for each element
    return len(state) if isinstance(state, Sized) else 1
