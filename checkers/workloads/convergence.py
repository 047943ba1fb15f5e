"""Checkers for eventually consistent sets, counters and registers: nodes may disagree, but must converge.

A ``final-read`` is issued after all additions, once all faults are healed and the nodes have had time to synchronize.
Other reads serve only as evidence of which elements existed.

`eventual-set`
    An element is *known* once its add was acknowledged, or any read returned it. Each final read must contain every
    element that was known before it began, and every element of the other final reads.

    lost        a final read lacks an acknowledged element
    diverged    a final read lacks an element that another read returned, and whose add was indeterminate
    unexpected  a read contains an element whose add failed, or had not begun when the read ended

    Duplicates within a read are counted, but allowed. A note gives the time that elements took to appear in every read,
    as `set-full` measures it.

`eventual-counter`
    Each final read must equal the sum of the acknowledged additions plus some subset of the indeterminate ones. The
    possible sums are kept as a bit set in one integer, and an indeterminate addition of n ORs in a copy shifted by n.
    That is cheap even for many additions, as long as their amounts are small. If the sums spread beyond `SPREAD_MAX`,
    only the minimum and maximum are kept, and a read between those gives ``unknown``.

`eventual-register`
    Any write or delete may win, since clocks or versions may order writes differently from real time.

    lost        a final read returns the initial value, although a write was acknowledged, and the key was not deleted
    diverged    two final reads differ; the one with the older value is blamed
    unexpected  a read returns a value whose write failed, or had not begun when the read ended

    But an acknowledged update must win against a value that every node had returned before the update began. If a final
    read returns that value, a write is *lost*, or after a delete *a deleted key came back*. This needs the nodes of the
    reads, and a value that was written only once. It does not hold after a clock fault, since timestamps may decide.

    A write is also excused unless the old value's write was acknowledged before it, so that no retry can follow, and
    no fault lies between those reads and its end: a node that restarts may forget a value that it had from a peer.

Rules
    1. The verdict is ``unknown`` if a final read did not succeed, and no other of its key did on its node, whose state
       is then unknown. Without a node, its process must have retried it. The verdict is also ``unknown`` if there are
       no final reads, or nothing was added.
    2. Failed additions never count. Those still in flight when the first final read began are indeterminate.
    3. Each key is a separate set, counter or register.

Times are positions in the order of events: `Call.call` is that of an operation's invocation, and `Call.ret` that of its
completion, or None if it is indeterminate.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Sequence
from decimal import Decimal
from itertools import islice
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers.history import History
from splitbrain.checkers.history.amounts import Amount, exact, is_between
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.linear.anomalies import RESURRECTED
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.counters import amount_of, count_read
from splitbrain.checkers.workloads.findings import (
    UPDATES_MAX,
    Findings,
    elements_read,
    format_values,
    updates_behind,
)
from splitbrain.checkers.workloads.sets import latency_notes

SET = "eventual-set"
COUNTER = "eventual-counter"
REGISTER = "eventual-register"
FINAL = "final-read"
SPREAD_MAX = 1 << 24  # the maximum distance between the lowest and highest sum, in multiples of the unit
LATER_UPDATES_MAX = 2  # in the proof of a divergence: updates that neither node shows
_NEVER = 1 << 62  # a time after all events
_ADDS = ("add", "broadcast")  # Maelstrom uses the latter
_COUNTER_UPDATES = ("add", "subtract")


def check_eventual_set(history: History) -> Verdict:
    """Check that every final read of a set contains all known elements.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    groups = _by_key(calls_of(history))
    required_count = 0
    for key, calls in groups.items():
        required_count += _check_set(key, calls, findings)
    cause = _unknown_cause(
        groups, "" if required_count else "no element was known to be added before a final read"
    )
    calls = [
        msgspec.structs.replace(call, f="read") if call.f == FINAL else call for call in calls_of(history)
    ]
    notes = latency_notes(calls) if history.timed else []
    return findings.verdict(SET, sum(map(len, groups.values())), len(groups), cause, notes)


