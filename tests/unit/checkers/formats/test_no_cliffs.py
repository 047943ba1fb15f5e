"""Odd cells and keys stay on the fast way, and get the result of the general one."""

import json

import pytest

from splitbrain import HistoryError, check
from splitbrain.checkers import parse_history
from splitbrain.checkers.compiled import IS_COMPILED
from splitbrain.checkers.history.events import Events, pairs_of
from splitbrain.checkers.interpret import scanning

pytestmark = pytest.mark.skipif(not IS_COMPILED, reason="the kernels are not compiled")


def events(*steps):
    return [
        {"process": 0, "type": kind, "f": f, "key": key, "value": value, "time": 2 * n + turn}
        for n, (f, key, value) in enumerate(steps)
        for turn, kind in enumerate(("invoke", "ok"))
    ]


def both_ways(rows, form, monkeypatch):
    text = json.dumps(rows, indent=1) if form == "json" else "".join(json.dumps(row) + "\n" for row in rows)
    fast = parse_history(text.encode(), form)
    monkeypatch.setattr(scanning, "scan", lambda *_: None)
    return fast, parse_history(text.encode(), form)


@pytest.mark.parametrize("form", ["json", "jsonl"])
@pytest.mark.parametrize("place", [0, 2, 3])
@pytest.mark.parametrize(
    "cell", [float("nan"), 1e308, [[[[[[[[[[1]]]]]]]]]], dict.fromkeys(map(str, range(99)))]
)
def test_an_odd_annotation(form, place, cell, monkeypatch):
    rows = events(("write", "x", 1.5), ("read", "x", "é"))
    rows[place]["note"] = cell
    fast, general = both_ways(rows, form, monkeypatch)
    assert isinstance(fast.lines, Events)
    assert (list(fast.lines), fast.assumptions) == (list(general.lines), general.assumptions)


def test_an_odd_value_beside_an_odd_annotation_is_kept(monkeypatch):
    rows = events(("write", "x", 1), ("read", "x", float("nan")))
    rows[3]["note"] = 1e308
    fast, general = both_ways(rows, "jsonl", monkeypatch)
    assert list(fast.lines) == list(general.lines)


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        (["a", 1], "invalid"),
        (["a", 1.0], "invalid"),
        (["a", True], "valid"),
        ({"a": 1}, "valid"),
        ([["a", 1]], "valid"),
    ],
)
def test_keys_that_are_lists(other, expected, monkeypatch):
    rows = events(("write", ["a", 1], 1), ("write", other, 2), ("read", ["a", 1], 1))
    fast, general = both_ways(rows, "jsonl", monkeypatch)
    assert pairs_of(fast) is not None
    assert list(fast.lines) == list(general.lines)
    assert [check(one, "etcd-register").valid for one in (fast, general)] == [expected] * 2


def test_a_log_is_refused_for_a_damaged_byte_before_its_event():
    lines = [b"INFO w\xff jepsen.util - 0 :%s :read nil\n" % kind for kind in (b"invoke", b"ok")]
    with pytest.raises(HistoryError, match="not UTF-8"):
        parse_history(b"".join(lines), "jepsen-log")
