"""Checks registers with scans (`checkers.history.scans`) one key at a time. Atomic scans need `atomic_scans` too.

Rules
    1. A scan is one read of each key that it covers, present or not. Every algorithm checks one key's *projection*:
       its operations, and these reads.
    2. Such a read has the indexes and the process of its scan, so a counterexample cites the recorded events. If the
       scan lists only names, the read is a failed cas of null, which shows that the key has some value.
    3. A key with the value null counts as absent: a client that lists keys, and then reads each, may meet a delete.
    4. A listed key that the scan does not cover, or that no operation has named, is never absent. It is read with a
       value that no client wrote.
    5. A key that is first named after a scan has ended was rightly absent, so that read is left out.
    6. A key is *idle* while no operation on it, and no scan that lists it, is in flight. Of the scans that lie within
       one idle period, only the first needs to read it as absent: indeterminate updates can be moved to either end of
       the period, so that the key is absent throughout. Keys that live briefly thus cost nothing afterwards.
    7. A delete of a range is a delete of each key that it covers.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from dataclasses import replace
from functools import cache
from itertools import accumulate, chain
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import (
    DELETE_RANGE,
    SCAN,
    History,
    HistoryError,
    Op,
    check_answer,
    collector_paused,
    order_numbers,
    paired_places,
)
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.key_order import position
from splitbrain.checkers.history.scans import (
    ATOMIC,
    NON_ATOMIC,
    OUTSIDE_BOUNDS,
    PRESENT,
    REPEATED,
    Scan,
    has_integer_keys,
    parse_scan,
)
from splitbrain.checkers.history.ties import has_ties
from splitbrain.checkers.history.values import KEY_CHARS, show, thaw
from splitbrain.checkers.models import Model, Register
from splitbrain.checkers.models.revisions import RevisionKv, RevisionRegister
from splitbrain.checkers.verdict import Confirmation, Verdict

#: The anomaly of a history in which each key is linearizable, but the scans are not atomic.
TORN_SCAN = "torn scan"
#: After so many keys have failed, the others stay undecided.
FAILING_KEYS_MAX = 100
#: The value of rule 4, beside `OUTSIDE_BOUNDS`.
_UNKNOWN_KEY = "listed, although it was never used"
_TIES_NOTE = (
    "operations of one client share a timestamp; for scans, their order was checked only within each key"
)


def takes_scans(model: Model) -> bool:
    """Whether the model is one of registers that can be absent."""
    if isinstance(model, RevisionKv):
        return not model.start and not model.has_rewritten_scans
    return isinstance(model, RevisionRegister) or (isinstance(model, Register) and model.delete)


def has_scans(history: History, model: Model) -> bool:
    """Whether the history has scans or deletes of ranges, and the model takes them."""
    return (
        takes_scans(model)
        and not (fs := history.client_fs()).isdisjoint((SCAN, DELETE_RANGE))
        and "txn" not in fs
    )


def key_model(model: Model) -> Model:
    """Return the model of each key's projection."""
    return RevisionRegister(name=model.name) if isinstance(model, RevisionKv) else model


def declared_atomicity(history: History, model: Model) -> bool | None:
    """Return whether scans are atomic, as the history or else the model declares; None if neither does."""
    if not history.ignored.isdisjoint((ATOMIC, NON_ATOMIC)):
        return ATOMIC in history.ignored
    return model.atomic_scans if isinstance(model, Register) else None


class _Completed(NamedTuple):
    """A successful scan, with the positions of its two events."""

    start: int
    end: int
    scan: Scan


