"""Transactional causal consistency, as Biswas and Enea define it (OOPSLA 2019).

The *causes* of a transaction are the previous transaction of its process, the transactions that it read from, and
their causes in turn. If T reads a key from W, every other cause of T that wrote the key must commit before W. The
history is causally consistent if these constraints and the causal order together have no cycle.

A vector clock holds the causes of a transaction: for each process, the last cause in that process. Among the causes in
one process that wrote the key, only the last needs a constraint, because process order covers the earlier ones. A read
of a list shows all its writers, so for lists the rule is direct: the read must contain every append to its key that
one of its causes made.

Assumptions
    1. Individual reads have already been checked, so values are unique and every read has one writer. Lists have also
       passed the model `BASE`, which checks the order of their elements.
    2. An indeterminate transaction counts only if it was read from, and is not a cause of its process's next one.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from typing import Any

from splitbrain.checkers.compiled.causality import CausalCheck
from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.transactions import (
    EVIDENCE_LINES,
    Transaction,
    show_value,
    shown,
    transactions_of,
    without_retried,
)
from splitbrain.checkers.transactions.graph import find_cycle, topological_sort
from splitbrain.checkers.transactions.versions import Versions
from splitbrain.checkers.verdict import Verdict

MODEL = "causal"
#: Causal consistency implies this model, and rules out the same anomalies of single reads.
BASE = "strong-session-read-atomic"
#: The size limit of the vector clocks, in transactions times processes.
CLOCK_ENTRIES_MAX = 50_000_000

_ANOMALY = "causality-violation"


def is_consistent(versions: Versions) -> bool:
    """Whether a serial order, or else the compiled check of registers, proves causal consistency.

    False does not mean a violation: the caller must then use `with_causality`, which decides and explains.
    """
    if 1 in versions.anomalous:  # that column has a 0 or 1 for each transaction
        return False
    if not versions.misplaced_count and not versions.late_count:
        # Each read saw the latest of all earlier writes.
        return True
    if versions.lists:
        return False
    check = CausalCheck(versions)
    return len(versions.took_effect) * check.sessions <= CLOCK_ENTRIES_MAX and check.is_consistent()


def with_causality(verdict: Verdict, history: History) -> Verdict:
    """Check causal consistency of a history that passed the earlier checks, and return the updated verdict."""
    order = _CausalOrder(without_retried(transactions_of(history)))
    if len(order.nodes) * len(order.sessions) > CLOCK_ENTRIES_MAX:
        cause = (
            f"the history is too large for the causal check ({len(order.nodes)} transactions from "
            f"{len(order.sessions)} processes); check a shorter history"
        )
        return replace(verdict, valid="unknown", code="over-budget", cause=cause)
    violation = order.violation()
    if violation is None:
        return verdict
    members, reasons = violation
    described = [f"  {shown(order.transactions[node])}" for node in dict.fromkeys(members)]
    return replace(
        verdict,
        valid="invalid",
        evidence=(
            f"causal consistency is violated ({_ANOMALY}):",
            *(f"  {line}" for line in reasons),
            *described,
        )[:EVIDENCE_LINES],
        at=(max(order.transactions[node].call.complete.index for node in members),),
        proof=tuple(order.transactions[node].call.invoke.index for node in members),
        anomalies={**verdict.anomalies, _ANOMALY: 1},
        anomaly_names=(_ANOMALY,),
        violated=(MODEL,),
        notes=(),
    )


class _CausalOrder:
    """The causal order as a graph, whose nodes are indexes into `transactions`.

    A *session* is one entry of a vector clock. Each process is a session. An indeterminate transaction is a session of
    its own, because it is not a cause of its process's later transactions.
    """

    def __init__(self, transactions: Sequence[Transaction]) -> None:
        self.transactions = transactions
        #: The writer of each (key, value).
        self.writers: dict[tuple[Any, Hashable], int] = {
            (key, hashable(value)): node
            for node, transaction in enumerate(transactions)
            if transaction.call.status != "fail"
            for f, key, value in transaction.ops
            if f != "r"
        }
        self.has_lists = any(f == "append" for transaction in transactions for f, _, _ in transaction.ops)
        committed = [node for node, transaction in enumerate(transactions) if transaction.has_results]
        read_from = [
            (writer, node) for node in committed for _, _, writers in self._reads(node) for writer in writers
        ]
        self.nodes = sorted({*committed, *(writer for writer, _ in read_from)})
        self.successors: dict[int, list[int]] = {node: [] for node in self.nodes}
        for writer, reader in dict.fromkeys(read_from):
            self.successors[writer].append(reader)
        self.sessions: dict[Hashable, int] = {}  # session numbers, by process or by (process, node)
        self.session_of: dict[int, int] = {}
        #: For each key and session, the transactions that wrote the key, in order.
        self.writes: dict[Any, dict[int, list[int]]] = {}
        self._link_sessions()

    def _link_sessions(self) -> None:
        """Assign each node to its session, add the edges of process order, and fill `writes`."""
        last_in_process: dict[int, int] = {}
        for node in self.nodes:
            transaction = self.transactions[node]
            process = transaction.call.process
            session_id = process if transaction.committed else (process, node)
            session = self.session_of[node] = self.sessions.setdefault(session_id, len(self.sessions))
            if process in last_in_process:
                self.successors[last_in_process[process]].append(node)
            if transaction.committed:
                last_in_process[process] = node
            for key in dict.fromkeys(key for f, key, _ in transaction.ops if f != "r"):
                self.writes.setdefault(key, {}).setdefault(session, []).append(node)

    def _reads(self, node: int) -> Iterator[tuple[Any, Any, list[int]]]:
        """Yield (key, value, its other writers) for each read, except reads of a register that the node has written."""
        written = set()
        for f, key, value in self.transactions[node].ops:
            if f == "w":
                written.add(key)
            elif f == "r" and key not in written:
                values = (value or ()) if self.has_lists else (value,)
                # A value without a writer, such as the initial one, maps to this node, and so is dropped too.
                writers = (self.writers.get((key, hashable(element)), node) for element in values)
                yield key, value, [writer for writer in writers if writer != node]

    def violation(self) -> tuple[list[int], list[str]] | None:
        """Return the transactions of a violation and the reasons, or None."""
        order = topological_sort(self.successors)
        if len(order) < len(self.nodes):
            return find_cycle(self.successors), [
                "each of these transactions causally precedes the next, in a cycle"
            ]
        # For each (cause, writer) where the cause must commit first: the reader and the key that require it.
        constraints: dict[tuple[int, int], tuple[int, Any]] = {}
        for node, clock in self._clocks(order):
            for key, value, writers in self._reads(node) if self.transactions[node].has_results else ():
                for cause in self._last_writers(key, clock):
                    if cause in writers:
                        continue
                    # It read the initial value, or a list without that append.
                    if not writers or self.has_lists:
                        return [cause, node], [self._reason(node, key, value, cause)]
                    # It read the register from another transaction, so the cause must commit before that one.
                    constraints.setdefault((cause, writers[0]), (node, key))
        for first, second in constraints:
            self.successors[first].append(second)
        cycle = find_cycle(self.successors)
        return self._explain_cycle(cycle, constraints) if cycle else None

    def _explain_cycle(
        self, cycle: list[int], constraints: dict[tuple[int, int], tuple[int, Any]]
    ) -> tuple[list[int], list[str]]:
        """Return the transactions involved in a cycle, and a reason for each of its edges."""
        members, reasons = list(cycle), []
        for first, second in zip(cycle, [*cycle[1:], cycle[0]], strict=True):
            if (first, second) in constraints:
                reader, key = constraints[first, second]
                value = next(
                    value
                    for read_key, value, writers in self._reads(reader)
                    if read_key == key and second in writers
                )
                members.append(reader)
                reasons.append(
                    f"transaction {self._span(first)} must precede {self._span(second)}: "
                    + self._reason(reader, key, value, first)
                )
            else:
                reasons.append(f"transaction {self._span(first)} causally precedes {self._span(second)}")
        return members, reasons

    def _clocks(self, order: Sequence[int]) -> Iterator[tuple[int, list[int]]]:
        """Yield each transaction with the last of its causes in each session, -1 for none."""
        clocks: dict[int, list[int]] = {}
        for node in order:
            clock = clocks.pop(node, None) or [-1] * len(self.sessions)
            yield node, clock
            # A node is not its own cause, but is one for its successors. They merge clocks by elementwise maximum.
            clock[self.session_of[node]] = node
            for successor in self.successors[node]:
                clocks[successor] = (
                    list(map(max, clocks[successor], clock)) if successor in clocks else list(clock)
                )

    def _last_writers(self, key: Any, clock: Sequence[int]) -> Iterator[int]:
        """Yield, for each session, the last transaction within the vector clock that wrote the key."""
        for session, writers in self.writes.get(key, {}).items():
            count = bisect_right(writers, clock[session])
            if count:
                yield writers[count - 1]

    def _reason(self, reader: int, key: Any, value: Any, cause: int) -> str:
        return (
            f"transaction {self._span(reader)} read key {key} as {show_value(value)}, although "
            f"{self._span(cause)}, which causally precedes it, also wrote that key"
        )

    def _span(self, node: int) -> str:
        return self.transactions[node].call.span
