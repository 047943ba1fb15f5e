"""Session guarantees (Terry et al., "Session guarantees for weakly consistent replicated data", 1994).

Theory of operation
    A process is a session. Keys are lists that only grow: ``append`` puts a unique value at the end, ``read`` gives
    the list. So a read tells which writes it has seen, and in which order they were done.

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
from splitbrain.checkers.workloads.findings import Findings, elements_read, some

NAME = "session"
GUARANTEES = ("read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads")

UNEXPECTED = "unexpected"

_Place = tuple[int, Any]  # process, key


def check_sessions(history: History, *, guarantees: str = "+".join(GUARANTEES)) -> Verdict:
    """Whether every session has the guarantees, whose names are joined by ``+``.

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
    session = _Sessions()
    reads = 0
    for call in calls:
        if call.f == "append" and call.status != "fail":
            session.append(call)
        elif call.f == "read" and call.status == "ok":
            reads += 1
            session.read(call, [hashable(value) for value in elements_read(call)])
    session.fit()
    for call, seen in session.reads:
        session.order(call, seen)
    for name, at, message in session.found:
        findings.add(name, at, message, wrong=name in wanted or name == UNEXPECTED)
    cause = "" if reads else "no read succeeded: there is nothing to check"
    return findings.verdict(NAME, len(calls), len({hashable(call.key) for call in calls}), cause)


@dataclass(slots=True)
class _List:
    """The result of a read; it `fits` if it is a prefix of the key's longest list."""

    values: list[Any] = field(default_factory=list)
    fits: bool = False


class _Sessions:
    def __init__(self) -> None:
        self.found: list[tuple[str, int, str]] = []
        self.reads: list[tuple[Call, _List]] = []
        self._mine: dict[_Place, list[Any]] = {}
        self._last: dict[_Place, _List] = {}
        self._read: dict[_Place, _List] = {}  # all elements read so far; usually the last list
        # (key, value) -> the session's previous append, and the elements that it had read.
        self._before: dict[tuple[Any, Any], tuple[Any, _List]] = {}

    def append(self, call: Call) -> None:
        key, value = hashable(call.key), hashable(call.argument)
        mine = self._mine.setdefault((call.process, key), [])
        self._before[key, value] = (mine[-1] if mine else None, self._read.get((call.process, key), _List()))
        if call.status == "ok":
            mine.append(value)

    def read(self, call: Call, values: list[Any]) -> None:
        key = hashable(call.key)
        seen = _List(values)
        self.reads.append((call, seen))
        place = (call.process, key)
        there = set(values)
        missing = [value for value in self._mine.get(place, ()) if value not in there]
        if missing:
            self._note(
                "read-your-writes", call, f"lacks {some(missing)}, which the same process had appended"
            )
        last = self._last.get(place, _List())
        known = self._read.get(place, last)
        if values[: len(last.values)] != last.values:
            gone = [value for value in last.values if value not in there]
            change = f"lacks {some(gone)}, which" if gone else "reorders values that"
            what = f"{change} the same process had read (previous read: {_end(last.values)}; now: {_end(values)})"
            self._note("monotonic-reads", call, what)
        elif known is last:
            known = seen
        if known is not seen:
            known = _List([*values, *(value for value in known.values if value not in there)])
        self._read[place], self._last[place] = known, seen

    def fit(self) -> None:
        """Compare all lists of a key with its longest."""
        longest: dict[Any, list[Any]] = {}
        for call, seen in self.reads:
            key = hashable(call.key)
            if len(seen.values) > len(longest.get(key, ())):
                longest[key] = seen.values
        for call, seen in self.reads:
            seen.fits = longest.get(hashable(call.key), [])[: len(seen.values)] == seen.values

    def order(self, call: Call, seen: _List) -> None:
        """Check that each element of a list follows the elements that must precede it."""
        key = hashable(call.key)
        strange = [value for value in seen.values if (key, value) not in self._before]
        if strange:
            self._note(UNEXPECTED, call, f"contains {some(strange)}, which no client appended")
        place: dict[Any, int] = {}
        for n, value in enumerate(seen.values):
            place.setdefault(value, n)
        for value, n in place.items():
            own, before = self._before.get((key, value), (None, _List()))
            if own is not None and place.get(own, n) >= n:
                self._note_missing("monotonic-writes", call, value, [own], "appended")
            if seen.fits and before.fits and len(before.values) <= n:
                continue  # both are prefixes of the longest list, so `before` is a prefix of `seen`
            missing = [one for one in before.values if place.get(one, n) >= n]
            if missing:
                self._note_missing("writes-follow-reads", call, value, missing, "read")

    def _note_missing(self, name: str, call: Call, value: Any, missing: Sequence[Any], verb: str) -> None:
        later, earlier = some([value]), some(missing)
        cause = f"the process that appended {later} had {verb} {earlier} first"
        self._note(
            name, call, f"does not have {earlier} before {later}. That order is required, because {cause}"
        )

    def _note(self, name: str, call: Call, what: str) -> None:
        message = f"the read {call.span} of key {some([hashable(call.key)])} by process {call.process} {what}"
        self.found.append((name, call.complete.index, message))


def _end(values: Sequence[Any]) -> str:
    return f"[{'... ' if len(values) > 4 else ''}{some(values[-4:])}]"
