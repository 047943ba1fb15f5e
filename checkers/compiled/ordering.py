"""Searches for an order of transactions in which every read sees the latest write.

Example. Three transactions overlap in time, and the search starts from the order T0, T1, T2:

    T0   write x=1
    T1   write x=2, write y=2
    T2   read x -> 1, read y -> 2

An *edge* A -> B says that A must come before B. The reads give two edges: T0 -> T2 and T1 -> T2. The search executes
the order, and finds that T2 would read x=2. One of two edges would fix that: T2 -> T1 (the read comes before the
overwrite), or T1 -> T0 (the other write comes first). T2 -> T1 would close the cycle T1 -> T2 -> T1, so T1 -> T0 is
forced. That moves T0 behind T1, and the order T1, T0, T2 works.

The history
    A *version* is the result of one write to a key. Above, x has three: its initial version, x=1 and x=2.
    A key may hold a list, and a read of a list shows the order of its appends. The *row* of such a key is the sequence
    of versions in its longest read. All other written versions are *free*: they follow the row, in an unknown order.
    If 1, 2 and 3 are appended and the longest read is [2, 1], the row is 2, 1, and 3 is free. A key that holds a
    single value, like x, has an empty row.
    *Real time* puts A before B if A ended before B began. A *process* is a client, with one transaction at a time.

The search keeps a graph without cycles, and an order of its nodes that follows the edges and real time.
    1. It adds the *known* edges: from a writer to its readers, along each process, and along each row.
    2. It executes the order until a *requirement* fails: a read does not see its version. Two edges could meet it.
    3. If neither would close a cycle, the search picks the one that changes the order less. That edge is a *decision*.
       If one would, the other is *forced*. The nodes and edges of the cycle are the *premises* of the forced edge. It
       *rests on* each decision that is among them, or on which one of them rests. A *fact* rests on no decision.
    4. If both would close a cycle, the search *blames* the decisions behind those cycles. It retracts the latest, with
       the edges that rest on it, and forces the alternative to that decision. All other work is kept. (This is
       Ginsberg's dynamic backtracking.)
    5. If no decision is to blame, the cycles are a *contradiction*: no order exists. The search notes the transactions,
       waives the requirement, and goes on, so that the rest of the order is still a good guess.

Repeated values
    After `match_values`, a read is content with any version that has its value. If it fails and several have that
    value, the search *picks* the one whose writer is nearest in the order, and then treats the read as above. A pick is
    a decision too, and all edges for the read rest on it. The alternative to a pick is its *exclusion*. If every
    version is excluded, the search blames the decisions behind the exclusions. Picks and exclusions are stored as edges
    from a further node for each read to the version; that node has no place in the order.

Nodes
    For a serial order, transaction t is node t. For snapshot isolation it is *split* into two nodes: 2t is its start,
    where it reads, and 2t + 1 its commit, where it writes. Each write is then a requirement too: no other writer of its
    key may commit between the two. `split` is 0 or 1, so `node >> split` is the transaction of a node in both cases.

Storage
    Installation compiles this module to C, and `use_compiled` on the last line swaps in the result. That is fast only
    with arrays of integers. So transactions, keys, versions and edges are numbers from 0, and each of their properties
    is a *column*: an array with one entry for each, such as `_key_of[version]`. `Ints` and `Column` have a fixed
    length. A `Vector` can grow; its entries are the first `size` of its `items`.
    To hold a list for each number, one column has all lists end to end, and a second says where each starts. So the
    reads of transaction t are `_reads[_read_start[t] : _read_start[t + 1]]`.

The results are not trusted: other code confirms each order (`checkers.compiled.passes.replay`) and each
contradiction (`checkers.transactions.parts`).
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Column, Ints, Vector, column_of, counting, full, sort_order
from splitbrain.checkers.compiled.passes import FREE, NEVER

NONE = -1  # in place of a node, an edge, a requirement or a decision
CONTRADICTIONS_MAX = 20  # later ones are not noted


class OrderSearch:
    """One search. Call `run` until it is finished or has had enough steps, and then read `order`.

    Requirements are numbered too: that of `_reads[n]` is n, and that of `_writes[n]` is `len(_reads) + n`.

    Attributes:
        steps: the work so far, in nodes and edges visited.
        contradictions: for each, a list of its transactions. Only the first few are kept, and no mere repeats.
    """

    steps: int
    contradictions: Any

    # The history.
    _split: int  # 1 if each transaction is two nodes, else 0
    _previous: Ints  # for each transaction, one that it must follow in its process, or -1
    _key_of: Ints  # for each version, its key. The initial versions, one for each key, are numbered last.
    _writer_of: Ints  # for each version, the transaction that wrote it; negative for an initial version
    _row_position: Ints  # for each version, its position in the row of its key, from 1; or `FREE`
    _row_start: Ints  # for each key, where its row starts in `_row`
    _row: Ints  # the versions of all rows
    _read_start: Ints  # for each transaction, where its reads start in `_reads`
    _reads: Ints  # the version that each read has seen
    _write_start: Ints  # for each transaction, where its writes start in `_writes`
    _writes: Ints  # the version that each write has made
    _is_waived: Ints  # for each requirement, whether a contradiction has ended the attempts to meet it
    _is_noted: Ints  # for each transaction, whether it is in one of the `contradictions`

    # For repeated values. These columns are empty without `match_values`.
    _value_of: Ints  # for each version, a number for its key and value
    _alike_start: Ints  # for each such number, where its versions start in `_alike`
    _alike: Ints
    _excluded_in: Ints  # for each version, the value of `steps` when `_pick` last found it excluded

    # For each node:
    _begun: Ints  # the time before which it cannot lie; usually that at which its transaction began
    _ended: Ints  # the time at which that completed; `NEVER`, a huge number, if its outcome is unknown
    _position: Ints  # its index in `_order`; `NONE` if its transaction took no effect
    _first_edge: Ints  # the head of a linked list of the edges that leave it; `_next_edge` has the links

    # The order, and its execution.
    _order: Ints  # the nodes, from first to last
    _linked: int  # how many transactions have their known edges
    _executed: int  # how many nodes of `_order` have been executed. They meet their requirements.
    _current: Ints  # for each key, its version after the executed nodes
    _replaced: Ints  # for each version that those wrote, the one before it

    # For each edge. Edges are numbered in the order of their creation, and a decision has the number of its edge.
    _source: Vector  # the node that must come first
    _target: Vector  # the node that must come later
    _next_edge: Vector  # the next edge with the same source, or `NONE`
    _requirement: Vector  # the requirement that it meets, or `NONE`
    _other_source: Vector  # the source of its alternative: the other edge that would meet the requirement
    _other_target: Vector  # the target of that alternative; both are `NONE` if there is none
    _latest_decision: Vector  # the latest decision on which it rests; `NONE` for a fact
    _decisions_start: Vector  # where its list starts in `_decisions`
    _premises_start: Vector  # where its lists start in `_premise_nodes` and `_premise_edges`

    # The lists of all edges, end to end.
    _decisions: Vector  # the decisions on which an edge rests
    _premise_nodes: Vector  # the nodes of the cycles that forced an edge
    _premise_edges: Vector  # the edge that leads to each of those nodes, or `NONE`

    # A *sweep* is one search for a path along the order, by `_trace_and_blame_cycle`.
    _sweep: int  # the number of the last sweep
    _reached_in: Ints  # for each node, the number of the last sweep that reached it
    _path_decision: Ints  # for each node, the latest decision on which the path to it rests, or `NONE`
    _path_node: Ints  # for each node, the one before it on that path
    _path_edge: Ints  # for each node, the edge from there; `NONE` if real time leads from there
    _postponed: Ints  # the nodes that `_add_edge` is moving to later positions

    _blamed: Vector  # the decisions behind the cycles found so far for the present requirement

    def __init__(self, versions: Any, split: int, previous: Ints, begun: Ints, estimate: Ints) -> None:
        """Prepare a search among the transactions that took effect.

        Args:
            versions: the columns of the history, as a `checkers.transactions.versions.Versions`.
            split: 1 for snapshot isolation, and 0 for a serial order.
            previous: for each transaction, one that it must follow in its process, or -1.
            begun: for each node, a time. It must follow all transactions that completed before that time.
            estimate: for each node, a number by which the first order is sorted. That order must respect `begun`,
                and no start may have a higher number than its commit.
        """
        self.steps = 0
        self.contradictions = []
        self._split = split
        self._previous = previous
        self._key_of = versions.key_of
        self._writer_of = versions.writer_of
        self._row_position = versions.row_position
        self._row_start = versions.row_start
        self._row = versions.row
        self._read_start = versions.read_start
        self._reads = versions.reads
        self._write_start = versions.write_start
        self._writes = versions.writes
        self._is_waived = full(len(self._reads) + len(self._writes), 0)
        self._is_noted = full(len(previous), 0)
        self._value_of = full(0, 0)
        self._alike_start = full(0, 0)
        self._alike = full(0, 0)
        self._excluded_in = full(0, 0)

        # The first order: the nodes of the transactions that took effect, sorted by their estimates.
        nodes = len(begun)  # how many there are
        self._begun = full(nodes, 0)
        self._ended = full(nodes, 0)
        self._position = full(nodes, NONE)
        ended: Ints = versions.columns.ret  # for each transaction, the time of its completion
        took_effect: Ints = versions.took_effect
        by_estimate: Ints = sort_order(estimate)  # the sort is stable, so a start precedes its commit
        order: Vector = Vector()
        for n in range(nodes):
            node = by_estimate[n]
            t = node >> split
            if took_effect[t] == 1:
                self._begun[node] = begun[node]
                self._ended[node] = ended[t]
                self._position[node] = order.size
                order.append(node)
        self._order = order.column()
        self._linked = 0
        self._executed = 0
        key_count = len(self._row_start) - 1
        # Each key starts at its initial version, so `_current` counts through the last `key_count` version numbers.
        self._current = counting(len(self._key_of) - key_count, len(self._key_of))
        self._replaced = full(len(self._key_of), NONE)

        self._first_edge = full(nodes, NONE)
        self._source = Vector()
        self._target = Vector()
        self._next_edge = Vector()
        self._requirement = Vector()
        self._other_source = Vector()
        self._other_target = Vector()
        self._latest_decision = Vector()
        self._decisions_start = Vector()
        self._decisions_start.append(0)
        self._decisions = Vector()
        self._premises_start = Vector()
        self._premises_start.append(0)
        self._premise_nodes = Vector()
        self._premise_edges = Vector()

        self._sweep = 0
        self._reached_in = full(nodes, 0)
        self._path_decision = full(nodes, NONE)
        self._path_node = full(nodes, NONE)
        self._path_edge = full(nodes, NONE)
        self._postponed = full(nodes, NONE)
        self._blamed = Vector()

    def match_values(self, value_of: Ints, alike_start: Ints, alike: Ints) -> None:
        """Let each read see any version with the same value as its own. Call this before `run`."""
        self._value_of = value_of
        self._alike_start = alike_start
        self._alike = alike
        self._excluded_in = full(len(value_of), NONE)
        self._first_edge = full(len(self._position) + len(self._reads), NONE)

    def _is_repeated(self, version: int) -> bool:
        """Whether a read of this version may as well see another."""
        if len(self._value_of) == 0:
            return False
        value = self._value_of[version]
        return self._alike_start[value + 1] - self._alike_start[value] > 1

    def _start_of(self, t: int) -> int:
        """Return the node in which transaction `t` reads: t, or 2t if it is split."""
        return t << self._split

    def _commit_of(self, t: int) -> int:
        """Return the node in which transaction `t` writes: t, or 2t + 1 if it is split."""
        return (t << self._split) + self._split

    def order(self) -> Column:
        """Return the nodes in their present order."""
        return column_of(self._order)

    def run(self, steps: int) -> bool:
        """Search for about so many further steps, and return whether the search is finished."""
        steps_max = self.steps + steps
        while self.steps < steps_max:
            self.steps += 1
            if self._linked < len(self._previous):
                self._add_known_edges(self._linked)
                self._linked += 1
            elif self._executed < len(self._order):
                self._execute_next()
            else:
                return True
        return False

    # -- step 1: known edges ----------------------------------------------------------------------------------

    def _add_known_edges(self, t: int) -> None:
        """Add the edges that lead to a transaction in every order."""
        if self._position[self._start_of(t)] == NONE:  # it took no effect
            return
        # It starts before it commits, follows its process, and follows the writers of what it read.
        if self._split == 1:
            self._require(NONE, self._start_of(t), self._commit_of(t))
        self._require_before(NONE, self._previous[t], t)
        for n in range(self._read_start[t], self._read_start[t + 1]):
            if not self._is_repeated(self._reads[n]):
                self._require_before(n, self._writer_of[self._reads[n]], t)
        # Each of its writes follows the write before it in the row. `before` is the index of that one in `_row`.
        for n in range(self._write_start[t], self._write_start[t + 1]):
            version = self._writes[n]
            row_start = self._row_start[self._key_of[version]]
            if self._row_position[version] == FREE:  # it follows the last version of the row
                before = self._row_start[self._key_of[version] + 1] - 1
            else:  # minus 1 because positions count from 1, and minus 1 for the version before
                before = row_start + self._row_position[version] - 2
            if before >= row_start:  # else the row is empty, or this version is its first
                self._require_before(NONE, self._writer_of[self._row[before]], t)

    def _require_before(self, requirement: int, earlier: int, later: int) -> None:
        """Let one transaction, if it is not -1, commit before another starts."""
        if earlier < 0 or earlier == later:
            return
        source = self._commit_of(earlier)
        target = self._start_of(later)
        if self._position[source] == NONE:
            return
        if self._ended[source] < self._begun[target]:  # real time says so already
            return
        self._require(requirement, source, target)

    def _require(self, requirement: int, source: int, target: int) -> None:
        """Add an edge that has no alternative."""
        self._blamed.size = 0
        self._force(requirement, source, target, NONE, NONE)

    # -- step 2: executing the order --------------------------------------------------------------------------

    def _execute_next(self) -> None:
        """Execute the next node; or, if it fails a requirement, add an edge that changes the order."""
        node = self._order[self._executed]
        t = node >> self._split
        if node == self._start_of(t) and self._repair_stale_read(t):
            return
        if node == self._commit_of(t):
            if self._split == 1 and self._repair_overlap(t):
                return
            for n in range(self._write_start[t], self._write_start[t + 1]):
                version = self._writes[n]
                self._replaced[version] = self._current[self._key_of[version]]
                self._current[self._key_of[version]] = version
        self._executed += 1

    def _repair_stale_read(self, t: int) -> bool:
        """If a version that the transaction read has been overwritten, add an edge against that, and return True."""
        start = self._start_of(t)
        for n in range(self._read_start[t], self._read_start[t + 1]):
            version = self._reads[n]
            current = self._current[self._key_of[version]]
            if current == version or self._is_waived[n] == 1:
                continue
            self._blamed.size = 0
            if self._is_repeated(version):
                if self._value_of[current] == self._value_of[version]:
                    continue
                pick = self._pick_of(n)
                if pick == NONE:
                    self._pick(n, t)
                    return True
                version = self._target.items[pick]
                self._blamed.append(pick)
            overwrite = self._commit_of(self._writer_of[current])
            writer = self._writer_of[version]
            if writer < 0:  # no write can come before the initial version
                self._force(n, start, overwrite, NONE, NONE)
            else:  # either the read precedes the overwrite, or the overwrite precedes the writer
                self._choose(n, start, overwrite, overwrite, self._start_of(writer))
            return True
        return False

    def _repair_overlap(self, t: int) -> bool:
        """If a rival wrote a key that `t` writes since `t` started, let one precede the other, and return True."""
        start = self._start_of(t)
        for n in range(self._write_start[t], self._write_start[t + 1]):
            requirement = len(self._reads) + n
            key = self._key_of[self._writes[n]]
            rival = self._writer_of[self._current[key]]
            if rival < 0 or self._is_waived[requirement] == 1:
                continue
            if self._position[self._commit_of(rival)] > self._position[start]:
                self._blamed.size = 0
                # Either the rival commits before `t` starts, or `t` commits before the rival starts.
                self._choose(
                    requirement, self._commit_of(rival), start, self._commit_of(t), self._start_of(rival)
                )
                return True
        return False

    def _undo_to(self, position: int) -> None:
        """Undo the execution of the nodes from this position on."""
        while self._executed > position:
            self._executed -= 1
            node = self._order[self._executed]
            t = node >> self._split
            if node != self._commit_of(t):
                continue
            for n in range(self._write_start[t + 1] - 1, self._write_start[t] - 1, -1):
                version = self._writes[n]
                self._current[self._key_of[version]] = self._replaced[version]

    # -- steps 3 and 4: decisions -----------------------------------------------------------------------------

    def _choose(
        self, requirement: int, source: int, target: int, other_source: int, other_target: int
    ) -> None:
        """Meet a requirement with one of two edges, both of which lead backwards in the present order.

        The edge also rests on the decisions that are blamed already.
        """
        distance = self._position[source] - self._position[target]
        other_distance = self._position[other_source] - self._position[other_target]
        if other_distance < distance:  # prefer the edge that moves less
            source, other_source = other_source, source
            target, other_target = other_target, target

        if self._trace_and_blame_cycle(other_source, other_target):
            self._force(requirement, source, target, other_source, other_target)
        elif self._trace_and_blame_cycle(source, target):
            self._force(requirement, other_source, other_target, source, target)
        else:
            # A decision rests on itself. Its number is that of the next edge.
            self._blamed.append(self._source.size)
            self._add_edge(requirement, source, target, other_source, other_target)

    def _force(
        self, requirement: int, source: int, target: int, other_source: int, other_target: int
    ) -> None:
        """Add an edge that rests on the blamed decisions. While it would close a cycle, reverse the latest of them.

        Without a `source`, no edge can meet the requirement, so the blamed decisions are in conflict already.
        """
        while source == NONE or self._trace_and_blame_cycle(source, target):
            if self._blamed.size == 0:
                self._waive(requirement)
                return
            decision = self._latest_blamed()
            self._retract(decision)
            if self._source.items[decision] >= len(self._position):  # a pick; exclude its version
                self._store_edge(NONE, self._source.items[decision], self._target.items[decision], NONE, NONE)
                return
            # From here on, the edge to add is the alternative to that decision. If the first requirement still fails,
            # the execution of the order will come to it again.
            requirement = self._requirement.items[decision]
            source = self._other_source.items[decision]
            target = self._other_target.items[decision]
            other_source = self._source.items[decision]
            other_target = self._target.items[decision]
        self._add_edge(requirement, source, target, other_source, other_target)

    def _pick_of(self, read: int) -> int:
        """Return the pick that holds for a read, or `NONE`."""
        edge = self._first_edge[len(self._position) + read]
        # No exclusion is added while a pick holds, so a pick is the head of the list. It alone rests on itself.
        if edge != NONE and self._latest_decision.items[edge] == edge:
            return edge
        return NONE

    def _pick(self, read: int, t: int) -> None:
        """Pick a version for a read of transaction `t`, or reverse a decision if all are excluded."""
        read_node = len(self._position) + read
        stamp = self.steps
        edge = self._first_edge[read_node]
        while edge != NONE:
            self._excluded_in[self._target.items[edge]] = stamp
            edge = self._next_edge.items[edge]

        start = self._start_of(t)
        best = NONE
        best_distance = NEVER
        value = self._value_of[self._reads[read]]
        for n in range(self._alike_start[value], self._alike_start[value + 1]):
            self.steps += 1
            version = self._alike[n]
            writer = self._writer_of[version]
            if writer == t or self._excluded_in[version] == stamp:
                continue
            position = -1  # an initial version precedes all nodes
            if writer >= 0:
                if self._ended[start] < self._begun[self._commit_of(writer)]:  # real time rules it out
                    continue
                position = self._position[self._commit_of(writer)]
            distance = max(position - self._position[start], self._position[start] - position)
            if distance < best_distance:
                best = version
                best_distance = distance

        if best == NONE:
            edge = self._first_edge[read_node]
            while edge != NONE:
                self._blame_edge(edge)
                edge = self._next_edge.items[edge]
            self._force(read, NONE, NONE, NONE, NONE)
            return
        self._blamed.append(self._source.size)  # a decision rests on itself
        self._store_edge(read, read_node, best, NONE, NONE)
        if self._writer_of[best] >= 0:
            self._force(read, self._commit_of(self._writer_of[best]), start, NONE, NONE)

    def _latest_blamed(self) -> int:
        """Return the latest of the blamed decisions, or `NONE`."""
        latest = NONE
        for n in range(self._blamed.size):
            latest = max(latest, self._blamed.items[n])
        return latest

    def _retract(self, decision: int) -> None:
        """Remove a decision from the blamed ones, and every edge that rests on it from the graph."""
        for n in range(self._blamed.size):
            if self._blamed.items[n] == decision:  # overwrite it with the last entry
                self._blamed.size -= 1
                self._blamed.items[n] = self._blamed.items[self._blamed.size]
                break
        for edge in range(decision, self._source.size):  # only later edges can rest on it
            self.steps += 1
            if self._latest_decision.items[edge] < decision:
                continue
            for n in range(self._decisions_start.items[edge], self._decisions_start.items[edge + 1]):
                self.steps += 1
                if self._decisions.items[n] == decision:
                    self._remove_edge(edge)
                    break

    def _remove_edge(self, edge: int) -> None:
        """Unlink an edge from its source. Its entries stay, since it may be a premise."""
        self._latest_decision.items[edge] = NONE  # so that no later retraction removes it again
        source = self._source.items[edge]
        if self._first_edge[source] == edge:
            self._first_edge[source] = self._next_edge.items[edge]
            return
        before = self._first_edge[source]
        while self._next_edge.items[before] != edge:
            before = self._next_edge.items[before]
        self._next_edge.items[before] = self._next_edge.items[edge]

    # -- the graph --------------------------------------------------------------------------------------------

    def _trace_and_blame_cycle(self, source: int, target: int) -> bool:
        """Sweep for a path from `target` to `source`, with which the edge source -> target would close a cycle.

        If there is one, record it as premises, blame its decisions, and return True. If not, return False; the nodes
        that `target` reaches are then marked in `_reached_in`, and `_add_edge` moves those.

        All edges lead forwards in the order, so one pass over the positions between the two nodes finds every path.
        A path of facts is best, since it blames nothing. The sweep stops as soon as it has one.
        """
        self._sweep += 1
        first = self._position[target]
        last = self._position[source]
        if first > last:  # the new edge leads forwards too
            return False
        self._reach(target, NONE, NONE, NONE)
        # Real time has no edges: a node is also reached if a reached one ended before it began. To test that, two of
        # the reached nodes suffice. `earliest` ended first of all. `certain` ended first of those reached by facts.
        earliest = certain = NONE
        earliest_end = certain_end = NEVER
        for position in range(first, last):
            self.steps += 1
            node = self._order[position]

            # Does real time lead to this node?
            if certain_end < self._begun[node]:
                self._reach(node, certain, NONE, NONE)
            elif earliest_end < self._begun[node]:
                self._reach(node, earliest, NONE, self._path_decision[earliest])
            if self._reached_in[node] != self._sweep:
                continue

            # The node is reached. It may be the new `earliest` or `certain`.
            decision = self._path_decision[node]
            if self._ended[node] < earliest_end:
                earliest = node
                earliest_end = self._ended[node]
            if decision == NONE and self._ended[node] < certain_end:
                certain = node
                certain_end = self._ended[node]
                if certain_end < self._begun[source]:  # no better path can follow
                    break

            # Its edges reach further nodes.
            edge = self._first_edge[node]
            while edge != NONE:
                self.steps += 1
                latest_decision = max(decision, self._latest_decision.items[edge])
                self._reach(self._target.items[edge], node, edge, latest_decision)
                edge = self._next_edge.items[edge]
            if self._reached_in[source] == self._sweep and self._path_decision[source] == NONE:
                break  # facts alone reach the source

        # The loop stops short of the source. Does real time lead there?
        if certain_end < self._begun[source]:
            self._reach(source, certain, NONE, NONE)
        elif earliest_end < self._begun[source]:
            self._reach(source, earliest, NONE, self._path_decision[earliest])
        if self._reached_in[source] != self._sweep:
            return False
        self._blame_path_to(source)
        return True

    def _reach(self, node: int, before: int, edge: int, decision: int) -> None:
        """Note a path to `node`, whose last step is `edge` from `before`, and whose latest decision is `decision`.

        Of two paths, keep the one whose latest decision is earlier. `NONE`, for facts alone, is the earliest.
        """
        if self._reached_in[node] == self._sweep and self._path_decision[node] <= decision:
            return
        self._reached_in[node] = self._sweep
        self._path_decision[node] = decision
        self._path_node[node] = before
        self._path_edge[node] = edge

    def _blame_path_to(self, node: int) -> None:
        """Add the path of the last sweep to the premises of the next edge, and blame its decisions."""
        while node != NONE:
            edge = self._path_edge[node]
            self._premise_nodes.append(node)
            self._premise_edges.append(edge)
            node = self._path_node[node]
            if edge != NONE:
                self._blame_edge(edge)

    def _blame_edge(self, edge: int) -> None:
        """Blame the decisions on which an edge rests."""
        for n in range(self._decisions_start.items[edge], self._decisions_start.items[edge + 1]):
            self._blame(self._decisions.items[n])

    def _blame(self, decision: int) -> None:
        """Add a decision to the blamed ones, unless it is among them."""
        self.steps += self._blamed.size
        for n in range(self._blamed.size):
            if self._blamed.items[n] == decision:
                return
        self._blamed.append(decision)

    def _store_edge(
        self, requirement: int, source: int, target: int, other_source: int, other_target: int
    ) -> None:
        """Store an edge that rests on the blamed decisions, and link it to its source."""
        self._next_edge.append(self._first_edge[source])
        self._first_edge[source] = self._source.size  # the number of the new edge
        self._source.append(source)
        self._target.append(target)
        self._requirement.append(requirement)
        self._other_source.append(other_source)
        self._other_target.append(other_target)
        self._latest_decision.append(self._latest_blamed())
        for n in range(self._blamed.size):
            self._decisions.append(self._blamed.items[n])
        self._decisions_start.append(self._decisions.size)
        # All premises that were recorded since the previous edge now belong to this one.
        self._premises_start.append(self._premise_nodes.size)

    def _add_edge(
        self, requirement: int, source: int, target: int, other_source: int, other_target: int
    ) -> None:
        """Store an edge, and let the order follow it. The last sweep must have found that it closes no cycle."""
        self._store_edge(requirement, source, target, other_source, other_target)
        first = self._position[target]
        last = self._position[source]
        if first > last:  # the order follows the edge already
            return
        # Move the target, and all that it reaches, behind the source. The other nodes between them close up.
        self._undo_to(first)
        next_position = first
        postponed_count = 0
        for position in range(first, last + 1):
            node = self._order[position]
            if self._reached_in[node] == self._sweep:
                self._postponed[postponed_count] = node
                postponed_count += 1
            else:
                self._place(node, next_position)
                next_position += 1
        for n in range(postponed_count):
            self._place(self._postponed[n], next_position + n)

    def _place(self, node: int, position: int) -> None:
        self._order[position] = node
        self._position[node] = position

    # -- step 5: contradictions -------------------------------------------------------------------------------

    def _waive(self, requirement: int) -> None:
        """Give up a requirement that facts contradict. Its cycles are the premises recorded since the last edge."""
        if requirement != NONE:
            self._is_waived[requirement] = 1
        first_premise = self._premises_start.items[self._source.size]
        # One anomaly often causes further contradictions among the same transactions. They would crowd out the others.
        is_new = True
        for premise in range(first_premise, self._premise_nodes.size):
            if self._is_noted[self._premise_nodes.items[premise] >> self._split] == 1:
                is_new = False
        if is_new and len(self.contradictions) < CONTRADICTIONS_MAX:
            members: Any = self._transactions_behind(first_premise)
            self.contradictions.append(members)
            for t in members:
                self._is_noted[t] = 1
        # No edge is added, so discard these premises.
        self._premise_nodes.size = first_premise
        self._premise_edges.size = first_premise

    def _transactions_behind(self, first_premise: int) -> Any:
        """Return the transactions of the premises from this one on, of the premises of their edges, and so on."""
        transactions: Any = set()
        seen_edges: Any = set()
        pending: Vector = Vector()
        for premise in range(first_premise, self._premise_nodes.size):
            pending.append(premise)
        while pending.size > 0:
            self.steps += 1
            pending.size -= 1
            premise = pending.items[pending.size]
            transactions.add(self._premise_nodes.items[premise] >> self._split)
            edge = self._premise_edges.items[premise]
            if edge == NONE or edge in seen_edges:
                continue
            seen_edges.add(edge)
            for earlier in range(self._premises_start.items[edge], self._premises_start.items[edge + 1]):
                pending.append(earlier)
        return sorted(transactions)


use_compiled(globals())
