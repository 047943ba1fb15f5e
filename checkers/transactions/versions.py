"""The versions of a history: who had which, what is known of their order, and orders that fit the rest.

Theory of operation
    Of lists the longest read of a key shows the order of all versions before it; what was appended and that nobody read
    came after it. Of registers nothing is shown but that the initial value was there first. What is left open is
    the order of *free* versions (`checkers.compiled.passes`). `Versions.rank` is a guess: a place for each
    transaction, by which free versions stand. `checkers.transactions.violations` corrects it where it does not fit.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import combinations
from typing import Any

from splitbrain.checkers.compiled import passes
from splitbrain.checkers.compiled.arrays import Column, count_of, counting, full, sort_order
from splitbrain.checkers.compiled.dependencies import VersionOrder
from splitbrain.checkers.compiled.passes import ABSENT, FREE, OK
from splitbrain.checkers.compiled.transactions import transactions_of_steps
from splitbrain.checkers.transactions.columns import Columns
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.graph import PROCESS, REALTIME, RW, WR, WW
from splitbrain.checkers.transactions.parts import PAIRS, Kind, Part


@dataclass(slots=True)
class Versions:
    """What is known of the versions; columns as in `checkers.compiled.passes`.

    Attributes:
        columns: the transactions.
        there: which transactions happened, as far as anybody can tell.
        odd: which ones read what they cannot have read.
        of, by, place: of each version the key, the writer (-1 for the first of a key) and the place in the row.
        row_start, row: the versions of each key whose order is known.
        free_start, free: the others of each key.
        read_start, reads: what each transaction read of others.
        write_start, writes: what each wrote, by key and place.
        longest: who read the longest list of each key, -1 for nobody; of registers nothing.
        initial: the value with which registers begin.
        lists: whether they are of lists.
        has_real_time: else the times of the columns show only the order of each process.
        rank: a place for each transaction, by which free versions stand.
        forced, early: how many transactions cannot stand there, or not in real time; see `passes.replay`. Before
            `perform`, no order is proved.
    """

    columns: Columns
    there: Column
    odd: Column
    of: Column
    by: Column
    place: Column
    row_start: Column
    row: Column
    free_start: Column
    free: Column
    read_start: Column
    reads: Column
    write_start: Column
    writes: Column
    longest: Sequence[int] = ()
    initial: Any = None
    lists: bool = True
    has_real_time: bool = True
    rank: Column = field(default_factory=lambda: full(0, 0))
    forced: int = 1
    early: int = 0

    def perform(self, extra: int = 2) -> None:
        """Find an order of all transactions, and take free versions by it.

        Args:
            extra: whether that of processes (1) and of real time (2) counts.
        """
        c = self.columns
        count, keys, versions = len(c.call), len(c.keys), len(self.of)
        begun, ret = c.call[:], c.ret[:]
        if not self.has_real_time:
            VersionOrder(self).guess_times(begun, ret)
        start, ended = counting(versions - keys, versions), ret[:]
        done = full(count_of(self.there, 1), 0)
        if extra < 2:
            passes.loosen(
                extra,
                c.status,
                c.process,
                self.there,
                ret,
                self.read_start,
                self.reads,
                self.write_start,
                self.by,
                full(count, -1),
                begun,
            )
        passes.deadlines(self.there, self.read_start, self.reads, self.by, ended)
        previous = full(count, -1)
        if extra:
            passes.link_sessions(c.status, c.process, self.there, previous)
        passes.serial(
            previous,
            sort_order(ended),
            sort_order(begun),
            sort_order(ret),
            self.there,
            begun,
            ret,
            self.read_start,
            self.reads,
            self.write_start,
            self.writes,
            self.of,
            self.place,
            self.row_start,
            start[:],
            full(versions, 0),
            full(5 * count + 4, 0),
            full(versions, 0),
            full(4 << count.bit_length(), 0),
            full(len(done) + 1, 0),
            full(len(done), 0),
            done,
        )
        self.rank = full(count, 0)
        found: Any = passes.replay(
            previous,
            done,
            begun,
            ret,
            self.read_start,
            self.reads,
            self.write_start,
            self.writes,
            self.of,
            self.place,
            self.row_start,
            start,
            self.rank,
            full(len(done), 0),
        )
        self.forced, self.early = found

    def copy(self) -> Versions:
        """The same, with a guess of its own."""
        return replace(self, rank=self.rank[:])

    # -- parts --------------------------------------------------------------------------------------------------

    def precedes(self, one: int, other: int, extra: int) -> int:
        """PROCESS or REALTIME where the one comes before the other in the order that counts; else 0."""
        c = self.columns
        if c.status[one] != OK or c.call[one] >= c.call[other] or not extra:
            return 0
        if c.process[one] == c.process[other]:
            return PROCESS
        return REALTIME if extra == 2 and c.ret[one] < c.call[other] else 0

    def part(self, members: Sequence[int], kind: Kind, extra: int) -> Part:
        """What is known of some transactions, numbered by their places in `members`."""
        part = Part(len(members))
        # Circles of two are looked for as such, so each of their steps must be there, and not only follow from others.
        whole = kind in PAIRS
        part.seen = {} if kind == Kind.MONOTONIC else None
        if extra:
            self._add_time(part, members, extra)
        number = {t: n for n, t in enumerate(members)}
        wrote: dict[
            int, tuple[list[int], list[int]]
        ] = {}  # by key, the versions of its row and the free ones
        for t in members:
            for version in self.writes[self.write_start[t] : self.write_start[t + 1]]:
                wrote.setdefault(self.of[version], ([], []))[self.place[version] == FREE].append(version)
        for key, (row, free) in wrote.items():
            row.sort(key=lambda version: self.place[version])
            self._add_writes(part, key, row, free, number, whole=whole)
        if kind != Kind.UNCOMMITTED:
            for t in members:
                before = {n for one, n in number.items() if self.precedes(one, t, extra)} if extra else set()
                self._add_reads(part, t, wrote, number, before, whole=whole)
        return part

    def _add_time(self, part: Part, members: Sequence[int], extra: int) -> None:
        """The order of processes and of real time, as `precedes` has it."""
        c = self.columns
        times = [(c.call[t], c.ret[t], c.process[t], c.status[t] == OK) for t in members]
        for a, (begun, ret, process, known) in enumerate(times):
            if not known:
                continue
            for b, (call, _, other, _) in enumerate(times):
                if begun < call if process == other else extra == 2 and ret < call:
                    part.edges.append(Edge(a, b, PROCESS if process == other else REALTIME))

    def _add_writes(
        self, part: Part, key: int, row: list[int], free: list[int], number: dict[int, int], *, whole: bool
    ) -> None:
        """Write dependencies of a key, and the choices that it leaves."""
        for place, one in enumerate(row):
            for other in row[place + 1 :] if whole else row[place + 1 : place + 2]:
                if self.by[one] != self.by[other]:
                    part.edges.append(Edge(number[self.by[one]], number[self.by[other]], WW, key))
        writers = [number[self.by[version]] for version in free]
        for version in row if whole else row[-1:]:
            known = number[self.by[version]]
            part.edges += [Edge(known, writer, WW, key) for writer in writers if writer != known]
        for one, other in combinations(writers, 2):
            part.choices.setdefault((min(one, other), max(one, other)), []).append(key)

    def _add_reads(
        self,
        part: Part,
        t: int,
        wrote: dict[int, tuple[list[int], list[int]]],
        number: dict[int, int],
        before: set[int],
        *,
        whole: bool,
    ) -> None:
        """Read dependencies and anti-dependencies of a transaction, before which others have ended."""
        reader = number[t]
        reads = self.reads[self.read_start[t] : self.read_start[t + 1]]
        seen: dict[int, set[int]] = {}  # by version, whom it had seen when it read this version last
        for n, version in enumerate(reads if part.seen is not None else ()):
            seen[version] = before.union(number.get(self.by[one], -1) for one in reads[:n])
        for version in dict.fromkeys(reads):
            key, writer = self.of[version], number.get(self.by[version])
            if part.seen is not None and writer is not None:
                part.seen[reader, writer, key] = seen[version]
            if writer is not None:
                part.edges.append(Edge(writer, reader, WR, key))
            if self.place[version] == FREE:
                if writer is not None:
                    part.readers.setdefault((writer, key), []).append(reader)
                continue
            row, free = wrote.get(key, ([], []))
            later = [one for one in row if self.place[one] > self.place[version] and self.by[one] != t]
            missed = [*later, *free] if whole else later[:1] or free
            others = [number[self.by[one]] for one in missed if self.by[one] != t]
            part.edges += [
                Edge(reader, one, RW, key) for one in others if part.seen is None or one in seen[version]
            ]


def versions_of(columns: Columns, *, lists: bool) -> Versions:
    """The versions of a history in columns."""
    c = columns
    keys, count, txns, ops = len(c.keys), len(c.by), len(c.status), len(c.op_kind)
    place, row_start, aside = full(count + keys, 0), full(keys + 1, 0), full(count, 0)
    row = full(count if lists else 0, 0)
    read, odd, observed = full(ops, ABSENT), full(txns, 0), full(txns, 0)
    longest = full(keys if lists else 0, -1)
    shared = (c.status, c.op_start, c.op_kind, c.op_key, c.op_at)
    if lists:
        operations = (*shared, c.op_size, c.elements, c.by)
        passes.line_up(*operations, c.of, longest, place, row_start, row, odd)
        passes.look_at_lists(
            *operations, c.last, place, row_start, row, full(ops, 0), read, odd, observed, aside
        )
    else:
        passes.look_at_registers(*shared, c.by, c.last, keys, read, odd, observed)
    there = full(txns, 0)
    passes.happened(c.status, observed, there)
    read_start, write_start, free_start = (full(size + 1, 0) for size in (txns, txns, keys))
    reads, writes, free = full(ops, 0), full(count, 0), full(count, 0)
    laid: Any = passes.lay_out(
        int(lists),
        there,
        *shared[1:],
        c.of,
        c.last,
        read,
        aside,
        place,
        read_start,
        reads,
        write_start,
        writes,
        free_start,
        free,
        full(keys, -1),
    )
    del free[free_start[keys] :], reads[laid[0] :], writes[laid[1] :]
    return Versions(
        columns,
        there,
        odd,
        c.of + counting(0, keys),
        c.by + full(keys, -1),
        place,
        row_start,
        row,
        free_start,
        free,
        read_start,
        reads,
        write_start,
        writes,
        transactions_of_steps(c.op_start, longest),
        lists=lists,
    )
