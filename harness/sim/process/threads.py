"""Threads of simulated programs: real ones of which one runs at a time, on virtual time.

Theory of operation
    A thread runs until it waits: for a lock (all of `threading`, `queue` and `concurrent.futures` is made of locks),
    for a time, for the disk, for another thread. Then the loop goes on. Whoever can go on does so after a short time
    that the seed draws, if its process lives and is not paused; so between a program's `await` of a thread and its
    result other tasks run, as in reality, and a seed fixes in which order.

    Where the loop's own thread waits, the threads of its process run until it need not wait any more; time cannot pass
    meanwhile, and if only that would help it is refused.

Rules of this module
    1. A `SimLock` is a lock to every thread: what is made in a run and kept after it works in the real world.
    2. The threads of a process that was killed never run again. At the end of the world they unwind, with `Ended`.
    3. Locks from before the run are real. Where a thread waits for one that another holds, the run is given up after
       `STUCK_S` seconds.
"""

from __future__ import annotations

import _thread
import asyncio
import contextvars
import functools
import logging
import queue
import sys
import threading
import types
from collections.abc import Callable
from typing import Any

from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.failures import Crashed
from splitbrain.harness.sim.kernel.protocols import BaseProcess, BaseWorld
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

TURN_US = 1000  # within which a thread that can go on does so
STUCK_S = 60.0  # of real time
THREADS_MAX = 1000  # of one world at once
UNWINDS_MAX = 20
NEVER = -1.0

_allocate, _start_new_thread, _get_ident = _thread.allocate_lock, _thread.start_new_thread, _thread.get_ident
_start, _join, _is_alive = threading.Thread.start, threading.Thread.join, threading.Thread.is_alive
_RLock, REAL_SIMPLE_QUEUE = threading.RLock, queue.SimpleQueue


class Ended(BaseException):
    """Thrown in a thread whose world is over. Not an `Exception`: no program may catch it."""


class SimThread:
    """One thread of a program.

    Attributes:
        process: whose it is.
        done: a lock that is held until it has ended.
        ready: what will let it go on, if something will.
    """

    def __init__(self, threads: Threads, process: BaseProcess, body: Callable[[], Any]) -> None:
        self.process = process
        self.done = SimLock()
        self.done.acquire()
        self.ready: asyncio.TimerHandle | None = None
        self.alive = True
        self.ending = 0
        self._threads = threads
        self._body = body
        self._go = _allocate()
        self._go.acquire()
        self.ident = 0

    def begin(self) -> None:
        """Make the real thread; it waits for its turn."""
        self.ident = _start_new_thread(self._main, ())

    def _main(self) -> None:
        threads = self._threads
        self._go.acquire()
        try:
            if not self.ending:
                context = contextvars.Context()
                context.run(self._in_context)
        except (Ended, Crashed, SystemExit):
            pass
        except BaseException as error:  # noqa: BLE001 - it ends the thread, and nobody else
            threads.raised(self, error)
        finally:
            self.alive = False
            cpython.unregister_thread(_get_ident())
            threads.known.pop(_get_ident(), None)
            if not self.ending:
                self.done.release()
            threads.back.release()

    def _in_context(self) -> None:
        self.process.enter()
        if (trace := threading.gettrace()) is not None:
            sys.settrace(trace)  # as `Thread` does: for debuggers, coverage and recorders
        self._body()

    def go(self) -> None:
        """Let it run until it waits; for the loop's thread."""
        back = self._threads.back
        self.ready = None
        self._go.release()
        if not back.acquire(timeout=STUCK_S):
            raise NotSimulated(
                f"a thread computed for more than {STUCK_S:g} s, or waits for a lock that was made before the run and "
                "that another thread holds; make the lock when the program starts"
            )

    def wait(self) -> None:
        """Let the loop go on until somebody calls `Threads.wake`; for the thread itself."""
        if not self.ending:
            self._threads.back.release()
            self._go.acquire()
        if self.ending:
            self.ending += 1
            if self.ending > UNWINDS_MAX:  # it catches its own end: it is left as it is
                self._threads.back.release()
                self._go.acquire()
            raise Ended


