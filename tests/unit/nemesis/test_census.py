"""Sites get equal shares of the faults, however often they are visited."""

from collections import Counter

import pytest

from splitbrain.nemesis.live.census import Census
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.sites import Visit


def visit(name):
    return Visit("n1", "file", name, name)


def test_shares_are_equal_and_sites_of_the_past_take_none():
    census, expected_faults, when = Census(), Counter(), Trigger(on="site", hold_ms=1, rate_hz=1)
    for number in range(100):
        census.add(visit(f"start {number}"), 0)
    for now_ms in range(0, 100_000, 10):
        for name in ("common", "rare")[: 1 + (now_ms % 500 == 0)]:
            census.add(visit(name), now_ms)
            expected_faults[name] += census.chance(visit(name), when, now_ms)
    assert expected_faults == pytest.approx({"common": 50, "rare": 50}, rel=0.1)


def test_the_address_of_a_visit_excludes_earlier_ones():
    census = Census()
    for now_ms in (100.2, 140.1, 140.7):
        census.add(visit("a"), now_ms)
    assert census.address_of(visit("a")) == (120, 1)
