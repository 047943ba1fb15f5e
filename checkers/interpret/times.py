"""Parses timestamps and durations, and recognizes the names of the fields that hold them.

Rules of this module
    1. Integers are nanoseconds and decimals are seconds, unless the name of the column has a unit. Whole decimals that
       are too large for seconds, such as 1.7e18, or too far apart, are nanoseconds too.
    2. Dates and times of day may be in ISO 8601, or in the formats of spreadsheets and logs. Durations may have units.
    3. An ambiguous spelling, such as ``01/02/2026`` or ``1,005``, is read in one way for the whole column. If several
       ways remain possible, they must give the same order.
    4. Times of day without a date may pass midnight, if the history took less than half a day.
    5. An unreadable time is an error, and a missing one is None.
"""

from __future__ import annotations

import datetime as dt
import itertools
import operator
import re
from array import array
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from typing import Any, NamedTuple

from splitbrain._lazily import lazy_pattern
from splitbrain.checkers.history import collector_paused
from splitbrain.checkers.history.values import freeze, number, show

UNITS_NS = {
    **dict.fromkeys(("ns", "nanos", "nanosecond", "nanoseconds"), 1),
    **dict.fromkeys(("us", "µs", "μs", "micros", "microsecond", "microseconds"), 10**3),
    **dict.fromkeys(("ms", "msec", "millis", "millisecond", "milliseconds"), 10**6),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 10**9),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60 * 10**9),
    **dict.fromkeys(("h", "hour", "hours"), 3600 * 10**9),
}
_ANY_UNIT = "|".join(sorted(UNITS_NS, key=len, reverse=True))
#: A time with a larger decimal exponent is rejected.
_EXPONENT_MAX = 100
#: As seconds since 1970, this is the year 2096.
_SECONDS_MAX = 4 * 10**9
#: As seconds, this is a history of almost four months; as nanoseconds, of 10 ms.
_SPAN_SECONDS_MAX = 10**7
_UNIT_OF_NAME = rf"(?:[\W_]+(?:in_)?({_ANY_UNIT})\W*|(ns|us|ms|millis|nanos|micros))?"
#: The names of times and durations, by precedence, and what may follow them before a unit: ``start_ms``,
#: ``completedAt``, ``End time (s)``. The last names of returns may also stand for results.
_NAMES = {
    "call": ("call|called|start|started|begin|began|invoke|invoked|invocation", "at|time|timestamp|ts"),
    "return": (
        "end|ended|finish|finished|complete|completed|completion|respond|responded|return|returned|ret",
        "at|time|timestamp|ts",
    ),
    "duration": ("duration|dur|latency|elapsed|took", "time"),
    "time": ("time|timestamp|time_stamp|@timestamp|ts|datetime|date_time|logged|wall_time|wall_clock", "at"),
}
#: What may precede those names, as in ``t_invoke`` and ``op_start``.
_PREFIX = "(?:(?:t|ts|time|op)_)?"
_STEMS = ("t_", "op_", *(stem for stems, _ in _NAMES.values() for stem in stems.split("|")))

_NUMBER = lazy_pattern(r"[+-]?[0-9]{1,30}(?:\.[0-9]{1,30})?(?:[eE][+-]?[0-9]{1,2})?")
_DECIMAL_COMMA = lazy_pattern(r"[+-]?[0-9]{1,30},[0-9]{1,30}")
_THOUSANDS = lazy_pattern(r"[+-]?[1-9][0-9]{0,2}(?:,[0-9]{3}){1,10}(?:\.[0-9]{1,30})?")
_PART = rf"([0-9]{{1,30}}(?:\.[0-9]{{1,30}})?)\s?({_ANY_UNIT})"
_DURATION = lazy_pattern(rf"{_PART}(?:\s?{_PART})*+")

