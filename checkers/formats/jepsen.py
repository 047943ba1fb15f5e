"""Parsers for the histories of Jepsen, Knossos and Maelstrom: their EDN files and Jepsen's logs.

Rules of this module
    1. ``edn`` is a vector or list of maps with ``:process :type :f :value`` (and ``:key``, ``:index``, ``:time``,
       ``:error``), or one map per line.
    2. ``jepsen-log`` is ``history.txt``, ``jepsen.log`` or console output. An event is a line with
       ``PROCESS<tab>:type<tab>:f<tab>value``, optionally followed by a tab and an error, and optionally preceded by
       a prefix that ends with the name of any logger. Other lines are skipped.
    3. One logger writes all events of a log: the one with the most. Lines without a prefix count as one logger's.
       An event of another logger may be an echo or a real operation, so it is skipped and reported as suspect.
    4. A file that ends inside an event is truncated, and the events before that one are read. The last line of a
       log counts without a newline too, unless its value is missing or incomplete.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from functools import cache, partial
from itertools import islice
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

#: A logger's name and what sets it off: ``jepsen.print:``, ``jepsen.util -``, or only a blank if the name has a dot.
_LOGGER = r"[A-Za-z][\w$-]*+(?:(?:\.[\w$-]++)++(?::| -)?|:| -)"
#: The shape of an event in a log. The rest of the line has the value and the error.
_LOG_LINE = lazy_pattern(
    rf"^(?:(?:[^ \t\n]*+[ \t]++)*?(?P<logger>{_LOGGER}) [ \t]*+)??"
    r"(?P<process>\d++|:[\w-]++)[ \t]++:(?P<type>\w++)[ \t]++:(?P<f>\S++)[ \t]*+(?P<rest>[^\n]*+)",
    re.MULTILINE,
)
_FILLED_LINE = lazy_pattern(r"\S[^\n]*\n?")
_LIKE_AN_OPERATION = lazy_pattern(r"\t:(?:invoke|ok)\t:")
_FROM_TYPE_ON = lazy_pattern(rf"[ \t]:(?:{'|'.join(TYPES)})[ \t]++:[^\n]*+")
#: Knossos once wrote an operation as ``[process :type :f value]``.
_VECTOR_EVENT = lazy_pattern(r"\s*+[\[(]?\s*+\[\s*+(?:\d+|:[\w-]+)[\s,]++:(?:invoke|ok|fail|info)[\s,]++:")
#: The fields of an event, in the order in which a log line or a vector has them.
COLUMNS = ("process", "type", "f", "value", "error")
Row = tuple[str, str, str, Any, str | None]


def is_old_edn(text: str) -> bool:
    """Whether events are vectors, as in old versions of Knossos."""
    return _VECTOR_EVENT.match(text) is not None


def is_log(text: str) -> bool:
    """Whether any line is an event of a Jepsen log."""
    return next(_events(text), None) is not None


def has_bare_event(text: str) -> bool:
    """Whether any line is an event without a prefix, as in ``history.txt``."""
    return any(not event["logger"] for event in _events(text))


def has_logged_event(text: str) -> bool:
    """Whether any line is an event with a logger and Jepsen's tabs, which no string in JSON or EDN has unescaped."""
    return any(event["logger"] and f"\t:{event['type']}\t:" in event[0] for event in _events(text))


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

    rows: list[Row]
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
    lines, other_text = _split_log(text)
    event_counts = Counter(logger for logger, _, kind, _, _ in lines if kind in TYPES)
    main_logger = max(event_counts, key=event_counts.__getitem__, default=lines[0][0] if lines else "")
    complete_text = _without_cut_line(text, main_logger)
    if _LOG_LINE.match(text, len(complete_text)):
        lines.pop()

    where, parse_rest = partial(_where_in_log, text, main_logger), cache(_value_and_error)
    rows: list[Row] = []
    last_rest = ""
    for logger, process, kind, f, rest in lines:
        if logger != main_logger:
            continue
        if kind not in TYPES:
            if not logger:  # without a prefix, only the type shows that a line is meant as an event
                continue
            raise HistoryError(
                f"{source}: {where(len(rows))} has the type ':{kind}': use one of {', '.join(TYPES)}"
            )
        last_rest = rest.rstrip()
        try:
            rows.append((process, intern(kind), intern(f), *parse_rest(last_rest)))
        except EdnDepthError:
            offset = next(islice(_row_offsets(text, main_logger), len(rows), None))
            raise nesting.too_deep(source, text.count("\n", 0, offset) + 1) from None
    if not rows:
        raise HistoryError(
            f"{source}: no line has the form of a Jepsen log operation (PROCESS :type :f value); give "
            "a Jepsen log, or choose another --format"
        )
    skipped = sum(1 for _ in _FILLED_LINE.finditer(complete_text)) - len(rows)
    truncation = "" if complete_text is text else _truncation_note(source, len(rows))
    may_have_suspect = len(rows) < len(lines) or _LIKE_AN_OPERATION.search(other_text) is not None
    suspect = _suspect_line(complete_text, main_logger) if may_have_suspect else None
    # A number or a keyword can be cut without a syntax error.
    is_open = not truncation and rows[-1][4] is None and last_rest[-1:].isalnum() and text.endswith(last_rest)
    return Log(rows, where, truncation, skipped, suspect, ("value", last_rest) if is_open else None)


