"""Circumstances distinguish two bugs with one signature, so that an accepted bug hides no other."""

from types import SimpleNamespace

import pytest

from splitbrain.checkers import Op
from splitbrain.checkers.models import model_by_name
from splitbrain.harness.clusters.real.log_patterns import MATCHES_MAX, LogPatterns
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.history.linearizable import check_model
from splitbrain.harness.search.nightly import settings
from splitbrain.harness.search.nightly.acceptance import Acceptance, difference, entry_of
from splitbrain.harness.search.nightly.findings import Finding
from splitbrain.harness.search.reproduce.corpus import VERSION, FailureRecord, Saved
from splitbrain.harness.search.subjects.base import BugDetails, Result, result_of
from splitbrain.harness.search.subjects.circumstances import with_circumstances
from splitbrain.harness.store.circumstance import Circumstance
from splitbrain.harness.store.node_events import NodeEvent

STALE = "linearizable: stale read (db)"
PANIC = Check("logs", "invalid", (), {"anomaly": "panic"})
CRASH = Check("harness", "unknown", (), {"anomaly": "crash: out of range"}, is_crash=True)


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


def run_of(steps, nodes=1, checks=()):
    """Return the result of steps such as `w:a:1` (a write), `r:a:1:n2` (a read through n2), `kill` and `end`.

    Each takes a second. The reads after `end` are final. n1 leads, and `elect` makes n2 the leader.
    """
    ops, end_ns = [], 10**12
    events = [*(NodeEvent(0, f"n{n + 1}", "started") for n in range(nodes)), NodeEvent(0, "n1", "leader")]
    for at_s, step in enumerate(steps.split(), 1):
        kind, key, value, node, *_ = *step.split(":"), *["n1"] * 3
        if kind == "kill":
            ops.append(Op(len(ops), at_s * 10**9, "nemesis", "info", "start-kill"))
        elif kind == "elect":
            events.append(NodeEvent(at_s + 0.9, "n2", "leader"))
        elif kind == "end":
            end_ns = at_s * 10**9
        else:
            f = {"w": "write", "r": "read", "d": "delete", "c": "cas"}[kind]
            value = None if value == "-" else [int(value), 9] if f == "cas" else int(value)
            ops.append(Op(len(ops), at_s * 10**9, 0, "invoke", f, key=key, value=value, node=node))
            outcome = {"type": "fail", "error": "mismatch"} if f == "cas" else {"type": "ok"}
            ops.append(Op(len(ops), at_s * 10**9 + 1, 0, f=f, key=key, value=value, node=node, **outcome))
    checks = [check_model(ops, model_by_name("etcd-register"), load_end_ns=end_ns), *checks]
    return with_circumstances(result_of(0, checks, "db"), checks, (), ops, events)


@pytest.mark.parametrize(
    ("steps", "nodes", "is_lost"),
    [
        ("w:a:1 w:a:2 kill r:a:1 end r:a:1", 3, True),
        (
            "w:a:1 w:b:1 kill r:b:-:n3 w:b:2 r:b:2 end r:a:-",
            3,
            True,
        ),  # b is overwritten, but a proves the loss
        ("w:a:1 w:b:1 kill r:b:- r:b:1 end r:a:-", 3, False),  # b's stale read is another bug
        ("w:a:1 w:a:2 kill r:a:1 w:a:3 r:a:1 r:a:3 end r:a:1", 1, False),  # and so is a's second
        ("w:a:1 w:a:2 kill r:a:1 w:a:2 r:a:2", 1, True),  # the value is written again
        ("w:a:1 d:a:- kill r:a:1 r:a:1", 1, True),
        ("w:a:1 d:a:- kill r:a:1 r:a:-", 1, False),
        ("w:a:1 kill c:a:1 w:a:2", 1, True),
        ("w:a:1 kill c:a:1 r:a:1", 1, False),
        ("kill w:a:1 r:a:- w:a:2", 1, False),  # nothing has happened that could lose it
        ("w:a:1 kill r:a:- w:a:2", 3, True),
        ("w:a:1 kill r:a:-:n3 w:a:2", 3, False),  # a follower
        ("w:a:1 elect r:a:- r:a:- w:a:2", 3, False),  # a deposed leader
        ("w:a:1 elect r:a:-:n2 w:a:2", 3, False),  # a new leader
        ("w:a:1 elect r:a:-:n2 r:a:-:n2 w:a:2", 3, True),
        ("w:a:1 elect r:a:-:n2 r:a:1 r:a:-:n2 end r:a:-:n2", 3, True),  # only the deposed leader still has it
        ("w:a:1 w:b:1 elect r:b:- r:b:1:n2 end r:a:-:n2", 3, False),
        ("w:b:1 elect w:a:1 r:b:- r:b:1:n2 end r:a:-:n2", 3, True),  # it has also acknowledged the lost write
    ],
)
def test_the_stale_reads_of_lost_values(steps, nodes, is_lost):
    assert (Circumstance.LOST_VALUE in run_of(steps, nodes).circumstances_of(STALE)) is is_lost


def test_a_broken_invariant_shows_that_a_new_leader_has_lost_a_value():
    broken = Check("invariants", "invalid", (), {"anomaly": "Leader Completeness"})
    assert Circumstance.LOST_VALUE in run_of("w:a:1 elect r:a:-:n2 w:a:2", 3, [broken]).circumstances_of(
        STALE
    )


def test_each_bug_of_a_run_has_its_own_evidence():
    lost = run_of("w:a:1 w:b:1 kill r:b:- r:b:1 end r:a:-")
    stale = lost.as_bug(STALE)
    assert ["lost write" in result.evidence[0] for result in (lost, stale)] == [True, False]
    assert "[2], [5]" in stale.evidence[-1]
    assert stale.as_bug(lost.signature) == lost


@pytest.mark.parametrize(
    ("steps", "listed", "is_excused"),
    [
        ("w:a:1 kill r:a:- w:a:2", None, True),
        ("w:a:1 kill r:a:- r:a:1", None, False),
        ("w:a:1 kill r:a:- r:a:1", "after-fault", True),
        ("w:a:1 kill r:a:- r:a:1", "after-fault lost-value", False),
        ("w:a:1 r:a:- r:a:1", "after-fault", False),
        ("w:a:1 r:a:- end r:a:-", None, False),  # this loss needs no fault
    ],
)
def test_the_folder_of_a_lost_write_judges_stale_reads_without_a_night(tmp_path, steps, listed, is_excused):
    (file := tmp_path / "splitbrain.toml").write_text('[suites.s]\n[accept]\nloss = "known"')
    config, signature = settings.read(file), "linearizable: lost write (db)"
    others = {STALE: tuple(parse(listed))} if listed else {}
    record = FailureRecord(
        suite="s", signature=signature, since="", found_by="", version=VERSION, other_signatures=others,
        circumstances=(Circumstance.AFTER_FAULT,),
    )  # fmt: skip
    saved = Saved(tmp_path / "loss", record, None)
    finding = Finding("s", "loss", signature, "unclear", "", saved=saved, entry=entry_of(config, saved))
    assert (Acceptance(config, [finding]).entry_for(run_of(steps).as_bug(STALE)) == "loss") is is_excused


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
    finding = SimpleNamespace(saved=SimpleNamespace(circumstances_of=lambda _: parse(saved)), state=state)
    assert (
        bool(
            difference(
                finding, Result(0, "invalid", "a", bug_details=BugDetails(circumstances={"a": parse(seen)}))
            )
        )
        is differs
    )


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
