"""One failure does not end the search for a second, and what could not be examined is no pass."""

import pytest
from msgspec.structs import replace

import splitbrain
from splitbrain import Op
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.linear import anomalies
from splitbrain.checkers.models import model_by_name
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.failures import failures_of
from splitbrain.harness.run.checks.history.linearizable import check_model
from splitbrain.harness.run.checks.history.workload import check_with
from splitbrain.harness.run.checks.nodes.completion import check_harness
from splitbrain.harness.run.checks.progress.request_counts import Requests
from splitbrain.harness.search.nightly.migrations import is_renamed
from splitbrain.harness.search.reproduce.corpus import FailureRecord
from splitbrain.harness.search.subjects.base import Result, result_of
from splitbrain.harness.search.subjects.circumstances import with_circumstances
from splitbrain.harness.store.facts import RunRecord
from splitbrain.nemesis.node_exits import NodeExit
from tests.support.figures import all_figures

REGISTER = model_by_name("etcd-register")


def history(*steps):
    """A step is (f, key, value), and may add its outcome and its revision."""
    ops = []
    for f, key, value, *rest in steps:
        outcome, revision = (*rest, *("ok", None)[len(rest) :])
        ops.append(Op(len(ops), len(ops), 0, "invoke", f, key, None if f == "read" else value))
        ops.append(Op(len(ops), len(ops), 0, outcome, f, key, value, revision=revision))
    return ops


def stale(key):
    return [("write", key, 1), ("write", key, 2), ("read", key, 1), ("read", key, 2)]


def names(check, ops=()):
    return {failure.anomaly for failure in failures_of([check], ops, RunRecord())}


def test_every_kind_on_the_last_of_many_failing_keys_is_found():
    last = [("read", "z", 9), ("write", "z", 3, "fail"), ("read", "z", 3), *stale("z"), ("cas", "z", [1, 4])]
    ops = history(*(step for key in range(150) for step in stale(f"k{key}")), *last)
    check = check_model(ops, REGISTER, load_end_ns=10**9)
    assert names(check, ops) == {"stale read", "value never written", "read of a failed write", "lost write"}
    assert result_of(0, [check], "db").excused().valid == "valid"


@pytest.mark.parametrize(("others", "name"), [(stale("y"), "stale read"), ([], "lost write")])
def test_a_stale_read_of_a_concurrent_write_is_no_loss(others, name):
    ops = history(("write", "x", 1), ("write", "x", 2), ("read", "x", 1), *others, ("read", "x", 2))
    ops[1:4] = replace(ops[2], process=1), replace(ops[3], process=1), ops[1]
    ops = [replace(op, index=index, time_ns=index) for index, op in enumerate(ops)]
    assert names(check_model(ops, REGISTER, load_end_ns=len(ops) - 3), ops) == {name}


def test_a_search_that_ends_early_leaves_an_accepted_run_unknown(monkeypatch):
    monkeypatch.setattr(anomalies, "_SEARCHES_MIN", 1)
    monkeypatch.setattr(anomalies, "_RESEARCHED_EVENTS_MAX", 1)
    check = check_model(history(*stale("x"), ("read", "x", 9)), REGISTER, load_end_ns=10**9)
    assert result_of(0, [check], "db").excused().code == "over-budget"


def test_a_set_has_a_signature_for_each_anomaly():
    ops = history(("add", None, 1), ("add", None, 2), ("read", None, [2, 7]))
    check = check_with(ops, CheckerCall("set"))
    assert names(check, ops) == {"lost", "unexpected"}
    assert len(result_of(0, [check], "db").by_bug()) == 2


@pytest.mark.parametrize(("outcome", "count"), [("ok", 1), ("fail", 2)])
def test_transactions_are_checked_again_with_their_anomaly_allowed(outcome, count):
    steps = [("txn", None, [["append", "z", 1]], outcome), ("txn", None, [["r", "z", [1]]])]
    for x, y in ("ab", "cd"):
        steps += [
            ("txn", None, [["r", x, []], ["append", y, 1]]),
            ("txn", None, [["r", y, []], ["append", x, 1]]),
        ]
    ops = history(*steps, ("txn", None, [["r", key, [1]] for key in "abcd"]))
    check = check_with(ops, CheckerCall("list-append", {"model": "serializable"}))
    assert (names(check, ops), check.unexamined) == (set(("G2-item", "G1a")[:count]), None)


@pytest.mark.parametrize(("revision", "bugs"), [(3, 1), (2, 2)])
def test_a_stale_read_excuses_only_the_revisions_of_reads(revision, bugs):
    ops = history(*((*step, "ok", step[2]) for step in stale("x")), ("write", "y", 1, "ok", revision))
    checks = [check_model(ops, REGISTER, load_end_ns=10**9), check_with(ops, CheckerCall("revisions"))]
    result = with_circumstances(result_of(0, checks, "db"), checks, (), ops, ())
    assert ("revisions" in result.broken, len(result.by_bug()) >= 2) == (True, bugs == 2)


@pytest.mark.parametrize(("code", "valid"), [("nothing-to-check", "valid"), ("over-budget", "unknown")])
def test_an_accepted_failure_excuses_missing_observations_but_no_unchecked_ones(code, valid):
    checks = [Check("recovery", "invalid", ("stuck",)), Check("linearizable", "unknown", code=code)]
    assert result_of(0, checks, "db").excused().valid == valid


def test_many_crashes_of_one_kind_hide_no_other():
    exits = [NodeExit("n1", number, "status", "n1 exited", error="full") for number in range(20)]
    record = RunRecord(
        exits=[*exits, NodeExit("n2", 1, "status", "n2 exited", error="corrupt")], problems=["exit"]
    )
    assert len(result_of(0, [check_harness(record)], "db").signatures) == 2


@pytest.mark.parametrize(
    ("old", "release", "is_same"),
    [
        ("harness: crash: / (db)", "0.8.0", True),
        ("harness: crash: started / table full (db)", "0.8.0", True),
        ("harness: crash: log corrupt (db)", "0.8.0", False),
        ("harness: crash: / (db)", splitbrain.__version__, False),
        ("logs: table full (db)", "0.8.0", False),
    ],
)
def test_only_evidence_of_a_renaming_carries_an_acceptance_over(old, release, is_same):
    failure = FailureRecord(suite="db", signature=old, since="", found_by=release)
    assert is_renamed(failure, Result(0, "invalid", "harness: crash: table full (db)")) == is_same


@pytest.mark.parametrize(("check", "is_broken"), [("recovery", False), ("linearizable", True)])
def test_an_accepted_outage_explains_the_errors_of_a_kind_of_request(check, is_broken):
    figures = all_figures(isolated_errors={"add": {"SERVFAIL": 30}})
    result = Result(0, "invalid", broken=(check,), figures=figures)
    assert bool(result.excused().figures[Requests].broken()) == is_broken
