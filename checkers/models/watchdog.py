"""A function of a user's model that never returns, as a `while` loop whose end is never reached.

Theory of operation
    The searches look at their budget between the steps of a model, so they cannot notice that one does not end. The
    timer of the processor can. When the budget has run out it looks every second whether the same call still goes on.
    If so, an exception is raised right there.

Rules of this module
    1. It needs a free timer; see `checkers.budget.cpu_timer`.
    2. A call that returns is never ended before it has worked for `PATIENCE_S`, nor before the budget has run out.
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
    """Ends a call that goes on although the budget has run out.

    Args:
        codes: the functions whose calls are watched.
        seconds: of CPU time, the budget.
        end: is given the frame of the call, and raises.
    """
    last: FrameType | None = None

    def look(frame: FrameType | None) -> None:
        nonlocal last
        before, last = last, _outermost(frame, codes)
        if last is not None and last is before:
            end(last)

    try:
        with cpu_timer(look, seconds, PATIENCE_S):
            yield
    finally:
        last = None


def _outermost(frame: FrameType | None, codes: frozenset[CodeType]) -> FrameType | None:
    found = None
    while frame is not None:
        if frame.f_code in codes:
            found = frame
        frame = frame.f_back
    return found
