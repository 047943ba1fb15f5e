"""Reads histories from tables: CSV, as spreadsheets, databases and pandas write it.

A *record* is a row as a dict from column names to values. The *mapping* holds the user's ``--field`` options.

Rules of this module
    1. The separator is the one that splits the header into known field names. Lines above the header, comments, empty
       rows and the repeated headers of concatenated tables are skipped. Without such a header, a table needs a column
       of operations. If its first row is data, its columns are ``col1``, ``col2`` and so on.
    2. Words such as ``nil`` and ``NULL`` are null, unless an operation writes exactly that word. For ``NaN``, see
       `checkers.interpret.nans`.
    3. A last row without a newline is truncated if it has an open quote, or lacks cells as no other row does.
    4. If two keys, or two values, have different texts and are the same number, the reader asks. ``1.0`` equals ``1``.
    5. A table is *padded* if it has spaces around the name of a column, an operation, a type, a process or a time. Then
       spaces around any cell are dropped. Otherwise, and always inside quotes, they belong to a text. If another cell
       lacks only them, or they surround a number or nothing, the reader asks.
"""

from __future__ import annotations

import csv
import io
import itertools
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from splitbrain.checkers.compiled.rows import BLANKED, COMPARED, COPIED
from splitbrain.checkers.formats import nesting
from splitbrain.checkers.formats.parsed import NAN, Parsed
from splitbrain.checkers.formats.table import (
    COMMENT_SIGNS,
    NAN_WORDS,
    NULL_WORDS,
    ROUNDED,
    SEPARATORS,
    ends_in_cut_row,
    is_too_deep,
    lacks_header,
    names_by_position,
    number_in,
    remove_digit_grouping,
    rows_of,
    spaces_in_quotes,
    value_of,
    without_comments,
)
from splitbrain.checkers.formats.unpack import text_of
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.history.assumptions import CONVERT_ADVICE, assume_option
from splitbrain.checkers.interpret.layout import TIME_ROLES, expect_few_fields
from splitbrain.checkers.interpret.names import ANNOTATION, DATA_ROLES, SCAN_ROLES, field_of, role_of, word
from splitbrain.checkers.interpret.options import NO_MAPPING, FieldMapping
from splitbrain.checkers.interpret.words import CALLS, LOCKING, OBSERVING, operation_named
from splitbrain.checkers.verdict.words import counted

#: The words of the assumptions that answer rule 4.
EQUAL_NUMBERS, DISTINCT_TEXTS = "equal_numbers", "distinct_texts"
#: The roles of the columns to which rule 5 applies.
_EXACT_ROLES = DATA_ROLES | {"input", *SCAN_ROLES}
#: The roles of the columns in which spaces can only be padding.
_FRAME_ROLES = frozenset({"f", "kind", "type", "process", *TIME_ROLES})
_HEADER_LINES = 20  # the header is sought among so many lines
_KNOWN_FIELDS_MIN = 3  # known fields in a header


def _role(name: str, mapping: FieldMapping) -> str | None:
    """Return the role of a column, as far as its name and the options show it."""
    given = [source.role for source in mapping.sources if source.path == name]
    if given:
        return "result" if role_of(name) == "result" else given[0]
    return ANNOTATION if name in mapping.ignored else role_of(name)


def kinds_of(names: Sequence[str], mapping: FieldMapping) -> bytes:
    """Return how `checkers.compiled.rows` is to treat each column."""
    kinds = {ANNOTATION: BLANKED, **dict.fromkeys(_EXACT_ROLES, COMPARED)}
    return bytes(kinds.get(_role(name, mapping) or "", COPIED) for name in names)


