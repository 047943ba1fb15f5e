"""Sets and counters of which nodes may know different things for a while: does everybody know everything in the end?

A ``final-read`` is one that was asked when nothing was added any more, every fault was healed and nodes had time to
tell each other. What other reads answer is only used to learn what there was.

`eventual-set`
    Theory of operation: an element is *known* once its add was acknowledged, or once any read had it. Each final read
    must have all that was known before it began, and what another final read has.

    lost        a final read has not what was acknowledged
    diverged    a final read has not what another read had, whose add had no known outcome
    unexpected  a read has what nobody had begun to add before it ended, or what failed

    An element that a read has twice is counted, and no harm: a set says whether, not how often. A note has the times
    that elements took to be in every read, as `set-full` measures them.

`eventual-counter`
    Theory of operation: each final read must be the sum of what was acknowledged and of any choice of the additions
    whose outcome is not known. All these sums are the bits of one whole number, to which an addition of n adds the
    same bits shifted by n. So many additions of unknown outcome cost little, as long as they are small. If the sums are
    too far apart for that, only their least and greatest are known, and the answer for a read between these is
    ``unknown``.

Rules of this module
    1. A process that was asked for a final read and did not answer makes the verdict ``unknown``: of its node nobody
       knows. So does a history without final reads, or in which nothing was added.
    2. Additions that failed never count. Those that had not ended when the first final read began may count or not.
    3. Keys are sets and counters of their own.
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import Any

import msgspec

from splitbrain.checkers.history import History
from splitbrain.checkers.history.amounts import Amount, exact, is_between
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.counters import amount_of, count_read
from splitbrain.checkers.workloads.findings import Findings, elements_read, some
from splitbrain.checkers.workloads.sets import latency_notes

SET = "eventual-set"
COUNTER = "eventual-counter"
FINAL = "final-read"
SPREAD_MAX = 1 << 24  # between the least and the greatest sum
_NEVER = 1 << 62
_ADDS = ("add", "broadcast")
_COUNTS = ("add", "subtract")


def check_eventual_set(history: History) -> Verdict:
    """Whether every final read has all that was known; see the module.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    groups = _by_key(calls_of(history))
    known = 0
    for key, calls in groups.items():
        known += _look_at_set(key, calls, findings)
    cause = _untested(groups, "" if known else "no element was known to be added before a final read")
    calls = [
        msgspec.structs.replace(call, f="read") if call.f == FINAL else call for call in calls_of(history)
    ]
    notes = latency_notes(calls) if history.timed else []
    return findings.verdict(SET, sum(map(len, groups.values())), len(groups), cause, notes)


def _look_at_set(key: Any, calls: Sequence[Call], findings: Findings) -> int:
    """Judges one set, and returns how many elements could have been missed."""
    begun: dict[Any, int] = {}
    acknowledged: dict[Any, int] = {}
    for call in calls:
        element = hashable(call.argument)
        if call.f in _ADDS and call.status != "fail":
            begun[element] = min(call.call, begun.get(element, call.call))
            if call.ret is not None:
                acknowledged[element] = min(call.ret, acknowledged.get(element, call.ret))
    reads: list[tuple[Call, set[Any]]] = []
    shown: dict[Any, int] = {}
    for call in calls:
        if call.f not in ("read", FINAL) or call.status != "ok":
            continue
        ended = call.ret or 0
        elements = [hashable(element) for element in elements_read(call)]
        there = set(elements)
        reads.append((call, there))
        findings.count("duplicated", len(elements) - len(there))
        strange = [e for e in dict.fromkeys(elements) if begun.get(e, _NEVER) > ended]
        what = f"returned by {_of(call)}, but not added before that read ended"
        findings.several("unexpected", strange, key, call.complete.index, what)
        for element in there:
            since = 0 if call.f == FINAL else ended  # final reads are all of the same end
            shown[element] = min(since, shown.get(element, since))
    judged = 0
    for call, there in reads:
        if call.f == FINAL:
            lost = [e for e, at in acknowledged.items() if at < call.call and e not in there]
            gone = [
                e
                for e, at in shown.items()
                if at < call.call and e in begun and e not in there and e not in acknowledged
            ]
            at = call.complete.index
            findings.several("lost", lost, key, at, f"acknowledged, but missing from {_of(call)}")
            findings.several("diverged", gone, key, at, f"seen by another read, but missing from {_of(call)}")
            judged += sum(at < call.call for at in acknowledged.values()) + len(gone)
    return judged