class ScanReads:
    """The reads that the scans of a history stand for. Rule 6 spares the keys for which `is_complete` holds.

    Rule 5 needs `has_real_time`.

    Attributes:
        scans: by the index of its invocation, each successful scan and the value that it read for each key.
        deleted_ranges: likewise, the range of each delete.

    Raises:
        HistoryError: the events cannot be paired, or a scan is malformed.
    """

    def __init__(
        self,
        history: History,
        is_complete: Callable[[Hashable], bool] = lambda _key: False,
        *,
        has_real_time: bool = True,
    ) -> None:
        self.history, self._lines = history, list(history.lines)
        self.scans: dict[int, tuple[Scan, dict[Any, Hashable]]] = {}
        self.deleted_ranges: dict[int, Scan] = {}
        #: For each key, the positions of its own operations, and the scans that read it.
        self._own: dict[Any, list[tuple[int, int | None]]] = defaultdict(list)
        self._readers: dict[Hashable, list[_Completed]] = defaultdict(list)
        self._completed: list[_Completed] = []
        with collector_paused():
            self._pair()
            if self._completed:
                self._read(is_complete, has_initial=history.initial is not None or not has_real_time)

    def _pair(self) -> None:
        lines, ranges = self._lines, []
        for start, end in paired_places(self.history):
            check_answer(self.history, lines[start], lines[end or start])
            if lines[start].f not in (SCAN, DELETE_RANGE):
                self._own[hashable(lines[start].key)].append((start, end))
            elif lines[start].f == DELETE_RANGE or (end is not None and lines[end].type == "ok"):
                ranges.append((start, end))
        if not ranges:
            return
        event = lines[ranges[0][0]]
        try:
            has_integers = has_integer_keys(self._own, (lines[start].value for start, _ in ranges))
            keys = sorted(self._own, key=position)
            for start, end in ranges:
                event = lines[end or start]
                scan = parse_scan(
                    lines[start], event, has_integers=has_integers, is_atomic=ATOMIC in self.history.ignored
                )
                self._expect_no_pattern(scan.prefix.decode(errors="replace"))
                if event.f == SCAN:
                    self._completed.append(_Completed(start, end or start, scan))
                else:
                    self.deleted_ranges[lines[start].index] = scan
                    for key in scan.among(keys):
                        self._own[key].append((start, end))
        except HistoryError as error:
            raise HistoryError(f"{self.history.where(event.index, event.type)}: {error}") from None

    def _expect_no_pattern(self, prefix: str) -> None:
        # In binary keys, these characters are bytes like any other.
        if prefix.endswith(("*", "%")) and not any(
            prefix[-1] in key or not key.isprintable() for key in self._own
        ):
            raise HistoryError(
                f"the scan has the pattern {show(prefix, KEY_CHARS)}; record a prefix without wildcards"
            )

    def expect_no_range_deletes(self) -> None:
        """Raise `HistoryError` for a check of all keys together, in which an operation updates only one."""
        if delete := next((op for op in self._lines if op.f == DELETE_RANGE), None):
            where = self.history.where(delete.index)
            raise HistoryError(
                f"{where}: this check takes no delete of a range; give --model kv, or an isolation level"
            )

    def _uses(self, order: Sequence[int]) -> Iterator[tuple[int, int, Any]]:
        """Yield the periods in which a key is not idle. An indeterminate operation's period is only its invocation."""
        for key, pairs in self._own.items():
            for start, end in pairs:
                is_open = end is None or self._lines[end].type == "info"
                yield order[start], order[start if end is None or is_open else end], key
        for start, end, scan in self._completed:
            yield from (
                (order[start], order[end], key) for key, value in scan.listed.items() if value is not None
            )

    def _read(self, is_complete: Callable[[Hashable], bool], *, has_initial: bool) -> None:
        """Find the reads of each scan, in the order of their returns."""
        order = order_numbers(self.history)
        uses = sorted(self._uses(order), reverse=True)
        # `idle_from` has the keys that scans may have to read, and `candidates` the same in order.
        idle_from = dict.fromkeys(self._own, -1) if has_initial else {}
        candidates, seen_absent = sorted(idle_from, key=position), set[Hashable]()
        earliest_calls = [*accumulate((order[one.start] for one in reversed(self._completed)), min)]
        for completed in self._completed:
            call, scan, earliest_call = order[completed.start], completed.scan, earliest_calls.pop()
            while uses and uses[-1][0] < order[completed.end]:
                _, until, key = uses.pop()
                if key not in idle_from:
                    insort(candidates, key, key=position)
                idle_from[key] = max(until, idle_from.get(key, until))
                seen_absent.discard(key)
            seen = {key: self._checked_value(scan, key, value) for key, value in scan.listed.items()}
            for key in [key for key in scan.among(candidates) if key not in seen]:
                if call < idle_from[key] or is_complete(key):
                    seen[key] = None
                elif key not in seen_absent:
                    seen[key] = None
                    seen_absent.add(key)
                elif idle_from[key] < earliest_call:  # no later scan began before the idle period
                    del idle_from[key], candidates[bisect_left(candidates, position(key), key=position)]
            self.scans[self._lines[completed.start].index] = scan, seen
            for key in seen:
                self._readers[key].append(completed)

    def _checked_value(self, scan: Scan, key: str, value: Hashable) -> Hashable:
        if not scan.covers(key):
            return OUTSIDE_BOUNDS
        is_unknown = value is None and key not in self._own and scan.keys is None
        return _UNKNOWN_KEY if is_unknown else value

    @property
    def keys(self) -> list[Hashable]:
        """The keys that have a projection."""
        return list(self._own | self._readers)

    def projection(self, key: Hashable) -> History:
        """Return the history of one key."""
        lines = self._lines
        events = {
            at: _of_key(lines[at], key) for pair in self._own.get(key, ()) for at in pair if at is not None
        }
        for start, end, _ in self._readers.get(key, ()):
            value = self.scans[lines[start].index][1][key]
            events[start], events[end] = _as_read(lines[start], lines[end], key, value)
        return self.history.with_lines([events[at] for at in sorted(events)])