def header_of(text: str, mapping: FieldMapping = NO_MAPPING) -> tuple[int, str] | None:
    """Return the header's line, counted from 0, and its separator; None if the text is no table of operations."""
    for place, line in enumerate(text.split("\n", _HEADER_LINES)[:_HEADER_LINES]):
        for separator in SEPARATORS:
            roles = {_role(name, mapping) for name in names_in(line, separator)} - {None, ANNOTATION}
            has_events = not roles.isdisjoint(("type", "kind")) and not roles.isdisjoint(
                ("f", "value", "result")
            )
            if len(roles) >= _KNOWN_FIELDS_MIN and (has_events or len(roles.intersection(TIME_ROLES)) >= 2):
                return place, separator
    return None


class Start(NamedTuple):
    """The first row of a table: its line, counted from 0, its separator, and whether it names the columns."""

    line: int
    separator: str
    has_header: bool = True


def start_of(text: str, mapping: FieldMapping) -> Start | None:
    """Return where a table of operations begins, even if its header has unknown names, or it has none."""
    if known := header_of(text, mapping):
        return Start(*known)
    head = text.split("\n", _HEADER_LINES)[:_HEADER_LINES]
    plain_lines = [line for line in head if line.strip() and not line.lstrip().startswith(COMMENT_SIGNS)]
    for separator in (*SEPARATORS, " "):
        width = len(_cells_in(plain_lines[0], separator)) if plain_lines else 0
        lines = {
            place: line
            for place, line in enumerate(head)
            if line.strip() and not _is_comment(line, separator, width)
        }
        rows = [_cells_in(line, separator) for line in lines.values()]
        if len(rows) < 2 or len(rows[0]) < _KNOWN_FIELDS_MIN:
            continue
        # Only a regular shape tells a table from prose, or from a log with free text.
        is_regular = len(set(map(len, rows))) == 1 or (separator != " " and len(rows[1]) == len(rows[0]))
        if separator == " " and any("=" in line for line in lines.values()):
            continue
        if is_regular and (mapping.sources or _has_operations(rows[1:])):
            return Start(min(lines), separator, not lacks_header(rows))
    return None


def _is_comment(line: str, separator: str, width: int) -> bool:
    """Whether a line of a table with so many columns is a comment, and no row whose first cell begins like one.

    >>> [_is_comment(line, ",", 4) for line in ("# kill a, b, c", "#phase,,,", "#a,swap,1", "# a,b,c,d")]
    [True, True, False, False]
    """
    if not line.lstrip().startswith(COMMENT_SIGNS):
        return False
    first, *others = (cell.strip() for cell in _cells_in(line.strip("\r\n"), separator) or [line])
    if any(map(operation_named, others)) and any(cell[:1].isdigit() for cell in others):
        return False
    # Prose has a space after its sign. If spaces separate the cells, that sign is a cell of its own.
    if separator == " ":
        is_prose = re.fullmatch("[#/]+", first) is not None
    else:
        is_prose = re.match("[#/]+ ", first) is not None and 1 + len(others) != width
    is_short = 2 * (1 + len(others)) <= width
    return is_prose or is_short or not any(others)


def _has_operations(rows: Sequence[Sequence[str]]) -> bool:
    """Whether most cells of some column name operations."""
    columns = itertools.zip_longest(*rows, fillvalue="")
    return any(2 * sum(bool(operation_named(cell)) for cell in cells) > len(rows) for cells in columns)


def missing_roles(text: str, mapping: FieldMapping) -> str:
    """Say which columns the header in the first line lacks; "" if that line is no header."""
    first, _, rest = text.lstrip().partition("\n")
    separator = max(SEPARATORS, key=first.count)
    names = names_in(first, separator)
    is_header = len(names) >= _KNOWN_FIELDS_MIN and all(
        name.replace(".", "_").isidentifier() for name in names
    )
    if not is_header or len(names_in(rest.partition("\n")[0], separator)) != len(names):
        return ""

    roles = {_role(name, mapping) for name in names}
    missing = []
    if roles.isdisjoint(("f", "kind")):
        missing.append("the name of the operation (f)")
    if "type" not in roles and len(roles.intersection(TIME_ROLES)) < 2:
        missing.append(
            "the times of its call and return (start and end), or else the type of each event (type)"
        )
    if not missing:
        return ""
    return (
        f"the table's header ({', '.join(names)[:200]}) has no column for {', and none for '.join(missing)}"
    )


