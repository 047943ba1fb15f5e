"""Combinators that limit, repeat or block a generator.

Each public function wraps a private class that implements the protocol in `base`: `op` returns the next event (or
`PENDING`) and the generator that follows it, or None at the end. A `deaf` generator ignores updates. Sets of threads
are bit masks. For `repeat` and `cycle`, a negative count means forever.
"""

from __future__ import annotations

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


class _Limit:
    __slots__ = ("_generator", "_left", "deaf")

    def __init__(self, left: int, generator: Generator) -> None:
        self._left = left
        self._generator = generator
        self.deaf = is_deaf(generator)

    def op(self, context: Context) -> Answer | None:
        if self._left <= 0:
            return None
        answer = self._generator.op(context)
        if answer is None:
            return None
        event, successor = answer
        if isinstance(event, Pending):
            return (event, _Limit(self._left, successor))
        return (event, _Limit(self._left - 1, successor) if self._left > 1 else NOTHING)

    def update(self, context: Context, event: Event) -> Generator:
        successor = self._generator.update(context, event)
        return self if successor is self._generator else _Limit(self._left, successor)


def limit(count: int, generator: Liftable) -> Generator:
    """Limit a generator to at most `count` operations.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> len(quick(limit(3, repeat(ask("read")))))
    3
    """
    return _Limit(count, lift(generator))


def once(generator: Liftable) -> Generator:
    """Limit a generator to at most one operation.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> len(quick(once(repeat(ask("read")))))
    1
    """
    return limit(1, generator)


class _Repeat:
    __slots__ = ("_generator", "_left", "deaf")

    def __init__(self, left: int, generator: Generator) -> None:
        self._left = left
        self._generator = generator
        self.deaf = is_deaf(generator)

    def op(self, context: Context) -> Answer | None:
        if not self._left:
            return None
        answer = self._generator.op(context)
        if answer is None:
            return None
        event = answer[0]
        if isinstance(event, Pending):
            return (event, self)
        return (event, _Repeat(self._left - 1, self._generator) if self._left > 0 else self)

    def update(self, context: Context, event: Event) -> Generator:
        successor = self._generator.update(context, event)
        return self if successor is self._generator else _Repeat(self._left, successor)


def repeat(generator: Liftable, count: int = -1) -> Generator:
    """Repeat a generator's first operation forever, or `count` times. The generator does not advance.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> [event.f for event in quick(repeat([ask("a"), ask("b")], 3))]
    ['a', 'a', 'a']
    """
    return _Repeat(count, lift(generator))


class _Cycle:
    __slots__ = ("_current", "_left", "_original", "deaf")

    def __init__(self, left: int, original: Generator, current: Generator) -> None:
        self._left = left
        self._original = original
        self._current = current
        self.deaf = is_deaf(current) and is_deaf(original)

    def op(self, context: Context) -> Answer | None:
        if not self._left:
            return None
        answer = self._current.op(context)
        left = self._left
        if answer is None:
            # This pass is over: start the next from the original generator, unless it was the last.
            left -= 1
            answer = self._original.op(context) if left else None
        return None if answer is None else (answer[0], _Cycle(left, self._original, answer[1]))

    def update(self, context: Context, event: Event) -> Generator:
        successor = self._current.update(context, event)
        return self if successor is self._current else _Cycle(self._left, self._original, successor)


def cycle(generator: Liftable, count: int = -1) -> Generator:
    """Repeat a whole generator forever, or `count` times.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> [event.f for event in quick(cycle([ask("a"), ask("b")], 2))]
    ['a', 'b', 'a', 'b']
    """
    original = lift(generator)
    return _Cycle(count, original, original)


