"""Parsers for JSON lines, which splitbrain writes, and for other JSON: arrays, and objects that span lines.

Rules of this module
    1. Each line is one `Op`. An optional header line may name the model (docs/history-format.md).
    2. The last line may be truncated if its writer was killed. The lines before it are then read, with a note. Any
       other malformed line raises a `HistoryError` that names it.
    3. A line that begins with ``#`` or ``//`` is a comment, unless a record follows that sign.
"""

from __future__ import annotations

import codecs
import io
import itertools
import json
import re
from collections.abc import Iterator
from typing import Any

import msgspec

from splitbrain._lazily import lazy_pattern
from splitbrain.checkers.formats import nesting
from splitbrain.checkers.formats.parsed import NAN, NO_HEADER, Header, Parsed
from splitbrain.checkers.formats.positions import json_offsets, line_of_record
from splitbrain.checkers.formats.unpack import not_utf8, text_of
from splitbrain.checkers.history import HistoryError, NoHistoryError, OpType
from splitbrain.checkers.history.values import freeze, number, show
from splitbrain.checkers.verdict.words import counted

#: The errors of msgspec for invalid input; RecursionError is for deeply nested values.
UNREADABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_COMMENT = lazy_pattern(r"\s*(?:#|//)(?![#/\s]*\{)")


def is_comment(line: bytes) -> bool:
    """Whether a line is a comment (rule 3)."""
    return not line.startswith(b"{") and _COMMENT.match(line[:200].decode(errors="replace")) is not None


def _is_record(line: bytes) -> bool:
    return bool(line.strip()) and not is_comment(line)


class Line(msgspec.Struct, frozen=True, gc=False):
    """A decoded line: an `Op` whose index and time are optional."""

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


line_decoder = msgspec.json.Decoder(Line, float_hook=number)
any_decoder = msgspec.json.Decoder(float_hook=number)


def line_in_jsonl(data: bytes, place: int) -> str:
    """Return the position, such as ``line 7``, of the record number `place` (from 0) in JSON lines."""
    _, body, first_line = split_header(data, "")
    return _nonblank_line(body, first_line, place)


def line_in_json(data: bytes, place: int) -> str:
    """Return the position, such as ``line 7``, of the value number `place` (from 0) in JSON."""
    text = text_of(data, "")
    return line_of_record(text, json_offsets(text, ("", "[")), place)


def _nonblank_line(body: bytes, first_line: int, place: int) -> str:
    filled = (number for number, raw in enumerate(io.BytesIO(body), first_line) if _is_record(raw))
    return f"line {next(itertools.islice(filled, place, None))}"


def parse_lines(data: bytes, source: str) -> Parsed:
    """Parse one object on each line.

    Raises:
        HistoryError: a line is no object.
    """
    header, body, first_line = split_header(data, source)
    body, truncation = drop_cut_line(body, first_line, source)
    nesting.check_json_lines(body, source, first_line)
    lines = {line: raw for line, raw in enumerate(body.split(b"\n"), first_line) if raw.strip()}
    rows = {line: raw for line, raw in lines.items() if not is_comment(raw)}
    numbers = list(rows)
    if numbers and numbers[0] > 1 and header is NO_HEADER and b'"splitbrain"' in rows[numbers[0]]:
        if "splitbrain" in object_on(rows[numbers[0]], numbers[0], source):
            raise HistoryError(f"{source}: line {numbers[0]} is a header: move it to the first line")

    return Parsed(
        [object_on(raw, line, source) for line, raw in rows.items()],
        "jsonl",
        lambda place: f"line {numbers[place]}",
        lambda place: f"line {numbers[0]}, operation {place}",
        header,
        truncation,
        comment_count=len(lines) - len(rows),
        may_have_nans=b"NaN" in body,
    )


def object_on(raw: bytes, line: int, source: str) -> dict[Any, Any]:
    """Decode the JSON object on a line. A trailing comma and the ``NaN`` of Python's `json` are accepted."""
    try:
        value = any_decoder.decode(raw)
    except UNREADABLE as error:
        try:
            value = json.loads(raw.strip().removesuffix(b","), **tolerant_options(NAN))
        except (ValueError, RecursionError):
            raise bad_line(source, line, raw, error) from None
    if isinstance(value, dict):
        return value
    # It is JSON but no object. Decode it as an event, only to get the decoder's message.
    try:
        line_decoder.decode(raw)
    except UNREADABLE as error:
        raise bad_line(source, line, raw, error) from None
    raise AssertionError("each line must be an object")


def parse_json(data: bytes, source: str) -> Parsed:
    """Parse an array of objects, or a sequence of objects that span lines.

    Raises:
        HistoryError: the JSON is invalid, or an element is no object.
    """
    nesting.check_json(data, source)
    try:
        document = any_decoder.decode(data)
    except UNREADABLE:
        document = None
    records = (
        document if isinstance(document, list) else list(top_level_values(text_of(data, source), source, NAN))
    )
    header, header_count = NO_HEADER, 0
    if records and isinstance(records[0], dict) and "splitbrain" in records[0]:
        header, records, header_count = header_of(records[0], source), records[1:], 1

    def where(place: int) -> str:
        return line_in_json(data, place + header_count)

    def where_inside(place: int) -> str:
        text = text_of(data, source)
        start = next(itertools.islice(json_offsets(text, ("", "[")), header_count, None))
        # The file is one map around the events: find the members of the array in that map.
        return line_of_record(text, (start + at for at in json_offsets(text[start:], ("{[",))), place)

    for place, record in enumerate(records):
        if not isinstance(record, dict):
            raise HistoryError(
                f"{source}: {where(place)}: element {place} is {show(freeze(record), 40)}, but each "
                "event of a JSON history must be an object"
            )
    return Parsed(
        records, "json", where, where_inside, header, may_have_nans=document is None and b"NaN" in data
    )


