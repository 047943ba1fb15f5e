"""When the rows of a log of statements were created and deleted, by real time alone.

    transaction, in order   before it, the row x
    update x=1              may be older than the log, or absent
    insert x=2              may be older than the log, or absent
    update x=3              surely exists
    delete x                surely exists
    update x=4              may be absent

A *creator* is a write that leaves its row in place, whether or not it found one: any but an ``update``. A *position* is
the number of an event in the log. Each question costs at most a bisection.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, groupby
from math import inf
from typing import Any, NamedTuple

from splitbrain.checkers.history import DELETE_RANGE, HistoryError, OpType
from splitbrain.checkers.history.calls import Call, hashable
from splitbrain.checkers.history.initial_rows import InitialRows
from splitbrain.checkers.history.key_order import position
from splitbrain.checkers.history.scans import parse_scan
from splitbrain.checkers.history.synonyms import STATEMENTS

INSERT, UPDATE = "insert", "update"


class Statement(NamedTuple):
    """A statement in its transaction.

    Attributes:
        verb: its name in the log, such as ``insert``. The call has the usual name, ``write``.
        changed: whether it changed a row; None if the log does not say.
        outcome: that of its transaction.
        start, end: the positions of the first and the last event of its transaction.
        invoked, answered: the positions of its own two events.
    """

    call: Call
    verb: str
    changed: bool | None
    outcome: OpType
    start: int
    end: int
    invoked: int
    answered: int

    @property
    def key(self) -> Hashable:
        """Its key, in a hashable form."""
        return hashable(self.call.key)

    @property
    def deadline(self) -> float:
        """The last position at which it can take effect. With an unknown outcome, there is none."""
        return inf if self.outcome == "info" else self.end


class DuplicateInsert(NamedTuple):
    """A committed insert for which no delete is left since `previous`, the creator before it or None.

    Attributes:
        is_proven: whether real time rules out every other order of the statements.
    """

    previous: Statement | None
    insert: Statement
    is_proven: bool


class _Intervals:
    """Closed intervals of positions."""

    def __init__(self, intervals: Iterable[tuple[int, float]]) -> None:
        ordered = sorted(intervals)
        self._starts = [start for start, _end in ordered]
        self._latest_ends = list(accumulate((end for _start, end in ordered), max))

    def overlap(self, start: int, end: int) -> bool:
        """Whether any of them overlaps this one."""
        started = bisect_right(self._starts, end)
        return started > 0 and self._latest_ends[started - 1] >= start


class RowChanges:
    """The writes and deletes of one log that may have had an effect.

    Args:
        statements: in the order of each transaction, one transaction after another.
        initial: the value of ``--initial``.

    Attributes:
        writes: the writes of each key.
        has_ordered_keys: whether the keys are all integers or all texts, as ranges need.
    """

    def __init__(self, statements: Sequence[Statement], initial: Any) -> None:
        self._initial = initial
        self._initial_rows = InitialRows()
        if isinstance(initial, Mapping):
            self._initial_rows = InitialRows((str(key), value) for key, value in initial.items())
        key_types = {type(statement.call.key) for statement in statements} - {type(None)}
        self._has_integers = key_types == {int}
        self.has_ordered_keys = key_types in ({int}, {str})

        self.writes: dict[Hashable, list[Statement]] = defaultdict(list)
        self._deletes: dict[Hashable, list[Statement]] = defaultdict(list)
        self._range_deletes: list[Statement] = []
        self._keys_with_nulls: set[Hashable] = set()
        # The latest earlier creator of a statement's row in its own transaction, by the position of the statement.
        self._own_creators: dict[int, Statement] = {}
        # The positions of the deletes whose row is created again by their own transaction.
        self._undone_deletes: set[int] = set()
        for _start, transaction in groupby(statements, key=lambda statement: statement.start):
            self._add_transaction(transaction)

        # The committed creators of each key, in the order of their ends.
        self._creators: dict[Hashable, list[Statement]] = {}
        for key, writes in self.writes.items():
            creators = [write for write in writes if write.outcome == "ok" and write.verb != UPDATE]
            self._creators[key] = sorted(creators, key=lambda write: write.end)
        self._delete_times = {key: self._times_of(deletes) for key, deletes in self._deletes.items()}
        self._write_times = {
            key: _Intervals((write.invoked, write.deadline) for write in writes)
            for key, writes in self.writes.items()
        }
        # The committed deletes of each key, in the order of their ends.
        self._committed_deletes: dict[Hashable, list[Statement]] = {}
        for key, deletes in self._deletes.items():
            committed = [delete for delete in deletes if delete.outcome == "ok"]
            self._committed_deletes[key] = sorted(committed, key=lambda delete: delete.end)
        self._range_delete_times = self._times_of(self._range_deletes)
        self._deletes_of_reinserted = self._find_deletes_of_reinserted()

    def _add_transaction(self, statements: Iterable[Statement]) -> None:
        creators: dict[Hashable, Statement] = {}
        deletes: dict[Hashable, list[int]] = defaultdict(list)  # their positions, since the latest creator
        for statement in statements:
            call, key = statement.call, statement.key
            if key in creators:
                self._own_creators[statement.invoked] = creators[key]
            if statement.outcome == "fail" or call.status == "fail" or statement.changed is False:
                continue

            kind = STATEMENTS.get(call.f)
            if kind == DELETE_RANGE:
                self._range_deletes.append(statement)
            elif kind == "delete":
                self._deletes[key].append(statement)
                deletes[key].append(statement.invoked)
            elif kind in ("w", "cas"):
                self.writes[key].append(statement)
                if call.argument is None:
                    self._keys_with_nulls.add(key)
                if statement.verb != UPDATE:
                    creators[key] = statement
                    self._undone_deletes.update(deletes.pop(key, ()))

    def _times_of(self, deletes: Iterable[Statement]) -> _Intervals:
        """Return when each of these deletes may have taken effect."""
        intervals: list[tuple[int, float]] = []
        for delete in deletes:
            if delete.invoked in self._undone_deletes:  # its commit does not publish it
                intervals.append((delete.invoked, delete.answered))
            else:
                intervals.append((delete.invoked, delete.deadline))
        return _Intervals(intervals)

    def has_initial_row(self, key: Any) -> bool:
        """Whether ``--initial`` gives the key a value other than null."""
        if isinstance(self._initial, Mapping):
            return self._initial_rows.of(key) is not None
        return self._initial is not None

    def may_hold_null(self, statement: Statement) -> bool:
        """Whether the statement's row may exist with the value null, which the checkers take for an absent row."""
        is_listed = str(statement.call.key) in self._initial_rows
        starts_as_null = is_listed and not self.has_initial_row(statement.call.key)
        return starts_as_null or statement.key in self._keys_with_nulls

    def creator_before(self, statement: Statement) -> Statement | None:
        """Return the latest creator of the statement's row that surely precedes it: its own, or a committed one."""
        if statement.invoked in self._own_creators:
            return self._own_creators[statement.invoked]
        creators = self._creators.get(statement.key, [])
        ended = bisect_left(creators, statement.start, key=lambda creator: creator.end)
        return creators[ended - 1] if ended else None

    def may_be_older_than_log(self, statement: Statement) -> bool:
        """Whether the statement may have met a row that neither ``--initial`` nor the log gives."""
        return self._initial is None and self.creator_before(statement) is None

    def may_be_deleted(self, key: Hashable, start: int, end: int) -> bool:
        """Whether a delete of the key, or of any range, may take effect between two positions."""
        if key in self._delete_times and self._delete_times[key].overlap(start, end):
            return True
        return self._range_delete_times.overlap(start, end)

    def surely_exists(self, statement: Statement) -> bool:
        """Whether the statement's row was created before it, and no delete can lie between the two."""
        creator = self.creator_before(statement)
        if creator is not None:
            return not self.may_be_deleted(statement.key, creator.invoked, statement.answered)
        if self.has_initial_row(statement.call.key):
            return not self.may_be_deleted(statement.key, 0, statement.answered)
        return False

    def is_surely_absent(self, statement: Statement) -> bool:
        """Whether no write can have made the statement's row since its last delete, or since the log began."""
        deletes = self._committed_deletes.get(statement.key, [])
        ended = bisect_left(deletes, statement.start, key=lambda delete: delete.end)
        if not ended and self.has_initial_row(statement.call.key):
            return False
        since = deletes[ended - 1].start if ended else 0
        writes = self._write_times.get(statement.key)
        return writes is None or not writes.overlap(since, statement.answered)

    def _find_deletes_of_reinserted(self) -> dict[Hashable, list[Statement]]:
        """Return the deletes, also of ranges, of each key that has a committed insert and another origin of its row."""
        deletes: dict[Hashable, list[Statement]] = {}
        for key, creators in self._creators.items():
            if all(creator.verb != INSERT for creator in creators):
                continue
            if len(creators) > 1 or self.has_initial_row(creators[0].call.key):
                deletes[key] = list(self._deletes.get(key, ()))
        if not deletes or not self.has_ordered_keys:  # with other keys, the checkers reject a range
            return deletes

        keys: list[Any] = list(deletes)
        keys.sort(key=position)
        for delete in self._range_deletes:
            try:
                scan = parse_scan(delete.call.invoke, delete.call.complete, has_integers=self._has_integers)
            except HistoryError:  # the checkers reject it, and name its line
                continue
            for key in scan.among(keys):
                deletes[key].append(delete)
        return deletes

    def surplus_inserts(self) -> list[Statement]:
        """Return the committed inserts of the first key that has too few deletes for them, in any order."""
        for key, deletes in self._deletes_of_reinserted.items():
            inserts = [creator for creator in self._creators[key] if creator.verb == INSERT]
            # Each delete makes room for one insert, and so does a start without the row.
            room = len(deletes)
            if not self.has_initial_row(inserts[0].call.key):
                room += 1
            if len(inserts) > room:
                return inserts
        return []

    def duplicate_inserts(self) -> Iterator[DuplicateInsert]:
        """Yield the first insert of each key that meets a row, if transactions commit in the order of their ends."""
        for key, deletes in self._deletes_of_reinserted.items():
            creators = self._creators[key]
            unused_deletes = sorted(deletes, key=lambda delete: delete.deadline)
            previous = None
            exists = self.has_initial_row(creators[0].call.key)
            for creator in creators:
                since = 0 if previous is None else previous.start
                if creator.verb == INSERT and exists and not _take_delete(unused_deletes, since, creator.end):
                    # Two inserts conflict in either order. But an upsert that overlaps an insert may follow it.
                    may_follow = (
                        previous is not None and previous.verb != INSERT and previous.end > creator.start
                    )
                    times = _Intervals((delete.start, delete.deadline) for delete in deletes)
                    may_be_separated = times.overlap(min(since, creator.start), creator.end)
                    yield DuplicateInsert(previous, creator, not may_follow and not may_be_separated)
                    break
                previous = creator
                exists = True


def _take_delete(deletes: list[Statement], start: float, end: int) -> bool:
    """Remove the first of the deletes that may lie between two positions, and return whether there was one."""
    first = bisect_left(deletes, start, key=lambda delete: delete.deadline)  # they are in that order
    for number in range(first, len(deletes)):
        if deletes[number].start <= end:
            del deletes[number]
            return True
    return False
