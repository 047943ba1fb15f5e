"""Deletes and scans in the checks of registers and watches."""

from __future__ import annotations

import itertools
import json
import time
from pathlib import Path
from random import Random
from typing import Any

import pytest

from splitbrain.checkers import Budget, History, HistoryError, Op, encode_op, read_history
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.judge.catalogue import run_checker
from splitbrain.checkers.judge.decision import judge
from splitbrain.checkers.linear import check_linearizable
from splitbrain.checkers.linear.anomalies import (
    LOST_WRITE,
    NEVER_WRITTEN,
    OUT_OF_BOUNDS,
    RESURRECTED,
    STALE_READ,
    find_anomalies,
)
from splitbrain.checkers.models import model_by_name

WRITES = [("write", "k1", 1), ("write", "k12", 2), ("write", "k2", 3)]
DELETE = ("delete", "k12", None)


def in_sequence(*steps: tuple[Any, ...]) -> History:
    """Each step is a successful `(f, key, value)`, optionally with a node."""
    ops: list[Op] = []
    for process, (f, key, value, *nodes) in enumerate(steps):
        at = len(ops)
        ops.append(Op(at, at + 1, process, "invoke", f, key, value if f == "write" else None))
        ops.append(Op(at + 1, at + 2, process, "ok", f, key, value, node=next(iter(nodes), None)))
    return History.of(ops)


@pytest.mark.parametrize("algorithm", ["auto", "graph"])
@pytest.mark.parametrize(
    ("listed", "key", "anomaly"),
    [
        ({"k1": 1}, None, None),
        ({"k1": 1, "k12": None}, None, None),
        ({}, "k1", LOST_WRITE),
        ({"k1": 1, "k12": 2}, "k12", RESURRECTED),
        ({"k1": 1, "k19": 1}, "k19", NEVER_WRITTEN),
        ({"k1": 1, "k19": None}, "k19", NEVER_WRITTEN),
        ({"k1": 1, "k2": 3}, "k2", OUT_OF_BOUNDS),
    ],
)
def test_a_scan_reads_each_key_with_its_prefix(
    tmp_path: Path, algorithm: str, listed: dict[str, Any], key: str | None, anomaly: str | None
) -> None:
    file = tmp_path / "history.jsonl"
    file.write_bytes(b"".join(map(encode_op, in_sequence(*WRITES, DELETE, ("scan", "k1", listed)).lines)))
    history = read_history(file)
    verdict = judge(history, algorithm=algorithm).verdict(history)
    expected = ("invalid", (json.dumps(key),), (anomaly,)) if key else ("valid", (), ())
    assert (verdict.valid, verdict.failing_keys, verdict.anomaly_names) == expected


def test_a_scan_that_returns_no_map_is_rejected() -> None:
    with pytest.raises(HistoryError, match="a map from keys to values"):
        check_linearizable(in_sequence(*WRITES, ("scan", "k", 3)), "kv")


def test_a_read_that_ends_as_a_scan_is_rejected() -> None:
    history = History.of([Op(0, 1, 0, "invoke", "read", "k"), Op(1, 2, 0, "info", "scan", "k")])
    with pytest.raises(HistoryError, match="completes 'scan' but had invoked 'read'"):
        check_linearizable(history, "kv")


def test_all_keys_share_one_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    listed = {f"k{number}": number for number in range(100)}
    history = in_sequence(*[("write", *pair) for pair in listed.items()] * 5, ("scan", "k", listed))
    assert (
        check_linearizable(history, "kv", budget=Budget(configurations=50), algorithm="search").code
        == "over-budget"
    )
    monkeypatch.setattr(time, "process_time", itertools.count(1).__next__)
    assert (
        check_linearizable(history, "kv", budget=Budget(seconds=90), algorithm="search").code == "over-budget"
    )


def test_scans_get_the_verdict_of_concurrent_reads() -> None:
    def history_of(operations: list[tuple[int, int, str, str, Any]]) -> History:
        events = [
            event
            for process, (start, end, f, key, value) in enumerate(operations)
            for event in ((start, process, "invoke", f, key, value), (end, process, "ok", f, key, value))
        ]
        return History.of(Op(index, *event) for index, event in enumerate(sorted(events)))  # type: ignore[arg-type]

    verdicts = set()
    for seed in range(100):
        rng, with_scans, with_reads = Random(seed), [], []
        for f in ("write", "write", "delete", "scan", "scan"):
            start, end = sorted(rng.sample(range(1, 20), 2))
            values: Any = {key: 1 for key in "ab" if rng.random() < 0.5}
            update = (start, end, f, rng.choice("ab"), 1 if f == "write" else None)
            with_scans += [(start, end, f, "", values) if f == "scan" else update]
            with_reads += (
                [(start, end, "read", key, values.get(key)) for key in "ab"] if f == "scan" else [update]
            )
        verdicts.add(
            tuple(check_linearizable(history_of(ops), "kv").valid for ops in (with_scans, with_reads))
        )
    assert verdicts == {("valid", "valid"), ("invalid", "invalid")}


