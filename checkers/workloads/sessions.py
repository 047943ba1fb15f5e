"""Session guarantees (Terry et al., "Session guarantees for weakly consistent replicated data", 1994).

A process is a session. Each key is a list that only grows: ``append`` adds a unique value at the end, and ``read``
returns the list. So a read shows which writes it has seen, and in which order.

    read-your-writes      a read contains the session's earlier appends to the key
    monotonic-reads       a read starts with the session's previous read of the key
    monotonic-writes      in every list, an append follows the session's earlier appends to the key
    writes-follow-reads   in every list, an append follows the elements that its session had read from the key

An element that was never appended, or whose append failed, violates every guarantee (unexpected).

Each guarantee is checked separately, and `guarantees` selects those that count. An indeterminate append follows the
earlier operations of its session, but need not precede the later ones.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from splitbrain.checkers.history import CheckerCallError, History
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings, elements_read, format_values, updates_of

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
    for call, read_list in sessions.reads:
        sessions.check_order(call, read_list)
    for name, read, message, values in sessions.violations:
        findings.add(
            name,
            read.complete.index,
            message,
            is_anomaly=name in wanted or name == UNEXPECTED,
            proof=_proof(name, read, values, calls),
        )
    cause = "" if reads else "no read succeeded: there is nothing to check"
    return findings.verdict(NAME, len(calls), len({hashable(call.key) for call in calls}), cause)


def _proof(name: str, read: Call, values: Sequence[Any], calls: Sequence[Call]) -> Iterator[Call]:
    """Yield the appends of the values and, if the guarantee rests on one, the session's read of the first value."""
    on_key = [call for call in calls if call.key == read.key]
    appends = [append for value in values for append in updates_of(value, on_key)]
    yield from appends
    if name in ("monotonic-reads", "writes-follow-reads"):
        later = appends[-1] if appends and name == "writes-follow-reads" else read
        for call in reversed(on_key):
            is_earlier_read = (call.process, call.f, call.status) == (
                later.process,
                "read",
                "ok",
            ) and call.call < later.call
            if is_earlier_read and values[0] in map(hashable, elements_read(call)):
                yield call
                return


@dataclass(slots=True, eq=False)
class _ReadList:
    """The result of a read. `is_prefix` says whether it is a prefix of the longest list that was read from its key."""

    values: list[Any] = field(default_factory=list)
    is_prefix: bool = False


_NOTHING_READ = _ReadList()


