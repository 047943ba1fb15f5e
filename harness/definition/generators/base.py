"""The generator protocol, its context and events, and the conversion of plain values to generators (`lift`).

A generator is an immutable value that produces operations. Its method `op` takes a `Context` (the time, the idle
threads, and each thread's process) and returns one of:

    (event, generator)     the next operation, and the generator for the operations after it
    (PENDING, generator)   no operation is ready; poll again after the next event
    None                   the generator is exhausted

Its method `update` receives every invocation and completion, and returns a new generator. Since polling has no side
effects, a caller may discard a result and poll again. Combinators rely on this: they poll all their children and take
the earliest operation.

All randomness comes from the context's seeded stream, so the same sequence of calls produces the same operations.

Most generators ignore updates. They declare this with the attribute `deaf = True`, and callers then skip `update`, so
an operation costs a few microseconds however deeply combinators are nested. If a deaf generator returns an operation
for a future time, a caller need not poll again when other operations complete before that time, unless the operation
is marked `tentative`.

Sets of threads are bit masks, in which bit n stands for thread n.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from random import Random
from typing import Any, Literal, Protocol, TypeAlias, runtime_checkable

import msgspec

Kind = Literal["invoke", "ok", "fail", "info", "sleep", "log"]
NEMESIS = "nemesis"
"""The thread and the process that inject faults."""
EMPTY_MAX = 10_000  # more consecutive empty generators than this are an error


class Event(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """An invocation or a completion, as seen by a generator.

    Attributes:
        time_us: microseconds since the start.
        thread: the thread that performs the operation. Clients are numbered from 0; the nemesis is the last thread.
        process: the thread's current process; "nemesis" for the nemesis.
        f, key, value: the name of the operation, its key, and its argument or result.
        kind: ``invoke``, or a completion: ``ok``, ``fail`` or ``info``. ``sleep`` keeps the thread busy for `value`
            seconds, and ``log`` prints `value` during a live run; neither appears in the history.
        tentative: for a future event, whether another part of the generator is waiting for a thread and may precede it.
    """

    time_us: int
    thread: int
    process: int | str
    f: str
    key: Any = None
    value: Any = None
    kind: Kind = "invoke"
    tentative: bool = False


class Pending:
    """The type of `PENDING`, which means that no operation is ready yet."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "PENDING"


PENDING = Pending()
"""What a generator returns in place of an event if it has none now, but may have one later."""


class Draws:
    """A seeded random number generator."""

    __slots__ = ("random",)

    def __init__(self, seed: int) -> None:
        self.random: Callable[[], float] = Random(seed).random

    def below(self, n: int) -> int:
        """Return an integer in [0, n)."""
        return int(self.random() * n)


class Context:
    """The time and the threads available for the next operation. Sets of threads are bit masks.

    Attributes:
        time_us: the current time.
        free: the idle threads.
        all: all threads of this context, idle or busy. The constructor calls this argument `everyone`.
        processes: the current process of each thread, indexed by thread.
        dice: the seeded random number generator, from which generators draw all their random choices.
    """

    __slots__ = ("all", "dice", "free", "processes", "time_us")

    def __init__(
        self, time_us: int, free: int, everyone: int, processes: Sequence[int | str], dice: Draws
    ) -> None:
        self.time_us = time_us
        self.free = free
        self.all = everyone
        self.processes = processes
        self.dice = dice

    @classmethod
    def start(cls, concurrency: int, *, seed: int = 0, nemesis: bool = True) -> Context:
        """Return a context at time 0 in which all threads are idle."""
        thread_count = concurrency + 1 if nemesis else concurrency
        everyone = (1 << thread_count) - 1
        processes: list[int | str] = [*range(concurrency), *([NEMESIS] if nemesis else [])]
        return cls(0, everyone, everyone, processes, Draws(seed))

    @property
    def nemesis(self) -> int:
        """The bit mask of the nemesis thread; 0 if there is none."""
        return 1 << (len(self.processes) - 1) if self.processes[-1] == NEMESIS else 0

    def only(self, threads: int) -> Context:
        """Return a copy that is restricted to the threads in this bit mask."""
        return Context(self.time_us, self.free & threads, self.all & threads, self.processes, self.dice)

    def at(self, time_us: int) -> Context:
        """Return a copy with a different time."""
        return Context(time_us, self.free, self.all, self.processes, self.dice)

    def some_free(self) -> int:
        """Return an idle thread, chosen uniformly at random; -1 if there is none."""
        free = self.free
        count = free.bit_count()
        if count <= 1:
            return free.bit_length() - 1
        for _ in range(self.dice.below(count)):
            free &= free - 1  # clear the lowest set bit
        return (free & -free).bit_length() - 1  # the position of the lowest remaining bit


