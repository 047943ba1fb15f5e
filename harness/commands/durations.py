"""Option types for durations. A bare number has the option's own unit.

>>> in_seconds("90"), in_seconds("1.5m"), in_milliseconds("250"), in_milliseconds("2s")
(90.0, 90.0, 250, 2000)
"""

from __future__ import annotations

import argparse

from splitbrain.harness.config import parse_duration


def in_seconds(text: str) -> float:
    """Parse a duration whose default unit is the second."""
    return _parse(text, "s")


def in_fractional_milliseconds(text: str) -> float:
    """Parse a duration whose default unit is the millisecond."""
    return _parse(text, "ms")


def in_milliseconds(text: str) -> int:
    """Parse a duration that must be a whole number of milliseconds."""
    value = _parse(text, "ms")
    if not value.is_integer():
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number of milliseconds")
    return int(value)


def _parse(text: str, unit: str) -> float:
    try:
        return parse_duration(text, unit)
    except ValueError:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a duration; use a form such as 500ms, 30s, 10m or 2h"
        ) from None
