"""JSON lines, the format that splitbrain writes, and JSON as others write it: arrays, and objects over several lines.

Rules of this module
    1. One `Op` a line, after a header line that may name the model; docs/history-format.md has it in full.
    2. The last line may be cut off where its writer was killed: what stands before it is read, and a note says so. Any
       other fault is a `HistoryError` with the line.
    3. Lines that `checkers.interpret.scanning` has left are read one by one. Only splitbrain's own layout is decoded at
       once, for installations without compiled kernels and for truncated files. The result is the same.
"""

from __future__ import annotations

import codecs
import io
import itertools
import json
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import msgspec

from splitbrain.checkers.formats import nesting
from splitbrain.checkers.formats.positions import Where, json_offsets, line_of_record
from splitbrain.checkers.formats.unpack import not_utf8, text_of
from splitbrain.checkers.history import (
    CheckerCall,
    HistoryError,
    NoHistoryError,
    Op,
    OpType,
    Unused,
)
from splitbrain.checkers.history.values import freeze, number, show
from splitbrain.checkers.interpret.fields import NO_MAPPING, FieldMapping, has_only
from splitbrain.checkers.interpret.maps import read_maps
from splitbrain.checkers.interpret.reading import Metadata, Reading
from splitbrain.checkers.interpret.records import (
    FIELDS,
    operation,
    plain,
    word_of,
)
from splitbrain.checkers.verdict.words import counted

#: What msgspec says of what it cannot read; the last of values in values in values.
_UNREADABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)


class Header(msgspec.Struct, frozen=True, omit_defaults=True):
    """First line of a ``jsonl`` history, where there is one.

    Attributes:
        splitbrain: the word ``history``.
        version: of the format; 1.
        model: name of the model to check with, or None.
        initial: the object's value before the history.
        checkers: names and options of the checkers to use beside, or instead of, the model.
        others: the names of the header's other fields.
    """

    splitbrain: str
    version: int = 1
    model: str | None = None
    initial: Any = None
    checkers: tuple[CheckerCall, ...] = ()
    others: tuple[str, ...] = ()


class _Line(msgspec.Struct, frozen=True, gc=False):
    """A line whose writer left out what order already says."""

    process: int | str
    type: OpType
    f: str
    index: int | None = None
    time_ns: int | None = None
    key: Any = None
    value: Any = None
    error: str | None = None
    node: str | None = None
    revision: int | None = None
    final: bool = False


_op_decoder = msgspec.json.Decoder(Op, float_hook=number)
_line_decoder = msgspec.json.Decoder(_Line, float_hook=number)
_any_decoder = msgspec.json.Decoder(float_hook=number)
#: Skips all values, and fails at a name that is not one of `Op`.
_known_names_decoder = msgspec.json.Decoder(
    msgspec.defstruct(
        "KnownNames",
        [(name, msgspec.Raw, msgspec.Raw()) for name in sorted(FIELDS)],
        forbid_unknown_fields=True,
        gc=False,
    )
)


def read_jsonl(data: bytes, source: str, mapping: FieldMapping = NO_MAPPING) -> Reading:
    """The history in JSON lines.

    Raises:
        HistoryError: it is none; with the line.
    """
    header, body, first_line = split_header(data, source)
    notes: tuple[str, ...] = ()
    if body and not body.endswith(b"\n"):
        body, notes = _drop_cut_line(body, first_line, source)
    reading = with_header(_read_lines(body, first_line, source, mapping), header)
    return replace(reading, notes=(*reading.notes, *notes), truncated=bool(notes))


def _read_lines(body: bytes, first_line: int, source: str, mapping: FieldMapping = NO_MAPPING) -> Reading:
    """By the fastest reader that gets them right: see rule 3."""
    nesting.check_json_lines(body, source, first_line)
    lines = None if mapping.needs_records else _own_lines(body)
    if lines is None:
        return _read_one_by_one(body, first_line, source, mapping)
    where = _line_numbers(body, first_line, len(lines))
    return Reading(lines, "jsonl", where=where, timed=any(op.time_ns for op in lines), numbered=True)


