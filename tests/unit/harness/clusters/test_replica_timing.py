"""How often replicas are polled, and which of them count as left behind, on simulated time."""

import asyncio
import contextlib
import itertools

import pytest

from splitbrain.harness.clusters.real.replicas import ReplicaWatch
from splitbrain.harness.run.checks.nodes.replicas import check_replicas
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.harness.store.facts import RunRecord
from splitbrain.nemesis.excuses import DISK_ERROR, Grant

LOAD_S, TIMEOUT_S = 20, 60
NODES = ("n1", "n2", "n3")


def now_s():
    return asyncio.get_running_loop().time()


async def watch_for(watch, duration_s):
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(watch.watch(), duration_s)


def pauses_of_n1(delay_s, **options):
    times_s = []

    async def ask(node):
        if node == "n1":
            times_s.append(now_s())
        await asyncio.sleep(delay_s(node))
        return {"1": "a"}

    sim_loop.run(watch_for(ReplicaWatch(NODES, ask, lambda: 0, **options), 70), sim_loop.SimLoop())
    return [round(later - earlier, 1) for earlier, later in itertools.pairwise(times_s)]


def test_a_silent_node_does_not_delay_the_polls_of_the_others():
    assert set(pauses_of_n1(lambda node: 5 if node == "n3" else 0)) == {2}


def test_one_slow_round_does_not_lengthen_the_pause():
    assert set(pauses_of_n1(lambda node: 0.3 if now_s() < 1 else 0)) == {2}


def test_a_fault_that_slows_all_nodes_does_not_lengthen_the_pause():
    assert set(pauses_of_n1(lambda node: 0.3, has_active_fault=lambda: True)) == {2}


def test_expensive_digests_are_polled_rarely():
    assert pauses_of_n1(lambda node: 0.3)[-3:] == [15, 15, 15]


@pytest.mark.parametrize(("failover_s", "pause_s"), [(0.1, 0.5), (0.7, 0.7), (1.5, 2), (0, 2), (None, 2)])
def test_a_quick_failover_shortens_the_pause(failover_s, pause_s):
    assert set(pauses_of_n1(lambda node: 0, failover_s=failover_s)) == {pause_s}


def test_an_error_of_a_poll_ends_the_watch():
    with pytest.raises(ZeroDivisionError):
        pauses_of_n1(lambda node: 1 / 0)


def healthy(at_s):
    return int(min(at_s, LOAD_S))


def stuck(at_s):
    return int(min(at_s, 3))


def outcome(n3, n1=healthy, n2=None, leaders=("n1",), groups=(NODES,), write=None, excuses=None):
    """Run nodes whose positions are these functions of time; return the check, and the times of the final polls."""
    position_of, polls_s = {"n1": n1, "n2": n2 or n1, "n3": n3}, set()

    async def ask(node):
        position = position_of[node](now_s())
        polls_s.add(now_s())
        return None if position is None else {f"entry {position}": "a"}

    async def main():
        watch = ReplicaWatch(NODES, ask, lambda: 0)
        await watch_for(watch, LOAD_S)
        polls_s.clear()
        if not await watch.settle():
            await watch.wait_for_laggards(groups, leaders, TIMEOUT_S, write, excuses)
        return check_replicas(RunRecord(replicas=watch.replicas))[0], polls_s

    return sim_loop.run(main(), sim_loop.SimLoop())


@pytest.mark.parametrize("leaders", [("n1",), ()], ids=["leader", "leaderless"])
def test_a_node_that_stays_behind_is_named_with_both_positions(leaders):
    check, polls_s = outcome(stuck, leaders=leaders)
    (lag,) = check.findings
    assert check.valid == "invalid"
    assert (lag.node, lag.position, lag.other, lag.other_position) == ("n3", "entry 3", "n1", "entry 20")
    assert max(polls_s) >= LOAD_S + TIMEOUT_S
    assert len(polls_s) < 40


def test_background_writes_do_not_hide_a_node_that_stays_behind():
    assert outcome(stuck, n1=int)[0].valid == "invalid"


