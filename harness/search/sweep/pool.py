"""Run tasks on worker processes, and survive the death of a worker.

By default at most two tasks per worker are in flight. When a worker dies, the executor breaks and loses all tasks in
flight. The pool then creates a new executor and retries those *suspects* one at a time. If a worker dies again, its
task is the culprit, and gets a result that reports this.

Every task yields exactly one result, in any order. Any executor that returns `concurrent.futures.Future` works, local
or remote.

Two context managers shield code from Ctrl-C and similar signals. `postponed` acts on them when its block ends. `held`
only collects them, and the caller passes them to `answer` later.
"""

from __future__ import annotations

import contextlib
import enum
import os
import signal
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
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

from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.process.interrupts import UNINTERRUPTED, answer, held, postponed
from splitbrain.harness.process.waits import waiting

JOBS_MAX = 10_000
JOBS_HELP = (
    "number of runs at a time (default: one for each core; on real time, as many as the machine has room for)"
)
REAL_JOBS_HELP = "number of runs at a time on real time (default: as many as the machine has room for)"
POLL_S = 0.5
PARENT_POLL_S = 1.0
# The time that a stopping worker has to undo the faults that it injected into real nodes.
HEAL_TIMEOUT_S = 30.0
END_TIMEOUT_S = HEAL_TIMEOUT_S + 5.0  # after this time, the parent kills a stopping worker
DIED_TWICE = "the worker process died twice (out of memory, or killed)"

# Windows has neither signal. The parent sends the first one to stop a worker.
STOP_SIGNAL: int = getattr(signal, "SIGUSR1", signal.SIGTERM)
HANGUP: int = getattr(signal, "SIGHUP", signal.SIGTERM)

T = TypeVar("T")  # a task
R = TypeVar("R")  # its result
MakeExecutor = Callable[[], Executor]

# Saved at import, because simulations patch the module `time`.
_now_s = time.monotonic
# A queue rather than an Event, on whose lock a nested signal handler would deadlock.
_stop_requests: SimpleQueue[None] = SimpleQueue()


class Later(enum.Enum):
    """In place of a task: the next one must wait for some that are in flight."""

    LATER = enum.auto()


LATER = Later.LATER


class Workers(NamedTuple):
    """A local pool of workers.

    Attributes:
        jobs: the number of tasks that run at a time.
        make: the factory of the executor.
        queued: the number of extra tasks queued for each worker, so that it is never idle.
    """

    jobs: int
    make: MakeExecutor
    queued: int = 1

    @property
    def is_local(self) -> bool:
        """True: the workers write directly into this machine's store."""
        return True

    def results(
        self,
        tasks: Iterable[T | Later],
        *,
        work: Callable[[T], R],
        failed: Callable[[T, str], R],
        idle: Callable[[], None],
    ) -> Generator[R, None, None]:
        """Run tasks on these workers; see the function `results`."""
        return results(tasks, self.jobs, self.make, self.queued, work=work, failed=failed, idle=idle)


def job_count(jobs: int | None) -> int:
    """Validate and return `--jobs`. If it is None, return the number of cores."""
    if jobs is None:
        return os.cpu_count() or 1
    if not 1 <= jobs <= JOBS_MAX:
        raise ConfigError(f"jobs is {jobs}; give a number of worker processes from 1 to {JOBS_MAX}")
    return jobs


def local_workers(jobs: int, *, queued: int = 1) -> Workers:
    """Return a pool of `jobs` worker processes on this machine."""
    return Workers(jobs, local(jobs), queued)


def local(jobs: int) -> MakeExecutor:
    """Return a factory of local executors, whose workers ignore Ctrl-C and exit when their parent is gone."""
    parent = os.getpid()
    # A worker watches its parent process, which must not be the fork server that Python 3.14 uses by default.
    context = get_context("fork" if get_start_method() == "forkserver" else None)
    return lambda: _Processes(jobs, context, initializer=begin_worker, initargs=(parent, shell.secrets()))


