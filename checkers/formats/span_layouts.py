"""Turns the records that `checkers.compiled.span_scanner` has collected into events, one layout at a time.

Each layout becomes one record with a placeholder for each piece of data. `checkers.formats.spans` reads that record as
it reads any other, so the rules for fields exist once. Where the placeholders end up is the template for all records of
the layout.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import Any

from splitbrain.checkers.compiled import events, span_scanner
from splitbrain.checkers.compiled.arrays import Column, group_order, group_starts, take
from splitbrain.checkers.compiled.lexer import Lexer
from splitbrain.checkers.compiled.span_order import NO_RETURN, Schedule
from splitbrain.checkers.compiled.span_scanner import IS_DATA, IS_GROUP, IS_MEASURE, SpanScanner
from splitbrain.checkers.events import Events
from splitbrain.checkers.formats import etcd, spans
from splitbrain.checkers.formats.field_table import RESULT_NAMES
from splitbrain.checkers.formats.fields import RESERVED
from splitbrain.checkers.formats.positions import Position, Where
from splitbrain.checkers.formats.reading import Reading
from splitbrain.checkers.formats.records import field_of
from splitbrain.checkers.formats.span_fields import NUMBERED, expect_usual_codes
from splitbrain.checkers.formats.times import end_of
from splitbrain.checkers.formats.vocabulary import is_annotation, leaf
from splitbrain.checkers.history import Op, Unused

#: With more layouts, the general reader is about as fast.
_LAYOUTS_MAX = 20_000
_TYPES = {"invoke": events.INVOKE, "ok": events.OK, "fail": events.FAIL, "info": events.INFO}
#: Errors are not shown from here: the general reader finds them again.
_NOWHERE = Position("", str, 0)


class UnusualError(Exception):
    """The text is for the general reader."""


class _Layout:
    """The record that stands for all records of one layout."""

    def __init__(self) -> None:
        self.record: dict[str, Any] = {}
        #: By the identity of each placeholder, its operand.
        self.operands: dict[int, int] = {}

    def placeholder(self, token: int, position: int) -> Any:
        """Return a new object of the token's type, to stand for the data in one field."""
        number = events.INTEGER_MAX + 1 + position
        value = {
            span_scanner.ANY_INTEGER: number,
            span_scanner.ANY_TEXT: str(number),
            span_scanner.ANY_LIST: [number],
            span_scanner.ANY_MAP: {"": number},
        }[token]
        self.operands[id(value)] = 4 * position + events.LIST
        return value

    @cached_property
    def row(self) -> dict[str, Any]:
        """The record with normalized names."""
        return {field_of(name): value for name, value in self.record.items()}


