"""Prunes the search of append-only objects (strings and lists) by looking at future reads.

A read of such an object reveals, in order, everything appended since the last overwrite. So one future read rules out
most orders of the pending appends, which a plain search would enumerate first.

This applies only if `Problem.grows` is set: every operation is then pure (a read), an overwrite, or blind (an append).
It implements the reductions R7 and R8 of `checkers.linear.search`, where they are justified. As there, a *level* is a
return, and `used` is the mask of the pending operations that are already linearized.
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
        self.pure = [index for index in levels.rets if effects[index] == PURE]
        self.pure_returned = list(accumulate((effects[index] == PURE for index in levels.rets), initial=0))
        #: The pure operations and the overwrites in the order of their calls, each with a list of those calls.
        self.pure_called = sorted(self.pure)
        self.pure_calls = [problem.call[index] for index in self.pure_called]
        self.overwrites = [index for index, effect in enumerate(effects) if effect == OVERWRITE]
        self.overwrite_calls = [problem.call[index] for index in self.overwrites]
        self.indeterminate_overwrites = [index for index in self.overwrites if problem.ret[index] == NEVER]

    def hopeless(self, state: int, used: int, level: int) -> bool:
        """R7: whether some remaining read can never be satisfied from this state."""
        return any(
            not self._reached(state, index) and not self._reachable_by_overwrite(state, used, level, index)
            for index in (*self._pending_reads(used, level), *self._next_read(level))
        )

    def seen(self, state: int, used: int, level: int) -> bool:
        """R8: whether some remaining read may observe this state, or an extension of it.

        Reads that are called after the next uncalled read returns can be ignored. They follow it, and if it cannot
        observe the state, an overwrite must precede it.
        """
        if any(self._reached(state, index) for index in self._pending_reads(used, level)):
            return True
        for index in self._next_read(level):
            horizon = self.problem.ret[self.levels.rets[level]]
            start, end = (
                bisect_left(self.pure_calls, horizon),
                bisect(self.pure_calls, self.problem.ret[index]),
            )
            return any(self._reached(state, other) for other in self.pure_called[start:end])
        return False

    def _reached(self, state: int, pure: int) -> bool:
        return self.problem.reaches(self.problem.kind[pure], state)

    def _pending_reads(self, used: int, level: int) -> Iterator[int]:
        """Yield the pure operations that are pending and not yet linearized."""
        problem, bits = self.problem, self.levels.bit
        for index in self.levels.pending[level]:
            if problem.effect[problem.kind[index]] == PURE and not used & bits[index]:
                yield index

    def _next_read(self, level: int) -> Iterator[int]:
        """Yield the first to return of the pure operations that are not yet called, if there is one."""
        horizon = self.problem.ret[self.levels.rets[level]]
        for at in range(self.pure_returned[level], len(self.pure)):
            if self.problem.call[self.pure[at]] >= horizon:
                yield self.pure[at]
                return

    def _reachable_by_overwrite(self, state: int, used: int, level: int, pure: int) -> bool:
        """Whether an overwrite that may precede the pure operation's return can lead to a state that satisfies it."""
        problem, bits = self.problem, self.levels.bit
        horizon = problem.ret[self.levels.rets[level]]
        start, end = (
            bisect_left(self.overwrite_calls, horizon),
            bisect(self.overwrite_calls, problem.ret[pure]),
        )
        to_come = chain(
            (index for index in self.levels.pending[level] if not used & bits[index]),
            self.overwrites[start:end],
            self.indeterminate_overwrites,
        )
        return any(
            problem.effect[problem.kind[index]] == OVERWRITE
            and problem.reaches(problem.kind[pure], problem.next(problem.kind[index], state))
            for index in to_come
        )
