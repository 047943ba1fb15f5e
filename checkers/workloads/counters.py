"""Checkers for counters and unique identifiers.

`counter`
    Each read must lie between the lowest and the highest value that the counter can have had during it. Both bounds
    start from the initial value, which is 0 unless the history gives one. The lower bound adds the increments that were
    acknowledged before the read began, and the decrements that had begun when it ended. The upper bound does the
    opposite. Failed additions never count; indeterminate ones may take effect at any time after their invocation.

`unique-ids`
    No two successful ``generate`` operations on a key return the same identifier.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate
from typing import Any

from splitbrain.checkers.history import History, HistoryError
from splitbrain.checkers.history.amounts import Amount, exact, is_amount, is_between
from splitbrain.checkers.history.calls import Call, calls_of, hashable, unknown_form
from splitbrain.checkers.history.values import show
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings, format_values, updates_behind

COUNTER = "counter"
UNIQUE_IDS = "unique-ids"


def check_counter(history: History) -> Verdict:
    """Check that every ok ``read`` lies within the bounds that the ``add`` and ``subtract`` operations allow.

    Raises:
        HistoryError: the history is malformed, or an amount is not a number.
    """
    findings = Findings()
    calls_by_key: dict[Any, list[Call]] = {}
    for call in calls_of(history):
        calls_by_key.setdefault(hashable(call.key), []).append(call)
    reads = 0
    for calls in calls_by_key.values():
        adds = [
            (call, amount_of(call, history))
            for call in calls
            if call.f in ("add", "subtract") and call.status != "fail"
        ]
        bounds = _Bounds(adds, exact(history.initial or 0))
        for call in calls:
            if call.f != "read" or call.status != "ok":
                continue
            reads += 1
            low, high = bounds.during(call)
            value = count_read(call)
            if not is_between(value, low, high):
                on_counter = f" on counter {call.key}" if call.key is not None else ""
                findings.add(
                    "out-of-bounds",
                    call.complete.index,
                    f"the read {call.span} of process {call.process}{on_counter} returned "
                    f"{format_values([value])}, but "
                    f"the value must have been {low if low == high else f'between {low} and {high}'}",
                    proof=updates_behind(call, calls),
                )
    cause = "" if calls_by_key else "the history has no counter operations: there is nothing to check"
    notes = (
        () if reads or not calls_by_key else ("no read succeeded, so no value of the counter was checked",)
    )
    return findings.verdict(COUNTER, sum(map(len, calls_by_key.values())), len(calls_by_key), cause, notes)


def amount_of(call: Call, history: History) -> Amount:
    """Return the signed amount of an ``add`` or ``subtract``.

    Raises:
        HistoryError: its argument is not a number.
    """
    if not is_amount(call.argument):
        what = show(hashable(call.argument), 40)
        raise HistoryError(
            f"{history.where(call.invoke.index)}: {call.f} of {what}: give the number in its invocation"
        )
    return exact(call.argument if call.f == "add" else -call.argument)


def count_read(call: Call) -> Any:
    """Return the number that a read of a counter saw; null stands for 0.

    Raises:
        UnknownFormError: the result is not a number.
    """
    if call.result is not None and not is_amount(call.result):
        raise unknown_form(call, "a number")
    return hashable(call.result or 0)


class _Bounds:
    """The bounds of a counter over time, from the sums of the additions that had begun or were acknowledged."""

    def __init__(self, adds: Sequence[tuple[Call, Amount]], initial: Amount) -> None:
        self._initial = initial
        # Both are indexed by sign: 1 for the increments, -1 for the decrements.
        self._begun = {
            sign: _PrefixSums([(call.call, n) for call, n in adds if n * sign > 0]) for sign in (1, -1)
        }
        self._acknowledged = {
            sign: _PrefixSums([(call.ret, n) for call, n in adds if n * sign > 0 and call.ret is not None])
            for sign in (1, -1)
        }

    def during(self, read: Call) -> tuple[Amount, Amount]:
        """Return the lowest and the highest value that the read may return."""
        # `read.call` and `read.ret` are the positions of its invocation and completion in the order of events.
        end = read.ret if read.ret is not None else read.call
        low = self._initial + self._acknowledged[1].before(read.call) + self._begun[-1].before(end)
        high = self._initial + self._begun[1].before(end) + self._acknowledged[-1].before(read.call)
        return low, high


class _PrefixSums:
    """Prefix sums of amounts over time."""

    def __init__(self, items: Sequence[tuple[int, Amount]]) -> None:
        ordered = sorted(items)
        self._times = [time for time, _ in ordered]
        self._sums = [0, *accumulate(number for _, number in ordered)]

    def before(self, time: int) -> Amount:
        return self._sums[bisect_left(self._times, time)]


def check_unique_ids(history: History) -> Verdict:
    """Check that the ok ``generate`` operations of each key return distinct identifiers.

    Raises:
        HistoryError: the history is malformed.
    """
    calls = [call for call in calls_of(history) if call.f == "generate"]
    findings = Findings()
    first_call_by_id: dict[Any, Call] = {}
    id_count = 0
    for call in sorted((call for call in calls if call.status == "ok"), key=lambda call: call.ret or 0):
        id_count += 1
        key_and_id = (hashable(call.key), hashable(call.result))
        first = first_call_by_id.setdefault(key_and_id, call)
        if first is not call:
            findings.add(
                "duplicate-id",
                call.complete.index,
                f"the ID {format_values([hashable(call.result)])} was returned both to operation {first.span} "
                f"of process {first.process} and to operation {call.span} of process {call.process}",
                proof=[first],
            )
    cause = "" if id_count else "no operation returned an ID: there is nothing to check"
    return findings.verdict(UNIQUE_IDS, len(calls), keys=1, cause=cause)
