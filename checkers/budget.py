"""The time and memory limits of a check, and the guard that enforces them on every checker.

A search for a linearization counts its own steps and stops cleanly, with a message that says how far it got. The guard
(`guarded`) covers all other code: a CPU timer polls the time and memory used, and raises `OverBudget` inside the check,
whose verdict is then ``unknown``. Python handles signals only on the main thread, and Windows has no such timer; in
those cases only the searches are bounded.
"""

from __future__ import annotations

import math
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field, replace
from types import FrameType

OUT_OF_MEMORY = "the check ran out of memory; free some, raise ulimit -v, or check the history in parts"
#: The default limit on memory grows by this much for each event of the history.
BYTES_PER_EVENT = 1 << 10

#: Explaining or confirming a violation may exceed the time limit by this much.
OVERTIME_S = 1.0

#: The guard fires this much after a limit, so that a search can stop first and give its more detailed message.
_MARGIN_S, _MARGIN_BYTES = 0.2, 8 << 20
#: Python needs memory to handle a `MemoryError`, and may loop forever without any. So the guard keeps a reserve.
_RESERVE_BYTES = 24 << 20
_SIZE, _RESIDENT = 0, 1  # columns of /proc/self/statm
_POLL_S = 0.01  # the CPU time between two polls of the guard
#: The two CPU timers of a process, as names in `signal`: the signal that each sends, and the timer itself.
_TIMERS = (("SIGPROF", "ITIMER_PROF"), ("SIGVTALRM", "ITIMER_VIRTUAL"))

# Bound at import, because the simulator replaces these module attributes for the programs that it runs.
_set_handler, _get_handler = signal.signal, signal.getsignal
_set_timer, _get_timer = getattr(signal, "setitimer", None), getattr(signal, "getitimer", None)
_main_thread, _current_thread = threading.main_thread, threading.current_thread
_open, _read, _close = os.open, os.read, os.close


class _DefaultSeconds(float):
    """A time limit that the user did not set. The type lets `Budget` tell it from an explicit, equal limit."""


