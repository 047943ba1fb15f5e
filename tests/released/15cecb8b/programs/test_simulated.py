import asyncio

import splitbrain
from hypothesis import given, settings
from splitbrain.strategies import attempt, plans


async def idle(host):
    await asyncio.sleep(1000)


@splitbrain.simulate(seeds=3, faults=["kill"])
async def test_kills(sim):
    sim.node("n1", idle)
    await asyncio.sleep(30)


@settings(max_examples=10, deadline=None, derandomize=True)
@given(plans(nodes=3, faults=("partition", "kill")))
def test_registers_stay_linearizable(plan):
    assert attempt(plan).violations == ()
