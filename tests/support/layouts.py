"""Writes records of whole operations in the layouts that must give one verdict."""

import csv
import io
import json
import re

import splitbrain
from splitbrain.checkers.interpret.files import parse_history

#: Each has a reader of its own.
LAYOUTS = ("records", "events", "csv")
FURTHER_LAYOUTS = ("array", "edn", "tsv", "events-csv")
RESPONSES = ("result", "rows", "is_truncated")


def text_of(records, layout, names=None):
    """Records without times follow each other. One whose `end` is None has no response. `names` renames fields."""
    records = [{"process": 0, "start": 10 * n + 1, "end": 10 * n + 5} | one for n, one in enumerate(records)]
    if layout in ("events", "events-csv", "edn"):
        records = sorted((event for record in records for event in _events(record)), key=lambda e: e["time"])
    if names:
        records = [{names.get(name, name): cell for name, cell in record.items()} for record in records]

    if layout in ("csv", "events-csv"):
        return _table(records, ",")
    if layout == "tsv":
        return _table(records, "\t")
    if layout == "array":
        return json.dumps(records, indent=1)
    if layout == "edn":
        return "".join(f"{_edn_event(record)}\n" for record in records)
    return "".join(f"{json.dumps(record)}\n" for record in records)


def _table(records, delimiter):
    file = io.StringIO()
    columns = list({name: None for record in records for name in record})
    writer = csv.DictWriter(file, columns, delimiter=delimiter)
    writer.writeheader()
    for record in records:
        writer.writerow(
            {name: v if isinstance(v, str | None) else json.dumps(v) for name, v in record.items()}
        )
    return file.getvalue()


def _edn_event(event):
    fields = [
        f":{name} :{cell}" if name in ("type", "f") else f":{name} {_edn(cell)}"
        for name, cell in event.items()
    ]
    return "{" + ", ".join(fields) + "}"


def _edn(value):
    if isinstance(value, list | tuple):
        return "[" + " ".join(map(_edn, value)) + "]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_edn(key)} {_edn(member)}" for key, member in value.items()) + "}"
    return "nil" if value is None else json.dumps(value)


def _events(record):
    start, end, status = record.pop("start"), record.pop("end"), record.pop("status", "ok")
    yield {name: record[name] for name in record if name not in RESPONSES} | {"type": "invoke", "time": start}
    if "result" in record:
        record["value"] = record.pop("result")
    yield record | ({"type": status, "time": end} if end else {"type": "info", "time": start + 1})


def completed(converter, answers):
    """Replace each TODO of a drafted converter: that of a field by its expression in `answers`."""
    converter = re.sub(r"(?m)^ +TODO .*\n", "", converter)
    return re.sub(r'"(\w+)": TODO', lambda found: f'"{found[1]}": {answers[found[1]]}', converter)


def verdict_of(records, layout, model=None, *, fields=(), **options):
    return splitbrain.check(parse_history(text_of(records, layout).encode(), fields=fields), model, **options)
