"""Records of whole operations, maps and unusual strings stay in columns; `test_scanning` compares the readers."""

import json

import pytest

from splitbrain.checkers import HistoryError, check_linearizable
from splitbrain.checkers.compiled import fast
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.interpret import scanning
from splitbrain.checkers.interpret.files import parse_history


def as_edn(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f":{name} {as_edn(one)}" for name, one in value.items()) + "}"
    return "nil" if value is None else json.dumps(value, ensure_ascii=False)


def as_lines(rows):
    return "".join(json.dumps(row) + "\n" for row in rows)


WRITERS = {
    "jsonl": as_lines,
    "json": lambda rows: json.dumps(rows, indent=2),
    "edn": lambda rows: "[" + "\n".join(map(as_edn, rows)) + "]",
}


def porcupine_record(place, f, value):
    return {
        "ClientId": place,
        "Input": {"Op": int(f == "put"), "Key": "k", "Value": value if f == "put" else ""},
        "Call": 2 * place,
        "Output": {"Value": value if f == "get" else ""},
        "Return": 2 * place + 1,
    }


def flat_record(place, f, value):
    times = {"start": place + 0.25, "end": place + 0.5, "latency_ms": 250.5}
    return {"process": place, "type": "ok", "f": f, "value": value} | times


def records(layout, read):
    return [layout(place, *step) for place, step in enumerate([("put", "é"), ("put", '"b"'), ("get", read)])]


@pytest.mark.parametrize("form", WRITERS)
@pytest.mark.parametrize("layout", [porcupine_record, flat_record])
@pytest.mark.parametrize(("read", "expected"), [('"b"', "valid"), ("é", "invalid")])
def test_records_are_scanned(form, layout, read, expected, monkeypatch):
    text = WRITERS[form](records(layout, read)).encode()
    history = parse_history(text)
    assert isinstance(history.lines, Events) == fast.installed()
    assert check_linearizable(history, "string-kv").valid == expected
    monkeypatch.setattr(scanning, "scan", lambda *_: None)
    assert parse_history(text).lines == history.lines


def test_a_late_record_can_contradict_the_numeric_codes():
    rows = records(porcupine_record, "é") + records(porcupine_record, "é")
    rows[-1]["Input"]["Value"] = "c"
    with pytest.raises(HistoryError, match="line 6 has the argument"):
        parse_history(as_lines(rows).encode())


@pytest.mark.parametrize("form", ["edn", *["jsonl"] * fast.installed()])
@pytest.mark.parametrize(
    ("read", "expected"),
    [
        ({"b": {}, "a": [1]}, "valid"),
        ({"a": [True], "b": {}}, "invalid"),
        ({"a": [1], "b": []}, "invalid"),
        ({"a": {}, "b": [1]}, "invalid"),
        ({"a": [1]}, "invalid"),
    ],
)
def test_maps_are_compared_by_their_entries(form, read, expected):
    steps = [("write", {"a": [1], "b": {}}), ("write", None), ("read", None), ("read", read)]
    rows = [
        {"process": 0, "type": ("invoke", "ok")[place % 2], "f": f, "value": value}
        for place, (f, value) in enumerate(steps)
    ]
    if form == "edn":
        text = WRITERS[form](rows).replace('"invoke"', ":invoke").replace('"ok"', ":ok")
    else:
        text = as_lines(rows)
    history = parse_history(text.encode())
    assert not history.lines.encoded
    assert check_linearizable(history, "register").valid == expected
