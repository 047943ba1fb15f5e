"""The records of a file, as the reader sees them: a few *shapes*, and the means to apply each to its records.

The reader interprets only shapes. Here each record is its own shape. A compiled scanner instead lets one shape stand
for all records that differ only in their data (`checkers.interpret.scanning.shapes`). So each rule is written once.

A parameter `by_shape` has one value for each shape, which the reader took or built from that shape. A *place* is the
position of a record in its file, counted from 0.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.compiled.arrays import Column, count_of, counting
from splitbrain.checkers.formats.parsed import Parsed
from splitbrain.checkers.history import Op
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.interpret.times import kind_of_times, moments

Record = Mapping[Any, Any]
#: Joins the record of a call with that of its return, if there is one. It also gets their places, counted from 1.
Joiner = Callable[[Record, Record | None, Sequence[int]], Record]


class UnusualError(Exception):
    """A scanner cannot handle a file, so each record must be read by itself."""


class Placement(NamedTuple):
    """The events of a history in their order, as columns.

    Attributes:
        places: the record of each event.
        templates: for each, the number of the event from which it takes all that the other columns lack.
    """

    places: Column
    templates: Column
    indexes: Column
    times: Column
    processes: Column


class Records:
    """The records that a parser has returned.

    Attributes:
        parsed: the format, the header and the positions of the file.
        shape_of: the number of each record's shape.
    """

    def __init__(self, parsed: Parsed) -> None:
        self.parsed = parsed
        self.shape_of = counting(0, len(parsed.records))

    @property
    def shapes(self) -> Sequence[Record]:
        """One record of each shape."""
        return self.parsed.records

    def where(self, shape: int) -> str:
        """Return the position of the first record of a shape, such as ``line 7``."""
        return self.parsed.where(shape)

    def need_each_record(self) -> None:
        """Declare that a rule is about to look inside the data, or at the order of the records."""

    def values(self, by_shape: Sequence[Any]) -> Sequence[Any]:
        """Return the value for each record."""
        return by_shape

    def numbered(self, by_shape: Sequence[Any]) -> tuple[Column, list[Any]]:
        """Return a number for each record's value, and the distinct values that those numbers stand for."""
        numbers: dict[Hashable, int] = {}
        distinct = {hashable(value): value for value in by_shape}
        column = array("q", (numbers.setdefault(hashable(value), len(numbers)) for value in by_shape))
        return column, list(distinct.values())

    def repeats(self, by_shape: Sequence[Any]) -> bool:
        """Whether two records have the same value, other than null."""
        numbers, distinct = self.numbered(by_shape)
        further_nulls = count_of(numbers, distinct.index(None)) - 1 if None in distinct else 0
        return len(distinct) + further_nulls < len(numbers)

    def integers(self, by_shape: Sequence[int]) -> Column:
        """Return the integer for each record."""
        return array("q", by_shape)

    def kind_of_times(self, by_shape: Sequence[Any]) -> type:
        """Return `str` for dates and texts with units, `float` if there are fractions, and else `int`."""
        return kind_of_times(self.values(by_shape))

    def times(self, fields: Sequence[Sequence[Any]], unit: int) -> list[Sequence[int | None]]:
        """Return the times of each field in nanoseconds, on one scale; `unit` is as for `moments`."""
        count = len(self.shape_of)
        times = moments([time for by_shape in fields for time in self.values(by_shape)], unit)
        return [times[start : start + count] for start in range(0, len(times), count)]

    def joined(self, calls: Column, returns: Column, join: Joiner) -> Records:
        """Return a record for each pair of places. A call without a return has -1 there."""
        records, where = self.parsed.records, self.parsed.where
        operations = [
            join(records[call], None if ret < 0 else records[ret], (call + 1, ret + 1))
            for call, ret in zip(calls, returns, strict=True)
        ]
        return Records(self.parsed._replace(records=operations, where=lambda place: where(calls[place])))

    def events(self, templates: Sequence[Op], placement: Placement) -> Sequence[Op]:
        """Return the events. A template whose process has a name keeps that, since it is no client's."""
        chosen = map(templates.__getitem__, placement.templates)
        return [
            replace(op, index=index, time_ns=time, process=process if type(op.process) is int else op.process)
            for op, index, time, process in zip(chosen, *placement[2:], strict=True)
        ]
