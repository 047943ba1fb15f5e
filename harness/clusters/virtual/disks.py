"""Power loss and disk errors on a virtual cluster, with the journal and the crash model of the FUSE disk.

The tracer reports each change of a node's data directory or volumes (`nemesis/linux/tracer/disk.c`). A sync counts
when its delay ends, and only for the writes before its start.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import fnmatch
import functools
import inspect
import os
import stat
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from random import Random
from typing import Any

from splitbrain.harness.clusters.virtual.host import Host
from splitbrain.harness.errors import CutShort
from splitbrain.nemesis.discards import summarize
from splitbrain.nemesis.linux.fuse.journal import RENAME_EXCHANGE, Journal
from splitbrain.nemesis.linux.power import Loss
from splitbrain.nemesis.linux.tracer.control import DiskCall
from splitbrain.nemesis.target import HEALTHY_DISK

KEEP_SIZE = 1  # a mode of fallocate
STALL_POLL_US = 10_000
_NEEDS_SPACE = ("write", "create", "allocate")


class _FailedCall(OSError):
    """The kernel has not made the change that the journal expects."""


class VirtualDisk:
    """The disk of one node. It takes the commands of a `harness.clusters.real.faults.fuse_disks.DiskServer`.

    Args:
        data: has all its directories.
        directories: those, by their paths for the node; an inner one follows its outer one.
        writers: the nodes that have changed each directory, shared by all disks of a cluster.

    Attributes:
        counts: how many calls each fault has met.
    """

    def __init__(
        self,
        host: Host,
        data: Path,
        directories: Mapping[Path, Path],
        writers: dict[Path, set[str]],
        rng: Random,
        *,
        is_strict: bool,
    ) -> None:
        self.directories, self._writers = directories, writers
        self._sources = list(directories.values())
        self.rule = HEALTHY_DISK
        self.counts: Counter[str] = Counter()
        self._host, self._data, self._rng, self._loop = host, data, rng, host.interface.internet.loop
        self._journal = Journal(is_strict=is_strict, root=str(data), now_ns=self._now_ns)
        self._change, self._result = contextlib.ExitStack(), 0  # of the call that the kernel is making
        self._waits: dict[int, contextlib.ExitStack] = {}  # by thread, with the file that it syncs
        self._unreported: dict[
            int, set[str]
        ] = {}  # by inode: the descriptors that have yet to report a failed sync
        self._mapped: dict[str, None] = {}
        self._countdown: tuple[int, str] | None = None  # the syncs until one is blocked, and their files
        self._is_blocked = asyncio.Event()

    def _now_ns(self) -> int:
        return 1000 * self._loop.now_us

    def _source_of(self, path: str) -> Path:
        return self._sources[ord(path[0]) - ord("0")]

    def _relative(self, path: str) -> str:
        """Turn a path of a `DiskCall` into one for the journal."""
        return f"{self._source_of(path).relative_to(self._data)}{path[1:]}"

    # -- the node's calls

    def perform(self, call: DiskCall) -> tuple[int, bool]:
        """Return 0 or the negative error of a call, and whether its thread is held."""
        try:
            if call.name == "end":
                return 0, self._end_change(call)
            if call.name.startswith("sync"):
                return self._begin_sync(call), True
            return self._begin_change(call), False
        except OSError as error:
            raise CutShort(
                f"the disk of {self._host.name} cannot follow {call.name}({call.path[2:]}): {error.strerror}"
            ) from None

    def _begin_change(self, call: DiskCall) -> int:
        if call.name == "mmap":
            self._mapped[os.path.normpath(self._relative(call.path))] = None
        elif call.name == "allocate" and call.flags not in (0, KEEP_SIZE):
            return -errno.EOPNOTSUPP
        elif call.name in _NEEDS_SPACE and self._happens("write_error", self.rule.write_error):
            return -errno.ENOSPC
        else:
            self._writers.setdefault(self._source_of(call.path), set()).add(self._host.name)
            self._change.enter_context(self._recording(call))
        return 0

    def _end_change(self, call: DiskCall) -> bool:
        self._result = call.size
        with contextlib.suppress(_FailedCall), self._change:
            if self._result < 0:
                raise _FailedCall
        if self.rule.stalled:
            self._wait(call.tid, 0, lambda: None, contextlib.ExitStack())
        return self.rule.stalled

    @contextlib.contextmanager
    def _recording(self, call: DiskCall) -> Iterator[None]:
        """Surround the kernel's change with the journal's record of it."""
        journal, path = self._journal, self._relative(call.path)
        if call.name in ("create", "link"):
            yield
            journal.created(path)
        elif call.name == "remove":
            with journal.removing(path):
                yield
        elif call.name == "rename" and call.flags & RENAME_EXCHANGE:
            yield
            journal.exchanged(self._relative(call.source), path)
        elif call.name == "rename" and os.path.lexists(self._data / self._relative(call.source)):
            with journal.renaming(self._relative(call.source), path):
                yield
        elif call.name == "write":
            with (
                self._opened(call) as file,
                journal.writing(file, call.offset, call.size, lambda: self._result),
            ):
                yield
        elif call.name in ("truncate", "allocate") and self._real_path(call).is_file():
            with (
                self._opened(call) as file,
                journal.resizing(file, call.size if call.name == "truncate" else None),
            ):
                yield
        else:  # the kernel rejects it
            yield

    def _real_path(self, call: DiskCall) -> Path:
        """A file that has lost its name is reached through the node's /proc."""
        path = self._data / self._relative(call.path)
        return self._host.root / call.source.lstrip("/") if call.path.endswith(" (deleted)") else path

    @contextlib.contextmanager
    def _opened(self, call: DiskCall) -> Iterator[int]:
        path = self._real_path(call)
        try:
            file = os.open(path, os.O_RDONLY if path.is_dir() else os.O_RDWR)
        except PermissionError:  # the node has opened it before it became read-only
            mode = stat.S_IMODE(path.stat().st_mode)
            path.chmod(0o600)
            file = os.open(path, os.O_RDWR)
            path.chmod(mode)
        try:
            yield file
        finally:
            os.close(file)

    def _happens(self, name: str, probability: float) -> bool:
        happens = probability > 0 and self._rng.random() < probability
        self.counts[name] += happens
        return happens

    # -- syncs

    def _begin_sync(self, call: DiskCall) -> int:
        resources, error = contextlib.ExitStack(), 0
        commit: Callable[[], object] = self._journal.sync_all
        if call.name == "sync":
            file = resources.enter_context(self._opened(call))
            error, commit = self._outcome_of_sync(file, call)
        self.counts["sync_delay_ms"] += bool(self.rule.sync_delay_ms)
        self._count_down(call.path)
        self._wait(call.tid, call.size // 1000 + round(1000 * self.rule.sync_delay_ms), commit, resources)
        return error

    def _outcome_of_sync(self, file: int, call: DiskCall) -> tuple[int, Callable[[], object]]:
        """Like Linux, report dropped writes once to each descriptor that is open when a sync fails."""
        status = os.fstat(file)
        fails = self._happens("sync_error", self.rule.sync_error)
        if fails and self._journal.fail_sync(file):
            self._unreported[status.st_ino] = set(self._descriptors_of(status))
        if (
            self._unreported.get(status.st_ino)
            and (own := self._descriptor_in(call)) in self._unreported[status.st_ino]
        ):
            self._unreported[status.st_ino].remove(own)
            fails = True
        if fails or self._happens("lying_sync", self.rule.lying_sync):
            return -errno.EIO if fails else 0, lambda: None
        if stat.S_ISDIR(status.st_mode):
            return 0, functools.partial(self._journal.sync_directory, file)
        return 0, functools.partial(self._journal.sync_file, file, until_ns=self._journal.last_change_ns)

    def _descriptors_of(self, file: os.stat_result) -> Iterator[str]:
        for link in self._host.root.glob("proc/[0-9]*/fd/*"):
            with contextlib.suppress(OSError):
                if os.path.samestat(link.stat(), file):
                    yield f"{link.parts[-3]}/{link.name}"

    def _descriptor_in(self, call: DiskCall) -> str:
        status = (self._host.root / f"proc/{call.tid}/status").read_text(errors="replace")
        return f"{status.partition('Tgid:')[2].split()[0]}/{Path(call.source).name}"

    def _count_down(self, path: str) -> None:
        if self._countdown is not None and fnmatch.fnmatchcase(path, f"*/{self._countdown[1]}"):
            self._countdown = self._countdown[0] - 1, self._countdown[1]
            if self._countdown[0] <= 0:
                self._is_blocked.set()

    def _wait(
        self, tid: int, delay_us: int, commit: Callable[[], object], resources: contextlib.ExitStack
    ) -> None:
        """Release a thread after a delay and any stall, unless its node has died or the power is about to fail."""

        def finish() -> None:
            if self._waits.get(tid) is not resources or self._is_blocked.is_set():
                return
            if self.rule.stalled:
                self._loop.post(STALL_POLL_US, finish)
                return
            with self._waits.pop(tid):
                commit()
            self._host.release(tid)

        self.counts["stalled"] += self.rule.stalled
        self._waits[tid] = resources
        self._loop.post(delay_us, finish)

    # -- the harness's commands; `nemesis.linux.fuse.server` has the same

    async def ask(self, *command: Any) -> Any:
        """Perform a command."""
        result = getattr(self, command[0])(*command[1:])
        return await result if inspect.isawaitable(result) else result

    async def hold(self, number: int, pattern: str, timeout_s: float) -> bool:
        """Block the `number`th sync from now of a matching file, and every sync after it; return whether it came."""
        if self._host.is_at_site and not self.rule.before_sync:  # the power is to fail right there
            return False
        self._countdown = number, pattern or "*"
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._is_blocked.wait(), timeout_s)
        self._countdown = None
        return self._is_blocked.is_set()

    def let_pass(self) -> None:
        """Do nothing: no call keeps a virtual node from pausing."""

    def abort(self) -> None:
        """Abandon the syncs of a node that is being killed, and note the mappings that `mprotect` has made writable."""
        while self._waits:
            self._waits.popitem()[1].close()
        for maps in sorted(self._host.root.glob("proc/[0-9]*/maps")) if self._host.is_running else ():
            with contextlib.suppress(OSError):
                for line in maps.read_text(errors="replace").splitlines():
                    for directory in self.directories if " rw-s " in line else ():
                        if name := line.partition(f" {directory}/")[2]:
                            self._mapped[name] = None

    def reset(self) -> None:
        """Serve the next incarnation of the node."""
        self.abort()
        self._is_blocked.clear()
        self._unreported.clear()

    def lose_power(self, torn_write: float) -> Loss:
        """Discard what the dead node has not synced. If some writes were not followed, discard nothing."""
        self.abort()
        unseen = [f"mmap on {name}" for name in self._mapped]
        unseen += (
            f"the volume {source.name}, which {' and '.join(sorted(writers))} write"
            for source, writers in self._writers.items()
            if len(writers) > 1 and self._host.name in writers
        )
        if unseen:
            self._journal.sync_all()
            return Loss(0, unseen=tuple(unseen))
        lost = self._journal.inject_power_loss(
            torn_write, self._rng, is_sync_blocked=self._is_blocked.is_set()
        )
        return Loss(
            lost.byte_count,
            (),
            lost.name_count,
            self._journal.write_backs,
            lost.changes,
            now_ns=self._now_ns(),
        )

    def has_dropped_writes(self) -> bool:
        """Return whether the node can still read writes that a failed sync has dropped."""
        return self._journal.has_dropped_writes()

    def evict(self) -> Loss:
        """Discard those writes, while the node is down."""
        discards = self._journal.evict()
        return Loss(
            sum(one.end - one.start for one in discards), discards=summarize(discards), now_ns=self._now_ns()
        )

    def sync_all(self) -> None:
        """Make everything durable."""
        self._journal.sync_all()
        self._journal.evict()

    def problem(self) -> str:
        """Return "": an error of this disk ends the run at once."""
        return ""

    def close(self) -> None:
        """Close the files that the journal holds."""
        self.abort()
        self.sync_all()
