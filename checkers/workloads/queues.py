"""Queues, in whatever order: does everything that went in come out, once?

`queue`
    Cheap and linear: an element may be dequeued only after somebody began to enqueue it, and once for each time that
    it was enqueued. Every enqueue that did not fail counts as done, every dequeue that did not succeed as not done.

    With ``fifo``, and elements that differ, two more things cannot be in a linearizable queue (Henzinger, Sezgin and
    Vafeiadis, "Aspect-oriented linearizability proofs", CONCUR 2013): that a was put in before b, and b came out
    before a did, or although a never did (order); and that a dequeue found nothing while an element was inside all the
    time (not-empty). Together with the above they are what real queues get wrong; it takes n log n steps. Elements
    that were put in more than once are left out of both.

`total-queue`
    What goes in must come out: needs a history that drains the queue at its end (``drain`` takes out all there is and
    answers a list; a dequeue of null shows as much). Wrong are elements whose enqueue was acknowledged before the queue
    was last drained and that never came out (lost), that came out more often than they went in (duplicated), and that
    nobody had begun to put in (unexpected). Recovered are those whose enqueue had an unknown outcome and that came out.

Rules of this module
    1. A dequeue of unknown outcome may have taken an element out. Our clients say which it was (the value of the
       ``info`` line): that element is not lost. Where a history does not say, each such dequeue may have taken any
       element, and a drain all of them: if no more than that are missing, the answer is ``unknown``.
    2. An ok dequeue of null found the queue empty. So did ``exhausted`` or ``empty``, unless that was enqueued.
    3. Keys are queues of their own.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.words import counted
from splitbrain.checkers.workloads.findings import Findings, some

QUEUE = "queue"
TOTAL_QUEUE = "total-queue"
_EMPTY_WORDS = (":exhausted", "exhausted", ":empty", "empty")


def check_queue(history: History, *, fifo: bool = False, redelivery: bool = False) -> Verdict:
    """Whether nothing is dequeued that was not put in before, or twice; with `fifo`, nor out of order.

    With `redelivery`, an element that was put in may come out any number of times.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    groups = _by_key(history)
    taken_out = 0
    for key, calls in groups.items():
        events = [(call.call, 0, call) for call in calls if call.f == "enqueue" and call.status != "fail"]
        events += [
            (call.ret or 0, 1, call)
            for call in calls
            if call.f in ("dequeue", "drain") and call.status == "ok"
        ]
        inside: Counter[Any] = Counter()
        for _, out, call in sorted(events, key=lambda event: event[:2]):
            if not out:
                inside[hashable(call.argument)] += 1
                continue
            for element in _taken(call):
                taken_out += 1
                if redelivery and inside[element] > 0:
                    continue
                inside[element] -= 1
                if inside[element] < 0:
                    of = f" from queue {some([key])}" if key is not None else ""
                    sentence = (
                        f"element {some([element])} was dequeued{of} more often than it was enqueued; the excess "
                        f"dequeue is operation {call.span}"
                    )
                    findings.add("not-in-queue", call.complete.index, sentence)
        if fifo:
            _orders(calls, findings)
    cause = "" if groups else "nothing was enqueued: there is nothing to check"
    notes = () if taken_out or not groups else ("nothing was dequeued, so no dequeue result was checked",)
    return findings.verdict(QUEUE, sum(map(len, groups.values())), len(groups), cause, notes)


_NEVER = 1 << 62
_Inside = tuple[int, int, Any]  # was in for certain, may come out from then, element


