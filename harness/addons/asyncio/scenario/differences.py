"""Hints for failures that may be caused by a difference between the simulator and real asyncio."""

from __future__ import annotations

import re
import traceback

from splitbrain.harness.addons.asyncio.sim import SIMULATOR
from splitbrain.harness.addons.asyncio.sim.isolation.modules import is_user_file

#: The names of functions that read a clock.
CLOCKS = frozenset(("time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "now", "utcnow"))
#: A failed comparison of two numbers, as pytest and unittest word it.
STRICT_COMPARISON = re.compile(r"(\d+\.\d+) (?:[<>]|not greater than|not less than) (\d+(?:\.\d+)?)")


def missing_attribute(error: BaseException | None) -> str | None:
    """Return a message if the program used a private asyncio attribute that the simulator's replacement lacks."""
    if not isinstance(error, AttributeError) or not str(error.name).startswith("_"):
        return None
    if not type(error.obj).__module__.startswith(SIMULATOR):
        return None
    return (
        f"the program uses the private attribute {error.name}, which the simulator's {type(error.obj).__name__} does "
        "not have; use asyncio's public interface"
    )


def clock_hint(error: BaseException | None) -> str | None:
    """Return a note if a failed assertion may be about time: its function reads a clock, or two times are equal."""
    if not isinstance(error, AssertionError):
        return None
    codes = [frame.f_code for frame, _ in traceback.walk_tb(error.__traceback__)]
    user_codes = [code for code in codes if is_user_file(code.co_filename)]
    reads_clock = bool(user_codes) and not CLOCKS.isdisjoint(user_codes[-1].co_names)
    comparison = STRICT_COMPARISON.search(str(error))
    if not reads_clock and not (comparison and float(comparison[1]) == float(comparison[2])):
        return None
    return (
        "simulated time starts in November 2023 and is exact: computing takes no time, timers are never late, and the "
        "seed orders those that are due together"
    )