class _Processes(ProcessPoolExecutor):
    """A process pool whose workers can be stopped in the middle of a task."""

    def end(self) -> None:
        """Signal the workers to stop and wait for them; kill any that are still running after `END_TIMEOUT_S`."""
        # A process's sentinel is a handle that becomes ready when the process exits.
        workers = {worker.sentinel: worker for worker in (self._processes or {}).values()}
        for worker in workers.values():
            if worker.pid is not None and not connection.wait([worker.sentinel], 0):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(worker.pid, STOP_SIGNAL)
        deadline_s = _now_s() + END_TIMEOUT_S
        with waiting("the runs to heal their faults and remove their nodes", END_TIMEOUT_S):
            while workers and _now_s() < deadline_s:
                for sentinel in connection.wait(list(workers), POLL_S):
                    del workers[cast("int", sentinel)]
        for worker in workers.values():
            worker.kill()


def begin_worker(parent: int, secrets: Mapping[str, str]) -> None:
    """Initialize a worker: leave Ctrl-C to the parent, and exit cleanly on a stop signal or the parent's death."""
    shell.inherit(secrets)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for number in {signal.SIGTERM, STOP_SIGNAL, HANGUP}:
        if number != HANGUP or signal.getsignal(number) is not signal.SIG_IGN:  # respect `nohup`
            signal.signal(number, _on_stop_signal)
    threading.Thread(target=_exit_when_stopped, args=(parent,), daemon=True).start()


def _on_stop_signal(_number: int, _frame: FrameType | None) -> None:
    _stop_requests.put(None)


def _exit_when_stopped(parent: int) -> None:
    """Wait for a stop signal or the parent's death, then exit. An orphaned worker would wait for tasks forever.

    A run on real nodes installs its own SIGTERM handler. Each such handler gets one SIGTERM, so that the run heals its
    nodes. The process exits once our handler is back and no critical section holds the lock `UNINTERRUPTED`, or after
    `HEAL_TIMEOUT_S`.
    """
    while os.getppid() == parent:
        with contextlib.suppress(Empty):
            _stop_requests.get(timeout=PARENT_POLL_S)
            break
    deadline_s = _now_s() + HEAL_TIMEOUT_S
    never_set = threading.Event()  # to sleep on, since simulations patch `time.sleep`
    signalled_handler: object = _on_stop_signal  # the last handler that needs no further SIGTERM
    while _now_s() < deadline_s:
        handler = signal.getsignal(signal.SIGTERM)
        if handler is _on_stop_signal and UNINTERRUPTED.acquire(timeout=0.1):
            break
        if handler is not _on_stop_signal and handler is not signalled_handler:
            signalled_handler = handler
            os.kill(os.getpid(), signal.SIGTERM)
        never_set.wait(0.02)
    os._exit(1)


def results(
    tasks: Iterable[T | Later], jobs: int, make: MakeExecutor, queued: int = 1, *, work: Callable[[T], R],
    failed: Callable[[T, str], R], idle: Callable[[], None],
) -> Generator[R, None, None]:  # fmt: skip
    """Run tasks on workers, and yield their results as they arrive.

    However the iterator ends, the workers are stopped and their unfinished tasks are abandoned.

    Args:
        tasks: consumed lazily, as workers become free.
        jobs: the number of workers.
        make: the factory of the executor.
        queued: see `Workers`.
        work: runs one task.
        failed: builds the result of a task that raised, or whose worker died.
        idle: called about twice a second while no result arrives.
    """
    pool = _Pool(iter(tasks), jobs * (1 + queued), make, work, failed)
    try:
        while (done := pool.step()) is not None:
            yield from done
            if not done:
                idle()
    finally:
        signals = _close_uninterrupted(pool)
    # Act on the signals that were held back. An exception skips this line, but then nothing is left to interrupt.
    answer(signals)