def top_level_values(text: str, source: str, nan: str | None = None) -> Iterator[Any]:
    """Yield the top-level values; of an array, yield its elements instead. `nan` stands for ``NaN``."""
    decoder = json.JSONDecoder(**tolerant_options(nan))
    at = _skip_separators(text, 0)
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
        at = _skip_separators(text, end)


def _skip_separators(text: str, at: int) -> int:
    """Return the offset of the next value, after any whitespace and commas."""
    while at < len(text) and text[at] in " \t\r\n,":
        at += 1
    return at


def tolerant_options(nan: str | None) -> dict[str, Any]:
    """Return the options with which `json` keeps all digits, reads ``NaN`` as `nan`, and rejects infinities."""

    def parse_constant(word: str) -> str | None:
        if word != "NaN":
            raise ValueError(f"{word} is not a value")
        return nan

    return {"parse_constant": parse_constant, "parse_float": number, "parse_int": number}


def split_header(data: bytes, source: str) -> tuple[Header, bytes, int]:
    """Return the header, the text after it, and the line number at which that text begins."""
    data = data.removeprefix(codecs.BOM_UTF8)
    no_header = NO_HEADER
    end = data.find(b"\n")
    first = data if end < 0 else data[:end]
    if b'"splitbrain"' not in first:
        return no_header, data, 1
    nesting.check_json_lines(first, source)
    try:
        fields = any_decoder.decode(first)
    except UNREADABLE as error:
        if b'"process"' in first:  # an operation that happens to hold the word
            return no_header, data, 1
        raise _invalid_header(source, error) from None
    if not isinstance(fields, dict) or "splitbrain" not in fields:
        return no_header, data, 1
    return header_of(fields, source), b"" if end < 0 else data[end + 1 :], 2


def header_of(found: dict[str, Any], source: str) -> Header:
    """Convert an object to a header. Its numbers may be written as strings.

    Raises:
        HistoryError: it is no valid header of this version.
    """
    try:
        # `Header.others` is not read from the file: it lists the unknown names.
        other_names = [name for name in found if name == "others" or name not in Header.__struct_fields__]
        header = msgspec.convert(found | {"others": other_names}, Header, strict=False)
    except msgspec.ValidationError as error:
        raise _invalid_header(source, error) from None
    if header.splitbrain != "history" or header.version != 1:
        raise NoHistoryError(
            f"{source}: the header on line 1 declares the format {header.splitbrain!r} version "
            f"{header.version}, but this splitbrain reads only 'history' version 1"
        )
    return header


def _invalid_header(source: str, error: Exception) -> HistoryError:
    return HistoryError(f"{source}: line 1 is not a valid header: {error}: see docs/history-format.md")


def is_cut(line: bytes) -> bool:
    """Whether a file's last line is truncated: it has no newline, and is not complete JSON."""
    try:
        msgspec.json.decode(line)
    except UNREADABLE:
        return not line.endswith(b"\n") and not is_comment(line)
    return False


def drop_cut_line(body: bytes, first_line: int, source: str) -> tuple[bytes, str]:
    """Remove the last line if it is truncated. Return the remaining text, and a note or ""."""
    start = body.rfind(b"\n") + 1
    if start < len(body) and is_cut(body[start:]):
        return body[:start], truncation_note(body[start:], first_line, body.count(b"\n"), source)
    return body, ""


def truncation_note(cut_line: bytes, first_line: int, count: int, source: str) -> str:
    """Return the note on a line that is cut, and that follows `count` others from the line `first_line` on."""
    nesting.check_json_lines(cut_line, source, first_line + count)
    return (
        f"{source}: line {first_line + count} is truncated, so only the {counted(count, 'complete line')} before it "
        "could be checked"
    )


def bad_line(source: str, number: int, raw: bytes, error: Exception) -> HistoryError:
    """Return the error for a line that a decoder has rejected."""
    offset = re.search(r"\(byte (\d+)\)", str(error))
    column = f", column {int(offset.group(1)) + 1}" if offset else ""
    reason = re.sub(r"\s*\(byte \d+\)", "", str(error)).replace(" - at `$.", " at `")
    text = raw[:60].decode("utf-8", "replace").rstrip()
    if isinstance(error, UnicodeDecodeError) or "utf-8" in reason.lower():
        return not_utf8(raw, number, source)
    # If even the first line is no event, the file is probably not a history at all.
    kind = NoHistoryError if number == 1 else HistoryError
    missing = re.fullmatch(r"Object missing required field (`\w+`)", reason)
    if missing and number == 1:
        return kind(
            f"{source}: the layout is not a known one, since line 1 has no field {missing[1]}: {text!r}"
        )
    if number == 1 and raw.rstrip().endswith(b"["):
        return kind(
            f"{source}: the layout is not a known one, since line 1 opens a list: {text!r}; "
            "--convert FILE.py:FUNCTION reads it with --format json; see docs/convert.md"
        )
    return kind(
        f"{source}: line {number}{column} is not a history event ({reason}): {text!r}; correct or remove it"
    )
