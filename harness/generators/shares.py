"""The combinator `reserve`, which divides the threads among generators."""

from __future__ import annotations

from typing import Any

from splitbrain.harness.generators.base import (
    NOTHING,
    Answer,
    Context,
    Event,
    Generator,
    Pending,
    is_deaf,
    lift,
)
from splitbrain.harness.generators.threads import is_now, soonest, tentative, weighted_index


class _Reserve:
    """The state of `reserve`. `ranges` holds the bit mask of each generator's threads, computed on first use."""

    __slots__ = ("_counts", "_everyone", "_generators", "deaf", "ranges")

    def __init__(
        self,
        counts: tuple[int, ...],
        generators: tuple[Generator, ...],
        everyone: int = -1,
        ranges: tuple[int, ...] = (),
    ) -> None:
        self._counts = counts
        self._generators = generators
        self._everyone = everyone  # the mask of all threads, for which `ranges` was computed
        self.ranges = ranges
        self.deaf = all(map(is_deaf, generators))

    def with_generators(self, generators: tuple[Generator, ...]) -> _Reserve:
        """Return a copy with these generators."""
        return _Reserve(self._counts, generators, self._everyone, self.ranges)

    def _assign_threads(self, context: Context) -> _Reserve:
        """Return a copy with the context's threads assigned: `counts` to each generator, and the rest to the last."""
        if self._everyone == context.all:
            return self
        wanted, available = sum(self._counts) + (self._generators[-1] is not NOTHING), context.all.bit_count()
        if wanted > available:
            raise ValueError(
                f"{available} threads are too few for a reserve of {wanted}, the last for the rest; "
                "raise the concurrency"
            )
        ranges, unassigned = [], context.all
        for count in self._counts:
            rest = unassigned
            for _ in range(count):
                rest &= rest - 1
            ranges.append(unassigned & ~rest)
            unassigned = rest
        return _Reserve(self._counts, self._generators, context.all, (*ranges, unassigned))

    def op(self, context: Context) -> Answer | None:
        return self._assign_threads(context).soonest(context)

    def soonest(self, context: Context) -> Answer | None:
        """Return the earliest operation of any generator. Ties are broken at random, weighted by thread count."""
        ranges = self.ranges
        # Fast path: poll one generator, chosen by thread count, and skip the others if its operation is due now.
        first = weighted_index(context.dice.random(), tuple(map(int.bit_count, ranges)))
        chosen = self._generators[first].op(context.only(ranges[first]))
        if chosen is not None and is_now(chosen, context):
            return (
                chosen[0],
                self.with_generators((*self._generators[:first], chosen[1], *self._generators[first + 1 :])),
            )
        best: Answer | None = None
        best_index = -1
        weight = 0
        any_pending = False
        for n, bits in enumerate(ranges):
            answer = chosen if n == first else self._generators[n].op(context.only(bits))
            if answer is None:
                continue
            any_pending = any_pending or isinstance(answer[0], Pending)
            order = soonest(answer, best)
            size = bits.bit_count()
            if order == 0:
                weight += size
                if context.dice.random() * weight >= size:
                    continue
            elif order > 0:
                continue
            else:
                weight = size
            best, best_index = answer, n
        if best is None:
            return None
        event = tentative(best[0], context) if any_pending else best[0]
        return (
            event,
            self.with_generators(
                (*self._generators[:best_index], best[1], *self._generators[best_index + 1 :])
            ),
        )

    def update(self, context: Context, event: Event) -> Generator:
        state = self._assign_threads(context)
        for n, bits in enumerate(state.ranges):
            if bits >> event.thread & 1:
                after = self._generators[n].update(context.only(bits), event)
                if after is not self._generators[n]:
                    return state.with_generators((*self._generators[:n], after, *self._generators[n + 1 :]))
        return state


def reserve(*parts: Any) -> Generator:
    """Reserve a number of threads for each generator, and give the remaining threads to the last.

    An example is ``reserve(5, writes, 10, cas, reads)``. Threads are counted within the current context, so each group
    of `concurrent_keys` can divide its own threads.

    >>> from splitbrain.harness.generators import ask, limit, repeat
    >>> from splitbrain.harness.generators.simulate import quick
    >>> events = quick(limit(50, reserve(1, repeat(ask("write")), repeat(ask("read")))), concurrency=3)
    >>> sorted({(event.thread, event.f) for event in events})
    [(0, 'write'), (1, 'read'), (2, 'read')]
    """
    if len(parts) % 2 == 0 or not all(isinstance(count, int) and count >= 0 for count in parts[:-1:2]):
        raise ValueError(
            "reserve takes a number of threads before each generator, and a last one for the rest"
        )
    return _Reserve(parts[:-1:2], tuple(lift(generator) for generator in (*parts[1:-1:2], parts[-1])))
