"""An application that recovers more slowly than planned still serves for enough of the run."""

import itertools

from splitbrain.harness.run.checks.progress.availability import SHARE_OUT_IN_ALL_MAX
from splitbrain.harness.run.faults.pace import ApplicationPace
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.harness.store.facts import FaultRecord
from splitbrain.nemesis.plan.faults import Pause
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.plan.timing import Timing

RUN_MS, LENGTH_MS, BACKOFF_MS = 200_000, 8_000, 15_000


def test_faults_wait_for_an_application_that_backs_off():
    loop, outages = sim_loop.SimLoop(), []
    fault = Pause(aim="named", nodes=("db",))
    records = [
        FaultRecord(
            FaultEvent(id=str(at_ms), start_ms=at_ms, stop_ms=at_ms + LENGTH_MS, fault=fault, kind=kind)
        )
        for at_ms, kind in zip(range(0, RUN_MS, 10_000), itertools.cycle(("pause", "pause:db")))
    ]

    def now_ms():
        return loop.now_us / 1000

    def silent_ms():
        return next((now_ms() - start_ms for start_ms, end_ms in outages if now_ms() < end_ms), 0)

    async def start(_record):
        outages.append((now_ms(), now_ms() + LENGTH_MS + BACKOFF_MS))

    async def ignore(_record):
        pass

    sim_loop.run(
        ApplicationPace(start, ignore, now_ms, silent_ms, ignore, Timing(0, 1000)).perform(records), loop
    )
    out = [any(start_ms <= at_ms < end_ms for start_ms, end_ms in outages) for at_ms in range(0, RUN_MS, 100)]
    assert 0.5 < sum(out) / len(out) < SHARE_OUT_IN_ALL_MAX
    assert all(later - earlier >= LENGTH_MS for (earlier, _), (later, _) in itertools.pairwise(outages))