_MICROSECOND = dt.timedelta(microseconds=1)
_DAY = 24 * 3600 * 10**9
_CLOCK = lazy_pattern(
    r"(?<![0-9])([0-9]{1,2}):([0-5][0-9])(?::([0-5][0-9]|60)(?:[.,]([0-9]{1,30}))?)?(?![0-9:.,])"
)
_ZONE = lazy_pattern(
    r"\s*(?:([ap])\.?\s?m\.?)?\s*(?:([+-])([0-9]{2}):?([0-9]{2})?)?\s*([a-z]{1,5})?(?:\s+m=[+-][0-9.]+)?",
    re.IGNORECASE,
)
_UNIVERSAL = frozenset({"z", "utc", "gmt"})
_DATE = lazy_pattern(r"([0-9]{1,4})([-/.])([0-9]{1,2})\2([0-9]{1,4})")
_DAYS = lazy_pattern(r"([0-9]{1,6}) days?")
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_WEEKDAYS = frozenset({"mon", "tue", "wed", "thu", "fri", "sat", "sun"})
#: The digits of a fraction that `datetime` would drop, and the shortest date that can have them.
_SUBMICROSECONDS = lazy_pattern(r"[.,][0-9]{6}([0-9]{1,3})")
_SUBMICROSECOND_CHARS_MIN = 23


class NoTimeError(ValueError):
    """An unreadable time at position `place`. The message continues a sentence that starts with its location."""

    def __init__(self, place: int, text: str) -> None:
        super().__init__(text)
        self.place = place


class _Time(NamedTuple):
    """A parsed time.

    Attributes:
        kind: ``number``, ``duration``, ``date``, or ``clock`` for a time of day without a date.
        readings: its value under each way to read an ambiguous spelling (rule 3); None where a way is impossible.
        zone: its time zone, as an offset in seconds or as a name.
    """

    kind: str
    readings: tuple[Any, ...]
    zone: int | str | None = None


class _Name(NamedTuple):
    role: str | None = None
    precedence: int = 0
    unit: int = 0


@lru_cache(1 << 10)
def _parse_name(name: str) -> _Name:
    if name.startswith("t_") and name[2:] in UNITS_NS:
        name = f"ts{name[1:]}"
    for role, (stems, endings) in _NAMES.items():
        match = re.fullmatch(rf"{_PREFIX}({stems})(?:_?(?:{endings}))?{_UNIT_OF_NAME}", name)
        if match is not None:
            rank = 0 if name == "time_ns" else 1 + 2 * stems.split("|").index(match[1]) + (name != match[1])
            return _Name(role, rank, UNITS_NS.get(match[2] or match[3], 0))
    return _Name()


def time_role(name: str) -> str | None:
    """Return ``call``, ``return``, ``duration`` or ``time`` for the name of such a field.

    >>> time_role("completedat(ms)"), time_role("latency_us"), time_role("timeout")
    ('return', 'duration', None)
    """
    return _parse_name(name).role if name.startswith(_STEMS) else None


def precedence(name: str) -> int:
    """Return a number that is lowest for the field that is used, if several have one `time_role`."""
    return _parse_name(name).precedence


def unit_of(name: str) -> int:
    """Return the unit in the name of a time, in nanoseconds; 0 if it has none.

    >>> unit_of("time_(ms)"), unit_of("took_us"), unit_of("sent_ms"), unit_of("start")
    (1000000, 1000, 1000000, 0)
    """
    if time_role(name) is not None:
        return _parse_name(name).unit
    return UNITS_NS[name.rpartition("_")[2]] if re.search("_[mun]?s$", name) else 0


def is_blank(value: Any) -> bool:
    """Whether a numeric field is empty: null, or a text without digits such as ``n/a``."""
    if value is None or type(value) is int or isinstance(value, float):
        return value is None
    return not any(map(str.isdigit, str(value)))


def kind_of_times(times: Iterable[Any]) -> type:
    """Return `str` for dates and texts with units, `float` if there are fractions, and else `int`."""
    kinds = {type(as_number(time)) for time in times if not is_blank(time)}
    if str in kinds:
        return str
    return int if kinds <= {int} else float


