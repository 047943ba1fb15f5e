"""Combinators that transform operations, intercept updates, or create a generator lazily.

Each public function wraps a class that implements the protocol in `base`: `op` returns the next event (or `PENDING`)
and the generator that follows it, or None at the end. A `deaf` generator ignores updates.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec

from splitbrain.harness.definition.generators.base import (
    NOTHING,
    PENDING,
    Answer,
    Context,
    Event,
    Generator,
    IgnoresUpdates,
    Liftable,
    Pending,
    is_deaf,
    lift,
)

FILTER_MAX = 100_000  # more consecutive rejected operations than this are an error


class _Map:
    """A generator whose operations pass through `change`, which drops one by returning None."""

    __slots__ = ("_change", "_generator", "deaf")

    def __init__(self, change: Callable[[Event], Event | None], generator: Generator) -> None:
        self._change = change
        self._generator = generator
        self.deaf = is_deaf(generator)

    def op(self, context: Context) -> Answer | None:
        generator = self._generator
        for _ in range(FILTER_MAX):
            answer = generator.op(context)
            if answer is None:
                return None
            event, successor = answer
            changed = event if isinstance(event, Pending) else self._change(event)
            if changed is not None:
                return (changed, NOTHING if successor is NOTHING else _Map(self._change, successor))
            generator = successor
        raise ValueError(
            f"{FILTER_MAX} operations in a row were filtered out; the filter may reject all of them"
        )

    def update(self, context: Context, event: Event) -> Generator:
        successor = self._generator.update(context, event)
        return self if successor is self._generator else _Map(self._change, successor)


def map_ops(change: Callable[[Event], Event], generator: Liftable) -> Generator:
    """Transform each operation of a generator with the function `change`.

    >>> from splitbrain.generators import ask, quick
    >>> quick(map_ops(lambda event: msgspec.structs.replace(event, key="y"), ask("read", "x")))[0].key
    'y'
    """
    return _Map(change, lift(generator))


def f_map(names: Mapping[str, str], generator: Liftable) -> Generator:
    """Rename operations according to `names`, for example to distinguish those of several generators.

    >>> from splitbrain.generators import ask, quick
    >>> quick(f_map({"start": "start-partition"}, ask("start")))[0].f
    'start-partition'
    """
    return _Map(lambda event: msgspec.structs.replace(event, f=names.get(event.f, event.f)), lift(generator))


def filter_ops(keep: Callable[[Event], bool], generator: Liftable) -> Generator:
    """Keep only the operations for which `keep` returns true.

    >>> from splitbrain.generators import ask, quick
    >>> [event.value for event in quick(filter_ops(lambda e: e.value % 2, (ask("add", None, n) for n in range(6))))]
    [1, 3, 5]
    """
    return _Map(lambda event: event if keep(event) else None, lift(generator))


class _Deaf(IgnoresUpdates):
    __slots__ = ("_generator",)

    def __init__(self, generator: Generator) -> None:
        self._generator = generator

    def op(self, context: Context) -> Answer | None:
        answer = self._generator.op(context)
        return None if answer is None else (answer[0], _Deaf(answer[1]))


def ignore_updates(generator: Liftable) -> Generator:
    """Wrap a generator so that it receives no updates about invocations and completions.

    >>> from splitbrain.generators import ask, quick, until_ok, repeat, limit
    >>> len(quick(limit(3, ignore_updates(until_ok(repeat(ask("read")))))))
    3
    """
    return _Deaf(lift(generator))


OnUpdate = Callable[[Generator, Context, Event], Liftable]


class _OnUpdate:
    __slots__ = ("_function", "_generator")

    def __init__(self, function: OnUpdate, generator: Generator) -> None:
        self._function = function
        self._generator = generator

    def op(self, context: Context) -> Answer | None:
        answer = self._generator.op(context)
        return None if answer is None else (answer[0], _OnUpdate(self._function, answer[1]))

    def update(self, context: Context, event: Event) -> Generator:
        return _OnUpdate(self._function, lift(self._function(self._generator, context, event)))


def on_update(function: OnUpdate, generator: Liftable) -> Generator:
    """Replace the generator with the result of `function(generator, context, event)` on each update.

    >>> from splitbrain.generators import ask, quick, repeat
    >>> def stop(generator, context, event):
    ...     return None if event.kind == "ok" else generator.update(context, event)
    >>> len(quick(on_update(stop, repeat(ask("read"))), concurrency=1))
    1
    """
    return _OnUpdate(function, lift(generator))


class _Trace:
    __slots__ = ("_generator", "_say")

    def __init__(self, say: Callable[[str], object], generator: Generator) -> None:
        self._say = say
        self._generator = generator

    def op(self, context: Context) -> Answer | None:
        answer = self._generator.op(context)
        self._say(f"{context.time_us} us: asked, {'nothing any more' if answer is None else answer[0]}")
        return None if answer is None else (answer[0], _Trace(self._say, answer[1]))

    def update(self, context: Context, event: Event) -> Generator:
        self._say(f"{context.time_us} us: told {event}")
        return _Trace(self._say, self._generator.update(context, event))


def trace(generator: Liftable, say: Callable[[str], object]) -> Generator:
    """Log each call of a generator's `op` (with its result) and `update`, by passing a message to `say`.

    >>> from splitbrain.generators import ask, quick
    >>> said = []
    >>> _ = quick(trace(ask("read"), said.append))
    >>> said[-1]
    '0 us: asked, nothing any more'
    """
    return _Trace(say, lift(generator))


class _Later(IgnoresUpdates):
    """A generator that is created once, when it is first polled with an idle thread."""

    __slots__ = ("_generator", "_make")

    def __init__(self, make: Callable[[], Liftable]) -> None:
        self._make = make
        self._generator: Generator | None = None

    def op(self, context: Context) -> Answer | None:
        if not context.free:
            return (PENDING, self)
        if self._generator is None:
            self._generator = lift(self._make())
        return self._generator.op(context)


def later(make: Callable[[], Liftable]) -> Generator:
    """Create a generator lazily: call `make` once, when an operation is first needed and a thread is idle.

    >>> from splitbrain.generators import ask, quick
    >>> [event.f for event in quick([ask("a"), later(lambda: ask("b"))])]
    ['a', 'b']
    """
    return _Later(make)


class Promise:
    """A placeholder that is pending until `give` supplies a generator.

    It lets one part of a generator decide what another does. That works only in a run that is driven by its generator
    (`execute(..., live=generator)`), since a plan is made before any results are known.

    >>> from splitbrain.generators import ask, on_update, quick
    >>> promise = Promise()
    >>> def decide(generator, context, event):
    ...     if event.kind == "ok":
    ...         promise.give(ask("read", event.value))
    ...     return generator
    >>> [event.f for event in quick([on_update(decide, ask("write", "x", 1)), promise])]
    ['write', 'read']
    """

    __slots__ = ("_given",)

    def __init__(self) -> None:
        self._given: Generator | None = None

    def give(self, generator: Liftable) -> None:
        """Supply the generator. Only the first call has an effect."""
        if self._given is None:
            self._given = lift(generator)

    def op(self, context: Context) -> Answer | None:
        return (PENDING, self) if self._given is None else self._given.op(context)

    def update(self, context: Context, event: Event) -> Generator:
        return self if self._given is None else self._given.update(context, event)


def promise() -> Promise:
    """Return a placeholder generator that blocks until its `give(generator)` method supplies the real one.

    >>> from splitbrain.generators import ask, quick
    >>> later_on = promise()
    >>> later_on.give(ask("read"))
    >>> [event.f for event in quick(later_on)]
    ['read']
    """
    return Promise()
