"""Elections appear in timelines when they happened."""

import asyncio
import re

import pytest

from splitbrain.harness.clusters.real.poll_timer import POLLS_PER_FAILOVER, PollTimer
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.report.timeline.observer import ClusterObserver
from splitbrain.harness.report.timeline.text import row
from splitbrain.harness.run.rerun import rerun
from splitbrain.harness.search.shrink.attempt import try_candidate
from splitbrain.harness.search.subjects.shrinking import timeline
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.harness.store import files, node_events
from tests.tiers import cases, failing_plan

ELECTION = re.compile(r"(\S+)  (n\d) +(?:is|becomes) leader of term (\d+)")


@pytest.mark.parametrize("depth", cases(["fast", "whole"], default=["fast"]))
def test_the_first_election_precedes_time_0_however_late_the_next_event_is(depth):
    with rerun(draw(Config(depth=depth, nodes=3, faults=(), time_limit_s=0.1, recovery_s=0), 1)) as attempt:
        (first,) = node_events.leaderships(node_events.read(attempt.execution.run_dir / files.EVENTS))
    assert -0.011 < first.start_s <= 0


@pytest.mark.integration
def test_the_short_and_the_detailed_timeline_agree_on_elections():
    config = Config(
        bug="stale-read", nodes=3, keys=1, time_limit_s=2, faults=("partition-leader",), fault_interval_s=1
    )
    plan = failing_plan(config)
    short = ELECTION.findall(timeline(plan).partition("In detail:")[0])
    observer = ClusterObserver()
    try_candidate(plan, prepare=observer.attach)
    assert short
    assert set(short) <= set(ELECTION.findall("\n".join(map(row, observer.events()))))


@pytest.mark.parametrize(("is_stored_plan", "expected_s"), [(False, 1), (True, 2 * POLLS_PER_FAILOVER)])
def test_only_output_at_an_election_makes_the_polls_rare(is_stored_plan, expected_s):
    async def poll():
        loop, has_output = asyncio.get_running_loop(), asyncio.Event()
        timer = PollTimer({"n1": has_output}, POLLS_PER_FAILOVER, ignores_startup_output=not is_stored_plan)
        pauses_s = []
        for _output in ("a banner", "an election"):
            has_output.set()
            await timer.wait("n1", is_new_leader=True)
            start_s = loop.time()
            await timer.wait("n1", is_new_leader=False)
            pauses_s.append(loop.time() - start_s)
        return pauses_s

    assert sim_loop.run(poll(), sim_loop.SimLoop()) == [expected_s, 2 * POLLS_PER_FAILOVER]


@pytest.mark.parametrize(
    ("is_starting", "output_s", "expected_s"), [(False, None, 2.0), (True, None, 0.5), (False, 0.25, 0.25)]
)
def test_a_rare_poll_comes_at_once_after_output_and_soon_after_a_start(is_starting, output_s, expected_s):
    async def poll():
        loop, has_output = asyncio.get_running_loop(), asyncio.Event()
        timer = PollTimer({"n1": has_output}, 0.5, ignores_startup_output=False)
        await asyncio.sleep(10)
        has_output.set()
        await timer.wait("n1", is_new_leader=True, interval_s=0.5)
        start_s = loop.time()
        if output_s:
            loop.call_later(output_s, has_output.set)
        await timer.wait("n1", is_new_leader=False, is_starting=is_starting, interval_s=0.5)
        return loop.time() - start_s

    assert sim_loop.run(poll(), sim_loop.SimLoop()) == expected_s
