"""The parser of each format. It accepts every valid file and reports every error; the scanners are faster.

The parameter `form` names a file format. A *place* is the position of a record in its file, counted from 0.
"""

from __future__ import annotations

from splitbrain.checkers.formats import jepsen, jsonl
from splitbrain.checkers.formats.parsed import Parsed
from splitbrain.checkers.history import History
from splitbrain.checkers.interpret import plume, table
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.reader import Reading

_PARSERS = {"jsonl": jsonl.parse_lines, "json": jsonl.parse_json, "edn": jepsen.parse_edn}
_LINE_FINDERS = {"jsonl": jsonl.line_in_jsonl, "json": jsonl.line_in_json, "edn": jepsen.line_in_edn}
#: The formats whose records have named fields.
RECORD_FORMATS = (*_PARSERS, "csv")


def parse(data: bytes, form: str, source: str, mapping: FieldMapping) -> Parsed:
    """Return the records of a text in one of `RECORD_FORMATS`."""
    return table.parse_table(data, source, mapping) if form == "csv" else _PARSERS[form](data, source)


def read(data: bytes, form: str, source: str, order: str, mapping: FieldMapping) -> History:
    """Return the history of a text.

    Raises:
        HistoryError: it is none, or it raises questions.
    """
    if form == plume.FORMAT:
        return plume.read_plume(data, source, mapping)
    if form in RECORD_FORMATS:
        return Reading(parse(data, form, source, mapping), source, order, mapping).read_parsed()

    log = jepsen.parse_log(data, source)
    records = [dict(zip(jepsen.COLUMNS, row, strict=True)) for row in log.rows]
    parsed = Parsed(records, form, log.where, truncation=log.truncation, open_cell=log.open_cell)
    reading = Reading(parsed, source, order, mapping)
    reading.skip_lines(log.skipped, log.suspect)
    return reading.read_parsed()


def position(data: bytes, form: str, mapping: FieldMapping, place: int) -> str:
    """Return the position of a record in its file, such as ``line 7``."""
    if form == "csv":
        return table.row_in_table(data, mapping, place)
    if form == plume.FORMAT:
        return plume.read_plume(data, "", mapping).where(place).partition(",")[0]
    if form == "jepsen-log":
        return jepsen.parse_log(data, "").where(place)
    return _LINE_FINDERS[form](data, place)
