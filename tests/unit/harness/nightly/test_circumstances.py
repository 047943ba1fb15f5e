"""Circumstances distinguish two bugs with one signature, so that an accepted bug hides no other."""

from types import SimpleNamespace

import pytest

from splitbrain.checkers import Op
from splitbrain.checkers.models import model_by_name
from splitbrain.harness.clusters.real.log_patterns import MATCHES_MAX, LogPatterns
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.nightly.triage import difference
from splitbrain.harness.record.circumstance import Circumstance
from splitbrain.harness.record.node_events import NodeEvent
from splitbrain.harness.subjects.base import Result, result_of
from splitbrain.harness.subjects.circumstances import with_circumstances
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.linearizable import check_model

PANIC = Check("logs", "invalid", (), {"anomaly": "panic"})
CRASH = Check("harness", "unknown", (), {"anomaly": "crash: out of range"})


def parse(text):
    return frozenset(map(Circumstance, text.split()))


@pytest.mark.parametrize(
    ("steps", "election_s", "expected"),
    [
        ("n2", 99, "no-fault follower"),
        ("n1 fault", 99, "no-fault leader"),
        ("fault n1", 99, "after-fault leader"),
        ("fault n1 n2", 99, "after-fault leader follower"),
        ("n2", 2.9, "after-fault"),
    ],
)
def test_the_circumstances_of_stale_reads_through_these_nodes(steps, election_s, expected):
    ops = []
    for step in steps.split():
        lines = [
            (0, "invoke", "write", 1),
            (0, "ok", "write", 1),
            (0, "invoke", "read", None),
            (0, "ok", "read", None),
        ]
        for process, kind, f, value in (
            [("nemesis", "info", "start-kill", None)] if step == "fault" else lines
        ):
            ops.append(Op(len(ops), len(ops) * 10**9, process, kind, f, key=step, value=value, node=step))
    events = [
        NodeEvent(0, "n2", "started"),
        NodeEvent(0, "n1", "leader"),
        NodeEvent(election_s, "n3", "leader"),
    ]
    checks = [check_model(ops, model_by_name("kv"), load_end_ns=10**12)]
    result = with_circumstances(result_of(0, checks, "db"), checks, (), ops, events)
    assert result.circumstances_of("linearizable: stale read (db)") == parse(expected)


@pytest.mark.parametrize(
    ("saved", "seen", "state", "differs"),
    [
        ("after-fault", "no-fault", "known", True),
        ("no-fault", "after-fault", "known", False),
        ("after-fault leader", "after-fault leader follower", "known", True),
        ("after-fault leader", "after-fault", "known", False),
        ("after-fault", "after-fault follower", "known", False),
        ("no-fault follower", "no-fault leader", "known", True),
        ("no-fault follower", "after-fault leader", "known", False),
        ("no-fault follower", "after-fault leader", "not-reproduced", True),
    ],
)
def test_only_an_evident_difference_counts(saved, seen, state, differs):
    recheck = SimpleNamespace(
        saved=SimpleNamespace(circumstances=parse(saved)), finding=SimpleNamespace(state=state)
    )
    assert bool(difference(recheck, Result(0, "invalid", "a", circumstances={"a": parse(seen)}))) is differs


@pytest.mark.parametrize(("node", "at_s", "bugs"), [("n1", 1.1, 1), ("n1", 9, 2), ("n2", 1.1, 2)])
def test_a_crash_is_another_bug_unless_its_node_has_just_panicked(node, at_s, bugs):
    events = [NodeEvent(1, "n1", "panic"), NodeEvent(at_s, node, "exited")]
    assert len(with_circumstances(result_of(0, [PANIC, CRASH], "db"), (), (), (), events).by_bug()) == bugs


@pytest.mark.parametrize(
    ("bug", "unknown", "valid"),
    [(PANIC, "set", "unknown"), (CRASH, "set", "valid"), (CRASH, "stats", "unknown")],
)
def test_an_accepted_crash_excuses_a_missing_verdict_but_not_a_lack_of_successes(bug, unknown, valid):
    assert result_of(0, [bug, Check(unknown, "unknown")], "db").excused().valid == valid


def test_a_frequent_panic_does_not_hide_a_later_one(tmp_path):
    (log := tmp_path / "n1.log").write_text(
        "".join(f"panic: gap at {n}\n" for n in range(99)) + "panic: null\n"
    )
    matches = LogPatterns(["panic"], {"n1": RealNode("n1", log)}).search()
    assert [match.message for match in matches[MATCHES_MAX:]] == ["panic: null"]
