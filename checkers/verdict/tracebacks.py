"""The traceback of an exception in a user's checker or model, as the evidence of a verdict."""

from __future__ import annotations

from pathlib import Path
from traceback import extract_tb, format_list

TRACEBACK_FRAMES = 8  # the innermost ones


def traceback_of(error: BaseException) -> tuple[str, ...]:
    """Return the lines of a traceback, from the first frame that is not splitbrain's own."""
    frames = list(extract_tb(error.__traceback__))
    package = Path(__file__).parents[1]
    while frames and Path(frames[0].filename).is_relative_to(package):
        del frames[0]
    lines = "".join(format_list(frames[-TRACEBACK_FRAMES:])).splitlines()
    return ("Traceback (most recent call last):", *lines) if lines else ()
