"""Combinators that assign generators to threads, interleave them, and synchronize them.

Each public combinator wraps a private class that implements the protocol in `base`. A poll (`op`) returns an *answer*:
a pair of the next event (or `PENDING`) and the generator that follows it; or None if the generator is exhausted. A
`deaf` generator ignores updates. Sets of threads are bit masks, in which bit n stands for thread n.

`Context.all` and `Context.free` are the sets of all threads and of the idle ones, and `Context.dice` is the seeded
random number generator. `Liftable` is any value that `lift` can convert to a generator, such as a list or a function.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

import msgspec

from splitbrain.harness.definition.generators.base import (
    NOTHING,
    PENDING,
    Answer,
    Context,
    Event,
    Generator,
    Liftable,
    Pending,
    is_deaf,
    lift,
)

Threads = Iterable[int] | Callable[[int], bool]


def _thread_mask(threads: Threads, context: Context) -> int:
    """Return the bit mask of the context's threads that `threads` selects."""
    if callable(threads):
        return sum(1 << n for n in range(len(context.processes)) if context.all >> n & 1 and threads(n))
    return sum(1 << n for n in threads) & context.all


class _On:
    """A generator restricted to the threads that `choose` selects from the context."""

    __slots__ = ("_choose", "_generator", "deaf")

    def __init__(self, choose: Callable[[Context], int], generator: Generator) -> None:
        self._choose = choose
        self._generator = generator
        self.deaf = is_deaf(generator)

    def op(self, context: Context) -> Answer | None:
        answer = self._generator.op(context.only(self._choose(context)))
        if answer is None:
            return None
        event, successor = answer
        return (event, NOTHING if successor is NOTHING else _On(self._choose, successor))

    def update(self, context: Context, event: Event) -> Generator:
        threads = self._choose(context)
        if not threads >> event.thread & 1:
            return self
        successor = self._generator.update(context.only(threads), event)
        return self if successor is self._generator else _On(self._choose, successor)


def on_threads(threads: Threads, generator: Liftable) -> Generator:
    """Restrict a generator to some threads, given as numbers or as a predicate. It sees no other threads.

    >>> from splitbrain.generators import ask, repeat
    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> {event.thread for event in quick(on_threads([1], repeat(ask("read"), 9)), concurrency=3)}
    {1}
    """
    chosen = threads if callable(threads) else tuple(threads)
    return _On(lambda context: _thread_mask(chosen, context), lift(generator))


def _clients(context: Context) -> int:
    return context.all & ~context.nemesis


def _nemesis(context: Context) -> int:
    return context.all & context.nemesis


def clients(generator: Liftable, nemesis_generator: Liftable = None) -> Generator:
    """Run a generator on the client threads, and optionally `nemesis_generator` on the nemesis thread.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import simulate
    >>> [event.process for event in simulate(clients(ask("read"), ask("kill"))) if event.kind == "invoke"]
    [1, 'nemesis']
    """
    restricted = _On(_clients, lift(generator))
    return restricted if nemesis_generator is None else any_of(restricted, nemesis(nemesis_generator))


def nemesis(generator: Liftable, client_generator: Liftable = None) -> Generator:
    """Run a generator on the nemesis thread, and optionally `client_generator` on the client threads.

    >>> from splitbrain.generators import ask
    >>> nemesis(ask("kill")).op(Context.start(2))[0].process
    'nemesis'
    """
    restricted = _On(_nemesis, lift(generator))
    return restricted if client_generator is None else any_of(restricted, clients(client_generator))


