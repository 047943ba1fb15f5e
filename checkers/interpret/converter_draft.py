"""Drafts a converter (docs/convert.md) for a file that the readers cannot take as it is.

For a table with the columns ``time, terminal, statement, id, val``, the draft has a branch for each statement:

    if name == "INSERT":  # such as {"time": "10:00:01", "terminal": "1", "statement": "INSERT", "id": "1", ...}
        decide('what "id" means; use it, or delete this line')
        return operation | {"f": "insert", "key": decide("the key"), "value": cell(record, "val")}

A column is filled in only if the readers know its name. Each other one gets a line with ``decide``, which raises an
error, so an unfinished draft gives no verdict. A *path* is the names that lead to a field, such as ("Input", "Op").
In a text log, the columns are the words of a line: ``10:01 PUT key=x`` has "word 1", "word 2" and "key".
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from splitbrain.checkers.formats.raw_records import split_records
from splitbrain.checkers.formats.unpack import Text
from splitbrain.checkers.history import SCAN, HistoryError
from splitbrain.checkers.history.synonyms import CONTROLS, SPELLINGS, STATEMENTS
from splitbrain.checkers.interpret.detection import HEAD_BYTES, format_of_head
from splitbrain.checkers.interpret.fields import word
from splitbrain.checkers.interpret.fields.span_fields import ANSWERS, ARGUMENTS, NAMES, REQUESTS, RESPONSES
from splitbrain.checkers.interpret.fields.vocabulary import OPERATIONS
from splitbrain.checkers.interpret.order.times import column_of, end_of
from splitbrain.checkers.interpret.records import field_of
from splitbrain.checkers.interpret.row_changes import INSERT, UPDATE
from splitbrain.checkers.interpret.spans import CLIENTS
from splitbrain.checkers.interpret.statement_tags import CONNECTIONS, usual_name
from splitbrain.checkers.interpret.suggestions import CONVERT_ADVICE

_Path = tuple[str, ...]
_Row = Mapping[_Path, Any]
#: How much of a file is examined, and how long a draft may get.
_BYTES_MAX, _RECORDS_MAX, _BRANCHES_MAX, _COLUMNS_MAX, _EXAMPLE_CHARS = 4 << 20, 2000, 12, 30, 140
#: Advice with more options than this is harder to get right than a converter.
_OPTIONS_MAX = 2

_DECIDE = """def decide(question):
    raise NotImplementedError(f"replace the call of decide: {question}")
"""
_CELL_OF_RECORD = """def cell(record, *path):
    for name in path:
        record = (record or {}).get(name)
    return record
"""
_CELL_OF_TABLE = """def cell(record, name):
    try:
        return json.loads(record[name] or "null")
    except ValueError:
        return record[name]
"""
_CELL_OF_LINE = """def cell(record, name):
    for number, word in enumerate(record.split(), 1):
        label, _, text = word.partition("=") if "=" in word else (f"word {number}", "", word)
        if label == name:
            try:
                return json.loads(text or "null")
            except ValueError:
                return text
    return None
