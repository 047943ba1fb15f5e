"""Causal consistency of registers, by the patterns that no causally consistent history has.

Theory of operation
    Every value is written once to a key. An operation causes another if it came before it in the same process, or
    wrote what the other read, or by a chain of those. Bouajjani, Enea, Guerraoui and Hamza ("On verifying causal
    consistency", POPL 2017) show that a history is causally consistent unless it has one of:

    cyclic-co            an operation that causes itself
    thin-air-read        a read of a value that was never written (aborted-read: whose write failed)
    write-co-init-read   a read of the initial value, although a write of that key causally precedes it
    write-co-read        a read of a value, although another write of the key lies causally between its write and it

    With ``convergence``, the default, all processes must also resolve conflicts alike, which rules out:

    cyclic-cf            writes of one key that the reads put into contradictory orders

    The causes of an operation are kept as a vector clock.

Rules of this module
    1. Where a value is written twice to a key, or is the initial one (null, or what the history says), or a history
       has more processes and operations than `WORK_MAX` allows for, the answer is ``unknown``.
    2. A write of unknown outcome is caused by what its process did before it, and causes nothing that its process did
       after it: it may have happened later.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.transactions.graph import cyclic_components, sorted_by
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
    order = _Causes(calls, findings, history.initial)
    cause = order.prepare()
    if not cause and not findings.wrong and order.sort():
        order.check_reads()
        if convergence and not findings.wrong:
            order.check_conflicts()
    return findings.verdict(NAME, len(calls), keys, cause)


class _Causes:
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
        self._place: list[tuple[int, int]] = []  # process (numbered), position in it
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
            apart = call.ret is None and ends[call.process] != node  # a process of its own, by rule 2
            process = numbers.setdefault((call.process, node if apart else None), len(numbers))
            position = lengths.get(process, 0)
            lengths[process] = position + 1
            self._place.append((process, position))
            if call.process in last:
                self._effects[last[call.process]].append(node)
            if not apart:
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
        what = "aborted-read" if name in aborted else "thin-air-read"
        whose = "but the write of that value failed" if name in aborted else "but no client wrote that value"
        message = f"{self._named(node)} returned {some([name[1]])} from key {some([name[0]])}, {whose}"
        self._findings.add(what, call.complete.index, message)

    def sort(self) -> bool:
        """Compute the vector clocks in topological order. If there is a cycle, report it and return False."""
        cyclic = cyclic_components(self._effects)
        if cyclic:
            shown = "; ".join(self._named(node) for node in cyclic[0][:4])
            at = max(self.calls[node].complete.index for node in cyclic[0])
            self._findings.add(
                "cyclic-co", at, f"these operations causally precede each other, in a cycle: {shown}"
            )
            return False
        self._clock = [{} for _ in self.calls]
        for node in sorted_by(self._effects):
            process, position = self._place[node]
            mine = self._clock[node]
            mine[process] = position
            for second in self._effects[node]:
                theirs = self._clock[second]
                for other, upto in mine.items():
                    if theirs.get(other, -1) < upto:
                        theirs[other] = upto
        return True

    def _last_writes(self, node: int, key: Any) -> list[int]:
        """Return each process's last write of the key among the causes of a node."""
        found = []
        for process, upto in self._clock[node].items():
            writes = self._writes.get((process, key))
            if writes is None:
                continue
            place = bisect_right(writes, (upto, len(self.calls)))
            if place and writes[place - 1][1] != node:
                found.append(writes[place - 1][1])
            elif place > 1:
                found.append(writes[place - 2][1])
        return found

    def _causes(self, first: int, second: int) -> bool:
        process, position = self._place[first]
        return first != second and self._clock[second].get(process, -1) >= position

    def check_reads(self) -> None:
        """Report reads of a value that one of their causes had overwritten."""
        for node, call in enumerate(self.calls):
            if call.f != "read":
                continue
            key, value = hashable(call.key), hashable(call.result)
            causes = self._last_writes(node, key)
            if self._is_initial(value) and causes:
                by = self._named(causes[0])
                what = f"returned the initial value of key {some([key])}, although {by} causally precedes it"
                message = f"{self._named(node)} {what}"
                self._findings.add("write-co-init-read", call.complete.index, message)
                continue
            writer = self._writer.get((key, value), -1)
            over = next(
                (one for one in causes if one != writer and writer >= 0 and self._causes(writer, one)), None
            )
            if over is not None:
                message = (
                    f"{self._named(node)} returned {some([value])} from key {some([key])}, but "
                    f"{self._named(over)} had overwritten that value, and causally precedes the read"
                )
                self._findings.add("write-co-read", call.complete.index, message)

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
            shown = "; ".join(self._named(node) for node in writes[:4])
            self._findings.add(
                "cyclic-cf", at, f"the reads imply contradictory orders for these writes: {shown}"
            )

    def _is_initial(self, value: Any) -> bool:
        return value is None or hashable(value) == self._initial

    def _named(self, node: int) -> str:
        call = self.calls[node]
        done = f"write of {some([hashable(call.argument)])}" if call.f == "write" else "read"
        return f"the {done} by process {call.process} at {call.span}"
