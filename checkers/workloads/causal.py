"""Check causal consistency of registers by searching for its "bad patterns".

Every value is written to a key once. An operation *causes* another if it precedes it in the same process, or wrote the
value that the other read, or by a chain of such steps. Bouajjani, Enea, Guerraoui and Hamza ("On verifying causal
consistency", POPL 2017) show that a history is causally consistent unless it has one of these patterns:

    cyclic-co            an operation that causes itself
    thin-air-read        a read of a value that was never written (aborted-read if its write failed)
    write-co-init-read   a read of the initial value, although a write of that key causally precedes it
    write-co-read        a read of a value, although another write of the key lies causally between its write and it

With ``convergence``, the default, all processes must also resolve conflicts in the same way, which rules out:

    cyclic-cf            writes of one key that the reads put into contradictory orders

The causes of each operation are stored as a vector clock.

Rules
    1. The verdict is ``unknown`` if a value is written twice to a key, if the initial value (null, unless the history
       gives one) is written, or if processes times operations exceeds `WORK_MAX`.
    2. An indeterminate write is caused by the earlier operations of its process, but does not cause the later ones,
       because it may have taken effect after them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any

from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.transactions.graph import cyclic_components, topological_sort
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings, format_values

NAME = "causal"
WORK_MAX = 50_000_000


def check_causal(history: History, *, convergence: bool = True) -> Verdict:
    """Check that reads and writes of registers are causally consistent.

    Raises:
        HistoryError: the history is malformed.
    """
    calls = [call for call in calls_of(history) if call.f in ("read", "write")]
    findings = Findings()
    keys = len({hashable(call.key) for call in calls})
    order = _CausalOrder(calls, findings, history.initial)
    why_unknown = order.prepare()
    if not why_unknown and not findings.examples and order.compute_clocks():
        order.check_reads()
        if convergence and not findings.examples:
            order.check_conflicts()
    return findings.verdict(NAME, len(calls), keys, why_unknown)


class _CausalOrder:
    """The causal order as a graph, whose nodes are indexes into `calls`, with the checks that use it."""

    def __init__(self, calls: Sequence[Call], findings: Findings, initial: Any) -> None:
        self._findings = findings
        self._all_calls = calls
        self._initial = hashable(initial)
        # Keep the successful operations. An indeterminate read proves nothing, and an indeterminate write matters only
        # if its value was read.
        values_read = {
            (hashable(c.key), hashable(c.result)) for c in calls if c.f == "read" and c.status == "ok"
        }
        self.calls = [
            call
            for call in calls
            if call.status == "ok"
            or (
                call.f == "write"
                and call.status == "info"
                and (hashable(call.key), hashable(call.argument)) in values_read
            )
        ]
        self._writer: dict[tuple[Any, Any], int] = {}  # by key and value
        # For each node, the number of its process and its position in that process.
        self._positions: list[tuple[int, int]] = []
        self._writes: dict[tuple[int, Any], list[tuple[int, int]]] = {}  # (process, key) -> (position, node)
        # For each node, its vector clock: for each process, the position of the node's last cause there.
        self._clock: list[dict[int, int]] = []
        self._successors: dict[int, list[int]] = {node: [] for node in range(len(self.calls))}

    def prepare(self) -> str:
        """Add the edges of process order and from writes to their reads. Return why the verdict is unknown, or ""."""
        aborted = {
            (hashable(c.key), hashable(c.argument)): c
            for c in self._all_calls
            if c.f == "write" and c.status == "fail"
        }
        process_numbers: dict[Any, int] = {}
        previous_node: dict[int, int] = {}  # by client process: the node that causes its next operation
        lengths: dict[int, int] = {}  # by process number: how many nodes it has so far
        final_node = {call.process: node for node, call in enumerate(self.calls)}
        for node, call in enumerate(self.calls):
            # An indeterminate write does not cause the later operations of its process (rule 2), so if there are any,
            # it counts as a process of its own.
            is_separate = call.ret is None and final_node[call.process] != node
            process = process_numbers.setdefault(
                (call.process, node if is_separate else None), len(process_numbers)
            )
            position = lengths.get(process, 0)
            lengths[process] = position + 1
            self._positions.append((process, position))
            if call.process in previous_node:
                self._successors[previous_node[call.process]].append(node)
            if not is_separate:
                previous_node[call.process] = node
            if call.f == "write":
                key, value = hashable(call.key), hashable(call.argument)
                if self._is_initial(call.argument):
                    return (
                        f"{format_values([value])}, the initial value, is written to key {format_values([key])}: "
                        "values must be unique"
                    )
                if (key, value) in self._writer:
                    return (
                        f"{format_values([value])} is written twice to key {format_values([key])}: "
                        "values must be unique"
                    )
                self._writer[key, value] = node
                self._writes.setdefault((process, key), []).append((position, node))
        if len(process_numbers) * len(self.calls) > WORK_MAX:
            return (
                f"the history is too large for the causal check ({len(self.calls)} operations from "
                f"{len(process_numbers)} processes)"
            )
        reads = [node for node, call in enumerate(self.calls) if call.f == "read"]
        for node in reads:
            self._link_read(node, aborted)
        return "" if reads else "no read succeeded: there is nothing to check"

    def _link_read(self, node: int, aborted: dict[tuple[Any, Any], Call]) -> None:
        """Add the edge from a read's writer to the read, or report that its value has no writer."""
        call = self.calls[node]
        key, value = hashable(call.key), hashable(call.result)
        if self._is_initial(call.result):
            return
        writer = self._writer.get((key, value))
        if writer is not None:
            self._successors[writer].append(node)
            return
        is_aborted = (key, value) in aborted
        anomaly = "aborted-read" if is_aborted else "thin-air-read"
        reason = "but the write of that value failed" if is_aborted else "but no client wrote that value"
        message = f"{self._describe(node)} returned {format_values([value])} from key {format_values([key])}, {reason}"
        self._findings.add(
            anomaly, call.complete.index, message, proof=[aborted[key, value]] if is_aborted else ()
        )

    def compute_clocks(self) -> bool:
        """Compute the vector clocks in topological order. If there is a cycle, report it and return False."""
        cyclic = cyclic_components(self._successors)
        if cyclic:
            shown = "; ".join(self._describe(node) for node in cyclic[0][:4])
            at = max(self.calls[node].complete.index for node in cyclic[0])
            self._findings.add(
                "cyclic-co",
                at,
                f"these operations causally precede each other, in a cycle: {shown}",
                proof=(self.calls[node] for node in cyclic[0]),
            )
            return False
        self._clock = [{} for _ in self.calls]
        for node in topological_sort(self._successors):
            process, position = self._positions[node]
            clock = self._clock[node]
            clock[process] = position
            for successor in self._successors[node]:
                successor_clock = self._clock[successor]
                for other, last_position in clock.items():
                    if successor_clock.get(other, -1) < last_position:
                        successor_clock[other] = last_position
        return True

    def _last_writes(self, node: int, key: Any) -> list[int]:
        """Return each process's last write of the key among the causes of a node."""
        last_writes = []
        for process, last_position in self._clock[node].items():
            writes = self._writes.get((process, key))
            if writes is None:
                continue
            # Count the writes at positions up to `last_position`, and take the last one that is not the node itself.
            count = bisect_right(writes, (last_position, len(self.calls)))
            if count and writes[count - 1][1] != node:
                last_writes.append(writes[count - 1][1])
            elif count > 1:
                last_writes.append(writes[count - 2][1])
        return last_writes

    def _is_cause_of(self, first: int, second: int) -> bool:
        process, position = self._positions[first]
        return first != second and self._clock[second].get(process, -1) >= position

    def _chain(self, *nodes: int) -> Iterator[Call]:
        """Yield these operations, each a cause of the next, and the writes and reads that link their processes."""
        yield from (self.calls[node] for node in nodes)
        for cause, effect in pairwise(nodes):
            node = cause
            while self._positions[node][0] != self._positions[effect][0]:
                # `check_conflicts` adds edges that are not causal.
                onward = [
                    n
                    for n in self._successors[node]
                    if self._is_cause_of(node, n) and (n == effect or self._is_cause_of(n, effect))
                ]
                # Prefer the process of `effect`. Otherwise take the first, which stays in this process if it can.
                successor = max(onward, key=lambda n: self.calls[n].process == self.calls[effect].process)
                if self._positions[successor][0] != self._positions[node][0]:
                    yield from (self.calls[node], self.calls[successor])
                node = successor

    def check_reads(self) -> None:
        """Report reads of a value that one of their causes had overwritten."""
        for node, call in enumerate(self.calls):
            if call.f != "read":
                continue
            key, value = hashable(call.key), hashable(call.result)
            preceding_writes = self._last_writes(node, key)
            if self._is_initial(value) and preceding_writes:
                write = self._describe(preceding_writes[0])
                problem = (
                    f"returned the initial value of key {format_values([key])}, "
                    f"although {write} causally precedes it"
                )
                message = f"{self._describe(node)} {problem}"
                self._findings.add(
                    "write-co-init-read",
                    call.complete.index,
                    message,
                    proof=self._chain(preceding_writes[0], node),
                )
                continue
            writer = self._writer.get((key, value), -1)  # -1 for the initial value
            overwriter = next(
                (
                    candidate
                    for candidate in preceding_writes
                    if candidate != writer and writer >= 0 and self._is_cause_of(writer, candidate)
                ),
                None,
            )
            if overwriter is not None:
                message = (
                    f"{self._describe(node)} returned {format_values([value])} from key {format_values([key])}, but "
                    f"{self._describe(overwriter)} had overwritten that value, and causally precedes the read"
                )
                self._findings.add(
                    "write-co-read",
                    call.complete.index,
                    message,
                    proof=self._chain(writer, overwriter, node),
                )

    def check_conflicts(self) -> None:
        """Report writes of one key that the reads put into contradictory orders."""
        for earlier, later, _ in self._conflicts():
            self._successors[earlier].append(later)
        cyclic = cyclic_components(self._successors)
        if cyclic:
            writes = [node for node in cyclic[0] if self.calls[node].f == "write"]
            at = max(self.calls[node].complete.index for node in cyclic[0])
            shown = "; ".join(self._describe(node) for node in writes[:4])
            self._findings.add(
                "cyclic-cf",
                at,
                f"the reads imply contradictory orders for these writes: {shown}",
                proof=self._conflict_proof(cyclic[0]),
            )

    def _conflict_proof(self, cycle: Sequence[int]) -> Iterator[Call]:
        """Yield the operations of a cycle and, for each conflict in it, a read that orders its two writes."""
        members = set(cycle)
        reads: dict[tuple[int, int], int] = {}
        for earlier, later, read in self._conflicts():
            if earlier in members and later in members:
                reads.setdefault((earlier, later), read)
        yield from (self.calls[node] for node in cycle)
        for (earlier, _), read in reads.items():
            yield from self._chain(earlier, read)

    def _conflicts(self) -> Iterator[tuple[int, int, int]]:
        """Yield two writes of a key, and a read that returned the second although the first is among its causes."""
        for node, call in enumerate(self.calls):
            if call.f == "read" and not self._is_initial(call.result):
                key = hashable(call.key)
                writer = self._writer[key, hashable(call.result)]
                for other in self._last_writes(node, key):
                    if other != writer:
                        yield other, writer, node

    def _is_initial(self, value: Any) -> bool:
        return value is None or hashable(value) == self._initial

    def _describe(self, node: int) -> str:
        call = self.calls[node]
        action = f"write of {format_values([hashable(call.argument)])}" if call.f == "write" else "read"
        return f"the {action} by process {call.process} at {call.span}"