def check_eventual_counter(history: History) -> Verdict:
    """Whether every final read is a possible sum; see the module.

    Raises:
        HistoryError: the history is malformed, or something is added that is no number.
    """
    findings = Findings()
    groups = _by_key(calls_of(history))
    added = False
    undecided = ""
    for key, calls in groups.items():
        amounts = [
            (call, amount_of(call, history)) for call in calls if call.f in _COUNTS and call.status != "fail"
        ]
        places = max((-int(n.as_tuple().exponent) for _, n in amounts if isinstance(n, Decimal)), default=0)
        sums = _Sums(exact(history.initial or 0), Decimal(1).scaleb(-places) if places > 0 else 1)
        end = min((call.call for call in calls if call.f == FINAL), default=_NEVER)
        for call, amount in amounts:
            added = True
            sums.add(amount, certain=call.ret is not None and call.ret < end)
        for call in calls:
            if call.f != FINAL or call.status != "ok":
                continue
            value = count_read(call)
            possible = sums.has(value)
            if possible is None:
                undecided = (
                    f"{_of(call)} returned {value}; the additions with unknown outcome are too "
                    "large to decide whether that is a possible sum (the sums range from "
                    f"{sums.low} to {sums.high})"
                )
            elif not possible:
                of = f" for key {some([key])}" if key is not None else ""
                sentence = f"{_of(call)}{of} returned {some([value])}, which is impossible: {sums}"
                findings.add("wrong-sum", call.complete.index, sentence)
    cause = _untested(groups, "" if added else "nothing was added") or undecided
    return findings.verdict(COUNTER, sum(map(len, groups.values())), len(groups), cause)


class _Sums:
    """All sums that a counter can have in the end: bit i of `_bits` stands for `low` + i * `unit`."""

    def __init__(self, first: Amount, unit: Amount) -> None:
        self._unit = unit
        self.low = first
        self.high = first
        self.unknown = 0  # additions
        self._bits = 1

    def add(self, number: Amount, *, certain: bool) -> None:
        """Counts an addition, or its both outcomes."""
        if certain:
            self.low += number
            self.high += number
            return
        self.unknown += 1
        self.low += min(number, 0)
        self.high += max(number, 0)
        if self.high - self.low > SPREAD_MAX * self._unit:
            self._bits = 0
        else:
            self._bits |= self._bits << abs(int(number // self._unit))

    def has(self, value: Any) -> bool | None:
        """Whether it can be that; None where that cannot be told."""
        if not is_between(value, self.low, self.high):
            return False
        if not self._bits:
            return True if exact(value) in (self.low, self.high) else None
        units = max(0, round((exact(value) - self.low) / self._unit))
        nearest = self.low + units * self._unit
        return is_between(value, nearest, nearest) and bool(self._bits >> units & 1)

    def __str__(self) -> str:
        if not self.unknown:
            return f"all additions were acknowledged, and their sum is {self.low}"
        outcomes = "1 addition" if self.unknown == 1 else f"{self.unknown} additions"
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


def _untested(groups: dict[Any, list[Call]], otherwise: str) -> str:
    """Why there is nothing to check, or not everything; see rule 1."""
    finals = [call for calls in groups.values() for call in calls if call.f == FINAL]
    silent = [call for call in finals if call.status != "ok"]
    if len(silent) == len(finals):
        return f"no {FINAL} succeeded: there is nothing to check"
    if otherwise:
        return f"{otherwise}: there is nothing to check"
    if silent:
        return f"{_of(silent[0])} did not succeed: the final state of its node is unknown"
    unread = [key for key, calls in groups.items() if not any(call.f == FINAL for call in calls)]
    return (
        f"these keys had no {FINAL} operation, so their final state is unknown: {some(unread)}"
        if unread
        else ""
    )


def _of(call: Call) -> str:
    kind = "final read" if call.f == FINAL else "read"
    asked = call.complete.node or call.invoke.node
    node = f" on {asked}" if asked else ""
    return f"the {kind} {call.span} of process {call.process}{node}"
