"""Decimal arithmetic on the numbers in a history, so that 0.1 + 0.2 equals 0.3 as it does on paper.

The system under test may itself have computed with binary floats. A number that shows signs of that, such as
0.30000000000000004, is compared with a small tolerance (`rounding_error`). All other numbers are compared exactly.
"""

from __future__ import annotations

import math
from decimal import MAX_EMAX, MIN_EMIN, Context, Decimal
from typing import Any

Amount = int | Decimal

_CONTEXT = Context(prec=100, Emax=MAX_EMAX, Emin=MIN_EMIN)
#: A float with at least this many significant digits, and more than `_EXACT_DECIMAL_PLACES` decimal places, is assumed
#: to come from binary floating point, and to end in rounding errors.
_NOISY_DIGITS, _EXACT_DECIMAL_PLACES = 14, 8
# This is the tolerance for such a float. Above 10,000 it grows in proportion to the value.
_NOISE_MAX = Decimal("1e-9")


def is_amount(value: Any) -> bool:
    """Whether the value is a finite number; booleans are not."""
    return type(value) in (int, Decimal) or (type(value) is float and math.isfinite(value))


def exact(value: Any) -> Amount:
    """Return a number as the decimal that its text denotes."""
    return Decimal(repr(value)) if type(value) is float else value


def plus(one: Any, other: Any) -> Amount:
    """Add two numbers.

    >>> plus(0.1, 0.2), plus(1, 2)
    (Decimal('0.3'), 3)
    """
    if type(one) is int and type(other) is int:
        return one + other
    return _CONTEXT.add(exact(one), exact(other))


def rounding_error(value: Any) -> Amount:
    """Return how far a reported number may be from the exact one: 0, unless it shows the noise of binary floats.

    >>> rounding_error(0.3), rounding_error(0.30000000000000004) > 0, rounding_error(1234567890123.45)
    (0, True, 0)
    """
    if type(value) is not float:
        return 0
    _, digits, exponent = Decimal(repr(value)).as_tuple()
    is_noisy = len(digits) >= _NOISY_DIGITS and int(exponent) < -_EXACT_DECIMAL_PLACES
    return max(_NOISE_MAX, Decimal(abs(value)) * _NOISE_MAX / 10_000) if is_noisy else 0


def is_between(value: Any, low: Amount, high: Amount) -> bool:
    """Whether a reported number lies within exact bounds, apart from its `rounding_error`."""
    error = rounding_error(value)
    return plus(low, -error) <= exact(value) <= plus(high, error)
