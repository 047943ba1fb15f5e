"""Random choices that use only `Random.random()`, so that a seed gives the same plan in every version of Python.

Python guarantees the sequence of `.random()` for a seed, whereas `shuffle`, `choice` and `uniform` may change between
versions. Each function here consumes a fixed count of random numbers for given arguments.

>>> from random import Random
>>> dice = Random(7)
>>> pick(dice, ["n1", "n2", "n3"]), shuffled(dice, ["n1", "n2", "n3"])
('n1', ('n3', 'n2', 'n1'))
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from random import Random
from typing import TypeVar

T = TypeVar("T")


def chance(random: Random, probability: float) -> bool:
    """Return True with the given probability."""
    return random.random() < probability


def uniform(random: Random, low: float, high: float) -> float:
    """Return a uniformly distributed number in [low, high)."""
    return low + (high - low) * random.random()


def log_uniform(random: Random, low: float, high: float) -> float:
    """Return a number in [low, high) whose logarithm is uniform: 1 to 10 is as likely as 10 to 100."""
    return math.exp(uniform(random, math.log(low), math.log(high)))


def integer(random: Random, low: int, high: int) -> int:
    """Return an integer in [low, high], both ends included."""
    return low + int(random.random() * (high - low + 1))


def pick(random: Random, items: Sequence[T]) -> T:
    """Return a random item."""
    return items[int(random.random() * len(items))]


def shuffled(random: Random, items: Sequence[T]) -> tuple[T, ...]:
    """Return the items in random order (a Fisher-Yates shuffle)."""
    order = list(items)
    for last in range(len(order) - 1, 0, -1):
        other = int(random.random() * (last + 1))
        order[last], order[other] = order[other], order[last]
    return tuple(order)


def deck(random: Random, cards: Sequence[T]) -> Iterator[T]:
    """Yield the cards endlessly, reshuffling after each full pass, so that no card is left out for long."""
    assert cards, "a deck without cards would never yield"
    while True:
        yield from shuffled(random, cards)
