"""Streams a history of any format into columns (`checkers.history.events`), in bounded buffers.

A *scanner* is a fast path: it returns what the parser of the format and the reader would return, or gives up by raising
`UnusualError`. The parser then takes the whole file, and reads it or reports the error.

    the file has                            its scanner
    plain events, and annotations           puts them straight into columns; it parses an odd record by itself
    any other layout                        gives the reader one record of each shape (`scanning.shapes`)

The *mapping* holds the user's ``--field`` options. To *skim* a field is to keep only its name.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import IO

import msgspec

from splitbrain.checkers.compiled import IS_COMPILED
from splitbrain.checkers.compiled.plume import PlumeScanner
from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.history import AmbiguousHistoryError, History
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.interpret import plume, table
from splitbrain.checkers.interpret.conventions import as_read
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.reader import EVENT_ROLES
from splitbrain.checkers.interpret.records import UnusualError
from splitbrain.checkers.interpret.scanning.any_layout import LayoutReader, TableReader
from splitbrain.checkers.interpret.scanning.buffers import File, Reader
from splitbrain.checkers.interpret.scanning.plain import LogReader, PlainReader
from splitbrain.checkers.interpret.scanning.shapes import MARKER

#: These errors pass the file on to the next reader. The parser reports them to the user.
_GIVING_UP = (UnusualError, ValueError, OverflowError, RecursionError, msgspec.DecodeError)


def scan(
    file: IO[bytes], form: str, source: str, where: Where, order: str, mapping: FieldMapping
) -> History | None:
    """Read a UTF-8 stream without a byte-order mark; None if it needs the parser.

    Raises:
        AmbiguousHistoryError: it raises questions.
    """
    start = file.tell()
    for reader in _readers(File(form, source, where, order, mapping)):
        file.seek(start)
        try:
            return reader.read(file)
        except AmbiguousHistoryError as error:
            if MARKER not in str(error):  # else it shows a placeholder
                raise
        except _GIVING_UP:
            continue
    return None


def _readers(file: File) -> Iterator[PlumeReader | PlainReader | LayoutReader]:
    """Yield the scanners to try, the fastest first. Most are faster than the parser only if compiled."""
    form, mapping = file.form, file.mapping
    has_own_names = not mapping.sources and mapping.ignored.isdisjoint((*EVENT_ROLES, "time_ns"))
    if has_own_names and form == plume.FORMAT:
        yield PlumeReader(file)
    if has_own_names and (form == "edn" or (form == "jsonl" and IS_COMPILED)):
        yield PlainReader(file)
    if has_own_names and form == "jepsen-log" and IS_COMPILED:
        yield LogReader(file)
    if form in {"edn", "jsonl", "json"} and IS_COMPILED:
        yield LayoutReader(file)
    if (
        form == "csv"
        and IS_COMPILED
        and mapping.ignored.isdisjoint((table.DISTINCT_TEXTS, table.EQUAL_NUMBERS))
    ):
        yield TableReader(file)
    if has_own_names and form == "edn":  # values without a code, such as sets
        yield PlainReader(file, is_last_resort=True)


class PlumeReader(Reader):
    """The scanner for Plume's format."""

    def __init__(self, file: File) -> None:
        super().__init__()
        self.file, self.scanner = file, PlumeScanner(self.table)
        self.scan = self.scanner.scan

    def read(self, stream: IO[bytes]) -> History:
        self.read_buffers(stream.read)
        self.scanner.finish()
        if not self.table.label.size:
            raise UnusualError
        history = History(Events(self.table, {}), source=self.file.source, initial=0, format=plume.FORMAT)
        where = self.file.where
        return as_read(history, lambda index, _type: where(index), self.file.mapping.ignored)
