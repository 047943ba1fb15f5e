"""Parsers for the histories of Jepsen, Knossos and Maelstrom: their EDN files and Jepsen's logs.

Rules of this module
    1. ``edn`` is a vector or list of maps with ``:process :type :f :value`` (and ``:key``, ``:index``, ``:time``,
       ``:error``), or one map per line.
    2. ``jepsen-log`` is ``history.txt``, ``jepsen.log`` or console output. An event is a line with
       ``PROCESS<tab>:type<tab>:f<tab>value``, optionally followed by a tab and an error, and optionally preceded by
       the prefix of the logger `jepsen.util`. Other lines are skipped.
    3. A file that ends inside an event is truncated, and the events before that one are read. The last line of a
       log counts without a newline too, unless its value is missing or incomplete.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache, partial
from sys import intern
from typing import Any, NamedTuple

from splitbrain._lazily import lazy_pattern
from splitbrain.checkers.formats import nesting
from splitbrain.checkers.formats.edn import (
    EdnDepthError,
    EdnEndsError,
    EdnError,
    form_offsets,
    read_first,
    read_forms,
    read_members,
)
from splitbrain.checkers.formats.parsed import Parsed
from splitbrain.checkers.formats.positions import Where, line_of_record
from splitbrain.checkers.formats.unpack import text_of
from splitbrain.checkers.history import TYPES, HistoryError
from splitbrain.checkers.verdict.words import counted

#: The groups: the logger's prefix, the process, the type, f, and the rest of the line (the value and the error).
_LOG_LINE = lazy_pattern(
    r"(?:^|(\bjepsen\.util(?: -|:)?[ \t]+))(\d+|:[\w-]+)[ \t]+(:\w+)[ \t]+(:\S+)(?:[ \t]+([^\n]*))?",
    re.MULTILINE,
)
_FILLED_LINE = lazy_pattern(r"\S[^\n]*\n?")
_LIKE_AN_OPERATION = lazy_pattern(r"\t:(?:invoke|ok)\t:")
#: Knossos once wrote an operation as ``[process :type :f value]``.
_VECTOR_EVENT = lazy_pattern(r"\s*+[\[(]?\s*+\[\s*+(?:\d+|:[\w-]+)[\s,]++:(?:invoke|ok|fail|info)[\s,]++:")
#: The fields of an event, in the order in which a log line or a vector has them.
COLUMNS = ("process", "type", "f", "value", "error")


def is_old_edn(text: str) -> bool:
    """Whether events are vectors, as in old versions of Knossos."""
    return _VECTOR_EVENT.match(text) is not None


def is_log(text: str) -> bool:
    """Whether any line is an event of a Jepsen log."""
    return next(_log_lines(text), None) is not None


def parse_edn(data: bytes, source: str) -> Parsed:
    """Parse the events in an EDN file.

    Raises:
        HistoryError: the EDN is invalid, or an event is no map.
    """
    text = text_of(data, source)
    records: list[dict[Any, Any]] = []
    truncation = ""
    try:
        is_old = is_old_edn(text)
        for form in read_forms(text) if is_old else read_members(text):
            if isinstance(form, list) and is_old:
                # The form is a vector of events, or a single event.
                rows = form if all(isinstance(row, list) for row in form) else [form]
                records.extend(dict(zip(COLUMNS, row, strict=False)) for row in rows)
                continue
            if not isinstance(form, dict):
                raise HistoryError(
                    f"{source}: {_where(text, len(records))} is {str(form)[:40]!r}, but each event of "
                    "an EDN history must be a map"
                )
            records.append(form)
    except EdnError as error:
        if not isinstance(error, EdnEndsError) or not records:
            raise HistoryError(f"{source}: {error}: fix the EDN syntax at that position") from None
        truncation = _truncation_note(source, len(records))
    return Parsed(records, "edn", partial(_where, text), partial(_where_inside, text), truncation=truncation)


def line_in_edn(data: bytes, place: int) -> str:
    """Return the position, such as ``line 7``, of the record number `place` (from 0) in EDN."""
    return _where(text_of(data, ""), place)


def _where(text: str, place: int) -> str:
    return line_of_record(text, _record_offsets(text), place)


def _where_inside(text: str, place: int) -> str:
    """Return the position of an operation in a file that is one map around a vector of operations."""
    fields = form_offsets(text, next(_record_offsets(text)) + 1)
    offsets = (at for field in fields if text[field] in "[(" for at in form_offsets(text, field + 1))
    return line_of_record(text, offsets, place)


def _record_offsets(text: str) -> Iterator[int]:
    is_old = is_old_edn(text)
    for at in form_offsets(text):
        # Descend into a list of events. In the old format, a vector whose members are not all vectors is one event.
        if text[at] in "[(" and (not is_old or all(text[row] in "[(" for row in form_offsets(text, at + 1))):
            yield from form_offsets(text, at + 1)
        else:
            yield at


class Log(NamedTuple):
    """The events of a log.

    Attributes:
        rows: the `COLUMNS` of each event.
        skipped: the number of other lines.
        suspect: the line number of the first skipped line that looks like an event, or None.
        open_cell: as in `Parsed`.
    """

    rows: list[tuple[str, str, str, Any, str | None]]
    where: Where
    truncation: str
    skipped: int
    suspect: int | None
    open_cell: tuple[str, str] | None


def parse_log(data: bytes, source: str) -> Log:
    """Parse the lines of a log that are events.

    Raises:
        HistoryError: there are none, or one has an unknown type.
    """
    text = text_of(data, source)
    complete_text = text if text.endswith("\n") else _without_cut_line(text)
    where, parse_rest = partial(_where_in_log, text), cache(_value_and_error)
    rows = []
    for place, (process, kind, f, rest, offset) in enumerate(_log_lines(complete_text)):
        if kind[1:] not in TYPES:
            raise HistoryError(
                f"{source}: {where(place)} has the type {kind!r}: use one of {', '.join(TYPES)}"
            )
        try:
            rows.append((process, intern(kind[1:]), intern(f[1:]), *parse_rest(rest)))
        except EdnDepthError:
            raise nesting.too_deep(source, text.count("\n", 0, offset) + 1) from None
    if not rows:
        raise HistoryError(
            f"{source}: no line has the form of a Jepsen log operation (PROCESS :type :f value); give "
            "a Jepsen log, or choose another --format"
        )
    skipped = sum(1 for _ in _FILLED_LINE.finditer(complete_text)) - len(rows)
    truncation = "" if complete_text is text else _truncation_note(source, len(rows))
    suspect = _suspect_line(complete_text) if skipped else None
    # A number or a keyword can be cut without a syntax error.
    is_open = not truncation and rows[-1][4] is None and rest[-1:].isalnum() and text.endswith(rest)
    return Log(rows, where, truncation, skipped, suspect, ("value", rest) if is_open else None)


def log_row(line: str) -> tuple[str, str, str, Any, str | None] | None:
    """Return the `COLUMNS` of one line of a log; None if it has no event.

    Raises:
        ValueError: it looks like one, but is none.
    """
    if next(_log_lines(line), None) is not None:
        return parse_log(line.encode(), "").rows[0]
    if _suspect_line(line) is not None:
        raise ValueError(line)
    return None


def _suspect_line(text: str) -> int | None:
    for match in _LIKE_AN_OPERATION.finditer(text):
        start = text.rfind("\n", 0, match.start()) + 1
        if _LOG_LINE.search(text[start : match.end() + 1]) is None:
            return text.count("\n", 0, start) + 1
    return None


def _truncation_note(source: str, count: int) -> str:
    return (
        f"{source}: the last line is truncated, so only the "
        f"{counted(count, 'complete line')} before it could be checked"
    )


def _without_cut_line(text: str) -> str:
    """Remove the last line if it is truncated (rule 3); otherwise return the same object."""
    start = text.rfind("\n") + 1
    line, before = text[start:], text[:start]
    match = _LOG_LINE.search(line)
    # A line that does not match may still be the start of an event: a process number, or the logger's name.
    if not line.strip() or (match is None and not re.match(r"\s*(?:\d+\s*(?::|$)|.*\bjepsen\.util\b)", line)):
        return text  # the line is no event
    rest = (match.group(5) or "") if match is not None else ""
    return text if match is not None and _has_value(rest) else before


def _has_value(rest: str) -> bool:
    """Whether the rest of a line begins with a complete value."""
    try:
        read_first(rest)
    except EdnError:
        return False
    return bool(rest.strip(" \t,"))


def _log_lines(text: str) -> Iterator[tuple[str, str, str, str, int]]:
    """Yield the process, type, f, remaining text and offset of each event."""
    for match in _LOG_LINE.finditer(text):
        logger, process, kind, f, rest = match.groups()
        # After the logger's prefix, an unknown type is passed on, so that `parse_log` reports it.
        if logger is not None or kind[1:] in TYPES:
            yield process, kind, f, (rest or "").rstrip(), match.start()


def _where_in_log(text: str, place: int) -> str:
    return line_of_record(text, (text.rfind("\n", 0, at) + 1 for *_, at in _log_lines(text)), place)


def _value_and_error(rest: str) -> tuple[Any, str | None]:
    """Split the end of a line into its value and its free-form error. A value that is not EDN stays text."""
    try:
        value, error = read_first(rest)
    except EdnDepthError:
        raise
    except EdnError:
        return rest, None
    return value, error.strip().removeprefix(":") or None
