"""Leases: is what a lease keeps there for as long as it was promised, and gone once the lease was given back?

Operations, of a key that one process at a time holds
    ``hold``   makes a lease of `ttl_ms` and puts the key with it
    ``renew``  keeps the lease alive for another `ttl_ms`
    ``drop``   gives the lease back: the key goes with it
    ``look``   reads the key: null where it is absent, else the lease's name

Theory of operation
    A lease that was made, or renewed, by an operation which began at t is promised until t + ttl: the store cannot
    have counted from an earlier time. A ``look`` within that time that finds nothing shows a lease that ended too
    early (expired-early), unless somebody tried to hold or drop the key meanwhile. Nor is a hold judged after which
    another one may have put the key with its own lease: one that went on when it began, or one of unknown outcome,
    which may do so as long as its lease lives, for which twice its time is allowed. A ``look`` that began after a drop
    had succeeded must not find that lease (alive-after-drop). How long a lease lives beyond its time is not judged:
    that clocks may stand still is what makes leases safe.

Rules of this module
    1. Times are those of the history, from the harness' one clock. A history without times is ``unknown``.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate
from typing import Any

from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings, some

NAME = "lease"
_LATE = 2
_NEVER_NS = 1 << 62


def check_lease(history: History, *, ttl_ms: int = 2000) -> Verdict:
    """Whether leases are kept; see the module.

    Raises:
        HistoryError: the history is malformed.
    """
    calls = calls_of(history)
    findings = Findings()
    groups: dict[Any, list[Call]] = {}
    for call in calls:
        groups.setdefault(hashable(call.key), []).append(call)
    judged = (
        sum(_judge(group, findings, ttl_ms * 1_000_000) for group in groups.values()) if history.timed else 0
    )
    why = (
        "no read happened during a lease"
        if history.timed
        else "the history has no time_ns (for other times, give --order time)"
    )
    return findings.verdict(
        NAME, len(calls), len(groups), "" if judged else f"{why}: there is nothing to check"
    )


def _judge(calls: Sequence[Call], findings: Findings, ttl_ns: int) -> int:
    """Judge one key; how many looks fell into the time of a lease."""
    judged = 0
    holds, renewals, drops = _Holds(calls, ttl_ns), _by_lease(calls, "renew"), _by_lease(calls, "drop")
    for look in calls:
        if look.f != "look" or look.ret is None or look.status != "ok":
            continue
        hold = holds.in_force(look)
        if hold is not None:
            renewed = renewals.get(hashable(hold.result))
            until_ns = (renewed.since_ns(hold, look) if renewed else hold.invoke.time_ns) + ttl_ns
            if look.complete.time_ns < until_ns:
                judged += 1
                if look.result is None:
                    _note_early(findings, hold, look, until_ns)
        dropped = drops.get(hashable(look.result)) if look.result is not None else None
        if dropped is not None and dropped.rets[0] <= look.call:
            what = some([hashable(look.result)])
            by = dropped.calls[0].span
            sentence = (
                f"the read {look.span} of process {look.process} still found the value {what} after "
                f"operation {by} had released its lease"
            )
            findings.add("alive-after-drop", look.complete.index, sentence)
    return judged


class _Holds:
    """The holds and drops of a key, and of which holds it is certain that they were in force after they had ended."""

    def __init__(self, calls: Sequence[Call], ttl_ns: int) -> None:
        self._calls = [call for call in calls if call.f in ("hold", "drop") and call.status != "fail"]
        self._begun = [call.call for call in self._calls]
        self._certain: list[bool] = []
        done, late_ns = -1, -_NEVER_NS  # until when earlier holds may still have put the key with their lease
        for call in self._calls:
            alone = call.call > done and call.invoke.time_ns > late_ns
            self._certain.append(call.f == "hold" and call.ret is not None and alone)
            if call.f == "hold" and call.ret is not None:
                done = max(done, call.ret)
            elif call.f == "hold":
                over = call.complete is not call.invoke
                late_ns = max(late_ns, call.complete.time_ns + _LATE * ttl_ns if over else _NEVER_NS)

    def in_force(self, look: Call) -> Call | None:
        """The hold that is in force for certain while the look goes on: no other hold or drop came after it."""
        place = bisect_left(self._begun, look.ret or look.call) - 1
        if place < 0 or not self._certain[place]:
            return None
        hold = self._calls[place]
        return hold if hold.ret is not None and hold.ret < look.call else None


class _Ended:
    """Operations of one lease that succeeded, by when they ended."""

    def __init__(self, calls: Sequence[Call]) -> None:
        self.calls = sorted(calls, key=lambda call: call.ret or 0)
        self.rets = [call.ret or 0 for call in self.calls]
        self._last = list(accumulate(self.calls, _later))

    def since_ns(self, hold: Call, look: Call) -> int:
        """When the last of them began that came between the hold and the look; when the hold did if there is none."""
        place = bisect_right(self.rets, look.call - 1) - 1
        last = self._last[place] if place >= 0 else hold
        return last.invoke.time_ns if last.call > hold.call else hold.invoke.time_ns


def _later(one: Call, other: Call) -> Call:
    return one if one.call > other.call else other


def _by_lease(calls: Sequence[Call], f: str) -> dict[Any, _Ended]:
    found: dict[Any, list[Call]] = {}
    for call in calls:
        if call.f == f and call.status == "ok":
            found.setdefault(hashable(call.result), []).append(call)
    return {lease: _Ended(some_calls) for lease, some_calls in found.items()}


def _note_early(findings: Findings, hold: Call, look: Call, until_ns: int) -> None:
    left_ms = (until_ns - look.complete.time_ns) / 1e6
    where = some([hashable(look.key)])
    sentence = (
        f"the read {look.span} of process {look.process} found key {where} gone, {left_ms:.0f} ms "
        f"before the lease from operation {hold.span} was due to expire"
    )
    findings.add("expired-early", look.complete.index, sentence)
