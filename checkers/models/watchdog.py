"""Interrupts a function of a user's model that never returns, such as one with an infinite loop.

The searches check their budget only between steps of the model, so they cannot notice a step that hangs. A CPU timer
can. Once the budget is spent, it samples the stack every `PATIENCE_S`, and raises an exception inside a call that
appears in two consecutive samples. So no call is interrupted before the budget is spent, or before it has run for
`PATIENCE_S`.

The watchdog needs a free timer; see `checkers.budget.cpu_timer`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import CodeType, FrameType

from splitbrain.checkers.budget import cpu_timer

#: CPU time between two checks of the running call.
PATIENCE_S = 1.0


@contextmanager
def watchdog(
    codes: frozenset[CodeType], seconds: float, interrupt: Callable[[FrameType], None]
) -> Iterator[None]:
    """Within the block, interrupt a call that keeps running after the budget is spent.

    Args:
        codes: the code objects of the functions to watch.
        seconds: the budget, in CPU time.
        interrupt: a function that gets the frame of the hanging call, and raises an exception.
    """
    running_call: FrameType | None = None  # the watched call that was running at the latest sample

    def poll(frame: FrameType | None) -> None:
        nonlocal running_call
        previous_call, running_call = running_call, _outermost(frame, codes)
        if running_call is not None and running_call is previous_call:
            interrupt(running_call)

    try:
        with cpu_timer(poll, seconds, PATIENCE_S):
            yield
    finally:
        running_call = None


def _outermost(frame: FrameType | None, codes: frozenset[CodeType]) -> FrameType | None:
    """Return the outermost frame on the stack that runs one of these code objects, or None."""
    outermost = None
    while frame is not None:
        if frame.f_code in codes:
            outermost = frame
        frame = frame.f_back
    return outermost
