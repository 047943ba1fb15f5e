"""Which unsynced creations, renames and removals survive a crash, in the strict model of `nemesis.crash_model`.

Each directory keeps a prefix of its own changes. When a change becomes durable, so do the earlier changes that it
depends on: those in the same directories, those that created or moved a directory above it, and those below a directory
that it moves or removes. So the result is always a tree, and a rename between two directories is atomic.

A change is passed as the paths that it affects: one for a creation or a removal, and two for a rename. The functions
take the pending changes, oldest first, and return indices into that list.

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
    # Model the sync as one more change, which creates an entry in the directory: both have the same dependencies.
    sync = {len(changes)}
    return _with_dependencies([*changes, (join(directory, "."),)], sync) - sync


def survivors(changes: Sequence[Paths], rng: RandomSource) -> set[int]:
    """Return the pending changes that survive a crash."""
    by_directory: dict[str, list[int]] = {}
    for position, paths in enumerate(changes):
        by_directory.setdefault(dirname(paths[0]), []).append(position)
    chosen = {
        position
        for positions in by_directory.values()
        for position in positions[: surviving_names(len(positions), rng)]
    }
    return _with_dependencies(changes, chosen)


def _with_dependencies(changes: Sequence[Paths], chosen: set[int]) -> set[int]:
    """Return the chosen changes and all that they depend on, by one scan from the newest change to the oldest."""
    kept: set[int] = set()
    kept_paths: set[str] = set()
    kept_parents: set[str] = set()
    kept_ancestors: set[str] = set()
    for position in reversed(range(len(changes))):
        if position in chosen or any(
            dirname(path) in kept_parents  # it is in the same directory as a later, kept change
            or path in kept_ancestors  # it concerns a directory above one
            or not kept_paths.isdisjoint(_ancestors(path))  # it is below a directory that one affects
            for path in changes[position]
        ):
            kept.add(position)
            for path in changes[position]:
                kept_paths.add(path)
                kept_parents.add(dirname(path))
                kept_ancestors.update(_ancestors(path))
    return kept


def _ancestors(path: str) -> Iterator[str]:
    while (parent := dirname(path)) != path:
        yield parent
        path = parent
