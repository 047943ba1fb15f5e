"""The arithmetic of majorities.

The protocol asks two questions: "has a majority said yes?" (elections) and "what is the largest number that a majority
has reached?" (commit index, confirmed read round). The functions are pure, and property tests compare them with slow,
obvious versions.
"""

from __future__ import annotations

from collections.abc import Iterable


def majority(size: int) -> int:
    """Return the smallest group size at which any two groups of members intersect.

    >>> [majority(size) for size in (1, 2, 3, 4, 5)]
    [1, 2, 2, 3, 3]
    """
    return size // 2 + 1


def reached(values: Iterable[int]) -> int:
    """Return the largest number that a majority has reached, given one value for each member.

    >>> reached([7, 3, 5])  # two of three have reached 5
    5
    >>> reached([7, 3, 5, 4])  # three of four have reached 4
    4
    """
    ordered = sorted(values)
    return ordered[(len(ordered) - 1) // 2]  # this value and those after it are exactly a majority