def _of_key(op: Op, key: Hashable) -> Op:
    return (
        msgspec.structs.replace(op, f="delete", key=key, value=None, revision=None)
        if op.f == DELETE_RANGE
        else op
    )


def _as_read(invocation: Op, completion: Op, key: Hashable, value: Any) -> tuple[Op, Op]:
    change = msgspec.structs.replace
    if value is PRESENT:
        cas: dict[str, Any] = {"f": "cas", "key": key, "value": [None, None], "revision": None}
        return change(invocation, **cas), change(completion, **cas, type="fail", error="mismatch")
    return (
        change(invocation, f="read", key=key, value=None, revision=None),
        change(completion, f="read", key=key, value=thaw(value), revision=None),
    )


def projections(history: History, labels: Collection[str] | None = None) -> dict[Hashable, History]:
    """Return the complete history of each key, or of those with these labels, as in `Verdict.failing_keys`.

    Raises:
        HistoryError: the events cannot be paired, or a scan is malformed.
    """

    @cache
    def is_wanted(key: Hashable) -> bool:
        return labels is None or show(key, KEY_CHARS) in labels

    reads = ScanReads(history, is_wanted)
    return {key: reads.projection(key) for key in filter(is_wanted, reads.keys)}


def check_by_key(
    reads: ScanReads, check: Callable[..., Verdict], budget: Budget, *, explain: bool, is_atomic: bool
) -> Verdict:
    """Check each projection with `check(history, budget=..., explain=...)`. They share the started budget.

    Return the verdict of the worst key, with the counts of all keys.
    """
    history = reads.history
    verdicts: dict[Hashable, Verdict] = {}
    failing: list[Hashable] = []
    unknown: list[Hashable] = []
    unchecked: list[Hashable] = []
    configurations = 0
    for key in reads.keys:
        if len(failing) == FAILING_KEYS_MAX:
            unchecked.append(key)
            continue
        verdict = verdicts[key] = check(reads.projection(key), budget=budget, explain=explain)
        configurations += verdict.configurations
        budget = replace(budget, configurations=max(1, budget.configurations - verdict.configurations))
        if verdict.valid == "invalid":
            failing.append(key)
            explain = False  # one counterexample is enough
        elif verdict.valid == "unknown":
            unknown.append(key)

    # With ties, a client's own order can connect keys that are each linearizable (`checkers.history.ties`). So the
    # operations other than scans are checked together too. The search for atomic scans keeps that order itself.
    may_span_keys = False
    if not failing and not is_atomic:
        may_span_keys = has_ties(history) and DELETE_RANGE not in history.client_fs()
    if may_span_keys or not verdicts:
        without_scans = history.with_lines([op for op in history.lines if op.f not in (SCAN, DELETE_RANGE)])
        whole = check(without_scans, budget=budget, explain=explain)
        if not verdicts:  # no key has a projection
            return whole
        if whole.valid != "valid" and whole.code != "nothing-to-check":
            return whole

    # A disagreement of the checkers is a bug that puts the other verdicts in doubt, so it is the worst.
    disputed = [key for key in unknown if verdicts[key].has_disagreement]
    worst_key = next(chain(disputed, failing, unknown, verdicts))
    worst = in_terms_of_scans(verdicts[worst_key], history, worst_key)
    algorithms: set[str] = set()
    for verdict in verdicts.values():
        algorithms.update(verdict.algorithm.split("+"))
    algorithms.discard("none")
    notes = worst.notes
    if may_span_keys:
        notes = (*notes, _TIES_NOTE)
    return replace(
        worst,
        algorithm="+".join(sorted(algorithms)) or worst.algorithm,
        operations=len(history.operations),
        keys=len(verdicts) + len(unchecked),
        configurations=configurations,
        failing_keys=tuple(show(key, KEY_CHARS) for key in failing),
        unknown_keys=tuple(show(key, KEY_CHARS) for key in (*unknown, *unchecked)),
        notes=notes,
        confirmation=_summed(worst.confirmation, [*verdicts.values()]),
    )


