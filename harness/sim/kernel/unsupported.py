"""What a simulated program asked for and cannot have."""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import FrameType

from splitbrain.harness.errors import ConfigError

OWN = ("splitbrain",)


class NotSimulated(ConfigError):
    """The simulated program asked for something real.

    The message names the line that asked. The world remembers it: a program that catches it goes on otherwise than on a
    real machine, and what comes of that run says nothing.
    """

    told: Callable[[NotSimulated], None] | None = None  # the world that runs now

    def __init__(self, message: str) -> None:
        place = _asker()
        super().__init__(f"{message} (asked for at {place})" if place else message)
        if NotSimulated.told is not None:
            NotSimulated.told(self)


def _asker() -> str | None:
    """The innermost line that is neither ours nor the standard library's."""
    frame: FrameType | None = sys._getframe(2)  # noqa: SLF001 - as `warnings` does
    while frame is not None:
        top = str(frame.f_globals.get("__name__", "")).partition(".")[0]
        if top not in OWN and (top == "__main__" or top not in sys.stdlib_module_names):
            return f"{frame.f_code.co_filename}:{frame.f_lineno}"
        frame = frame.f_back
    return None
