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
from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.transactions.graph import cyclic_components, topological_sort
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings, some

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
    cause = order.prepare()
    if not cause and not findings.wrong and order.sort():
        order.check_reads()
        if convergence and not findings.wrong:
            order.check_conflicts()
    return findings.verdict(NAME, len(calls), keys, cause)


class _CausalOrder:
    """The causal order as a graph, whose nodes are indexes into `calls`, with the checks that use it."""

    def __init__(self, calls: Sequence[Call], findings: Findings, initial: Any) -> None:
        self._findings = findings
        self._all = calls
        self._initial = hashable(initial)
        # Indeterminate reads prove nothing, and indeterminate writes matter only if they were read.
        read = {(hashable(c.key), hashable(c.result)) for c in calls if c.f == "read" and c.status == "ok"}
        self.calls = [
            call
            for call in calls
            if call.status == "ok"
            or (
                call.f == "write"
                and call.status == "info"
                and (hashable(call.key), hashable(call.argument)) in read
            )
        ]
        self._writer: dict[tuple[Any, Any], int] = {}
        self._positions: list[
            tuple[int, int]
        ] = []  # for each node, the number of its process and its position there
        self._writes: dict[tuple[int, Any], list[tuple[int, int]]] = {}  # (process, key) -> (position, node)
        self._clock: list[dict[int, int]] = []
        self._effects: dict[int, list[int]] = {node: [] for node in range(len(self.calls))}

    def prepare(self) -> str:
        """Build the graph of direct causes. Return the cause of an unknown verdict, or ""."""
        aborted = {
            (hashable(c.key), hashable(c.argument))
            for c in self._all
            if c.f == "write" and c.status == "fail"
        }
        numbers: dict[Any, int] = {}
        last: dict[int, int] = {}
        lengths: dict[int, int] = {}
        ends = {call.process: node for node, call in enumerate(self.calls)}
        for node, call in enumerate(self.calls):
            is_separate = (
                call.ret is None and ends[call.process] != node
            )  # it gets a process of its own (rule 2)
            process = numbers.setdefault((call.process, node if is_separate else None), len(numbers))
            position = lengths.get(process, 0)
            lengths[process] = position + 1
            self._positions.append((process, position))
            if call.process in last:
                self._effects[last[call.process]].append(node)
            if not is_separate:
                last[call.process] = node
            if call.f == "write":
                name = (hashable(call.key), hashable(call.argument))
                if self._is_initial(call.argument):
                    return (
                        f"{some(name[1:])}, the initial value, is written to key {some(name[:1])}: "
                        "values must be unique"
                    )
                if name in self._writer:
                    return (
                        f"{some([name[1]])} is written twice to key {some([name[0]])}: values must be unique"
                    )
                self._writer[name] = node
                self._writes.setdefault((process, name[0]), []).append((position, node))
        if len(numbers) * len(self.calls) > WORK_MAX:
            return (
                f"the history is too large for the causal check ({len(self.calls)} operations from "
                f"{len(numbers)} processes)"
            )
        reads = [node for node, call in enumerate(self.calls) if call.f == "read"]
        for node in reads:
            self._link_read(node, aborted)
        return "" if reads else "no read succeeded: there is nothing to check"

    def _link_read(self, node: int, aborted: set[tuple[Any, Any]]) -> None:
        call = self.calls[node]
        name = (hashable(call.key), hashable(call.result))
        if self._is_initial(call.result):
            return
        writer = self._writer.get(name)
        if writer is not None:
            self._effects[writer].append(node)
            return
        anomaly = "aborted-read" if name in aborted else "thin-air-read"
        reason = "but the write of that value failed" if name in aborted else "but no client wrote that value"
        message = f"{self._describe(node)} returned {some([name[1]])} from key {some([name[0]])}, {reason}"
        self._findings.add(anomaly, call.complete.index, message)

    def sort(self) -> bool:
        """Compute the vector clocks in topological order. If there is a cycle, report it and return False."""
        cyclic = cyclic_components(self._effects)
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
        for node in topological_sort(self._effects):
            process, position = self._positions[node]
            clock = self._clock[node]
            clock[process] = position
            for successor in self._effects[node]:
                successor_clock = self._clock[successor]
                for other, upto in clock.items():
                    if successor_clock.get(other, -1) < upto:
                        successor_clock[other] = upto
        return True

    def _last_writes(self, node: int, key: Any) -> list[int]:
        """Return each process's last write of the key among the causes of a node."""
        last_writes = []
        for process, upto in self._clock[node].items():
            writes = self._writes.get((process, key))
            if writes is None:
                continue
            count = bisect_right(writes, (upto, len(self.calls)))
            if count and writes[count - 1][1] != node:
                last_writes.append(writes[count - 1][1])
            elif count > 1:
                last_writes.append(writes[count - 2][1])
        return last_writes

    def _causes(self, first: int, second: int) -> bool:
        process, position = self._positions[first]
        return first != second and self._clock[second].get(process, -1) >= position

    def check_reads(self) -> None:
        """Report reads of a value that one of their causes had overwritten."""
        for node, call in enumerate(self.calls):
            if call.f != "read":
                continue
            key, value = hashable(call.key), hashable(call.result)
            causes = self._last_writes(node, key)
            if self._is_initial(value) and causes:
                write = self._describe(causes[0])
                problem = (
                    f"returned the initial value of key {some([key])}, although {write} causally precedes it"
                )
                message = f"{self._describe(node)} {problem}"
                self._findings.add(
                    "write-co-init-read", call.complete.index, message, proof=[self.calls[causes[0]]]
                )
                continue
            writer = self._writer.get((key, value), -1)
            overwriter = next(
                (
                    cause
                    for cause in causes
                    if cause != writer and writer >= 0 and self._causes(writer, cause)
                ),
                None,
            )
            if overwriter is not None:
                message = (
                    f"{self._describe(node)} returned {some([value])} from key {some([key])}, but "
                    f"{self._describe(overwriter)} had overwritten that value, and causally precedes the read"
                )
                self._findings.add(
                    "write-co-read",
                    call.complete.index,
                    message,
                    proof=[self.calls[writer], self.calls[overwriter]],
                )

    def check_conflicts(self) -> None:
        """Report writes of one key that the reads put into contradictory orders."""
        for node, call in enumerate(self.calls):
            if call.f == "read" and not self._is_initial(call.result):
                key = hashable(call.key)
                writer = self._writer[key, hashable(call.result)]
                for other in self._last_writes(node, key):
                    if other != writer:
                        self._effects[other].append(writer)
        cyclic = cyclic_components(self._effects)
        if cyclic:
            writes = [node for node in cyclic[0] if self.calls[node].f == "write"]
            at = max(self.calls[node].complete.index for node in cyclic[0])
            shown = "; ".join(self._describe(node) for node in writes[:4])
            self._findings.add(
                "cyclic-cf",
                at,
                f"the reads imply contradictory orders for these writes: {shown}",
                proof=(self.calls[node] for node in cyclic[0]),
            )

    def _is_initial(self, value: Any) -> bool:
        return value is None or hashable(value) == self._initial

    def _describe(self, node: int) -> str:
        call = self.calls[node]
        action = f"write of {some([hashable(call.argument)])}" if call.f == "write" else "read"
        return f"the {action} by process {call.process} at {call.span}"
