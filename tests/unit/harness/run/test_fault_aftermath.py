"""With `stop_after_faults`, a run ends soon after its last fault, and never before it."""

import pytest
from msgspec.structs import replace

from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.run.checks.base import merged
from splitbrain.harness.run.in_memory import run_in_memory
from splitbrain.nemesis.plan.faults import Kill, Pause
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.plan.trigger import Trigger

CONFIG = Config(nodes=3, faults=(), time_limit_s=8, rate_hz=40, recovery_s=0.1, stop_after_faults=True)


def kill(at_ms):
    return FaultEvent(
        id=f"k{at_ms}", start_ms=at_ms, stop_ms=at_ms + 100, fault=Kill(aim="named", nodes=("n1",))
    )


def armed(**trigger):
    when = Trigger(on="leader", hold_ms=20, **trigger)
    return FaultEvent(
        id="armed", start_ms=0, stop_ms=7000, fault=Pause(aim="trigger", nodes=("n1",)), when=when
    )


@pytest.mark.parametrize(
    ("faults", "last_s"),
    [((kill(1000),), 1.1), ((kill(1000), kill(4000)), 4.1), ((armed(delay_ms=2000),), 2.0)],
)
def test_the_load_ends_after_the_last_fault(faults, last_s):
    run = run_in_memory(replace(plans.draw(CONFIG, 1), faults=faults))
    assert last_s < run.record.ending.at_ms / 1000 <= run.record.end_ns / 1e9 < last_s + 3
    assert merged(run.checks()) == "valid"
    assert all(fault.stopped_ns or fault.set_off for fault in run.record.faults)


@pytest.mark.parametrize("faults", [(), (armed(skip=9), kill(1000)), (armed(times=9),)])
def test_the_load_goes_on_without_faults_or_while_one_may_fire(faults):
    assert run_in_memory(replace(plans.draw(CONFIG, 1), faults=faults)).record.end_ns >= 7.5e9
