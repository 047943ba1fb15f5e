"""Locks on the files of simulated hosts: `fcntl.flock` and `fcntl.lockf`.

Rules of this module
    1. As on Linux, `flock` belongs to the open file, and `lockf` to the process, which loses it with the first number
       of that file that it closes. Neither sees the other.
    2. A lock ends with its process, however that ends.
    3. Only whole files are locked.
"""

from __future__ import annotations

from typing import Any

from splitbrain.harness.sim.kernel.protocols import BaseProcess


class Locks:
    """Those of one disk."""

    def __init__(self) -> None:
        # By kind and file: who has it, of which process, and whether alone.
        self._held: dict[tuple[str, int], dict[Any, tuple[BaseProcess, bool]]] = {}

    def take(self, kind: str, inode: int, owner: Any, process: BaseProcess, *, alone: bool) -> bool:
        """Whether it could be had; who has one already gets the new kind instead."""
        held = self._held.setdefault((kind, inode), {})
        others = [is_alone for one, (its, is_alone) in held.items() if one is not owner and its.alive]
        if any(others) or (alone and others):
            return False
        held[owner] = process, alone
        return True

    def free(self, kind: str, inode: int, owner: Any) -> None:
        """Give it back, if it is held."""
        held = self._held.get((kind, inode), {})
        held.pop(owner, None)
        if not held:
            self._held.pop((kind, inode), None)

    def closed(self, inode: int, process: BaseProcess, opened: Any) -> None:
        """A process has closed a number of the file; `opened` if it was the last of that open file."""
        if self._held:
            self.free("lockf", inode, process)
            self.free("flock", inode, opened)
