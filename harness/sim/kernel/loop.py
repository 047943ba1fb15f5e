"""An asyncio event loop on virtual time.

Theory of operation
    Time is an integer number of microseconds. The loop runs every ready callback, then jumps to the next timer.
    Ready callbacks run in the order in which they were scheduled, as asyncio guarantees. Timers that are due at the
    same time run in the order in which they were set. (asyncio guarantees no order for those, so the subclass in
    `harness.addons.asyncio.sim.world.loop` draws one from the seed.) A program whose only inputs are seeded random
    number generators is therefore deterministic.

    Here the hour takes one step, `b` precedes `c` because it was set first, and `call_soon` precedes both:

    >>> loop, log = SimLoop(), []
    >>> _ = loop.call_later(3600, log.append, "d")
    >>> _ = loop.call_later(0, log.append, "b"), loop.call_later(0, log.append, "c")
    >>> _ = loop.call_soon(log.append, "a")
    >>> loop.run_forever()
    >>> log, loop.time()
    (['a', 'b', 'c', 'd'], 3600.0)

Rules of this module
    1. There is no real clock, socket or thread. A method that would need one raises `NotImplementedError`.
    2. If the main task waits and nothing is scheduled, that is a deadlock. The error says where each task waits.
    3. Ctrl-C only sets a flag, which is read between callbacks, so that no callback is cut short.
    4. Garbage is collected only between callbacks, at fixed counts, so that finalizers run deterministically.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import hashlib
import inspect
from array import array
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from contextvars import Context
from heapq import heappop, heappush
from typing import Any, NoReturn, TypeVar

from splitbrain.harness.errors import InternalError, Interrupted, SplitbrainError
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.gc_control import collector_paused
from splitbrain.harness.sim.kernel.watchdog import watchdog

T = TypeVar("T")

US_PER_S = 1_000_000
CLOSES_MAX = 20  # attempts to close the coroutines of an unfinished task
WAITING_SHOWN = 12  # tasks that the report of a deadlock names
EVENTS_PER_CHECKPOINT = 1 << 18  # callbacks between two calls of `SimLoop._checkpoint`
NEVER_US = 1 << 62  # a timer at or after this time is never scheduled
SPINS_MAX = 2_000_000  # this many callbacks without any time passing are a livelock
ASYNCIO_DIRECTORY = asyncio.__file__.rsplit("/", 1)[0]
MAX_EVENTS_DEFAULT = 2_000_000_000

#: Due time, tie-breaker, callback and arguments. A plain tuple, because a run creates millions.
Event = tuple[int, int, Callable[..., Any], tuple[Any, ...]]


class SimTimer:
    """A scheduled call that can be cancelled."""

    __slots__ = ("args", "callback")

    def __init__(self, callback: Callable[..., Any], args: tuple[Any, ...]) -> None:
        self.callback: Callable[..., Any] | None = callback
        self.args = args

    def cancel(self) -> None:
        """Forget the call; its queue entry stays until it is due."""
        self.callback = None
        self.args = ()

    def fire(self) -> None:
        """Make the call, unless it was cancelled."""
        if self.callback is not None:
            self.callback(*self.args)


class SimDeadlock(InternalError):
    """The program waits for something that can never happen."""


class SimLoop(asyncio.AbstractEventLoop):
    """The event loop. The simulator's own code schedules with `post`, which is faster than asyncio's interface."""

    patience_s = 5.0  # the CPU time that one callback may take, see `watchdog`

    def __init__(self, *, max_events: int = MAX_EVENTS_DEFAULT) -> None:
        self.now_us = 0
        self.events_run = 0
        self._max_events = max_events
        self._too_many_events_error: SplitbrainError = InternalError(
            f"the simulation ran {max_events} callbacks without ending; raise max_events"
        )
        self._seq = 0  # counts timers; it breaks ties between those that are due at the same time
        self._heap: list[Event] = []  # the timers
        # Callbacks to run in this instant.
        self._ready: deque[tuple[Callable[..., Any], tuple[Any, ...]]] = deque()
        self._running = False
        self._closed = False
        self._halted = False  # by `stop`, `interrupt` or `fail`
        self._interrupted = False
        self._failure: BaseException | None = None
        self._tasks: list[asyncio.Task[Any]] = []
        # Chooses the next timer; it can be replaced to explore other orders.
        self.pop: Callable[[list[Event]], Event] = heappop
        self._trace = hashlib.sha256()  # see `trace_sha256`
        self._traced: list[int] = []  # times and tie-breakers of fired timers, not yet added to `_trace`

    # -- the simulator's own interface ------------------------------------------------------------------------

    def post(self, delay_us: int, callback: Callable[..., Any], *args: Any) -> None:
        """Call back in `delay_us` microseconds (0: after everything that is already due); it cannot be cancelled."""
        self._seq = seq = self._seq + 1
        heappush(self._heap, (self.now_us + delay_us if delay_us > 0 else self.now_us, seq, callback, args))

    def post_ready(self, callback: Callable[[], Any]) -> None:
        """Call back in this instant, after the callbacks that are ready."""
        self._ready.append((callback, ()))

    def schedule(self, delay_us: int, callback: Callable[..., Any], *args: Any) -> SimTimer:
        """Like `post`, but return a timer that can be cancelled."""
        timer = SimTimer(callback, args)
        self.post(delay_us, timer.fire)
        return timer

    def interrupt(self) -> None:
        """Make the run end with `Interrupted` before the next callback; safe in a signal handler."""
        self._interrupted = self._halted = True

    def bound(self, max_events: int, error: SplitbrainError) -> None:
        """End the run with this error after `max_events` callbacks; call it before the run."""
        self._max_events, self._too_many_events_error = max_events, error

    def fail(self, error: BaseException) -> None:
        """End the run with this error before the next callback. Only the first error is kept."""
        if self._failure is None:
            self._failure = error
            self._halted = True

    @property
    def trace_sha256(self) -> str:
        """A digest of all timers that fired and of the number of callbacks; it differs between runs that diverge."""
        trace = self._trace.copy()
        trace.update(array("Q", [*self._traced, self.events_run]).tobytes())
        return trace.hexdigest()

    # -- running ----------------------------------------------------------------------------------------------

    def run_until_complete(self, future: Awaitable[T]) -> T:
        task: asyncio.Future[T] = asyncio.ensure_future(future, loop=self)
        self._run(task)
        return task.result()

    def run_forever(self) -> None:
        """Run until `stop` or until nothing is scheduled any more."""
        self._run(None)

    def _run(self, main: asyncio.Future[Any] | None) -> None:
        if self._running or cpython.get_running_loop() is not None:
            raise RuntimeError("a simulation cannot be started from inside a running event loop")
        self._running = True
        self._halted = self._interrupted or self._failure is not None
        with collector_paused():
            cpython.set_running_loop(self)
            try:
                with watchdog(SimLoop._run_callbacks.__code__, "count", self.patience_s):
                    self._run_callbacks(main)
            finally:
                self._running = False
                cpython.set_running_loop(None)

    def _run_callbacks(self, main: asyncio.Future[Any] | None) -> None:
        """Run callbacks until `main` is done, the loop is halted, or nothing is scheduled."""
        heap, ready, pop = self._heap, self._ready, self.pop
        pop_ready, traced = ready.popleft, self._traced
        main_is_done = main.done if main is not None else _never
        is_task = isinstance(main, asyncio.Task)  # a task ends only in a ready callback, never in a timer
        count = self.events_run  # the watchdog reads this local by name
        checkpoint_at = min(count + EVENTS_PER_CHECKPOINT, self._max_events)
        livelock_at = count + SPINS_MAX
        try:
            while True:
                while ready:
                    callback, args = pop_ready()
                    callback(*args)
                    count += 1
                    if main_is_done():
                        return
                    if count > livelock_at:
                        self._raise_livelock()
                if self._halted:
                    self.raise_if_halted()
                    return
                if not heap:
                    if main is None:
                        return
                    raise SimDeadlock(self._deadlock_report())
                when_us, seq, callback, args = pop(heap)
                self.now_us = when_us
                livelock_at = count + SPINS_MAX
                traced.append(when_us)
                traced.append(seq)
                callback(*args)
                count += 1
                if count > checkpoint_at:
                    self._checkpoint(count)
                    checkpoint_at = min(count + EVENTS_PER_CHECKPOINT, self._max_events)
                if not is_task and main_is_done():
                    return
        finally:
            self.events_run = count

    def raise_if_halted(self) -> None:
        """Raise the exception of `interrupt` or `fail`, if either was called."""
        if self._interrupted:
            raise Interrupted("interrupted")
        if self._failure is not None:
            raise self._failure

    def _checkpoint(self, count: int) -> None:
        """Check the bound on callbacks, collect garbage and update the digest."""
        if count > self._max_events:
            raise self._too_many_events_error
        if not gc.isenabled():
            gc.collect()
        self._trace.update(array("Q", self._traced).tobytes())
        self._traced.clear()

    def _raise_livelock(self) -> NoReturn:
        """Report a livelock: callbacks schedule each other, and time does not pass."""
        at_s = self.now_us / US_PER_S
        raise SimDeadlock(
            f"{SPINS_MAX} callbacks ran at {at_s:.3f} s and no time passed, as in a loop on `await "
            f"asyncio.sleep(0)`; {self._waiting()}"
        )

    def _deadlock_report(self) -> str:
        return f"deadlock at {self.now_us / US_PER_S:.3f} s: nothing is scheduled any more; {self._waiting()}"

    def _waiting(self) -> str:
        """Describe the unfinished tasks and where they wait."""
        waiting = [task for task in self._tasks if not task.done()]
        shown = "; ".join(self._describe(task) for task in waiting[:WAITING_SHOWN])
        more = f"; and {len(waiting) - WAITING_SHOWN} more" if len(waiting) > WAITING_SHOWN else ""
        return f"{len(waiting)} tasks wait: {shown}{more}"

    def _describe(self, task: asyncio.Task[Any]) -> str:
        return describe_task(task)

    def stop(self) -> None:
        self._halted = True

    def close(self) -> None:
        """Drop everything that is scheduled, and close the coroutines of unfinished tasks."""
        self._closed = True
        self._heap.clear()
        self._ready.clear()
        cpython.set_running_loop(self)  # a `finally` block may ask for the current task
        try:
            for task in self._tasks:
                self._close_task(task)
        finally:
            cpython.set_running_loop(None)
            self._ready.clear()
        self._tasks.clear()

    @staticmethod
    def _close_task(task: asyncio.Task[Any]) -> None:
        """Run the `finally` blocks of a task now, and keep asyncio from complaining later."""
        if task.done():
            return
        cpython.silence_pending(task)
        # A `finally` block that awaits suspends the coroutine again, so closing may take several rounds.
        for _ in range(CLOSES_MAX):
            suspended = [coro for coro in _await_chain(task.get_coro()) if not _is_closed(coro)]
            if not suspended:
                return
            for coro in reversed(suspended):
                with contextlib.suppress(Exception):
                    coro.close()
                if not _is_closed(coro):
                    break  # it awaits something new; closing its callers would leave it open
        # The coroutine swallows `GeneratorExit`, as a bare `except:` in a `while` loop does. Python would close it
        # again when freeing it, and without a running event loop it would spin forever. So keep it from being freed.
        cpython.leak(task.get_coro())

    def is_running(self) -> bool:
        return self._running

    def is_closed(self) -> bool:
        return self._closed

    async def shutdown_asyncgens(self) -> None:
        """Nothing to do: generators die with the loop."""

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """Nothing to do: there is no executor."""

    # -- asyncio's interface ----------------------------------------------------------------------------------

    def time(self) -> float:
        return self.now_us / US_PER_S

    def call_soon(self, callback: Callable[..., Any], *args: Any, context: Context | None = None) -> Any:
        """Run the callback in this instant, after those that are already ready.

        Only asyncio's own tasks and futures pass a context, and they never use the returned handle, so none is created
        for them. The context is ignored: the simulator that uses this class directly (`harness.sim.messages`) has no
        context variables, and entering a context would cost as much as a callback.
        """
        if context is not None:
            self._ready.append((callback, args))
            return None
        timer = SimTimer(callback, args)
        self._ready.append((timer.fire, ()))
        return timer

    def call_later(
        self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Any:
        return self._call_at_us(self.now_us + to_us(delay), callback, args, context)

    def call_at(
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Any:
        return self._call_at_us(to_us(when), callback, args, context)

    def _call_at_us(
        self, when_us: int, callback: Callable[..., Any], args: tuple[Any, ...], context: Context | None
    ) -> Any:
        del context  # see `call_soon`
        if when_us >= NEVER_US:
            return SimTimer(callback, args)
        return self.schedule(when_us - self.now_us, callback, *args)

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing: a cancelled handle stays in the queue."""

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Any, **options: Any) -> asyncio.Task[Any]:
        task = asyncio.Task(coro, loop=self, **options)
        self._track(task)
        return task

    def _track(self, task: asyncio.Task[Any]) -> None:
        """Remember a task for deadlock reports and for `close`; drop the finished ones as the list grows."""
        self._tasks.append(task)
        if len(self._tasks) > 256 and len(self._tasks) % 256 == 0:
            self._tasks = [t for t in self._tasks if not t.done()]

    def get_debug(self) -> bool:
        """Return False: asyncio's debug mode measures real time."""
        return False

    def set_debug(self, enabled: bool) -> None:  # noqa: FBT001 - asyncio's signature
        """Do nothing: debug mode stays off."""

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        self.call_exception_handler(context)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """End the simulation: an uncaught exception is a bug in the simulated program."""
        error = context.get("exception")
        if not self._closed:
            self.fail(error if error is not None else InternalError(str(context.get("message"))))


