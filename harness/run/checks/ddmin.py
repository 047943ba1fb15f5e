"""Delta debugging (Zeller and Hildebrandt 2002) over any list.

`test` returns whether a sublist still fails; the whole list is assumed to. If `test` is deterministic, the result is
1-minimal: no single item can be removed. Order is kept, and neighbours are removed together first.

>>> ddmin(range(100), lambda kept: 17 in kept and 64 in kept)
[17, 64]
>>> ddmin(range(100), lambda kept: True)
[]
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TypeVar

T = TypeVar("T")


def ddmin(items: Iterable[T], test: Callable[[list[T]], bool]) -> list[T]:
    """Return a minimal sublist for which `test` holds."""
    current = list(items)
    if current and test([]):
        return []
    parts = 2
    while len(current) >= 2:
        chunks = list(_chunks(current, parts))
        # First try each chunk alone, unless the chunks are single items.
        smaller = next((chunk for chunk in chunks if test(chunk)), None) if parts < len(current) else None
        if smaller is not None:
            current, parts = smaller, 2
            continue
        # Then try to remove chunks. If none can go, split more finely, and stop at single items.
        current, removed = _without_chunks(chunks, test)
        if removed:
            parts = max(2, min(parts - removed, len(current)))
        elif parts >= len(current):
            break
        else:
            parts = min(len(current), parts * 2)
    return current


def _chunks(items: Sequence[T], parts: int) -> Iterator[list[T]]:
    """Split the items into parts of nearly equal length."""
    start = 0
    for part in range(parts):
        end = start + (len(items) - start) // (parts - part)
        if end > start:
            yield list(items[start:end])
        start = end


def _without_chunks(chunks: Sequence[list[T]], test: Callable[[list[T]], bool]) -> tuple[list[T], int]:
    """Try to remove each chunk; return the remaining items and the number of chunks removed.

    The last chunk is tried first, since the late steps of a run are less often needed for its failure.
    """
    kept = list(chunks)
    removed = 0
    for index in reversed(range(len(chunks))):
        rest = [item for at, chunk in enumerate(kept) if at != index for item in chunk]
        if len(rest) < sum(map(len, kept)) and rest and test(rest):
            kept[index] = []
            removed += 1
    return [item for chunk in kept for item in chunk], removed
