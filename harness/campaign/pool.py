"""Seeds over worker processes, whatever becomes of the workers.

Theory of operation
    At most two tasks for each worker are under way. When a worker dies, the executor loses all that is under way and
    is of no more use: a new one is made, and the tasks that were lost are tried again one at a time. Then it is known
    whose task it is when a worker dies again, and that task is given up with a result that says so.

Rules of this module
    1. Every task gives exactly one result, in whatever order.
    2. Any executor that gives `concurrent.futures.Future` will do, local or not.
"""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import (
    FIRST_COMPLETED,
    BrokenExecutor,
    CancelledError,
    Executor,
    Future,
    ProcessPoolExecutor,
    wait,
)
from multiprocessing import connection, get_context, get_start_method
from queue import Empty, SimpleQueue
from types import FrameType
from typing import Any, Generic, NamedTuple, TypeVar, cast

from splitbrain.harness.errors import ConfigError
from splitbrain.harness.process.interrupts import UNINTERRUPTED, answer, held, postponed

JOBS_MAX = 10_000
POLL_S = 0.5
PARENT_POLL_S = 1.0
HEAL_TIMEOUT_S = 30.0
END_TIMEOUT_S = HEAL_TIMEOUT_S + 5.0
DIED_TWICE = "the worker process died twice (out of memory, or killed)"

# Windows has neither.
TOLD: int = getattr(signal, "SIGUSR1", signal.SIGTERM)
HANGUP: int = getattr(signal, "SIGHUP", signal.SIGTERM)

T = TypeVar("T")
R = TypeVar("R")
MakeExecutor = Callable[[], Executor]

# Kept: simulations replace the functions of the module.
_now_s = time.monotonic
_told: SimpleQueue[None] = SimpleQueue()  # and no event, whose lock a second signal would wait for


class Workers(NamedTuple):
    """Where tasks run.

    Attributes:
        jobs: how many run at a time.
        make: the factory of the executor.
        queued: how many more tasks wait for each worker, so that it is never idle.
    """

    jobs: int
    make: MakeExecutor
    queued: int = 1

    def results(
        self,
        tasks: Iterable[T],
        *,
        work: Callable[[T], R],
        failed: Callable[[T, str], R],
        idle: Callable[[], None],
    ) -> Generator[R, None, None]:
        """Run tasks on these workers; see the function `results`."""
        return results(tasks, *self, work=work, failed=failed, idle=idle)


def job_count(jobs: int | None, default: int | None = None) -> int:
    """Validate `--jobs`; without it and without a default, one for each core."""
    if jobs is None:
        return default or os.cpu_count() or 1
    if not 1 <= jobs <= JOBS_MAX:
        raise ConfigError(f"jobs is {jobs}; give a number of worker processes from 1 to {JOBS_MAX}")
    return jobs


def local_workers(jobs: int, *, queued: int = 1) -> Workers:
    """Return so many worker processes on this machine."""
    return Workers(jobs, local(jobs), queued)


def local(jobs: int) -> MakeExecutor:
    """Worker processes on this machine; they leave Ctrl-C to their parent, and end when it is gone."""
    parent = os.getpid()
    # A worker watches its parent process, which must not be the fork server that Python 3.14 uses by default.
    context = get_context("fork" if get_start_method() == "forkserver" else None)
    return lambda: _Processes(jobs, context, initializer=begin_worker, initargs=(parent,))


class _Processes(ProcessPoolExecutor):
    """Worker processes that can be ended in the middle of their work."""

    def end(self) -> None:
        """Tell them to end, and wait until they are gone; one that does not listen is killed."""
        workers = {worker.sentinel: worker for worker in (self._processes or {}).values()}
        for worker in workers.values():
            if worker.pid is not None and not connection.wait([worker.sentinel], 0):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(worker.pid, TOLD)
        deadline_s = _now_s() + END_TIMEOUT_S
        while workers and _now_s() < deadline_s:
            for gone in connection.wait(list(workers), POLL_S):
                del workers[cast("int", gone)]
        for worker in workers.values():
            worker.kill()


