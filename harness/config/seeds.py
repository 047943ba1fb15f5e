"""One root seed, many named streams.

Rules of this module
    1. Every random choice of a run comes from `Streams(seed).stream(name)`; equal seed and name give the same
       numbers on every machine, in every process, under every PYTHONHASHSEED.
    2. Streams are independent: drawing more from one never shifts another. That is what lets a plan be edited
       (an operation removed, a fault added) without every other choice changing.
    3. What the simulator draws while it runs comes from `Dice`, whose numbers depend on the moment they are drawn at
       and not on how many were drawn before: leaving one message out of a run leaves the fate of the others as it
       was, which is what makes failing runs shrink.
    4. Only `random()` of a stream is used, because its sequence is the one that Python guarantees across
       versions; the helpers below build the rest on it.

>>> a, b = Streams(7), Streams(7)
>>> a.stream("network").random() == b.stream("network").random()
True
>>> a.stream("x").random() == a.stream("y").random()
False
"""

from __future__ import annotations

import hashlib
import os
import random
import re
import struct
from collections.abc import Sequence
from typing import Protocol, TypeVar

from splitbrain.harness.errors import ConfigError

T = TypeVar("T")

MAX_SEED = 2**63 - 1


def fresh_seed() -> int:
    """A seed that nobody chose, short enough to type: below 10^9."""
    return int.from_bytes(os.urandom(8), "big") % 1_000_000_000


class HasRandom(Protocol):
    """Whatever draws numbers in [0, 1)."""

    def random(self) -> float:
        """The next number."""


class HasTime(Protocol):
    """Whatever tells virtual time."""

    now_us: int


def _lanes(*numbers: int) -> int:
    """Numbers of 64 bits side by side in one integer, with room for their products."""
    return sum(number << 128 * place for place, number in enumerate(numbers))


_MASK, _MOMENT, _STEP = 0xFFFFFFFFFFFFFFFF, 0x9E3779B97F4A7C15, 0xD1B54A32D192ED03
_MIX_1, _MIX_2 = 0xBF58476D1CE4E5B9, 0x94D049BB133111EB
_UNIT = 2.0**-53
_MASK_2, _MOMENT_2, _STEP_2 = (_lanes(one, one) for one in (_MASK, _MOMENT, _STEP))
_MASK_4, _MOMENT_4, _STEP_4 = (_lanes(one, one, one, one) for one in (_MASK, _MOMENT, _STEP))
_SELDOM = 1 << 57  # one number of 128 is smaller
_SELDOM_2 = _lanes(0, _SELDOM)
_unpack_4 = struct.Struct("<" + "Q8x" * 4).unpack


