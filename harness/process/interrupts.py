"""Ctrl-C, SIGTERM and a closed terminal (SIGHUP), for what is to end cleanly and keep what it has."""

from __future__ import annotations

import contextlib
import signal
import threading
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any, Literal

# Kept: in a simulated world the functions of the module are those of the programs in it.
_set_handler = signal.signal
_set_timer = getattr(signal, "setitimer", None)
_main_thread, _current_thread = threading.main_thread, threading.current_thread
_TIMERS = {"SIGPROF": "ITIMER_PROF", "SIGVTALRM": "ITIMER_VIRTUAL"}

#: Held while a run directory is written. A worker that is asked to end waits for it, so none is left half written.
UNINTERRUPTED = threading.RLock()


def _asked_to_end() -> list[int]:
    """The signals that ask a program to end; not one that is to be ignored, as `nohup` has it with SIGHUP."""
    asked: list[int] = [signal.SIGTERM]
    if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        asked.append(signal.SIGHUP)
    return asked


@contextlib.contextmanager
def interruptible(interrupt: Callable[[], None]) -> Iterator[None]:
    """The first Ctrl-C, SIGTERM or SIGHUP calls `interrupt`; a second Ctrl-C ends the program.

    In a worker process, which ignores Ctrl-C otherwise, a second one does nothing: it would break into the healing.
    """
    is_ignored = signal.getsignal(signal.SIGINT) is signal.SIG_IGN
    is_interrupted = False

    def on_signal(_number: int, _frame: Any) -> None:
        nonlocal is_interrupted
        _set_handler(signal.SIGINT, signal.SIG_IGN if is_ignored else signal.default_int_handler)
        if not is_interrupted:
            is_interrupted = True
            interrupt()

    try:
        previous = {number: _set_handler(number, on_signal) for number in (signal.SIGINT, *_asked_to_end())}
    except ValueError:  # not the main thread: a library user handles signals
        yield
        return
    try:
        yield
    finally:
        for number, handler in previous.items():
            _set_handler(number, handler)


@contextlib.contextmanager
def held() -> Iterator[list[int]]:
    """Nothing that asks the program to end breaks into the block; gives the signals that came meanwhile.

    Signals that the program does not handle do what they always do.
    """
    came: list[int] = []
    handled = {number: signal.getsignal(number) for number in (*_asked_to_end(), signal.SIGINT)}
    previous = {number: handler for number, handler in handled.items() if callable(handler)}
    if _current_thread() is not _main_thread():  # where no signal is handled
        yield came
        return
    try:
        for number in reversed(previous):
            _set_handler(number, lambda number, _frame: came.append(number))
        yield came
    finally:
        for number, handler in previous.items():
            _set_handler(number, handler)


@contextlib.contextmanager
def postponed() -> Iterator[None]:
    """What asks the program to end during the block is heard after it."""
    came: list[int] = []
    try:
        with held() as came:
            yield
    finally:
        answer(came)


def answer(came: list[int]) -> None:
    """Hand the first of the signals that were held to the program; the others say the same."""
    if came:
        signal.raise_signal(came[0])


@contextlib.contextmanager
def interrupted_after(processor_s: float | None, interrupt: Callable[[], None]) -> Iterator[None]:
    """Call `interrupt` when this process has worked for so long; never where there is no such timer, or for None."""
    if processor_s is None:
        yield
        return
    with called_after("SIGPROF", lambda _frame: interrupt(), max(processor_s, 0.001)):
        yield


@contextlib.contextmanager
def called_after(
    number: Literal["SIGPROF", "SIGVTALRM"],
    call: Callable[[FrameType | None], None],
    first_s: float,
    again_s: float = 0.0,
) -> Iterator[None]:
    """Call back when this process has worked for so long, never where there is no such timer.

    Args:
        number: the signal. Each has a timer of its own, and the processor time of the system counts for SIGPROF only.
        call: is given the frame that runs then, and may raise there.
        first_s: processor time until the first call.
        again_s: and from each to the next; 0 for one call only.
    """
    if _set_timer is None or _current_thread() is not _main_thread():
        yield
        return
    signum, timer = getattr(signal, number), getattr(signal, _TIMERS[number])
    previous = _set_handler(signum, lambda _number, frame: call(frame))
    _set_timer(timer, first_s, again_s)
    try:
        yield
    finally:
        _set_timer(timer, 0)
        _set_handler(signum, previous)


@contextlib.contextmanager
def terminated_as_interrupted() -> Iterator[None]:
    """SIGTERM and SIGHUP end a command as Ctrl-C does, so that nothing is left; the rest is for the command to do."""
    try:
        previous = {number: _set_handler(number, signal.default_int_handler) for number in _asked_to_end()}
    except ValueError:  # not the main thread: whoever called handles signals
        yield
        return
    try:
        yield
    finally:
        for number, handler in previous.items():
            _set_handler(number, handler)