def _own_lines(body: bytes) -> list[Op] | None:
    """Decode all lines at once; None unless they are as splitbrain writes them."""
    try:
        _known_names_decoder.decode_lines(body)
        lines: list[Op] = _op_decoder.decode_lines(body)
    except _UNREADABLE:
        return None
    return lines if len(lines) == _filled(body) and not _as_elsewhere(lines) else None


def line_in_jsonl(data: bytes, place: int) -> str:
    """Name the line of a record in JSON lines."""
    _, body, first_line = split_header(data, "")
    return _filled_line(body, first_line, place)


def line_in_json(data: bytes, place: int) -> str:
    """Name the line of a value in JSON."""
    text = text_of(data, "")
    return line_of_record(text, json_offsets(text, ("", "[")), place)


def _line_numbers(body: bytes, first_line: int, count: int) -> Where:
    """Name the lines of `count` operations; the text is kept for that only if it has blank lines."""
    if body.count(b"\n") + (not body.endswith(b"\n")) == count:
        return lambda place: f"line {first_line + place}"
    return partial(_filled_line, body, first_line)


def _filled_line(body: bytes, first_line: int, place: int) -> str:
    filled = (number for number, raw in enumerate(io.BytesIO(body), first_line) if raw.strip())
    return f"line {next(itertools.islice(filled, place, None))}"


def _filled(body: bytes) -> int:
    """How many lines hold something. msgspec does not mind two objects on one, or one on two."""
    count = body.count(b"\n") + (not body.endswith(b"\n") and body != b"")
    return (
        count
        if b"\n\n" not in body and b"\n\r" not in body
        else sum(map(bool, map(bytes.strip, body.split(b"\n"))))
    )


def _as_elsewhere(lines: Sequence[Op | _Line]) -> bool:
    """Whether a process is a number in quotes, which is no name, or a word is padded or a keyword of EDN."""
    words = {word for line in lines for word in (line.process, line.f, line.error, line.node)}
    return any(
        type(process) is str and process.isdecimal() for process in {line.process for line in lines}
    ) or any(word != word_of(word) for word in words if isinstance(word, str))


def _op_of(line: _Line, place: int) -> Op:
    index = place if line.index is None else line.index
    told = (line.key, line.value, line.error, line.node, line.revision, line.final)
    return Op(index, line.time_ns or 0, line.process, line.type, line.f, *told)


def _read_one_by_one(
    body: bytes, first_line: int, source: str, mapping: FieldMapping = NO_MAPPING
) -> Reading:
    """As maps of any names, for what is written in another way or has a fault: then to say where."""
    numbers: list[int] = []
    records: list[dict[Any, Any]] = []
    for line, raw in enumerate(body.split(b"\n"), first_line):
        if raw.strip():
            records.append(_object(raw, line, source))
            numbers.append(line)
    rows = [raw for raw in body.split(b"\n") if raw.strip()]

    def fault(place: int, error: HistoryError) -> HistoryError:
        if mapping.needs_records:
            return error
        try:
            _line_decoder.decode(rows[place])
        except _UNREADABLE as found:
            return _bad_line(source, numbers[place], rows[place], found)
        return error

    return read_maps(
        records,
        "jsonl",
        source,
        lambda place: f"line {numbers[place]}",
        mapping=mapping,
        fault=fault,
        where_inside=lambda place: f"line {numbers[0]}, operation {place}",
    )


def _object(raw: bytes, line: int, source: str) -> dict[Any, Any]:
    """The JSON object on a line, also with what Python's `json` writes and JSON does not know (``NaN``)."""
    try:
        found = _any_decoder.decode(raw)
    except _UNREADABLE as error:
        try:
            found = json.loads(raw.strip().removesuffix(b","), **_TOLERANT)
        except (ValueError, RecursionError):
            raise _bad_line(source, line, raw, error) from None
    if isinstance(found, dict):
        return found
    try:
        _line_decoder.decode(raw)
    except _UNREADABLE as error:
        raise _bad_line(source, line, raw, error) from None
    raise AssertionError("each line must be an object")