class _ProcessLimit:
    __slots__ = ("_count", "_counted_processes", "_generator", "deaf")

    def __init__(self, count: int, generator: Generator, counted_processes: frozenset[int | str]) -> None:
        self._count = count
        self._generator = generator
        self.deaf = is_deaf(generator)
        self._counted_processes = counted_processes

    def _restrict(self, context: Context) -> Context:
        """Restrict the context to its first `count` threads."""
        surplus = context.all.bit_count() - self._count
        if surplus <= 0:
            return context
        threads = context.all
        for _ in range(surplus):
            threads &= ~(1 << (threads.bit_length() - 1))  # remove the highest thread
        return context.only(threads)

    def op(self, context: Context) -> Answer | None:
        context = self._restrict(context)
        answer = self._generator.op(context)
        if answer is None:
            return None
        event, successor = answer
        if isinstance(event, Pending):
            return (event, _ProcessLimit(self._count, successor, self._counted_processes))
        # Count the current process of every thread, since any of them could have taken this operation.
        current_processes = _processes(context)
        counted_processes = (
            self._counted_processes
            if current_processes <= self._counted_processes
            else self._counted_processes | current_processes
        )
        return (
            (event, _ProcessLimit(self._count, successor, counted_processes))
            if len(counted_processes) <= self._count
            else None
        )

    def update(self, context: Context, event: Event) -> Generator:
        successor = self._generator.update(self._restrict(context), event)
        return (
            self
            if successor is self._generator
            else _ProcessLimit(self._count, successor, self._counted_processes)
        )


def _processes(context: Context) -> frozenset[int | str]:
    return frozenset(process for n, process in enumerate(context.processes) if context.all >> n & 1)


def process_limit(count: int, generator: Liftable) -> Generator:
    """Stop a generator when more than `count` processes could have performed its operations.

    If there are more than `count` threads, only the first `count` are used. Each ``info`` outcome consumes a process,
    so this bounds the number of concurrent indeterminate operations, which make checking expensive.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import after_ms, simulate
    >>> events = simulate(process_limit(4, repeat(ask("read"))), nemesis=False, complete=after_ms(1, "info"))
    >>> sorted({event.process for event in events})
    [0, 1, 2, 3]
    """
    return _ProcessLimit(count, lift(generator), frozenset())


class _ConcurrencyLimit:
    __slots__ = ("_count", "_generator", "deaf")

    def __init__(self, count: int, generator: Generator) -> None:
        self._count = count
        self._generator = generator
        self.deaf = is_deaf(generator)

    def op(self, context: Context) -> Answer | None:
        if (context.all & ~context.free).bit_count() >= self._count:
            return (PENDING, self)
        answer = self._generator.op(context)
        return None if answer is None else (answer[0], _ConcurrencyLimit(self._count, answer[1]))

    def update(self, context: Context, event: Event) -> Generator:
        successor = self._generator.update(context, event)
        return self if successor is self._generator else _ConcurrencyLimit(self._count, successor)


def concurrency_limit(count: int, generator: Liftable) -> Generator:
    """Block a generator while `count` or more threads are busy.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import simulate
    >>> events = simulate(concurrency_limit(1, repeat(ask("read"), 2)), nemesis=False)
    >>> [event.kind for event in events]
    ['invoke', 'ok', 'invoke', 'ok']
    """
    return _ConcurrencyLimit(count, lift(generator))


class _UntilOk:
    """The state of `until_ok`. `in_flight` holds the processes that are performing an operation of this generator."""

    __slots__ = ("_generator", "_in_flight")

    def __init__(self, generator: Generator, in_flight: frozenset[int | str]) -> None:
        self._generator = generator
        self._in_flight = in_flight

    def op(self, context: Context) -> Answer | None:
        answer = self._generator.op(context)
        if answer is None:
            return None
        event, successor = answer
        in_flight = self._in_flight if isinstance(event, Pending) else self._in_flight | {event.process}
        return (event, _UntilOk(successor, in_flight))

    def update(self, context: Context, event: Event) -> Generator:
        successor = self._generator.update(context, event)
        if event.kind == "invoke" or event.process not in self._in_flight:
            return self if successor is self._generator else _UntilOk(successor, self._in_flight)
        return NOTHING if event.kind == "ok" else _UntilOk(successor, self._in_flight - {event.process})


def until_ok(generator: Liftable) -> Generator:
    """Run a generator until one of its own operations succeeds.

    >>> from splitbrain.generators import ask
    >>> from splitbrain.harness.definition.generators.simulate import simulate
    >>> kinds = iter(["fail", "fail", "ok"])
    >>> events = simulate(until_ok(repeat(ask("read"))), concurrency=1, nemesis=False,
    ...                   complete=lambda event, context: (10, next(kinds), None))
    >>> [event.kind for event in events if event.kind != "invoke"]
    ['fail', 'fail', 'ok']
    """
    return _UntilOk(lift(generator), frozenset())