def _await_chain(coro: Any) -> Iterator[Any]:
    """Yield the coroutine, the one that it awaits, and so on."""
    while inspect.iscoroutine(coro := cpython.unwrap_coroutine(coro)):
        yield coro
        coro = coro.cr_await


def _is_closed(coro: Any) -> bool:
    return inspect.getcoroutinestate(coro) == inspect.CORO_CLOSED


def describe_task(task: asyncio.Task[Any]) -> str:
    """Name a task's coroutine and the innermost line outside asyncio at which it waits."""
    coro: Any = task.get_coro()
    name = getattr(coro, "__qualname__", str(coro)).replace("<locals>.", "")
    location = "its start"
    for frame in filter(None, (awaited.cr_frame for awaited in _await_chain(coro))):
        code = frame.f_code
        if not code.co_filename.startswith(ASYNCIO_DIRECTORY):
            location = f"{code.co_filename.rsplit('/', 1)[-1]}:{frame.f_lineno} in {code.co_name}"
    return f"{name} at {location}"


def _never() -> bool:
    return False


def to_us(seconds: float) -> int:
    """Convert seconds to microseconds; a sleep for `math.inf` gives `NEVER_US`, which is never scheduled."""
    try:
        return round(seconds * US_PER_S)
    except (OverflowError, ValueError):  # infinity and NaN
        return 0 if seconds < 0 else NEVER_US


def run(main: Coroutine[Any, Any, T], loop: SimLoop) -> T:
    """Run a coroutine to its end on the loop and close the loop, however it ends."""
    try:
        return loop.run_until_complete(main)
    finally:
        loop.close()
