"""The combinator `reserve`, which divides the threads among generators.

The protocol is in `base`. A poll returns an *answer*: a pair of the next event (or `PENDING`) and the generator that
follows it. A `deaf` generator ignores updates. Sets of threads are bit masks, in which bit n stands for thread n.
"""

from __future__ import annotations

from typing import Any

from splitbrain.harness.definition.generators.base import (
    NOTHING,
    Answer,
    Context,
    Event,
    Generator,
    Pending,
    is_deaf,
    lift,
)
from splitbrain.harness.definition.generators.threads import compare_times, is_now, tentative, weighted_index


class _Reserve:
    """The state of `reserve`. `masks` holds the threads of each generator, and is computed on first use."""

    __slots__ = ("_all_threads", "_counts", "_generators", "deaf", "masks")

    def __init__(
        self,
        counts: tuple[int, ...],
        generators: tuple[Generator, ...],
        all_threads: int = -1,
        masks: tuple[int, ...] = (),
    ) -> None:
        self._counts = counts
        self._generators = generators
        self._all_threads = all_threads  # the context's threads when `masks` was computed; -1 before that
        self.masks = masks
        self.deaf = all(map(is_deaf, generators))

    def with_generators(self, generators: tuple[Generator, ...]) -> _Reserve:
        """Return a copy with these generators."""
        return _Reserve(self._counts, generators, self._all_threads, self.masks)

    def _assign_threads(self, context: Context) -> _Reserve:
        """Return a copy with the context's threads assigned: `counts` to each generator, and the rest to the last."""
        if self._all_threads == context.all:
            return self
        # The last generator has no count, but needs one thread unless it is empty.
        threads_for_last = 0 if self._generators[-1] is NOTHING else 1
        wanted = sum(self._counts) + threads_for_last
        available = context.all.bit_count()
        if wanted > available:
            raise ValueError(
                f"{available} threads are too few for a reserve of {wanted}, the last for the rest; "
                "raise the concurrency"
            )
        masks, unassigned = [], context.all
        for count in self._counts:
            rest = unassigned
            for _ in range(count):
                rest &= rest - 1  # remove the lowest thread
            masks.append(unassigned & ~rest)
            unassigned = rest
        return _Reserve(self._counts, self._generators, context.all, (*masks, unassigned))

    def op(self, context: Context) -> Answer | None:
        return self._assign_threads(context).poll_generators(context)

    def poll_generators(self, context: Context) -> Answer | None:
        """Return the earliest operation of any generator. Ties are broken at random, weighted by thread count."""
        masks = self.masks
        # Fast path: poll one generator, chosen by thread count, and skip the others if its operation is due now.
        sampled_index = weighted_index(context.dice.random(), tuple(map(int.bit_count, masks)))
        sampled_answer = self._generators[sampled_index].op(context.only(masks[sampled_index]))
        if sampled_answer is not None and is_now(sampled_answer, context):
            return (
                sampled_answer[0],
                self.with_generators(
                    (
                        *self._generators[:sampled_index],
                        sampled_answer[1],
                        *self._generators[sampled_index + 1 :],
                    )
                ),
            )
        # Poll the others too, and take the earliest operation.
        best: Answer | None = None
        best_index = -1
        tied_threads = 0
        any_pending = False
        for n, mask in enumerate(masks):
            answer = sampled_answer if n == sampled_index else self._generators[n].op(context.only(mask))
            if answer is None:
                continue
            any_pending = any_pending or isinstance(answer[0], Pending)
            order = compare_times(answer, best)
            thread_count = mask.bit_count()
            if order == 0:  # break ties by weighted reservoir sampling
                tied_threads += thread_count
                if context.dice.random() * tied_threads >= thread_count:
                    continue
            elif order > 0:
                continue
            else:
                tied_threads = thread_count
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
        for n, mask in enumerate(state.masks):
            if mask >> event.thread & 1:
                successor = self._generators[n].update(context.only(mask), event)
                if successor is not self._generators[n]:
                    return state.with_generators(
                        (*self._generators[:n], successor, *self._generators[n + 1 :])
                    )
        return state


def reserve(*parts: Any) -> Generator:
    """Reserve a number of threads for each generator, and give the remaining threads to the last.

    An example is ``reserve(5, writes, 10, cas, reads)``. Threads are counted within the current context, so each group
    of `concurrent_keys` can divide its own threads.

    >>> from splitbrain.generators import ask, limit, repeat
    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> events = quick(limit(50, reserve(1, repeat(ask("write")), repeat(ask("read")))), concurrency=3)
    >>> sorted({(event.thread, event.f) for event in events})
    [(0, 'write'), (1, 'read'), (2, 'read')]
    """
    counts = parts[:-1:2]  # the arguments alternate: count, generator, count, generator, ..., last generator
    if len(parts) % 2 == 0 or not all(isinstance(count, int) and count >= 0 for count in counts):
        raise ValueError(
            "reserve takes a number of threads before each generator, and a last one for the rest"
        )
    generators = (*parts[1:-1:2], parts[-1])
    return _Reserve(counts, tuple(lift(generator) for generator in generators))
