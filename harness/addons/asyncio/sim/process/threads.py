"""Threads of simulated programs: real threads, of which only one runs at a time.

Theory of operation
    A thread runs until it blocks: on a lock (`threading`, `queue` and `concurrent.futures` are all built on locks), on
    a sleep, or on the disk. Then the event loop continues. A thread that becomes runnable is resumed after a short
    seeded delay, so threads and tasks interleave as in reality, but deterministically. Two real locks pass control:

        loop     resume(): releases `_thread_turn`, blocks on `loop_turn` . . . . . . . . . . . . . . . . . continues
        thread   . . . . . . . . . . . . . . runs until wait(): releases `loop_turn`, blocks on `_thread_turn`

    If code in the event loop blocks on a lock, the loop runs the threads of that code's process until the lock is free.
    Virtual time cannot pass meanwhile. If none of those threads frees the lock, `NotSimulated` is raised.

    A world is one simulated run, with all its hosts and processes. A `threading.Thread` that was started in one has
    its `SimThread` in the attribute `splitbrain_thread`.

Rules of this module
    1. A `SimLock` also works for threads outside the simulation, so a lock that outlives its run still works.
    2. The threads of a killed process never run again. When the world ends they are unwound with `Ended`.
    3. Locks from before the run are real. A thread that blocks on one aborts the run after `STUCK_S` seconds.
"""

from __future__ import annotations

import _thread
import asyncio
import contextlib
import contextvars
import functools
import logging
import queue
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Any

from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.failures import Crashed
from splitbrain.harness.sim.kernel.protocols import BaseProcess, BaseWorld
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

WAKE_DELAY_MAX_US = 1000  # the longest delay before a runnable thread resumes
STUCK_S = 60.0  # the real time that a thread may run without blocking
THREADS_MAX = 1000  # of one world at once
UNWINDS_MAX = 20  # how often `Ended` is raised in a thread that keeps catching it
NO_TIMEOUT = -1.0  # the `timeout` with which `Lock.acquire` waits forever

# The originals, which are patched during a run.
_allocate, _start_new_thread, _get_ident = _thread.allocate_lock, _thread.start_new_thread, _thread.get_ident
_start, _join, _is_alive = threading.Thread.start, threading.Thread.join, threading.Thread.is_alive
_RLock, REAL_SIMPLE_QUEUE = threading.RLock, queue.SimpleQueue


class Ended(BaseException):
    """Raised in a thread whose world has ended. It is not an `Exception`, so that programs do not catch it."""


class SimThread:
    """One thread of a program.

    Attributes:
        done: a lock that is held until the thread has ended.
        wakeup: the timer that will resume it, if there is one.
        unwind_count: 0 while its world runs. `Threads.close` sets it to 1, and each `Ended` raised in it adds 1.
    """

    def __init__(self, threads: Threads, process: BaseProcess, body: Callable[[], Any]) -> None:
        self.process = process
        self.done = SimLock()
        self.done.acquire()
        self.wakeup: asyncio.TimerHandle | None = None
        self.alive = True
        self.unwind_count = 0
        self._threads = threads
        self._body = body
        self._thread_turn = _allocate()
        self._thread_turn.acquire()
        self.ident = 0

    def begin(self) -> None:
        """Start the real thread, which blocks until it is resumed."""
        self.ident = _start_new_thread(self._main, ())

    def _main(self) -> None:
        threads = self._threads
        self._thread_turn.acquire()
        try:
            if not self.unwind_count:
                contextvars.Context().run(self._in_context)
        except (Ended, Crashed, SystemExit):
            pass
        except BaseException as error:  # noqa: BLE001 - it ends only this thread
            threads.report(self, error)
        finally:
            self.alive = False
            cpython.unregister_thread(_get_ident())
            threads.by_ident.pop(_get_ident(), None)
            if not self.unwind_count:
                self.done.release()
            threads.loop_turn.release()

    def _in_context(self) -> None:
        self.process.enter()  # makes it the running process in this thread's context
        if (trace := threading.gettrace()) is not None:
            sys.settrace(trace)  # as `Thread` does: for debuggers, coverage and recorders
        self._body()

    def resume(self) -> None:
        """Run the thread until it blocks; called by the event loop."""
        loop_turn = self._threads.loop_turn
        self.wakeup = None
        self._thread_turn.release()
        if not loop_turn.acquire(timeout=STUCK_S):
            raise NotSimulated(
                f"a thread computed for more than {STUCK_S:g} s, or waits for a lock that was made before the run and "
                "that another thread holds; make the lock when the program starts"
            )

    def wait(self) -> None:
        """Block until `Threads.wake` resumes the thread; called by the thread itself."""
        if not self.unwind_count:
            self._threads.loop_turn.release()
            self._thread_turn.acquire()
        if self.unwind_count:  # the world has ended, before the call or while the thread was blocked
            self.unwind_count += 1
            if self.unwind_count > UNWINDS_MAX:  # it keeps catching `Ended`, so leave it blocked forever
                self._threads.loop_turn.release()
                self._thread_turn.acquire()
            raise Ended


