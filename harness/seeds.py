"""Deterministic randomness: independent, named random streams derived from one root seed.

Rules
    1. Every random choice of a run comes from `Streams(seed).stream(name)`. The same seed and name give the same
       numbers on every machine, in every process, and under every PYTHONHASHSEED.
    2. Streams are independent: drawing more from one never shifts another. So a plan can be edited, by removing an
       operation or adding a fault, without changing every other choice.
    3. During a run the simulator draws from `TimedRandom`, whose numbers depend on the virtual time rather than on the
       number of earlier draws. Removing one message therefore leaves the delays and losses of the others unchanged,
       which makes failing runs shrinkable.
    4. Only a stream's `random()` is used, because Python guarantees only that sequence across versions. The helpers
       below build everything else on it.

>>> a, b = Streams(7), Streams(7)
>>> a.stream("network").random() == b.stream("network").random()
True
>>> a.stream("x").random() == a.stream("y").random()
False
"""

from __future__ import annotations

import functools
import hashlib
import os
import random
import re
import struct
from collections.abc import Callable, Sequence
from typing import Protocol, TypeVar
from weakref import WeakKeyDictionary

import msgspec

from splitbrain.harness.errors import ConfigError

T = TypeVar("T")

MAX_SEED = 2**63 - 1


def fresh_seed() -> int:
    """Return a random seed below 10^9, which is short enough to type."""
    return int.from_bytes(os.urandom(8), "big") % 1_000_000_000


class HasRandom(Protocol):
    """A random number generator."""

    def random(self) -> float:
        """Return the next number in [0, 1)."""


class HasTime(Protocol):
    """A virtual clock."""

    now_us: int


def _lanes(*numbers: int) -> int:
    """Pack 64-bit numbers into one integer, in 128-bit lanes that leave room for their products."""
    return sum(number << 128 * lane for lane, number in enumerate(numbers))


# The 64-bit mask, and the multipliers of the time and of the draw count in the hash's input. A constant with the
# suffix _2 or _4 (other than `_MIX_2`) holds a value in each of 2 or 4 lanes.
_MASK, _TIME, _STEP = 0xFFFFFFFFFFFFFFFF, 0x9E3779B97F4A7C15, 0xD1B54A32D192ED03
_MIX_1, _MIX_2 = 0xBF58476D1CE4E5B9, 0x94D049BB133111EB  # the multipliers of SplitMix64
_UNIT = 2.0**-53  # scales 53 random bits to [0, 1)
_MASK_2, _TIME_2, _STEP_2 = (_lanes(value, value) for value in (_MASK, _TIME, _STEP))
_MASK_4, _TIME_4, _STEP_4 = (_lanes(value, value, value, value) for value in (_MASK, _TIME, _STEP))
# A skewed delay is ten times as long if a second random 64-bit number is below `_TAIL`, which has probability 1/128.
_TAIL = 1 << 57
_TAIL_2 = _lanes(0, _TAIL)
_unpack_4 = struct.Struct("<" + "Q8x" * 4).unpack