def _close_uninterrupted(pool: _Pool[Any, Any]) -> list[int]:
    """Close the pool without being interrupted, and return the signals that arrived meanwhile."""
    while True:
        with contextlib.suppress(KeyboardInterrupt), held() as signals:  # Ctrl-C may arrive before it is held
            pool.close()
            return signals


class _Pool(Generic[T, R]):
    """The state of `results`: the executor, the tasks in flight, and the suspects that wait to be retried."""

    def __init__(
        self,
        tasks: Iterator[T | Later],
        in_flight_max: int,
        make: MakeExecutor,
        work: Callable[[T], R],
        failed: Callable[[T, str], R],
    ) -> None:
        self._tasks = tasks
        self._in_flight_max = in_flight_max
        self._make_executor = make
        self._work = work
        self._failure_result = failed
        self._executor = make()
        self._in_flight: dict[Future[R], T] = {}
        self._suspects: deque[T] = deque()
        self._isolated_suspect: T | None = None  # the suspect that is running in isolation
        self._exhausted = False

    def step(self) -> list[R] | None:
        """Submit tasks up to the limit, wait briefly, and return the new results; None when all tasks are done."""
        is_isolating = bool(self._suspects) or self._isolated_suspect is not None
        self._submit(is_isolating=is_isolating)
        if not self._in_flight:
            return None
        with postponed():  # an interrupt could leave the futures' locks held
            done, _ = wait(self._in_flight, timeout=POLL_S, return_when=FIRST_COMPLETED)
        finished: list[R] = []
        for future in done:
            error = CancelledError() if future.cancelled() else future.exception()
            if isinstance(error, BrokenExecutor | CancelledError):
                return finished + self._recover()
            task = self._in_flight.pop(future)
            self._isolated_suspect = None
            finished.append(future.result() if error is None else self._failure_result(task, repr(error)))
        return finished

    def _submit(self, *, is_isolating: bool) -> None:
        if is_isolating:
            if not self._in_flight and self._suspects:
                self._isolated_suspect = self._suspects.popleft()
                self._submit_one(self._isolated_suspect)
            return
        while len(self._in_flight) < self._in_flight_max and not self._exhausted:
            task = next(self._tasks, None)
            if task is None or task is LATER:
                self._exhausted = task is None
                return
            self._submit_one(task)

    def _submit_one(self, task: T) -> None:
        with postponed():  # the first task starts the workers, and an interrupt could leave one untracked
            try:
                future = self._executor.submit(self._work, task)
            except BrokenExecutor as error:  # the task is then retried like those that were running
                future = Future()
                future.set_exception(error)
            self._in_flight[future] = task

    def _recover(self) -> list[R]:
        """Replace the broken executor. Queue the lost tasks as suspects, but fail one that was running alone."""
        recovered: list[R] = []
        succeeded = {future: task for future, task in self._in_flight.items() if _succeeded(future)}
        recovered += [future.result() for future in succeeded]
        unfinished = [task for future, task in self._in_flight.items() if future not in succeeded]
        if self._isolated_suspect is not None and unfinished == [self._isolated_suspect]:
            recovered.append(self._failure_result(self._isolated_suspect, DIED_TWICE))
        else:
            self._suspects.extend(unfinished)
        self._isolated_suspect = None
        self.close()
        self._in_flight.clear()
        self._executor = self._make_executor()
        return recovered

    def close(self) -> None:
        """Shut down the executor and wait for local workers. Waiting at interpreter exit would hang on an interrupt."""
        if isinstance(self._executor, _Processes):
            # Do not cancel the futures: the executor mishandles that.
            if not all(future.done() for future in self._in_flight):
                self._executor.end()
            self._executor.shutdown()
            return
        busy = [future for future in self._in_flight if not future.done() and not future.cancel()]
        self._executor.shutdown(wait=not busy)


def _succeeded(future: Future[Any]) -> bool:
    return future.done() and not future.cancelled() and future.exception() is None
