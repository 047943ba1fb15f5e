"""The help on a layout that no option describes: a table of the file's columns, and a converter for it.

    column     role    sample              def convert(record):
    terminal   unused  1                       TODO  # use "terminal", or delete this line if that does not matter
    statement  f       "INSERT"                return {
    val        value   40                          "process": TODO,  # the client, or None
                                                   "f": {"INSERT": "write"}[record["statement"]],
                                                   ...

A column has a role only if the readers know its name, or the user gave it one. The name ``TODO`` raises an error, so an
unfinished converter gives no verdict. A *path* is the names that lead to a field, such as ("Input", "Op"). In a text
log, the columns are the words of a line: ``10:01 PUT key=x`` has "word 1", "word 2" and "key".
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any

from splitbrain.checkers.formats.raw_records import split_records
from splitbrain.checkers.formats.table import NULL_WORDS, names_by_position
from splitbrain.checkers.formats.unpack import Text
from splitbrain.checkers.history import TYPES, HistoryError
from splitbrain.checkers.history.assumptions import CONVERT_ADVICE
from splitbrain.checkers.history.synonyms import CONTROLS, SPELLINGS, STATEMENTS
from splitbrain.checkers.interpret.detection import HEAD_BYTES, format_of_head
from splitbrain.checkers.interpret.names import CLIENT_ROLES, REQUESTS, RESPONSES, field_of, role_of, word
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.row_changes import INSERT, UPDATE
from splitbrain.checkers.interpret.statement_tags import usual_name
from splitbrain.checkers.interpret.words import OPERATIONS, OUTCOMES
from splitbrain.checkers.workloads import LOG_FORMS

_Path = tuple[str, ...]
#: How much of a file is examined, and how long the help may get.
_BYTES_MAX, _RECORDS_MAX, _COLUMNS_MAX, _WORDS_MAX, _SAMPLE_CHARS = 4 << 20, 2000, 30, 12, 50
_KNOWN_OPERATIONS = frozenset({*OPERATIONS, *STATEMENTS, *CONTROLS, *SPELLINGS})
#: The field that a converter returns for each role.
_FIELDS_BY_ROLE = {
    **{role: role for role in ("type", "f", "key", "value", "result", "error", "time")},
    **dict.fromkeys(CLIENT_ROLES, "process"),
    "kind": "f",
    "call": "start",
    "return": "end",
    "argument": "value",
    "outcome": "type",
}
_QUESTIONS = {
    "process": "the client, or None",
    "f": "the name of the operation, such as read, write, cas or delete",
    "key": "the key, or None",
    "value": "the argument, or None",
    "result": "what it returned, or None",
    "start": "the time of the call; a counter will do if each operation ended before the next began",
    "end": "the time of the return",
    "type": '"ok", "fail" if it had no effect, or "info" if that is unknown',
}
_SPLIT_LINE = (
    'dict(w.split("=", 1) if "=" in w else (f"word {n}", w) for n, w in enumerate(record.split(), 1))'
)


def is_about_layout(error: HistoryError) -> bool:
    """Whether a converter is a way out of this error."""
    return "--convert FILE.py:FUNCTION" in str(error)


def with_help(error: HistoryError, data: bytes, name: str, mapping: FieldMapping) -> tuple[str, str]:
    """Return the first line of an error about the file `name`, and the help for its `data`, which may be empty."""
    message, _, skeleton = str(error).partition("\n\n")  # an error has the skeleton of a model if none fits
    file_format, records = _records_of(data, name)
    if LOG_FORMS not in message and any("send" in record.values() for record in records):
        message += f". For a Kafka-like log, the checker log takes {LOG_FORMS}"
    member = _member_with_records(records)
    if member is not None:
        records = records[0][member][:_RECORDS_MAX]
    layout = _Layout(records, file_format, mapping, getattr(error, "unused_fields", None) or None)

    if len(records) < 2 or not 0 < len(layout.columns) <= _COLUMNS_MAX:
        return message, skeleton
    if CONVERT_ADVICE in message and layout.is_known():  # then one record is wrong, and not the layout
        return message, skeleton
    if file_format == "text" and "f" not in layout.paths:  # then it may be any text, and no log
        return message, skeleton
    return message, "\n".join([*layout.table(), "", skeleton or layout.converter(member)])


def _records_of(data: bytes, name: str) -> tuple[str, list[Mapping[Any, Any]]]:
    """Return the format, and the cells of the first records by name; none if the file cannot be split so."""
    if len(data) > _BYTES_MAX:
        data = data[: data.rfind(b"\n", 0, _BYTES_MAX) + 1]
    detected = format_of_head(data[:HEAD_BYTES].decode("utf-8", "replace"))
    # One JSON document over several lines may begin as JSON Lines do. A text of no known format is a table or a log.
    for file_format in [detected, "json"] if detected else ["csv", "text"]:
        with suppress(HistoryError):
            records = list(split_records(Text(data, False), file_format, name).records)[:_RECORDS_MAX]
            if file_format == "text":
                records = list(map(_words, records))
            elif file_format == "csv":
                records = list(map(_by_position, records))
            if not records or not all(isinstance(record, Mapping) for record in records):
                continue
            if max(map(len, records)) >= 3 or _member_with_records(records) is not None:
                return file_format, [record for record in records if "splitbrain" not in record]  # our header
    return "", []


def _by_position(row: dict[str, str]) -> dict[str, str]:
    """Return only the cells that are named by their positions, if the table has no header."""
    return {name: row[name] for name in names_by_position(len(row)) if name in row} if "col1" in row else row


def _words(line: str) -> dict[str, str]:
    """Return the words of a line, as `_SPLIT_LINE` does."""
    words = {}
    for number, text in enumerate(line.split(), 1):
        label, _, value = text.partition("=") if "=" in text else (f"word {number}", "", text)
        words[label] = value
    return words


def _member_with_records(records: Sequence[Mapping[Any, Any]]) -> str | None:
    """If the file is one object with one list of objects, as ``{"steps": [...]}`` is, return that list's name."""
    if len(records) != 1:
        return None
    members = []
    for name, value in records[0].items():
        if isinstance(value, list) and value and all(isinstance(item, Mapping) for item in value):
            members.append(str(name))
    return members[0] if len(members) == 1 else None