class TimedRandom:
    """A generator whose numbers are hashes of a key, the virtual time, and the count of draws at that time.

    The hash is that of SplitMix64 (Steele, Lea, Flood: Fast splittable pseudorandom number generators, 2014). `random`
    defines the sequence. The other methods are faster equivalents of several calls of `random`. They pack the inputs
    side by side (in *lanes*) into one big integer, and hash them all with the same few arithmetic operations.
    """

    __slots__ = ("__weakref__", "_at_us", "_clock", "_drawn", "_key", "_keys_2", "_keys_4")

    def __init__(self, key: int, clock: HasTime) -> None:
        self.seed(key)
        self._clock = clock
        self._at_us = -1
        self._drawn = 0  # the number of draws at the time `_at_us`

    def seed(self, key: int) -> None:
        """Replace the key."""
        # The key of each of the next four draws, so that the faster methods can hash them side by side.
        keys = [key + number * _STEP for number in (1, 2, 3, 4)]
        self._key, self._keys_2, self._keys_4 = keys[0], _lanes(*keys[:2]), _lanes(*keys)

    def random(self) -> float:
        """Return the next number in [0, 1)."""
        now_us = self._clock.now_us
        x = self._key + now_us * _TIME
        if now_us == self._at_us:
            x += self._drawn * _STEP
            self._drawn += 1
        else:
            self._at_us, self._drawn = now_us, 1
        x &= _MASK
        # The SplitMix64 finalizer; the top 53 bits become the fraction.
        x = (x ^ x >> 30) * _MIX_1 & _MASK
        x = (x ^ x >> 27) * _MIX_2 & _MASK
        return ((x ^ x >> 31) >> 11) * _UNIT

    def skewed(self, mean: float) -> float:
        """Return the same as the module's `skewed(self, mean)`, faster."""
        now_us = self._clock.now_us
        x = self._keys_2 + now_us * _TIME_2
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
        # Comparing `x` tests its upper lane. The final xor-shift is skipped there, since it keeps the high bits.
        return delay * 10.0 if x < _TAIL_2 else delay

    def passage(self, loss: float, mean: float, duplicate: float) -> float | None:
        """Draw four numbers for a message: whether it is lost, its skewed delay, and whether it is duplicated.

        `loss` and `duplicate` are probabilities, and `mean` is the mean delay. Return the delay. If the message is lost
        or duplicated, return None and consume no numbers, so that the caller can draw them again one by one.
        """
        loss_bits, delay_bits, tail_bits, duplicate_bits = self._next_four()
        if (loss_bits >> 11) * _UNIT < loss or (duplicate_bits >> 11) * _UNIT < duplicate:
            return None
        self._drawn += 4
        r: float = (delay_bits >> 11) * _UNIT
        delay = 2.78 * mean * r * r
        return delay * 10.0 if tail_bits < _TAIL else delay

    def flight(self, mean: float, loss: float) -> tuple[float, bool]:
        """Draw three numbers for a message, and return its skewed delay and whether it is lost."""
        delay_bits, tail_bits, loss_bits, _ = self._next_four()
        self._drawn += 3
        r: float = (delay_bits >> 11) * _UNIT
        delay = 2.78 * mean * r * r
        return delay * 10.0 if tail_bits < _TAIL else delay, (loss_bits >> 11) * _UNIT < loss

    def _next_four(self) -> tuple[int, ...]:
        """Peek at the next four numbers, of 64 bits each. The caller adds those that it uses to `_drawn`."""
        now_us = self._clock.now_us
        x = self._keys_4 + now_us * _TIME_4
        if now_us == self._at_us:
            x += self._drawn * _STEP_4
        else:
            self._at_us, self._drawn = now_us, 0
        x &= _MASK_4
        x = ((x ^ x >> 30) & _MASK_4) * _MIX_1 & _MASK_4
        x = ((x ^ x >> 27) & _MASK_4) * _MIX_2 & _MASK_4
        return _unpack_4((x ^ x >> 31).to_bytes(64, "little"))


class Reseed(msgspec.Struct, frozen=True):
    """From the microsecond `at_us` of a run on, all random choices come from this root seed."""

    at_us: int
    seed: int


class Streams:
    """The named random streams of one root seed."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self._names: WeakKeyDictionary[random.Random | TimedRandom, str] = WeakKeyDictionary()

    def stream(self, name: str) -> random.Random:
        """Return a new generator at the start of the named stream."""
        generator = random.Random(int.from_bytes(self._digest(name)[:16], "big"))
        self._names[generator] = name
        return generator

    def timed_stream(self, name: str, clock: HasTime) -> TimedRandom:
        """Return the named time-based generator for a virtual clock."""
        generator = TimedRandom(int.from_bytes(self._digest(name)[:8], "big"), clock)
        self._names[generator] = name
        return generator

    def schedule(self, reseed: Reseed | None, post: Callable[[int, Callable[[], None]], object]) -> None:
        """Arrange for all generators to be reseeded at `reseed.at_us`. `post(delay_us, function)` sets the timer."""
        if reseed is not None:
            post(reseed.at_us, functools.partial(self._reseed, reseed.seed))

    def _reseed(self, seed: int) -> None:
        self.seed = seed
        for generator, name in list(self._names.items()):
            generator.seed(int.from_bytes(self._digest(name)[:8], "big"))

    def _digest(self, name: str) -> bytes:
        return hashlib.sha256(f"splitbrain:{self.seed}:{name}".encode()).digest()


def below(rng: HasRandom, n: int) -> int:
    """Return an integer in [0, n)."""
    return int(rng.random() * n)


def between(rng: HasRandom, low: float, high: float) -> float:
    """Return a float in [low, high)."""
    return low + (high - low) * rng.random()


def pick(rng: HasRandom, items: Sequence[T]) -> T:
    """Return a uniformly chosen item."""
    return items[int(rng.random() * len(items))]


def skewed(rng: HasRandom, mean: float) -> float:
    """Return a delay with the given mean: usually short and under three means, but multiplied by 10 once in 128.

    It uses only multiplication, because a logarithm may differ in its last bit between machines.
    """
    r = rng.random()
    # The square of `r` averages 1/3, and the long tail adds 7%. So the factor 2.78 makes the average about `mean`.
    delay = 2.78 * mean * r * r
    return delay * 10.0 if rng.random() < 1 / 128 else delay


def seed_range(text: str) -> tuple[int, int]:
    """Parse a count such as 20 or a range such as 0:1000, and return the first seed and the exclusive end."""
    match = re.fullmatch(r"(?:(\d+):)?(\d+)", text)
    first, end = (int(match[1] or 0), int(match[2])) if match else (0, 0)
    if not first < end <= MAX_SEED:
        raise ConfigError(
            f"{text!r} is not a valid choice of seeds; "
            "give a count such as 100, or an ascending range such as 0:100 (seeds 0 to 99)"
        )
    return first, end