class _DefaultBytes(int):
    """A memory limit that the user did not set."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Budget:
    """The resource limits of a check. A check that exceeds them returns ``unknown``.

    An explicit limit includes reading the history file. A default limit applies only after the file has been read.

    Attributes:
        configurations: the maximum number of search nodes that may be expanded, summed over all keys.
        bytes_max: the memory limit. The default is 512 MiB plus 1 KiB for each event.
        seconds: the CPU time limit.
        started_s: the `time.process_time` from which `seconds` is measured, if several checks share the budget.
        started_bytes: the resident memory from which `bytes_max` is measured, if the limit includes reading.
    """

    configurations: int = 5_000_000
    bytes_max: int = _DefaultBytes(1 << 29)
    seconds: float = _DefaultSeconds(60)
    started_s: float | None = field(default=None, repr=False, compare=False)
    started_bytes: int | None = field(default=None, repr=False, compare=False)

    def __post_init__(self) -> None:
        for name in ("configurations", "bytes_max", "seconds"):
            if not getattr(self, name) > 0:
                raise ValueError(f"budget {name} is {getattr(self, name)}: give a number above 0")

    def before_reading(self) -> Budget:
        """Return the budget to use from before the history file is read.

        Explicit limits are measured from now. Default limits are left unstarted, so that reading does not count.
        """
        return replace(
            self if isinstance(self.seconds, _DefaultSeconds) else self.started(),
            started_bytes=None if isinstance(self.bytes_max, _DefaultBytes) else _resident_bytes(),
        )

    def started(self) -> Budget:
        """Return the budget with its clock running."""
        return self if self.started_s is not None else replace(self, started_s=now_s())

    def seconds_left(self) -> float:
        """Return the remaining CPU time, which may be negative."""
        return self.seconds - (0 if self.started_s is None else now_s() - self.started_s)


def now_s() -> float:
    """Return the CPU time of this process. With wall time, a busy machine could make a valid history unknown."""
    return time.process_time()


class OverBudget(BaseException):
    """The interruption that `guarded` raises. It bypasses ``except Exception``; its message goes into the verdict."""


def overtime(budget: Budget, patience_s: float = 0.0) -> AbstractContextManager[None]:
    """Return a guard for explaining or confirming a verdict.

    It allows the remaining time plus `OVERTIME_S` and `patience_s`, and does not limit memory.
    """
    return guarded(replace(budget, bytes_max=sys.maxsize), 0, OVERTIME_S + patience_s)


@contextmanager
def guarded(budget: Budget, events: int | None, patience_s: float = 0.0) -> Iterator[None]:
    """Interrupt the block when it exceeds the budget.

    Args:
        budget: the limits.
        events: the length of the history, which raises the default memory limit. None while the history is being read,
            when default limits do not apply.
        patience_s: extra time beyond the limit.

    Raises:
        OverBudget: a limit was exceeded.
    """
    deadline_s = now_s() + max(0.0, budget.seconds_left()) + _MARGIN_S + patience_s
    if events is None and isinstance(budget.seconds, _DefaultSeconds):
        deadline_s = math.inf
    bytes_max = budget.bytes_max
    if isinstance(bytes_max, _DefaultBytes):
        bytes_max = sys.maxsize if events is None else bytes_max + BYTES_PER_EVENT * events
    resident_max = (budget.started_bytes or _resident_bytes()) + bytes_max + _MARGIN_BYTES
    address_space_max = _usable_address_space()

    def poll(_frame: FrameType | None) -> None:
        if now_s() > deadline_s:
            raise OverBudget(f"ran out of its budget of {budget.seconds:g} s: raise it with --seconds")
        if address_space_max and _statm_bytes(_SIZE) > address_space_max:
            raise OverBudget(OUT_OF_MEMORY)
        if _resident_bytes() > resident_max:
            raise OverBudget(f"ran out of its budget of {bytes_max >> 20} MiB: raise it with --mib")

    with cpu_timer(poll, _POLL_S, _POLL_S):
        yield


@contextmanager
def cpu_timer(
    callback: Callable[[FrameType | None], None], first_s: float, interval_s: float
) -> Iterator[None]:
    """Call back with the running frame after `first_s` of CPU time, then at each interval, until the callback raises.

    Does nothing outside the main thread, or if other code uses both CPU timers.
    """
    free = _free_timer()
    if free is None or _set_timer is None:
        yield
        return
    signum, timer = free
    is_active = True

    def handle(_number: int, frame: FrameType | None) -> None:
        nonlocal is_active
        if is_active:
            is_active = False  # stays so if the callback raises, so that cleanup is not interrupted
            callback(frame)
            is_active = True

    previous = _set_handler(signum, handle)
    # The inner `finally` disarms the handler. A signal may still raise just before that, so the cleanup is in an outer
    # one.
    try:
        try:
            _set_timer(timer, first_s, interval_s)
            yield
        finally:
            is_active = False
    finally:
        _set_timer(timer, 0)
        _set_handler(signum, previous)


def _free_timer() -> tuple[int, int] | None:
    """Find a signal without a handler whose timer is not set."""
    if _set_timer is None or _get_timer is None or _current_thread() is not _main_thread():
        return None
    for signal_name, timer_name in _TIMERS:
        signum, timer_id = getattr(signal, signal_name), getattr(signal, timer_name)
        # `_get_timer` gives the delay and the interval, which are both 0 for an unused timer.
        if _get_handler(signum) is signal.SIG_DFL and not any(_get_timer(timer_id)):
            return signum, timer_id
    return None


def _resident_bytes() -> int:
    """Return the memory of this process; without Linux's /proc, its peak so far."""
    if _set_timer is None:  # Windows, where no timer polls the memory
        return 0
    if resident := _statm_bytes(_RESIDENT):
        return resident
    import resource  # noqa: PLC0415 - Windows has none

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def _usable_address_space() -> int:
    """Return `ulimit -v` without the reserve; 0 if there is no limit."""
    if _set_timer is None:
        return 0
    import resource  # noqa: PLC0415 - Windows has none

    limit, _ = resource.getrlimit(resource.RLIMIT_AS)
    return 0 if limit == resource.RLIM_INFINITY else limit - _RESERVE_BYTES


def _statm_bytes(column: int) -> int:
    """Return a size of this process; 0 without Linux's /proc."""
    try:
        descriptor = _open("/proc/self/statm", os.O_RDONLY)
    except OSError:
        return 0
    try:
        return int(_read(descriptor, 128).split()[column]) * os.sysconf("SC_PAGE_SIZE")
    finally:
        _close(descriptor)
