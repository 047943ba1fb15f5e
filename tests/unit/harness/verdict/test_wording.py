"""Reworded messages keep their failure signatures, and the names in them are explained."""

import re
from typing import get_args

import pytest

from splitbrain.checkers import Op
from splitbrain.harness.config import Config
from splitbrain.harness.plan import draw
from splitbrain.harness.plan.liveness import LivenessRecord
from splitbrain.harness.plan.operations import LivenessPlan
from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.record.replicas import Replicas
from splitbrain.harness.report.timeline.explanation import INVARIANTS
from splitbrain.harness.verdict import judge
from splitbrain.harness.verdict.invariants import RULES
from splitbrain.harness.verdict.signature import describe, signature
from splitbrain.nemesis.plan.descriptions import describe_events, describe_heal, describe_injection
from splitbrain.nemesis.plan.impacts import Now, resolve
from splitbrain.nemesis.plan.kinds import FAULTS
from splitbrain.nemesis.target import EventKind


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


def test_replicas_keep_their_signature():
    replicas = Replicas()
    replicas.take("n1", {"entry 9": "a"}, 0)
    replicas.take("n2", {"entry 9": "b"}, 0)
    (check,) = judge.check_replicas(RunRecord(replicas=replicas))
    assert (
        signature([check], "raft")
        == "replicas: n# holds another state than n# at entry #, seen at # s (raft)"
    )
    assert check.lines[0].startswith("n2 holds data different from n1")


@pytest.mark.parametrize("kind", FAULTS)
def test_every_built_in_fault_is_described_in_words(kind):
    plan = draw(Config(seed=1, faults=tuple(dict.fromkeys((kind, "membership"))), rate_hz=1))
    for event in plan.faults:
        stored = resolve(event.fault, plan.nodes, Now(leader="n1")).description
        for text in (describe_injection(stored), describe_heal(stored)):
            assert text != stored
            assert not re.search(r"n\d n\d|\(in\)|\(out\)|\||\d\+\d|  | $", text), text


def test_every_cluster_event_is_described_in_words():
    assert '"' not in describe_events(dict.fromkeys(get_args(EventKind), 2))