Answer: TypeAlias = "tuple[Event | Pending, Generator]"
"""The result of `Generator.op`: the next event or `PENDING`, and the generator that follows it."""


@runtime_checkable
class Generator(Protocol):
    """An immutable value that decides which operation comes next; see docs/own-workload.md.

    Its methods return a new generator instead of modifying this one, so a caller may discard a result and call again.
    """

    def op(self, context: Context) -> Answer | None:
        """Return the next operation and the generator that follows it, without modifying this generator.

        Return `(PENDING, generator)` if no operation is ready yet, and None if the generator is exhausted.
        """
        ...

    def update(self, context: Context, event: Event) -> Generator:
        """Return the generator that results from an event, which is an invocation or a completion."""
        ...


def is_deaf(generator: Generator) -> bool:
    """Whether the generator ignores updates until its next operation, so that `update` can be skipped."""
    return getattr(generator, "deaf", False)


class IgnoresUpdates:
    """A base class for deaf generators, that is, those that ignore updates."""

    __slots__ = ()
    deaf = True

    def update(self, context: Context, event: Event) -> Generator:
        del context, event
        return self  # type: ignore[return-value]


class Nothing(IgnoresUpdates):
    """The exhausted generator."""

    __slots__ = ()

    def op(self, context: Context) -> None:
        del context


NOTHING = Nothing()


class Ask(IgnoresUpdates):
    """A generator of a single operation, on a random idle thread.

    >>> generator = ask("read", "x")
    >>> event, after = generator.op(Context.start(2, nemesis=False))
    >>> event.f, event.key, after.op(Context.start(2))
    ('read', 'x', None)
    """

    __slots__ = ("f", "key", "kind", "value")

    def __init__(self, f: str, key: Any = None, value: Any = None, kind: Kind = "invoke") -> None:
        self.f, self.key, self.value, self.kind = f, key, value, kind

    def op(self, context: Context) -> Answer:
        thread = context.some_free()
        if thread < 0:
            return (PENDING, self)
        event = Event(
            context.time_us, thread, context.processes[thread], self.f, self.key, self.value, self.kind
        )
        return (event, NOTHING)

    def __repr__(self) -> str:
        return f"ask({self.f!r}, {self.key!r}, {self.value!r})"


def ask(f: str, key: Any = None, value: Any = None) -> Ask:
    """Return a generator of a single operation."""
    return Ask(f, key, value)


def sleep(seconds: float) -> Ask:
    """Return a generator that keeps one thread busy for `seconds`.

    >>> sleep(2.0).op(Context.start(1))[0].kind
    'sleep'
    """
    return Ask("sleep", None, seconds, "sleep")


def log(message: str) -> Ask:
    """Return a generator that prints a message during a live run, that is, `splitbrain.run(..., generator=...)`.

    The message is not recorded in the history or in a plan.

    >>> log("half way").op(Context.start(1))[0].value
    'half way'
    """
    return Ask("log", None, message, "log")


class _Sequence:
    """The generators `parts[index:]`, run in order. Only the current one receives updates.

    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> [event.f for event in quick([ask("a"), [ask("b"), None], ask("c")])]
    ['a', 'b', 'c']
    """

    __slots__ = ("_index", "_parts", "deaf")

    def __init__(self, parts: Sequence[Generator], index: int = 0) -> None:
        self._parts = parts
        self._index = index
        self.deaf = index >= len(parts) or is_deaf(parts[index])

    def op(self, context: Context) -> Answer | None:
        index = self._index
        while index < len(self._parts):
            answer = self._parts[index].op(context)
            if answer is not None:
                event, successor = answer
                return (event, _Sequence.starting_with(successor, self._parts, index + 1))
            index += 1
        return None

    def update(self, context: Context, event: Event) -> Generator:
        if self._index >= len(self._parts):
            return self
        first = self._parts[self._index]
        successor = first.update(context, event)
        return (
            self if successor is first else _Sequence.starting_with(successor, self._parts, self._index + 1)
        )

    @staticmethod
    def starting_with(first: Generator, parts: Sequence[Generator], index: int) -> Generator:
        """Return a generator that runs `first` and then `parts[index:]`."""
        if first is NOTHING:
            return _Sequence(parts, index) if index < len(parts) else NOTHING
        return _Chain(first, _Sequence(parts, index)) if index < len(parts) else first


