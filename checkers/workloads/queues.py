"""Queue checkers that need no search: every enqueued element must be dequeued exactly once.

`queue`
    Takes linear time. An element may be dequeued only after its enqueue began, and once for each enqueue. Indeterminate
    enqueues count as done, and indeterminate dequeues as not done.

    ``fifo`` adds two conditions of linearizable queues (Henzinger, Sezgin and Vafeiadis, "Aspect-oriented
    linearizability proofs", CONCUR 2013), in O(n log n). If a was enqueued before b, then b must not be dequeued before
    a, or without it (order). A dequeue must not find the queue empty if it held an element throughout (not-empty).
    Elements that were enqueued more than once are exempt from both.

`total-queue`
    Needs a history that drains the queue at its end: ``drain`` removes all elements and returns them as a list, and a
    dequeue of null shows an empty queue too. An element is *lost* if it was acknowledged before the last drain and
    never dequeued, *duplicated* if it was dequeued more often than enqueued, and *unexpected* if its enqueue had not
    begun. It is *recovered* if its enqueue was indeterminate and it was dequeued.

Rules of this module
    1. An indeterminate dequeue may have removed an element. If its ``info`` event names the element, that one is not
       lost. Otherwise it may have removed any element, and a drain all of them; if that accounts for all missing
       elements, the verdict is ``unknown``.
    2. An ok dequeue of null found the queue empty. So did ``exhausted`` or ``empty``, unless that was enqueued.
    3. Each key is a separate queue.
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
    """Check that each dequeued element was enqueued and is dequeued once; with `fifo`, also in order.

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
                    message = (
                        f"element {some([element])} was dequeued{of} more often than it was enqueued; the excess "
                        f"dequeue is operation {call.span}"
                    )
                    findings.add("not-in-queue", call.complete.index, message)
        if fifo:
            _check_fifo_order(calls, findings)
    cause = "" if groups else "nothing was enqueued: there is nothing to check"
    notes = () if taken_out or not groups else ("nothing was dequeued, so no dequeue result was checked",)
    return findings.verdict(QUEUE, sum(map(len, groups.values())), len(groups), cause, notes)


_NEVER = 1 << 62
_Inside = tuple[int, int, Any]  # the return of the enqueue, the earliest removal, the element


def _check_fifo_order(calls: Sequence[Call], findings: Findings) -> None:
    """Report elements that overtook earlier ones, and dequeues that wrongly found the queue empty."""
    takes = [call for call in calls if call.f in ("dequeue", "drain")]
    out = {element: call for call in takes if call.status == "ok" for element in _taken(call)}
    puts = [
        (hashable(call.argument), call) for call in calls if call.f == "enqueue" and call.status != "fail"
    ]
    times = Counter(element for element, _ in puts)
    puts = [(element, call) for element, call in puts if times[element] == 1]
    entered = [(call.ret, element) for element, call in puts if call.ret is not None]
    gone = _earliest_removals(takes, sum(element not in out for _, element in entered))
    # Elements that were never seen again get the indeterminate dequeues, in order.
    inside: list[_Inside] = [
        (ret, out[element].call if element in out else next(gone), element)
        for ret, element in sorted(entered, key=lambda item: item[0])
    ]
    lasting = _LatestLeaver(inside)
    for element, call in puts:  # in order of call
        taken = out.get(element)
        if taken is None or taken.ret is None:
            continue
        leaves, other = lasting.longest(call.call)
        if leaves > taken.ret:
            message = (
                f"element {some([other])} was enqueued before {some([element])}, but operation "
                f"{taken.span} dequeued {some([element])} first"
            )
            findings.add("order", taken.complete.index, message)
    _check_empty_dequeues(takes, inside, findings)


def _earliest_removals(takes: Sequence[Call], number: int) -> Iterator[int]:
    """Return the earliest times at which indeterminate operations could have removed 1 to `number` elements."""
    lost = [call for call in takes if call.status == "info"]
    drained = min((call.call for call in lost if call.f == "drain"), default=_NEVER)
    taken = sorted(call.call for call in lost if call.f == "dequeue")[:number]
    return (min(time, drained) for time in [*taken, *[_NEVER] * (number - len(taken))])


