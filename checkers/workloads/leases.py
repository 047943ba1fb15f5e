"""Check that a leased key exists until its lease expires, and is gone once the lease is revoked.

Each key is held by one process at a time, with these operations:

    hold    grants a lease of `ttl_ms`, and writes the key with it
    renew   extends the lease by another `ttl_ms`
    drop    revokes the lease, which deletes the key
    look    reads the key, and returns the lease's name, or null if the key is absent

A lease that was granted or renewed by an operation that began at t lasts at least until t + ttl, because the store
cannot have started counting earlier. A ``look`` that finds nothing within that time is a violation (expired-early),
unless a client tried to hold or drop the key meanwhile. A ``look`` that began after a successful drop must not find
that lease (alive-after-drop). Late expiry is allowed, since a safe store may stop a lease's clock.

A hold is not checked if an earlier hold may have taken effect after it, and so replaced its lease. That is the case if
the earlier one was concurrent, or was indeterminate and timed out less than twice the ttl before.

All times come from the history, and so from the harness's single clock. A history without times is ``unknown``.
`Call.call` and `Call.ret` are not timestamps, but the positions of an invocation and its completion among all events.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate, chain
from typing import Any

from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings, format_values

NAME = "lease"
_LATE_TTLS = 2  # an indeterminate hold may take effect up to this many TTLs after its timeout
_NEVER_NS = 1 << 62


def check_lease(history: History, *, ttl_ms: int = 2000) -> Verdict:
    """Check that no lease expires early or survives its revocation.

    Raises:
        HistoryError: the history is malformed.
    """
    calls = calls_of(history)
    findings = Findings()
    groups: dict[Any, list[Call]] = {}
    for call in calls:
        groups.setdefault(hashable(call.key), []).append(call)
    checked = (
        sum(_check_key(group, findings, ttl_ms * 1_000_000) for group in groups.values())
        if history.timed
        else 0
    )
    why = (
        "no read happened during a lease"
        if history.timed
        else "the history has no time_ns (for other times, give --order time)"
    )
    return findings.verdict(
        NAME, len(calls), len(groups), "" if checked else f"{why}: there is nothing to check"
    )


def _check_key(calls: Sequence[Call], findings: Findings, ttl_ns: int) -> int:
    """Check one key, and return the number of reads that fell within a lease."""
    checked = 0
    holds, renewals, drops = _Holds(calls, ttl_ns), _by_lease(calls, "renew"), _by_lease(calls, "drop")
    for read in calls:
        if read.f != "look" or read.ret is None or read.status != "ok":
            continue
        hold = holds.active_during(read)
        if hold is not None:
            lease_renewals = renewals.get(hashable(hold.result))
            renewal = lease_renewals.latest_between(hold, read) if lease_renewals else hold
            until_ns = renewal.invoke.time_ns + ttl_ns
            if read.complete.time_ns < until_ns:
                checked += 1
                if read.result is None:
                    _report_early_expiry(findings, hold, renewal, read, until_ns)
        lease_drops = drops.get(hashable(read.result)) if read.result is not None else None
        # Its first drop returned before the read began.
        if lease_drops is not None and lease_drops.rets[0] <= read.call:
            lease = format_values([hashable(read.result)])
            drop_span = lease_drops.calls[0].span
            message = (
                f"the read {read.span} of process {read.process} still found the value {lease} after "
                f"operation {drop_span} had released its lease"
            )
            grants = (call for call in calls if call.f == "hold" and call.result == read.result)
            findings.add(
                "alive-after-drop", read.complete.index, message, proof=chain(grants, lease_drops.calls[:1])
            )
    return checked


class _Holds:
    """The holds and drops of a key, and which holds certainly owned the key when they returned."""

    def __init__(self, calls: Sequence[Call], ttl_ns: int) -> None:
        self._calls = [call for call in calls if call.f in ("hold", "drop") and call.status != "fail"]
        self._begun = [call.call for call in self._calls]
        # For each of `_calls`, whether it is a hold that certainly owned the key.
        self._certain: list[bool] = []
        # Until when an earlier hold may take effect: a position in real-time order (like `Call.ret`) for completed
        # holds, and a timestamp for indeterminate ones.
        last_hold_ret, indeterminate_until_ns = -1, -_NEVER_NS
        for call in self._calls:
            is_uncontested = call.call > last_hold_ret and call.invoke.time_ns > indeterminate_until_ns
            self._certain.append(call.f == "hold" and call.ret is not None and is_uncontested)
            if call.f == "hold" and call.ret is not None:
                last_hold_ret = max(last_hold_ret, call.ret)
            elif call.f == "hold":
                # A hold that never completed (`complete` is then its invocation) may take effect at any time.
                has_completion = call.complete is not call.invoke
                indeterminate_until_ns = max(
                    indeterminate_until_ns,
                    call.complete.time_ns + _LATE_TTLS * ttl_ns if has_completion else _NEVER_NS,
                )

    def active_during(self, read: Call) -> Call | None:
        """Return the hold that is certainly active throughout a read, or None."""
        # Take the last hold or drop that began before the read ended. It must be a hold that ended before the read.
        index = bisect_left(self._begun, read.ret or read.call) - 1
        if index < 0 or not self._certain[index]:
            return None
        hold = self._calls[index]
        return hold if hold.ret is not None and hold.ret < read.call else None


class _LeaseEvents:
    """The successful renewals or drops of one lease, sorted by return."""

    def __init__(self, calls: Sequence[Call]) -> None:
        self.calls = sorted(calls, key=lambda call: call.ret or 0)
        self.rets = [call.ret or 0 for call in self.calls]
        # For each prefix of `calls`, the call in it that was invoked last.
        self._latest_invoked = list(accumulate(self.calls, _invoked_later))

    def latest_between(self, hold: Call, read: Call) -> Call:
        """Return the latest renewal between the hold and the read, or else the hold."""
        index = bisect_right(self.rets, read.call - 1) - 1
        last = self._latest_invoked[index] if index >= 0 else hold
        return _invoked_later(last, hold)


def _invoked_later(one: Call, other: Call) -> Call:
    return one if one.call > other.call else other


def _by_lease(calls: Sequence[Call], f: str) -> dict[Any, _LeaseEvents]:
    """Group the successful operations called `f` by the name of their lease, which they return."""
    by_lease: dict[Any, list[Call]] = {}
    for call in calls:
        if call.f == f and call.status == "ok":
            by_lease.setdefault(hashable(call.result), []).append(call)
    return {lease: _LeaseEvents(lease_calls) for lease, lease_calls in by_lease.items()}


def _report_early_expiry(findings: Findings, hold: Call, renewal: Call, read: Call, until_ns: int) -> None:
    left_ms = (until_ns - read.complete.time_ns) / 1e6
    key_text = format_values([hashable(read.key)])
    message = (
        f"the read {read.span} of process {read.process} found key {key_text} gone, {left_ms:.0f} ms "
        f"before the lease from operation {hold.span} was due to expire"
    )
    findings.add("expired-early", read.complete.index, message, proof=[hold, renewal])
