"""What nodes hold, compared at equal positions, on nodes that are feigned."""

import asyncio

import pytest

from splitbrain.harness.clusters.real import replicas as module
from splitbrain.harness.clusters.real.replicas import ReplicaWatch
from splitbrain.harness.run.checks.nodes.replicas import check_replicas
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.replicas import POSITIONS_MAX, Replicas


def judged(replicas):
    (check,) = check_replicas(RunRecord(replicas=replicas))
    return check.valid, " ".join(check.lines), check.details["positions_compared"]


def compared(*told):
    replicas = Replicas()
    for at_s, (node, digests) in enumerate(told):
        replicas.take(node, digests, at_s * 10**9)
    return judged(replicas)


def test_equal_positions_are_compared_and_no_others():
    behind = ("n2", {"entry 7": "old"})
    ahead = ("n1", {"entry 9": "new"})
    valid, said, positions = compared(ahead, behind)
    assert (valid, positions) == ("unknown", 0)
    assert said.endswith(
        "no two nodes reported their state at the same position; the last were n1 at entry 9, n2 at entry 7"
    )
    assert compared(ahead, behind, ("n2", {"entry 9": "new"})) == ("valid", "", 1)
    valid, said, _ = compared(ahead, behind, ("n2", {"entry 9": "other"}))
    assert valid == "invalid"
    assert "n2 holds data different from n1 at entry 9, seen at 2.000 s" in said


def test_who_is_alone_and_what_differs_is_named():
    state = {f"key {number}": "a" for number in range(9)}
    other = dict.fromkeys(state, "b")
    _, said, positions = compared(
        ("n3", {"entry 7": other | {"clock": "0"}}),
        ("n1", {"entry 7": state | {"clock": "0"}}),
        ("n2", {"entry 7": state | {"clock": "0"}}),
    )
    assert said == (
        "n3 holds data different from n1, n2 at entry 7, seen at 1.000 s they differ in: key 0, key 1, key 2, key 3, "
        "key 4 and 4 more"
    )
    assert positions == 1


def test_a_key_that_one_node_lacks_differs():
    _, said, _ = compared(("n1", {"1": {"x": "a", "y": "b"}}), ("n2", {"1": {"x": "c", "z": "d"}}))
    assert said.endswith("they differ in: x, y (absent on n2), z (absent on n1)")


def test_old_positions_are_forgotten():
    replicas = Replicas()
    for position in range(3 * POSITIONS_MAX):
        replicas.take("n1", {f"entry {position}": "a"}, 0)
    replicas.take("n2", {"entry 0": "b"}, 0)
    assert judged(replicas)[0] != "invalid"
    replicas.take("n2", {f"entry {3 * POSITIONS_MAX - 1}": "b"}, 0)
    assert judged(replicas)[0] == "invalid"


def test_a_system_that_does_not_tell_is_not_judged():
    assert check_replicas(RunRecord()) == ()


class Nodes:
    """Each answers one thing after the other, and the last one for ever."""

    def __init__(self, **answers):
        self.answers = answers
        self.asked = 0

    async def ask(self, node):
        self.asked += 1
        first, *rest = self.answers[node]
        if rest:
            self.answers[node] = rest
        return first

    def settled(self):
        watch = ReplicaWatch(tuple(self.answers), self.ask, lambda: 0)
        asyncio.run(watch.settle())
        return judged(watch.replicas)


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr(module, "SETTLE_PAUSE_S", 0.001)


def test_at_the_end_nodes_are_asked_until_they_are_equally_far():
    nodes = Nodes(n1=[{"9": "a"}], n2=[{"7": "b"}, None, {"9": "a"}], n3=[None])
    assert nodes.settled() == ("valid", "", 1)
    assert nodes.asked == 9


def test_an_old_position_that_all_share_is_not_the_end():
    """What was done since then is to be compared, too."""
    start = {"1": "a"}
    nodes = Nodes(n1=[{"9": "b"} | start], n2=[{"8": "b"} | start, {"9": "c"} | start])
    assert nodes.settled()[0] == "invalid"


def test_servers_that_cannot_tell_are_asked_once():
    """As those of earlier versions; the report says that nothing was compared."""
    nodes = Nodes(n1=[None], n2=[None])
    assert nodes.settled() == ("valid", "replicas were not compared: no node reported its state", 0)
    assert nodes.asked == 2


def test_a_system_that_fails_to_tell_is_no_pass():
    assert Nodes(n1=[None], n2=["ValueError: no such table"]).settled() == (
        "unknown",
        "replicas were not compared: no node reported its state (n2: ValueError: no such table)",
        0,
    )


def test_nodes_that_never_meet_do_not_hold_up_the_run(monkeypatch):
    monkeypatch.setattr(module, "SETTLE_S", 0.05)
    assert Nodes(n1=[{"9": "a"}], n2=[{"7": "b"}]).settled()[2] == 0


def test_a_difference_ends_the_questions(monkeypatch):
    monkeypatch.setattr(module, "INTERVAL_S", 0)
    monkeypatch.setattr(module, "PAUSE_FACTOR", 0)
    nodes = Nodes(n1=[{"9": "a"}], n2=[{"8": "a"}, {"9": "b"}])
    watch = ReplicaWatch(("n1", "n2"), nodes.ask, lambda: 0)
    asyncio.run(asyncio.wait_for(watch.watch(), 10))
    assert judged(watch.replicas)[0] == "invalid"
    assert nodes.asked == 4
