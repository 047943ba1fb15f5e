"""The times of whole operations: a call and a return, or one of them and a duration.

A *unit* is given in nanoseconds, and 0 means that it is unknown. An operation that never returned has the return
`NO_RETURN`. In a file, that is an empty cell, the largest integer, a negative duration, or a return of 0 or -1.
"""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from itertools import islice, pairwise
from typing import Any

from splitbrain.checkers.compiled.arrays import Column
from splitbrain.checkers.compiled.span_order import NO_RETURN
from splitbrain.checkers.compiled.timestamps import settle_returns
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.interpret.layout import Layout, Row
from splitbrain.checkers.interpret.options import Source
from splitbrain.checkers.interpret.questions import Questions
from splitbrain.checkers.interpret.records import Records
from splitbrain.checkers.interpret.times import NoTimeError

SECOND = 10**9
#: The unit of durations is compared with the starts of so many operations.
_SAMPLE = 1000
#: The seconds since 1970 of the years 2001 to 2096. A time of this magnitude shows its unit.
_EPOCH_SECONDS = range(10**9, 4 * 10**9)


def time_columns(records: Records, fields: Sequence[Sequence[Any]], unit: int, source: str) -> list[Column]:
    """Return the times of each field in nanoseconds, on one scale. A missing time is `NO_RETURN`.

    Raises:
        HistoryError: a time cannot be read.
    """
    try:
        columns = records.times(fields, unit)
    except NoTimeError as error:
        raise HistoryError(
            f"{source}: {records.parsed.where(error.place % len(records.shape_of))} {error}: write times as numbers "
            "or like 2026-12-20T10:00:00.010"
        ) from None
    if all(isinstance(column, array) for column in columns):
        return columns  # type: ignore[return-value]
    first = [time for time in columns[0] if time is not None]
    if min(first, default=0) <= -NO_RETURN or max(first, default=0) >= NO_RETURN:  # their ranks sort alike
        known = sorted({time for column in columns for time in column if time is not None})
        ranks: dict[int | None, int] = {time: rank for rank, time in enumerate(known, 1)}
        columns = [list(map(ranks.get, column)) for column in columns]
    return [
        array(
            "q", (NO_RETURN if time is None else max(-1 - NO_RETURN, min(time, NO_RETURN)) for time in column)
        )
        for column in columns
    ]


def span_times(
    records: Records, rows: Sequence[Row], layout: Layout, clients: Column | None, questions: Questions
) -> tuple[Column, Column]:
    """Return the call and the return of each record. `clients` has a number for the client of each.

    Raises:
        HistoryError: a time cannot be read, a call is missing, or a return precedes its call.
    """
    first, second = (layout.sources(role)[0] for role in ("call", "return", "duration") if layout.has(role))
    fields = [[row.get(source.role) for row in rows] for source in (first, second)]
    units = first.unit, second.unit
    if second.role == "duration":
        units = _duration_units(records, fields, first, second, questions.source)
    elif layout.is_declared("call") or layout.is_declared("return"):  # one stated unit holds for both
        units = first.unit or second.unit, second.unit or first.unit
    if units[0] == units[1] and second.role != "duration":
        calls, returns = time_columns(records, fields, units[0], questions.source)
    else:
        (calls,) = time_columns(records, fields[:1], units[0], questions.source)
        (returns,) = time_columns(records, fields[1:], units[1], questions.source)
    if first.role == "return":
        calls = array(
            "q",
            (
                NO_RETURN if NO_RETURN in pair else pair[0] - pair[1]
                for pair in zip(calls, returns, strict=True)
            ),
        )

    place = settle_returns(calls, returns, second.role == "duration")
    if place >= 0:
        where = f"{questions.source}: {records.parsed.where(place)}"
        if calls[place] != NO_RETURN:
            raise HistoryError(
                f"{where} returned at {returns[place]}, before its call at {calls[place]}: correct it, or say what "
                f"the field is, as in --field result={second.path}"
            )
        raise HistoryError(
            f"{where} has no call time; give each operation one, in the same field as on the other lines, and leave "
            "its return time empty only if it never returned"
        )
    if (
        second.role == "duration"
        and not second.unit
        and clients
        and records.kind_of_times(fields[1]) is not str
    ):
        _ask_about_unit(second.path, clients, calls, returns, questions)
    return calls, returns


def _duration_units(
    records: Records, fields: Sequence[Sequence[Any]], start: Source, duration: Source, source: str
) -> tuple[int, int]:
    """Return the units of times and durations, which are added and so must both be known, or be the same."""
    kinds = list(map(records.kind_of_times, fields))
    # Dates and texts with units are decoded to nanoseconds, so their unit is 1.
    start_unit, duration_unit = start.unit or int(kinds[0] is str), duration.unit or int(kinds[1] is str)
    # The unit, if any, in which the first time would be a plausible Unix time.
    epoch_unit = 0
    if not start_unit:
        first = time_columns(records, fields[:1], 1, source)[0][0]
        epoch_unit = next((10**n for n in (0, 3, 6, 9) if first * 10**n // SECOND in _EPOCH_SECONDS), 0)
    if not start_unit and not duration_unit and not epoch_unit:
        # Neither has a unit, so assume that they share one. Fractions suggest seconds.
        start_unit = duration_unit = SECOND if float in kinds else 1
    elif (
        epoch_unit == SECOND and kinds[0] is int
    ):  # nanoseconds since the start of a test have this magnitude too
        epoch_unit = 0
    start_unit = start_unit or epoch_unit
    if not start_unit or not duration_unit:
        unknown = duration if start_unit else start
        raise HistoryError(
            f"{source}: durations cannot be added to start times, because the unit of the field {unknown.path} is "
            f"unknown; give it as in --field {unknown.role}_ms={unknown.path}, with s, ms, us or ns"
        )
    return start_unit, duration_unit


def _ask_about_unit(name: str, clients: Column, calls: Column, returns: Column, questions: Questions) -> None:
    """Ask if durations without a unit cannot have that of the starts.

    Durations that are too long make a client's operations overlap, and hide violations. Those that are too short would
    fit between its operations a thousand times, and invent violations.
    """
    by_client: dict[int, list[tuple[int, int]]] = {}
    for client, call, ret in islice(zip(clients, calls, returns, strict=True), _SAMPLE):
        if call < ret < NO_RETURN:
            by_client.setdefault(client, []).append((call, ret))
    # For consecutive operations of a client: the time between their starts, divided by the first one's duration.
    ratios = sorted(
        (later - call) / (ret - call)
        for spans in by_client.values()
        for (call, ret), (later, _) in pairwise(sorted(spans))
    )
    if len(ratios) >= 2 and (ratios[len(ratios) // 2] < 1 or ratios[0] > 500):
        questions.ask(
            "unit",
            f'the unit of the field "{name}" may differ from that of the starts: give it as in '
            f"--field duration_ms={name}, with s, ms, us or ns",
        )