def _check_set(key: Any, calls: Sequence[Call], findings: Findings) -> int:
    """Check one set, and return the number of elements that its final reads were required to contain."""
    begun: dict[Any, int] = {}  # for each element, when its first add that did not fail began
    acknowledged: dict[Any, int] = {}  # and when its first add was acknowledged
    for call in calls:
        if call.f not in _ADDS or call.status == "fail":
            continue
        element = hashable(call.argument)
        begun[element] = min(call.call, begun.get(element, _NEVER))
        if call.ret is not None:
            acknowledged[element] = min(call.ret, acknowledged.get(element, _NEVER))

    # No read may return an element whose add had not begun.
    reads: list[tuple[Call, set[Any]]] = []  # each with its elements
    first_seen: dict[Any, int] = {}  # for each element, when the first read that returned it ended
    for call in calls:
        if call.f not in ("read", FINAL) or call.status != "ok":
            continue
        ended = call.ret or 0
        elements = [hashable(element) for element in elements_read(call)]
        present = set(elements)
        reads.append((call, present))
        findings.count("duplicated", len(elements) - len(present))
        unexpected = []
        for element in dict.fromkeys(elements):
            if begun.get(element, _NEVER) > ended:
                unexpected.append(element)
        predicate = f"returned by {_describe_read(call)}, but not added before that read ended"
        findings.add_elements("unexpected", unexpected, key, call.complete.index, predicate, updates=calls)

        seen_at = ended
        if call.f == FINAL:  # all final reads observe the same final state, whichever comes first
            seen_at = 0
        for element in present:
            first_seen[element] = min(seen_at, first_seen.get(element, seen_at))

    # Each final read must have every element that was known before it began.
    required_count = 0
    for final, present in reads:
        if final.f != FINAL:
            continue
        lost = []
        for element, acknowledged_at in acknowledged.items():
            if acknowledged_at < final.call:
                required_count += 1
                if element not in present:
                    lost.append(element)
        diverged = []
        for element, seen_at in first_seen.items():
            if element in present or seen_at >= final.call:
                continue
            # Only indeterminate adds are left: the other elements count as unexpected, or as lost.
            if element in begun and element not in acknowledged:
                diverged.append(element)
        required_count += len(diverged)

        missing = f"missing from {_describe_read(final)}"
        read_index = final.complete.index
        findings.add_elements("lost", lost, key, read_index, f"acknowledged, but {missing}", updates=calls)
        if diverged:
            witness = next(other for other, seen in reads if diverged[0] in seen)
            predicate = f"seen by another read, but {missing}"
            findings.add_elements(
                "diverged", diverged, key, read_index, predicate, proof=[witness], updates=calls
            )
    return required_count