class _Any:
    """The state of `any_of`, or of `shortest_any` if `shortest` is set."""

    __slots__ = ("_generators", "_shortest", "_weights", "deaf")

    def __init__(
        self, generators: tuple[Generator, ...], weights: tuple[int, ...], *, shortest: bool = False
    ) -> None:
        self._generators = generators
        self.deaf = all(map(is_deaf, generators))
        self._weights = weights
        self._shortest = shortest

    def op(self, context: Context) -> Answer | None:
        # Find the earliest answer. `tied_weight` is the total weight of the generators that are tied for it.
        best: Answer | None = None
        best_index, tied_weight = -1, 0
        any_pending = False
        for n, generator in enumerate(self._generators):
            answer = generator.op(context)
            if answer is None:
                if self._shortest:
                    return None
                continue
            any_pending = any_pending or isinstance(answer[0], Pending)
            order = compare_times(answer, best)
            if order == 0:  # break ties by weighted reservoir sampling
                tied_weight += self._weights[n]
                if context.dice.random() * tied_weight >= self._weights[n]:
                    continue
            elif order > 0:
                continue
            else:
                tied_weight = self._weights[n]
            best, best_index = answer, n
        if best is None:
            return None
        generators = (*self._generators[:best_index], best[1], *self._generators[best_index + 1 :])
        event = tentative(best[0], context) if any_pending else best[0]
        return (event, _Any(generators, self._weights, shortest=self._shortest))

    def update(self, context: Context, event: Event) -> Generator:
        generators = tuple(generator.update(context, event) for generator in self._generators)
        if all(new is old for new, old in zip(generators, self._generators, strict=True)):
            return self
        return _Any(generators, self._weights, shortest=self._shortest)


def tentative(event: Event | Pending, context: Context) -> Event | Pending:
    """Mark a future event as tentative, because a pending generator may still produce an earlier one."""
    if isinstance(event, Pending) or event.time_us <= context.time_us:
        return event
    return msgspec.structs.replace(event, tentative=True)


def compare_times(answer: Answer, best: Answer | None) -> int:
    """Compare `answer` with the best so far: negative if it is earlier, 0 for a tie, positive if later or pending."""
    if best is None:
        return -1
    if isinstance(answer[0], Pending):
        return 1
    if isinstance(best[0], Pending):
        return -1
    return (answer[0].time_us > best[0].time_us) - (answer[0].time_us < best[0].time_us)  # 1, 0 or -1


def any_of(*generators: Liftable, weights: Iterable[int] | None = None) -> Generator:
    """Take each operation from the generator whose next one is earliest. Break ties at random, using `weights`.

    Every generator receives every update.

    >>> from splitbrain.generators import ask, delay, repeat
    >>> from splitbrain.harness.definition.generators.simulate import simulate
    >>> both = any_of(delay(2, repeat(ask("slow"), 2)), delay(1, repeat(ask("fast"), 3)))
    >>> [event.time_us // 1_000_000 for event in simulate(both) if event.kind == "invoke"]
    [0, 0, 1, 2, 2]
    """
    lifted = tuple(lift(generator) for generator in generators)
    return _Any(lifted, _weights(weights, len(lifted)))


def _weights(weights: Iterable[int] | None, count: int) -> tuple[int, ...]:
    """Validate the weights and return one for each generator; by default all are 1."""
    if weights is None:
        return (1,) * count
    given = tuple(weights)
    if len(given) != count or min(given, default=0) < 0 or not sum(given):
        raise ValueError(
            f"the weights {given} are not for {count} generators; give each one, not all of them 0"
        )
    return given


def shortest_any(*generators: Liftable) -> Generator:
    """Combine generators like `any_of`, but stop as soon as one of them is exhausted.

    >>> from splitbrain.generators import ask, repeat, delay
    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> [event.f for event in quick(shortest_any(delay(1, repeat(ask("read"))), delay(1, [ask("stop")])))].count("stop")
    1
    """
    lifted = tuple(lift(generator) for generator in generators)
    return _Any(lifted, (1,) * len(lifted), shortest=True)


def is_now(answer: Answer, context: Context) -> bool:
    """Whether the operation is due now, so that no other can be earlier."""
    event = answer[0]
    return isinstance(event, Event) and event.time_us <= context.time_us


