"""`splitbrain.simulate(search=N)`: every order of a small test."""

from __future__ import annotations

import asyncio

import pytest

import splitbrain
from splitbrain.harness.addons.asyncio import simulate
from splitbrain.harness.addons.asyncio.simulate import SimulationFailed


async def reply_before_timeout(sim):
    """Fails only if the answer, which is due first, is late."""
    seen = []

    async def one(name, wait_s):
        await asyncio.sleep(wait_s)
        seen.append(name)

    await asyncio.gather(one("answer", 0.100), one("timeout", 0.103))
    assert seen == ["answer", "timeout"]


@pytest.mark.integration
def test_an_order_that_no_seed_has_is_found_and_explained():
    splitbrain.simulate(seeds=20)(reply_before_timeout)()
    splitbrain.simulate(search=0)(reply_before_timeout)()
    with pytest.raises(AssertionError) as caught:
        splitbrain.simulate(search=1)(reply_before_timeout)()
    story = "\n".join(caught.value.__notes__)
    assert "reacts 5 ms late" in story
    assert "<== the run without delayed events continues differently, with seen = ['answer']" in story


def test_what_is_not_covered_is_no_pass(monkeypatch):
    monkeypatch.setattr(simulate, "SEARCH_S", 1e-9)

    @splitbrain.simulate(search=3)
    async def test(sim):
        await asyncio.gather(*(asyncio.sleep(0.001 * number) for number in range(5)))

    with pytest.raises(SimulationFailed, match="not covered: 1 order with"):
        test()
