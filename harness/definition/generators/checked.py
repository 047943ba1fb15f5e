"""Validation of generators.

`problems` tests a generator without a cluster. It simulates one cluster where all operations succeed and one where
some fail or time out, and examines every operation. `validate` checks each operation during a run.
"""

from __future__ import annotations

from typing import Any

from splitbrain.harness.definition.generators.base import (
    Answer,
    Context,
    Event,
    Generator,
    Liftable,
    Pending,
    lift,
)
from splitbrain.harness.definition.generators.limits import limit
from splitbrain.harness.definition.generators.simulate import GeneratorError, after_ms, imperfect, simulate

PROBLEMS_MAX = 20
# The kinds of event that a generator may produce; the others are completions.
_KINDS = ("invoke", "sleep", "log")


class _Validate:
    __slots__ = ("_generator",)

    def __init__(self, generator: Generator) -> None:
        self._generator = generator

    def op(self, context: Context) -> Answer | None:
        try:
            answer = self._generator.op(context)
        except GeneratorError:
            raise
        except Exception as error:
            raise GeneratorError(
                f"the generator {self._generator!r} failed at {context.time_us / 1e6:.3f} s while "
                f"producing an operation: {type(error).__name__}: {error}"
            ) from error
        if answer is None:
            return None
        event, successor = answer
        problem = None if isinstance(event, Pending) else _find_problem(event, context)
        if problem:
            raise GeneratorError(f"at {context.time_us / 1e6:.3f} s the generator asks for {problem}")
        return (event, _Validate(successor))

    def update(self, context: Context, event: Event) -> Generator:
        try:
            successor = self._generator.update(context, event)
        except Exception as error:
            raise GeneratorError(
                f"the generator {self._generator!r} failed at {context.time_us / 1e6:.3f} s while "
                f"handling {event}: {type(error).__name__}: {error}"
            ) from error
        return self if successor is self._generator else _Validate(successor)


def _find_problem(event: Any, context: Context) -> str | None:
    """Describe what makes an operation invalid, as a noun phrase for an error message; None if it is valid."""
    if not isinstance(event, Event):
        return f"{event!r}, which is not an event: combinators return `(event, generator)`"
    thread_exists = 0 <= event.thread < len(context.processes) and context.all >> event.thread & 1
    process = context.processes[event.thread] if thread_exists else None
    operation = f"{event.f!r} by thread {event.thread}"
    checks = (
        (not event.f, f"an operation without a name: {event!r}"),
        (
            event.kind not in _KINDS,
            f"{operation} of the kind {event.kind!r}; give one of {', '.join(_KINDS)}",
        ),
        (not thread_exists, f"{operation}, which is not an existing thread"),
        (
            thread_exists and not context.free >> event.thread & 1,
            f"{operation}, which is busy with another operation",
        ),
        (event.process != process, f"{operation} as process {event.process}, but it is process {process}"),
        (
            event.time_us < context.time_us,
            f"{operation} at {event.time_us / 1e6:.3f} s, which is in the past",
        ),
    )
    return next((message for is_violated, message in checks if is_violated), None)


def validate(generator: Liftable) -> Generator:
    """Wrap a generator so that an invalid operation or an exception raises a descriptive `GeneratorError`.

    >>> from splitbrain.generators import ask, quick
    >>> class Wrong:
    ...     def op(self, context):
    ...         return (Event(0, 7, 7, "read"), self)
    ...     def update(self, context, event):
    ...         return self
    >>> quick(validate(Wrong()))
    Traceback (most recent call last):
    splitbrain.harness.definition.generators.simulate.GeneratorError: at 0.000 s the generator asks for 'read' by \
thread 7, which is not an existing thread
    """
    return _Validate(lift(generator))


def problems(
    generator: Liftable,
    *,
    concurrency: int = 5,
    client_fs: frozenset[str] | None = None,
    nemesis_fs: frozenset[str] = frozenset(),
    ops_max: int = 20_000,
) -> list[str]:
    """Simulate a generator, and return a message for each problem found; an empty list if there are none.

    Args:
        generator: a generator that has not been used yet.
        concurrency: the number of clients to simulate.
        client_fs: the operations that clients support; None for any.
        nemesis_fs: the operations that only the nemesis supports.
        ops_max: the maximum number of operations to examine.

    >>> from splitbrain.generators import ask, clients, nemesis, on_threads, repeat, limit
    >>> problems(limit(9, clients(repeat(ask("read")))), client_fs=frozenset({"read"}))
    []
    >>> problems(limit(1, nemesis(ask("read"))), client_fs=frozenset({"read"}))
    ["'read' was assigned to the nemesis, but is a client operation; wrap it in `clients`"]
    >>> problems(limit(1, clients(ask("kill"))), nemesis_fs=frozenset({"kill"}))
    ["'kill' was assigned to a client, but is a nemesis operation; wrap it in `nemesis`"]
    >>> problems(on_threads([99], ask("read")))[0][:33]
    'the generator is blocked at 0.000'
    """
    messages: dict[str, None] = {}  # used as an ordered set
    lifted = lift(generator)
    for complete in (after_ms(1), imperfect):
        try:
            events = simulate(limit(ops_max, validate(lifted)), concurrency=concurrency, complete=complete)
        except GeneratorError as error:
            messages[str(error)] = None
            continue
        for event in events:
            if event.kind == "invoke":
                message = _check_assignment(event, client_fs, nemesis_fs)
                if message:
                    messages[message] = None
    return list(messages)[:PROBLEMS_MAX]


def _check_assignment(
    event: Event, client_fs: frozenset[str] | None, nemesis_fs: frozenset[str]
) -> str | None:
    """Return a message if the operation was assigned to a thread that does not support it."""
    is_client = isinstance(event.process, int)
    if is_client and event.f in nemesis_fs:
        return f"{event.f!r} was assigned to a client, but is a nemesis operation; wrap it in `nemesis`"
    if is_client and client_fs is not None and event.f not in client_fs:
        return f"{event.f!r} was assigned to a client, which supports only {', '.join(sorted(client_fs))}"
    if not is_client and client_fs is not None and event.f in client_fs and event.f not in nemesis_fs:
        return f"{event.f!r} was assigned to the nemesis, but is a client operation; wrap it in `clients`"
    return None