def begin_worker(parent: int) -> None:
    """Make this process leave Ctrl-C to its parent, and end cleanly when it is told to or the parent is gone."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for number in {signal.SIGTERM, TOLD, HANGUP}:
        if number != HANGUP or signal.getsignal(number) is not signal.SIG_IGN:  # as `nohup` has it
            signal.signal(number, _on_told)
    threading.Thread(target=_end_with, args=(parent,), daemon=True).start()


def _on_told(_number: int, _frame: FrameType | None) -> None:
    _told.put(None)


def _end_with(parent: int) -> None:
    """End when told to, or with the parent, without which a worker would wait for work for ever.

    A run that handles SIGTERM is interrupted first, and heals its nodes.
    """
    while os.getppid() == parent:
        with contextlib.suppress(Empty):
            _told.get(timeout=PARENT_POLL_S)
            break
    deadline_s = _now_s() + HEAL_TIMEOUT_S
    never = threading.Event()  # and not `time.sleep`, which simulations replace
    interrupted: object = _on_told
    while _now_s() < deadline_s:
        handler = signal.getsignal(signal.SIGTERM)
        if handler is _on_told and UNINTERRUPTED.acquire(timeout=0.1):
            break
        if handler is not _on_told and handler is not interrupted:
            interrupted = handler
            os.kill(os.getpid(), signal.SIGTERM)
        never.wait(0.02)
    os._exit(1)


def results(
    tasks: Iterable[T], jobs: int, make: MakeExecutor, queued: int = 1, *, work: Callable[[T], R],
    failed: Callable[[T, str], R], idle: Callable[[], None],
) -> Generator[R, None, None]:  # fmt: skip
    """Results as they come.

    However the iterator ends, its workers are gone then; what they were doing is given up.

    Args:
        tasks: what to do; it is asked for the next task when a worker is free.
        jobs: how many workers there are.
        make: makes them.
        queued: see `Workers`.
        work: does a task.
        failed: the result of a task that raised, or whose worker died.
        idle: called about twice a second while no result comes.
    """
    pool = _Pool(iter(tasks), jobs * (1 + queued), make, work, failed)
    try:
        while (done := pool.step()) is not None:
            yield from done
            if not done:
                idle()
    finally:
        came = _closed(pool)
    answer(came)  # where something else ended the iterator, nothing is left to be interrupted


def _closed(pool: _Pool[Any, Any]) -> list[int]:
    """Close it, whatever signals come; they are given back."""
    while True:
        with contextlib.suppress(KeyboardInterrupt), held() as came:  # one may come before they are held
            pool.close()
            return came


class _Pool(Generic[T, R]):
    def __init__(
        self,
        tasks: Iterator[T],
        in_flight_max: int,
        make: MakeExecutor,
        work: Callable[[T], R],
        failed: Callable[[T, str], R],
    ) -> None:
        self._tasks = tasks
        self._under_way_max = in_flight_max
        self._make = make
        self._work = work
        self._failed = failed
        self._executor = make()
        self._under_way: dict[Future[R], T] = {}
        self._suspects: deque[T] = deque()
        self._alone: T | None = None  # a suspect that is under way with nothing beside it
        self._exhausted = False

    def step(self) -> list[R] | None:
        """Submit what there is room for, wait a while; None when all is done."""
        alone = bool(self._suspects) or self._alone is not None
        try:
            self._submit(alone=alone)
        except BrokenExecutor:
            return self._recover()
        if not self._under_way:
            return None
        with postponed():  # or locks of the futures might never be given back
            done, _ = wait(self._under_way, timeout=POLL_S, return_when=FIRST_COMPLETED)
        finished: list[R] = []
        for future in done:
            error = CancelledError() if future.cancelled() else future.exception()
            if isinstance(error, BrokenExecutor | CancelledError):
                return finished + self._recover()
            task = self._under_way.pop(future)
            self._alone = None
            finished.append(future.result() if error is None else self._failed(task, repr(error)))
        return finished

    def _submit(self, *, alone: bool) -> None:
        if alone:
            if not self._under_way and self._suspects:
                self._alone = self._suspects.popleft()
                self._begin(self._alone)
            return
        while len(self._under_way) < self._under_way_max and not self._exhausted:
            task = next(self._tasks, None)
            if task is None:
                self._exhausted = True
                return
            self._begin(task)

    def _begin(self, task: T) -> None:
        with postponed():  # the first task starts the workers, and none may be started that nobody knows
            self._under_way[self._executor.submit(self._work, task)] = task

    def _recover(self) -> list[R]:
        """A worker has died: a new executor; what was under way is tried again, or given up if it was alone."""
        lost: list[R] = []
        finished = {f: t for f, t in self._under_way.items() if _succeeded(f)}
        lost += [future.result() for future in finished]
        rest = [task for future, task in self._under_way.items() if future not in finished]
        if self._alone is not None and rest == [self._alone]:
            lost.append(self._failed(self._alone, DIED_TWICE))
        else:
            self._suspects.extend(rest)
        self._alone = None
        self.close()
        self._under_way.clear()
        self._executor = self._make()
        return lost

    def close(self) -> None:
        """Workers are waited for: an interpreter that ended meanwhile would wait for them, and hang if interrupted."""
        if isinstance(self._executor, _Processes):
            if not all(
                future.done() for future in self._under_way
            ):  # none is cancelled: the executor trips on it
                self._executor.end()
            self._executor.shutdown()
            return
        busy = [future for future in self._under_way if not future.done() and not future.cancel()]
        self._executor.shutdown(wait=not busy)


def _succeeded(future: Future[Any]) -> bool:
    return future.done() and not future.cancelled() and future.exception() is None
