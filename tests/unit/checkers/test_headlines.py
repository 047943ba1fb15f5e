"""The first line of an invalid verdict names the anomaly; the JSON form does not depend on it."""

import json
import typing

import msgspec
import pytest

import splitbrain
from splitbrain.checkers.verdict import Verdict, excerpts, merge
from splitbrain.checkers.verdict.words import with_model
from tests.tiers import failing_plan


def serial(*operations):
    """Return a history in which each ``(f, argument, result)`` completes before the next begins."""
    return [
        {"process": process, "type": kind, "f": f, "value": value}
        for process, (f, argument, result) in enumerate(operations)
        for kind, value in (("invoke", argument), ("ok", result))
    ]


STALE = serial(("write", 1, 1), ("write", 2, 2), ("read", None, 1))


@pytest.mark.parametrize(
    ("history", "model", "anomaly"),
    [
        (STALE, "etcd-register", "stale read"),
        (serial(("write", 1, 1), ("write", 2, 2), ("cas", [1, 3], [1, 3])), "etcd-register", "lost write"),
        (serial(("write", 1, 1), ("cas", [7, 3], [7, 3])), "etcd-register", "impossible cas"),
        (serial(("write", 1, 1), ("read", None, 7)), "register", "value never written"),
        (serial(("enqueue", 1, 1), ("dequeue", None, 2)), "fifo-queue", "impossible dequeue"),
        (serial(("put", "a", "a"), ("get", None, None)), "string-kv", "impossible get"),
    ],
)
def test_a_linearizability_violation(history, model, anomaly):
    verdict = splitbrain.check(history, model)
    assert verdict.lines()[0].startswith(f"invalid: not linearizable ({anomaly}) {with_model(model)}: ")
    assert not [field for field in verdict.to_json() if "anomal" in field]


def test_a_long_history_is_named_by_its_counterexample(monkeypatch):
    monkeypatch.setattr(excerpts, "WHOLE_EVENTS", 0)
    monkeypatch.setattr(excerpts, "EVENTS_MAX", 0)
    assert splitbrain.check(STALE, "register").anomaly_names == ("stale read",)


def transactions(*steps):
    return serial(*(("txn", one, one) for one in steps))


WRITE_SKEW = ([["r", "x", []], ["append", "y", 1]], [["r", "y", []], ["append", "x", 1]])


def test_an_isolation_violation():
    headline = splitbrain.check(transactions(*WRITE_SKEW), "serializable").lines()[0]
    assert headline.startswith("invalid: violates serializable (G2-item) with checker list-append: ")


def test_an_allowed_anomaly_is_not_named():
    history = transactions(*WRITE_SKEW, [["append", "z", 1], ["r", "z", []]])
    verdict = splitbrain.check(history, "snapshot-isolation")
    assert verdict.lines()[0].startswith("invalid: violates snapshot-isolation (internal) ")


def test_a_checker_without_a_model():
    verdict = splitbrain.check(serial(("add", 1, 1), ("read", None, [])), checkers="set")
    assert verdict.lines()[:2] == [
        "invalid: set check failed (lost), 2 operations checked",
        "  definition of lost: an acknowledged element disappeared",
    ]


def test_a_merged_verdict_leads_with_its_first_failure():
    merged = merge([Verdict(valid="valid", checker="revisions"), splitbrain.check(STALE, "register")])
    assert merged.lines()[0] == "invalid: not linearizable (stale read)"


def test_a_run_names_the_anomaly_of_its_signature(tmp_path):
    config = splitbrain.Config(bug="follower-stale-read", time_limit_s=3, faults=())
    run = splitbrain.run(failing_plan(config), store_in=tmp_path)
    assert "invalid: not linearizable (stale read) as a register with compare-and-set" in run.report


def test_an_unknown_verdict_is_plain_data_with_resolvable_type_hints():
    verdict = splitbrain.check(serial(("frob", 1, 1)), checkers="echo")
    assert (
        "supports only these operations: echo. Operation [0..1] is 'frob'"
        in json.loads(msgspec.json.encode(verdict))["cause"]
    )
    assert "figure" in typing.get_type_hints(Verdict)
    assert typing.get_type_hints(splitbrain.check)["return"] is Verdict