class _Each:
    """An independent copy of the generator `initial` for each thread or process, created on first use.

    `copies` maps a thread to its process and that process's generator.
    """

    __slots__ = ("_by_process", "_copies", "_initial")

    def __init__(
        self, initial: Generator, copies: dict[int, tuple[int | str, Generator]], *, by_process: bool
    ) -> None:
        self._initial = initial
        self._copies = copies
        self._by_process = by_process

    def _generator_for(self, thread: int, context: Context) -> Generator:
        """Return the thread's copy; `initial` if it has none yet, or if the copy belongs to an earlier process."""
        process, generator = self._copies.get(thread, (None, self._initial))
        return self._initial if self._by_process and process != context.processes[thread] else generator

    def op(self, context: Context) -> Answer | None:
        best: Answer | None = None
        best_thread, ties = -1, 0
        any_busy = False
        for thread in range(len(context.processes)):
            if not context.all >> thread & 1:
                continue
            if not context.free >> thread & 1:
                any_busy = True  # a busy thread may have more operations once it is idle
                continue
            answer = self._generator_for(thread, context).op(context.only(1 << thread))
            if answer is None:
                continue
            order = compare_times(answer, best)
            if order == 0:  # choose uniformly among ties, by reservoir sampling
                ties += 1
                if context.dice.random() * ties >= 1:
                    continue
            elif order > 0:
                continue
            else:
                ties = 1
            best, best_thread = answer, thread
        if best is None:
            return (PENDING, self) if any_busy else None
        return (best[0], self._with_generator(best_thread, context, best[1]))

    def _with_generator(self, thread: int, context: Context, generator: Generator) -> _Each:
        copies = {**self._copies, thread: (context.processes[thread], generator)}
        return _Each(self._initial, copies, by_process=self._by_process)

    def update(self, context: Context, event: Event) -> Generator:
        if not context.all >> event.thread & 1:
            return self
        if context.processes[event.thread] != event.process and self._by_process:
            return self  # the event belongs to an earlier process of this thread
        before = self._generator_for(event.thread, context)
        successor = before.update(context.only(1 << event.thread), event)
        return self if successor is before else self._with_generator(event.thread, context, successor)


def each_thread(generator: Liftable) -> Generator:
    """Run an independent copy of the generator on each thread.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> sorted((event.thread, event.f) for event in quick(each_thread([ask("a"), ask("b")])))
    [(0, 'a'), (0, 'b'), (1, 'a'), (1, 'b')]
    """
    return _Each(lift(generator), {}, by_process=False)


def each_process(generator: Liftable) -> Generator:
    """Run an independent copy of the generator for each process: a thread starts over after an ``info`` outcome.

    >>> from splitbrain.generators import ask, limit
    >>> from splitbrain.harness.definition.generators.simulate import after_ms, simulate
    >>> events = simulate(limit(4, each_process([ask("a"), ask("b")])), concurrency=1, nemesis=False,
    ...                   complete=after_ms(1, "info"))
    >>> [(event.process, event.f) for event in events if event.kind == "invoke"]
    [(0, 'a'), (1, 'a'), (2, 'a'), (3, 'a')]
    """
    return _Each(lift(generator), {}, by_process=True)


class _Mix:
    """The state of `mix`.

    The random number that selects the next generator (`draw`) is chosen right after the previous operation, so repeated
    polls agree. If the selected generator is pending, another one substitutes and the number is kept, so the selected
    generator goes next once it is ready.
    """

    __slots__ = ("_draw", "_generators", "_weights", "deaf")

    def __init__(
        self,
        generators: tuple[Generator, ...],
        weights: tuple[int, ...],
        draw: float | None,
        *,
        deaf: bool | None = None,
    ) -> None:
        self._generators = generators
        self.deaf = all(map(is_deaf, generators)) if deaf is None else deaf
        self._weights = weights
        self._draw = draw

    def op(self, context: Context) -> Answer | None:
        generators, weights = self._generators, self._weights
        draw = self._draw if self._draw is not None else context.dice.random()
        while generators:
            index = weighted_index(draw, weights)
            answer = generators[index].op(context)
            if answer is not None:
                is_pending = isinstance(answer[0], Pending)
                if is_pending and context.free:
                    index, answer = _next_ready(generators, index, answer, context)
                event, successor = answer
                event = tentative(event, context) if is_pending else event
                generators = (*generators[:index], successor, *generators[index + 1 :])
                next_draw = draw if is_pending else context.dice.random()
                # If all were deaf, only the successor can change that. Otherwise None has the constructor check them.
                deaf = is_deaf(successor) if self.deaf else None
                return (event, _Mix(generators, weights, next_draw, deaf=deaf))
            # The selected generator is exhausted: remove it, and select again.
            generators = (*generators[:index], *generators[index + 1 :])
            weights = (*weights[:index], *weights[index + 1 :])
        return None

    def update(self, context: Context, event: Event) -> Generator:
        generators = tuple(generator.update(context, event) for generator in self._generators)
        if all(new is old for new, old in zip(generators, self._generators, strict=True)):
            return self
        return _Mix(generators, self._weights, self._draw)


