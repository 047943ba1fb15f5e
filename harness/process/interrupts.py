"""Context managers for signals: end cleanly on Ctrl-C, SIGTERM and SIGHUP, defer those, and run CPU timers."""

from __future__ import annotations

import contextlib
import signal
import threading
from collections.abc import Callable, Iterable, Iterator
from types import FrameType
from typing import Any, Literal

# Saved at import, because a simulation replaces these functions for the programs inside it.
_set_handler = signal.signal
_set_timer = getattr(signal, "setitimer", None)
_main_thread, _current_thread = threading.main_thread, threading.current_thread
_TIMERS = {"SIGPROF": "ITIMER_PROF", "SIGVTALRM": "ITIMER_VIRTUAL"}  # the CPU timer that sends each signal

#: Held while a run directory is written. A worker that is asked to end waits for it, so none is left half written.
UNINTERRUPTED = threading.RLock()


def _termination_signals() -> list[int]:
    """Return SIGTERM, and SIGHUP unless it is ignored, as it is under `nohup`."""
    signals: list[int] = [signal.SIGTERM]
    if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signals.append(signal.SIGHUP)
    return signals


@contextlib.contextmanager
def interruptible(interrupt: Callable[[], None]) -> Iterator[None]:
    """Call `interrupt` on the first Ctrl-C, SIGTERM or SIGHUP; a second Ctrl-C raises `KeyboardInterrupt`.

    A worker process, which normally ignores Ctrl-C, ignores the second one too, so that it can finish healing the
    faults that it injected.
    """
    is_ignored = signal.getsignal(signal.SIGINT) is signal.SIG_IGN
    is_interrupted = False

    def on_signal(_number: int, _frame: Any) -> None:
        nonlocal is_interrupted
        _set_handler(signal.SIGINT, signal.SIG_IGN if is_ignored else signal.default_int_handler)
        if not is_interrupted:
            is_interrupted = True
            interrupt()

    with _handled((signal.SIGINT, *_termination_signals()), on_signal):
        yield


@contextlib.contextmanager
def held() -> Iterator[list[int]]:
    """Within the block, collect Ctrl-C, SIGTERM and SIGHUP in the list that is yielded, instead of handling them.

    A signal without a Python handler keeps its default action.
    """
    received: list[int] = []
    handlers = {number: signal.getsignal(number) for number in (*_termination_signals(), signal.SIGINT)}
    previous = {number: handler for number, handler in handlers.items() if callable(handler)}
    if _current_thread() is not _main_thread():  # only the main thread handles signals
        yield received
        return
    try:
        # The handler of Ctrl-C is replaced first and restored last, so that it cannot interrupt either loop.
        for number in reversed(previous):
            _set_handler(number, lambda number, _frame: received.append(number))
        yield received
    finally:
        for number, handler in previous.items():
            _set_handler(number, handler)


@contextlib.contextmanager
def postponed() -> Iterator[None]:
    """Defer Ctrl-C, SIGTERM and SIGHUP until the end of the block."""
    received: list[int] = []
    try:
        with held() as received:
            yield
    finally:
        answer(received)


def answer(received: list[int]) -> None:
    """Deliver the first of the signals that `held` collected. The rest are redundant: all request termination."""
    if received:
        signal.raise_signal(received[0])


@contextlib.contextmanager
def interrupted_after(processor_s: float | None, interrupt: Callable[[], None]) -> Iterator[None]:
    """Call `interrupt` after `processor_s` of CPU time; never if it is None, or the platform has no such timer."""
    if processor_s is None:
        yield
        return
    with called_after("SIGPROF", lambda _frame: interrupt(), max(processor_s, 0.001)):
        yield


@contextlib.contextmanager
def called_after(
    signal_name: Literal["SIGPROF", "SIGVTALRM"],
    call: Callable[[FrameType | None], None],
    first_s: float,
    again_s: float = 0.0,
) -> Iterator[None]:
    """Call a function after an amount of CPU time; never without `setitimer`, or outside the main thread.

    Args:
        signal_name: the signal to use. Each has its own timer; only SIGPROF includes system time.
        call: receives the interrupted frame, and may raise an exception into it.
        first_s: the CPU time until the first call.
        again_s: the CPU time between later calls; 0 for a single call.
    """
    if _set_timer is None or _current_thread() is not _main_thread():
        yield
        return
    signum, timer = getattr(signal, signal_name), getattr(signal, _TIMERS[signal_name])
    previous = _set_handler(signum, lambda _number, frame: call(frame))
    _set_timer(timer, first_s, again_s)
    try:
        yield
    finally:
        _set_timer(timer, 0)
        _set_handler(signum, previous)


def terminated_as_interrupted() -> contextlib.AbstractContextManager[None]:
    """Make SIGTERM and SIGHUP raise `KeyboardInterrupt`, so that a command cleans up as it does on Ctrl-C."""
    return _handled(_termination_signals(), signal.default_int_handler)


@contextlib.contextmanager
def _handled(numbers: Iterable[int], handler: Callable[[int, Any], object]) -> Iterator[None]:
    try:
        previous = {number: _set_handler(number, handler) for number in numbers}
    except ValueError:  # not the main thread: the caller handles signals
        previous = {}
    try:
        yield
    finally:
        for number, previous_handler in previous.items():
            _set_handler(number, previous_handler)
