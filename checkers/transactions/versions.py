"""The versions of each key: their readers and writers, their known order, and a guess at the rest of it.

The longest read of a list gives the order of its versions, called the key's *row*; appends that were never read follow
it. For a register, only the initial value is known to come first. Versions whose order is open are *free*
(`checkers.compiled.passes`). They are ordered by `Versions.rank`, a guessed position for each transaction, which
`checkers.transactions.violations` corrects where it causes a cycle.

A pair of columns such as `read_start` and `reads` is in compressed sparse row form: the items of entry `i` are
`reads[read_start[i] : read_start[i + 1]]`.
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
    """The versions of a history, in the columns of `checkers.compiled.passes`.

    Attributes:
        columns: the transactions.
        there: for each transaction, whether it took effect: it committed, or a read observed it.
        anomalous: for each transaction, whether one of its reads is anomalous by itself.
        of, by, place: for each version, its key, its writer (-1 for an initial version), and its position in the row.
        row_start, row: the versions of each key whose order is known.
        free_start, free: the free versions of each key.
        read_start, reads: the versions that each transaction read from other transactions.
        write_start, writes: the versions that each transaction wrote, by key and position.
        longest: for each key, the reader of its longest list, or -1. Empty for registers.
        initial: the initial value of registers.
        lists: whether the keys hold lists rather than registers.
        has_real_time: if false, the times in the columns show only the order of each process.
        rank: the position of each transaction in the guessed serial order.
        forced, early: the numbers of transactions whose reads or real-time order contradict that position; see
            `passes.replay`. Before `guess_order`, no order is proved.
    """

    columns: Columns
    there: Column
    anomalous: Column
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

    def guess_order(self, extra: int = 2) -> None:
        """Guess a serial order of all transactions, and store it in `rank`.

        Args:
            extra: the order that it should respect: none (0), that of processes (1), or real time too (2).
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
        contradictions: Any = passes.replay(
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
        self.forced, self.early = contradictions

    def copy(self) -> Versions:
        """Return a copy with its own `rank`."""
        return replace(self, rank=self.rank[:])

    # -- parts --------------------------------------------------------------------------------------------------

    def precedes(self, one: int, other: int, extra: int) -> int:
        """Return `PROCESS` or `REALTIME` if `one` precedes `other` in an order that `extra` includes, else 0."""
        c = self.columns
        if c.status[one] != OK or c.call[one] >= c.call[other] or not extra:
            return 0
        if c.process[one] == c.process[other]:
            return PROCESS
        return REALTIME if extra == 2 and c.ret[one] < c.call[other] else 0

    def part(self, members: Sequence[int], kind: Kind, extra: int) -> Part:
        """Return the dependencies and choices among `members`, which are renumbered by their positions."""
        part = Part(len(members))
        # Cycles of length two are matched directly, so they also need the edges that transitivity implies.
        transitive = kind in PAIRS
        part.seen = {} if kind == Kind.MONOTONIC else None
        if extra:
            self._add_time(part, members, extra)
        number = {t: n for n, t in enumerate(members)}
        # For each key, the members' versions in its row, and their free versions.
        written: dict[int, tuple[list[int], list[int]]] = {}
        for t in members:
            for version in self.writes[self.write_start[t] : self.write_start[t + 1]]:
                written.setdefault(self.of[version], ([], []))[self.place[version] == FREE].append(version)
        for key, (row, free) in written.items():
            row.sort(key=lambda version: self.place[version])
            self._add_writes(part, key, row, free, number, transitive=transitive)
        if kind != Kind.UNCOMMITTED:
            for t in members:
                before = {n for one, n in number.items() if self.precedes(one, t, extra)} if extra else set()
                self._add_reads(part, t, written, number, before, transitive=transitive)
        return part

    def _add_time(self, part: Part, members: Sequence[int], extra: int) -> None:
        """Add the process and real-time edges, as `precedes` defines them."""
        c = self.columns
        times = [(c.call[t], c.ret[t], c.process[t], c.status[t] == OK) for t in members]
        for a, (begun, ret, process, is_committed) in enumerate(times):
            if not is_committed:
                continue
            for b, (call, _, other_process, _) in enumerate(times):
                if begun < call if process == other_process else extra == 2 and ret < call:
                    part.edges.append(Edge(a, b, PROCESS if process == other_process else REALTIME))

    def _add_writes(
        self,
        part: Part,
        key: int,
        row: list[int],
        free: list[int],
        number: dict[int, int],
        *,
        transitive: bool,
    ) -> None:
        """Add the write dependencies of a key, and a choice for each pair of its free versions."""
        for place, one in enumerate(row):
            for other in row[place + 1 :] if transitive else row[place + 1 : place + 2]:
                if self.by[one] != self.by[other]:
                    part.edges.append(Edge(number[self.by[one]], number[self.by[other]], WW, key))
        writers = [number[self.by[version]] for version in free]
        for version in row if transitive else row[-1:]:
            known = number[self.by[version]]
            part.edges += [Edge(known, writer, WW, key) for writer in writers if writer != known]
        for one, other in combinations(writers, 2):
            part.choices.setdefault((min(one, other), max(one, other)), []).append(key)

    def _add_reads(
        self,
        part: Part,
        t: int,
        written: dict[int, tuple[list[int], list[int]]],
        number: dict[int, int],
        before: set[int],
        *,
        transitive: bool,
    ) -> None:
        """Add the wr and rw edges of transaction `t`; `before` holds its process and real-time predecessors."""
        reader = number[t]
        reads = self.reads[self.read_start[t] : self.read_start[t + 1]]
        seen: dict[int, set[int]] = {}  # by version, the transactions observed before its last read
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
            row, free = written.get(key, ([], []))
            later = [one for one in row if self.place[one] > self.place[version] and self.by[one] != t]
            missed = [*later, *free] if transitive else later[:1] or free
            others = [number[self.by[one]] for one in missed if self.by[one] != t]
            part.edges += [
                Edge(reader, one, RW, key) for one in others if part.seen is None or one in seen[version]
            ]


def versions_of(columns: Columns, *, lists: bool) -> Versions:
    """Derive the versions from the columns of transactions."""
    c = columns
    keys, count, txns, ops = len(c.keys), len(c.by), len(c.status), len(c.op_kind)
    place, row_start, aside = full(count + keys, 0), full(keys + 1, 0), full(count, 0)
    row = full(count if lists else 0, 0)
    read, anomalous, observed = full(ops, ABSENT), full(txns, 0), full(txns, 0)
    longest = full(keys if lists else 0, -1)
    shared = (c.status, c.op_start, c.op_kind, c.op_key, c.op_at)
    if lists:
        operations = (*shared, c.op_size, c.elements, c.by)
        passes.line_up(*operations, c.of, longest, place, row_start, row, anomalous)
        passes.look_at_lists(
            *operations, c.last, place, row_start, row, full(ops, 0), read, anomalous, observed, aside
        )
    else:
        passes.look_at_registers(*shared, c.by, c.last, keys, read, anomalous, observed)
    there = full(txns, 0)
    passes.happened(c.status, observed, there)
    read_start, write_start, free_start = (full(size + 1, 0) for size in (txns, txns, keys))
    reads, writes, free = full(ops, 0), full(count, 0), full(count, 0)
    sizes: Any = passes.lay_out(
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
    del free[free_start[keys] :], reads[sizes[0] :], writes[sizes[1] :]
    return Versions(
        columns,
        there,
        anomalous,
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
