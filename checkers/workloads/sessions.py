"""Session guarantees (Terry et al., "Session guarantees for weakly consistent replicated data", 1994).

A process is a session. Each key is a list that only grows: ``append`` adds a unique value at the end, and ``read``
returns the list. So a read shows which writes it has seen, and in which order.

    read-your-writes      a read contains the session's earlier appends to the key
    monotonic-reads       a read starts with the session's previous read of the key
    monotonic-writes      in every list, an append follows the session's earlier appends to the key
    writes-follow-reads   in every list, an append follows the elements that its session had read from the key

An element that was never appended, or whose append failed, violates every guarantee (unexpected).

Each guarantee is checked separately, and `guarantees` selects those that count. An indeterminate operation ends its
session, whose earlier appends are still checked.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.checkers.history import CheckerCallError, History
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings, elements_read, some, updates_of

NAME = "session"
GUARANTEES = ("read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads")

UNEXPECTED = "unexpected"

_SessionKey = tuple[int, Any]  # process, key


def check_sessions(history: History, *, guarantees: str = "+".join(GUARANTEES)) -> Verdict:
    """Check that every session has the given guarantees, whose names are joined by ``+``.

    Raises:
        HistoryError: the history is malformed.
        CheckerCallError: there is no such guarantee.
    """
    wanted = guarantees.split("+")
    for name in wanted:
        if name not in GUARANTEES:
            raise CheckerCallError(
                f"unknown session guarantee {name!r}; the guarantees are {', '.join(GUARANTEES)}"
            )
    calls = calls_of(history)
    findings = Findings()
    sessions = _Sessions()
    reads = 0
    for call in calls:
        if call.f == "append" and call.status != "fail":
            sessions.append(call)
        elif call.f == "read" and call.status == "ok":
            reads += 1
            sessions.read(call, [hashable(value) for value in elements_read(call)])
    sessions.mark_prefixes()
    for call, seen in sessions.reads:
        sessions.check_order(call, seen)
    for name, read, message, value in sessions.violations:
        appends = updates_of(value, (call for call in calls if call.key == read.key))
        findings.add(
            name, read.complete.index, message, wrong=name in wanted or name == UNEXPECTED, proof=appends
        )
    cause = "" if reads else "no read succeeded: there is nothing to check"
    return findings.verdict(NAME, len(calls), len({hashable(call.key) for call in calls}), cause)


@dataclass(slots=True)
class _ReadList:
    """The result of a read; it `fits` if it is a prefix of the key's longest list."""

    values: list[Any] = field(default_factory=list)
    fits: bool = False


class _Sessions:
    """The state of all sessions. `violations` collects (guarantee, event index, message)."""

    def __init__(self) -> None:
        self.violations: list[tuple[str, Call, str, Any]] = []  # with the missing or misplaced value
        self.reads: list[tuple[Call, _ReadList]] = []
        self._appended: dict[_SessionKey, list[Any]] = {}
        self._last: dict[_SessionKey, _ReadList] = {}
        self._read: dict[_SessionKey, _ReadList] = {}  # all elements read so far; usually the last list
        # (key, value) -> the session's previous append, and the elements that it had read.
        self._before: dict[tuple[Any, Any], tuple[Any, _ReadList]] = {}

    def append(self, call: Call) -> None:
        """Record an append, and what must precede it in every list."""
        key, value = hashable(call.key), hashable(call.argument)
        own_appends = self._appended.setdefault((call.process, key), [])
        self._before[key, value] = (
            own_appends[-1] if own_appends else None,
            self._read.get((call.process, key), _ReadList()),
        )
        if call.status == "ok":
            own_appends.append(value)

    def read(self, call: Call, values: list[Any]) -> None:
        """Record a read, and check read-your-writes and monotonic-reads."""
        key = hashable(call.key)
        seen = _ReadList(values)
        self.reads.append((call, seen))
        session = (call.process, key)
        present = set(values)
        missing = [value for value in self._appended.get(session, ()) if value not in present]
        if missing:
            self._note(
                "read-your-writes",
                call,
                f"lacks {some(missing)}, which the same process had appended",
                missing[0],
            )
        last = self._last.get(session, _ReadList())
        known = self._read.get(session, last)
        if values[: len(last.values)] != last.values:
            vanished = [value for value in last.values if value not in present]
            change = f"lacks {some(vanished)}, which" if vanished else "reorders values that"
            what = (
                f"{change} the same process had read "
                f"(previous read: {_format_tail(last.values)}; now: {_format_tail(values)})"
            )
            self._note("monotonic-reads", call, what, next(iter(vanished), None))
        elif known is last:
            known = seen
        if known is not seen:
            known = _ReadList([*values, *(value for value in known.values if value not in present)])
        self._read[session], self._last[session] = known, seen

    def mark_prefixes(self) -> None:
        """Mark the reads that are a prefix of their key's longest list."""
        longest: dict[Any, list[Any]] = {}
        for call, seen in self.reads:
            key = hashable(call.key)
            if len(seen.values) > len(longest.get(key, ())):
                longest[key] = seen.values
        for call, seen in self.reads:
            seen.fits = longest.get(hashable(call.key), [])[: len(seen.values)] == seen.values

    def check_order(self, call: Call, seen: _ReadList) -> None:
        """Check that each element of a list follows the elements that must precede it."""
        key = hashable(call.key)
        unexpected = [value for value in seen.values if (key, value) not in self._before]
        if unexpected:
            self._note(UNEXPECTED, call, f"contains {some(unexpected)}, which no client appended", None)
        positions: dict[Any, int] = {}
        for n, value in enumerate(seen.values):
            positions.setdefault(value, n)
        for value, n in positions.items():
            previous_append, before = self._before.get((key, value), (None, _ReadList()))
            if previous_append is not None and positions.get(previous_append, n) >= n:
                self._note_missing("monotonic-writes", call, value, [previous_append], "appended")
            if seen.fits and before.fits and len(before.values) <= n:
                continue  # both are prefixes of the longest list, so `before` is a prefix of `seen`
            missing = [element for element in before.values if positions.get(element, n) >= n]
            if missing:
                self._note_missing("writes-follow-reads", call, value, missing, "read")

    def _note_missing(self, name: str, call: Call, value: Any, missing: Sequence[Any], verb: str) -> None:
        later, earlier = some([value]), some(missing)
        cause = f"the process that appended {later} had {verb} {earlier} first"
        self._note(
            name,
            call,
            f"does not have {earlier} before {later}. That order is required, because {cause}",
            missing[0],
        )

    def _note(self, name: str, call: Call, what: str, value: Any) -> None:
        message = f"the read {call.span} of key {some([hashable(call.key)])} by process {call.process} {what}"
        self.violations.append((name, call, message, value))


def _format_tail(values: Sequence[Any]) -> str:
    return f"[{'... ' if len(values) > 4 else ''}{some(values[-4:])}]"