def titles_in(head: Sequence[str], separator: str) -> int:
    """Count the lines of comments and titles among those up to the first row."""
    return sum(bool(line.replace(separator, "").strip()) for line in head[:-1])


def expect_usable_head(head: Sequence[str], separator: str, mapping: FieldMapping, source: str) -> None:
    """Check the lines up to the first row, before the others are read.

    Raises:
        HistoryError: there are too many columns, or a row of data would be skipped as a title.
    """
    names = names_in(head[-1], separator)
    expect_few_fields(dict.fromkeys(name for name in names if name not in mapping.ignored), source)
    for number, line in enumerate(head[:-1], 1):
        cells = names_in(line, separator)
        if len(cells) == len(names) and any(map(operation_named, cells)):
            if lacks_header([cells]) and not _is_comment(line, separator, len(names)):
                raise HistoryError(
                    f"{source}: row {number} is an operation above the header: move the header up"
                )


def names_in(line: str, separator: str) -> list[str]:
    """Return the names of the columns, if the line is a header."""
    return list(map(field_of, _cells_in(line, separator)))


def _cells_in(line: str, separator: str) -> list[str]:
    if separator not in line:
        return []
    try:
        return next(csv.reader([line], delimiter=separator), [])
    except csv.Error:  # as in a binary file
        return []


def parse_table(data: bytes, source: str, mapping: FieldMapping = NO_MAPPING) -> Parsed:
    """Return the records of a table.

    Raises:
        HistoryError: it has no header, or is malformed.
    """
    text = text_of(data, source)
    start = start_of(text, mapping)
    if start is None:
        problem = missing_roles(text, mapping) or "no row names the columns, and no column names operations"
        raise HistoryError(f"{source}: {problem}; {CONVERT_ADVICE}")
    separator = start.separator
    head = text.split("\n", start.line + 1)[: start.line + 1]
    expect_usable_head(head, separator, mapping, source)
    width = len(_cells_in(head[-1], separator))
    # The first row may begin like a comment, and a quote above it opens no cell.
    _, newline, body = text.split("\n", start.line)[-1].partition("\n")
    body, comment_count = without_comments(body, separator, lambda line: _is_comment(line, separator, width))
    text = "\n" * start.line + head[-1] + newline + body
    rows = list(rows_of(io.StringIO(text, newline=""), separator, start.line, source))
    if not rows:
        raise HistoryError(f"{source}: the CSV file has a quote that is never closed; export it again")
    header = rows[0][1] if start.has_header else names_by_position(max(len(row) for _, row in rows))
    names, rows = list(map(field_of, header)), [(line, row) for line, row in rows if row != header]
    truncation = ""
    if len(rows) > 1 and ends_in_cut_row(text, [header, *(row for _, row in rows)]):
        rows.pop()
        truncation = (
            f"{source}: the last row is truncated, so only the {counted(len(rows), 'complete row')} before it "
            "could be checked"
        )
    for line, row in rows:
        if separator == " " and len(row) != width:  # nothing quotes a space in a text
            raise HistoryError(
                f"{source}: row {line} has {len(row)} words, and the first has {width}; {CONVERT_ADVICE}"
            )
        if any(map(is_too_deep, row)):
            raise nesting.too_deep(source, line)
    names = _without_duplicates(names, rows, source)
    cells = [row for _, row in rows]
    if separator != ",":
        remove_digit_grouping(cells)
    roles = [_role(name, mapping) for name in names]
    numbers = [line for line, _ in rows]
    columns = {role: [n for n, other in enumerate(roles) if other == role] for role in set(roles)}
    for n in (n for role in ("call", "return", "time") for n in columns.get(role, ())):
        _expect_whole_times(cells, n, numbers, source)
    spaced = [(line, n, cell) for line, row in rows for n, cell in enumerate(row) if cell != cell.strip()]
    if _is_padded(header, roles, {n for _, n, _ in spaced}):
        spaced = list(spaces_in_quotes(text, separator))
    space_questions = _keep_spaces(dict(rows), spaced, roles, mapping)
    questions, texts = _same_numbers(cells, roles, mapping)
    return Parsed(
        _records(names, roles, cells, texts),
        "csv",
        lambda place: f"row {numbers[place]}",
        truncation=truncation,
        open_cell=None if truncation else open_cell(text, names, cells),
        questions=questions + space_questions,
        comment_count=titles_in(head, separator) + comment_count,
        may_have_nans=any(cell.strip() in NAN_WORDS for row in cells for cell in row),
    )


