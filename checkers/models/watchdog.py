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
def watchdog(codes: frozenset[CodeType], seconds: float, end: Callable[[FrameType], None]) -> Iterator[None]:
    """Within the block, interrupt a call that keeps running after the budget is spent.

    Args:
        codes: the code objects of the functions to watch.
        seconds: the budget, in CPU time.
        end: a function that gets the frame of the hanging call, and raises an exception.
    """
    last: FrameType | None = None

    def poll(frame: FrameType | None) -> None:
        nonlocal last
        before, last = last, _outermost(frame, codes)
        if last is not None and last is before:
            end(last)

    try:
        with cpu_timer(poll, seconds, PATIENCE_S):
            yield
    finally:
        last = None


def _outermost(frame: FrameType | None, codes: frozenset[CodeType]) -> FrameType | None:
    outermost = None
    while frame is not None:
        if frame.f_code in codes:
            outermost = frame
        frame = frame.f_back
    return outermost