def check_eventual_register(history: History) -> Verdict:
    """Check that the final reads of a register agree on a value that was written.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    groups = _by_key(calls_of(history))
    nodes = {_node_of(call) for calls in groups.values() for call in calls if call.status == "ok"} - {None}
    faults = [op for op in history.lines if op.process == "nemesis"]
    clock_fault = next((op.index for op in faults if "clock" in str(op.f)), _NEVER)
    cluster = _Cluster(nodes, [op.index for op in faults], clock_fault)
    for key, calls in groups.items():
        _check_register(key, calls, hashable(history.initial), cluster, findings)
    has_write = any(call.f == "write" and call.status == "ok" for calls in groups.values() for call in calls)
    cause = _unknown_cause(groups, "" if has_write else "no write was acknowledged")
    notes = [] if clock_fault == _NEVER else ["after the first clock fault, any update was allowed to win"]
    return findings.verdict(REGISTER, sum(map(len, groups.values())), len(groups), cause, notes)


class _Cluster(NamedTuple):
    """The nodes that answered, and the indexes of all events of faults and of the first that concerns a clock."""

    nodes: set[str | None]
    fault_indexes: Sequence[int]
    clock_fault_index: int

    def last_fault_before(self, index: int) -> int:
        """Return the index of the last event of a fault before this one, or -1."""
        position = bisect_left(self.fault_indexes, index)
        return self.fault_indexes[position - 1] if position else -1


def _check_register(
    key: Any, calls: Sequence[Call], initial: Any, cluster: _Cluster, findings: Findings
) -> None:
    """Check the reads of one register. A delete counts as a write of None."""
    writes: list[Call] = []  # these two without the failed ones
    deletes: list[Call] = []
    reads: list[Call] = []  # the successful ones, including the final reads
    for call in calls:
        if call.status == "fail":
            continue
        if call.f == "write":
            writes.append(call)
        elif call.f == "delete":
            deletes.append(call)
        elif call.f in ("read", FINAL) and call.status == "ok":
            reads.append(call)
    updates = sorted((*writes, *deletes), key=lambda call: call.call)
    # The first write to be acknowledged.
    first_write = min(writes, key=lambda call: call.ret or _NEVER, default=None)

    begun: dict[Any, int] = {}  # for each value, when its first update began
    sources: dict[Any, Call] = {}  # for each value, its last update; preferably an acknowledged one
    for update in updates:
        value = None if update.f == "delete" else hashable(update.argument)
        begun.setdefault(value, update.call)
        has_acknowledged_source = value in sources and sources[value].status == "ok"
        if update.status == "ok" or not has_acknowledged_source:
            sources[value] = update
    written_at = {value: update.call for value, update in sources.items()}

    # If final reads differ, those are blamed that lack the value which was written last.
    finals = [read for read in reads if read.f == FINAL]
    final_values = dict.fromkeys(hashable(read.result) for read in finals)
    newest = max(finals, key=lambda read: written_at.get(hashable(read.result), -1), default=None)
    for_key = _for_key(key)

    def report(anomaly: str, read: Call, reason: str, *proof: Call) -> None:
        message = f"{_describe_read(read)}{for_key} returned {format_values([read.result])}, {reason}"
        findings.add(anomaly, read.complete.index, message, proof=proof)

    for read in reads:
        value = hashable(read.result)
        is_written = begun.get(value, _NEVER) < (read.ret or 0)
        if not is_written and value != initial:
            report("unexpected", read, "which was not written before that read ended")
            continue
        if read.f != FINAL:  # until the end, a node may return any old value
            continue

        # The initial value must be gone once a write was acknowledged.
        if not is_written and first_write is not None:
            acknowledged_at = first_write.ret or _NEVER
            if acknowledged_at < read.call:
                report("lost", read, f"although the write {first_write.span} was acknowledged", first_write)
                continue

        undone = _undone_update(read, calls, cluster)
        if undone is not None:
            anomaly = RESURRECTED if undone.f == "delete" else "lost"
            reason = f"although every node had returned that value before the {undone.f} {undone.span}"
            report(anomaly, read, reason, undone)
            continue

        assert newest is not None, "this read is a final one"
        newest_value = hashable(newest.result)
        if value != newest_value:
            # The proof has the updates behind the final values, these two first, and the last that came after them.
            distinct_values = dict.fromkeys((value, newest_value, *final_values))
            causes = []
            for final_value in islice(distinct_values, UPDATES_MAX):
                if final_value in sources:
                    causes.append(sources[final_value])
            later = [update for update in updates if update.call > written_at.get(newest_value, -1)]
            reason = f"but {_describe_read(newest)} returned {format_values([newest.result])}"
            report("diverged", read, reason, *causes, *later[-LATER_UPDATES_MAX:], newest)


def _undone_update(final: Call, calls: Sequence[Call], cluster: _Cluster) -> Call | None:
    """Return an acknowledged delete, or else a write, that had to replace the value of this final read.

    For example, 1 is written, and every node returns 1. Then 2 is written and acknowledged. If the final read returns
    1, the result is the write of 2.
    """
    value = hashable(final.result)
    if value is None or not cluster.nodes:
        return None
    sources = []
    for call in calls:
        if call.f == "write" and call.status != "fail" and hashable(call.argument) == value:
            sources.append(call)
    if len(sources) != 1:  # another write may have brought the value back
        return None
    source_acknowledged_at = sources[0].ret or _NEVER

    # Only what succeeded before the final read began counts.
    updates = []
    reads_of_value = []
    for call in calls:
        if call.status != "ok" or (call.ret or 0) >= final.call:
            continue
        if call.f == "delete":
            updates.append(call)
        elif call.f == "write":
            if source_acknowledged_at < call.call:  # else a retry of the old write may follow this one
                updates.append(call)
        elif call.f == "read" and hashable(call.result) == value:
            reads_of_value.append(call)

    pending_reads = deque(sorted(reads_of_value, key=lambda read: read.ret or 0))
    last_read: dict[str | None, int] = {}  # on each node, the index at which its last read of the value began
    undone: dict[str, Call] = {}  # the last delete, and the last write
    for update in updates:
        # Take in the reads that ended before this update began.
        while pending_reads and (pending_reads[0].ret or 0) < update.call:
            read = pending_reads.popleft()
            last_read[_node_of(read)] = read.invoke.index
        if update.complete.index >= cluster.clock_fault_index:  # timestamps may let the old value win
            continue
        reads_count_after = -1
        if update.f == "write":  # a node that restarts may forget a value that it had from a peer
            reads_count_after = cluster.last_fault_before(update.complete.index)
        if all(last_read.get(node, -1) > reads_count_after for node in cluster.nodes):
            undone[update.f] = update
    return undone.get("delete") or undone.get("write")


def _for_key(key: Any) -> str:
    """Return the words that name a key in a message; none if the history has no keys."""
    if key is None:
        return ""
    return f" for key {format_values([key])}"


def _node_of(call: Call) -> str | None:
    return call.complete.node or call.invoke.node


def check_eventual_counter(history: History) -> Verdict:
    """Check that every final read of a counter is a possible sum.

    Raises:
        HistoryError: the history is malformed, or an added amount is not a number.
    """
    findings = Findings()
    groups = _by_key(calls_of(history))
    has_additions = False
    undecided = ""  # the message about a final read whose sum could not be decided
    for key, calls in groups.items():
        additions: list[tuple[Call, Amount]] = []
        finals = []
        for call in calls:
            if call.f == FINAL:
                finals.append(call)
            elif call.f in _COUNTER_UPDATES and call.status != "fail":
                additions.append((call, amount_of(call, history)))
                has_additions = True

        unit = _unit_of(amount for _, amount in additions)
        sums = _PossibleSums(exact(history.initial or 0), unit)
        first_final_read = min((final.call for final in finals), default=_NEVER)
        for call, amount in additions:
            # One that was still in flight when the first final read began is indeterminate (rule 2).
            is_certain = call.ret is not None and call.ret < first_final_read
            sums.add(amount, certain=is_certain)

        for final in finals:
            if final.status != "ok":
                continue
            value = count_read(final)
            possible = sums.has(value)
            if possible is None:
                undecided = (
                    f"{_describe_read(final)} returned {value}; the additions with unknown outcome are too "
                    "large to decide whether that is a possible sum (the sums range from "
                    f"{sums.low} to {sums.high})"
                )
            elif not possible:
                message = (
                    f"{_describe_read(final)}{_for_key(key)} returned {format_values([value])}, "
                    f"which is impossible: {sums}"
                )
                findings.add("wrong-sum", final.complete.index, message, proof=updates_behind(final, calls))

    operation_count = sum(map(len, groups.values()))
    cause = _unknown_cause(groups, "" if has_additions else "nothing was added")
    if cause:
        return findings.verdict(COUNTER, operation_count, len(groups), cause, code="nothing-to-check")
    return findings.verdict(COUNTER, operation_count, len(groups), undecided, code="over-budget")


def _unit_of(amounts: Iterable[Amount]) -> Amount:
    """Return the finest decimal place among the amounts, so that every sum is a whole number of these units."""
    decimals = 0
    for amount in amounts:
        if isinstance(amount, Decimal):
            decimals = max(decimals, -int(amount.as_tuple().exponent))
    if decimals == 0:
        return 1
    return Decimal(1).scaleb(-decimals)


class _PossibleSums:
    """The possible final values of a counter: bit i of `_bits` stands for `low` + i * `unit`.

    `_bits` is 0 once the sums are too far apart to track.
    """

    def __init__(self, initial: Amount, unit: Amount) -> None:
        self._unit = unit
        self.low = initial
        self.high = initial
        self.indeterminate_count = 0  # the number of indeterminate additions
        self._bits = 1

    def add(self, number: Amount, *, certain: bool) -> None:
        """Apply an addition; if it is not certain, keep the sums both with and without it."""
        if certain:
            self.low += number
            self.high += number
            return
        self.indeterminate_count += 1
        self.low += min(number, 0)
        self.high += max(number, 0)
        if self.high - self.low > SPREAD_MAX * self._unit:
            self._bits = 0
        else:
            # For a negative number `low` has just moved down, so the shifted copy is the sums without it.
            self._bits |= self._bits << abs(int(number // self._unit))

    def has(self, value: Any) -> bool | None:
        """Whether the counter can have this value; None if that cannot be decided."""
        if not is_between(value, self.low, self.high):
            return False
        if not self._bits:
            return True if exact(value) in (self.low, self.high) else None
        units = max(0, round((exact(value) - self.low) / self._unit))
        nearest = self.low + units * self._unit
        # `is_between` compares with a tolerance for floats, so this tests whether the value equals `nearest`.
        return is_between(value, nearest, nearest) and bool(self._bits >> units & 1)

    def __str__(self) -> str:
        if not self.indeterminate_count:
            return f"all additions were acknowledged, and their sum is {self.low}"
        outcomes = "1 addition" if self.indeterminate_count == 1 else f"{self.indeterminate_count} additions"
        return (
            f"with {outcomes} of unknown outcome, the possible sums range from {self.low} to {self.high}"
            + (
                " (not every number in that range is possible)"
                if self._bits.bit_count() * self._unit <= self.high - self.low
                else ""
            )
        )


def _by_key(calls: Sequence[Call]) -> dict[Any, list[Call]]:
    groups: dict[Any, list[Call]] = {}
    for call in calls:
        groups.setdefault(hashable(call.key), []).append(call)
    return groups


def _unknown_cause(groups: dict[Any, list[Call]], nothing_added: str) -> str:
    """Return why the verdict is unknown by rule 1, or "". `nothing_added` is the message if nothing was added."""
    finals = [call for calls in groups.values() for call in calls if call.f == FINAL]
    succeeded = [call for call in finals if call.status == "ok"]
    if not succeeded:
        return f"no {FINAL} succeeded: there is nothing to check"
    if nothing_added:
        return f"{nothing_added}: there is nothing to check"
    on_node = {(hashable(call.key), _node_of(call)) for call in succeeded}
    last_success = {(hashable(call.key), call.process): call.call for call in succeeded}

    def has_result(call: Call) -> bool:
        key, node = hashable(call.key), _node_of(call)
        return (key, node) in on_node if node else last_success.get((key, call.process), -1) >= call.call

    if unsuccessful := [call for call in finals if not has_result(call)]:
        return f"{_describe_read(unsuccessful[0])} did not succeed: the final state of its node is unknown"
    unread = [key for key, calls in groups.items() if not any(call.f == FINAL for call in calls)]
    return (
        f"these keys had no {FINAL} operation, so their final state is unknown: {format_values(unread)}"
        if unread
        else ""
    )


def _describe_read(call: Call) -> str:
    kind = "final read" if call.f == FINAL else "read"
    node_name = _node_of(call)
    node = f" on {node_name}" if node_name else ""
    return f"the {kind} {call.span} of process {call.process}{node}"