def open_cell(text: str, names: Sequence[str], rows: Sequence[Sequence[str]]) -> tuple[str, str] | None:
    """Return `Parsed.open_cell` for a table that ends with this text, and with these rows."""
    if not rows or len(rows[-1]) > len(names) or text[-1] in '\n\r"]}':
        return None
    return names[len(rows[-1]) - 1], rows[-1][-1].strip()


def _expect_whole_times(
    rows: Sequence[Sequence[str]], column: int, numbers: Sequence[int], source: str
) -> None:
    """Reject times that a spreadsheet has rounded."""
    for row, number in zip(rows, numbers, strict=True):
        if column < len(row) and "E+" in row[column] and ROUNDED.fullmatch(row[column].strip()):
            raise HistoryError(
                f"{source}: row {number} has the time {row[column].strip()}, whose other digits a spreadsheet has "
                "dropped, so the times order nothing; check the original file, or export it with all digits"
            )


def _is_padded(header: Sequence[str], roles: Sequence[str | None], spaced_columns: set[int]) -> bool:
    """Whether a table has spaces where they can be no part of a text (rule 5)."""
    if any(name != name.strip() for name in header):
        return True
    return any(role in _FRAME_ROLES and n in spaced_columns for n, role in enumerate(roles))


def _keep_spaces(
    rows: Mapping[int, list[str]],
    spaced: Iterable[tuple[int, int, str]],
    roles: Sequence[str | None],
    mapping: FieldMapping,
) -> list[str]:
    """Apply rule 5 to the cells in `spaced`, by writing them as JSON. Return its question, if any."""
    columns = [n for n, role in enumerate(roles) if role in _EXACT_ROLES]
    texts: dict[str, int] = {}  # each with its first row
    for line, n, text in spaced:
        is_there = n in columns and n < len(rows.get(line, ()))
        if is_there and not isinstance(value_of(text), list | dict):
            rows[line][n] = json.dumps(text)
            texts.setdefault(text, line)
    if not texts or DISTINCT_TEXTS in mapping.ignored:
        return []
    others = {row[n].strip() for row in rows.values() for n in columns if n < len(row)} | NULL_WORDS
    for text, line in texts.items():
        if text.strip() in others or value_of(text) != text.strip():
            question = (
                f"row {line} has the cell {json.dumps(text[:40])}, with spaces at an end: give "
                f"{assume_option(DISTINCT_TEXTS)} if they belong to its text, or else remove them"
            )
            return [question]
        others.add(text.strip())
    return []