def _check_empty_dequeues(takes: Sequence[Call], inside: Sequence[_Inside], findings: Findings) -> None:
    """Report empty dequeues during which the queue always held some element."""
    stretches: list[tuple[int, int, list[Any]]] = []  # non-empty periods: start, end, elements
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
            message = (
                f"the dequeue {call.span} of process {call.process} found the queue empty, although "
                f"throughout that operation the queue held at least one of these elements: {what}"
            )
            findings.add("not-empty", call.complete.index, message)


class _LatestLeaver:
    """Finds the element that leaves last among those enqueued by a given time. Times must not decrease."""

    def __init__(self, inside: Sequence[_Inside]) -> None:
        self._inside = inside
        self._place = 0
        self._last: tuple[int, Any] = (0, None)

    def longest(self, time: int) -> tuple[int, Any]:
        """Return that element's earliest removal, and the element."""
        while self._place < len(self._inside) and self._inside[self._place][0] < time:
            _, leaves, element = self._inside[self._place]
            if leaves > self._last[0]:
                self._last = (leaves, element)
            self._place += 1
        return self._last


def check_total_queue(history: History, *, redelivery: bool = False) -> Verdict:
    """Check that each enqueued element was dequeued exactly once; with `redelivery`, at least once.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    groups = _by_key(history)
    causes = [
        cause
        for key, calls in groups.items()
        if (cause := _check_total(key, calls, findings, redelivery=redelivery))
    ]
    cause = causes[0] if causes else "" if groups else "nothing was enqueued: there is nothing to check"
    return findings.verdict(TOTAL_QUEUE, sum(map(len, groups.values())), len(groups), cause)


def _check_total(key: Any, calls: Sequence[Call], findings: Findings, *, redelivery: bool) -> str:
    """Check one queue. Return the cause of an unknown verdict, or ""."""
    drained = max((call.call for call in calls if _drains(call)), default=-1)
    left, unmatched, recovered = _match_dequeues(calls, drained)
    if redelivery:
        findings.count("redelivered", len(unmatched["duplicated"]))
        unmatched["duplicated"] = []
    last = max(
        (call.complete.index for call in calls if call.f != "enqueue" and call.status == "ok"), default=0
    )
    for name, what in (
        ("unexpected", "dequeued before being enqueued"),
        ("duplicated", "dequeued more often than enqueued"),
    ):
        findings.several(name, list(dict.fromkeys(unmatched[name])), key, last, what)
    findings.count("recovered", recovered)
    lost = [call for call in calls if call.f in ("dequeue", "drain") and call.status == "info"]
    perhaps = Counter(element for call in lost for element in _taken(call))
    nameless = sum(call.result is None for call in lost)
    missing = left[_INSIDE] - perhaps
    if not missing:
        late = left[_LATE] - (perhaps - left[_INSIDE])  # possibly lost, but no drain followed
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


#: Kinds of enqueues: acknowledged before the last drain, acknowledged after it, and indeterminate.
_INSIDE, _LATE, _OPEN = range(3)


def _match_dequeues(
    calls: Sequence[Call], drained: int
) -> tuple[list[Counter[Any]], dict[str, list[Any]], int]:
    """Match each dequeued element with an enqueue that had begun, preferring those that must be dequeued.

    An enqueue that can be matched now can also be matched later, so this greedy choice is optimal.

    Args:
        calls: of one queue.
        drained: when the queue was last drained.

    Returns:
        The unmatched enqueues of each kind; the unmatched elements, by anomaly; and the number of indeterminate
        enqueues that were matched.
    """
    events = [(call.call, call) for call in calls if call.f == "enqueue" and call.status != "fail"]
    events += [(call.ret or 0, call) for call in calls if call.f != "enqueue" and call.status == "ok"]
    left: list[Counter[Any]] = [Counter(), Counter(), Counter()]
    unmatched: dict[str, list[Any]] = {"unexpected": [], "duplicated": []}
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
                unmatched["duplicated" if element in begun else "unexpected"].append(element)
            else:
                left[kind][element] -= 1
                recovered += kind == _OPEN
    return left, unmatched, recovered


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
