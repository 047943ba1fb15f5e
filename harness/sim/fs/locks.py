"""The table of file locks for `fcntl.flock` and `fcntl.lockf`.

As on Linux, a `flock` belongs to the open file. A `lockf` belongs to the process, which loses it when it closes any
descriptor of the file. The two kinds do not see each other. A lock covers a whole file, and ends with its process.
"""

from __future__ import annotations

from typing import Any

from splitbrain.harness.sim.kernel.protocols import BaseProcess


class Locks:
    """The file locks of one disk."""

    def __init__(self) -> None:
        # By kind and inode, then by owner: its process, and whether the lock is exclusive.
        self._held: dict[tuple[str, int], dict[Any, tuple[BaseProcess, bool]]] = {}

    def take(self, kind: str, inode: int, owner: Any, process: BaseProcess, *, exclusive: bool) -> bool:
        """Try to take a lock, and return whether that succeeded. An owner that already has one converts it.

        `kind` is "flock" or "lockf"; `owner` is the open file for the former, and the process for the latter.
        """
        held = self._held.setdefault((kind, inode), {})
        others = [
            is_exclusive
            for other, (holder, is_exclusive) in held.items()
            if other is not owner and holder.alive
        ]
        if any(others) or (exclusive and others):
            return False
        held[owner] = process, exclusive
        return True

    def release(self, kind: str, inode: int, owner: Any) -> None:
        """Release a lock, if it is held."""
        held = self._held.get((kind, inode), {})
        held.pop(owner, None)
        if not held:
            self._held.pop((kind, inode), None)

    def closed(self, inode: int, process: BaseProcess, opened: Any) -> None:
        """Release the locks that end with a closed descriptor. `opened` is its open file; None if that stays open."""
        if self._held:
            self.release("lockf", inode, process)
            self.release("flock", inode, opened)