@pytest.mark.parametrize(
    ("model", "load_end_ns", "name"),
    [("etcd-register", 0, RESURRECTED), ("etcd-register", 100, STALE_READ), ("kv", 0, LOST_WRITE)],
)
def test_a_resurrection_needs_a_final_read_and_keeps_released_signatures(
    model: str, load_end_ns: int, name: str
) -> None:
    history = in_sequence(*WRITES, DELETE, ("read", "k12", 2))
    (anomaly,) = find_anomalies(history, model_by_name(model), configurations=100, load_end_ns=load_end_ns)
    assert (anomaly.name, anomaly.undone_delete) == (name, None if load_end_ns else 6)


@pytest.mark.parametrize(
    ("agreeing", "final", "anomalies"), [("ab", 1, {RESURRECTED}), ("a", 1, set()), ("ab", None, set())]
)
def test_an_eventual_delete_must_win_once_all_nodes_agreed(
    agreeing: str, final: int | None, anomalies: set[str]
) -> None:
    history = in_sequence(
        ("write", "k", 1, "a"),
        *(("read", "k", 1, node) for node in agreeing),
        ("delete", "k", None, "a"),
        *(("final-read", "k", final, node) for node in "ab"),
    )
    verdict = run_checker(CheckerCall("eventual-register"), history)
    assert (set(verdict.anomalies), verdict.valid) == (anomalies, "invalid" if anomalies else "valid")


def overwritten(*rows: str) -> History:
    """Each row names a step, or else the event of a fault. A final read then returns the old value."""
    steps: dict[str, tuple[str, Any, Any, Any]] = {
        "old": ("write", 1, "a", "ok"),
        "read-a": ("read", 1, "a", "ok"),
        "read-b": ("read", 1, "b", "ok"),
        "new": ("write", 2, "b", "ok"),
        "delete": ("delete", None, "b", "ok"),
        "timed-out-old": ("write", 1, "a", "info"),
        "timed-out-new": ("write", 2, "b", "info"),
        "failed-new": ("write", 2, "b", "fail"),
        "final": ("final-read", 1, "a", "ok"),
    }
    ops: list[Op] = []
    for process, row in enumerate((*rows, "final")):
        at = len(ops)
        if row not in steps:
            ops.append(Op(at, at, "nemesis", "info", row))
            continue
        f, value, node, outcome = steps[row]
        ops.append(Op(at, at, process, "invoke", f, "k", value if f == "write" else None))
        ops.append(Op(at + 1, at + 1, process, outcome, f, "k", value, node=node))
    return History.of(ops)


@pytest.mark.parametrize(
    ("rows", "anomalies"),
    [
        ("old read-a read-b new", {"lost"}),
        ("old read-a read-b new start-kill start-clock", {"lost"}),
        ("old start-kill stop-kill read-a read-b new", {"lost"}),
        ("old read-a read-b start-kill delete", {RESURRECTED}),
        ("old read-a new", set()),
        ("old read-a new read-b", set()),
        ("old read-a read-b timed-out-new", set()),
        ("old read-a read-b failed-new", set()),
        ("timed-out-old read-a read-b new", set()),
        ("old read-a read-b new timed-out-old", set()),
        ("old read-a read-b start-kill stop-kill new", set()),
        ("start-clock old stop-clock read-a read-b new", set()),
        ("start-clock-strobe old read-a read-b delete", set()),
    ],
)
def test_an_eventual_write_must_win_once_all_nodes_agreed(rows: str, anomalies: set[str]) -> None:
    verdict = run_checker(CheckerCall("eventual-register"), overwritten(*rows.split()))
    assert (set(verdict.anomalies), verdict.valid) == (anomalies, "invalid" if anomalies else "valid")


@pytest.mark.parametrize(
    ("deletes", "anomalies"),
    [([[2, "k", None]], set()), ([], {"gap"}), ([[2, "k", None], [3, "other", None]], {"unexpected"})],
)
def test_a_watch_delivers_exactly_the_deletes(deletes: list[Any], anomalies: set[str]) -> None:
    response = {"from": 0, "to": 3, "events": [[1, "k", 7], *deletes]}
    history = in_sequence(("write", "k", 7), ("delete", "k", [None, 2]), ("watch", None, response))
    verdict = run_checker(CheckerCall("watch"), history)
    assert (set(verdict.anomalies), verdict.valid) == (anomalies, "invalid" if anomalies else "valid")