@pytest.mark.parametrize(
    "case",
    [
        pytest.param({"n3": lambda at_s: healthy(at_s) if at_s > 75 else stuck(at_s)}, id="backoff"),
        pytest.param({"n3": lambda at_s: int(at_s / 30)}, id="slow"),
        pytest.param({"n3": lambda at_s: stuck(at_s) if at_s < 30 else None}, id="down"),
    ],
)
def test_a_node_that_moves_in_time_or_is_down_is_not_behind(case):
    assert outcome(**case)[0].valid == "valid"


@pytest.mark.parametrize(
    "case",
    [
        pytest.param({"n3": lambda at_s: min(healthy(at_s), LOAD_S - 1)}, id="lacks the last commit"),
        pytest.param({"n3": lambda at_s: int(9 * at_s), "n1": lambda at_s: int(10 * at_s)}, id="never idle"),
        pytest.param({"n3": lambda at_s: "0 of shard b"}, id="other shard"),
        pytest.param({"n3": lambda at_s: 0, "n2": lambda at_s: 0, "leaders": ("n1", "n2")}, id="idle shard"),
        pytest.param({"n3": stuck, "groups": [("n1", "n2")]}, id="no member"),
        pytest.param({"n3": stuck, "groups": [("n1", "n2"), ("n3",)]}, id="other role"),
    ],
)
def test_nodes_that_rightly_differ_do_not_hold_up_the_run(case):
    check, polls_s = outcome(**case)
    assert check.valid == "valid"
    assert max(polls_s) < LOAD_S + 7


def test_a_node_may_catch_up_only_at_the_next_write():
    writes = []

    async def write():
        writes.append(now_s())

    assert outcome(lambda at_s: healthy(at_s) if writes else stuck(at_s), write=write)[0].valid == "valid"


@pytest.mark.parametrize("leaders", [("n1",), ()], ids=["leader", "leaderless"])
@pytest.mark.parametrize(("excused", "valid"), [("n1", "invalid"), ("n2", "invalid"), ("n3", "valid")])
def test_an_excuse_covers_only_its_node_and_is_noted(leaders, excused, valid):
    check, _ = outcome(stuck, leaders=leaders, excuses={excused: DISK_ERROR})
    assert check.valid == valid
    assert check.excuses == ((Grant(DISK_ERROR, ("n3",)),) if valid == "valid" else ())


@pytest.mark.parametrize(("follows_writes", "valid"), [(False, "invalid"), (True, "valid")])
def test_a_node_that_was_wiped_after_the_last_write_must_catch_up(follows_writes, valid):
    writes = []

    async def write():
        writes.append(now_s())

    def leader(at_s):
        return healthy(at_s) + len(writes)

    def wiped(at_s):
        return leader(at_s) if at_s < LOAD_S - 1 or (writes and follows_writes) else "empty"

    assert outcome(wiped, n1=leader, write=write)[0].valid == valid


@pytest.mark.parametrize(("answers_until_s", "notes"), [(0, 0), (10, 1), (30, 1)])
def test_a_node_that_falls_silent_is_noted_but_a_witness_is_not(answers_until_s, notes):
    check, _ = outcome(lambda at_s: stuck(at_s) if at_s < answers_until_s else None)
    assert (check.valid, [line.split()[0] for line in check.lines]) == ("valid", ["n3"] * notes)


@pytest.mark.parametrize(
    ("moves", "is_delayed", "expected"), [(1, False, False), (2, False, True), (9, True, False)]
)
def test_entries_in_flight_do_not_show_that_a_node_is_still_a_member(moves, is_delayed, expected):
    async def ask(_node):
        return {str(min(int(5 * now_s()), moves)): "a"}

    watch = ReplicaWatch(NODES, ask, lambda: 0, has_active_fault=lambda: is_delayed)
    sim_loop.run(watch.observe_after_fault("n3"), sim_loop.SimLoop())
    assert watch.has_replicated_since_fault("n3") is expected