class _Chain:
    """A partly consumed generator (`first`), followed by the rest of its sequence. Only `first` receives updates."""

    __slots__ = ("_first", "_rest", "deaf")

    def __init__(self, first: Generator, rest: Generator) -> None:
        self._first = first
        self._rest = rest
        self.deaf = is_deaf(first)

    def op(self, context: Context) -> Answer | None:
        answer = self._first.op(context)
        if answer is None:
            return self._rest.op(context)
        event, successor = answer
        return (event, self._rest if successor is NOTHING else _Chain(successor, self._rest))

    def update(self, context: Context, event: Event) -> Generator:
        successor = self._first.update(context, event)
        return self if successor is self._first else _Chain(successor, self._rest)


_POSITIONAL = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)


class _FromFunction(IgnoresUpdates):
    """A function that is called for a new generator whenever the previous one is exhausted.

    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> from splitbrain.harness.definition.generators.limits import limit
    >>> [event.f for event in quick(limit(3, lambda: ask("read")))]
    ['read', 'read', 'read']

    A parameter with a default does not receive the context, so functions can be created in a loop:

    >>> [event.key for event in quick([limit(1, lambda key=key: ask("read", key)) for key in "xy"])]
    ['x', 'y']
    """

    __slots__ = ("_function", "_needs_context")

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self._needs_context = any(
            argument.default is argument.empty and argument.kind in _POSITIONAL
            for argument in inspect.signature(function).parameters.values()
        )

    def op(self, context: Context) -> Answer | None:
        """Call the function until it returns None, or a generator that is not empty."""
        for _ in range(EMPTY_MAX):
            result = self._function(context) if self._needs_context else self._function()
            if result is None:
                return None
            answer = lift(result).op(context)
            if answer is not None:
                event, successor = answer
                return (event, self if successor is NOTHING else _Chain(successor, self))
        raise ValueError(
            f"{self._function!r} gave {EMPTY_MAX} generators in a row without an operation; let it give None at its end"
        )


class _FromIterator(IgnoresUpdates):
    """The generators that an iterator yields, memoized in a lazy linked list so that polling has no side effects.

    >>> from splitbrain.harness.definition.generators.simulate import quick
    >>> [event.value for event in quick(ask("write", None, n) for n in range(3))]
    [0, 1, 2]
    """

    __slots__ = ("_iterator", "first", "rest")

    def __init__(self, iterator: Iterator[Any]) -> None:
        self._iterator = iterator
        # Both are None until `advance` takes this node's item from the iterator.
        self.first: Generator | None = None
        self.rest: _FromIterator | None = None

    def op(self, context: Context) -> Answer | None:
        node: _FromIterator | None = self
        while node is not None:
            if node.rest is None and not node.advance():
                return None
            assert node.first is not None, "it was just advanced"
            answer = node.first.op(context)
            if answer is not None:
                event, successor = answer
                assert node.rest is not None, "it was just advanced"
                return (event, node.rest if successor is NOTHING else _Chain(successor, node.rest))
            node = node.rest
        return None

    def advance(self) -> bool:
        """Take the next generator from the iterator, and return whether there was one."""
        for item in self._iterator:  # takes at most one
            self.first = lift(item)
            self.rest = _FromIterator(self._iterator)
            return True
        return False


Liftable: TypeAlias = Any  # any value that `lift` accepts


def lift(thing: Liftable) -> Generator:
    """Convert a value to a generator.

    - None produces no operations.
    - A dict with `f`, and optionally `key` and `value`, produces one operation.
    - A list, a tuple or an iterator of generators runs them in order.
    - A function is called for a new generator whenever the last is exhausted, until it returns None. It receives the
      `Context` if it requires an argument.
    - An object with `op` and `update` is returned unchanged.

    Raises:
        TypeError: the value is none of these.

    >>> lift({"f": "read", "key": "x"})
    ask('read', 'x', None)
    >>> lift(3)
    Traceback (most recent call last):
    TypeError: 3 is not a generator: give an operation, a list, a function, a Python generator, or None
    """
    if thing is None:
        return NOTHING
    if isinstance(thing, Mapping):
        if "f" not in thing or not thing.keys() <= {"f", "key", "value"}:
            raise TypeError(
                f"{dict(thing)!r} is not an operation: give an f, and a key and a value where there are any"
            )
        return Ask(thing["f"], thing.get("key"), thing.get("value"))
    # Lift the elements only once, so that an iterator among them is memoized.
    if isinstance(thing, list | tuple):
        return _Sequence(tuple(map(lift, thing))) if thing else NOTHING
    if hasattr(thing, "op") and hasattr(thing, "update"):
        return thing  # type: ignore[no-any-return]
    if callable(thing):
        return _FromFunction(thing)
    if isinstance(thing, Iterator):
        return _FromIterator(thing)
    raise TypeError(
        f"{thing!r} is not a generator: give an operation, a list, a function, a Python generator, or None"
    )
