"""Find dependency cycles (G1c) among log operations that polled each other's messages.

The nodes of the graph are polls, sends, and the ends of operations. Its edges order:

- the polls of a process, and each poll before the process's later sends
- the polls and sends of an operation before its end
- the sends to a log, by offset
- the ends of all operations that sent to a log up to an offset, before a poll that reaches that offset

There are no other edges: an operation's sends to several logs may be concurrent, so interleaved sends alone never form
a cycle.

The last rule would need a quadratic number of edges. So each log has a chain of auxiliary nodes, called *marks*, one
for each offset. A mark follows the previous mark and the end of the operation that sent to its offset, and it precedes
the polls that reach that offset.
"""

from __future__ import annotations

import graphlib
import itertools
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from splitbrain.checkers.history.calls import Call
from splitbrain.checkers.verdict.words import counted
from splitbrain.checkers.workloads.logs.messages import MessageIndex
from splitbrain.checkers.workloads.logs.operations import LogOperation, Polled
from splitbrain.checkers.workloads.logs.positions import OffsetBounds

_STARTS = 32  # the number of nodes of a cycle from which to search for a shorter one
_STEPS_SHOWN = 6  # edges of a cycle that a message explains


class _Event(NamedTuple):
    """A node of the graph: a poll, a send, the end of an operation, or a mark, which has no `op`."""

    op: LogOperation | None
    kind: str
    key: str = ""
    offset: int | None = None


class _Graph:
    """The dependency graph. A node is an index into `events`, and `predecessors` lists the sources of its edges.

    `offset_bounds` has the bounds for each (key, message) whose offset is unknown.
    """

    def __init__(
        self, log_index: MessageIndex, offset_bounds: Mapping[tuple[str, object], OffsetBounds]
    ) -> None:
        self.events: list[_Event] = []
        self.predecessors: list[list[int]] = []
        self._log_index = log_index
        self._offset_bounds = offset_bounds
        self._marks: dict[tuple[str, int], int] = {}  # the node of each mark, by key and offset
        self._sends: dict[tuple[str, int], int] = {}  # and of each send
        self._unplaced: list[tuple[int, OffsetBounds]] = []  # sends with unknown offsets
        for key, offsets in log_index.offsets.items():
            for offset in offsets:
                self._marks[key, offset] = self._add(_Event(None, "mark", key, offset))
        last_polls: dict[int, int] = {}
        for op in log_index.ops:
            self._add_operation(op, last_polls)
        for key, offsets in log_index.offsets.items():
            sends = [self._sends[key, offset] for offset in offsets if (key, offset) in self._sends]
            self._chain(sends)
            self._chain([self._marks[key, offset] for offset in offsets])
        for node, (low, high) in self._unplaced:
            key = self.events[node].key
            # Unless it was lost, a message with an unknown offset follows everything that was polled.
            highest_polled, _ = log_index.ends.get(key, (None, None))
            self.predecessors[node] += [
                self._sends[key, offset] for offset in (low, highest_polled) if offset is not None
            ]
            if high is not None:
                self.predecessors[self._sends[key, high]].append(node)

    def _add(self, event: _Event, *predecessors: int) -> int:
        self.events.append(event)
        self.predecessors.append(list(predecessors))
        return len(self.events) - 1

    def _chain(self, nodes: Sequence[int]) -> None:
        for first, second in itertools.pairwise(nodes):
            self.predecessors[second].append(first)

    def _add_operation(self, op: LogOperation, last_polls: dict[int, int]) -> None:
        """Add the nodes of one operation. `last_polls` holds the node of each process's latest poll, and is updated."""
        process = op.call.process
        took_effect = self._log_index.took_effect(op)
        nodes: list[int] = []
        sent_marks: list[int] = []  # marks that wait for the end of the operation
        for step in op.steps:
            predecessors = [last_polls[process]] if process in last_polls else []
            if isinstance(step, Polled):
                reached_marks = [self._highest_mark(key, messages) for key, messages in step.logs]
                node = self._add(
                    _Event(op, "poll"), *predecessors, *(end for end in reached_marks if end is not None)
                )
                last_polls[process] = node
                nodes.append(node)
            elif took_effect:
                offset = self._log_index.offset_of(step.key, step.value)
                node = self._add(_Event(op, "send", step.key, offset), *predecessors)
                nodes.append(node)
                if offset is not None:
                    self._sends[step.key, offset] = node
                    sent_marks.append(self._marks[step.key, offset])
                else:
                    self._unplaced.append((node, self._offset_bounds[step.key, step.value]))
        if sent_marks:
            end = self._add(_Event(op, "end"), *nodes)
            for mark in sent_marks:
                self.predecessors[mark].append(end)

    def _highest_mark(self, key: str, messages: Sequence[tuple[int | None, object]]) -> int | None:
        """Return the mark of the highest offset that a poll returned."""
        offsets = (
            reported if reported is not None else self._log_index.offset_of(key, value)
            for reported, value in messages
        )
        known = [offset for offset in offsets if offset is not None]
        return self._marks[key, max(known)] if known else None