"""


def may_need_converter(message: str) -> bool:
    """Whether the message of a `HistoryError` offers a converter, and no short way without one."""
    # Further lines of a message are the draft of a model.
    if "--convert FILE.py:FUNCTION" not in message or "\n" in message:
        return False
    if CONVERT_ADVICE not in message:  # a converter is its own advice, and not the general last resort
        return True
    return not 0 < message.count("--field ") <= _OPTIONS_MAX


def draft_for(message: str, data: bytes, name: str) -> str:
    """Return a converter for the file `name`, which was refused with `message`; "" if its `data` suggests none."""
    file_format, records = _records_of(data, name, is_unrecognized="unrecognized history format" in message)
    member = _member_with_records(records)
    if member is not None:
        records = records[0][member][:_RECORDS_MAX]
    rows = _rows_of(records)
    paths = list(dict.fromkeys(path for row in rows for path in row))
    if len(rows) < 2 or not paths or len(paths) > _COLUMNS_MAX:
        return ""
    draft = _Draft(rows, paths)
    if CONVERT_ADVICE in message and draft.has_known_layout():  # then one record is wrong, and not the layout
        return ""
    if file_format == "text" and not draft.names_operations():  # then it may be any text, and no log
        return ""

    if file_format == "csv":
        helpers = ["import json\n", _DECIDE, _CELL_OF_TABLE]
    elif file_format == "text":
        helpers = ["import json\n", _DECIDE, _CELL_OF_LINE]
    else:
        helpers = [_DECIDE, _CELL_OF_RECORD]
    if draft.lacks_times():
        helpers.insert(0, "import itertools")
        helpers.append("steps = itertools.count(1)\n")
    if member is None:
        lines = list(draft.lines("convert"))
    else:
        lines = [*draft.lines("convert_one"), "", "def convert(document):"]
        lines.append(f"    return [one for one in map(convert_one, document[{json.dumps(member)}]) if one]")
    source = "\n".join([*helpers, *lines])
    return (
        "# A converter for this file. Save it without any margin as layout.py, replace each call of "
        f"decide,\n# and give --convert layout.py:convert --format {file_format}\n{source}"
    )


def _member_with_records(records: Sequence[Mapping[Any, Any]]) -> str | None:
    """If the file is one object with one list of objects, as ``{"steps": [...]}`` is, return that list's name."""
    if len(records) != 1:
        return None
    members = []
    for name, value in records[0].items():
        if isinstance(value, list) and value and all(isinstance(item, Mapping) for item in value):
            members.append(str(name))
    return members[0] if len(members) == 1 else None


def _records_of(data: bytes, name: str, *, is_unrecognized: bool) -> tuple[str, list[Mapping[Any, Any]]]:
    """Return the format, and the cells of the first records by name; none if the file cannot be split so."""
    if len(data) > _BYTES_MAX:
        data = data[: data.rfind(b"\n", 0, _BYTES_MAX) + 1]
    detected = format_of_head(data[:HEAD_BYTES].decode("utf-8", "replace"))
    # A text of no known format is a table with unfamiliar names, or else a log.
    # One JSON document over several lines may begin as JSON Lines do.
    for file_format in [detected, "json"] if detected and not is_unrecognized else ["csv", "text"]:
        with suppress(HistoryError):
            records = split_records(Text(data, False), file_format, name).records[:_RECORDS_MAX]
            if file_format == "text":
                records = list(map(_words, records))
            if not records or not all(isinstance(record, Mapping) for record in records):
                continue
            if max(map(len, records)) >= 3 or _member_with_records(records) is not None:
                return file_format, list(records)
    return "", []


def _words(line: str) -> dict[str, str]:
    """Return the words of a line by the names that `_CELL_OF_LINE` gives them."""
    words: dict[str, str] = {}
    for number, text in enumerate(line.split(), 1):
        if "=" in text:
            label, _, value = text.partition("=")
            words.setdefault(label, value)
        else:
            words[f"word {number}"] = text
    return words


def _rows_of(records: Sequence[Mapping[Any, Any]]) -> list[_Row]:
    """Return the cells of each record. A null counts only in a column of nulls, which may hold what reads returned."""
    rows = [dict(_cells(record)) for record in records]
    filled = {path for row in rows for path, cell in row.items() if cell is not None}
    return [
        {path: cell for path, cell in row.items() if cell is not None or path not in filled} for row in rows
    ]


def _cells(record: Mapping[Any, Any]) -> Iterator[tuple[_Path, Any]]:
    """Yield the cells, with None for an empty one. Those inside a request or a response get a path of two names."""
    for name, value in record.items():
        if not isinstance(name, str):
            continue
        is_group = field_of(name) in (*REQUESTS, *RESPONSES) and field_of(name) != "result"
        if is_group and isinstance(value, Mapping):
            for inner_name, inner in value.items():
                if isinstance(inner_name, str):
                    yield (name, inner_name), None if inner == "" else inner
        else:
            yield (name,), None if value == "" else value


def _cell(path: _Path | None, question: str = "") -> str:
    """Return the expression that reads a field; without a field, the one that asks for it."""
    if path is None:
        return f"decide({question!r})"
    return f"cell(record, {', '.join(map(json.dumps, path))})"


def _title(path: _Path) -> str:
    return json.dumps(".".join(path))


def _question_on(path: _Path) -> str:
    return _cell(None, f"what {_title(path)} means; use it, or delete this line")