class SpanLayouts:
    """The records of one file. Its methods raise `UnusualError` or `ValueError` if it needs the general reader."""

    def __init__(self, lexer: Lexer, *, is_array: bool) -> None:
        self.scanner = SpanScanner(lexer, is_array, self._add_path)
        self._table = lexer.table
        self._paths: list[tuple[int, str]] = []
        self._layouts: list[_Layout] = []

    def _add_path(self, parent: int, name: str) -> int:
        """Remember a field, and return its traits."""
        self._paths.append((parent, name))
        path = field_of(name) if parent < 0 else f"{field_of(self._paths[parent][1])}.{field_of(name)}"
        if path.startswith(RESERVED) or path == "splitbrain" or "." in name:
            raise UnusualError
        traits = IS_GROUP if parent < 0 and spans.may_hold_fields(path) else 0
        if end_of(path) is not None or is_annotation(path):
            return traits | IS_DATA | IS_MEASURE
        return traits | IS_DATA if path in spans.DATA_PATHS else traits

    def scan(self, data: bytes, start: int) -> int:
        """Read records from `start` on, and return the offset of the first one that was not read."""
        end = self.scanner.scan(data, start)
        for prefix in self.scanner.layouts.second.column()[len(self._layouts) :]:
            layout = self._layout_of(prefix)
            is_other_format = not spans.is_span(layout.record) or etcd.is_request(layout.row.get("input"))
            if (is_other_format and not self._layouts) or len(self._layouts) == _LAYOUTS_MAX:
                raise UnusualError
            self._layouts.append(layout)
        return end

    def _layout_of(self, prefix: int) -> _Layout:
        links, tokens = self.scanner.prefixes.first.column(), self.scanner.prefixes.second.column()
        fields = []
        while prefix >= 0:
            shorter, path = divmod(links[prefix], span_scanner.PATHS_MAX)
            fields.append((path, tokens[prefix]))
            prefix = shorter
        layout = _Layout()
        groups = {-1: layout.record}
        for position, (path, token) in enumerate(reversed(fields)):
            parent, name = self._paths[path]
            if name in groups[parent]:
                raise UnusualError
            if token == span_scanner.GROUP:
                groups[parent][name] = groups[path] = {}
            elif token & 3 == events.LIST:
                groups[parent][name] = layout.placeholder(token, position)
            else:
                groups[parent][name] = self._table.decode_value(token)
        return layout

    def reading(self, form: str, where: Where) -> Reading:
        """Return the events of all records, with the annotations as unused fields."""
        if self.scanner.layout.size < 2:  # one record may be an envelope around the operations
            raise UnusualError
        rows = [layout.row for layout in self._layouts]
        rests = list(map(spans.flatten, rows))
        self._expect_no_outcome_words(rests)
        notes: dict[str, None] = {}
        found = [spans.take_span(rest, set(), _NOWHERE, notes) for rest in rests]
        if any(span.kind == "invoke" for span in found):
            raise UnusualError
        if NUMBERED in notes:
            expect_usual_codes(rows, "", self._values_of)
        calls, returns = self._times(spans.recorded_times(rows))
        is_indeterminate = array("q", (span.kind == "info" for span in found))
        schedule = Schedule(calls, returns, take(is_indeterminate, self.scanner.layout.column()))
        indexes, clients = self._clients()
        processes = take(array("q", spans.assign_processes(schedule, indexes, clients)), schedule.process)
        samples = [
            make(n, 0, 0) for n, span in enumerate(found) for make in (span.invocation, span.completion)
        ]
        templates = array("q", (cell for op in samples for cell in self._template(op)))
        used = self.scanner.add_events(schedule, processes, returns, templates)
        extras = spans.extra_columns(rests, [samples[row] for row in used])
        if not all(map(is_annotation, extras)):
            raise UnusualError
        return Reading(
            Events(self._table, {}),
            form,
            where=where,
            timed=True,
            bare_mismatch=form == "edn",
            notes=tuple(notes),
            is_whole=True,
            names_processes=clients != [None],
            unused=tuple(
                Unused(f'the field "{name}"')
                for name, column in extras.items()
                if column.count(None) < len(column)
            ),
        )

    def _expect_no_outcome_words(self, rests: Sequence[dict[str, Any]]) -> None:
        """A field such as ``result`` is data only if it never holds a word such as ``timeout``."""
        for number, rest in enumerate(rests):
            for path, value in rest.items():
                is_suspect = leaf(path) in RESULT_NAMES and isinstance(value, str)
                if is_suspect and any(
                    spans.is_outcome(path, one, set()) for one in self._values_of(number, value)
                ):
                    raise UnusualError

    def _operand(self, number: int, value: Any) -> int:
        """Return the operand for a value of a layout's record."""
        if id(value) in self._layouts[number].operands:
            return self._layouts[number].operands[id(value)]
        if value not in (None, True, False, ""):
            raise UnusualError
        return self._table.code(value, 0)

    def _codes(self, values: Iterable[Any]) -> Column:
        """Return a code for each record, given a value of each layout's record."""
        return self.scanner.codes(array("q", (self._operand(*numbered) for numbered in enumerate(values))))

    @cached_property
    def _places(self) -> list[Column]:
        """The records of each layout."""
        starts = group_starts(self.scanner.layout.column(), len(self._layouts))
        order = group_order(self.scanner.layout.column(), starts)
        return [order[starts[n] : starts[n + 1]] for n in range(len(self._layouts))]

    def _values_of(self, number: int, value: Any) -> list[Any]:
        """Return the values that a value of a layout's record stands for."""
        codes = self.scanner.codes_at(self._places[number], self._operand(number, value))
        return self._decode(span_scanner.number_in_place(codes))

    def _decode(self, codes: Column) -> list[Any]:
        return list(map(self._table.decode_value, codes))

    def _times(self, times: spans.RecordedTimes) -> tuple[Column, Column]:
        calls, returns = self._codes(times.calls), self._codes(times.returns)
        if times.call_unit == times.return_unit and span_scanner.decode_plain_times(
            calls, returns, times.call_unit or 1
        ):
            return calls, returns
        written = times._replace(calls=self._decode(calls), returns=self._decode(returns))
        called, returned = spans.decode_times(written, "", str)
        if max(called) >= NO_RETURN:
            raise UnusualError
        return array("q", called), array("q", (NO_RETURN if time is None else time for time in returned))

    def _clients(self) -> tuple[Column, list[Any]]:
        codes = self._codes(spans.recorded_client(layout.row) for layout in self._layouts)
        names = self._decode(span_scanner.number_in_place(codes))
        indexes, clients = spans.index_clients(map(spans.client_of, names))
        return take(indexes, codes), clients

    def _template(self, op: Op) -> tuple[int, ...]:
        """Return the row for `SpanScanner.add_events` of an event whose index is the number of its layout."""
        label = _TYPES[op.type] | self._word(op.f) << events.F_SHIFT
        if op.error is not None:
            label |= self._word(op.error) << events.ERROR_SHIFT
        if isinstance(op.value, list) and id(op.value) not in self._layouts[op.index].operands:
            first, second = (self._operand(op.index, part) for part in op.value)
        else:
            first, second = self._operand(op.index, op.value), events.OPAQUE
        return label, self._operand(op.index, op.key), first, second, self._operand(op.index, op.revision)

    def _word(self, text: str) -> int:
        if text.startswith("\0"):  # as the table's own words do
            raise UnusualError
        return self._table.words.number_of(text)
