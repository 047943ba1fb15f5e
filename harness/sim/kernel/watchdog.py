"""A callback that never returns, as a program's `while` loop whose end is never reached.

Theory of operation
    Virtual time stands still while a callback runs, so nothing in a simulation can notice that one does not end. The
    timer of the processor can: every so often it looks whether the loop has got to another callback since. If not, an
    exception is raised right where the program goes round. It ends that program like any other exception, and names the
    place.

Rules of this module
    1. Only what the main thread runs is watched, for only there Python handles signals.
    2. A callback may work for `patience_s` seconds of processor time at the least, and twice as long at the most.
"""

from __future__ import annotations

from contextlib import AbstractContextManager
from types import CodeType, FrameType
from typing import Any

from splitbrain.harness.interrupts import called_after


class Stuck(RuntimeError):
    """A callback goes round for ever."""


def ended_if_stuck(turn: CodeType, counter: str, patience_s: float) -> AbstractContextManager[None]:
    """Raise `Stuck` in a callback that does not return.

    Args:
        turn: the function that runs all callbacks.
        counter: its variable that grows with each of them.
        patience_s: see rule 2.
    """
    last: Any = None

    def look(frame: FrameType | None) -> None:
        nonlocal last
        inner, outer = frame, frame
        while outer is not None and outer.f_code is not turn:
            outer = outer.f_back
        if inner is None or outer is None or inner is outer or _waits(inner):
            return
        before, last = last, outer.f_locals[counter]
        if before == last:
            last = None
            place = f"{inner.f_code.co_name}, line {inner.f_lineno} of {inner.f_code.co_filename.rpartition('/')[2]}"
            raise Stuck(
                f"an endless loop: {patience_s:g} s of processor time without an `await` or a return, in {place}"
            )

    return called_after("SIGVTALRM", look, patience_s, patience_s)


def _waits(frame: FrameType) -> bool:
    """Whether it is another thread that works."""
    return frame.f_code.co_filename.endswith(("/threading.py", "/sim/process/threads.py"))
