"""Which unsynced creations, renames and removals survive a crash, in the strict model of `nemesis.crash_model`.

Each directory keeps a prefix of its own changes. A change that becomes durable takes along the earlier changes that it
depends on: those in the same directories, those of the directories above it, and those below a directory that it moves
or removes. So the result is always a tree, and a rename between two directories is atomic.

A change is given by the paths that it affects, and returned as its position.

>>> sorted(synced_with("a", [("a",), ("b",), ("b/x",), ("a/new", "a/state")]))
[0, 3]
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from posixpath import dirname, join

from splitbrain.nemesis.crash_model import RandomSource, surviving_names

Paths = tuple[str, ...]


def synced_with(directory: str, changes: Sequence[Paths]) -> set[int]:
    """Return the pending changes that a sync of this directory makes durable."""
    sync = {len(changes)}  # it depends on the same changes as a new entry of the directory would
    return _with_dependencies([*changes, (join(directory, "."),)], sync) - sync


def survivors(changes: Sequence[Paths], rng: RandomSource) -> set[int]:
    """Return the pending changes that survive a crash."""
    by_directory: dict[str, list[int]] = {}
    for position, paths in enumerate(changes):
        by_directory.setdefault(dirname(paths[0]), []).append(position)
    chosen = {position for own in by_directory.values() for position in own[: surviving_names(len(own), rng)]}
    return _with_dependencies(changes, chosen)


def _with_dependencies(changes: Sequence[Paths], chosen: set[int]) -> set[int]:
    kept: set[int] = set()
    paths: set[str] = set()
    parents: set[str] = set()
    ancestors: set[str] = set()
    for position in reversed(range(len(changes))):
        if position in chosen or any(
            dirname(path) in parents or path in ancestors or not paths.isdisjoint(_ancestors(path))
            for path in changes[position]
        ):
            kept.add(position)
            for path in changes[position]:
                paths.add(path)
                parents.add(dirname(path))
                ancestors.update(_ancestors(path))
    return kept


def _ancestors(path: str) -> Iterator[str]:
    while (parent := dirname(path)) != path:
        yield parent
        path = parent
