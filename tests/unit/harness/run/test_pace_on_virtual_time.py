"""On virtual time, a wait of less than a microsecond takes no time, so a loop of such waits never ends."""

import itertools

import pytest

from splitbrain.harness.run.faults.pace import Pace
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.harness.store.facts import FaultRecord
from splitbrain.nemesis.plan.faults import Pause
from splitbrain.nemesis.plan.schedule import FaultEvent


@pytest.mark.parametrize("outage_end_ms", range(9500, 9800, 40))
def test_a_plan_that_catches_up_just_before_its_end_finishes(outage_end_ms):
    loop, readings, fault = sim_loop.SimLoop(), itertools.count(), Pause(aim="named", nodes=("n1",))
    records = [
        FaultRecord(FaultEvent(id=str(at_ms), start_ms=at_ms, stop_ms=10_800, fault=fault))
        for at_ms in (3001, 5003, 7019)
    ]
    started = []

    def now_ms():
        assert next(readings) < 100_000, f"time stands still at {loop.now_us} us"
        return loop.now_us / 1000

    async def start(record):
        started.append(record)

    async def ignore(_record):
        pass

    pace = Pace(start, ignore, now_ms, lambda: now_ms() * (now_ms() < outage_end_ms), ignore)
    sim_loop.run(pace.perform(records), loop)
    assert started == [record for record in records if not record.is_late]