def moments(times: Sequence[Any], unit: int = 0) -> Sequence[int | None]:
    """Convert a column of times to nanoseconds; a missing time gives None.

    Args:
        times: the values in the file.
        unit: the unit of plain numbers, in nanoseconds; 0 to infer it by rule 1.

    Raises:
        NoTimeError: one cannot be read.
    """
    if isinstance(times, array) or set(map(type, times)) <= {int}:
        return [time * unit for time in times] if unit else times
    values = list(map(as_number, times))
    for place, time in enumerate(values):
        if type(time) is Decimal and time.adjusted() > _EXPONENT_MAX:
            # As an integer it would fill the memory.
            raise NoTimeError(place, f"has the time {_shown(time)}, which is too large")
    if all(type(time) in (int, float, Decimal) for time in values):
        try:
            return _to_nanoseconds(values, unit)
        except (ValueError, ArithmeticError):  # not a number, or an infinite one
            pass
    dates = _parse_iso_dates(values)
    if dates is not None:
        return dates
    with collector_paused():
        return _parse_each(values, unit)


def as_number(time: Any) -> Any:
    """Return the number that a text spells, and any other value as it is."""
    return number(time.strip()) if isinstance(time, str) and _NUMBER.fullmatch(time.strip()) else time


def _to_nanoseconds(numbers: Sequence[Any], unit: int) -> list[int | None]:
    """Convert numbers to nanoseconds, inferring a missing unit by rule 1."""
    known = [value for value in numbers if value is not None]
    if not unit:
        are_integers = all(type(value) is int for value in known)
        unit = 1 if are_integers or _are_whole_nanoseconds(known) else 10**9
    return [None if value is None else _billionths(value) * unit // 10**9 for value in numbers]


def _are_whole_nanoseconds(numbers: Sequence[Any]) -> bool:
    if any(value != int(value) for value in numbers):
        return False
    first, last = int(min(numbers)), int(max(numbers))
    return max(-first, last) >= _SECONDS_MAX or last - first >= _SPAN_SECONDS_MAX


def _billionths(value: float | Decimal) -> int:
    """Scale a number as it was written, without the error of binary floats."""
    # Compute one more digit than needed, to round to the nearest billionth.
    return value * 10**9 if type(value) is int else (int(Decimal(str(value)) * 10**10) + 5) // 10


def _parse_iso_dates(times: Sequence[Any]) -> list[int | None] | None:
    """Parse a column of ISO 8601 dates quickly; return None for any other column."""
    try:
        parsed = [dt.datetime.fromisoformat(time.strip()) for time in times]
        first = parsed[0]
        nanoseconds: list[int | None] = [(time - first) // _MICROSECOND * 1000 for time in parsed]
        if max(map(len, times)) < _SUBMICROSECOND_CHARS_MIN:
            return nanoseconds
        fine_digits = [_SUBMICROSECONDS.search(time) for time in times]
        if not any(fine_digits):
            return nanoseconds
        return [
            time_ns if time_ns is None or rest is None else time_ns + int(rest.group(1).ljust(3, "0"))
            for time_ns, rest in zip(nanoseconds, fine_digits, strict=True)
        ]
    except (AttributeError, ValueError, TypeError, IndexError):  # TypeError: some have no time zone
        return None


def _parse_each(times: Sequence[Any], unit: int) -> Sequence[int | None]:
    """Parse times of any supported spelling, one by one."""
    parsed = {
        place: value for place, time in enumerate(times) if (value := _parse_time(time, place)) is not None
    }
    if not parsed:
        return [None] * len(times)
    _expect_one_kind(parsed, times)
    resolved = _resolve_ambiguity(parsed, times)
    kind, first = next((value.kind, resolved[place]) for place, value in parsed.items())
    values = [resolved.get(place) for place in range(len(times))]
    if kind == "number":
        return _to_nanoseconds(values, unit)
    if kind == "clock":
        return _over_midnight(values, times)
    # Dates are counted from the first one.
    return values if kind == "duration" else [None if value is None else value - first for value in values]


def _expect_one_kind(parsed: Mapping[int, _Time], times: Sequence[Any]) -> None:
    """Reject times that cannot be compared: of different kinds, or in different zones without offsets."""
    zones = {value.zone for value in parsed.values()}
    comparisons: list[tuple[str, dict[int, Any]]] = [
        ("has a different format from", {place: value.kind for place, value in parsed.items()})
    ]
    if len(zones) > 1 and not all(type(zone) is int for zone in zones):
        comparisons.append(
            ("has a different time zone from", {place: value.zone for place, value in parsed.items()})
        )
    for complaint, traits in comparisons:
        usual = Counter(traits.values()).most_common(1)[0][0]
        odd_place = next((place for place, value in traits.items() if value != usual), None)
        if odd_place is not None:
            usual_place = next(place for place, value in traits.items() if value == usual)
            raise NoTimeError(
                odd_place,
                f"has the time {_shown(times[odd_place])}, which {complaint} {_shown(times[usual_place])}",
            )


def _resolve_ambiguity(parsed: Mapping[int, _Time], times: Sequence[Any]) -> dict[int, Any]:
    """Choose one reading for the whole column (rule 3)."""
    # Read the whole column in each way. A time with a single reading has that one in every way.
    ways: list[dict[int, Any]] = []
    for way in range(max(len(value.readings) for value in parsed.values())):
        reading = {place: value.readings[way % len(value.readings)] for place, value in parsed.items()}
        if reading not in ways:
            ways.append(reading)
    possible = [reading for reading in ways if None not in reading.values()]
    if not possible:
        best = max(ways, key=lambda reading: sum(value is not None for value in reading.values()))
        odd_place = next(place for place, value in best.items() if value is None)
        raise NoTimeError(
            odd_place,
            f"has the time {_shown(times[odd_place])}, which has a different format from the other times",
        )
    orders = [sorted(reading, key=lambda place, reading=reading: reading[place]) for reading in possible]  # type: ignore[misc]
    if any(order != orders[0] for order in orders):
        odd_place = next(place for place, value in parsed.items() if len(set(value.readings) - {None}) > 1)
        raise NoTimeError(
            odd_place, f"has the time {_shown(times[odd_place])}, which can be read in more than one way"
        )
    return possible[0]


def _parse_time(time: Any, place: int) -> _Time | None:
    """Parse one time; return None if it is missing."""
    if is_blank(time) or time != time:  # noqa: PLR0124  (not a number)
        return None
    if isinstance(time, int | float | Decimal) and abs(time) != float("inf"):
        return _Time("number", (time,))
    parsed = _parse_text(time.strip()) if isinstance(time, str) else None
    if parsed is None:
        raise NoTimeError(place, f"has the time {_shown(time)}, which cannot be read")
    return parsed


def _parse_text(text: str) -> _Time | None:
    """Parse a number, duration, date or time of day; return None for any other text."""
    clock = _CLOCK.search(text) if ":" in text else None
    if clock is not None:
        return _parse_clock(clock, text)
    decimal, thousands = _DECIMAL_COMMA.fullmatch(text), _THOUSANDS.fullmatch(text)
    if decimal or thousands:
        # "1,005" has two readings: with a decimal comma, and with a separator of thousands.
        as_decimal = number(text.replace(",", ".")) if decimal else None
        return _Time("number", (as_decimal, number(text.replace(",", "")) if thousands else None))
    if _NUMBER.fullmatch(text):
        return _Time("number", (number(text),))
    if _DURATION.fullmatch(text):
        parts = re.findall(_PART, text)
        return _Time("duration", (sum(int(Decimal(count) * UNITS_NS[unit]) for count, unit in parts),))
    days = _parse_day(text)
    return _Time("date", days) if days else None


def _parse_clock(clock: re.Match[str], text: str) -> _Time | None:
    """Parse a time of day, with or without a date before it."""
    days, suffix = _parse_day(text[: clock.start()]), _parse_suffix(text[clock.end() :])
    if days is None or suffix is None:
        return None
    half_day_hours, zone = suffix
    hour, minute, second, fraction = clock.groups()
    if int(hour) > (23 if half_day_hours is None else 12):
        return None
    hours = int(hour) if half_day_hours is None else int(hour) % 12 + half_day_hours
    seconds = (hours * 60 + int(minute)) * 60 + int(second or 0) - (zone if isinstance(zone, int) else 0)
    time_of_day_ns = seconds * 10**9 + int((fraction or "0")[:9].ljust(9, "0"))
    if not days:
        return _Time("clock", (time_of_day_ns,), zone)
    return _Time("date", tuple(None if day is None else day + time_of_day_ns for day in days), zone)


@lru_cache(1 << 10)
def _parse_day(text: str) -> tuple[int | None, ...] | None:
    """Return the start of a day, in nanoseconds, under each reading: day, month or year first.

    A reading that gives no valid date is None within the tuple. The whole result is ``()`` for an empty text, and None
    if the text is not a date.
    """
    text = text.strip(" \t,:Tt[")
    if not text:
        return ()
    day_count = _DAYS.fullmatch(text)
    if day_count:
        return (int(day_count.group(1)) * _DAY,)
    date = _DATE.fullmatch(text)
    if date is None:
        return _named_month(text)
    first, separator, second, third = date.groups()
    # A four-digit year first is year-month-day, and dots mean day.month.year. Anything else is ambiguous.
    if len(first) == 4:
        starts = [_start_of_day(first, second, third)]
    elif separator == ".":
        starts = [_start_of_day(third, second, first)]
    else:
        starts = [_start_of_day(third, second, first), _start_of_day(third, first, second)]
        starts += [_start_of_day(first, second, third)] if len(third) <= 2 else [None]
    return tuple(starts) if any(day is not None for day in starts) else None


def _named_month(text: str) -> tuple[int | None, ...] | None:
    """Return the start of a day such as ``20 Dec 2026``, ``Sun, 20/Dec/2026`` or ``December 20, 2026``."""
    words = [word[:3].lower() for word in re.findall(r"[A-Za-z]+", text)]
    months = [word for word in words if word not in _WEEKDAYS]
    numbers = sorted(re.findall(r"[0-9]+", text), key=len)
    if len(months) != 1 or months[0] not in _MONTHS or len(numbers) != 2 or len(numbers[1]) != 4:
        return None
    day = _start_of_day(numbers[1], str(_MONTHS.index(months[0]) + 1), numbers[0])
    return None if day is None else (day,)


def _start_of_day(year: str, month: str, day: str) -> int | None:
    if len(year) not in {2, 4}:
        return None
    try:
        date = dt.date(int(year) + (2000 if len(year) == 2 else 0), int(month), int(day))
    except ValueError:
        return None
    return date.toordinal() * _DAY


@lru_cache(1 << 10)
def _parse_suffix(text: str) -> tuple[int | None, int | str | None] | None:
    """Parse what follows a time of day, such as ``pm +01:00``; return None if it cannot be read.

    Return the hours to add (0 for a.m., 12 for p.m., None on a 24-hour clock), and the zone in seconds or as a name.
    """
    match = _ZONE.fullmatch(text.strip(" \t]"))
    if match is None:
        return None
    half, sign, hours, minutes, name = match.groups()
    offset: int | str | None = name.lower() if name else None
    if sign:
        offset = (int(hours) * 60 + int(minutes or 0)) * 60 * (-1 if sign == "-" else 1)
    elif offset in _UNIVERSAL:
        offset = 0
    return (None if half is None else 12 * (half.lower() == "p")), offset


def _over_midnight(clocks: Sequence[int | None], times: Sequence[Any]) -> Sequence[int | None]:
    """Move the times below the widest gap to the next day, if the history passes midnight (rule 4)."""
    places = [place for place, clock in enumerate(clocks) if clock is not None]
    known = [clock for clock in clocks if clock is not None]
    ordered = sorted(set(known))
    if ordered[-1] - ordered[0] < _DAY // 2 or all(map(operator.le, known, known[1:])):
        return clocks
    # With a gap of more than half a day, the times before the gap are those after midnight.
    gap, before_gap = max((later - earlier, earlier) for earlier, later in itertools.pairwise(ordered))
    if gap > _DAY // 2:
        return [None if clock is None else clock + _DAY * (clock <= before_gap) for clock in clocks]
    first_fall = next(
        places[n + 1] for n, (earlier, later) in enumerate(itertools.pairwise(known)) if earlier > later
    )
    raise NoTimeError(
        first_fall,
        f"has the time {_shown(times[first_fall])} without a date, and the history may span more than one day",
    )


def _shown(time: Any) -> str:
    return repr(time) if isinstance(time, str) and len(time) < 60 else show(freeze(time), 60)
