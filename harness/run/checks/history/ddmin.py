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
from itertools import chain
from typing import TypeVar

T = TypeVar("T")
#: Returns the position of the first of some sublists that still fails, or None. It may test several at a time.
First = Callable[[Iterable[list[T]]], int | None]


def ddmin(items: Iterable[T], test: Callable[[list[T]], bool]) -> list[T]:
    """Return a minimal sublist for which `test` holds."""
    return ddmin_by(items, lambda lists: next((n for n, kept in enumerate(lists) if test(kept)), None))


def ddmin_by(items: Iterable[T], first: First[T]) -> list[T]:
    """Like `ddmin`, with all sublists of a step given to `first` together."""
    current = list(items)
    if current and first([[]]) is not None:
        return []
    parts = 2
    while len(current) >= 2:
        chunks = list(_chunks(current, parts))
        # First try each chunk alone, unless the chunks are single items.
        if parts < len(current) and (found := first(chunks)) is not None:
            current, parts = chunks[found], 2
            continue
        # Then try to remove chunks. If none can go, split more finely, and stop at single items.
        current, removed = _without_chunks(chunks, first)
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


def _without_chunks(chunks: Sequence[list[T]], first: First[T]) -> tuple[list[T], int]:
    """Try to remove each chunk; return the remaining items and the number of chunks removed.

    The last chunk is tried first, since the late steps of a run are less often needed for its failure.
    """
    kept = list(chunks)
    untried = len(kept)  # the chunks before this position
    while untried and len(kept) > 1:
        rests = (list(chain(*kept[:index], *kept[index + 1 :])) for index in reversed(range(untried)))
        if (found := first(rests)) is None:
            break
        untried -= found + 1
        del kept[untried]
    return list(chain(*kept)), len(chunks) - len(kept)
