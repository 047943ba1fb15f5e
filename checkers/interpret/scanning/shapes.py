"""The records that `checkers.compiled.layout_scanner` has collected, as a few shapes for the reader.

Records have the same *shape* if they agree in their field names, in the types of their data, and in the values of
fields such as ``type`` and ``f``. The reader gets one record for each shape, with a *placeholder* for each piece of
data, and takes it like any other. So ``{"f": "write", "value": 1}`` and ``{"f": "write", "value": 2}`` become one write
of a placeholder, which tells where each record's value is. A value that the reader computes from a placeholder contains
`MARKER`, and raises `UnusualError`.

A *token* is the scanner's code for the type or constant of a field, and its *traits* are flags that tell the scanner
how to treat the field. A *code* is an integer that stands for a value, and an *operand* says how to build a value from
the fields of a record (`checkers.compiled.layouts`).
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Sequence
from itertools import count
from typing import Any

import msgspec

from splitbrain.checkers.compiled import events, layouts, timestamps
from splitbrain.checkers.compiled.arrays import Column, counting, indexes_of, number_in_place, take
from splitbrain.checkers.compiled.layout_scanner import (
    HAS_NAMES,
    HAS_TIMES,
    HAS_WORDS,
    IS_DATA,
    IS_GROUP,
    IS_SKIMMED,
    LayoutScanner,
)
from splitbrain.checkers.compiled.lexer import Lexer
from splitbrain.checkers.formats.parsed import Parsed
from splitbrain.checkers.history import TYPES, Op
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.interpret.layout import TIME_ROLES
from splitbrain.checkers.interpret.names import (
    ANNOTATION,
    CLIENT_ROLES,
    REQUESTS,
    RESPONSES,
    WORD_ROLES,
    field_of,
    role_of,
    words_of,
)
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.records import Joiner, Placement, Record, Records, UnusualError
from splitbrain.checkers.interpret.span_times import SECOND
from splitbrain.checkers.interpret.words import is_outcome_word

#: The digits of every placeholder, which real data are unlikely to contain.
MARKER = "730198645271"
#: With more shapes, reading each record is about as fast.
_SHAPES_MAX = 20_000


def _traits(path: str, mapping: FieldMapping) -> int:
    """Return the traits of a field, as bits.

    A field is data (`IS_DATA`: only its type is part of the shape) unless the reader looks at its values. A map in an
    `IS_GROUP` field holds further fields. The values of an `IS_SKIMMED` field are discarded.
    """
    sources = [source for source in mapping.sources if source.path == path]
    roles: set[str | None] = {source.role for source in sources} or {role_of(path)}
    is_whole_value = mapping.terms is not None and path.partition(".")[0] in (*REQUESTS, *RESPONSES)
    is_unread = path in mapping.ignored or (roles == {ANNOTATION} and not is_whole_value)
    traits = 0
    if (
        path in mapping.parents
        or path in (*REQUESTS, *RESPONSES)
        or (roles == {None} and path.count(".") < 2)
    ):
        traits |= IS_GROUP
    if is_unread and not sources and not path.startswith(("result.", "answer.")):
        return traits | IS_DATA | IS_SKIMMED
    if not roles.isdisjoint(WORD_ROLES) or any(source.words for source in sources) or words_of(path):
        return traits
    if roles.issubset(TIME_ROLES):
        return traits | IS_DATA | HAS_TIMES
    if not roles.isdisjoint(CLIENT_ROLES):
        return traits | IS_DATA | HAS_NAMES
    return traits | IS_DATA | HAS_WORDS


class ScannedRecords(Records):
    """The records of one file. Its methods raise `UnusualError` or `ValueError` if each must be read by itself."""

    def __init__(self, lexer: Lexer, form: str, mapping: FieldMapping) -> None:
        self.scanner = LayoutScanner(lexer, form == "json", self._add_path, is_outcome_word)
        self._mapping, self._table, self._layouts = mapping, lexer.table, self.scanner.layouts
        #: For each path, the one around it or -1, its name as written, and the path as `FieldMapping` spells it.
        self._paths: list[tuple[int, str, str]] = []
        #: By the identity of each placeholder: the position of its field, its token, and itself to keep it alive.
        self._placeholders: dict[int, tuple[int, int, Any]] = {}
        self._serials = count(1)

    def __len__(self) -> int:
        return self._layouts.layout.size

    def _add_path(self, parent: int, name: str) -> int:
        """Remember a field, and return its traits."""
        path = field_of(name) if parent < 0 else f"{self._paths[parent][2]}.{field_of(name)}"
        if path == "splitbrain" or "." in name or "\0" in name:
            raise UnusualError
        self._paths.append((parent, name, path))
        if (
            path in self._mapping.paths
            or path.partition(".")[0] != "value"
            or all(known != "kind" for _, _, known in self._paths)
        ):
            return _traits(path, self._mapping)
        # The value of a call or a return is an input or an output. Keep all that either needs.
        as_input, as_output = (
            _traits(path.replace("value", group, 1), self._mapping) for group in ("input", "output")
        )
        return (as_input | as_output) & ~(IS_DATA | IS_SKIMMED) | as_input & as_output

    def is_skimmed(self, name: str) -> bool:
        """Whether the scanner discards the values of this field of a record."""
        return _traits(field_of(name), self._mapping) & (IS_SKIMMED | IS_GROUP) == IS_SKIMMED

    def scan(self, data: bytes, start: int) -> int:
        """Read records from `start` on, and return the offset of the first one that was not read."""
        end = self.scanner.scan(data, start)
        if self._layouts.first_record.size > _SHAPES_MAX:
            raise UnusualError
        return end

    def finish(self, parsed: Parsed) -> None:
        """Make the shapes, once all records were scanned. `parsed` describes the file, and has no records."""
        if len(self) < 2:  # one record may be an envelope around the operations
            raise UnusualError
        shapes = list(map(self._shape, range(self._layouts.first_record.size)))
        self.parsed, self.shape_of = parsed._replace(records=shapes), self._layouts.layout.column()

    def _placeholder(self, token: int, position: int) -> Any:
        """Return a new object of the token's type, which equals no other; None if the token is no type."""
        number = int(f"{MARKER}{next(self._serials)}")
        if token in (layouts.ANY_TEXT, timestamps.ZONED_DATE, timestamps.LOCAL_DATE):
            value: Any = f"x{number}"
        elif token in (layouts.ANY_FRACTION, timestamps.DECIMAL_TIME):
            value = float(f"{MARKER}.5")
        else:
            by_token = {
                layouts.ANY_LIST: [number],
                layouts.KEY_ALONE: [number, None],
                layouts.ANY_MAP: {MARKER: number},
            }
            value = number if token == layouts.ANY_INTEGER else by_token.get(token)
        if value is not None:
            self._placeholders[id(value)] = position, token, value
        return value

    def _shape(self, layout: int, offset: int = 0) -> Record:
        """Return the record that stands for all records of a layout, whose fields start at `offset`."""
        # A layout is a linked list from its last field to its first. Each link packs the next link and a path.
        links, tokens = self._layouts.prefixes.first.column(), self._layouts.prefixes.second.column()
        fields, prefix = [], self._layouts.whole.second.column()[layout]
        while prefix >= 0:
            shorter, path = divmod(links[prefix], layouts.PATHS_MAX)
            fields.append((path, tokens[prefix]))
            prefix = shorter
        # Rebuild the nested maps. They are indexed by path, and -1 is the record itself.
        groups: dict[int, dict[str, Any]] = {-1: {}}
        example = self._layouts.example(layout)
        for position, (path, token) in enumerate(reversed(fields)):
            parent, name, _ = self._paths[path]
            if name in groups[parent]:
                raise UnusualError
            value = self._placeholder(token, offset + position)
            if token == layouts.GROUP:
                value = groups[path] = {}
            elif value is None:
                value = MARKER if token == layouts.SKIMMED else self._table.decode_value(example[position])
            groups[parent][name] = value
        return groups[-1]

    def where(self, shape: int) -> str:
        return self.parsed.where(self._layouts.first_record.column()[shape])

    def need_each_record(self) -> None:
        raise UnusualError

    def values(self, by_shape: Sequence[Any]) -> Sequence[Any]:
        return list(map(self._table.decode_value, self._codes(by_shape)))

    def numbered(self, by_shape: Sequence[Any]) -> tuple[Column, list[Any]]:
        if any(isinstance(value, list) for value in by_shape):  # equal lists have different codes
            return super().numbered(self.values(by_shape))
        codes = self._codes(by_shape)
        return codes, list(map(self._table.decode_value, number_in_place(codes)))

    def integers(self, by_shape: Sequence[int]) -> Column:
        return _integers(self._codes(by_shape))

    def kind_of_times(self, by_shape: Sequence[Any]) -> type:
        return self._kind(by_shape) or super().kind_of_times(by_shape)

    def _kind(self, times: Iterable[Any]) -> type | None:
        """Return `str` for dates of one kind, `float` for decimals, `int` for integers, and None for anything else."""
        kinds = {self._time_token(time) or type(time) for time in times if time is not None}
        if kinds in ({timestamps.ZONED_DATE}, {timestamps.LOCAL_DATE}):
            return str
        if kinds <= {int, timestamps.DECIMAL_TIME}:
            return int if kinds <= {int} else float
        return None

    def _time_token(self, value: Any) -> int:
        """Return the token of a placeholder for a time, whose text the scanner has not kept; else 0."""
        token = self._placeholders.get(id(value), (0, 0))[1]
        return token if token <= timestamps.DECIMAL_TIME else 0  # those tokens are the lowest

    def times(self, fields: Sequence[Sequence[Any]], unit: int) -> list[Sequence[int | None]]:
        kind = self._kind(time for by_shape in fields for time in by_shape)
        if kind is None or (kind is str and fields[0][0] is None):
            return super().times(fields, unit)
        unit = unit or (SECOND if kind is float else 1)
        # The scanner keeps decimals in billionths and dates in nanoseconds. A negative factor is a divisor, for
        # decimals in a unit below a second.
        factor_by_token = {0: unit, timestamps.DECIMAL_TIME: unit // SECOND or -SECOND // unit}
        columns = [self._codes(by_shape, are_times=True) for by_shape in fields]
        origin = (
            columns[0][0] >> 2 if kind is str else 0
        )  # dates count from the first; the shift removes its tag
        for by_shape, codes in zip(fields, columns, strict=True):
            factors = array("q", (factor_by_token.get(self._time_token(time), 1) for time in by_shape))
            if not timestamps.scale_times(codes, self.shape_of, factors, origin):
                return super().times(fields, unit)
        return list(columns)

    def joined(self, calls: Column, returns: Column, join: Joiner) -> Records:
        if any(token == layouts.ANY_MAP for _, token, _ in self._placeholders.values()):
            raise UnusualError
        # Each distinct pair of a call's shape and its return's shape (-1 without a return) is a new shape.
        numbers: dict[tuple[int, int], int] = {}
        old = self.shape_of
        pairs = ((old[call], -1 if ret < 0 else old[ret]) for call, ret in zip(calls, returns, strict=True))
        shape_of = array("q", (numbers.setdefault(pair, len(numbers)) for pair in pairs))
        # A joined record starts with two further fields: the places of its call and its return.
        places = [self._placeholder(layouts.ANY_INTEGER, position) for position in range(2)]
        shapes = []
        for call, ret in numbers:
            of_return = None if ret < 0 else self._shape(ret, 2 + len(self._layouts.example(call)))
            shapes.append(join(self._shape(call, 2), of_return, places))
        self._layouts.join(calls, returns, shape_of)
        where = self.parsed.where
        self.parsed = self.parsed._replace(records=shapes, where=lambda place: where(calls[place]))
        self.shape_of = self._layouts.layout.column()
        return self

    def events(self, templates: Sequence[Op], placement: Placement) -> Sequence[Op]:
        def codes(values: Iterable[Any]) -> Column:
            operands = array("q", map(self._operand, values))
            return self._layouts.codes(placement.places, placement.templates, operands)

        table = self._table
        table.index.adopt(placement.indexes)
        table.time.adopt(placement.times)
        table.process.adopt(placement.processes)
        table.label.adopt(take(array("q", map(self._label, templates)), placement.templates))
        table.key.adopt(codes(op.key for op in templates))
        table.value.adopt(codes(op.value for op in templates))
        if any(op.revision is not None for op in templates):
            table.revision.adopt(_integers(codes(op.revision for op in templates)))

        # The events whose process is no number are kept as objects.
        notes = {}
        labels, keys, values = table.label.column(), table.key.column(), table.value.column()
        for number, op in enumerate(templates):
            if type(op.process) is int:
                continue
            if not op.process or MARKER in str(op.process):
                raise UnusualError
            for place in indexes_of(placement.templates, number):
                notes[place] = msgspec.structs.replace(table.decode(place, Op), process=op.process)
                labels[place] = labels[place] & events.TYPE_MASK | events.NOTE | events.ENCODED
                keys[place] = values[place] = events.NIL
        return Events(table, dict(sorted(notes.items())))

    def _label(self, op: Op) -> int:
        label = TYPES.index(op.type)
        if op.final:
            label |= events.FINAL
        if op.revision is not None:
            label |= events.HAS_REVISION
        for text, shift in (
            (op.f, events.F_SHIFT),
            (op.error, events.ERROR_SHIFT),
            (op.node, events.NODE_SHIFT),
        ):
            if text is None:
                continue
            if text.startswith("\0") or MARKER in text:  # the table's own words begin with a zero
                raise UnusualError
            label |= self._table.words.number_of(text) << shift
        return label

    def _codes(self, by_shape: Iterable[Any], *, are_times: bool = False) -> Column:
        """Return the code of the value for each record."""
        operands = array("q", (self._operand(value, is_time=are_times) for value in by_shape))
        return self._layouts.codes(counting(0, len(self)), self.shape_of, operands)

    def _operand(self, value: Any, *, is_time: bool = False) -> int:
        """Return the operand that builds a value from constants and placeholders."""
        if id(value) in self._placeholders and (is_time or not self._time_token(value)):
            return 4 * self._placeholders[id(value)][0] + events.LIST  # "the field at this position"
        if isinstance(value, list | dict):
            # A dict is flattened to key, value, key, value, ...
            parts = value if isinstance(value, list) else [part for entry in value.items() for part in entry]
            return self._layouts.composite(isinstance(value, dict), array("q", map(self._operand, parts)))
        code = self._table.code(value, 0)
        if code == events.OPAQUE or MARKER in str(value):
            raise UnusualError
        return code


def _integers(codes: Column) -> Column:
    if not layouts.decode_integers(codes):
        raise UnusualError
    return codes