def _next_ready(
    generators: tuple[Generator, ...], index: int, pending: Answer, context: Context
) -> tuple[int, Answer]:
    """Return the index and result of the next generator in cyclic order that is ready; else `index` and `pending`."""
    for step in range(1, len(generators)):
        other = (index + step) % len(generators)
        answer = generators[other].op(context)
        if answer is not None and not isinstance(answer[0], Pending):
            return other, answer
    return index, pending


def weighted_index(draw: float, weights: tuple[int, ...]) -> int:
    """Map a random number in [0, 1) to an index, with probability proportional to its weight."""
    left = draw * sum(weights)
    for index, weight in enumerate(weights):
        left -= weight
        if left < 0:
            return index
    return len(weights) - 1


def mix(*generators: Liftable, weights: Iterable[int] | None = None) -> Generator:
    """Take each operation from a generator chosen at random, using `weights`, until all are exhausted.

    If the chosen generator has no operation ready, another takes its turn. Every generator receives every update.

    >>> from splitbrain.generators import ask, limit, repeat
    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> fs = [event.f for event in quick(limit(1000, mix(repeat(ask("r")), repeat(ask("w")), weights=(3, 1))))]
    >>> 700 < fs.count("r") < 800
    True
    """
    lifted = tuple(lift(generator) for generator in generators)
    return _Mix(lifted, _weights(weights, len(lifted)), None)


class _FlipFlop:
    __slots__ = ("_next", "_other", "deaf")

    def __init__(self, following: Generator, other: Generator) -> None:
        self._next = following
        self._other = other
        self.deaf = is_deaf(following) and is_deaf(other)

    def op(self, context: Context) -> Answer | None:
        answer = self._next.op(context)
        if answer is None:
            return None
        event, successor = answer
        if isinstance(event, Pending):
            return (event, _FlipFlop(successor, self._other))
        return (event, _FlipFlop(self._other, successor))

    def update(self, context: Context, event: Event) -> Generator:
        next_generator, other = self._next.update(context, event), self._other.update(context, event)
        return (
            self
            if next_generator is self._next and other is self._other
            else _FlipFlop(next_generator, other)
        )


def flip_flop(first: Liftable, second: Liftable) -> Generator:
    """Alternate between the operations of two generators, until one of them is exhausted.

    >>> from splitbrain.generators import ask, repeat
    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> [event.f for event in quick(flip_flop(repeat(ask("start"), 2), repeat(ask("stop"))))]
    ['start', 'stop', 'start', 'stop']
    """
    return _FlipFlop(lift(first), lift(second))


class _Synchronize:
    __slots__ = ("_generator", "deaf")

    def __init__(self, generator: Generator) -> None:
        self._generator = generator
        self.deaf = is_deaf(generator)

    def op(self, context: Context) -> Answer | None:
        if context.free != context.all:
            return (PENDING, self)
        return self._generator.op(context)

    def update(self, context: Context, event: Event) -> Generator:
        successor = self._generator.update(context, event)
        return self if successor is self._generator else _Synchronize(successor)


def synchronize(generator: Liftable) -> Generator:
    """Start a generator once all threads are idle. A single hanging operation therefore blocks it.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import simulate
    >>> events = simulate([ask("a"), synchronize(ask("b"))])
    >>> [(event.f, event.kind) for event in events]
    [('a', 'invoke'), ('a', 'ok'), ('b', 'invoke'), ('b', 'ok')]
    """
    return _Synchronize(lift(generator))


def phases(*generators: Liftable) -> Generator:
    """Run generators in order, starting each after all operations of the previous one have completed.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import simulate
    >>> [event.f for event in simulate(phases(ask("write"), ask("read"))) if event.kind == "ok"]
    ['write', 'read']
    """
    return lift([synchronize(generator) for generator in generators])


def then(second: Liftable, first: Liftable) -> Generator:
    """Run `first`, wait for all its operations to complete, and then run `second`.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> [event.f for event in quick(then(ask("read"), ask("write")))]
    ['write', 'read']
    """
    return lift([first, synchronize(second)])
