"""One history from several files, such as one for each client or machine.

Their records are interpreted together, and ordered by time, or else by a unique index. A file whose records name no
process is one client.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any

from splitbrain.checkers.formats import stores, unpack
from splitbrain.checkers.formats.parsed import NO_HEADER, Header, Parsed
from splitbrain.checkers.history import History, HistoryError, NoHistoryError, collector_paused
from splitbrain.checkers.interpret import readers, scanning
from splitbrain.checkers.interpret.detection import detect_format
from splitbrain.checkers.interpret.files import convert_texts, read_texts, unreadable
from splitbrain.checkers.interpret.layout import TIME_ROLES
from splitbrain.checkers.interpret.names import CLIENT_ROLES, field_of, role_of
from splitbrain.checkers.interpret.options import FieldMapping, Fields, mapping_of
from splitbrain.checkers.interpret.reader import Reading
from splitbrain.checkers.interpret.records import Record
from splitbrain.checkers.interpret.sifting import list_of_operations, questions_on_envelope
from splitbrain.checkers.verdict.words import counted


def read_joined(
    paths: Sequence[str | Path],
    form: str = "auto",
    *,
    order: str = "auto",
    fields: Fields = (),
    convert: str | Callable[[Any], Any] | None = None,
) -> History:
    """Read these files, and the history files in these folders or archives, as one history.

    Raises:
        HistoryError: a file is no history, or the files have no common order.
    """
    source = str(paths[0]) + (f" and {counted(len(paths) - 1, 'other path')}" if paths[1:] else "")
    # A file that is reached by several paths is read once.
    files = list(
        {Path(str(file)).resolve(): file for path in paths for file in _files_at(Path(path))}.values()
    )
    if convert is not None:
        texts = dict(zip(map(str, files), read_texts(files, source), strict=True))
        return convert_texts(texts, form, source, order, fields, convert=convert)
    parts = _Parts(files, source, form, mapping_of(fields))
    with collector_paused():
        history = parts.scanned(order) or parts.interpreted(order)
    history.notes = (f"{counted(len(files), 'file')} were joined into one history", *history.notes)
    return history


def _files_at(path: Path) -> list[unpack.Place]:
    try:
        if not path.is_dir() and not stores.is_archive(path):
            return [path]
        files = [file for found in stores.find(stores.folder_of(path)) for file in found]
    except OSError as error:
        raise unreadable(str(path), error) from None
    if not files:
        raise NoHistoryError(f"{path}: no history file was found there; give the files to join")
    return files


class _Parts:
    """The files of one history. Their texts are not kept, but read again if a message must name a line."""

    def __init__(self, files: Sequence[unpack.Place], source: str, form: str, mapping: FieldMapping) -> None:
        self._files, self._source, self._form, self._mapping = files, source, form, mapping

    def _texts(self) -> Iterator[tuple[str, unpack.Text, str]]:
        """Yield the name, text and format of each file that is not empty."""
        for file, text in zip(self._files, read_texts(self._files, self._source), strict=True):
            if text.cut or (text.data and not text.data.isspace()):
                form = (
                    detect_format(text.data, str(file), self._mapping) if self._form == "auto" else self._form
                )
                if form not in readers.RECORD_FORMATS:
                    raise _without_order(str(file))
                yield str(file), text, form

    def _concatenated(self) -> tuple[io.BytesIO, str]:
        """Return one text and its format, which is "" unless all files are whole and laid out alike."""
        whole, layouts = io.BytesIO(), set[tuple[str, bytes]]()
        for _, text, form in self._texts():
            header = text.data[: text.data.find(b"\n") + 1] if form == "csv" else b""
            # Skip the header of each table but the first.
            whole.write(memoryview(text.data)[len(header) * bool(layouts) :])
            layouts.add((form if text.data.endswith(b"\n") and not text.cut else "", header))
        whole.seek(0)
        return whole, layouts.pop()[0] if len(layouts) == 1 else ""

    def scanned(self, order: str) -> History | None:
        """Read the files into columns; None if they need their parsers."""
        order = "time" if order == "auto" else order
        with suppress(HistoryError):  # the parser finds it again
            text, form = self._concatenated()
            history = scanning.scan(text, form, self._source, self._where, order, self._mapping)
            return history if history is not None and history.names_processes else None
        return None

    @cached_property
    def _parsed(self) -> dict[str, Parsed]:
        """The records of each file, by its name."""
        parts = {}
        for name, text, form in self._texts():
            parsed = readers.parse(text.data, form, name, self._mapping)
            if (member := list_of_operations(parsed.records, self._mapping, name)) is not None:
                parsed = _unwrapped(parsed, member, self._mapping, name)
            # `text.cut` means that the compressed file ended early.
            parts[name] = parsed._replace(
                truncation=parsed.truncation or f"{name}: the file is truncated" * text.cut
            )
        return parts

    def _where(self, place: int) -> str:
        """Return the line and the file of a record, given its number among those of all files."""
        for name, part in self._parsed.items():
            if place < len(part.records):
                return f"{part.where(place)} of {name}"
            place -= len(part.records)
        return "a line that has changed since"

    def interpreted(self, order: str) -> History:
        """Read the files with their parsers."""
        parts = list(self._parsed.values())
        if not parts:
            raise NoHistoryError(
                f"{self._source}: all files are empty; check that the run recorded any operations"
            )
        # A file may lack the header, but those that have one must agree.
        headers = [part.header for part in parts if part.header is not NO_HEADER]
        header = headers[0] if headers else NO_HEADER
        if any(other != header for other in headers):
            raise HistoryError(
                f"{self._source}: the files have different headers; join only the files of one run"
            )

        records: list[Record] = []
        truncation = ""  # the note on the first file whose end is missing
        for name, part in self._parsed.items():
            records += self._records(name, part, order)
            if not truncation:
                truncation = part.truncation
        questions = [question for part in parts for question in part.questions]
        joined = Parsed(
            records,
            parts[0].format,
            self._where,
            header=header,
            truncation=truncation,
            questions=questions,
            comment_count=sum(part.comment_count for part in parts),
            may_have_nans=any(part.may_have_nans for part in parts),
        )

        # The order of the lines says nothing across files, so times or a common index must give one.
        if order == "auto":
            has_times = all(not self._roles(part).isdisjoint(TIME_ROLES) for part in parts if part.records)
            order = "time" if has_times else "index"
        return Reading(joined, self._source, order, self._mapping).read_parsed()

    def _roles(self, part: Parsed) -> set[str | None]:
        """Return the roles of a file's fields."""
        names = {field_of(name) for record in part.records for name in record} - self._mapping.ignored
        return {*map(role_of, names), *(source.role for source in self._mapping.sources)}

    def _records(self, name: str, part: Parsed, order: str) -> Sequence[Record]:
        """Return a file's records, each with a process; reject them if nothing orders them among other files."""
        roles = self._roles(part)
        if part.records and order != "lines" and roles.isdisjoint((*TIME_ROLES, "index")):
            raise _without_order(name)
        # Without a field for the client or for an ID, the file is one client.
        if roles.isdisjoint((*CLIENT_ROLES, "id")):
            return [{**record, "process": name} for record in part.records]
        return part.records


def _unwrapped(parsed: Parsed, member: Any, mapping: FieldMapping, source: str) -> Parsed:
    """Take the records out of a file that is one map. Its other fields, such as the client, apply to each of them."""
    common = {name: value for name, value in parsed.records[0].items() if name != member}
    initial = common.pop("initial", None)
    header = parsed.header if initial is None else Header("history", initial=initial)
    questions = questions_on_envelope(common, member, mapping, source)
    inside = parsed.inside(member)._replace(questions=[*parsed.questions, *questions.values()])
    return inside._replace(records=[{**common, **record} for record in inside.records], header=header)


def _without_order(source: str) -> HistoryError:
    return HistoryError(
        f"{source}: the events cannot be joined with others, because they have neither times nor a common index; "
        "record the time of each, or use --order lines if the files follow one another"
    )