def _orders(calls: Sequence[Call], findings: Findings) -> None:
    """Elements that came out before others that went in earlier, and dequeues that should have found something."""
    takes = [call for call in calls if call.f in ("dequeue", "drain")]
    out = {element: call for call in takes if call.status == "ok" for element in _taken(call)}
    puts = [
        (hashable(call.argument), call) for call in calls if call.f == "enqueue" and call.status != "fail"
    ]
    times = Counter(element for element, _ in puts)
    puts = [(element, call) for element, call in puts if times[element] == 1]
    entered = [(call.ret, element) for element, call in puts if call.ret is not None]
    gone = _perhaps_gone(takes, sum(element not in out for _, element in entered))
    # The first of those that nobody saw come out may be gone with the first dequeue of unknown outcome.
    inside: list[_Inside] = [
        (ret, out[element].call if element in out else next(gone), element)
        for ret, element in sorted(entered, key=lambda item: item[0])
    ]
    lasting = _Lasting(inside)
    for element, call in puts:  # in order of call
        taken = out.get(element)
        if taken is None or taken.ret is None:
            continue
        leaves, other = lasting.longest(call.call)
        if leaves > taken.ret:
            sentence = (
                f"element {some([other])} was enqueued before {some([element])}, but operation "
                f"{taken.span} dequeued {some([element])} first"
            )
            findings.add("order", taken.complete.index, sentence)
    _never_empty(takes, inside, findings)


def _perhaps_gone(takes: Sequence[Call], number: int) -> Iterator[int]:
    """When the first, the second, ... of so many elements may have been taken by operations of unknown outcome."""
    lost = [call for call in takes if call.status == "info"]
    drained = min((call.call for call in lost if call.f == "drain"), default=_NEVER)
    taken = sorted(call.call for call in lost if call.f == "dequeue")[:number]
    return (min(time, drained) for time in [*taken, *[_NEVER] * (number - len(taken))])


def _never_empty(takes: Sequence[Call], inside: Sequence[_Inside], findings: Findings) -> None:
    """Dequeues that found nothing, although one element after the other was inside from before to after them."""
    stretches: list[tuple[int, int, list[Any]]] = []  # from when to when there was something inside, and what
    for entered, leaves, element in inside:
        if leaves <= entered:
            continue
        if stretches and entered < stretches[-1][1]:
            since, until, elements = stretches[-1]
            if leaves > until:
                stretches[-1] = (since, leaves, elements)
                elements.append(element)
        else:
            stretches.append((entered, leaves, [element]))
    starts = [since for since, _, _ in stretches]
    for call in takes:
        if call.f != "dequeue" or call.status != "ok" or call.result is not None:
            continue
        place = bisect_left(starts, call.call) - 1
        if place >= 0 and stretches[place][1] > (call.ret or _NEVER):
            what = some(stretches[place][2])
            sentence = (
                f"the dequeue {call.span} of process {call.process} found the queue empty, although "
                f"throughout that operation the queue held at least one of these elements: {what}"
            )
            findings.add("not-empty", call.complete.index, sentence)


class _Lasting:
    """Of the elements that were in by some time, which is asked for in order, the one that stays longest."""

    def __init__(self, inside: Sequence[_Inside]) -> None:
        self._inside = inside
        self._place = 0
        self._last: tuple[int, Any] = (0, None)

    def longest(self, time: int) -> tuple[int, Any]:
        """When it may come out, and which it is."""
        while self._place < len(self._inside) and self._inside[self._place][0] < time:
            _, leaves, element = self._inside[self._place]
            if leaves > self._last[0]:
                self._last = (leaves, element)
            self._place += 1
        return self._last


