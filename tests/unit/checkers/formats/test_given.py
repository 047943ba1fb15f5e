"""What programs give to `splitbrain.check`: lines, dicts and open files; checkers by name and as objects."""

from __future__ import annotations

import datetime as dt
import gzip
import io
import json
from decimal import Decimal

import pytest

import splitbrain
from splitbrain.checkers.history import CheckerCall

LINES = [
    splitbrain.Op(0, 10, 0, "invoke", "write", value=3),
    splitbrain.Op(1, 20, 0, "ok", "write", value=3),
    splitbrain.Op(2, 30, 1, "invoke", "read"),
    splitbrain.Op(3, 40, 1, "ok", "read", value=3),
]


def dicts(seen):
    rows = [
        (0, "invoke", "write", 3),
        (0, "ok", "write", 3),
        (1, "invoke", "read", None),
        (1, "ok", "read", seen),
    ]
    return [{"process": process, "type": kind, "f": f, "value": value} for process, kind, f, value in rows]


class NoThree:
    def check(self, history):
        return [f"{op.f} returned 3" for op in history.operations if op.f == "read" and op.result == 3]


class Fine:
    def check(self, history):
        return []


class Crashing:
    def check(self, history):
        return 1 / 0


@pytest.mark.parametrize("checkers", [[NoThree()], NoThree(), NoThree().check, [Fine(), NoThree()]])
def test_a_checker_may_be_an_object_or_a_function(checkers):
    verdict = splitbrain.check(LINES, checkers=checkers)
    assert verdict.valid == "invalid"
    assert "read returned 3" in "\n".join(verdict.lines())
    assert splitbrain.check(LINES, checkers=Fine()).valid == "valid"


@pytest.mark.parametrize(
    "checkers",
    [
        "answered",
        ["answered"],
        "answered:share=0.5",
        CheckerCall("answered"),
        (name for name in ["answered"]),
    ],
)
def test_one_checker_is_as_good_as_a_list_of_one(checkers):
    assert splitbrain.check(LINES, checkers=checkers).valid == "valid"


@pytest.mark.parametrize(
    ("checkers", "says"),
    [
        ([NoThree], r"NoThree is a class: pass an instance, NoThree\(\)"),
        (5, "has no method check"),
        ([None], "has no method check"),
        (type("Empty", (), {"check": lambda self: []})(), r"write check\(self, history\)"),
        ("nope", "unknown checker 'nope'"),
    ],
)
def test_what_is_no_checker_is_one_sentence(checkers, says):
    with pytest.raises(ValueError, match=says) as caught:
        splitbrain.check(LINES, checkers=checkers)
    assert "\n" not in str(caught.value)


def test_a_checker_that_crashes_is_no_pass_and_names_the_line():
    verdict = splitbrain.check(LINES, checkers=Crashing())
    assert verdict.valid == "unknown"
    assert "raised ZeroDivisionError: division by zero (line" in verdict.cause


@pytest.mark.parametrize(("seen", "valid"), [(3, "valid"), (4, "invalid")])
def test_dicts_and_open_files_are_read_as_the_file_is(tmp_path, seen, valid):
    path = tmp_path / "h.jsonl"
    text = "".join(json.dumps(line) + "\n" for line in dicts(seen))
    path.write_text(text)
    (tmp_path / "h.gz").write_bytes(gzip.compress(text.encode()))
    assert splitbrain.check(path).valid == valid
    assert splitbrain.check(dicts(seen)).valid == valid
    assert splitbrain.check({"history": dicts(seen)}).valid == valid
    assert splitbrain.check(iter(dicts(seen))).valid == valid
    assert splitbrain.check(io.StringIO(text)).valid == valid
    with path.open() as file, path.open("rb") as raw, (tmp_path / "h.gz").open("rb") as packed:
        assert [splitbrain.check(one).valid for one in (file, raw, packed)] == [valid] * 3
        assert not raw.closed


def test_values_are_taken_as_clients_of_databases_answer():
    odd = (Decimal(3), 3)
    for written, seen in (odd, odd[::-1], ({1, 2}, [1, 2]), (dt.datetime(2026, 1, 1), "2026-01-01T00:00:00")):  # noqa: DTZ001
        lines = dicts(seen)
        lines[0]["value"] = lines[1]["value"] = written
        assert splitbrain.check(lines).valid == "valid"


@pytest.mark.parametrize(
    ("history", "says"),
    [
        (None, "None is not a history: give"),
        (7, "7 is not a history"),
        (b"{}", "line 0 of the history is 123"),
        (["h.jsonl"], "line 0 of the history is 'h.jsonl'"),
        ([*LINES, *dicts(3)], "line 4 of the history is {"),
        ([*dicts(3), *LINES], "line 4 of the history is Op"),
        (
            [{"process": 0, "type": "invoke", "f": "write", "value": b"3"}],
            "line 0 .*b'3' is a value of type bytes",
        ),
        ([{"process": 0, "f": "read"}], "has no field `type`"),
        (io.BytesIO(gzip.compress(json.dumps(dicts(3)).encode())[:-12]), "is truncated; give its path"),
        (io.StringIO("hello"), "unrecognized history format"),
    ],
)
def test_what_is_no_history_is_one_sentence(history, says):
    with pytest.raises(splitbrain.HistoryError, match=says) as caught:
        splitbrain.check(history)
    assert "\n" not in str(caught.value)


def test_a_closed_file_is_said(tmp_path):
    (tmp_path / "h.jsonl").write_text("{}")
    with (tmp_path / "h.jsonl").open() as file:
        pass
    with pytest.raises(splitbrain.HistoryError, match="closed file"):
        splitbrain.check(file)
