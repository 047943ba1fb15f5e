"""Combinators that control when operations happen.

Each public function wraps a private class that implements the protocol in `base`: `op` returns the next event (or
`PENDING`) and the generator that follows it, or None at the end. A `deaf` generator ignores updates.
"""

from __future__ import annotations

from collections.abc import Callable

from splitbrain.harness.definition.generators.base import (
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

US_PER_S = 1_000_000
WINDOWS_MAX = 1_000_000  # more consecutive windows without an operation are an error


class _TimeLimit:
    __slots__ = ("_end_us", "_generator", "_limit_us", "deaf")

    def __init__(self, limit_us: int, generator: Generator, end_us: int | None) -> None:
        self._limit_us = limit_us
        self._generator = generator
        self.deaf = is_deaf(generator)
        self._end_us = end_us

    def op(self, context: Context) -> Answer | None:
        if self._end_us is not None and context.time_us >= self._end_us:
            return None
        answer = self._generator.op(context)
        if answer is None:
            return None
        event, successor = answer
        if isinstance(event, Pending):
            return (event, _TimeLimit(self._limit_us, successor, self._end_us))
        end_us = self._end_us if self._end_us is not None else event.time_us + self._limit_us
        return (event, _TimeLimit(self._limit_us, successor, end_us)) if event.time_us < end_us else None

    def update(self, context: Context, event: Event) -> Generator:
        successor = self._generator.update(context, event)
        return self if successor is self._generator else _TimeLimit(self._limit_us, successor, self._end_us)


def time_limit(seconds: float, generator: Liftable) -> Generator:
    """Stop a generator `seconds` after its first operation. No operation starts at or after that time.

    >>> from splitbrain.generators import ask, repeat
    >>> from splitbrain.harness.definition.generators.simulate import simulate
    >>> events = simulate(time_limit(0.02, repeat(ask("read"))), concurrency=1, nemesis=False)
    >>> [event.time_us for event in events if event.kind == "invoke"]
    [0, 10000]
    """
    return _TimeLimit(int(seconds * US_PER_S), lift(generator), None)


class _Spaced:
    """The state of `stagger` and `delay`. `next_gap_us` returns the gap to the next operation, in microseconds.

    With `catch_up` a gap starts when the previous operation was due; otherwise, when it was actually invoked.
    """

    __slots__ = ("_catch_up", "_generator", "_next_gap_us", "_next_us", "deaf")

    def __init__(
        self,
        next_gap_us: Callable[[Context], float],
        generator: Generator,
        next_us: float | None,
        *,
        catch_up: bool,
    ) -> None:
        self._next_gap_us = next_gap_us
        self._generator = generator
        self.deaf = is_deaf(generator)
        self._next_us = next_us
        self._catch_up = catch_up

    def op(self, context: Context) -> Answer | None:
        due_us = self._next_us if self._next_us is not None else self._first_us(context)
        answer = self._generator.op(context.at(int(due_us)) if due_us > context.time_us else context)
        if answer is None:
            return None
        event, successor = answer
        if isinstance(event, Pending):
            # With `catch_up`, do not fix a due time before the first operation. That operation may wait for an
            # earlier phase to end, and all operations that were due meanwhile would then run in a burst.
            kept_due_us = self._next_us if self._catch_up else due_us
            return (event, _Spaced(self._next_gap_us, successor, kept_due_us, catch_up=self._catch_up))
        # Schedule the next operation one gap after this one was due, or without `catch_up` after it is invoked.
        next_us = (due_us if self._catch_up else max(due_us, event.time_us)) + self._next_gap_us(context)
        return (event, _Spaced(self._next_gap_us, successor, next_us, catch_up=self._catch_up))

    def _first_us(self, context: Context) -> float:
        """Return when the first operation is due: at once for `delay`, and after one gap for `stagger`."""
        return context.time_us if self._catch_up else context.time_us + self._next_gap_us(context)

    def update(self, context: Context, event: Event) -> Generator:
        successor = self._generator.update(context, event)
        return (
            self
            if successor is self._generator
            else _Spaced(self._next_gap_us, successor, self._next_us, catch_up=self._catch_up)
        )


def stagger(seconds: float, generator: Liftable) -> Generator:
    """Space operations `seconds` apart on average, over all threads. Each gap is uniform from 0 to twice that.

    >>> from splitbrain.generators import ask, limit, repeat
    >>> from splitbrain.harness.definition.generators.simulate import simulate
    >>> events = simulate(limit(1000, stagger(0.01, repeat(ask("read")))), concurrency=10)
    >>> 9 < events[-1].time_us / US_PER_S < 11
    True
    """
    gap_max_us = 2 * seconds * US_PER_S
    return _Spaced(lambda context: context.dice.random() * gap_max_us, lift(generator), None, catch_up=False)


def delay(seconds: float, generator: Liftable) -> Generator:
    """Schedule operations at fixed intervals of `seconds`, starting with the first. Late operations catch up.

    >>> from splitbrain.generators import ask, repeat
    >>> from splitbrain.harness.definition.generators.simulate import simulate
    >>> events = simulate(delay(0.5, repeat(ask("read"), 3)))
    >>> [event.time_us for event in events if event.kind == "invoke"]
    [0, 500000, 1000000]
    """
    gap_us = seconds * US_PER_S
    return _Spaced(lambda _context: gap_us, lift(generator), None, catch_up=True)


class _CycleTimes:
    __slots__ = ("_generators", "_start_us", "_times_us", "deaf")

    def __init__(
        self, times_us: tuple[int, ...], generators: tuple[Generator, ...], start_us: int | None
    ) -> None:
        self._times_us = times_us
        self._generators = generators
        self.deaf = all(map(is_deaf, generators))
        self._start_us = start_us

    def op(self, context: Context) -> Answer | None:
        start_us = self._start_us if self._start_us is not None else context.time_us
        period_us = sum(self._times_us)
        now_us = context.time_us
        for _ in range(WINDOWS_MAX):
            index, end_us = self._window((now_us - start_us) % period_us, now_us)
            answer = self._generators[index].op(context.at(now_us) if now_us > context.time_us else context)
            if answer is None:
                return None
            event, successor = answer
            if isinstance(event, Pending) or event.time_us < end_us:
                generators = (*self._generators[:index], successor, *self._generators[index + 1 :])
                return (event, _CycleTimes(self._times_us, generators, start_us))
            now_us = end_us  # the operation falls after its window, so move on to the next window
        raise ValueError(
            f"{WINDOWS_MAX} windows of `cycle_times` went by without an operation; make them longer"
        )

    def _window(self, offset_us: int, now_us: int) -> tuple[int, int]:
        """Return the index and end time of the window that contains `now_us`, which is `offset_us` into the period."""
        for index, length_us in enumerate(self._times_us):
            if offset_us < length_us:
                return index, now_us + length_us - offset_us
            offset_us -= length_us
        raise AssertionError("a time within the period is within one of its windows")

    def update(self, context: Context, event: Event) -> Generator:
        generators = tuple(generator.update(context, event) for generator in self._generators)
        return _CycleTimes(self._times_us, generators, self._start_us)


def cycle_times(*windows: tuple[float, Liftable]) -> Generator:
    """Cycle through `(seconds, generator)` windows, running each generator for the duration of its window.

    Each generator resumes where it left off. The cycle ends when the current generator is exhausted.

    >>> from splitbrain.generators import ask, repeat, time_limit
    >>> from splitbrain.harness.definition.generators.simulate import simulate
    >>> calm, busy = delay(1, repeat(ask("calm"))), delay(0.5, repeat(ask("busy")))
    >>> events = simulate(time_limit(4, cycle_times((2, calm), (1, busy))))
    >>> [(event.time_us // 100_000, event.f) for event in events if event.kind == "invoke"][:5]
    [(0, 'calm'), (10, 'calm'), (20, 'busy'), (25, 'busy'), (30, 'calm')]
    """
    times_us = tuple(int(seconds * US_PER_S) for seconds, _ in windows)
    if min(times_us, default=0) <= 0:
        raise ValueError(f"cycle_times takes windows of some time, not {[seconds for seconds, _ in windows]}")
    return _CycleTimes(times_us, tuple(lift(generator) for _, generator in windows), None)


class _Cache:
    """The state of `cache`. `op` stores its result in this object, and reuses it until the time `until_us`."""

    __slots__ = ("_cached", "_generator", "_lifetime_us", "_until_us", "deaf")

    def __init__(
        self, lifetime_us: int, generator: Generator, cached: Answer | None = None, until_us: int = 0
    ) -> None:
        self._lifetime_us = lifetime_us
        self._generator = generator
        self.deaf = is_deaf(generator)
        self._cached = cached  # the latest result, which the caller may have discarded
        self._until_us = until_us

    def op(self, context: Context) -> Answer | None:
        if not context.free:
            return (PENDING, self)
        if self._cached is None or context.time_us >= self._until_us:
            self._cached = self._generator.op(context)
            self._until_us = context.time_us + self._lifetime_us
        if self._cached is None:
            return None
        event, successor = self._cached
        if isinstance(event, Pending):
            return (event, self)
        # Move the cached operation to an idle thread if its own is busy, and to the present if its time has passed.
        thread = event.thread if context.free >> event.thread & 1 else context.some_free()
        process = context.processes[thread]
        time_us = max(event.time_us, context.time_us)
        event = Event(time_us, thread, process, event.f, event.key, event.value, event.kind, event.tentative)
        return (event, _Cache(self._lifetime_us, successor))

    def update(self, context: Context, event: Event) -> Generator:
        successor, cached = self._generator.update(context, event), self._cached
        if cached is not None:
            cached = (cached[0], cached[1].update(context, event))
        return _Cache(self._lifetime_us, successor, cached, self._until_us)


def cache(seconds: float, generator: Liftable) -> Generator:
    """Cache an operation that was produced but not performed, for up to `seconds`, to avoid computing it again.

    Combinators such as `any_of` poll all their generators each time, and discard all operations but one. When a cached
    operation is reused, it is assigned to an idle thread, and to a time that is not in the past.

    >>> from splitbrain.generators import any_of, ask, limit, repeat
    >>> from splitbrain.harness.definition.generators.simulate import simulate
    >>> made = []
    >>> def costly():
    ...     made.append(len(made))
    ...     return ask("write", None, made[-1])
    >>> busy = limit(20, any_of(delay(0.3, cache(1, costly)), delay(0.05, repeat(ask("read")))))
    >>> [event.value for event in simulate(busy) if event.kind == "invoke" and event.f == "write"]
    [0, 1, 2]
    >>> len(made)
    4
    """
    return _Cache(int(seconds * US_PER_S), lift(generator))