def check_total_queue(history: History, *, redelivery: bool = False) -> Verdict:
    """Whether what went in came out once; with `redelivery`, at least once.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    groups = _by_key(history)
    causes = [
        cause
        for key, calls in groups.items()
        if (cause := _total(key, calls, findings, redelivery=redelivery))
    ]
    cause = causes[0] if causes else "" if groups else "nothing was enqueued: there is nothing to check"
    return findings.verdict(TOTAL_QUEUE, sum(map(len, groups.values())), len(groups), cause)


def _total(key: Any, calls: Sequence[Call], findings: Findings, *, redelivery: bool) -> str:
    """Judge one queue; a sentence where that is not possible."""
    drained = max((call.call for call in calls if _drains(call)), default=-1)
    left, strange, recovered = _matched(calls, drained)
    if redelivery:
        findings.count("redelivered", len(strange["duplicated"]))
        strange["duplicated"] = []
    last = max(
        (call.complete.index for call in calls if call.f != "enqueue" and call.status == "ok"), default=0
    )
    for name, what in (
        ("unexpected", "dequeued before being enqueued"),
        ("duplicated", "dequeued more often than enqueued"),
    ):
        findings.several(name, list(dict.fromkeys(strange[name])), key, last, what)
    findings.count("recovered", recovered)
    lost = [call for call in calls if call.f in ("dequeue", "drain") and call.status == "info"]
    perhaps = Counter(element for call in lost for element in _taken(call))
    nameless = sum(call.result is None for call in lost)
    missing = left[_INSIDE] - perhaps
    if not missing:
        late = left[_LATE] - (perhaps - left[_INSIDE])  # or they are lost: nobody looked
        if not late:
            return ""
        return (
            f"the queue {some([key])} was not drained at the end, so "
            f"{counted(late.total(), 'element')} may be either lost or still queued"
        )
    # One of these may have taken all there was.
    drains = any(call.f == "drain" and call.result is None for call in lost)
    if drains or missing.total() <= nameless:
        return (
            f"the queue {some([key])} is missing {counted(missing.total(), 'element')}, which "
            f"{counted(nameless, 'dequeue')} with unknown outcome may have taken"
        )
    puts = [
        call
        for call in calls
        if call.f == "enqueue" and call.status == "ok" and hashable(call.argument) in missing
    ]
    by = (
        f"enqueued by {'operation' if len(puts) == 1 else 'operations'} "
        f"{', '.join(call.span for call in puts[:3])}{' and others' if len(puts) > 3 else ''}"
    )
    findings.several(
        "lost",
        list(missing),
        key,
        last,
        f"{by} but never dequeued, although the queue was drained afterwards",
    )
    return ""


#: Enqueues by what follows if their element never comes out: it is lost; it may still be inside; nothing.
_INSIDE, _LATE, _OPEN = range(3)


def _matched(calls: Sequence[Call], drained: int) -> tuple[list[Counter[Any]], dict[str, list[Any]], int]:
    """Give each element that came out an enqueue that had begun by then, first those that must come out.

    What may be taken early may be taken later too, so no other choice leaves less behind.

    Args:
        calls: of one queue.
        drained: when the queue was last drained.

    Returns:
        What is left of each kind of enqueue; what had no enqueue, by the name of that; and how many enqueues of unknown
        outcome were needed.
    """
    events = [(call.call, call) for call in calls if call.f == "enqueue" and call.status != "fail"]
    events += [(call.ret or 0, call) for call in calls if call.f != "enqueue" and call.status == "ok"]
    left: list[Counter[Any]] = [Counter(), Counter(), Counter()]
    strange: dict[str, list[Any]] = {"unexpected": [], "duplicated": []}
    begun = set()
    recovered = 0
    for _, call in sorted(events, key=lambda event: event[0]):
        if call.f == "enqueue":
            kind = _OPEN if call.status != "ok" else _LATE if (call.ret or 0) > drained else _INSIDE
            left[kind][hashable(call.argument)] += 1
            begun.add(hashable(call.argument))
            continue
        for element in _taken(call):
            kind = next((kind for kind in (_INSIDE, _LATE, _OPEN) if left[kind][element]), -1)
            if kind < 0:
                strange["duplicated" if element in begun else "unexpected"].append(element)
            else:
                left[kind][element] -= 1
                recovered += kind == _OPEN
    return left, strange, recovered


def _drains(call: Call) -> bool:
    return call.status == "ok" and (call.f == "drain" or (call.f == "dequeue" and call.result is None))


def _taken(call: Call) -> list[Any]:
    if call.f == "drain" and isinstance(call.result, list | tuple | set | frozenset):
        return [hashable(one) for one in call.result]
    return [] if call.result is None else [hashable(call.result)]


def _by_key(history: History) -> dict[Any, list[Call]]:
    calls = calls_of(history)
    enqueued = {call.argument for call in calls if call.f == "enqueue" and isinstance(call.argument, str)}
    empty = [word for word in _EMPTY_WORDS if word not in enqueued]
    groups: dict[Any, list[Call]] = {}
    for call in calls:
        if call.f in ("enqueue", "dequeue", "drain"):
            plain = msgspec.structs.replace(call, result=None) if call.result in empty else call
            groups.setdefault(hashable(call.key), []).append(plain)
    return groups