class Threads:
    """The threads of one world."""

    def __init__(self, world: BaseWorld) -> None:
        self.world = world
        self._rng = world.streams.stream("threads")
        self.back = _allocate()  # released by a thread that waits or ends
        self.back.acquire()
        self.known: dict[int, SimThread] = {}

    def start(self, body: Callable[[], Any]) -> SimThread:
        """A thread of the process that runs now."""
        if len(self.known) >= THREADS_MAX:
            raise RuntimeError("can't start new thread")
        thread = SimThread(self, self.world.current(), body)
        thread.begin()
        self.known[thread.ident] = thread
        self.wake(thread)
        return thread

    def wake(self, thread: SimThread, delay_us: int | None = None) -> None:
        """Let it go on soon, or then."""
        if thread.ready is None and thread.alive:
            turn_us = 1 + int(self._rng.random() * TURN_US) if delay_us is None else delay_us
            thread.ready = self.world.call_for(thread.process, turn_us, thread.go)

    def current(self) -> SimThread | None:
        """The one that runs now; None in the loop's thread."""
        return self.known.get(_get_ident())

    def in_turn(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call it, after all that other threads may do first: a pool hands out jobs in order, and they run in any."""
        thread = self.current()
        if thread is not None:
            self.wake(thread)
            thread.wait()
        return function(*args)

    def sleep(self, seconds: float) -> bool:
        """Let so much pass on the clock of the host; False if the loop's own thread would have to stand still."""
        thread = self.current()
        if thread is not None:
            delay_us = thread.process.host.clock.true_delay_us(round(min(seconds, 1e9) * 1e6))
            self.wake(thread, max(1, delay_us))
            thread.wait()
        return thread is not None or seconds == 0

    def run_one(self) -> bool:
        """Run one runnable thread of the process whose event loop is blocked; return False if there is none."""
        process, soon_s = self.world.current(), (self.world.loop.now_us + TURN_US) / 1e6
        runnable = [
            (thread, thread.ready)
            for thread in self.known.values()
            if thread.process is process and thread.ready is not None and thread.ready.when() <= soon_s
        ]
        if not runnable:
            return False
        thread, wakeup = runnable[int(self._rng.random() * len(runnable))]
        wakeup.cancel()
        thread.go()
        return True

    def raised(self, thread: SimThread, error: BaseException) -> None:
        """What nobody caught in it."""
        context = {"message": f"Exception in thread {threading.current_thread().name}", "exception": error}
        contextvars.Context().run(self._report, thread.process, context)

    def _report(self, process: BaseProcess, context: dict[str, Any]) -> None:
        process.enter()
        self.world.loop.call_exception_handler(context)

    def close(self) -> None:
        """Unwind all that is left."""
        if not self.known:
            return
        logger = logging.getLogger("concurrent.futures")  # a pool would log the end of each of its threads
        disabled, logger.disabled = logger.disabled, True
        for thread in list(self.known.values()):
            if thread.alive:
                thread.ending = 1
                thread.go()
        logger.disabled = disabled
        queues = cpython.pool_threads()
        for one in list(queues):
            if hasattr(one, "splitbrain_thread"):
                queues.pop(one, None)
        self.known.clear()


class _Running:
    """The threads of the world that runs now, and the thread of its loop."""

    threads: Threads | None = None
    loop_thread = 0


def in_thread() -> bool:
    """Whether the caller is a simulated thread, which may block, and not the event loop."""
    threads = simulated()
    return threads is not None and threads.current() is not None


def running(threads: Threads | None) -> Threads | None:
    """From now on these are the simulated threads; which were before."""
    before, _Running.threads = _Running.threads, threads
    _Running.loop_thread = _get_ident()
    return before


def simulated() -> Threads | None:
    """The simulation to which the thread that asks belongs."""
    threads = _Running.threads
    if threads is not None and (_get_ident() == _Running.loop_thread or _get_ident() in threads.known):
        return threads
    return None


class SimLock:
    """A lock; see the module."""

    __slots__ = ("__weakref__", "_real", "_waiting")

    def __init__(self) -> None:
        self._real = _allocate()
        self._waiting: list[SimThread] = []

    def acquire(self, blocking: bool = True, timeout: float = NEVER) -> bool:  # noqa: FBT001, FBT002 - the lock's signature
        """As `threading.Lock`."""
        if self._real.acquire(False):
            return True
        if not blocking:
            return False
        threads = simulated()
        if threads is None:
            return self._real.acquire(blocking, timeout)
        return self._wait(threads, timeout)

    def _wait(self, threads: Threads, timeout: float) -> bool:
        thread = threads.current()
        if thread is None:
            while not self._real.acquire(False):
                if not threads.run_one():
                    if timeout == 0:
                        return False
                    raise NotSimulated(
                        "the event loop waits for a thread (a lock, an event, a queue, a future's result) that cannot "
                        "go on before the loop does; use await and what asyncio has for it"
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
        """As `threading.Lock`."""
        self._real.release()
        if self._waiting and _Running.threads is not None:
            thread = self._waiting.pop(0)
            if thread.ready is not None:  # it would have gone on when its time was over
                thread.ready.cancel()
                thread.ready = None
            _Running.threads.wake(thread)

    def locked(self) -> bool:
        """As `threading.Lock`."""
        return self._real.locked()

    acquire_lock, release_lock, locked_lock = acquire, release, locked

    def _at_fork_reinit(self) -> None:
        self._real = _allocate()

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *_error: object) -> None:
        self.release()


# -- what takes the place of the standard library's ------------------------------------------------------------------


def make_lock() -> Any:
    """A lock for who asks."""
    return _allocate() if simulated() is None else SimLock()


def make_rlock() -> Any:
    """A lock that its owner can take again."""
    return _RLock() if simulated() is None else cpython.PyRLock()


class SimpleQueue:
    """A queue made of locks for a simulated thread, and the standard library's for others."""

    def __new__(cls) -> Any:
        """A queue for who asks."""
        return REAL_SIMPLE_QUEUE() if simulated() is None else cpython.PySimpleQueue()

    __class_getitem__: Any = classmethod(types.GenericAlias)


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
    """Return what runs the thread in the context that `Thread(context=...)` or Python's settings ask for."""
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
    elif thread.done.acquire(timeout=NEVER if timeout is None else max(0.0, timeout)):
        thread.done.release()


def is_thread_alive(self: threading.Thread) -> bool:
    """Simulate `Thread.is_alive`."""
    thread: SimThread | None = getattr(self, "splitbrain_thread", None)
    return _is_alive(self) if thread is None else thread.alive
