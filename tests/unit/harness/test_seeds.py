"""Stored runs replay only as long as every way to draw gives the numbers of plain SplitMix64."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.seeds import TimedRandom, skewed


class PlainDice:
    def __init__(self, key, now_us):
        self.state = key + now_us * 0x9E3779B97F4A7C15

    def random(self):
        self.state = x = (self.state + 0xD1B54A32D192ED03) % 2**64
        x = (x ^ x >> 30) * 0xBF58476D1CE4E5B9 % 2**64
        x = (x ^ x >> 27) * 0x94D049BB133111EB % 2**64
        return ((x ^ x >> 31) >> 11) / 2**53

    def skewed(self, mean):
        return skewed(self, mean)

    def flight(self, mean, loss):
        return self.skewed(mean), self.random() < loss

    def passage(self, loss, mean, duplicate):
        before = self.state
        is_lost, delay, is_twice = self.random() < loss, self.skewed(mean), self.random() < duplicate
        if is_lost or is_twice:
            self.state = before
            return None
        return delay


DRAWS = [("random",), ("skewed", 350), ("flight", 350, 0.3), ("passage", 0.2, 350, 0.1)]


@pytest.mark.integration
@given(
    st.integers(0, 2**64 - 1), st.integers(0, 2**62), st.lists(st.sampled_from(DRAWS), min_size=1, max_size=8)
)
def test_numbers_that_are_drawn_together_are_those_drawn_one_by_one(key, first_us, draws):
    clock = SimpleNamespace(now_us=0)
    dice = TimedRandom(key, clock)
    for now_us in range(first_us, first_us + 50):
        clock.now_us, plain = now_us, PlainDice(key, now_us)
        for name, *args in draws:
            assert getattr(dice, name)(*args) == getattr(plain, name)(*args)
