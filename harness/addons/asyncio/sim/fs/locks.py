"""The table of file locks for `fcntl.flock` and `fcntl.lockf`.

As on Linux, a `flock` lock belongs to the open file. A `lockf` lock belongs to the process, which loses it when it
closes any descriptor of the file. The two kinds never conflict with each other. A lock covers a whole file, and ends
when its process dies.
"""

from __future__ import annotations

from typing import Any

from splitbrain.harness.sim.kernel.protocols import BaseProcess


class Locks:
    """The file locks of one disk."""

    def __init__(self) -> None:
        # (kind, inode) -> owner -> (the owner's process, whether its lock is exclusive)
        self._held: dict[tuple[str, int], dict[Any, tuple[BaseProcess, bool]]] = {}

    def take(self, kind: str, inode: int, owner: Any, process: BaseProcess, *, exclusive: bool) -> bool:
        """Try to take a lock, and return whether that succeeded. It replaces a lock that the owner already has.

        `kind` is "flock" or "lockf"; `owner` is the open file for the former, and the process for the latter.
        """
        held = self._held.setdefault((kind, inode), {})
        others_exclusive = [
            is_exclusive
            for other, (holder, is_exclusive) in held.items()
            if other is not owner and holder.alive
        ]
        if any(others_exclusive) or (exclusive and others_exclusive):
            return False
        held[owner] = process, exclusive
        return True

    def release(self, kind: str, inode: int, owner: Any) -> None:
        """Release a lock, if it is held."""
        held = self._held.get((kind, inode), {})
        held.pop(owner, None)
        if not held:
            self._held.pop((kind, inode), None)

    def on_close(self, inode: int, process: BaseProcess, opened: Any) -> None:
        """Release the locks that end when a process closes a descriptor of the inode.

        `opened` is the descriptor's open file, or None if other descriptors keep that file open.
        """
        if self._held:
            self.release("lockf", inode, process)
            self.release("flock", inode, opened)
