"""Parses RFC 3339 dates and decimal times into integers: the fast counterpart of `interpret.times.moments`.

A time's *token* says how it was written: as a decimal number, a date with a time zone, or a date without one. A *code*
is the integer that stands for a value in `checkers.compiled.events`; that of the integer n is ``4 * n + INTEGER``.
"""

from __future__ import annotations

from splitbrain.checkers.compiled import use_compiled
from splitbrain.checkers.compiled.arrays import Bytes, Ints
from splitbrain.checkers.compiled.events import INTEGER, INTEGER_MAX, NIL
from splitbrain.checkers.compiled.lexer import (
    CLOSE_MAP,
    COLON,
    COMMA,
    DIGIT_NINE,
    DIGIT_ZERO,
    LETTER_E,
    MINUS,
    PLUS,
    POINT,
    QUOTE,
    SPACE,
    Lexer,
)
from splitbrain.checkers.compiled.span_order import NO_RETURN

#: Layout tokens (`checkers.compiled.layouts`). A decimal is encoded in billionths, a date in nanoseconds since 1970.
DECIMAL_TIME, ZONED_DATE, LOCAL_DATE = -37, -41, -45
BILLION = 10**9
_CAPITAL_T, _CAPITAL_Z = b"TZ"


class TimeLexer:
    """Reads times at the position of a lexer."""

    value: int
    _lexer: Lexer
    _at: int  # the offset of the next byte; the lexer itself moves only after a successful read
    _is_well_formed: bool  # whether all parts so far were well-formed
    _month_days: Bytes

    def __init__(self, lexer: Lexer) -> None:
        self._lexer, self.value = lexer, 0
        self._month_days = bytes((31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31))

    def read(self) -> int:
        """Read a time into `value`, and return its token. For any other value, stay put and return 0."""
        self._at, self._is_well_formed = self._lexer.at, True
        token = self._date() if self._accept(QUOTE) else self._decimal()
        if token == 0 or not self._is_well_formed or not 0 <= self.value <= INTEGER_MAX:
            return 0
        self._lexer.at = self._at
        return token

    def _accept(self, byte: int) -> bool:
        """Consume the next byte if it is this one, and return whether it was."""
        if self._lexer.data[self._at] != byte:
            return False
        self._at += 1
        return True

    def _digits(self, count_min: int, count_max: int) -> int:
        """Read up to `count_max` digits as a number. With fewer than `count_min`, the time is malformed."""
        value, start, at = 0, self._at, self._at
        while at < start + count_max and DIGIT_ZERO <= self._lexer.data[at] <= DIGIT_NINE:
            value = 10 * value + self._lexer.data[at] - DIGIT_ZERO
            at += 1
        self._at, self._is_well_formed = at, self._is_well_formed and at >= start + count_min
        return value

    def _two_digits(self, separator: int, value_max: int) -> int:
        """Read the separator and a two-digit number. If that exceeds `value_max`, the time is malformed."""
        value = self._digits(2, 2) if self._accept(separator) else value_max + 1
        self._is_well_formed = self._is_well_formed and value <= value_max
        return min(value, value_max)

    def _fraction(self) -> int:
        """Read the digits after a decimal point, and return the fraction in units of 1e-10."""
        start = self._at
        value = self._digits(1, 10)
        for _ in range(10 - (self._at - start)):
            value *= 10
        self._digits(0, 18)
        return value

    def _decimal(self) -> int:
        """Read a number with a fraction into `value`, rounded to billionths; return its token, or 0."""
        whole = 0 if self._accept(DIGIT_ZERO) else self._digits(1, 10)
        if whole > INTEGER_MAX // BILLION:
            return 0
        fraction = self._fraction() if self._accept(POINT) else 0
        if whole < 10 and self._accept(LETTER_E):  # as in 9.5e-05
            whole, fraction, exponent = 0, 10 * BILLION * whole + fraction, self._two_digits(MINUS, 99)
            self._is_well_formed = self._is_well_formed and exponent > 0
            for _ in range(exponent):
                fraction //= 10
        self.value = whole * BILLION + (fraction + 5) // 10
        # A whole number is left to the lexer, and so is a number that is not followed by a delimiter.
        next_byte = self._lexer.data[self._at]
        return DECIMAL_TIME if fraction > 0 and (next_byte <= SPACE or next_byte in (COMMA, CLOSE_MAP)) else 0

    def _date(self) -> int:
        """Read a date, after its opening quote, into `value`; return its token, or 0."""
        year = self._digits(4, 4)
        month = self._two_digits(MINUS, 12)
        if not 1970 <= year < 2100 or month == 0:
            return 0
        leap_day = 1 if year & 3 == 0 else 0  # exact for the years 1970 to 2099
        day = self._two_digits(MINUS, self._month_days[month - 1] + (leap_day if month == 2 else 0))
        # Count the days since 1970: whole years, their leap days, and then this year's days.
        days = 365 * (year - 1970) + (year - 1969) // 4 + (leap_day if month > 2 else 0) + day - 1
        for n in range(month - 1):
            days += self._month_days[n]
        hours = 24 * days + self._two_digits(SPACE if self._lexer.data[self._at] == SPACE else _CAPITAL_T, 23)
        minutes = 60 * hours + self._two_digits(COLON, 59)
        self.value = BILLION * (60 * minutes + self._two_digits(COLON, 59))
        if self._accept(POINT):
            self.value += self._fraction() // 10
        token, sign = ZONED_DATE, self._lexer.data[self._at]
        if sign in (PLUS, MINUS):
            offset = 60 * self._two_digits(sign, 23)
            offset += self._two_digits(COLON, 59)
            self.value += offset * (60 if sign == MINUS else -60) * BILLION
        elif not self._accept(_CAPITAL_Z):
            token = LOCAL_DATE
        return token if day > 0 and self._accept(QUOTE) else 0


def scale_times(codes: Ints, layout: Ints, factors: Ints, origin: int) -> bool:
    """Turn codes into nanoseconds after `origin` in place, and null into `NO_RETURN`; False if one does not fit.

    ``layout[n]`` is the class of record n (`checkers.compiled.layouts`), and `factors` converts the time unit of each
    class to nanoseconds. A negative factor is a divisor.
    """
    for n in range(len(codes)):
        factor, value = factors[layout[n]], codes[n] >> 2
        if codes[n] == NIL:
            codes[n] = NO_RETURN
        elif codes[n] & 3 != INTEGER or (factor > 1 and abs(value) > INTEGER_MAX // factor):
            return False
        else:
            codes[n] = (value * factor if factor > 0 else value // -factor) - origin
    return True


def settle_returns(call: Ints, ret: Ints, is_duration: bool) -> int:
    """Normalize the return times in place. Return the first record that lacks its call or returns before it, or -1.

    With `is_duration`, `ret` holds durations, which are added to the calls. A negative duration, or a return time
    that is before the call and at most 0, means that the operation never returned, and becomes `NO_RETURN`.
    """
    for n in range(len(call)):
        if call[n] == NO_RETURN:
            return n
        if is_duration:
            ret[n] = NO_RETURN if ret[n] == NO_RETURN or ret[n] < 0 else call[n] + ret[n]
        elif ret[n] < call[n]:
            if ret[n] > 0:
                return n
            ret[n] = NO_RETURN
    return -1


use_compiled(globals())
