"""The general reader of each format: its parser, and then the interpretation of its records.

It accepts every valid file and reports every error, whereas the scanners (`checkers.interpret.scanning`) are faster.

The *mapping* holds the user's ``--field`` options. The parameter `form` names a file format. A *place* is the position
of an event or record in its list, counted from 0.
"""

from __future__ import annotations

from dataclasses import replace
from functools import cache

from splitbrain.checkers.formats import jepsen, jsonl
from splitbrain.checkers.formats.parsed import Parsed
from splitbrain.checkers.history import Op
from splitbrain.checkers.history.assumptions import EITHER, Assumption, assume_option
from splitbrain.checkers.interpret import plume, table
from splitbrain.checkers.interpret.fields import FieldMapping
from splitbrain.checkers.interpret.maps import read_parsed
from splitbrain.checkers.interpret.native import read_native
from splitbrain.checkers.interpret.reading import Reading
from splitbrain.checkers.interpret.records import TYPES, process_of
from splitbrain.checkers.verdict.words import counted

_PARSERS = {"jsonl": jsonl.parse_lines, "json": jsonl.parse_json, "edn": jepsen.parse_edn}
_LINE_FINDERS = {"jsonl": jsonl.line_in_jsonl, "json": jsonl.line_in_json, "edn": jepsen.line_in_edn}
#: The formats whose records have named fields.
RECORD_FORMATS = (*_PARSERS, "csv")


def parse(data: bytes, form: str, source: str, mapping: FieldMapping) -> Parsed:
    """Return the records of a text in one of `RECORD_FORMATS`."""
    return table.parse_table(data, source, mapping) if form == "csv" else _PARSERS[form](data, source)


def read(data: bytes, form: str, source: str, mapping: FieldMapping) -> Reading:
    """Return the events of a text.

    Raises:
        HistoryError: it is no history.
    """
    if form not in RECORD_FORMATS:
        return (plume.read_plume if form == plume.FORMAT else _read_log)(data, source, mapping)
    # Try the fast path for splitbrain's own JSON lines first.
    native = read_native(data, source) if form == "jsonl" and not mapping.needs_records else None
    return native or read_parsed(parse(data, form, source, mapping), source, mapping)


def position(data: bytes, form: str, mapping: FieldMapping, place: int) -> str:
    """Return the position of a record in its file, such as ``line 7``."""
    if form == "csv":
        return table.row_in_table(data, mapping, place)
    return (
        _LINE_FINDERS[form](data, place)
        if form in _LINE_FINDERS
        else read(data, form, "", mapping).where(place)
    )


def _read_log(data: bytes, source: str, mapping: FieldMapping) -> Reading:
    log, cached_process_of = jepsen.parse_log(data, source), cache(process_of)
    lines = [
        Op(n, 0, cached_process_of(name), TYPES[kind], f, None, value, error)
        for n, (name, kind, f, value, error) in enumerate(log.rows)
    ]
    reading = Reading(lines, "jepsen-log", where=log.where, bare_mismatch=True)
    if mapping.needs_records:
        # Field options apply to records, so turn the events back into records.
        records = [{name: getattr(op, name) for name in jepsen.COLUMNS} for op in lines]
        reading = read_parsed(Parsed(records, reading.format, log.where), source, mapping)
    if log.skipped and "lines" not in mapping.ignored:
        option = assume_option("lines")
        # Skipped lines are only reported, unless one looks like an operation: that could overturn either verdict.
        skipped = Assumption(f"{counted(log.skipped, 'log line')} with no operation", remedy=option)
        if log.suspect is not None:
            remedy = f"write it as PROCESS :type :f value with a number for the process, or give {option}"
            skipped = Assumption(f"line {log.suspect}, which looks like an operation,", EITHER, remedy=remedy)
        reading = replace(reading, assumptions=(skipped,))
    return reading.cut_off(log.truncation)
