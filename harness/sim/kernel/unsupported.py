"""The error for an operation that the simulator does not support."""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import FrameType

from splitbrain.harness.errors import ConfigError
from splitbrain.harness.sim.kernel import cpython

OWN_PACKAGE = "splitbrain"


class NotSimulated(ConfigError):
    """A simulated program tried something that would act on the real machine, or block the simulator.

    The message names the program's line. The running simulation records the error as soon as it is created, even if
    the program catches it: such a program behaves differently from a real one, so the verdict of that run is unknown.
    """

    listener: Callable[[NotSimulated], None] | None = None  # set by the running world

    def __init__(self, message: str) -> None:
        location = _user_location()
        super().__init__(f"{message} (called at {location})" if location else message)
        if NotSimulated.listener is not None:
            NotSimulated.listener(self)


def _user_location() -> str | None:
    """Return the innermost source location outside this package and the standard library."""
    frame: FrameType | None = cpython.get_frame(2)  # skip this function and `NotSimulated.__init__`
    while frame is not None:
        package = str(frame.f_globals.get("__name__", "")).partition(".")[0]
        if package != OWN_PACKAGE and (package == "__main__" or package not in sys.stdlib_module_names):
            return f"{frame.f_code.co_filename}:{frame.f_lineno}"
        frame = frame.f_back
    return None