class Threads:
    """The threads of one world."""

    def __init__(self, world: BaseWorld) -> None:
        self.world = world
        self._rng = world.streams.stream("threads")
        self.loop_turn = _allocate()  # released by a thread that waits or ends
        self.loop_turn.acquire()
        self.by_ident: dict[int, SimThread] = {}  # the live threads, by identifier

    def start(self, body: Callable[[], Any]) -> SimThread:
        """Start a thread in the running process."""
        if len(self.by_ident) >= THREADS_MAX:
            raise RuntimeError("can't start new thread")
        thread = SimThread(self, self.world.current(), body)
        thread.begin()
        self.by_ident[thread.ident] = thread
        self.wake(thread)
        return thread

    def start_now(self, body: Callable[[], Any]) -> None:
        """Start a thread, and run it until it blocks; called by the event loop."""
        thread = self.start(body)
        assert thread.wakeup is not None, "set by `start`"
        thread.wakeup.cancel()
        thread.resume()

    def wake(self, thread: SimThread, delay_us: int | None = None) -> None:
        """Schedule the thread to resume after `delay_us`, by default after a short random delay."""
        if thread.wakeup is None and thread.alive:
            if delay_us is None:
                delay_us = 1 + int(self._rng.random() * WAKE_DELAY_MAX_US)
            # The timer belongs to the thread's process, so it does not fire while that is paused or dead.
            thread.wakeup = self.world.call_for(thread.process, delay_us, thread.resume)

    def current(self) -> SimThread | None:
        """Return the running thread, or None in the event loop."""
        return self.by_ident.get(_get_ident())

    def run_job(self, function: Callable[..., Any], *args: Any) -> Any:
        """Run a job of a thread pool after a random delay, so that jobs can overtake each other."""
        thread = self.current()
        if thread is not None:
            self.wake(thread)
            thread.wait()
        return function(*args)

    def sleep(self, seconds: float) -> bool:
        """Sleep on the host's clock. Return False, without sleeping, if that would block the event loop."""
        thread = self.current()
        if thread is None:  # the event loop can only sleep for no time
            return seconds == 0
        finite_s = min(seconds, 1e9)  # infinity cannot be rounded
        delay_us = thread.process.host.clock.true_delay_us(round(finite_s * 1e6))
        self.wake(thread, max(1, delay_us))
        thread.wait()
        return True

    def run_one(self) -> bool:
        """Run one runnable thread of the process whose event loop is blocked; return False if there is none."""
        # A thread is runnable if it is due within `WAKE_DELAY_MAX_US`; one that is due later is sleeping.
        process, soon_s = self.world.current(), (self.world.loop.now_us + WAKE_DELAY_MAX_US) / 1e6
        runnable = [
            (thread, thread.wakeup)
            for thread in self.by_ident.values()
            if thread.process is process and thread.wakeup is not None and thread.wakeup.when() <= soon_s
        ]
        if not runnable:
            return False
        thread, timer = runnable[int(self._rng.random() * len(runnable))]
        timer.cancel()
        thread.resume()
        return True

    def report(self, thread: SimThread, error: BaseException) -> None:
        """Pass an exception that ended a thread to the exception handler of its process."""
        context = {"message": f"Exception in thread {threading.current_thread().name}", "exception": error}
        thread.process.context().run(self.world.loop.call_exception_handler, context)

    def close(self) -> None:
        """Unwind all remaining threads."""
        if not self.by_ident:
            return
        logger = logging.getLogger("concurrent.futures")  # a pool would log the end of each of its threads
        disabled, logger.disabled = logger.disabled, True
        for thread in list(self.by_ident.values()):
            if thread.alive:
                thread.unwind_count = 1
                thread.resume()
        logger.disabled = disabled
        # Python joins the threads of pools when it exits, so remove the simulated ones from its table.
        queues = cpython.pool_threads()
        for thread in list(queues):
            if hasattr(thread, "splitbrain_thread"):
                queues.pop(thread, None)
        self.by_ident.clear()


class _Running:
    """The threads of the running world, and the identifier of its event loop's thread."""

    threads: Threads | None = None
    loop_thread = 0


def in_thread() -> bool:
    """Whether the caller is a simulated thread, which may block, and not the event loop."""
    threads = simulated()
    return threads is not None and threads.current() is not None


def activate(threads: Threads | None) -> Threads | None:
    """Make these the simulated threads, and return the previous ones."""
    previous, _Running.threads = _Running.threads, threads
    _Running.loop_thread = _get_ident()
    return previous


@contextlib.contextmanager
def suspended() -> Iterator[None]:
    """Count no thread as simulated for the length of the block."""
    previous, _Running.threads = _Running.threads, None
    try:
        yield
    finally:
        _Running.threads = previous


def simulated() -> Threads | None:
    """Return the threads of the simulation that the calling thread belongs to, if any."""
    threads = _Running.threads
    if threads is not None and (_get_ident() == _Running.loop_thread or _get_ident() in threads.by_ident):
        return threads
    return None


