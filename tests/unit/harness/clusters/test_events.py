"""Logs of nodes become events on the clock of the run."""

import json

import pytest

from splitbrain.harness.clusters.real import events
from splitbrain.harness.clusters.real.leaders import ClaimRecorder
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.clusters.real.run_loop import RunLoop
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.drivers.raft.service import RaftService
from splitbrain.harness.run.checks.nodes.election_safety import violations
from splitbrain.harness.store.node_events import NodeEvent, encode


def line(mono_ns, event, **fields):
    return (
        json.dumps({"ts": "x", "mono_ns": mono_ns, "level": "info", "node": "?", "event": event, **fields})
        + "\n"
    )


def test_events_of_machines_with_clocks_of_their_own_are_in_order(tmp_path):
    (tmp_path / "n1.log").write_text(
        line(1_500_000_000, "leader", term=2)
        + "Traceback (most recent call last):\n{}\n[1]\n"
        + line(4_000_000_000, "deposed")
    )
    (tmp_path / "n2.log").write_text(line(902_000_000_000, "candidate", term=3))
    ahead_ns = {"n1": 0, "n2": 900_000_000_000, "n3": 0}
    nodes = {
        name: RealNode(name, tmp_path / f"{name}.log", ahead_ns=ahead) for name, ahead in ahead_ns.items()
    }
    loop = RunLoop()
    loop.opened_ns = 1_000_000_000
    rows = [
        json.loads(row)
        for row in encode(events.EventStream(RaftService(), nodes, loop).recorded()).splitlines()
    ]
    assert rows == [
        {"at_s": 0.5, "node": "n1", "event": "leader", "term": 2},
        {"at_s": 1.0, "node": "n2", "event": "candidate", "term": 3},
        {"at_s": 3.0, "node": "n1", "event": "deposed"},
    ]


def test_two_logged_leaders_of_one_term_are_a_violation():
    def found(*rows):
        return violations(NodeEvent(at_s, node, "leader", {"term": term}) for at_s, node, term in rows)

    assert found() is None
    assert found((0.1, "n1", 1), (0.5, "n2", 2), (0.7, "n2", 2)) == []
    assert found((0.1, "n1", 1), (0.5, "n2", 2), (0.75, "n3", 2), (1, "n1", 4), (2, "n2", 4)) == [
        InvariantViolation(
            "Election Safety", "term 2 had 2 leaders: n2 from 0.500 s, n3 from 0.750 s; so had 1 other terms"
        )
    ]


@pytest.mark.parametrize(
    ("n1", "n2", "is_violated"),
    [
        pytest.param([7, 7, 7], [None, 7, 7], True, id="at once"),
        pytest.param([7, 7, None, None], [None, None, 7, 7], True, id="one after the other"),
        pytest.param([0, 0], [0, 0], True, id="term 0"),
        pytest.param([7, 7, 7], [None, 8, 8], False, id="a deposed leader"),
        pytest.param([7, 7, 8, None], [None, None, 8, 8], False, id="role and term from different moments"),
        pytest.param([7, 7, None, None], [None, 7, 7, 8], False, id="a term that lags"),
        pytest.param([True, True], [True, True], False, id="no terms"),
    ],
)
def test_election_safety_of_polled_nodes(tmp_path, n1, n2, is_violated):
    nodes = {name: RealNode(name, tmp_path / name) for name in ("n1", "n2")}
    stream = events.EventStream(RaftService(), nodes, RunLoop())
    first, second = (ClaimRecorder(node, stream) for node in nodes.values())
    for one, other in zip(n1, n2, strict=True):
        first.take(one)
        second.take(other)
    assert bool(violations(stream.recorded())) == is_violated