def find_cycle(
    log_index: MessageIndex, offset_bounds: Mapping[tuple[str, object], OffsetBounds]
) -> tuple[str, list[Call], str] | None:
    """Return the anomaly's name, the operations of the cycle, and a message; None if there is no cycle."""
    graph = _Graph(log_index, offset_bounds)
    try:
        graphlib.TopologicalSorter(dict(enumerate(graph.predecessors))).prepare()
    except graphlib.CycleError as error:
        cycle = error.args[1][1:]  # graphlib repeats the first node at the end
        events = [graph.events[node] for node in _shortest(graph.predecessors, cycle)]
        calls = [event.op.call for event in events if event.op is not None]
        # A send with an unknown offset was ordered on the assumption that it was not lost, which the cycle refutes.
        lost = any(event.kind == "send" and event.offset is None for event in events)
        return "lost-write" if lost else "G1c", calls, _explain(events)
    return None


def _shortest(predecessors: Sequence[Sequence[int]], cycle: Sequence[int]) -> list[int]:
    """Return a shortest cycle through one of the first nodes of `cycle`, in the direction of the edges."""
    from splitbrain.checkers.verdict import digraphs  # noqa: PLC0415 - imports networkx

    graph = digraphs.from_successors(dict(enumerate(predecessors))).reverse(copy=True)
    return digraphs.shortest_cycle(graph, cycle[:_STARTS])


def _explain(events: Sequence[_Event]) -> str:
    """Explain why each operation of a cycle precedes the next."""
    # Start at the end of an operation. Every cycle has one, because it has a poll that depends on a committed send.
    start = next(n for n, event in enumerate(events) if event.kind == "end")
    events = [*events[start:], *events[:start], events[start]]
    # Keep only the steps that need explaining: those between two operations, or through a mark. Each is two events,
    # and the mark between them if there is one.
    steps: list[tuple[_Event, _Event, _Event | None]] = []
    previous = events[0]
    mark = None
    for event, following in zip(events[1:], [*events[2:], events[0]], strict=True):
        if event.kind == "mark":
            mark = event
            continue
        if previous.kind == event.kind == following.kind == "send" and previous.key == following.key:
            continue  # an intermediate send to the same log
        assert previous.op is not None
        assert event.op is not None
        if mark is not None or previous.op.call is not event.op.call:
            steps.append((previous, event, mark))
        previous, mark = event, None
    names: dict[str, str] = {}  # by the span of the operation
    links = [_explain_edge(*step, names) for step in steps[:_STEPS_SHOWN]]
    more = (
        f". The cycle has {counted(len(steps) - _STEPS_SHOWN, 'more step')}"
        if len(steps) > _STEPS_SHOWN
        else ""
    )
    legend = ", ".join(f"{name} = {span}" for span, name in names.items())
    return f"these operations form a dependency cycle: {legend}. {'. '.join(links)}{more}"


def _explain_edge(first: _Event, second: _Event, mark: _Event | None, names: dict[str, str]) -> str:
    """Explain why the operation of one event precedes that of the next, adding new operations to `names`."""
    assert first.op is not None
    assert second.op is not None
    earlier, later = (names.setdefault(op.call.span, f"T{len(names) + 1}") for op in (first.op, second.op))
    if mark is not None:
        reason = f"{earlier} sent a message to key {mark.key}, and {later} polled that message or a later one"
    elif first.kind != "send" or second.kind != "send":
        reason = f"process {second.op.call.process} ran them in this order"
    elif second.offset is None:
        reason = f"both sent to key {second.key}, and the message of {later} was never polled"
    elif first.offset is None:
        reason = f"{earlier} sent to key {second.key} before {later} sent to offset {second.offset}"
    else:
        reason = f"{earlier} wrote offset {first.offset} of key {second.key}, and {later} wrote offset {second.offset}"
    return f"{earlier} precedes {later}: {reason}"