def _summed(first: Confirmation | None, verdicts: Sequence[Verdict]) -> Confirmation | None:
    parts = [verdict.confirmation for verdict in verdicts if verdict.confirmation]
    if not parts:
        return None
    return replace(
        first or parts[0],
        keys=sum(part.keys for part in parts),
        confirmed_keys=sum(part.confirmed_keys for part in parts),
        reason=next((part.reason for part in parts if part.reason), ""),
    )


def in_terms_of_scans(verdict: Verdict, history: History, key: Hashable) -> Verdict:
    """Say which operations in the counterexample of a key's projection stand for scans."""
    events, lines = history.lines, []
    for start, end in sorted(paired_places(history)) if verdict.proof else ():
        index = events[start].index
        if events[start].f == DELETE_RANGE and index in verdict.proof:
            lines.append(f"the delete at index {index} is part of the delete of a range")
        if end is None or events[start].f != SCAN or index not in verdict.proof:
            continue
        scan = parse_scan(
            events[start], events[end], has_integers=isinstance(key, int), is_atomic=ATOMIC in history.ignored
        )
        is_repeated = scan.listed.get(key) is REPEATED
        if is_repeated or not scan.covers(key):  # that scan alone is the proof
            fault = " more than once" if is_repeated else f", which is outside its bounds: {scan.text}"
            reason = (
                f"the scan [{index}..{events[end].index}] of process {events[start].process} listed the key "
                f"{show(key, KEY_CHARS)}{fault}"
            )
            return replace(
                verdict, evidence=(reason,), reason=reason, figure=None, proof=(index,), failing_index=index
            )
        lines.append(
            f"the cas at index {index} stands for a scan of {scan.text}, which listed the key without its value"
            if scan.listed.get(key) is PRESENT
            else f"the read at index {index} is part of a scan of {scan.text}"
        )
    return replace(verdict, evidence=(*verdict.evidence, *lines))
