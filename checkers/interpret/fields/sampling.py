"""Applies the extra fields of a history in columns, by running `checkers.interpret.fields.extras` on a sample of it.

The sample has operations of each layout (`checkers.compiled.layouts.OperationLayouts`). The changes to the first
operation of a layout are then made to all others.

The *layout* of an operation is its shape, apart from its data. A *code* is the integer that stands for a value
(`interpret.fields.operands`). An *extra field* is a field of a record that `Op` lacks; its *column* holds its value
for each event. A *place* is the position of an event or record in its list, counted from 0.

Invariants
    1. Operations of one layout agree in their types, names and errors, and in which of their values are equal. They
       agree in the types of their values, and in the values that are constants, 0 or empty.
    2. They agree in each extra field that has few values. The other fields are `Sample.partial`.
    3. They agree in the texts that could be taken for outcomes, and in those that the interpretation makes itself.
    4. The sample has the first invocation and the first completion of each layout, so messages name the same lines.
    5. A field that varies among all events, or among all invocations, does so in the sample.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from splitbrain.checkers.compiled.arrays import Column, count_of, full, take
from splitbrain.checkers.compiled.events import NIL
from splitbrain.checkers.compiled.layouts import (
    OperationLayouts,
    distinct_texts,
    first_occurrences,
    with_bits_flipped,
)
from splitbrain.checkers.compiled.pairing import Pairs
from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.history import Op
from splitbrain.checkers.history.assumptions import on_annotation
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.values import freeze
from splitbrain.checkers.interpret.fields import EXTRA_ROLES, RESERVED, FieldMapping
from splitbrain.checkers.interpret.fields.extras import (
    MAYBE,
    Interpretation,
    changes_results,
    interpret,
    needs_interpretation,
)
from splitbrain.checkers.interpret.fields.field_table import Columns, Sample, SampleError
from splitbrain.checkers.interpret.fields.operands import (
    LAYOUTS_MAX,
    CodedColumn,
    UnusualError,
    label_of,
    operand_of,
)
from splitbrain.checkers.interpret.fields.scan_bounds import may_have_bounds
from splitbrain.checkers.interpret.fields.vocabulary import is_annotation, may_hold_answers, outcome_of

#: The sample has all values of a field with at most this many. The limit affects only speed.
FEW_VALUES_MAX = 24
#: The sample also has the first operations, among which reads usually return what others wrote.
FIRST_OPERATIONS = 200


def interpret_columns(
    lines: Sequence[Op], columns: Columns, mapping: FieldMapping, where: Where, *, is_whole: bool
) -> Interpretation | None:
    """Return the result of `checkers.interpret.fields.extras.interpret` as `Events`; None if that needs all lines."""
    codes = {name: column.codes for name, column in columns.items() if isinstance(column, CodedColumn)}
    assert isinstance(lines, Events), "a scanner has read them"
    assert len(codes) == len(columns), "a scanner has read them"
    is_mapped = changes_results(mapping) or any(source.role in EXTRA_ROLES for source in mapping.sources)
    # Fields such as a latency cannot change an event, so they are only reported.
    are_annotations = all(map(is_annotation, codes)) and not may_have_bounds(codes, lines.samples)
    if not is_mapped and are_annotations and not needs_interpretation(lines.samples):
        names = (name for name, column in codes.items() if _is_on_clients(column, lines))
        return Interpretation(lines, assumptions=tuple(map(on_annotation, names)))
    with suppress(SampleError, UnusualError):
        return _Sampler(lines, codes, mapping).interpret(where, is_whole=is_whole)
    return None


def _is_on_clients(codes: Column, events: Events) -> bool:
    """Whether a column has a value on some event outside `Events.encoded`, the events that the scanner left out."""
    return len(codes) - count_of(codes, NIL) > sum(codes[place] != NIL for place in events.encoded)


class _Sampler:
    """The layouts of one history's operations, from which a sample is drawn and its changes are generalized."""

    def __init__(self, events: Events, columns: Mapping[str, Column], mapping: FieldMapping) -> None:
        self._events, self._table, self._columns, self._mapping = events, events.table, columns, mapping
        self._pairs = Pairs(self._table)
        if not self._pairs.pair(False):
            raise SampleError
        self._invocations, self._completions = (
            self._pairs.invocation.column(),
            self._pairs.completion.column(),
        )
        self._partial = {
            name for name, codes in columns.items() if len(self._first_values(codes)) > FEW_VALUES_MAX
        }
        # `OperationLayouts` takes all columns in one array, and a flag for each whose values belong to the layout.
        joined = full(0, 0)
        for codes in columns.values():
            joined += codes
        is_literal = array("q", (name not in self._partial for name in columns))
        self._operations = OperationLayouts(self._table, joined, is_literal, array("q", self._words()))
        self._operations.fill(self._pairs)
        self._layouts = self._operations.layouts
        if self._layouts.first_record.size > LAYOUTS_MAX:
            raise SampleError

    def _first_values(self, codes: Column) -> Column:
        """Return the places where the first distinct values occur, up to one more than `FEW_VALUES_MAX`."""
        return first_occurrences(self._table, codes, FEW_VALUES_MAX + 1)

    def _words(self) -> Iterator[int]:
        """Yield the codes of the texts of invariant 3."""
        for text in (
            MAYBE,
            *(meaning for source in self._mapping.sources for meaning in source.words.values()),
        ):
            yield self._table.code(text, 0)
        for name, codes in self._columns.items():
            if not name.startswith(RESERVED) and (name not in self._partial or may_hold_answers(name)):
                yield from (
                    code for code in distinct_texts(codes) if outcome_of(self._table.decode_value(code))
                )

    def _places(self) -> list[int]:
        """Return the places of the sample's events."""
        # For each event: the number of its operation, and its row. Events share a row if they are the invocations, or
        # the completions, of one layout.
        operation, rows = self._operations.operation, self._operations.row
        row_codes = array(
            "q", (self._table.code(row, 0) for row in range(2 * self._layouts.first_record.size + 1))
        )
        # Choose the first operations, the first of each row (invariant 4), and some that show each partial field to
        # vary (invariant 5).
        chosen = set(range(min(FIRST_OPERATIONS, len(self._invocations))))
        chosen.update(take(operation, first_occurrences(self._table, take(row_codes, rows), len(row_codes))))
        for name in self._partial:
            codes = self._columns[name]
            chosen.update(
                take(operation, self._first_values(codes)), self._first_values(take(codes, self._invocations))
            )
        # The events that the scanner could not parse (`encoded`) are always included.
        return sorted(
            {*self._events.encoded, *(place for number in chosen for place in self._events_of(number))}
        )

    def _events_of(self, operation: int) -> list[int]:
        """Return the places of an operation's invocation and, if it has one, its completion."""
        return [place for place in (self._invocations[operation], self._completions[operation]) if place >= 0]

    def _has_repeats(self, name: str) -> bool:
        codes = take(self._columns[name], self._invocations)
        return len(first_occurrences(self._table, codes, len(codes))) < len(codes)

    def interpret(self, where: Where, *, is_whole: bool) -> Interpretation:
        """Interpret the sample, and change all events accordingly."""
        places = self._places()
        sample = Sample({name.removeprefix(RESERVED) for name in self._partial}, self._has_repeats)
        interpretation = interpret(
            [self._events[place] for place in places],
            {
                name: [self._table.decode_value(codes[p]) for p in places]
                for name, codes in self._columns.items()
            },
            self._mapping,
            source="",
            where=lambda n: where(places[n]),
            is_whole=is_whole,
            sample=sample,
        )
        return interpretation._replace(
            lines=self._changed_like(dict(zip(places, interpretation.lines, strict=True)))
        )

    def _changed_like(self, changed: Mapping[int, Op]) -> Events:
        """Return all events, each changed as its layout's example was. `changed` holds the sample by place."""
        table, layouts, rows = self._table, self._layouts, self._operations.row
        labels = table.label.column()
        # For each row: the bits of the label to flip, and the operands that build the new key and the new value.
        masks, keys, values = (full(2 * layouts.first_record.size + 1, NIL) for _ in range(3))
        for layout, example in enumerate(layouts.first_record.column()):
            fields = {freeze(table.decode_value(code)): n for n, code in enumerate(layouts.example(layout))}
            field_of = partial(_position, fields)
            for place in self._events_of(example):
                op, row = changed[place], rows[place]
                masks[row] = labels[place] ^ label_of(op, table)
                keys[row], values[row] = (operand_of(part, layouts, field_of) for part in (op.key, op.value))
        evaluate = partial(layouts.codes, self._operations.operation, rows)
        variant = table.variant(with_bits_flipped(labels, rows, masks), evaluate(keys), evaluate(values))
        return Events(variant, self._events.encoded)


def _position(fields: Mapping[Any, int], value: Any) -> int | None:
    return fields.get(freeze(value))