def read_json(data: bytes, source: str, mapping: FieldMapping = NO_MAPPING) -> Reading:
    """The history in an array of objects, or in objects one after another that take several lines each.

    Raises:
        HistoryError: it is none; with the place.
    """
    nesting.check_json(data, source)
    try:
        found = _any_decoder.decode(data)
    except _UNREADABLE:
        found = None
    records = found if isinstance(found, list) else list(_values(text_of(data, source), source))
    header, skipped = Header("history"), 0
    if records and isinstance(records[0], dict) and "splitbrain" in records[0]:
        header, records, skipped = header_of(records[0], source), records[1:], 1

    def where(place: int) -> str:
        return line_in_json(data, place + skipped)

    def where_inside(place: int) -> str:
        text = text_of(data, source)
        start = next(itertools.islice(json_offsets(text, ("", "[")), skipped, None))
        return line_of_record(text, (start + at for at in json_offsets(text[start:], ("{[",))), place)

    for place, record in enumerate(records):
        if not isinstance(record, dict):
            raise HistoryError(
                f"{source}: {where(place)}: element {place} is {show(freeze(record), 40)}, but each "
                "event of a JSON history must be an object"
            )
    return with_header(
        read_maps(records, "json", source, where, mapping=mapping, where_inside=where_inside), header
    )


def with_header(reading: Reading, header: Header) -> Reading:
    """Override the format's defaults with the values in the header."""
    implied = reading.told
    told = Metadata(
        model=header.model or (None if header.checkers else implied.model),
        initial=implied.initial if header.initial is None else header.initial,
        checkers=header.checkers or (() if header.model else implied.checkers),
    )
    unused = (Unused(f'the field "{name}" of the header') for name in header.others)
    return replace(reading, told=told, unused=(*reading.unused, *unused))


def _values(text: str, source: str) -> Iterator[Any]:
    """The values that stand one after another; those in arrays one by one."""
    decoder = json.JSONDecoder(**_TOLERANT)
    at = _blank(text, 0)
    while at < len(text):
        try:
            value, end = decoder.raw_decode(text, at)
        except ValueError as error:
            line = text.count("\n", 0, getattr(error, "pos", at)) + 1
            reason = getattr(error, "msg", error)
            raise HistoryError(
                f"{source}: line {line} is not JSON ({reason}): fix the syntax of that line"
            ) from None
        yield from value if isinstance(value, list) else [value]
        at = _blank(text, end)


def _blank(text: str, at: int) -> int:
    """Where the next value starts; programs put commas between them, or not."""
    while at < len(text) and text[at] in " \t\r\n,":
        at += 1
    return at


def _no_number(word: str) -> None:
    """``NaN``, which stands where a table has no value; of an infinite one nobody can say what is meant."""
    if word != "NaN":
        raise ValueError(f"{word} is not a value")


_TOLERANT: dict[str, Any] = {"parse_constant": _no_number, "parse_float": number, "parse_int": number}


def split_header(data: bytes, source: str) -> tuple[Header, bytes, int]:
    """The header, the lines after it, and the number of the first of them."""
    data = data.removeprefix(codecs.BOM_UTF8)
    none = Header("history")
    end = data.find(b"\n")
    first = data if end < 0 else data[:end]
    if b'"splitbrain"' not in first:
        return none, data, 1
    nesting.check_json_lines(first, source)
    try:
        found = _any_decoder.decode(first)
    except _UNREADABLE as error:
        if b'"process"' in first:  # an operation that happens to hold the word
            return none, data, 1
        raise _no_header(source, error) from None
    if not isinstance(found, dict) or "splitbrain" not in found:
        return none, data, 1
    return header_of(found, source), b"" if end < 0 else data[end + 1 :], 2


def header_of(found: dict[str, Any], source: str) -> Header:
    """The header that an object is; its numbers may be written as text.

    Raises:
        HistoryError: it is none.
    """
    try:
        others = [name for name in found if name not in Header.__struct_fields__[:-1]]
        header = msgspec.convert(found | {"others": others}, Header, strict=False)
    except msgspec.ValidationError as error:
        raise _no_header(source, error) from None
    if header.splitbrain != "history" or header.version != 1:
        raise NoHistoryError(
            f"{source}: the header on line 1 declares the format {header.splitbrain!r} version "
            f"{header.version}, but this splitbrain reads only 'history' version 1"
        )
    return header


