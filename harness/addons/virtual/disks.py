"""Power loss and disk errors on a virtual cluster.

A node writes real files. Its tracer (`nemesis/linux/tracer/disk.c`) stops it at each system call that changes its data
directory or volumes, and reports a `DiskCall`: once before the kernel makes the change, and again, named "end",
afterwards. This module may fail the call or cut it short. It records the change in a `Journal`, which knows what has
not been synced, and can undo that for a power loss. The FUSE disk of other clusters uses the same journal.

During a sync the calling thread is *held* (suspended) for a simulated delay. The sync takes effect when the delay ends,
and only for the writes that preceded its start.

The path of a `DiskCall` begins with a digit, the index of its directory: "0/wal/1.log" is in the first directory.

Writes through a mapping are not seen. So if a node has a writable shared mapping, a power loss discards nothing and
makes the run unknown, unless the file is among the adapter's `volatile_files`. `copy_file_range` and `splice` into a
file fail, and programs then copy by themselves.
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
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import Any

from splitbrain.harness.addons.virtual.host import Host
from splitbrain.harness.errors import CutShort
from splitbrain.harness.store.facts import MAPPED_FILE
from splitbrain.nemesis.crash_model import faulty_write
from splitbrain.nemesis.discards import summarize
from splitbrain.nemesis.linux.fuse.journal import FREES_SPACE, RENAME_EXCHANGE, Journal
from splitbrain.nemesis.linux.power import Loss
from splitbrain.nemesis.linux.tracer.control import DiskCall
from splitbrain.nemesis.target import HEALTHY_DISK

STALL_POLL_US = 10_000  # how often a held thread checks whether a stall has ended


class _FailedCall(OSError):
    """The kernel has rejected a change. Raised inside the journal's context, so that the change is not recorded."""


