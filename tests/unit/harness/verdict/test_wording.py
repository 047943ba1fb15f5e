"""Reworded messages keep their failure signatures, and the names in them are explained."""

from splitbrain.checkers import Op
from splitbrain.harness.plan.liveness import LivenessRecord
from splitbrain.harness.plan.operations import LivenessPlan
from splitbrain.harness.timeline.explanation import INVARIANTS
from splitbrain.harness.verdict import judge
from splitbrain.harness.verdict.invariants import RULES
from splitbrain.harness.verdict.signature import describe, signature


def test_liveness_keeps_its_signature():
    plan = LivenessPlan(("n1", "n2"), (), (), 3, 10_000, by_kind=True)
    check = judge.check_liveness(LivenessRecord(plan, answered={0: 1, 1: 3}))
    text = signature([check], "raft")
    assert text == (
        "liveness: no progress: # of # clients of a healthy majority did not get # operations answered within # s "
        "(raft)"
    )
    assert describe(text) == "liveness check failed (a healthy majority made no progress)"
    assert check.lines[0].endswith("but 1 of 2 did not")


def test_stats_keeps_its_signature():
    check = judge.check_operations([Op(0, 0, 0, "invoke", "read"), Op(1, 1, 0, "fail", "read")])
    assert signature([check], "raft") == "stats: unknown: outcomes of operations, # operation (raft)"
    assert check.lines[0].startswith("no read ever succeeded")


def test_every_invariant_has_a_rule():
    assert RULES.keys() == INVARIANTS.keys()
