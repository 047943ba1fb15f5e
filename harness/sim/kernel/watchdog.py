"""A watchdog that interrupts a callback that is stuck in an endless loop.

Virtual time stands still while a callback runs, so only a CPU timer can notice one that never returns. If the loop has
not reached another callback between two ticks, the signal handler raises an exception at the program's current line.
Python handles signals only in the main thread, so other threads are not watched.
"""

from __future__ import annotations

from contextlib import AbstractContextManager
from types import CodeType, FrameType

from splitbrain.harness.process.interrupts import called_after


class Stuck(RuntimeError):
    """A callback is in an endless loop."""


def watchdog(loop_code: CodeType, counter: str, patience_s: float) -> AbstractContextManager[None]:
    """Raise `Stuck` in a callback that has used between one and two times `patience_s` of CPU time.

    Args:
        loop_code: the code of the event loop's function that runs all callbacks.
        counter: the name of that function's local variable that counts the callbacks.
        patience_s: the CPU time between two ticks.
    """
    last_count: int | None = None

    def tick(frame: FrameType | None) -> None:
        nonlocal last_count
        top, loop_frame = frame, frame
        while loop_frame is not None and loop_frame.f_code is not loop_code:
            loop_frame = loop_frame.f_back
        if top is None or loop_frame is None or top is loop_frame or _waits_for_thread(top):
            return  # no callback is computing
        previous_count, last_count = last_count, loop_frame.f_locals[counter]
        if previous_count == last_count:
            last_count = None
            location = (
                f"{top.f_code.co_name}, line {top.f_lineno} of {top.f_code.co_filename.rpartition('/')[2]}"
            )
            raise Stuck(
                f"an infinite loop: {patience_s:g} s of CPU time without an `await` or a return, in {location}"
            )

    return called_after("SIGVTALRM", tick, patience_s, patience_s)


def _waits_for_thread(frame: FrameType) -> bool:
    """Whether the frame waits while another thread works."""
    return frame.f_code.co_filename.endswith(("/threading.py", "/sim/process/threads.py"))