class Dice:
    """Numbers in [0, 1) fixed by a key, the virtual time, and how many were drawn before at that very time.

    The mixing is that of SplitMix64 (Steele, Lea, Flood: Fast splittable pseudorandom number generators, 2014).
    `random` defines the numbers. The other methods mix several of them side by side in one integer, since Python takes
    hardly longer for a long one.
    """

    __slots__ = ("_at_us", "_clock", "_drawn", "_key", "_keys_2", "_keys_4")

    def __init__(self, key: int, clock: HasTime) -> None:
        keys = [key + number * _STEP for number in (1, 2, 3, 4)]
        self._key, self._keys_2, self._keys_4 = keys[0], _lanes(*keys[:2]), _lanes(*keys)
        self._clock = clock
        self._at_us = -1
        self._drawn = 0  # at that moment

    def random(self) -> float:
        """The next number of this moment."""
        now_us = self._clock.now_us
        x = self._key + now_us * _MOMENT
        if now_us == self._at_us:
            x += self._drawn * _STEP
            self._drawn += 1
        else:
            self._at_us, self._drawn = now_us, 1
        x &= _MASK
        x = (x ^ x >> 30) * _MIX_1 & _MASK
        x = (x ^ x >> 27) * _MIX_2 & _MASK
        return ((x ^ x >> 31) >> 11) * _UNIT

    def skewed(self, mean: float) -> float:
        """What `skewed` makes of the next two numbers."""
        now_us = self._clock.now_us
        x = self._keys_2 + now_us * _MOMENT_2
        if now_us == self._at_us:
            x += self._drawn * _STEP_2
            self._drawn += 2
        else:
            self._at_us, self._drawn = now_us, 2
        x &= _MASK_2
        x = ((x ^ x >> 30) & _MASK_2) * _MIX_1 & _MASK_2
        x = ((x ^ x >> 27) & _MASK_2) * _MIX_2 & _MASK_2
        r = (((x ^ x >> 31) & _MASK) >> 11) * _UNIT
        delay = 2.78 * mean * r * r
        return delay * 10.0 if x < _SELDOM_2 else delay  # the last step of the mixing leaves the high bits

    def passage(self, loss: float, mean: float, duplicate: float) -> float | None:
        """The next four numbers as a chance of loss, a skewed delay and a chance of a duplicate.

        Returns the delay. If one of the chances comes true, it returns None and has drawn nothing.
        """
        lost, share, seldom, twice = self._next_four()
        if (lost >> 11) * _UNIT < loss or (twice >> 11) * _UNIT < duplicate:
            return None
        self._drawn += 4
        r: float = (share >> 11) * _UNIT
        delay = 2.78 * mean * r * r
        return delay * 10.0 if seldom < _SELDOM else delay

    def flight(self, mean: float, loss: float) -> tuple[float, bool]:
        """The next three numbers as a skewed delay, and whether a chance of loss comes true."""
        share, seldom, lost, _ = self._next_four()
        self._drawn += 3
        r: float = (share >> 11) * _UNIT
        delay = 2.78 * mean * r * r
        return delay * 10.0 if seldom < _SELDOM else delay, (lost >> 11) * _UNIT < loss

    def _next_four(self) -> tuple[int, ...]:
        """With 64 bits each; the caller counts those that it uses."""
        now_us = self._clock.now_us
        x = self._keys_4 + now_us * _MOMENT_4
        if now_us == self._at_us:
            x += self._drawn * _STEP_4
        else:
            self._at_us, self._drawn = now_us, 0
        x &= _MASK_4
        x = ((x ^ x >> 30) & _MASK_4) * _MIX_1 & _MASK_4
        x = ((x ^ x >> 27) & _MASK_4) * _MIX_2 & _MASK_4
        return _unpack_4((x ^ x >> 31).to_bytes(64, "little"))


class Streams:
    """The named random streams of one root seed."""

    def __init__(self, seed: int) -> None:
        self.seed = seed

    def stream(self, name: str) -> random.Random:
        """A new generator at the start of the stream of that name."""
        return random.Random(int.from_bytes(self._digest(name)[:16], "big"))

    def dice(self, name: str, clock: HasTime) -> Dice:
        """The dice of that name on a virtual clock."""
        return Dice(int.from_bytes(self._digest(name)[:8], "big"), clock)

    def _digest(self, name: str) -> bytes:
        return hashlib.sha256(f"splitbrain:{self.seed}:{name}".encode()).digest()


def below(rng: HasRandom, n: int) -> int:
    """An integer in [0, n)."""
    return int(rng.random() * n)


def between(rng: HasRandom, low: float, high: float) -> float:
    """A float in [low, high)."""
    return low + (high - low) * rng.random()


def pick(rng: HasRandom, items: Sequence[T]) -> T:
    """One of the items, each as likely."""
    return items[int(rng.random() * len(items))]


def skewed(rng: HasRandom, mean: float) -> float:
    """A non-negative delay with the given mean: mostly short, at most three means, once in 128 ten times that.

    Built from multiplication alone: a logarithm may differ in its last bit from one machine to the next.
    """
    r = rng.random()
    delay = 2.78 * mean * r * r
    return delay * 10.0 if rng.random() < 1 / 128 else delay


def seed_range(text: str) -> tuple[int, int]:
    """The seeds that a text such as 0:1000 or 20 names."""
    match = re.fullmatch(r"(?:(\d+):)?(\d+)", text)
    first, last = (int(match[1] or 0), int(match[2])) if match else (0, 0)
    if not first < last <= MAX_SEED:
        raise ConfigError(
            f"{text!r} is not a valid choice of seeds; "
            "give a count such as 100, or an ascending range such as 0:100 (seeds 0 to 99)"
        )
    return first, last