def _cells(record: Mapping[Any, Any]) -> Iterator[tuple[_Path, Any]]:
    """Yield the cells of a record. Those inside a request or a response get a path of two names."""
    for name, value in record.items():
        is_group = isinstance(value, Mapping) and field_of(str(name)) in {*REQUESTS, *RESPONSES} - {
            "result",
            "answer",
        }
        if is_group:
            yield from (((name, inner_name), inner) for inner_name, inner in value.items())
        else:
            yield (name,), value


def _spelled(path: _Path) -> str:
    """Return the name of a column as the readers and ``--field`` spell it."""
    return ".".join(map(field_of, path))


def _is_json(cell: str) -> bool:
    try:
        json.loads(cell)
    except (ValueError, RecursionError):
        return False
    return True


class _Layout:
    """The columns of one file. `unused` are those that a reader has left out; None if the error does not say.

    Attributes:
        columns: the cells of each column that are not empty.
        paths: the column of each field that a converter returns, as far as it is known.
    """

    def __init__(
        self,
        records: Sequence[Mapping[Any, Any]],
        file_format: str,
        mapping: FieldMapping,
        unused: Collection[str] | None,
    ) -> None:
        self._format, self._count, self._mapping, self._unused = file_format, len(records), mapping, unused
        self.columns: dict[_Path, list[Any]] = {}
        for record in records:
            for path, cell in _cells(record):
                if all(isinstance(name, str) for name in path):
                    self.columns.setdefault(path, []).extend([] if cell in (None, "") else [cell])

        self.paths: dict[str, _Path] = {}
        given = {source.path: _FIELDS_BY_ROLE.get(source.role, source.role) for source in mapping.sources}
        for path in sorted(self.columns, key=lambda path: _spelled(path) not in given):
            role = given.get(_spelled(path)) or self._role_by_name(path)
            if role is not None:
                self.paths.setdefault(role, path)
        if "f" not in self.paths:
            for path in filter(self._has_operations, self.columns):
                self.paths = {role: other for role, other in self.paths.items() if other != path} | {
                    "f": path
                }
                break
        #: Whether an invocation and its completion are two records.
        self._has_events = "invoke" in map(word, self.columns.get(self.paths.get("type", ()), ()))

    def _role_by_name(self, path: _Path) -> str | None:
        name = field_of(path[-1])
        if self._is_left_out(path) or _spelled(path) in self._mapping.ignored:
            return None
        role = _FIELDS_BY_ROLE.get(role_of(_spelled(path)) or "")
        # Most records have a time. A "start" that only few have may bound a range, and a "ret" may be a code.
        is_doubtful = 2 * len(self.columns[path]) <= self._count or name == "ret"
        return None if role in ("start", "end", "time") and is_doubtful else role

    def _is_left_out(self, path: _Path) -> bool:
        """Whether a reader has left out this column, or a member of it."""
        return any(f"{name}.".startswith(f"{_spelled(path)}.") for name in self._unused or ())

    def _has_operations(self, path: _Path) -> bool:
        """Whether most values of a column are known operations, or it has only a few words and one is."""
        names = {usual_name(word(cell).rstrip(";")) for cell in self.columns[path]}
        known = names & _KNOWN_OPERATIONS
        # Any prose has a known verb at some position, so the bare words of a line need a majority.
        is_labelled = not path[0].startswith("word ") and len(self.columns[path]) == self._count
        return 2 * len(known) > len(names) or (is_labelled and bool(known) and len(names) <= _WORDS_MAX)

    def is_known(self) -> bool:
        """Whether the readers know the fields with the name of an operation, and with its type or its times."""
        names = {role: _spelled(path[-1:]) for role, path in self.paths.items()}
        if self._has_events:
            return all(names.get(role) == role for role in ("process", "type", "f")) and self._has_values()
        has_words = all(isinstance(cell, str) for cell in self.columns.get(self.paths.get("f", ()), ()))
        return (
            has_words
            and role_of(names.get("f", "")) in ("f", "kind")
            and {"start", "end"} <= names.keys()
            and self._has_values()
        )

    def _has_values(self) -> bool:
        """Whether no column without a role could hold the values."""
        return "value" in self.paths or len(self.paths) == len(self.columns)

    def table(self) -> list[str]:
        """Return the lines of the table, as comments."""
        roles = {path: role for role, path in self.paths.items()}
        rows = [("column", "role", "sample")]
        for path, cells in self.columns.items():
            if path in roles:
                role = roles[path]
            elif self._unused is None or self._is_left_out(path):
                role = "unused"
            else:
                role = "ignored" if _spelled(path) in self._mapping.ignored else "read by its name"
            sample = json.dumps(cells[0], default=str, ensure_ascii=False) if cells else ""
            rows.append((".".join(path)[:_SAMPLE_CHARS], role, sample[:_SAMPLE_CHARS]))
        name_width, role_width = (max(len(row[column]) for row in rows) for column in (0, 1))
        return [
            f"# {name:{name_width}}  {role:{role_width}}  {sample}".rstrip() for name, role, sample in rows
        ]

    def converter(self, member: str | None) -> str:
        """Return the source of a converter. With a `member`, the file is one object whose records are in that list."""
        if self._has_events:
            fields = ["process", "type", "f", "key", "value", "time"]
        else:
            fields = ["process", "f", "key", "value", "result", "start", "end", "type"]
        used = {self.paths.get(field) for field in fields}
        others = [
            path for path in self.columns if path not in used and _spelled(path) not in self._mapping.ignored
        ]

        body = [f"record = {_SPLIT_LINE}"] if self._format == "text" else []
        if others:
            listed = ", ".join(json.dumps(".".join(path)) for path in others)
            body.append(f"TODO  # use {listed} below, or delete this line if that does not matter")
        body.append("return {" if member is None else "yield {")
        for field in fields:
            if field in self.paths:
                body.append(f'    "{field}": {self._expression(field)},')
            elif field == "type" and not others:
                body.append(f'    "type": "ok",  # or {_QUESTIONS["type"][6:]}')
            elif field != "time" and (others or field not in ("process", "key", "value", "result")):
                body.append(f'    "{field}": TODO,  # {_QUESTIONS[field]}')
        body.append("}")

        lines = [
            "# Save this without its margin as layout.py, and replace each TODO.",
            f"# Then give --convert layout.py:convert --format {self._format}",
        ]
        if self._mapping.sources:
            lines[-1] += " in place of the roles of fields"
        if any("json.loads" in line for line in body):
            lines.append("import json")
        if member is None:
            lines += ["def convert(record):", *(f"    {line}" for line in body)]
        else:
            lines += ["def convert(document):", f"    for record in document[{json.dumps(member)}]:"]
            lines += [f"        {line}" for line in body]
        return "\n".join(lines)

    def _expression(self, field: str) -> str:
        """Return the expression that gives a field of the converter from its column."""
        path = self.paths[field]
        cells = self.columns[path]
        cell = f"record.get({json.dumps(path[-1])})"
        if len(path) == 2:
            cell = f"(record.get({json.dumps(path[0])}) or {{}}).get({json.dumps(path[1])})"

        if field in ("f", "type"):
            return self._translation(field, cell)
        if field in ("start", "end", "time") and re.match(r"\d\d:\d\d", str(cells[:1] and cells[0])):
            return f'"2000-01-01T" + {cell}'  # a converter must give a date
        if self._format not in ("csv", "text"):
            return cell
        # The cells are texts. A value and a result must be read alike, or a read would return what was never written.
        if field in ("value", "result"):
            cells = [
                one for role in ("value", "result") for one in self.columns.get(self.paths.get(role, ()), ())
            ]
        if all(map(_is_json, cells)):
            return f'json.loads({cell} or "null")'
        if nulls := sorted(NULL_WORDS.union(["null"]).intersection(cells)):
            return f"None if {cell} in {json.dumps(['', *nulls])} else {cell}"
        return f"{cell} or None"

    def _translation(self, field: str, cell: str) -> str:
        """Return the expression for the name or the outcome of an operation, with a table if a word is not ours."""
        path = self.paths[field]
        distinct = dict.fromkeys(one for one in self.columns[path] if isinstance(one, str | int))
        words: list[str | int | None] = [*islice(distinct, _WORDS_MAX)]
        if len(self.columns[path]) < self._count:
            words.append("" if self._format == "csv" else None)
        given = [source.words for source in self._mapping.sources if source.path == _spelled(path)]
        has_statements = any(usual_name(str(one)) in CONTROLS for one in words)

        meanings: dict[str | int | None, str | None] = {}
        for one in words:
            spelling = given[0].get(word(one), word(one)) if given else word(one)
            if field == "type":
                meanings[one] = spelling if spelling in TYPES else OUTCOMES.get(spelling)
            elif has_statements and spelling in (INSERT, UPDATE):  # these say more than "write"
                meanings[one] = spelling
            else:
                meanings[one] = usual_name(spelling) if usual_name(spelling) in _KNOWN_OPERATIONS else None
        if all(one == meaning for one, meaning in meanings.items()):
            return cell
        entries = ", ".join(
            f"{one!r}: {repr(meaning) if meaning else 'TODO'}" for one, meaning in meanings.items()
        )
        return f"{{{entries}}}[{cell}]"