def _same_numbers(
    rows: Sequence[Sequence[str]], roles: Sequence[str | None], mapping: FieldMapping
) -> tuple[list[str], set[str]]:
    """Apply rule 4. Return its questions, and the keys and values that stay text although they spell a number."""
    questions, texts = [], set()
    for kind, kind_roles in (("keys", {"key"}), ("values", DATA_ROLES - {"key"})):
        columns = [n for n, role in enumerate(roles) if role in kind_roles]
        cells = dict.fromkeys(row[n].strip() for row in rows for n in columns if n < len(row))
        first_texts: dict[Any, str] = {}
        for text in cells:
            value, is_usual = number_in(text) or (None, True)
            if not is_usual and DISTINCT_TEXTS in mapping.ignored:
                texts.add(text)
            elif value is not None and EQUAL_NUMBERS not in mapping.ignored:
                first = first_texts.setdefault(value, text)
                if first.removesuffix(".0") != text.removesuffix(".0"):
                    questions.append(
                        f"the {kind} {first[:40]} and {text[:40]} are the same number: give "
                        f"{assume_option(DISTINCT_TEXTS)} if they differ, or {assume_option(EQUAL_NUMBERS)}"
                    )
                    break
    if EQUAL_NUMBERS in mapping.ignored:  # JSON has no leading zeros
        for row in rows:
            for n, role in enumerate(roles[: len(row)]):
                if role in DATA_ROLES and (spelled := number_in(row[n].strip())) is not None:
                    row[n] = str(spelled[0])  # type: ignore[index]
    return questions, texts


def row_in_table(data: bytes, mapping: FieldMapping, place: int) -> str:
    """Return the position, such as ``row 7``, of the record number `place` (from 0)."""
    text = text_of(data, "")
    start, separator = header_of(text, mapping) or (0, ",")
    rows = rows_of(io.StringIO(text, newline=""), separator, start + 1, "")
    return f"row {next(itertools.islice(rows, place, None))[0]}"


def _without_duplicates(
    names: Sequence[str], rows: Sequence[tuple[int, Sequence[str]]], source: str
) -> list[str]:
    """Blank the name of a repeated column that is empty, or equal to the other one.

    Raises:
        HistoryError: two columns of one name have different values.
    """
    unique = list(names)
    for column, name in enumerate(names):
        first_column = unique.index(name)
        if first_column == column or role_of(name) == ANNOTATION:
            continue
        # For each row: its number, its cell in the first column of this name, and its cell in the repeated one.
        cells = [
            (number, *(row[n].strip() if n < len(row) else "" for n in (first_column, column)))
            for number, row in rows
        ]
        conflict = next((cell for cell in cells if cell[1] != cell[2]), None)
        if conflict is None or not any(cell[2] for cell in cells):
            unique[column] = ""
        elif not any(cell[1] for cell in cells):
            unique[first_column] = ""
        else:
            number, first, second = conflict
            raise HistoryError(
                f"{source}: the column {name} appears twice, and row {number} has {first!r} in one and {second!r} in "
                "the other: remove or rename one of them"
            )
    return unique


def _records(
    names: Sequence[str], roles: Sequence[str | None], rows: Sequence[Sequence[str]], texts: set[str]
) -> list[dict[str, Any]]:
    """Turn rows of cells into records, with null for the words of rule 2. The keys and values in `texts` stay text."""
    written = set()  # the words for null that some operation writes, and that therefore stay text
    for row in rows:
        if not NULL_WORDS.isdisjoint(row):
            by_role = {role: cell.strip() for role, cell in zip(roles, row, strict=False)}
            kind = word(by_role.get("type", "invoke"))
            is_invocation = kind in CALLS or "call" in by_role
            if is_invocation and may_write(word(by_role.get("f", by_role.get("kind", kind)))):
                written.add(by_role.get("argument") or by_role.get("value"))
    nulls = NULL_WORDS - written

    def value(cell: str, role: str | None) -> Any:
        text = cell.strip()
        if text in texts and role in DATA_ROLES:
            return text
        if text in NAN_WORDS:
            return NAN
        return None if text in nulls else value_of(text)

    return [
        {name: value(cell, role) for name, role, cell in zip(names, roles, row, strict=False)} for row in rows
    ]


def may_write(f: str) -> bool:
    """Whether an operation may store its argument, so that a word for null in its place is a text."""
    return f not in OBSERVING | LOCKING | {"contains", "delete", "cas"}
