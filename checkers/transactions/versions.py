"""The versions of each key: their readers and writers, their known order, and a guess at the rest of it.

A *version* is the result of one write to a key. Transactions, keys and versions are numbered, and described by
*columns*: arrays of integers that the compiled passes in `checkers.compiled.passes` fill.

The longest read of a list gives the order of its versions, called the key's *row*; appends that were never read follow
the row. For a register, only the initial value is known to come first. Versions whose order is unknown are *free*. They
are provisionally ordered by `Versions.rank`, a guessed position for each transaction, which
`checkers.transactions.violations` corrects where it causes a cycle.

A `time_order` says which order in time a model makes transactions respect: `NO_TIME_ORDER`, `PROCESS_ORDER`, or
`REAL_TIME_ORDER`, which includes process order.

A pair of columns such as `read_start` and `reads` is in compressed sparse row form: the items of entry `i` are
`reads[read_start[i] : read_start[i + 1]]`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from itertools import combinations
from typing import Any

from splitbrain.checkers.compiled import passes
from splitbrain.checkers.compiled.arrays import Column, counting, full, sort_order
from splitbrain.checkers.compiled.dependencies import VersionOrder
from splitbrain.checkers.compiled.ordering import OrderSearch
from splitbrain.checkers.compiled.passes import (
    ABSENT,
    FREE,
    NO_TIME_ORDER,
    OK,
    PROCESS_ORDER,
    REAL_TIME_ORDER,
)
from splitbrain.checkers.compiled.transactions import transactions_of_steps
from splitbrain.checkers.transactions.columns import Columns
from splitbrain.checkers.transactions.cycles import Edge
from splitbrain.checkers.transactions.graph import PROCESS, REALTIME, RW, WR, WW
from splitbrain.checkers.transactions.parts import TWO_CYCLE_KINDS, CycleKind, Part

#: The search for an order may take so many steps, plus so many for each transaction. Most need under 200 each.
_ORDER_STEPS, _ORDER_STEPS_EACH = 5_000_000, 5_000
_OLD_SNAPSHOT_STEPS_EACH = 200  # if that guess needs more, the next one is better
_ORDER_STEPS_AT_ONCE = 1_000_000  # between them, signal handlers can run: Ctrl-C, and the budget


@dataclass(slots=True)
class Versions:
    """The versions of a history, in the columns of `checkers.compiled.passes`.

    Attributes:
        columns: the transactions.
        took_effect: for each transaction, whether it committed, or was indeterminate and observed by a read.
        anomalous: for each transaction, whether one of its reads is anomalous by itself.
        key_of, writer_of: for each version, its key and its transaction (-1 for a key's initial version).
        row_position: for each version, its position in its key's row, from 1; `FREE` for a free version.
        row_start, row: the versions of each key whose order is known.
        free_start, free: the free versions of each key.
        read_start, reads: the versions that each transaction read from other transactions.
        write_start, writes: the versions that each transaction wrote, by key and position.
        longest: for each key, the reader of its longest list, or -1. Empty for registers.
        initial: the initial value of registers.
        lists: whether the keys hold lists rather than registers.
        has_real_time: if false, the times in the columns show only the order of each process.
        rank: the position of each transaction in the guessed order of commits.
        has_snapshots: whether transactions may overlap in that order, as under snapshot isolation. Else it is serial.
        contradictions: groups of transactions for which the search of that order found none.
        misplaced_count: how many transactions read or write the wrong version when that order is executed. It is 1
            before `guess_order`, so that no order counts as proved.
        late_count: how many transactions contradict real time or process order at their positions in that order.
        committed: a cache of `checkers.transactions.read_uncommitted.committed_versions`, for explanations.
    """

    columns: Columns
    took_effect: Column
    anomalous: Column
    key_of: Column
    writer_of: Column
    row_position: Column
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
    has_snapshots: bool = False
    contradictions: Sequence[list[int]] = ()
    misplaced_count: int = 1
    late_count: int = 0
    committed: Versions | None = None

    def guess_order(
        self, time_order: int = REAL_TIME_ORDER, *, has_snapshots: bool = False, are_old: bool = False
    ) -> None:
        """Search for an order that respects `time_order`, store it in `rank`, and count what contradicts it.

        The order is serial; with `has_snapshots`, transactions may overlap as under snapshot isolation. The search
        starts with each snapshot next to its commit; with `are_old`, as long before it as possible. The commits then
        keep real time, as they do if only the reads come from a replica that lags.
        """
        columns = self.columns
        txn_count = len(columns.call)
        previous = full(txn_count, -1)
        if time_order != NO_TIME_ORDER:
            passes.link_sessions(columns.status, columns.process, self.took_effect, previous)
        if time_order == REAL_TIME_ORDER and self.has_real_time:
            begun = columns.call
        else:
            begun = full(txn_count, 0)  # before every completion

        split = int(has_snapshots)
        estimate = commits = self._estimated_times(REAL_TIME_ORDER if are_old else time_order, previous)
        earliest = begun
        if has_snapshots:
            estimate = by_node(self._oldest_snapshots(commits, previous) if are_old else commits, commits)
            earliest = by_node(begun, columns.call if are_old and self.has_real_time else begun)
        search = OrderSearch(self, split, previous, earliest, estimate)
        steps_each = _OLD_SNAPSHOT_STEPS_EACH if are_old else _ORDER_STEPS_EACH
        steps_max = _ORDER_STEPS + steps_each * txn_count
        is_finished = False
        while not is_finished and search.steps < steps_max:
            is_finished = search.run(_ORDER_STEPS_AT_ONCE)
        self.contradictions = search.contradictions

        version_count = len(self.key_of)
        self.has_snapshots = has_snapshots
        self.rank = full(txn_count, 0)
        self.misplaced_count, self.late_count = passes.replay(
            split,
            search.order(),
            self.took_effect,
            previous,
            begun,
            columns.ret,
            self.read_start,
            self.reads,
            self.write_start,
            self.writes,
            self.key_of,
            self.row_position,
            self.row_start,
            counting(version_count - len(columns.keys), version_count),  # the initial versions
            self.rank,
        )

    def _estimated_times(self, time_order: int, previous: Column) -> Column:
        """Return when each transaction probably took effect. The better this is, the less the search has to move."""
        columns = self.columns
        call, ret = columns.call, columns.ret
        if not self.has_real_time:
            call, ret = call[:], ret[:]
            VersionOrder(self).guess_times(call, ret)
        estimate = full(len(call), 0)
        passes.estimate_times(
            columns.status, self.took_effect, call, ret, self.read_start, self.reads, self.writer_of, estimate
        )
        if time_order != REAL_TIME_ORDER:
            passes.estimate_stale_reads(
                previous, self.read_start, self.reads, self.write_start, self.writer_of, estimate
            )
        return estimate

    def _oldest_snapshots(self, commits: Column, previous: Column) -> Column:
        """Return the earliest time at which each transaction can have started, given the times of the commits."""
        starts = commits[:]
        passes.estimate_old_snapshots(
            sort_order(commits),
            self.took_effect,
            previous,
            self.read_start,
            self.reads,
            self.write_start,
            self.writes,
            self.key_of,
            self.writer_of,
            commits,
            starts,
        )
        return starts

    def copy(self) -> Versions:
        """Return a copy with its own `rank`."""
        return replace(self, rank=self.rank[:])

    # -- parts --------------------------------------------------------------------------------------------------

    def precedes(self, first: int, second: int, time_order: int) -> int:
        """Return `PROCESS` or `REALTIME` if transaction `first` precedes `second` under `time_order`; else 0."""
        columns = self.columns
        if (
            columns.status[first] != OK
            or columns.call[first] >= columns.call[second]
            or time_order == NO_TIME_ORDER
        ):
            return 0
        if columns.process[first] == columns.process[second]:
            return PROCESS
        return REALTIME if time_order == REAL_TIME_ORDER and columns.ret[first] < columns.call[second] else 0

    def part(self, members: Sequence[int], kind: CycleKind, time_order: int) -> Part:
        """Build the input for an exact search among the transactions `members` (`checkers.transactions.parts`).

        A `Part` holds their certain dependencies, and a *choice* for each pair of writers whose order is unknown.
        It numbers each transaction by its position in `members`. `kind` says which cycles the model forbids.
        """
        part = Part(len(members))
        # Cycles of length two are matched directly, so they also need the edges that transitivity implies.
        transitive = kind in TWO_CYCLE_KINDS
        part.observed_before = {} if kind == CycleKind.MONOTONIC else None
        if time_order >= PROCESS_ORDER:
            self._add_time(part, members, time_order)
        member_index = {t: n for n, t in enumerate(members)}
        # For each key, the members' versions in its row, and their free versions.
        written: dict[int, tuple[list[int], list[int]]] = {}
        for t in members:
            for version in self.writes[self.write_start[t] : self.write_start[t + 1]]:
                row, free = written.setdefault(self.key_of[version], ([], []))
                (free if self.row_position[version] == FREE else row).append(version)
        for key, (row, free) in written.items():
            row.sort(key=lambda version: self.row_position[version])
            self._add_writes(part, key, row, free, member_index, transitive=transitive)
        if kind != CycleKind.UNCOMMITTED:
            for t in members:
                predecessors = (
                    {n for member, n in member_index.items() if self.precedes(member, t, time_order)}
                    if time_order != NO_TIME_ORDER
                    else set()
                )
                self._add_reads(part, t, written, member_index, predecessors, transitive=transitive)
        return part

    def _add_time(self, part: Part, members: Sequence[int], time_order: int) -> None:
        """Add the process and real-time edges, as `precedes` defines them."""
        columns = self.columns
        times = [
            (columns.call[t], columns.ret[t], columns.process[t], columns.status[t] == OK) for t in members
        ]
        for first, (first_call, first_ret, process, is_committed) in enumerate(times):
            if not is_committed:
                continue
            for second, (second_call, _, other_process, _) in enumerate(times):
                # Within a process the order of invocations decides; across processes, only real time does.
                if (
                    first_call < second_call
                    if process == other_process
                    else time_order == REAL_TIME_ORDER and first_ret < second_call
                ):
                    part.edges.append(Edge(first, second, PROCESS if process == other_process else REALTIME))

    def _add_writes(
        self,
        part: Part,
        key: int,
        row: list[int],
        free: list[int],
        member_index: dict[int, int],
        *,
        transitive: bool,
    ) -> None:
        """Add the ww edges of a key, and a choice for each pair of its free versions.

        A version in the row gets an edge to the next one; if `transitive`, to all later ones.
        """
        for position, earlier in enumerate(row):
            for later in row[position + 1 :] if transitive else row[position + 1 : position + 2]:
                if self.writer_of[earlier] != self.writer_of[later]:
                    part.edges.append(
                        Edge(
                            member_index[self.writer_of[earlier]],
                            member_index[self.writer_of[later]],
                            WW,
                            key,
                        )
                    )
        # All free versions follow the row.
        free_writers = [member_index[self.writer_of[version]] for version in free]
        for version in row if transitive else row[-1:]:
            row_writer = member_index[self.writer_of[version]]
            part.edges += [
                Edge(row_writer, writer, WW, key) for writer in free_writers if writer != row_writer
            ]
        for first, second in combinations(free_writers, 2):
            part.choices.setdefault((min(first, second), max(first, second)), []).append(key)

    def _add_reads(
        self,
        part: Part,
        t: int,
        written: dict[int, tuple[list[int], list[int]]],
        member_index: dict[int, int],
        predecessors: set[int],
        *,
        transitive: bool,
    ) -> None:
        """Add the wr and rw edges of transaction `t`; `predecessors` precede it in process or real time."""
        reader = member_index[t]
        reads = self.reads[self.read_start[t] : self.read_start[t + 1]]
        # Only for monotonic atomic view: by version, the transactions that `t` had observed before its last read of it.
        seen: dict[int, set[int]] = {}
        for n, version in enumerate(reads if part.observed_before is not None else ()):
            seen[version] = predecessors.union(
                member_index.get(self.writer_of[other], -1) for other in reads[:n]
            )
        for version in dict.fromkeys(reads):
            key, writer = self.key_of[version], member_index.get(self.writer_of[version])
            if part.observed_before is not None and writer is not None:
                part.observed_before[reader, writer, key] = seen[version]
            if writer is not None:
                part.edges.append(Edge(writer, reader, WR, key))
            if self.row_position[version] == FREE:  # its rw edges depend on choices, so only note the reader
                if writer is not None:
                    part.readers.setdefault((writer, key), []).append(reader)
                continue
            row, free = written.get(key, ([], []))
            later = [
                other
                for other in row
                if self.row_position[other] > self.row_position[version] and self.writer_of[other] != t
            ]
            # The read missed every later version. Unless `transitive`, an rw edge to the next one in the row is enough;
            # at the end of the row, any of the free versions may be next.
            missed = [*later, *free] if transitive else (later[:1] or free)
            missed_writers = [
                member_index[self.writer_of[other]] for other in missed if self.writer_of[other] != t
            ]
            part.edges += [
                Edge(reader, other, RW, key)
                for other in missed_writers
                if part.observed_before is None or other in seen[version]
            ]


def versions_of(columns: Columns, *, lists: bool) -> Versions:
    """Derive the versions from the columns of transactions."""
    key_count, write_total, txn_count, op_count = (
        len(columns.keys),
        len(columns.writer_of),
        len(columns.status),
        len(columns.op_kind),
    )
    # The passes fill these columns. Each key has one more version, its initial one.
    row_position, row_start, is_outside_row = (
        full(write_total + key_count, 0),
        full(key_count + 1, 0),
        full(write_total, 0),
    )
    row = full(write_total if lists else 0, 0)
    version_read, anomalous, observed = full(op_count, ABSENT), full(txn_count, 0), full(txn_count, 0)
    longest = full(key_count if lists else 0, -1)
    op_columns = (columns.status, columns.op_start, columns.op_kind, columns.op_key, columns.op_at)
    if lists:
        list_columns = (*op_columns, columns.op_size, columns.elements, columns.writer_of)
        passes.derive_rows(*list_columns, columns.key_of, longest, row_position, row_start, row, anomalous)
        passes.resolve_list_reads(
            *list_columns,
            columns.is_last_write,
            row_position,
            row_start,
            row,
            full(op_count, 0),
            version_read,
            anomalous,
            observed,
            is_outside_row,
        )
    else:
        passes.resolve_register_reads(
            *op_columns,
            columns.writer_of,
            columns.is_last_write,
            key_count,
            version_read,
            anomalous,
            observed,
        )
    took_effect = full(txn_count, 0)
    passes.mark_took_effect(columns.status, observed, took_effect)
    read_start, write_start, free_start = (full(size + 1, 0) for size in (txn_count, txn_count, key_count))
    reads, writes, free = full(op_count, 0), full(write_total, 0), full(write_total, 0)
    sizes: Any = passes.index_reads_and_writes(
        int(lists),
        took_effect,
        *op_columns[1:],
        columns.key_of,
        columns.is_last_write,
        version_read,
        is_outside_row,
        row_position,
        read_start,
        reads,
        write_start,
        writes,
        free_start,
        free,
        full(key_count, -1),
    )
    read_count, write_count = sizes
    del free[free_start[key_count] :], reads[read_count:], writes[write_count:]  # cut off the unused space
    return Versions(
        columns,
        took_effect,
        anomalous,
        columns.key_of + counting(0, key_count),
        columns.writer_of + full(key_count, -1),
        row_position,
        row_start,
        row,
        free_start,
        free,
        read_start,
        reads,
        write_start,
        writes,
        transactions_of_steps(columns.op_start, longest),
        lists=lists,
    )


def by_node(of_starts: Column, of_commits: Column) -> Column:
    """Return a column for the nodes of split transactions, in which each start is followed by its commit."""
    column = full(2 * len(of_starts), 0)
    column[0::2] = of_starts
    column[1::2] = of_commits
    return column
