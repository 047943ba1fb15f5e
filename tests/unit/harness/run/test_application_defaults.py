"""An application gets the time that it needs to start, to respond and to settle, without any option."""

import pytest

import splitbrain
from splitbrain.harness.definition.drivers.base import Outcome
from splitbrain.harness.definition.drivers.contract import IS_SETTLED
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.run.probes.settling import SETTLE_S, Settling
from splitbrain.harness.sim.kernel import loop as sim_loop
from tests.support import payments
from tests.support.planning import fitted


def config_of(adapter, **settings):
    return splitbrain.Config(
        system=f"{payments.__file__}:{adapter}", cluster="local", workload="set", **settings
    )


@pytest.mark.parametrize(
    ("adapter", "timeout_s"), [("Shop", 180), ("Prompt", 60), ("FixedPrimary", 60), ("Database", 60)]
)
def test_only_an_application_gets_longer_to_start(adapter, timeout_s):
    assert resolve(config_of(adapter)).system.service.ready_timeout_s == timeout_s


@pytest.mark.parametrize(
    ("adapter", "stated", "timeout_ms"),
    [("Shop", (), 5000), ("Shop", ("op_timeout_ms",), 1000), ("FixedPrimary", (), 1000)],
)
def test_the_clients_of_an_application_are_patient(adapter, stated, timeout_ms):
    assert fitted(config_of(adapter), stated).op_timeout_ms == timeout_ms


@pytest.mark.parametrize("adapter", ["Shop", "Declared"])
@pytest.mark.parametrize(
    ("load_s", "last_change_s", "is_judged"),
    [(1, 2.5 * SETTLE_S, True), (1, 3.5 * SETTLE_S, False), (200, 190, True), (200, 210, False)],
)
def test_a_backlog_may_take_as_long_as_the_load_or_three_settle_times(
    adapter, load_s, last_change_s, is_judged
):
    config = config_of(adapter, time_limit_s=load_s, rate_hz=2, faults=())
    loop, plan = sim_loop.SimLoop(), splitbrain.draw_plan(config, 1)
    settling = Settling(plan, resolve(plan.config))

    class Client:
        async def invoke(self, f, _key, _value):
            return Outcome("ok", False if f == IS_SETTLED else [min(loop.time(), last_change_s)])

        async def close(self):
            pass

    problem = sim_loop.run(settling.wait(plan.final, Client), loop)
    assert (not problem) == is_judged
    assert is_judged or "its state still changed" in problem
