"""Run a generator against a simulated cluster, to test it or to turn it into a plan.

Time is virtual, and jumps to the next event. A completion precedes an invocation at the same time, because it may free
the thread that the generator needs; the opposite order would make operations concurrent unnecessarily. The generator
is polled again after every event.

The same generator, seed and completions give the same operations. The simulation always ends: it raises
`GeneratorError` if the generator blocks forever or exceeds `ops_max` operations.

The protocol is in `base`. A poll returns an *answer*: the next event (or `PENDING`) and the generator that follows it,
or None at the end. A *deaf* generator ignores updates. `Context.free` is the bit mask of the idle threads.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from typing import Any

import msgspec

from splitbrain.harness.definition.generators.base import (
    PENDING,
    Context,
    Event,
    Generator,
    Kind,
    Pending,
    is_deaf,
    lift,
)

Complete = Callable[[Event, Context], tuple[int, Kind, Any]]  # returns (latency in us, outcome, value)
OPS_MAX = 5_000_000


class GeneratorError(ValueError):
    """An error in a generator: it raised, blocked forever, did not end, or produced an invalid operation."""


def at_once(event: Event, context: Context) -> tuple[int, Kind, Any]:
    """Complete an operation immediately with ``ok``; for the `complete` argument of `simulate`."""
    del context
    return 0, "ok", event.value


def after_ms(latency_ms: float, kind: Kind = "ok") -> Complete:
    """Return a `complete` function for `simulate` that completes each operation with `kind` after `latency_ms`."""

    def complete(event: Event, context: Context) -> tuple[int, Kind, Any]:
        del context
        return int(latency_ms * 1000), kind, event.value

    return complete


TEN_MS = after_ms(10)


def imperfect(event: Event, context: Context) -> tuple[int, Kind, Any]:
    """Complete an operation within 20 ms, at random with ``ok`` (3/4), ``fail`` (1/8) or ``info`` (1/8)."""
    draw = context.dice.random()
    kind: Kind = "ok" if draw < 0.75 else "fail" if draw < 0.875 else "info"
    return 1 + context.dice.below(20_000), kind, event.value


def simulate(
    generator: Any,
    *,
    concurrency: int = 2,
    seed: int = 0,
    nemesis: bool = True,
    complete: Complete = TEN_MS,
    until_us: int | None = None,
    ops_max: int = OPS_MAX,
) -> list[Event]:
    """Run a generator without a cluster, and return all invocations and completions in order of time.

    Args:
        generator: a generator, or any value that `lift` accepts.
        concurrency: the number of client threads.
        seed: the seed of the random number generator.
        nemesis: whether to add a nemesis thread.
        complete: a function that returns the latency in microseconds, the outcome and the value of each operation.
        until_us: no operation starts at or after this time; operations in flight still complete.
        ops_max: the maximum number of operations; exceeding it is an error.

    Raises:
        GeneratorError: the generator blocks forever, uses a busy or nonexistent thread, or exceeds `ops_max`.
    """
    run = _Simulation(lift(generator), Context.start(concurrency, seed=seed, nemesis=nemesis), complete)
    invoked = 0
    while True:
        answer = run.poll()
        # Nothing more to start: complete what is in flight. Each completion is followed by another poll.
        if answer is None or (until_us is not None and run.too_late(answer[0], until_us)):
            if run.finish_one():
                continue
            return run.events
        event, successor = answer
        if isinstance(event, Pending):  # only a completion can unblock the generator
            if not run.finish_one():
                if until_us is not None:
                    return run.events
                raise GeneratorError(
                    f"the generator is blocked at {run.context.time_us / 1e6:.3f} s with no operation in "
                    "flight; does it use threads that do not exist?"
                )
            continue
        if run.finish_before(event):
            continue
        invoked += 1
        if invoked > ops_max:
            raise GeneratorError(f"the generator asks for more than {ops_max} operations; limit it")
        run.begin(event, successor)


class _Simulation:
    """The state of a simulation: the generator, its context, and the operations in flight."""

    def __init__(self, generator: Generator, context: Context, complete: Complete) -> None:
        self.events: list[Event] = []
        self.context = context
        self._generator = generator
        self._complete = complete
        self._processes = list(context.processes)
        context.processes = self._processes
        self._client_count = len(self._processes) - (1 if context.nemesis else 0)
        # A heap of (completion time, sequence number, completion).
        self._in_flight: list[tuple[int, int, Event]] = []
        self._invocations = 0

    def poll(self) -> Any:
        return self._generator.op(self.context)

    def too_late(self, event: Event | Pending, until_us: int) -> bool:
        return event is not PENDING and event.time_us >= until_us  # type: ignore[union-attr]

    def begin(self, event: Event, successor: Generator) -> None:
        """Invoke an operation, schedule its completion, and continue with the generator `successor`."""
        context = self.context
        if not context.free >> event.thread & 1:
            raise GeneratorError(
                f"{event.f!r} at {event.time_us / 1e6:.3f} s is for thread {event.thread}, which is busy "
                "or does not exist"
            )
        context.time_us = max(context.time_us, event.time_us)
        context.free &= ~(1 << event.thread)
        # A `sleep` or a `log` occupies its thread like an operation, but is left out of `events`.
        delay_us, kind, value = 0, event.kind, event.value
        if event.kind == "sleep":
            delay_us = int(event.value * 1e6)
        elif event.kind == "invoke":
            self.events.append(msgspec.structs.replace(event, tentative=False) if event.tentative else event)
            delay_us, kind, value = self._complete(event, context)
        completion = Event(
            context.time_us + delay_us, event.thread, event.process, event.f, event.key, value, kind
        )
        self._invocations += 1
        heapq.heappush(self._in_flight, (completion.time_us, self._invocations, completion))
        self._generator = successor if is_deaf(successor) else successor.update(context, event)

    def finish_before(self, invocation: Event) -> bool:
        """Process the completions that are due by the time of `invocation`. Return True if the caller must poll again.

        A completion may change the generator's next operation, unless the generator ignores updates (it is *deaf*) and
        the invocation is not `tentative`.
        """
        stays_valid = is_deaf(self._generator) and not invocation.tentative
        while self._in_flight and self._in_flight[0][0] <= invocation.time_us:
            self.finish_one()
            if not stays_valid:
                return True
        return False

    def finish_one(self) -> bool:
        """Process the next completion; return False if no operation is in flight."""
        if not self._in_flight:
            return False
        time_us, _, event = heapq.heappop(self._in_flight)
        context = self.context
        context.time_us = max(context.time_us, time_us)
        context.free |= 1 << event.thread
        if event.kind == "info" and event.thread < self._client_count:
            # As in Jepsen, a client thread continues as a new process after an indeterminate outcome.
            self._processes[event.thread] = int(event.process) + self._client_count
        if event.kind not in ("sleep", "log"):
            self.events.append(event)
        if not is_deaf(self._generator):
            self._generator = self._generator.update(context, event)
        return True


def quick(generator: Any, *, concurrency: int = 2, seed: int = 0) -> list[Event]:
    """Return the invocations that a generator produces if every operation succeeds immediately."""
    events = simulate(generator, concurrency=concurrency, seed=seed, nemesis=False, complete=at_once)
    return [event for event in events if event.kind == "invoke"]