class _Draft:
    """The columns of one file whose roles are known. Each is a path, or None."""

    def __init__(self, rows: Sequence[_Row], paths: Sequence[_Path]) -> None:
        self._rows, self._paths = rows, paths
        self._name = self._named(NAMES.__contains__) or self._column_of_operations()
        names = {usual_name(word(row.get(self._name))) for row in rows} if self._name else set()
        self._has_statements = not names.isdisjoint(CONTROLS)
        self._process = self._named((*CLIENTS, *CONNECTIONS).__contains__)
        self._key = self._named("key".__eq__)
        self._time = self._named(lambda name: column_of(name) is not None or name == "time_ns")

        calls: list[_Path] = []
        returns: list[_Path] = []
        for path in paths:
            end = end_of(field_of(path[-1]))
            if end is not None:
                (calls if end.is_call else returns).append(path)
        # Most records have a time. A "start" that only few have may be the bound of a range.
        calls = [path for path in calls if 2 * sum(path in row for row in rows) >= len(rows)]
        self._has_both_times = len(calls) == len(returns) == 1
        # A column "call" may hold the names of the operations.
        self._start = calls[0] if len(calls) == 1 and calls[0] != self._name else None
        self._end = returns[0] if len(returns) == 1 and self._follows_start(returns[0]) else None

        #: In a file with a record for each invocation and each completion, the column that tells them apart.
        self._type = None
        for path in paths:
            if any(word(row.get(path)) == "invoke" for row in rows):
                self._type = path

        known = {self._name, self._process, self._type, self._time, self._start, self._end}
        #: The unknown columns that every record has. They are asked about once, and not in each branch.
        self._common = []
        for path in paths:
            may_be_data = path == self._key or field_of(path[-1]) in (*ARGUMENTS, *ANSWERS)
            if path not in known and not may_be_data and all(path in row for row in rows):
                self._common.append(path)
        self._settled = known.union(self._common)

    def _follows_start(self, path: _Path) -> bool:
        """Whether a column is mostly at or after the time of the call. A name such as "ret" may be a return code."""
        if self._start is None:
            return False
        pairs = [(row[self._start], row[path]) for row in self._rows if self._start in row and path in row]
        later_count = 0
        for start, end in pairs:
            try:
                later_count += float(end) >= float(start)
            except (TypeError, ValueError, OverflowError):  # dates and times of day begin with a digit
                later_count += str(end)[:1].isdigit()
        return 2 * later_count >= len(pairs)

    def names_operations(self) -> bool:
        """Whether a column holds the names of the operations."""
        return self._name is not None

    def lacks_times(self) -> bool:
        """Whether the records are whole operations, and no column is known to hold their times."""
        return self._type is None and self._time is None and self._start is None

    def has_known_layout(self) -> bool:
        """Whether the readers know the fields with the name of an operation, and with its type or its times."""
        if self._named(NAMES.__contains__) is None:
            return False
        return self._named("type".__eq__) is not None or self._has_both_times

    def _moment(self, path: _Path | None, question: str = "") -> str:
        """Return the expression for a time. A time of day gets a date, which a converter must give."""
        is_time_of_day = path is not None and any(
            re.match(r"\d\d:\d\d", str(row.get(path))) for row in self._rows
        )
        return f'"2000-01-01T" + {_cell(path)}' if is_time_of_day else _cell(path, question)

    def _named(self, fits: Callable[[str], bool]) -> _Path | None:
        return next((path for path in self._paths if fits(field_of(path[-1]))), None)

    def _column_of_operations(self) -> _Path | None:
        """Return the first column of which most values are known operations, or else a column of words with one."""
        known = {*OPERATIONS, *STATEMENTS, *CONTROLS, *SPELLINGS}
        candidates = []
        for path in self._paths:
            names = {usual_name(word(row.get(path)).rstrip(";")) for row in self._rows}
            if 2 * len(names & known) > len(names):
                return path
            # Any prose has a known verb at some position, so the bare words of a line need a majority.
            is_labelled = not path[0].startswith("word ") and all(path in row for row in self._rows)
            if is_labelled and names & known and len(names) <= _BRANCHES_MAX:
                candidates.append(path)
        return candidates[0] if candidates else None

    def lines(self, function: str) -> Iterator[str]:
        """Yield the lines of the function with this name."""
        yield f"def {function}(record):"
        yield f"    # The columns are {', '.join(map(_title, self._paths))}."
        yield f"    name = {_cell(self._name, 'the name of the operation')}"
        for path in self._common:
            yield f"    {_question_on(path)}"
        yield "    operation = {"
        yield f'        "process": {_cell(self._process, "the client or connection")},'
        if self._type is not None:
            yield f'        "type": str({_cell(self._type)}).lstrip(":"),  # invoke, ok, fail or info'
            if self._time is not None:
                yield f'        "time": {self._moment(self._time)},'
        else:
            # A single time may be the start or the end, so it is only proposed.
            proposal = f"; perhaps {self._moment(self._time)}" if self._time else ""
            if self.lacks_times():
                proposal = "; write next(steps) if each operation ended before the next record began"
            yield f'        "start": {self._moment(self._start, f"the time of the call{proposal}")},'
            yield f'        "end": {self._moment(self._end, f"the time of the return{proposal}")},'
            yield '        "type": "ok",  # or "fail" if it had no effect, or "info" if that is unknown'
        yield "    }"

        rows_by_name: dict[str | int, list[_Row]] = {}
        for row in self._rows:
            name = row.get(self._name) if self._name else None
            if isinstance(name, str | int):
                rows_by_name.setdefault(name, []).append(row)
        for name, rows in list(rows_by_name.items())[:_BRANCHES_MAX]:
            yield from self._branch(name, rows)
        yield '    return decide(f"what to return for {record}")'

    def _branch(self, name: str | int, rows: Sequence[_Row]) -> Iterator[str]:
        """Yield the lines for the operations of one name: a test, a question for each unused column, and the result."""
        filled = [path for path in self._paths if any(path in row for row in rows)]
        f = usual_name(str(name))
        fields = {"f": self._name_for_check(str(name))}  # each value is an expression
        used = set(self._settled)

        if self._key in filled:
            fields["key"] = _cell(self._key)
            used.add(self._key)
        elif self._key is None and f not in CONTROLS:
            fields["key"] = _cell(None, "the key, or None")

        if STATEMENTS.get(f) in ("r", SCAN):
            answer = _first_named(filled, ANSWERS)
            # An event has only one value: the argument of an invocation, or the result of a completion.
            role = "result" if self._type is None else "value"
            fields[role] = _cell(answer, "what it returned")
            used.add(answer)
        else:
            argument = _first_named(filled, ARGUMENTS)
            needs_argument = f not in CONTROLS and STATEMENTS.get(f) != "delete"
            if argument is not None or needs_argument:
                fields["value"] = _cell(argument, "its argument")
                used.add(argument)
            if not _is_known(f) and self._type is None:  # it may be a read
                answer = _first_named([path for path in filled if path not in used], ANSWERS)
                fields["result"] = _cell(answer, "what it returned, or None")
                used.add(answer)

        literal = json.dumps(name) if isinstance(name, str) else str(name)
        yield f"    if name == {literal}:  # such as {_example(rows)}"
        for path in filled:
            if path not in used:
                yield f"        {_question_on(path)}"
        listed = ", ".join(f'"{role}": {expression}' for role, expression in fields.items())
        yield f"        return operation | {{{listed}}}"

    def _name_for_check(self, name: str) -> str:
        """Return the expression for the ``f`` of the operations that the file calls `name`."""
        verb = field_of(name)
        if verb in (INSERT, UPDATE) and self._has_statements:  # it says more than "write"
            return json.dumps(verb)
        f = usual_name(name)
        if _is_known(f):
            return json.dumps(f)
        return _cell(None, "read, write, delete, cas, scan or another name")


def _is_known(f: str) -> bool:
    return f in STATEMENTS or f in CONTROLS or f in OPERATIONS or f in SPELLINGS


def _first_named(paths: Sequence[_Path], names: Collection[str]) -> _Path | None:
    return next((path for path in paths if field_of(path[-1]) in names), None)


def _example(rows: Sequence[_Row]) -> str:
    """Return the start of the row that has the most cells."""
    fullest = max(rows, key=len)
    cells = {".".join(path): cell for path, cell in fullest.items()}
    return json.dumps(cells, default=str)[:_EXAMPLE_CHARS]
