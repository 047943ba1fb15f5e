"""Delta debugging for counterexamples."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeVar

T = TypeVar("T")


def remove_chunks(
    items: Iterable[T], try_removing: Callable[[set[T]], bool], is_spent: Callable[[], bool] = lambda: False
) -> list[T]:
    """Try to remove ever smaller chunks of the items, the first ones first, and return those that remain.

    >>> remove_chunks(range(9), lambda chunk: chunk.isdisjoint({2, 7}))
    [2, 7]
    """
    needed = list(items)
    size = max(1, len(needed) // 2)
    while size:
        start = 0
        while start < len(needed) and not is_spent():
            if try_removing(set(needed[start : start + size])):
                del needed[start : start + size]
            else:
                start += size
        size //= 2
    return needed