def _no_header(source: str, error: Exception) -> HistoryError:
    return HistoryError(f"{source}: line 1 is not a valid header: {error}: see docs/history-format.md")


def is_cut(line: bytes) -> bool:
    """Whether a file's last line ends in the middle: without its newline, and as no whole JSON value."""
    try:
        msgspec.json.decode(line)
    except _UNREADABLE:
        return not line.endswith(b"\n")
    return False


def _drop_cut_line(body: bytes, first_line: int, source: str) -> tuple[bytes, tuple[str, ...]]:
    """Without the last line, and a note, where that line is no whole JSON value."""
    start = body.rfind(b"\n") + 1
    if is_cut(body[start:]):
        number = first_line + body.count(b"\n")
        nesting.check_json_lines(body[start:], source, number)
        note = (
            f"{source}: line {number} is truncated, so only the "
            f"{counted(number - first_line, 'complete line')} before it could be checked"
        )
        return body[:start], (note,)
    return body, ()


def decode_line(
    raw: bytes, number: int, source: str, place: int, mapping: FieldMapping = NO_MAPPING
) -> tuple[Op, bool]:
    """The operation on one line, and whether the line has a time.

    Args:
        raw: the line.
        number: of the line, for messages.
        source: name of the file, for messages.
        place: index of the operation where the line has none.
        mapping: the user's names of fields.

    Raises:
        HistoryError: where it is none.
    """
    nesting.check_json_lines(raw, source, number)
    if not mapping.needs_records and _has_known_names(raw):
        try:
            op, has_time = _op_decoder.decode(raw), True
        except _UNREADABLE:
            try:
                line = _line_decoder.decode(raw)
            except _UNREADABLE as error:
                raise _bad_line(source, number, raw, error) from None
            op, has_time = _op_of(line, place), line.time_ns is not None
        if type(op.process) is int and not op.f.startswith(":"):
            return op, has_time
    fields = plain(mapping.renamed(_object(raw, number, source)))
    has_time = fields.get("time_ns") is not None
    return operation(fields | {"time": None}, place, f"{source}: line {number}"), has_time


def decode_usual_line(
    raw: bytes, place: int, annotations: Collection[str] = ()
) -> tuple[Op, bool, bool] | None:
    """Return the event on a line and whether it has an index and a time; None unless every reader agrees on it.

    The line may have extra fields whose paths are among the `annotations`.
    """
    nesting.check_json_lines(raw, "")
    try:
        line, record = _line_decoder.decode(raw), _any_decoder.decode(raw)
    except _UNREADABLE:
        return None
    if not has_only(record, FIELDS - {"time"}, annotations) or _as_elsewhere([line]):
        return None
    return _op_of(line, place), line.index is not None, line.time_ns is not None


def extra_fields(raw: bytes, mapping: FieldMapping) -> dict[str, Any]:
    """The fields of a line that `decode_line` has read, other than those of `Op`."""
    if not mapping.needs_records and b'"time"' not in raw and _has_known_names(raw):
        return {}
    fields = plain(mapping.renamed(_object(raw, 0, "")))
    return {name: value for name, value in fields.items() if name == "time" or name not in FIELDS}


def _has_known_names(raw: bytes) -> bool:
    try:
        _known_names_decoder.decode(raw)
    except _UNREADABLE:
        return False
    return True


def _bad_line(source: str, number: int, raw: bytes, error: Exception) -> HistoryError:
    found = re.search(r"\(byte (\d+)\)", str(error))
    column = f", column {int(found.group(1)) + 1}" if found else ""
    reason = re.sub(r"\s*\(byte \d+\)", "", str(error)).replace(" - at `$.", " at `")
    text = raw[:60].decode("utf-8", "replace").rstrip()
    if isinstance(error, UnicodeDecodeError) or "utf-8" in reason.lower():
        return not_utf8(raw, number, source)
    kind = NoHistoryError if number == 1 else HistoryError
    return kind(
        f"{source}: line {number}{column} is not a history event ({reason}): {text!r}; correct or remove it"
    )
