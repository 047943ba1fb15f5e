"""The load of a run in which a generator chooses each operation from the outcomes so far.

The generator is polled with the current time and the free workers, as in `harness.definition.generators.simulate`. It
gets all completions before it is polled again. An operation with a future time is held until then, unless a completion
arrives that may change the generator's choice.

The operations are stored as a plan after the run, and `replay` and `shrink` use that plan without the generator. In the
simulator the generator is deterministic too, because its random numbers come from the run's seed.

The generator's threads are the workers. There is no nemesis thread: faults come from the plan. A generator that waits
while no operation is in flight would wait for ever, so that is an error, and the run is not valid.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence

from splitbrain.harness.definition.generators.base import Context, Event, Generator, Pending, is_deaf, lift
from splitbrain.harness.definition.generators.simulate import GeneratorError
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.run.load import LoadSource
from splitbrain.harness.run.plan_clock import US_PER_S
from splitbrain.harness.run.worker import Worker
from splitbrain.harness.seeds import Streams


class GeneratedLoad(LoadSource):
    """Performs the operations of a generator, or of a value that `lift` accepts, until it ends or the time is up."""

    def __init__(self, generator: object) -> None:
        self._generator = generator

    async def perform(self, run: RunContext, workers: Sequence[Worker]) -> None:
        try:
            await _Interpreter(lift(self._generator), run, workers).run()
        except GeneratorError as error:
            run.record.add_problems(str(error), code="generator-error")


class _Interpreter:
    """Runs each event of a generator in a task, and passes the completions back to the generator."""

    def __init__(self, generator: Generator, run: RunContext, workers: Sequence[Worker]) -> None:
        self._generator = generator
        self._run = run
        self._workers = workers
        self._limit_us = run.limit_ns // 1000
        # A random float has 53 bits; scale them to an integer seed.
        seed = int(Streams(run.plan.seed).stream("workload/generator").random() * 2**53)
        self._processes: list[int | str] = list(range(len(workers)))  # each worker's current process number
        self._context = Context.start(len(workers), seed=seed, nemesis=False)
        self._context.processes = self._processes
        # An ordered set, so that cancellation is deterministic.
        self._tasks: dict[asyncio.Task[None], None] = {}
        # Each completion with its worker's process number afterwards, or the exception of a task.
        self._completions: asyncio.Queue[tuple[Event, int] | BaseException] = asyncio.Queue()
        self._in_flight = 0

    async def run(self) -> None:
        try:
            await self._poll_until_done()
        finally:
            for task in list(self._tasks):
                task.cancel()

    def _now_us(self) -> int:
        return self._run.cluster.now_ns() // 1000

    async def _poll_until_done(self) -> None:
        context = self._context
        while True:
            while not self._completions.empty():
                self._complete(*await self._next_completion())
            context.time_us = self._now_us()
            choice = self._generator.op(context) if context.time_us < self._limit_us else None
            if choice is None:  # the generator is exhausted, or the time is up
                if not self._in_flight:
                    return
                self._complete(*await self._next_completion())
                continue
            event, successor = choice  # `successor` replaces the generator if the event is started
            if isinstance(event, Pending):  # the generator has more operations, but cannot offer one yet
                if not self._in_flight:
                    raise GeneratorError(
                        f"the generator is blocked at {context.time_us / 1e6:.3f} s with no operation in "
                        "flight; does it use threads that do not exist, or for the nemesis, whose faults are "
                        "in the plan?"
                    )
                self._complete(*await self._next_completion())
            elif await self._wait_until_due(event) and event.time_us < self._limit_us:
                self._start(event, successor)

    async def _next_completion(self) -> tuple[Event, int]:
        completion = await self._completions.get()
        if isinstance(completion, BaseException):
            raise completion
        return completion

    async def _wait_until_due(self, event: Event) -> bool:
        """Wait for the event's time and return True; return False at a completion that may change the choice."""
        while (wait_us := min(event.time_us, self._limit_us) - self._now_us()) > 0:
            if not self._in_flight:
                await asyncio.sleep(wait_us / US_PER_S)
                continue
            try:
                async with asyncio.timeout(wait_us / US_PER_S):
                    completion, process = await self._next_completion()
            except TimeoutError:
                continue
            self._complete(completion, process)
            # The freed worker may let another event precede a `tentative` one. Otherwise, the choice can change only
            # if the generator reacts to completions, which a "deaf" generator does not.
            if event.tentative or not is_deaf(self._generator):
                return False
        return True

    def _start(self, event: Event, successor: Generator) -> None:
        self._context.free &= ~(1 << event.thread)  # `free` is a bit mask of the idle workers
        self._generator = successor if is_deaf(successor) else successor.update(self._context, event)
        self._in_flight += 1
        task = asyncio.ensure_future(self._perform_and_queue(event))
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)

    async def _perform_and_queue(self, event: Event) -> None:
        try:
            self._completions.put_nowait(await self._perform(event))
        except Exception as error:  # noqa: BLE001 - `_next_completion` raises it again
            self._completions.put_nowait(error)

    async def _perform(self, event: Event) -> tuple[Event, int]:
        """Perform an event; return its completion, and the worker's process number afterwards."""
        kind, value, process = event.kind, event.value, int(event.process)
        if kind == "sleep":
            await asyncio.sleep(min(value, max(0.0, (self._limit_us - self._now_us()) / US_PER_S)))
        elif kind == "log":
            sys.stderr.write(f"{value}\n")
        elif kind == "invoke":
            worker = self._workers[event.thread]
            op = PlannedOp(self._now_us(), event.thread, event.f, event.key, event.value)
            self._run.record.performed.append(op)
            outcome = await worker.perform(op)
            # The outcome "mismatch" (a condition that did not hold) is a `fail` to the generator.
            kind = "ok" if outcome == "ok" else "info" if outcome == "info" else "fail"
            value, process = worker.value, worker.process
        return Event(event.time_us, event.thread, event.process, event.f, event.key, value, kind), process

    def _complete(self, event: Event, process: int) -> None:
        """Free the worker, and pass the completion to the generator."""
        now_us = self._context.time_us = self._now_us()
        self._in_flight -= 1
        self._context.free |= 1 << event.thread
        self._processes[event.thread] = process
        if not is_deaf(self._generator):
            update = Event(now_us, event.thread, event.process, event.f, event.key, event.value, event.kind)
            self._generator = self._generator.update(self._context, update)