class LogLines:
    """Parses single lines of a log, for a scanner. It gives up where only the whole log can decide.

    Attributes:
        logger: the end of the events' prefix, such as ``jepsen.print:``; "" without a prefix; None before any event.
    """

    def __init__(self) -> None:
        self.logger: str | None = None
        self._with_unknown_types: set[str] = set()

    def row(self, line: str) -> Row | None:
        """Return the event of a line; None if it has none.

        Raises:
            ValueError: the log needs `parse_log`.
        """
        row = None
        if (match := _LOG_LINE.match(line)) is not None:
            logger, process, kind, f, rest = match.groups("")
            if kind in TYPES:
                if self.logger not in (None, logger):
                    raise ValueError(line)
                self.logger = logger
                row = (process, intern(kind), intern(f), *_value_and_error(rest.rstrip()))
            elif logger:
                self._with_unknown_types.add(logger)
        if self.logger in self._with_unknown_types or (row is None and _LIKE_AN_OPERATION.search(line)):
            raise ValueError(line)
        return row


def _split_log(text: str) -> tuple[list[tuple[str, ...]], str]:
    """Return the groups of each line that has the shape of an event, and all other lines."""
    lines, others, end = [], [], 0
    for line in _LOG_LINE.finditer(text):
        lines.append(line.groups(""))
        others.append(text[end : line.start()])
        end = line.end()
    return lines, "".join(others) + text[end:]


def _suspect_line(text: str, main_logger: str) -> int | None:
    """Return the number of the first line that looks like an event, but is none of this logger."""
    for match in _FROM_TYPE_ON.finditer(text):
        start = text.rfind("\n", 0, match.start()) + 1
        line = _LOG_LINE.match(text, start)
        if line is not None and line["type"] in TYPES:
            is_suspect = (line["logger"] or "") != main_logger
        else:
            is_suspect = _LIKE_AN_OPERATION.search(match[0]) is not None
        if is_suspect:
            return text.count("\n", 0, start) + 1
    return None


def _truncation_note(source: str, count: int) -> str:
    return (
        f"{source}: the last line is truncated, so only the "
        f"{counted(count, 'complete line')} before it could be checked"
    )


def _without_cut_line(text: str, logger: str) -> str:
    """Remove the last line if it is truncated (rule 4); otherwise return the same object."""
    start = text.rfind("\n") + 1
    line = text[start:]
    if (match := _LOG_LINE.match(line)) is not None:
        is_cut = not _has_value(match["rest"])
    elif logger and logger.rstrip(" -:") in line:
        is_cut = True
    else:
        is_cut = re.match(r"\s*\d+\s*(?::|$)", line) is not None  # it begins with a process
    return text[:start] if is_cut else text


def _has_value(rest: str) -> bool:
    """Whether the rest of a line begins with a complete value."""
    try:
        read_first(rest)
    except EdnError:
        return False
    return bool(rest.strip(" \t,"))


def _events(text: str) -> Iterator[re.Match[str]]:
    """Yield the events of all loggers."""
    return (line for line in _LOG_LINE.finditer(text) if line["type"] in TYPES)


def _row_offsets(text: str, logger: str) -> Iterator[int]:
    """Yield the offsets of the lines that `parse_log` reads or rejects, if this logger writes the events."""
    lines = _LOG_LINE.finditer(text) if logger else _events(text)
    return (line.start() for line in lines if (line["logger"] or "") == logger)


def _where_in_log(text: str, logger: str, place: int) -> str:
    return line_of_record(text, _row_offsets(text, logger), place)


def _value_and_error(rest: str) -> tuple[Any, str | None]:
    """Split the end of a line into its value and its free-form error. A value that is not EDN stays text."""
    try:
        value, error = read_first(rest)
    except EdnDepthError:
        raise
    except EdnError:
        return rest, None
    return value, error.strip().removeprefix(":") or None
