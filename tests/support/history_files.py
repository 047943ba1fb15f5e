"""Operations with times, written in the layouts that users' files have."""

from __future__ import annotations

import csv
import datetime as dt
import io
import json
from typing import Any, NamedTuple

import splitbrain


class Timed(NamedTuple):
    """One operation."""

    process: int
    start: int
    end: int
    f: str
    key: Any
    argument: Any
    result: Any
    outcome: str = "ok"
    error: str | None = None
    revision: int | None = None


def outcome_of(history, *arguments, **options):
    """Return the verdict, or ``rejected``."""
    try:
        return splitbrain.check(history, *arguments, **options).valid
    except splitbrain.HistoryError:
        return "rejected"


def _date(time):
    return (
        dt.datetime(2026, 12, 31, 23, 59, 59, tzinfo=dt.UTC) + dt.timedelta(milliseconds=10 * time)
    ).isoformat()


def _revision(one):
    return {} if one.revision is None else {"revision": one.revision}


def _events(operations, field, spell=int):
    events = []
    for one in operations:
        common = {"process": one.process, "f": one.f, "key": one.key}
        events.append((one.start, common | {"type": "invoke", "value": one.argument}))
        events.append(
            (
                one.end,
                common | {"type": one.outcome, "value": one.result, "error": one.error} | _revision(one),
            )
        )
    return [event | {field: spell(time)} for time, event in sorted(events, key=lambda pair: pair[0])]


def _records(operations, times):
    return [
        {"process": one.process, "op": one.f, "key": one.key, "value": one.argument, "result": one.result}
        | {"status": one.outcome, "error": one.error}
        | times(one)
        | _revision(one)
        for one in operations
    ]


def _calls_and_returns(operations):
    events = []
    for number, one in enumerate(operations):
        common = {"process": one.process, "Id": number}
        call = {
            "Kind": False,
            "Value": {"Op": one.f, "Key": one.key, "Value": one.argument},
            "Time": one.start,
        }
        ret = {
            "Kind": True,
            "Value": {"Value": one.result, "Err": one.error},
            "Status": one.outcome,
            "Time": one.end,
        }
        events += [common | call, common | ret | _revision(one)]
    return sorted(events, key=lambda event: event["Time"])


def as_json_lines(rows):
    return "".join(json.dumps(row) + "\n" for row in rows)


def as_csv(rows):
    text = io.StringIO()
    table = csv.DictWriter(text, list(dict.fromkeys(name for row in rows for name in row)))
    table.writeheader()
    for row in rows:
        table.writerow(
            {name: one if isinstance(one, str | None) else json.dumps(one) for name, one in row.items()}
        )
    return text.getvalue()


def _edn(value):
    if isinstance(value, dict):
        return "{" + " ".join(f"{json.dumps(name)} {_edn(one)}" for name, one in value.items()) + "}"
    return (
        f"[{' '.join(map(_edn, value))}]"
        if isinstance(value, list)
        else "nil"
        if value is None
        else json.dumps(value)
    )


def as_edn(rows):
    return "".join(
        "{" + " ".join(f":{name} {_edn(one)}" for name, one in row.items()) + "}\n" for row in rows
    )


#: For each layout, the function that makes its rows, and the one that writes them.
LAYOUTS = {
    "events": (lambda ops: _events(ops, "time_ns"), as_json_lines),
    "events with dates": (lambda ops: _events(ops, "timestamp", _date), as_json_lines),
    "events in EDN": (lambda ops: _events(ops, "time"), as_edn),
    "events in CSV": (lambda ops: _events(ops, "time", lambda time: time / 8), as_csv),
    "records": (lambda ops: _records(ops, lambda one: {"start": one.start, "end": one.end}), json.dumps),
    "records in CSV": (
        lambda ops: _records(ops, lambda one: {"start": _date(one.start), "end": _date(one.end)}),
        as_csv,
    ),
    "durations": (
        lambda ops: _records(
            ops, lambda one: {"start_ms": one.start, "latency_us": 1000 * (one.end - one.start)}
        ),
        as_json_lines,
    ),
    "calls and returns": (_calls_and_returns, json.dumps),
}
