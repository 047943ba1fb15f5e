"""Counts that differ from each other say why, and a page names the guarantee that was checked."""

from types import SimpleNamespace

import pytest

from splitbrain.checkers import Op
from splitbrain.harness.definition.config import Config, Resolved
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.report.timeline.explanation import broken_promise
from splitbrain.harness.run.checks import report
from splitbrain.harness.run.checks.history import agreement
from splitbrain.harness.run.checks.history.workload import check_workload
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.harness.search.sweep.checklist import Checklist


def fault(name, start_s=None, *, is_armed=False):
    return SimpleNamespace(id=name, kind="kill", start_s=start_s, is_armed=is_armed)


@pytest.mark.parametrize(
    ("events", "text"),
    [
        ([fault("a", 1), fault("b", 2)], "2 injected"),
        ([fault("a", 1), fault("b")], "1 of 2 injected (1 did not fit into the run)"),
        (
            [fault("a", 1), fault("b"), fault("c")],
            "less than half: 1 of 3 injected (2 did not fit into the run)",
        ),
        (
            [fault("a", is_armed=True), fault("b", is_armed=True), fault("a.1", 1), fault("a.2", 2)],
            "1 of 2 injected, 2 times in all (1 waited for an event that did not come)",
        ),
    ],
)
def test_planned_faults_that_were_not_injected_have_a_reason(events, text):
    injections = sum(event.start_s is not None for event in events)
    assert report.fault_count(SimpleNamespace(fault_events=events, faults=injections)) == text


def test_a_run_that_was_stopped_counts_all_faults_of_its_plan():
    results = SimpleNamespace(fault_events=[fault("a", 1)], faults=1)
    assert report.fault_count(results, 3).startswith("1 of 3 injected (2 would have come")


def test_lists_of_one_length_are_told_apart():
    lists = [list(range(40)), list(range(1, 41))]
    assert agreement._shortened(lists[0], lists) == "40 elements, without 40"


def test_refused_operations_explain_why_fewer_were_checked():
    steps = enumerate(("invoke", "ok", "invoke", "fail", "invoke", "fail"))
    ops = [Op(index, index, 0, kind, "write", "k1", index // 2) for index, kind in steps]
    (check,) = check_workload(ops, resolve(Config()))
    assert check.lines[0].endswith("1 operation (of 3; the other 2 were refused)")


def test_the_checks_of_a_leader_are_not_counted_without_a_failover():
    config = Config(cluster="local", nodes=3, failover_s=0.0, restart_s=1.0)
    sweep = prepare(Resolved(config, ("failover_s",)), "campaign", variation="search")
    checklist = Checklist()
    checklist.open(Task(sweep, 0))
    assert "isolated-leader" in {entry.name for entry in checklist.entries()}
    assert "isolated-leader" not in next(checklist.overview()).text
    assert f"0 of {len(checklist.applicable())} passed" in next(checklist.overview()).text


def test_the_time_of_all_checks_follows_from_their_lengths():
    checklist = Checklist()
    checklist._lengths_s = {"no-faults": 4, "restart": 36}
    assert checklist.estimated_s() == 0
    checklist.results["no-faults"] = Result(0, "valid", wall_seconds=6)
    assert checklist.estimated_s() == 60


@pytest.mark.parametrize(
    ("check", "anomaly", "words"),
    [
        ("linearizable", "stale read", ("A read must see",)),
        ("list-append", "G2-item", ("one at a time",)),
        ("invariants", "Election Safety", ("at most one leader",)),
        ("mine.py:Mine", "G0", ("Mine found a violation",)),
    ],
)
def test_a_broken_promise_is_named(check, anomaly, words):
    assert all(word in broken_promise(check, anomaly) for word in words)
