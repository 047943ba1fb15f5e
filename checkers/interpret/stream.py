"""Decodes the lines of a ``jsonl`` history one at a time, for `checkers.linear.online`.

A line has the same meaning as in a stored history. If that meaning may depend on other lines, the stream is rejected:
for lines out of order, keys in values, and events that are not plain (`checkers.interpret.plain_events`).
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Literal

import msgspec
from msgspec.structs import replace

from splitbrain.checkers.formats import jsonl, nesting
from splitbrain.checkers.history import READS, WRITES, AmbiguousHistoryError, HistoryError, Op, OpType
from splitbrain.checkers.history.assumptions import Assumption, assume_option, field_options, on_annotation
from splitbrain.checkers.history.values import number as parse_number
from splitbrain.checkers.history.values import same
from splitbrain.checkers.interpret.clients import may_be_client, process_of
from splitbrain.checkers.interpret.keyed_values import has_only_a_key
from splitbrain.checkers.interpret.layout import FIELDS_MAX, Cells, Layout, cells_of
from splitbrain.checkers.interpret.names import (
    DATA_ROLES,
    REQUESTS,
    RESPONSES,
    field_of,
    is_parameter,
    role_of,
    word,
)
from splitbrain.checkers.interpret.nans import ABSENT_NANS, replaced
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.plain_events import REQUIRED, layout_of, needs_rules, plain_event
from splitbrain.checkers.interpret.times import NoTimeError, moments
from splitbrain.checkers.interpret.words import OPERATIONS, is_outcome_word

_OFFLINE = "check the history without --online"
#: The roles of a plain event, with the types that `plain_event` leaves as they are.
_TYPES: dict[str, Any] = {
    "process": int | str,
    "type": OpType,
    "f": str,
    "key": Any,
    "value": Any,
    "error": str | None,
    "node": str | None,
    "revision": int | None,
    "final": bool | None,
    "index": int | None,
    "time": Any,
}


class LineReader:
    """Decodes the lines of one stream.

    Attributes:
        has_header: whether the stream has splitbrain's header; the caller sets it.
    """

    def __init__(self, source: str, mapping: FieldMapping, *, is_in_order: bool = False) -> None:
        self.source, self.mapping, self._is_in_order = source, mapping, is_in_order
        self.count = 0
        self.has_header = False
        self._layouts: dict[tuple[str, ...], Layout] = {}
        #: The fields that are ignored so far. An unknown one has its value, which all lines must have.
        self._annotations: dict[str, None] = {}
        self._constants: dict[str, Any] | None = None
        #: By name, whether a field of the clients' lines was ever other than null.
        self._filled: dict[str, bool] = {}
        self._decoder: Callable[[bytes], Any] | None = None
        self._has_time_ns = False
        self._numbers: dict[int | str, int] = {}  # of the clients that have names: -1, -2, ...
        self._last_index: int | None = None
        self._last_time: Any = None
        self._completers: set[int | str] = set()  # the processes with a completion at that time
        #: Whether an invocation followed another process's completion at the same time.
        self._has_ties = False

    def read(self, number: int, line: bytes) -> tuple[Op, bool]:
        """Return the event on a line, and whether it has a ``time_ns``.

        Raises:
            HistoryError: the line is no event, or its meaning may depend on other lines.
        """
        nesting.check_json_lines(line, self.source, number)
        op, has_index, has_time, other_time = self._decode_usual(line) or self._decode(number, line)
        self.count += 1
        if not self._is_in_order:
            self._check_order(op, number, other_time, has_index=has_index)
        if type(op.process) is not int:
            # A named process that is no client, such as the nemesis, keeps its name.
            is_client = (
                may_be_client(op)
                and op.f in OPERATIONS
                and str(op.process).lower() not in self.mapping.ignored
            )
            if op.process not in self._numbers and not is_client:
                return op, has_time
            op = replace(op, process=self._numbers.setdefault(op.process, -1 - len(self._numbers)))
        may_have_key = op.type == "invoke" and op.key is None and isinstance(op.value, list)
        if may_have_key and (op.f in READS or has_only_a_key(op)):
            raise HistoryError(
                f"{self.source}: line {number} has a [key, value] pair as its value: put the key in a field named "
                f"key, or {_OFFLINE}"
            )
        writes_null = (
            op.type == "invoke" and op.f in WRITES and b'"value"' in line
        )  # and does not just leave it out
        if needs_rules(op, is_jepsen=self.has_header) and not writes_null:
            raise self._ambiguity(number, f"has a {op.f} whose meaning may depend on other lines")
        return op, has_time

    def _decode_usual(self, line: bytes) -> tuple[Op, bool, bool, Any] | None:
        """Return what `_decode` would, for a line whose fields were all seen before; None for any other."""
        try:
            one = self._decoder and self._decoder(line)
        except jsonl.UNREADABLE:
            return None
        if not one or not one.f.isalpha() or not (one.node is None or one.node.isalnum()):
            return None
        process, index, time, error = one.process, one.index, one.time, one.error
        has_time = self._has_time_ns and type(time) is int
        op = Op(
            self.count if index is None else index, time if has_time else 0,
            process if type(process) is int else process_of(process), one.type, one.f, one.key, one.value,
            error and error.removeprefix(":"), one.node, one.revision, one.final is True,
        )  # fmt: skip
        return op, index is not None, has_time, None if has_time else time

    def _learn(self, record: dict[str, Any]) -> None:
        """Let `_decode_usual` take the fields of a record too, if each has one role, or needs no further look."""
        filled = self._filled | {
            name: cell is not None or self._filled.get(name, False) for name, cell in record.items()
        }
        if filled == self._filled or len(filled) > FIELDS_MAX:
            return
        self._filled = filled
        names = {field_of(name): name for name in filled}  # by path
        if len(names) < len(filled):
            return
        layout = layout_of([path for path in names if path not in self.mapping.ignored], self.mapping)
        by_role = _names_by_role(layout, names)
        if by_role is None:
            return
        for path, constant in (self._constants or {}).items():
            if type(constant) is not str or path not in names:
                return
        with suppress(ValueError):  # a name needs escapes
            self._decoder = msgspec.json.Decoder(self._struct(names, by_role), float_hook=parse_number).decode
            self._has_time_ns = layout.has("time") and layout.path("time") == "time_ns"

    def _struct(self, names: dict[str, str], by_role: dict[str, str]) -> type[msgspec.Struct]:
        """Return the type of the lines with these names. It has an attribute for every role."""
        fields: list[Any] = [
            (role, _TYPES[role]) if role in REQUIRED else (role, _TYPES[role], None) for role in by_role
        ]
        renamed = dict(by_role)
        for path, name in names.items():
            if name not in by_role.values():
                attribute = f"other{len(fields)}"
                renamed[attribute] = name
                fields.append((attribute, *self._type_and_default(path)))
        absent = dict.fromkeys(_TYPES.keys() - by_role.keys())
        return msgspec.defstruct(
            "Line", fields, namespace=absent, rename=renamed, kw_only=True, forbid_unknown_fields=True
        )

    def _type_and_default(self, path: str) -> tuple[Any, ...]:
        """Describe a field without a role: a constant is required, an ignored one is free, and any other is null."""
        if self._constants and path in self._constants:
            return (Literal[self._constants[path]],)
        if path in self.mapping.ignored or (path in self._annotations and role_of(path) != "time"):
            return Any, None
        return None, None

    def _decode(self, number: int, line: bytes) -> tuple[Op, bool, bool, Any]:
        """Return the event, whether it has an index and a ``time_ns``, and its time in any other field."""
        record = jsonl.object_on(line, number, self.source)
        if b"NaN" in line:
            record = self._without_nans(record, number)
        cells = cells_of(record, self.mapping, self.source)
        is_answer = cells.get("type") == "ok" and word(cells.get("f")) in READS and cells.get("value") is None
        is_data = not is_outcome_word(cells.get("result")) and cells.get("result") != {}
        if is_answer and is_data and "result" not in self.mapping.paths:
            cells["value"] = cells.pop("result", None)
        paths = tuple(path for path, cell in cells.items() if cell is not None)
        if paths not in self._layouts:
            if len(self._layouts) == FIELDS_MAX:
                self._layouts.clear()
            self._layouts[paths] = layout_of(paths, self.mapping)
        layout = self._layouts[paths]
        op = plain_event(layout, cells, self.count)
        if op is None:
            raise self._ambiguity(number, "is no event with only splitbrain's own fields")
        if type(op.process) is int or may_be_client(op):
            self._check_other_fields(layout, cells, number)
            self._learn(record)
        row = layout.row(cells, number)
        time, has_index = row.get("time"), row.get("index") is not None
        if type(time) is int and layout.path("time") == "time_ns":
            return replace(op, time_ns=time), has_index, True, None
        return op, has_index, False, time

    def _without_nans(self, record: dict[str, Any], number: int) -> dict[str, Any]:
        """Make each NaN null. Reject one in place of a value, whose meaning depends on the other lines."""
        plain: dict[str, Any] = replaced(record, None)
        changed = (field_of(name) for name in record if record[name] != plain[name])
        if ABSENT_NANS not in self.mapping.ignored and not DATA_ROLES.isdisjoint(
            map(self.mapping.role_of, changed)
        ):
            raise self._ambiguity(number, "has a NaN, which may be a value", assume_option(ABSENT_NANS))
        return plain

    def _check_other_fields(self, layout: Layout, cells: Cells, number: int) -> None:
        """Reject an unknown field as `checkers.interpret.unknown_fields` would, and remember those that are ignored."""
        if len(self._annotations) < FIELDS_MAX:
            self._annotations |= dict.fromkeys((*layout.annotations, *layout.unknown))
        unknown = {path: cells[path] for path in layout.unknown}
        if self._constants is None:
            self._constants = unknown
        for path in {*unknown, *self._constants}:
            if is_parameter(path) or not same(unknown.get(path), self._constants.get(path)):
                raise self._ambiguity(
                    number,
                    f"has the field {path}, which could change the verdict",
                    field_options([f"ignore={path}"]),
                )

    def _ambiguity(self, number: int, observation: str, option: str = "") -> AmbiguousHistoryError:
        remedy = f"{_OFFLINE}, or give {option}" if option else _OFFLINE
        return AmbiguousHistoryError(f"{self.source}: line {number} {observation}: {remedy}")

    def _check_order(self, op: Op, number: int, time: Any, *, has_index: bool) -> None:
        """Reject a line whose index or time goes back, and note ties. `time` is not that of ``time_ns``."""
        is_numbered = False
        if has_index:
            if self._last_index is not None and op.index < self._last_index:
                raise self._ambiguity(
                    number,
                    f"has index {op.index}, but an earlier line has index {self._last_index}",
                    "--order lines",
                )
            is_numbered = self._last_index is None or op.index > self._last_index
            self._last_index = op.index
        if time is None:
            return
        if self._last_time is not None and _is_before(time, self._last_time):
            raise self._ambiguity(number, "has an earlier time than the line above it", "--order lines")
        # An invocation at the time of another process's completion is a tie: the two may be concurrent.
        if time != self._last_time or is_numbered:
            self._completers.clear()
        if op.type == "invoke":
            self._has_ties |= bool(self._completers - {op.process})
        else:
            self._completers.add(op.process)
        self._last_time = time

    def assumptions(self) -> list[Assumption]:
        """Return the assumptions about the lines so far."""
        assumptions = list(map(on_annotation, self._annotations))
        if self._has_ties:
            subject = "the order of events with equal times"
            assumptions.append(Assumption(subject, remedy="--order lines", chosen="was taken from the lines"))
        return assumptions

    def check_violation(self) -> None:
        """Refuse a violation that equal times could explain.

        Raises:
            AmbiguousHistoryError: there are such times.
        """
        if self._has_ties:
            raise AmbiguousHistoryError(
                f"{self.source}: the history is invalid in the order of its lines, but events with equal times may be "
                f"concurrent: {_OFFLINE}, or give --order lines"
            )


def _names_by_role(layout: Layout, names: dict[str, str]) -> dict[str, str] | None:
    """Return the name of the field of each role; None unless each is a top-level field that is taken as it is."""
    if layout.questions.are_open:
        return None
    by_role: dict[str, str] = {}
    for role in _TYPES:
        for source in layout.sources(role):
            name = names.get(source.path)
            if name is None or role in by_role or name in by_role.values():
                return None
            if source.words or source.path in (*REQUESTS, *RESPONSES):
                return None
            by_role[role] = name
    return by_role


def _is_before(time: Any, other: Any) -> bool:
    """Whether `time` is earlier than `other`. An unreadable time counts as earlier."""
    if type(time) is type(other) and isinstance(time, int | float):
        return bool(time < other)
    try:
        first, second = moments([time, other], 0)
    except NoTimeError:
        return True
    return first is not None and second is not None and first < second
