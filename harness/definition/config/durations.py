"""Parsing of durations such as 30s. A bare number has the setting's own unit.

>>> in_seconds("90"), in_seconds("1.5m"), in_milliseconds("250"), in_milliseconds("2s")
(90.0, 90.0, 250, 2000)
"""

from __future__ import annotations

import argparse
import contextlib
import math
from typing import Any

from splitbrain.harness.errors import ConfigError

_UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}


def parse_duration(text: str, unit: str) -> float:
    """Convert a duration such as 30s to `unit`; a bare number already has it. Raise `ValueError` if malformed."""
    suffix = next((suffix for suffix in _UNITS_MS if text.endswith(suffix)), None)
    if suffix is None:
        return float(text)
    return round(float(text.removesuffix(suffix)) * _UNITS_MS[suffix] / _UNITS_MS[unit], 9)


def in_unit_of(name: str, value: Any) -> Any:
    """Convert a duration such as "2s" to the unit that is the suffix of `name`; return other values unchanged.

    >>> in_unit_of("ttl_ms", "2s"), in_unit_of("limit_s", "500ms"), in_unit_of("label", "2s")
    (2000, 0.5, '2s')
    """
    if isinstance(value, str) and value.endswith(tuple(_UNITS_MS)) and name.endswith(("_s", "_ms")):
        with contextlib.suppress(ValueError):
            number = parse_duration(value, name.rpartition("_")[2])
            return int(number) if number.is_integer() else number
    return value


def seconds(text: str, what: str, *, allows_zero: bool = False) -> float:
    """Parse a positive duration, or raise a `ConfigError` that names `what`.

    >>> seconds("90s", "budget"), seconds("2h", "budget")
    (90.0, 7200.0)
    """
    with contextlib.suppress(ValueError):
        if 0 < (value := parse_duration(text, "s")) < math.inf or (allows_zero and value == 0):
            return value
    raise ConfigError(f"{what} is {text!r}; give a time as in 90s, 10m or 2h")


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