class SimLock:
    """A `threading.Lock` on which simulated threads block in virtual time."""

    __slots__ = ("__weakref__", "_real", "_waiting")

    def __init__(self) -> None:
        self._real = _allocate()
        self._waiting: list[SimThread] = []

    def acquire(self, blocking: bool = True, timeout: float = NO_TIMEOUT) -> bool:  # noqa: FBT001, FBT002 - the lock's signature
        if self._real.acquire(False):
            return True
        if not blocking:
            return False
        threads = simulated()
        if threads is None:
            return self._real.acquire(blocking, timeout)
        return self._wait(threads, timeout)

    def _wait(self, threads: Threads, timeout: float) -> bool:
        """Acquire a contended lock: a thread blocks in virtual time; the event loop runs threads until it is free."""
        thread = threads.current()
        if thread is None:
            while not self._real.acquire(False):
                if not threads.run_one():
                    if timeout == 0:
                        return False
                    raise NotSimulated(
                        "the event loop waits for a thread (a lock, an event, a queue, a future's result) that "
                        "cannot continue before the loop does; use the asyncio equivalent with await"
                    )
            return True
        world = threads.world
        end_us = None if timeout < 0 else world.loop.now_us + round(min(timeout, 1e9) * 1e6)
        while not self._real.acquire(False):
            if end_us is not None and world.loop.now_us >= end_us:
                return False
            self._waiting.append(thread)
            try:
                if end_us is not None:
                    threads.wake(thread, max(1, end_us - world.loop.now_us))
                thread.wait()
            finally:
                if thread in self._waiting:
                    self._waiting.remove(thread)
        return True

    def release(self) -> None:
        self._real.release()
        if self._waiting and _Running.threads is not None:
            thread = self._waiting.pop(0)
            if thread.wakeup is not None:  # cancel the timer of its timeout, so that `wake` sets a new one
                thread.wakeup.cancel()
                thread.wakeup = None
            _Running.threads.wake(thread)

    def locked(self) -> bool:
        return self._real.locked()

    acquire_lock, release_lock, locked_lock = acquire, release, locked

    def _at_fork_reinit(self) -> None:
        self._real = _allocate()

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *_error: object) -> None:
        self.release()


# -- replacements for `threading` and `queue` -----------------------------------------------------------------


def make_lock() -> Any:
    """Return a simulated lock to a simulated thread, and a real one to any other."""
    return _allocate() if simulated() is None else SimLock()


def make_rlock() -> Any:
    """Like `make_lock`, for `threading.RLock`."""
    return _RLock() if simulated() is None else cpython.PyRLock()


class _SimpleQueueType(type):
    """A metaclass that makes real queues pass `isinstance(..., SimpleQueue)` while `queue.SimpleQueue` is patched."""

    def __instancecheck__(cls, instance: Any) -> bool:
        return super().__instancecheck__(instance) or (
            cls is SimpleQueue and isinstance(instance, REAL_SIMPLE_QUEUE)
        )


class SimpleQueue(cpython.PySimpleQueue, metaclass=_SimpleQueueType):  # type: ignore[misc]
    """A queue made of locks for a simulated thread, and the standard library's for others."""

    def __new__(cls, *_args: Any, **_kwargs: Any) -> Any:
        return REAL_SIMPLE_QUEUE() if cls is SimpleQueue and simulated() is None else super().__new__(cls)


def start_thread(self: threading.Thread) -> None:
    """Simulate `Thread.start`."""
    threads = simulated()
    if threads is None:
        _start(self)
        return
    if cpython.is_started(self):
        raise RuntimeError("threads can only be started once")
    thread = threads.start(_body_of(self, threads))
    self.splitbrain_thread = thread  # type: ignore[attr-defined]
    cpython.register_thread(self, thread.ident)


def _body_of(thread: threading.Thread, threads: Threads) -> Callable[[], None]:
    """Return a function that runs the thread in the context that `Thread(context=...)` or Python's settings ask for."""
    context = cpython.thread_context(thread)
    if context is None and getattr(sys.flags, "thread_inherit_context", False):
        context = contextvars.copy_context()
    if context is None:
        return thread.run
    process = threads.world.current()

    def run() -> None:
        process.enter()
        thread.run()

    return functools.partial(context.run, run)


def join_thread(self: threading.Thread, timeout: float | None = None) -> None:
    """Simulate `Thread.join`."""
    thread: SimThread | None = getattr(self, "splitbrain_thread", None)
    if thread is None:
        _join(self, timeout)
    elif thread.done.acquire(timeout=NO_TIMEOUT if timeout is None else max(0.0, timeout)):
        thread.done.release()


def join_others(process: BaseProcess) -> None:
    """Wait for the threads of a process that Python waits for before it exits."""
    for thread in threading.enumerate():
        sim_thread: SimThread | None = getattr(thread, "splitbrain_thread", None)
        is_awaited = not thread.daemon and thread not in cpython.pool_threads()
        if sim_thread is not None and sim_thread.process is process and is_awaited:
            thread.join()


def is_thread_alive(self: threading.Thread) -> bool:
    """Simulate `Thread.is_alive`."""
    thread: SimThread | None = getattr(self, "splitbrain_thread", None)
    return _is_alive(self) if thread is None else thread.alive
