"""Errors in a history name the line of the file, in every format."""

import json
import pickle

import pytest

from splitbrain import HistoryError, check
from splitbrain.checkers.formats import positions
from splitbrain.checkers.interpret.files import parse_history

WRITE = [
    {"process": 0, "type": "invoke", "f": "write", "value": 'a]}"\n'},
    {"process": 0, "type": "ok", "f": "write", "value": 'a]}"\n'},
]
UNPAIRED = {"process": 7, "type": "ok", "f": "read", "value": 1}


def edn(op):
    return f"{{:process {op['process']} :type :{op['type']} :f :{op['f']} :value {json.dumps(op['value'])}}}"


def row(op):
    return f"{op['process']} :{op['type']} :{op['f']} {json.dumps(op['value'])}"


def numbered(op):
    return json.dumps({"index": [*WRITE, op].index(op), "time_ns": 0, **op})


# What comes before the operations, how each is written, what comes between them, and what after.
LAYOUTS = {
    "edn": ("", edn, "\n\n", "\n"),
    "edn vector": ("; a comment {\n[", edn, "\n ", "]"),
    "edn records": ("(", lambda op: "#jepsen.history.Op" + edn(op), "\n", ")"),
    "edn with discarded maps": ("#_x\n[", edn, "\n#_{:a\n1}\n", "]"),
    "edn that is cut off": ("[", edn, "\n", "\n{:process"),
    "edn in a map": ("{:nodes {:a [1]} :none []\n:history [\n", edn, "\n", "]}"),
    "old edn": ("", lambda op: f"[{row(op)}]", "\n\n", "\n"),
    "old edn vector": ("[", lambda op: f"[{row(op)}]", "\n", "]"),
    "log": ("starting\n", lambda op: f"INFO jepsen.util - {row(op)}", "\nnoise\n", "\n"),
    "json": ("[\n", lambda op: json.dumps(op, indent=1), ",\n", "]"),
    "json with a header": ('[{"splitbrain": "history"},\n', json.dumps, ",\n", "]"),
    "json with NaN": ("[\n", lambda op: json.dumps(op | {"x": float("nan")}), ",\n", "]"),
    "json in an object": ('{\n "nodes": {"a": [1]},\n "history": [\n', json.dumps, ",\n", "]}"),
    "json objects": ("", lambda op: json.dumps(op, indent=1), "\n", "\n"),
    "jsonl": ('{"splitbrain": "history"}\n', json.dumps, "\n", "\n"),
    "jsonl with indexes": ("", numbered, "\n", "\n"),
    "jsonl with blank lines": ("", numbered, "\n\n", "\n"),
    "jsonl with one index": ("", lambda op: json.dumps(op | {"index": -1}), "\n", "\n"),
}


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize(
    ("last", "message"),
    [(UNPAIRED, ", index 2: process 7 completes"), (UNPAIRED | {"type": "done"}, " .*done")],
)
def test_an_error_names_the_line(layout, last, message):
    before, write, between, after = LAYOUTS[layout]
    head = before + "".join(write(op) + between for op in WRITE)
    line = head.count("\n") + 1
    with pytest.raises(HistoryError, match=f"^h: line {line}{message}"):
        check(parse_history((head + write(last) + after).encode(), source="h"), "register")


def test_the_line_is_that_of_the_file_after_sorting():
    ops = [UNPAIRED | {"index": 12}, WRITE[0] | {"index": 10}, WRITE[1] | {"index": 11}]
    with pytest.raises(HistoryError, match="line 1, index 12: process 7"):
        check(parse_history("\n".join(map(json.dumps, ops)).encode()), "register")


def test_an_operation_that_the_model_does_not_know():
    text = (
        '[\n{"f": "read", "start": 5, "end": 6, "value": 1},\n{"f": "fly", "start": 1, "end": 2, "value": 1}]'
    )
    with pytest.raises(HistoryError, match="line 3, index 1: model register"):
        check(parse_history(text.encode()), "register")


@pytest.mark.parametrize("layout", LAYOUTS)
def test_no_line_is_looked_up_without_an_error(layout, monkeypatch):
    monkeypatch.setattr(positions, "islice", None)
    before, write, between, after = LAYOUTS[layout]
    history = parse_history((before + between.join(map(write, WRITE)) + after).encode())
    assert len(history.operations) == 1
    assert pickle.loads(pickle.dumps(history)).lines == history.lines
