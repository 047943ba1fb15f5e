"""Faults on real nodes: all that were planned come, within their time, and the system gets time to recover."""

import asyncio
import itertools

import pytest

from splitbrain.harness.run.faults import pace
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.store.facts import FaultRecord
from splitbrain.nemesis.plan.faults import Kill
from splitbrain.nemesis.plan.schedule import FaultEvent


def record(number, start_ms, stop_ms, kind="kill"):
    kill = Kill(aim="one", nodes=("n1",))
    return FaultRecord(
        FaultEvent(id=f"{kind}-{number}", start_ms=start_ms, stop_ms=stop_ms, fault=kill, kind=kind)
    )


def perform(records, takes_s, silent_ms=lambda now_ms: 0.0, disturbed=lambda now_ms: None, until_ms=0.0):
    """On virtual time: when each began, and when all was over."""
    begun, looked = {}, []

    async def main():
        now_ms = lambda: asyncio.get_running_loop().time() * 1000  # noqa: E731
        zero_ms = now_ms()

        async def start(one):
            begun[one.event.id] = now_ms() - zero_ms
            disturbed(now_ms() - zero_ms)
            await asyncio.sleep(takes_s)

        async def stop(_):
            await asyncio.sleep(takes_s)

        since = lambda: now_ms() - zero_ms  # noqa: E731

        async def look(one):
            looked.append(one.event.id)

        await pace.Pace(start, stop, since, lambda: silent_ms(since()), look).perform(records, until_ms)
        assert set(looked) == set(begun)
        return since()

    return begun, SimLoop().run_until_complete(main())


def test_a_quick_cluster_keeps_to_the_plan():
    begun, over_ms = perform([record(1, 100, 900), record(2, 1500, 3000), record(3, 400, 700, "pause")], 0.0)
    assert begun == {"kill-1": 100, "pause-3": 400, "kill-2": 1500}
    assert over_ms == 3000


def test_a_slow_cluster_gets_all_faults_within_the_planned_time():
    """25 of 67 came on a busy machine: the others were left out, as their time was over."""
    burst = [record(number, 300 * number, 300 * number + 200) for number in range(10)]
    others = [record(number, 400 * number, 400 * number + 300, "pause") for number in range(10)]
    last = record(99, 12_000, 14_000)
    begun, over_ms = perform([*burst, last, *others], 0.4)
    assert set(begun) == {one.event.id for one in (*burst, *others, last)}
    assert over_ms <= 14_000 + 800 + pace.HELD_MS_MIN
    assert not any(one.is_late for one in burst)


def test_what_is_too_much_is_left_out_and_not_piled_up_after_the_load():
    burst = [record(number, 30 * number, 30 * number + 20) for number in range(50)]
    begun, over_ms = perform(burst, 0.4)
    assert len(begun) == sum(not one.is_late for one in burst) < 8
    assert over_ms <= 1500 + 1200 + pace.HELD_MS_MIN


def test_a_system_that_answers_nobody_is_given_time_but_not_for_ever():
    """Two runs of three minutes were without an answer for two of them."""
    faults = [record(1, 1000, 2000), record(2, 5000, 6000), record(3, 30_000, 60_000)]
    begun, _ = perform(faults, 0.0, lambda now_ms: now_ms - 1000 if 1000 < now_ms < 7000 else 0)
    assert begun["kill-1"] == 1000
    assert 7000 + pace.REST_MS <= begun["kill-2"] <= 11_000, (
        "it answers from 7 s on, and is left alone for a while"
    )
    begun, _ = perform(
        [record(1, 1000, 2000), record(2, 4000, 5000), record(3, 50_000, 60_000)], 0.0, lambda now_ms: now_ms
    )
    assert 3000 + pace.PATIENCE_MS <= begun["kill-2"] < 20_000, "one that never recovers is to be found"


def test_faults_that_waited_for_the_system_keep_their_distance():
    """All that had waited came at once, which was the next outage, and 8 of 33 were left out."""
    kinds = ("kill", "pause", "partition", "latency")
    faults = [record(0, 500, 600)] + [
        record(number, 4000 + 700 * number, 4300 + 700 * number, kinds[number % 4]) for number in range(1, 9)
    ]
    silent_ms = lambda now_ms: now_ms - 1000 if 1000 < now_ms < 8000 else 0  # noqa: E731
    begun, _ = perform(faults, 0.0, silent_ms, until_ms=16_000)
    times_ms = sorted(begun.values())
    assert len(begun) == len(faults)
    assert times_ms[1] > 8000
    assert min(after - before for before, after in itertools.pairwise(times_ms[1:])) > 400


def test_a_storm_that_is_behind_its_time_waits_for_the_system_too():
    """Five kills came while nobody was answered, as their time had been before that, and made it 5 s."""
    storm = [record(number, 1000 + 20 * number, 1010 + 20 * number) for number in range(20)]
    begun, _ = perform(
        storm, 0.3, lambda now_ms: now_ms - 1000 if 1000 < now_ms < 6000 else 0, until_ms=30_000
    )
    assert not [at_ms for at_ms in begun.values() if 1000 + pace.OUTAGE_MS + 50 < at_ms < 6000]
    assert len(begun) == 20


def test_what_waited_may_come_after_the_last_time_of_the_plan():
    faults = [record(number, 1000 * number, 1000 * number + 500) for number in range(1, 6)]
    silent_ms = lambda now_ms: now_ms - 1500 if 1500 < now_ms < 5000 else 0  # noqa: E731
    begun, over_ms = perform(faults, 0.0, silent_ms, until_ms=9000)
    assert len(begun) == 5
    assert 5500 < over_ms <= 9000 + pace.HELD_MS_MIN
    late = [record(number, 1000 * number, 1000 * number + 500) for number in range(1, 6)]
    assert len(perform(late, 0.0, silent_ms)[0]) < 5, "without that time some are left out"


def test_nobody_is_waited_for_once_the_time_of_all_faults_is_over():
    """Clients that had ended without an answer kept a run of 2 s going for minutes."""
    faults = [record(number, 100 + 100 * number, 150 + 100 * number) for number in range(20)]
    _, over_ms = perform(faults, 0.0, lambda now_ms: now_ms)
    assert over_ms <= 2100 + pace.HELD_MS_MIN


@pytest.mark.parametrize("kinds", [("kill",), ("kill", "pause", "partition", "latency")])
def test_a_cluster_that_recovers_slowly_is_whole_for_a_good_part_of_a_short_run(kinds):
    """31 faults in 12 s on a busy machine left no answer for most of them, so the run had no verdict."""
    recovers_ms, end_ms = 1500, 12_000
    faults = [
        record(number, 100 + 1000 * number + 150 * lane, 600 + 1000 * number + 150 * lane, one)
        for lane, one in enumerate(kinds)
        for number in range(11)
    ]
    down = {"until": 0.0, "from": 0.0, "longest": 0.0}

    def silent_ms(now_ms):
        if now_ms >= down["until"]:
            return 0.0
        down["longest"] = max(down["longest"], now_ms - down["from"])
        return now_ms - down["from"]

    def disturbed(now_ms):
        if now_ms >= down["until"]:
            down["from"] = now_ms
        down["until"] = now_ms + 500 + recovers_ms

    begun, _ = perform(faults, 0.1, silent_ms, disturbed)
    assert len(begun) >= 3
    assert down["longest"] < 0.35 * end_ms


def test_events_of_one_kind_that_overlap_in_a_plan_by_hand_go_side_by_side():
    begun, _ = perform([record(1, 100, 5000), record(2, 200, 300)], 0.0)
    assert begun == {"kill-1": 100, "kill-2": 200}
