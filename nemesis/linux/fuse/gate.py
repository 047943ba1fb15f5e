"""Injects faults into the writes and syncs of a FUSE disk: it delays them, fails them, or kills the calling process.

The faults come from the same rule file that the `LD_PRELOAD` shim reads (`nemesis.linux.disk`). In addition, the
harness can *hold* (block) a chosen sync, in order to cut the power just before that sync completes.

The kernel lets a process neither die nor stop while a FUSE server works on one of its calls. So after sending a signal
to a node, the harness ends the waiting calls: with `Gate.abort` after a kill, or `Gate.let_pass` after a pause.

Most planned power losses wait for a sync in that way, which exposes early acknowledgements and missing barriers. A
node's first power loss discards all unsynced writes, unless it interrupts a sync.
"""

from __future__ import annotations

import contextlib
import errno
import fnmatch
import os
import signal
import threading
import time
from collections.abc import Callable
from pathlib import Path
from random import Random

from splitbrain.nemesis.crash_model import faulty_write
from splitbrain.nemesis.linux.disk import MappedRule
from splitbrain.nemesis.target import CrashPoint

POLL_S = 0.002


class Gate:
    """The faults of one disk; `caller` returns the process that made the current call."""

    def __init__(self, rule: MappedRule, rng: Random, caller: Callable[[], int]) -> None:
        self._rule = rule
        self._rng = rng
        self._caller = caller
        self._lock = threading.Lock()
        self._is_aborted = False
        self._passes = 0  # counts the calls of `let_pass`; `_wait` ends when this changes
        self._syncs_until_hold: int | None = None  # a countdown during `hold`; otherwise None
        self._pattern = "*"  # the files whose syncs count for that
        self._is_holding = threading.Event()

    # -- the node's calls -----------------------------------------------------------------------------------------

    @property
    def is_full(self) -> bool:
        """Whether every write fails."""
        return self._rule.read().write_error >= 1

    def before_change(self, *, needs_space: bool = True) -> None:
        """Wait while the disk is stalled; raise ENOSPC if it lacks the space."""
        if self._fails(needs_space=needs_space):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def before_write(self, descriptor: int, at: int, length: int, *, needs_space: bool) -> int:
        """Like `before_change`, but return how many bytes fit, if any do. An overwrite fails with EIO."""
        if not self._fails(needs_space=needs_space):
            return length
        result = faulty_write(self._rule.read(), at, length, os.fstat(descriptor).st_size)
        if result < 0:
            raise OSError(-result, os.strerror(-result))
        return result

    def _fails(self, *, needs_space: bool) -> bool:
        rule = self._rule.read()
        if rule.stalled:
            self._stall()
        return needs_space and self._happens("write_error", rule.write_error)

    def sync(
        self, descriptor: int, commit: Callable[[], None], fail: Callable[[], None] = lambda: None
    ) -> None:
        """Perform a sync with its faults.

        `commit` makes the data durable; it is skipped if the sync fails, or "lies" by only reporting success. `fail` is
        called before an injected error is raised.
        """
        self.reach("before-sync")
        if self._rule.read().stalled:
            self._stall()
        rule = self._rule.read()
        if rule.sync_delay_ms:
            self._count("sync_delay_ms")
            until_s = time.monotonic() + rule.sync_delay_ms / 1000
            self._wait(lambda: time.monotonic() < until_s)
        if self._is_held(descriptor):
            while self._is_holding.is_set() and not self._is_aborted:
                time.sleep(POLL_S)
        if self._is_aborted:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        if self._happens("sync_error", rule.sync_error):
            fail()
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        if not self._happens("lying_sync", rule.lying_sync):
            commit()
        self.reach("after-sync")

    def reach(self, point: CrashPoint) -> None:
        """Mark a crash point, such as `before-sync`. If a fault has armed it, kill the caller and fail its call."""
        with self._lock:
            # The pid is 0 for the kernel's own writeback. `os.kill(0, ...)` would kill our own process group.
            if not self._rule.is_armed(point) or (pid := self._caller()) <= 0:
                return
            self._rule.disarm()
            self._rule.count("crash")
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    def _happens(self, name: str, probability: float) -> bool:
        """Decide at random whether the fault with this name takes effect, and count it if so."""
        happens = probability > 0 and self._rng.random() < probability
        if happens:
            self._count(name)
        return happens

    def _count(self, name: str) -> None:
        with self._lock:
            self._rule.count(name)

    def _stall(self) -> None:
        self._count("stalled")
        self._wait(lambda: self._rule.read().stalled)

    def _wait(self, condition: Callable[[], bool]) -> None:
        """Wait while the condition holds, or until `let_pass` or `abort` is called."""
        passes_before = self._passes
        while condition() and passes_before == self._passes and not self._is_aborted:
            time.sleep(POLL_S)

    def _is_held(self, descriptor: int) -> bool:
        """Count this sync towards `hold`, and return whether it must block."""
        with self._lock:
            if self._syncs_until_hold is not None and fnmatch.fnmatchcase(
                str(Path(f"/proc/self/fd/{descriptor}").readlink()), f"*/{self._pattern}"
            ):
                self._syncs_until_hold -= 1
                if self._syncs_until_hold <= 0:
                    self._is_holding.set()
            return self._is_holding.is_set()

    # -- the harness's commands -----------------------------------------------------------------------------------

    @property
    def is_holding(self) -> bool:
        """Whether `hold` has blocked a sync since the last `reset`."""
        return self._is_holding.is_set()

    def hold(self, number: int, pattern: str, timeout_s: float) -> bool:
        """Block the `number`th sync from now of a matching file, and every sync after it; return whether it came."""
        with self._lock:
            self._syncs_until_hold, self._pattern = number, pattern or "*"
        self._is_holding.wait(timeout_s)
        with self._lock:
            self._syncs_until_hold = None
            return self._is_holding.is_set()

    def let_pass(self) -> None:
        """Complete the calls that are stalled or delayed now."""
        self._passes += 1

    def abort(self) -> None:
        """Fail all syncs until `reset`, and delay nothing: the node has been killed."""
        self._is_aborted = True

    def reset(self) -> None:
        """End `abort` and `hold`, so that the node can start again."""
        self._is_holding.clear()
        self._is_aborted = False