class VirtualDisk:
    """The disk of one node. It takes the same commands as a `harness.clusters.real.faults.fuse_disks.DiskServer`.

    Args:
        data: a real directory that contains all of `directories`.
        directories: {path in the node: real directory}; a nested directory comes after its parent.
        writers: the nodes that have changed each real directory; all disks of a cluster share this table.
        model: the name of the crash model.
        volatile_files: see `System.volatile_files`.

    Attributes:
        rule: the disk faults that are active.
        counts: how many calls each kind of fault has affected.
    """

    def __init__(
        self,
        host: Host,
        data: Path,
        directories: Mapping[Path, Path],
        writers: dict[Path, set[str]],
        rng: Random,
        *,
        model: str,
        volatile_files: Sequence[str] = (),
    ) -> None:
        self._volatile_files = volatile_files
        self.directories, self._writers = directories, writers
        self._sources = list(directories.values())
        self._journal_roots = {source: os.path.relpath(source, data) for source in self._sources}
        self.rule = HEALTHY_DISK
        self.counts: Counter[str] = Counter()
        self._host, self._data, self._rng, self._loop = host, data, rng, host.interface.internet.loop
        self._journal = Journal(model=model, root=str(data), now_ns=self._now_ns)
        # The journal's open record of the change that the kernel is making, and the return value of that call.
        self._open_change, self._change_result = contextlib.ExitStack(), 0
        # For each hold: a stack that closes the file being synced, and the thread. One `msync` can sync several files.
        self._holds: dict[contextlib.ExitStack, int] = {}
        # By inode: the descriptors, as "PID/FD", that have yet to report a failed sync.
        self._unreported_errors: dict[int, set[str]] = {}
        # The files with writable mappings, whose writes cannot be seen.
        self._mapped_files: dict[str, None] = {}
        # For the command `hold`: the number of syncs until one is blocked, and the pattern of the files that count.
        self._countdown: tuple[int, str] | None = None
        self._is_blocked = asyncio.Event()  # set once the countdown has ended; no sync completes after that

    def _now_ns(self) -> int:
        return 1000 * self._loop.now_us

    def _source_of(self, path: str) -> Path:
        """Return the real directory that contains the path of a `DiskCall`."""
        return self._sources[ord(path[0]) - ord("0")]

    def _journal_path(self, path: str) -> str:
        """Convert the path of a `DiskCall` into the journal's form, which is relative to `data`."""
        return self._journal_roots[self._source_of(path)] + path[1:]

    # -- the node's calls

    def perform(self, call: DiskCall) -> tuple[int, bool]:
        """Handle a call; return 0, a negative errno or the size of a short write, and whether to hold its thread."""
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
            self._mapped_files[os.path.normpath(self._journal_path(call.path))] = None
            return 0
        result = self._draw_write_error(call)
        if result >= 0:
            self._writers.setdefault(self._source_of(call.path), set()).add(self._host.name)
            self._open_change.enter_context(self._recording(call))
        return result

    def _draw_write_error(self, call: DiskCall) -> int:
        needs_space = call.name in ("write", "create") or (
            call.name == "allocate" and not call.flags & FREES_SPACE
        )
        if not (needs_space and self._draw_fault("write_error", self.rule.write_error)):
            return 0
        if call.name != "write":
            return -errno.ENOSPC
        return faulty_write(self.rule, call.offset, call.size, self._real_path(call).stat().st_size)

    def _end_change(self, call: DiskCall) -> bool:
        """Complete the journal's record of a change; return whether the thread is held, because the disk is stalled."""
        self._change_result = call.size  # in an "end", this field holds the return value
        with contextlib.suppress(_FailedCall), self._open_change:
            if self._change_result < 0:
                raise _FailedCall
        if self.rule.stalled:
            self._hold_thread(call.tid, 0, lambda: None, contextlib.ExitStack())
        return self.rule.stalled

    @contextlib.contextmanager
    def _recording(self, call: DiskCall) -> Iterator[None]:
        """Record a change in the journal. The kernel makes the change at the `yield`."""
        journal, path = self._journal, self._journal_path(call.path)
        if call.name in ("create", "link"):
            yield
            journal.created(path)
        elif call.name == "remove":
            with journal.removing(path):
                yield
        elif call.name == "rename" and call.flags & RENAME_EXCHANGE:
            yield
            journal.exchanged(self._journal_path(call.source), path)
        elif call.name == "rename" and os.path.lexists(self._data / self._journal_path(call.source)):
            with journal.renaming(self._journal_path(call.source), path):
                yield
        elif call.name == "write":
            with (
                self._opened(call) as file,
                journal.writing(file, call.offset, call.size, lambda: self._change_result),
            ):
                yield
        elif call.name == "truncate" and self._real_path(call).is_file():
            with self._opened(call) as file, journal.resizing(file, call.size):
                yield
        elif call.name == "allocate" and self._real_path(call).is_file():
            with self._opened(call) as file, journal.allocating(file, call.flags, call.offset, call.size):
                yield
        else:  # the kernel rejects it
            yield

    def _real_path(self, call: DiskCall) -> Path:
        """Return where the harness can open a call's file; for a deleted file, that is in the node's /proc."""
        path = self._data / self._journal_path(call.path)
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

    def _draw_fault(self, name: str, probability: float) -> bool:
        """Decide at random whether the fault `name` affects this call, and count it if so."""
        happens = probability > 0 and self._rng.random() < probability
        self.counts[name] += int(happens)
        self._host.has_disk_error |= happens and name != "lying_sync"
        return happens

    # -- syncs

    def _begin_sync(self, call: DiskCall) -> int:
        resources, error = contextlib.ExitStack(), 0
        # A call named "sync" is for one file or directory. The other kind, "sync all", is for the whole disk.
        commit: Callable[[], object] = self._journal.sync_all
        if call.name == "sync":
            file = resources.enter_context(self._opened(call))
            error, commit = self._outcome_of_sync(file, call)
        self.counts["sync_delay_ms"] += bool(self.rule.sync_delay_ms)
        self._count_down(call.path)
        normal_delay_us = call.size // 1000  # in a sync, this field holds the duration in nanoseconds
        began_us = self._loop.now_us

        def finish() -> None:
            commit()
            self._host.interface.internet.traffic.add_sync(self._host.name, began_us)

        self._hold_thread(
            call.tid, normal_delay_us + round(1000 * self.rule.sync_delay_ms), finish, resources
        )
        return error

    def _outcome_of_sync(self, file: int, call: DiskCall) -> tuple[int, Callable[[], object]]:
        """Return 0 or the negative errno of a sync, and a function that makes its writes durable.

        A failed sync drops the file's unsynced writes. Like Linux, report that once to each descriptor that was open.
        """
        status = os.fstat(file)
        fails = self._draw_fault("sync_error", self.rule.sync_error)
        # The node may rewrite a mapped file unseen, and undoing its dropped writes would then destroy newer data.
        is_mapped = os.path.normpath(self._journal_path(call.path)) in self._mapped_files
        if fails and not is_mapped and self._journal.fail_sync(file):
            self._unreported_errors[status.st_ino] = set(self._descriptors_of(status))
        # An earlier failure also fails this sync, if this descriptor has not reported it yet. Linux still
        # writes the newer pages then, so no later failure can drop them.
        error = 0
        unreported = self._unreported_errors.get(status.st_ino)
        if unreported and (descriptor := self._descriptor_in(call)) in unreported:
            unreported.remove(descriptor)
            error = -errno.EIO
        if fails:
            return -errno.EIO, lambda: None
        if self._draw_fault("lying_sync", self.rule.lying_sync):  # reports success, but makes nothing durable
            return error, lambda: None
        if stat.S_ISDIR(status.st_mode):
            return 0, functools.partial(self._journal.sync_directory, file)
        return error, functools.partial(self._journal.sync_file, file, until_ns=self._journal.last_change_ns)

    def _descriptors_of(self, file: os.stat_result) -> Iterator[str]:
        """Yield each descriptor that the node has open for a file, as "PID/FD"."""
        for link in self._host.root.glob("proc/[0-9]*/fd/*"):
            with contextlib.suppress(OSError):
                if os.path.samestat(link.stat(), file):
                    yield f"{link.parts[-3]}/{link.name}"

    def _descriptor_in(self, call: DiskCall) -> str:
        """Return the descriptor that a call uses, as "PID/FD"."""
        status = (self._host.root / f"proc/{call.tid}/status").read_text(errors="replace")
        return f"{status.partition('Tgid:')[2].split()[0]}/{Path(call.source).name}"

    def _count_down(self, path: str) -> None:
        """Count a sync of `path` towards the one that `hold` waits for."""
        if self._countdown is None:
            return
        syncs_left, pattern = self._countdown
        if fnmatch.fnmatchcase(path, f"*/{pattern}"):
            self._countdown = syncs_left - 1, pattern
            if syncs_left <= 1:
                self._is_blocked.set()

    def _hold_thread(
        self, tid: int, delay_us: int, commit: Callable[[], object], resources: contextlib.ExitStack
    ) -> None:
        """Hold a thread for a delay and any stall; then call `commit`, close `resources` and release the thread.

        It is never released if its node dies first, or if `hold` has blocked all syncs for a power loss.
        """

        def finish() -> None:
            if resources not in self._holds or self._is_blocked.is_set():
                return
            if self.rule.stalled:
                self._loop.post(STALL_POLL_US, finish)
                return
            del self._holds[resources]
            with resources:
                commit()
            if tid not in self._holds.values():
                self._host.release(tid)

        self.counts["stalled"] += self.rule.stalled
        self._holds[resources] = tid
        self._loop.post(delay_us, finish)

    # -- the harness's commands; `nemesis.linux.fuse.server` has the same

    async def ask(self, *command: Any) -> Any:
        """Call the method that the first argument names, with the remaining arguments."""
        result = getattr(self, command[0])(*command[1:])
        return await result if inspect.isawaitable(result) else result

    async def hold(self, number: int, pattern: str, timeout_s: float) -> bool:
        """Wait for the `number`th sync from now of a file that matches `pattern`, and block it and all later syncs.

        This lets a power loss happen in the middle of a sync. Return whether that sync began within the timeout.
        """
        # If a fault already holds a thread before some system call, the power should fail at that point,
        # unless the rule asks for a particular sync (`before_sync`).
        if self._host.is_at_site and not self.rule.before_sync:
            return False
        self._countdown = number, pattern or "*"
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._is_blocked.wait(), timeout_s)
        self._countdown = None
        return self._is_blocked.is_set()

    def let_pass(self) -> None:
        """Do nothing. A FUSE disk must finish its pending calls before a node can pause, but this disk need not."""

    def abort(self) -> None:
        """Abandon the pending syncs of a node that is being killed.

        Also record its writable shared mappings, since the tracer misses those that `mprotect` has made writable.
        """
        while self._holds:
            resources, _ = self._holds.popitem()
            resources.close()
        if not self._host.is_running:
            return
        for maps in sorted(self._host.root.glob("proc/[0-9]*/maps")):
            with contextlib.suppress(OSError):
                for line in maps.read_text(errors="replace").splitlines():
                    if " rw-s " not in line:  # the permissions of a writable shared mapping
                        continue
                    for directory in self.directories:
                        if name := line.partition(f" {directory}/")[2]:
                            self._mapped_files[name] = None

    def reset(self) -> None:
        """Prepare for a restart of the node."""
        self.abort()
        self._is_blocked.clear()
        self._unreported_errors.clear()

    def lose_power(self, torn_write: float) -> Loss:
        """Discard what the killed node has not synced; `torn_write` is the probability of a torn write.

        If the journal may have missed writes, through `mmap` or by another node, discard nothing, and report why.
        """
        self.abort()
        missed_writes = [
            MAPPED_FILE + name
            for name in self._mapped_files
            if not any(map(Path(name).match, self._volatile_files))
        ]
        missed_writes += (
            f"the volume {source.name}, which {' and '.join(sorted(writers))} write"
            for source, writers in self._writers.items()
            if len(writers) > 1 and self._host.name in writers
        )
        if missed_writes:
            self._journal.sync_all()
            return Loss(0, unseen=tuple(missed_writes))
        lost = self._journal.inject_power_loss(
            torn_write, self._rng, is_sync_blocked=self._is_blocked.is_set()
        )
        return Loss(
            lost_bytes=lost.byte_count,
            bypassed=(),
            lost_names=lost.name_count,
            write_backs=self._journal.write_backs,
            discards=lost.changes,
            now_ns=self._now_ns(),
        )

    def has_dropped_writes(self) -> bool:
        """Return whether the node can still read writes that a failed sync has dropped."""
        return self._journal.has_dropped_writes()

    def evict(self) -> Loss:
        """Discard the writes that a failed sync has dropped, as a page cache eviction does. The node is down."""
        discards = self._journal.evict()
        return Loss(
            sum(discard.end - discard.start for discard in discards),
            discards=summarize(discards),
            now_ns=self._now_ns(),
        )

    def sync_all(self) -> None:
        """Make everything durable."""
        self._journal.sync_all()
        self._journal.evict()

    def problem(self) -> str:
        """Return "". This disk has no stored error to report, because an internal error ends the run at once."""
        return ""

    def close(self) -> None:
        """Close the files that the journal holds."""
        self.abort()
        self.sync_all()
