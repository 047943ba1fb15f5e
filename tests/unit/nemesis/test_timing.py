"""Schedules that are drawn for the recovery times of a system."""

from itertools import pairwise
from random import Random
from statistics import median

import pytest

from splitbrain.nemesis.plan.kinds import FAULTS
from splitbrain.nemesis.plan.schedule import check_plan, draw, quiet_at_end_ms
from splitbrain.nemesis.plan.timing import Timing

NODES = ("n1", "n2", "n3", "n4", "n5")
DEFAULT = ("partition", "kill", "pause")
SLOW = Timing(failover_ms=10_000, restart_ms=8_000)


def plan(kinds, duration_ms, seed, timing=SLOW, *, is_packed=False):
    interval_ms = timing.slot_ms * len(kinds)
    return draw(
        kinds,
        NODES,
        duration_ms,
        lambda name: Random(f"{seed}/{name}"),
        interval_ms=interval_ms,
        timing=timing,
        is_packed=is_packed,
    )


def test_most_faults_outlast_a_failover():
    events = [event for seed in range(20) for event in plan(("partition", "pause"), 600_000, seed)]
    assert median(event.stop_ms - event.start_ms for event in events) > 1.5 * SLOW.failover_ms


@pytest.mark.parametrize("seed", range(10))
def test_the_first_partition_and_the_first_kill_depose_the_leader_alone(seed):
    partition, kill, pause = plan(DEFAULT, 270_000, seed)[:3]
    assert (partition.fault.topology, partition.fault.hearing, kill.fault.aim) == ("leader", "none", "leader")
    assert all(one.stop_ms - one.start_ms >= 1.5 * SLOW.failover_ms for one in (partition, kill))
    assert all(one.stop_ms < other.start_ms for one, other in pairwise((partition, kill, pause)))


@pytest.mark.parametrize("timing", [SLOW, Timing(1_000, 30_000), Timing(0, 2_000)])
def test_kills_leave_time_to_restart_and_to_serve(timing):
    duration_ms = 200 * timing.slot_ms
    recovering_ms = until_ms = 0
    for event in plan(("kill",), duration_ms, 1, timing):
        if event.fault.aim in ("majority", "all"):
            recovered_ms = event.stop_ms + timing.recovery_ms
        else:
            recovered_ms = event.start_ms + timing.failover_ms
        recovering_ms += max(0, recovered_ms - max(event.start_ms, until_ms))
        until_ms = max(until_ms, recovered_ms)
    assert recovering_ms < duration_ms / 2


@pytest.mark.parametrize("duration_ms", [500, 5_000, 300_000])
def test_every_kind_occurs_and_heals_in_time_however_short_the_run(duration_ms):
    for seed, name in enumerate(FAULTS):
        events = plan((name, "pause"), duration_ms, seed)
        check_plan(events, NODES)
        assert {event.kind for event in events} == {name, "pause"}
        assert max(event.stop_ms for event in events) <= duration_ms - quiet_at_end_ms(duration_ms) + 1


def test_a_triggered_fault_is_held_for_a_failover_too():
    events = plan(("isolate-new-leader",), 600_000, 0)
    assert max(event.when.hold_ms for event in events) > SLOW.failover_ms


def test_after_two_kills_of_all_nodes_two_different_majorities_serve_clients():
    for seed in range(10):
        first, first_late, second, second_late = (
            event
            for number in range(1, 5)
            for event in plan(["kill-all"], 300_000, seed)
            if event.id == f"kill-all-{number}"
        )
        assert [len(event.fault.nodes) for event in (first, first_late, second, second_late)] == [5, 2, 5, 2]
        assert set(first_late.fault.nodes).isdisjoint(second_late.fault.nodes)
        assert abs(first_late.start_ms - first.start_ms) <= 1
        assert abs(first_late.stop_ms - second.stop_ms) <= 1
        assert second.start_ms - first.stop_ms > SLOW.restart_ms + SLOW.failover_ms
        assert second_late.stop_ms - second.stop_ms > SLOW.restart_ms + SLOW.failover_ms


def test_a_packed_run_has_three_times_the_faults():
    kinds = ("partition", "partition-leader", "latency")
    calm, packed = (plan(kinds, 6_000_000, 1, is_packed=is_packed) for is_packed in (False, True))
    check_plan(packed, NODES)
    assert len(packed) > 3 * len(calm)


def test_packed_faults_take_turns_and_a_lost_majority_gets_time_to_recover():
    events = plan(DEFAULT, 6_000_000, 1, is_packed=True)
    gaps_ms = {"minority": [], "killed minority": [], "majority": []}
    for event, following in pairwise(events):
        assert event.stop_ms - event.start_ms >= SLOW.failover_ms - 1
        hit = (
            "majority"
            if len(event.fault.nodes) > 2
            else "killed minority"
            if event.kind == "kill"
            else "minority"
        )
        gaps_ms[hit].append(following.start_ms - event.stop_ms)

    assert 0 <= min(gaps_ms["minority"]) <= max(gaps_ms["minority"]) < SLOW.failover_ms
    assert min(gaps_ms["killed minority"]) >= SLOW.restart_ms
    assert min(gaps_ms["majority"]) > 2 * SLOW.recovery_ms


@pytest.mark.parametrize("name", ["kill-all", "power-loss", "succession", "mix(kill,pause)"])
def test_other_kinds_keep_their_pace_in_a_packed_run(name):
    assert plan((name,), 600_000, 1, is_packed=True) == plan((name,), 600_000, 1)