class _Sessions:
    """The appends and reads of each session, and the violations found so far."""

    def __init__(self) -> None:
        # The guarantee, the read that violates it, a message, and the missing or misplaced values.
        self.violations: list[tuple[str, Call, str, tuple[Any, ...]]] = []
        self.reads: list[tuple[Call, _ReadList]] = []
        self._appended: dict[_SessionKey, list[Any]] = {}  # the acknowledged appends
        self._latest_read: dict[_SessionKey, _ReadList] = {}  # the latest read
        # All elements read so far; usually the latest read itself.
        self._ever_read: dict[_SessionKey, _ReadList] = {}
        # (key, value) -> the session's previous append, and the elements that it had read.
        self._must_precede: dict[tuple[Any, Any], tuple[Any, _ReadList]] = {}

    def append(self, call: Call) -> None:
        """Record an append, and what must precede it in every list."""
        key, value = hashable(call.key), hashable(call.argument)
        own_appends = self._appended.setdefault((call.process, key), [])
        self._must_precede[key, value] = (
            own_appends[-1] if own_appends else None,
            self._ever_read.get((call.process, key), _NOTHING_READ),
        )
        if call.status == "ok":
            own_appends.append(value)

    def read(self, call: Call, values: list[Any]) -> None:
        """Record a read, and check read-your-writes and monotonic-reads."""
        key = hashable(call.key)
        read_list = _ReadList(values)
        self.reads.append((call, read_list))
        session = (call.process, key)
        present = set(values)
        missing = [value for value in self._appended.get(session, ()) if value not in present]
        if missing:
            self._note(
                "read-your-writes",
                call,
                f"lacks {format_values(missing)}, which the same process had appended",
                missing[0],
            )
        previous_read = self._latest_read.get(session, _ReadList())
        ever_read = self._ever_read.get(session, previous_read)
        if values[: len(previous_read.values)] != previous_read.values:
            vanished = [value for value in previous_read.values if value not in present]
            change = f"lacks {format_values(vanished)}, which" if vanished else "reorders values that"
            problem = (
                f"{change} the same process had read "
                f"(previous read: {_format_tail(previous_read.values)}; now: {_format_tail(values)})"
            )
            moved = (
                [*pair] for pair in zip(previous_read.values, values, strict=False) if pair[0] != pair[1]
            )
            self._note("monotonic-reads", call, problem, *(vanished[:1] or next(moved, values[-1:])))
        elif ever_read is previous_read:
            # All reads so far were monotonic, so this one has every element read.
            ever_read = read_list
        if ever_read is not read_list:  # keep the elements that earlier reads had and this one lacks
            ever_read = _ReadList([*values, *(value for value in ever_read.values if value not in present)])
        self._ever_read[session], self._latest_read[session] = ever_read, read_list

    def mark_prefixes(self) -> None:
        """Mark the reads that are a prefix of their key's longest list."""
        longest: dict[Any, list[Any]] = {}
        for call, read_list in self.reads:
            key = hashable(call.key)
            if len(read_list.values) > len(longest.get(key, ())):
                longest[key] = read_list.values
        for call, read_list in self.reads:
            read_list.is_prefix = (
                longest.get(hashable(call.key), [])[: len(read_list.values)] == read_list.values
            )

    def check_order(self, call: Call, read_list: _ReadList) -> None:
        """Check that each element of a list follows the elements that must precede it."""
        key = hashable(call.key)
        unexpected = [value for value in read_list.values if (key, value) not in self._must_precede]
        if unexpected:
            self._note(
                UNEXPECTED,
                call,
                f"contains {format_values(unexpected)}, which no client appended",
                unexpected[0],
            )
        positions: dict[Any, int] = {}
        for n, value in enumerate(read_list.values):
            positions.setdefault(value, n)
        # Below, `positions.get(x, n) >= n` means that x is absent, or does not come before the value at position n.
        # For each earlier read: those of its elements that are still to come, and the position of the next one.
        awaited: dict[_ReadList, tuple[list[Any], float]] = {}
        for value, n in positions.items():
            previous_append, read_before = self._must_precede.get((key, value), (None, _NOTHING_READ))
            if previous_append is not None and positions.get(previous_append, n) >= n:
                self._note_missing("monotonic-writes", call, value, [previous_append], "appended")
            if read_list.is_prefix and read_before.is_prefix and len(read_before.values) <= n:
                continue  # both are prefixes of the longest list, so the earlier read is a prefix of this one
            missing, next_position = awaited.get(read_before, (read_before.values, -1))
            if next_position < n:
                missing = [element for element in missing if positions.get(element, n) >= n]
                upcoming = (positions[element] for element in missing if element in positions)
                awaited[read_before] = missing, min(upcoming, default=math.inf)
            if missing:
                self._note_missing("writes-follow-reads", call, value, missing, "read")

    def _note_missing(self, name: str, call: Call, value: Any, missing: Sequence[Any], verb: str) -> None:
        later, earlier = format_values([value]), format_values(missing)
        cause = f"the process that appended {later} had {verb} {earlier} first"
        self._note(
            name,
            call,
            f"does not have {earlier} before {later}. That order is required, because {cause}",
            missing[0],
            value,
        )

    def _note(self, name: str, call: Call, flaw: str, *values: Any) -> None:
        message = f"the read {call.span} of key {format_values([hashable(call.key)])} by process {call.process} {flaw}"
        self.violations.append((name, call, message, values))


def _format_tail(values: Sequence[Any]) -> str:
    return f"[{'... ' if len(values) > 4 else ''}{format_values(values[-4:])}]"
