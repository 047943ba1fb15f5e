"""Prunes the search of append-only objects (strings and lists) by looking at future reads.

A read of such an object reveals, in order, everything appended since the last overwrite. So one future read rules out
most orders of the pending appends, which a plain search would enumerate first.

This applies only if `Problem.grows` is set: every operation is then *pure* (a read), an overwrite, or an append. It
implements the reductions R7 and R8 of `checkers.linear.search`, where they are justified.

The search passes the operations' returns in order, and the j-th return is *level* j. A level's `horizon` is the time of
that return: operations that were called before it are pending or finished, and the others are still to come. `used` is
the bit mask of the pending operations that are already linearized. Operations and states are numbers (see `Problem`).
"""

from __future__ import annotations

from bisect import bisect, bisect_left
from collections.abc import Iterator
from itertools import accumulate, chain

from splitbrain.checkers.linear.problem import NEVER, OVERWRITE, PURE, Levels, Problem


class Lookahead:
    """An index of the reads and overwrites that are still to come at each level."""

    def __init__(self, problem: Problem, levels: Levels) -> None:
        self.problem, self.levels = problem, levels
        effects = [problem.effect[kind] for kind in problem.kind]
        #: The pure operations in the order of their returns, and for each level how many of them returned before it.
        self.reads_by_return = [index for index in levels.rets if effects[index] == PURE]
        self.reads_returned_before = list(
            accumulate((effects[index] == PURE for index in levels.rets), initial=0)
        )
        #: The pure operations and the overwrites in the order of their calls, each with a list of those calls.
        self.reads_by_call = sorted(self.reads_by_return)
        self.read_calls = [problem.call[index] for index in self.reads_by_call]
        self.overwrites = [index for index, effect in enumerate(effects) if effect == OVERWRITE]
        self.overwrite_calls = [problem.call[index] for index in self.overwrites]
        self.indeterminate_overwrites = [index for index in self.overwrites if problem.ret[index] == NEVER]

    def is_hopeless(self, state: int, used: int, level: int) -> bool:
        """R7: whether some remaining read can never be satisfied from this state."""
        return any(
            not self._reachable_by_appends(state, index)
            and not self._reachable_by_overwrite(state, used, level, index)
            for index in (*self._pending_reads(used, level), *self._next_read(level))
        )

    def is_observable(self, state: int, used: int, level: int) -> bool:
        """R8: whether some remaining read may observe this state, or an extension of it.

        Reads that are called after the next uncalled read returns can be ignored. They follow it, and if it cannot
        observe the state, an overwrite must precede it.
        """
        if any(self._reachable_by_appends(state, index) for index in self._pending_reads(used, level)):
            return True
        for index in self._next_read(level):  # at most one
            # Try the reads that are called between this level's return and the return of that next read.
            horizon = self.problem.ret[self.levels.rets[level]]
            start, end = (
                bisect_left(self.read_calls, horizon),
                bisect(self.read_calls, self.problem.ret[index]),
            )
            return any(self._reachable_by_appends(state, other) for other in self.reads_by_call[start:end])
        return False

    def _reachable_by_appends(self, state: int, read: int) -> bool:
        """Whether appends alone may extend the state to the one that this read returned."""
        return self.problem.reaches(self.problem.kind[read], state)

    def _pending_reads(self, used: int, level: int) -> Iterator[int]:
        """Yield the pure operations that are pending and not yet linearized."""
        problem, bits = self.problem, self.levels.bit
        for index in self.levels.pending[level]:
            if problem.effect[problem.kind[index]] == PURE and not used & bits[index]:
                yield index

    def _next_read(self, level: int) -> Iterator[int]:
        """Yield the first to return of the pure operations that are not yet called, if there is one."""
        horizon = self.problem.ret[self.levels.rets[level]]
        for at in range(self.reads_returned_before[level], len(self.reads_by_return)):
            if self.problem.call[self.reads_by_return[at]] >= horizon:
                yield self.reads_by_return[at]
                return

    def _reachable_by_overwrite(self, state: int, used: int, level: int, read: int) -> bool:
        """Whether an overwrite that may precede the pure operation's return can lead to a state that satisfies it."""
        problem, bits = self.problem, self.levels.bit
        horizon = problem.ret[self.levels.rets[level]]
        start, end = (
            bisect_left(self.overwrite_calls, horizon),
            bisect(self.overwrite_calls, problem.ret[read]),
        )
        # The candidates: pending operations, overwrites called before the read returns, and indeterminate overwrites.
        to_come = chain(
            (index for index in self.levels.pending[level] if not used & bits[index]),
            self.overwrites[start:end],
            self.indeterminate_overwrites,
        )
        return any(
            problem.effect[problem.kind[index]] == OVERWRITE
            and problem.reaches(problem.kind[read], problem.next(problem.kind[index], state))
            for index in to_come
        )
