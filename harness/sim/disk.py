"""The disk of a simulated host: a page cache over storage that can lose, tear or corrupt writes, and fill up.

Theory of operation
    The disk keeps two copies of its files. The view (the page cache) is what a process reads, and shows every write at
    once. The durable state is what survives a crash. A change reaches the durable state in three stages:

        1. It is in the journal, a queue in memory, until the disk has finished all earlier work.
        2. Then it is complete, but pending.
        3. A sync makes it durable: for a write, a sync of its file; for a creation, rename or removal, a sync of its
           directory.

    At a crash:

        - an operation that has not completed never happened;
        - `nemesis.crash_model` decides which pending writes and name changes are kept;
        - the view is reset to the durable state.

    Syncing a new file does not make its name durable. Here the synced bytes always survive, but the name may not:

    >>> from splitbrain.harness.seeds import Streams
    >>> class Clock:
    ...     now_us = 0
    >>> def after_crash(seed, syncs_names):
    ...     files = SimFiles(Clock, Streams(seed).stream("disk"))
    ...     files.append("log", b"synced")
    ...     files.sync("log")
    ...     if syncs_names:
    ...         files.sync_names()
    ...     files.crash(files.end_us)
    ...     return files.read("log") if files.names() else b"gone"
    >>> [sorted({after_crash(seed, syncs_names) for seed in range(20)}) for syncs_names in (False, True)]
    [[b'gone', b'synced'], [b'synced']]

    Faults are set by a `nemesis.target.DiskRule`. A misdirected write is correct in the page cache, so a process sees
    the damage only after a restart.

    A call returns at once although a sync takes virtual time. The disk works in order, and is idle again at `end_us`.
    The caller must appear to have waited until then. The simulator may run a function given to `run_in_executor`
    "inline", without a thread; its result is then delivered at `end_us`. For any other caller the disk calls
    `block_caller`, which suspends its thread or host.

    In the strict crash model, the default, a crash may keep later changes and lose earlier ones, a failed sync drops
    the file's pending writes, and each directory is synced separately. `nemesis.crash_model` defines all models.
"""

from __future__ import annotations

import errno
import itertools
from collections import Counter, deque
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from typing import NamedTuple

from splitbrain.harness.seeds import HasRandom, HasTime, below, skewed
from splitbrain.harness.sim.kernel.failures import NothingToDamage, eio, enospc, matches
from splitbrain.nemesis import crash_model, crash_names
from splitbrain.nemesis.crash_model import (
    SECTOR_BYTES,
    DroppedWrites,
    PendingFile,
    Truncate,
    Write,
    surviving_changes,
    surviving_names,
)
from splitbrain.nemesis.discards import STRICT_ONLY, Discard, summarize
from splitbrain.nemesis.target import HEALTHY_DISK, CrashPoint, Damage, DiskRule

SYNC_MIN_US, SYNC_MEAN_US = 100, 400  # a sync takes the minimum plus a random delay with this mean
DISCARDS_SHOWN = 3  # how many lost writes of one file a crash reports


class _Sync(NamedTuple):
    """A sync, which makes the pending writes of a file durable."""

    inode: int


class _FailedSync(NamedTuple):
    """A failed sync, which drops the pending writes of a file."""

    inode: int


class _NameChange(NamedTuple):
    """The binding of a name to an inode, or its removal."""

    name: str
    inode: int | None
    old_name: str | None = None  # for a rename, the old name


class _DirectoryMove(NamedTuple):
    """The atomic rename of a directory: all names with the prefix `old` get the prefix `new`."""

    old: str
    new: str


class _SyncNames(NamedTuple):
    """The sync of a directory, which makes its pending name changes durable."""

    directory: str | None  # None for all


#: An operation in the journal.
_Operation = Write | Truncate | _Sync | _FailedSync | _NameChange | _DirectoryMove | _SyncNames


class SimFiles:
    """The files of one disk; implements `raft.wal.Disk`. Writes and syncs raise `DiskError` under a fault.

    Names are flat. `harness.addons.asyncio.sim.fs.tree` builds directories on them, as names that end with a slash.

    Attributes:
        block_caller: the host's callback that blocks the caller until `end_us`.
        in_executor: whether the caller runs inline in an executor, which waits instead of `block_caller`.
        took_time: whether any call has taken time since the executor last cleared this flag.
        on_crash_point: the host's callback at each point where the nemesis can make the process crash. It is given the
            name of the point, and raises `Crashed` if a crash is armed there.
        troubles: how often each fault took effect, by the name of its field in `DiskRule`.
        has_crashed_with_data: whether the crash model has ever been applied to a file that is not empty.
        failed_syncs: by inode, how often a failed sync has dropped its pending writes.
    """

    def __init__(self, clock: HasTime, rng: HasRandom, *, model: str = "strict") -> None:
        self._model = model  # see `nemesis.crash_model`
        self._clock = clock
        self._rng = rng
        self.block_caller: Callable[[], None] = lambda: None
        self.on_crash_point: Callable[[CrashPoint], None] = lambda _point: None
        self.in_executor = False
        self.took_time = False
        self.bytes_written = 0
        self.syncs = 0
        self.has_crashed_with_data = False
        self.troubles = Counter[str]()
        self.failed_syncs = Counter[int]()
        self._end_us = 0  # when the disk finishes the work that it has accepted
        self._last_change_ns = 0
        # The duration of the work that waits for a stall to end; None if no work is stalled.
        self._stalled_work_us: int | None = None
        self._waiters: list[Callable[[], None]] = []
        self._rule = HEALTHY_DISK
        self._inodes = itertools.count(1)
        self._names: dict[str, int] = {}  # the view: the inode of each name
        self._view: dict[int, bytearray] = {}  # the view: the contents of each inode
        self._durable_names: dict[str, int] = {}
        self._durable: dict[int, bytearray] = {}
        self._journal: deque[tuple[int, _Operation]] = deque()  # with completion times
        # The journal's entries during a stall, with completion times counted from the end of the stall.
        self._stalled_journal: list[tuple[int, _Operation]] = []
        self._pending: dict[int, list[Write | Truncate]] = {}  # by inode: completed, but not synced
        self._dropped: dict[int, DroppedWrites[None]] = {}  # by inode: dropped by a failed sync
        self._pending_names: list[_NameChange | _DirectoryMove] = []
        self._ext4_durable_count = 0  # how many of the oldest of those ext4 would have made durable
        self._open_counts: dict[int, int] = {}  # how often each file is open

    # -- time -------------------------------------------------------------------------------------------------

    @property
    def end_us(self) -> int | None:
        """The time at which the disk completes all requests, or None while it is stalled."""
        return None if self._stalled_work_us is not None else max(self._end_us, self._clock.now_us)

    def when_unstalled(self, callback: Callable[[], None]) -> None:
        """Call back when `end_us` is known again, unless the process dies first."""
        self._waiters.append(callback)

    def _spend(self, us: int) -> None:
        """Keep the disk busy for another `us` microseconds."""
        if self._rule.stalled:
            self.troubles["stalled"] += 1
        if self._stalled_work_us is not None:
            self._stalled_work_us += us
        elif self._rule.stalled:
            self._stalled_work_us = us
        else:
            self._end_us = max(self._end_us, self._clock.now_us) + us
        self.took_time = True

    def _block_caller(self) -> None:
        """Block the caller until the disk is done, unless its executor does the waiting."""
        if not self.in_executor:
            self.block_caller()

    def _change_ns(self) -> int:
        """Return the time for a new change, which is later than that of any other."""
        self._last_change_ns = max(self._last_change_ns + 1, self._clock.now_us * 1000)
        return self._last_change_ns

    def _record(self, operation: _Operation) -> None:
        """Add an operation to the journal. It completes when the disk has finished all earlier work."""
        if self._stalled_work_us is not None:
            self._stalled_journal.append((self._stalled_work_us, operation))
        else:
            self._journal.append((max(self._end_us, self._clock.now_us), operation))

    # -- what a process calls ---------------------------------------------------------------------------------

    def names(self) -> list[str]:
        """Return the names of all files, sorted."""
        return sorted(name for name in self._names if not name.endswith("/"))

    def read(self, name: str) -> bytes:
        """Return the contents of a file, or raise `FileNotFoundError`."""
        return bytes(self._view[self._inode(name)])

    def append(self, name: str, data: bytes) -> None:
        """Append to a file, creating it if necessary; a full disk may take a part before it raises."""
        self.write(name, len(self._view[self._names[name]]) if name in self._names else 0, data)

    def write(self, name: str, at: int, data: bytes) -> None:
        """Write at an offset, creating the file if necessary; a full disk may take a part before it raises."""
        self._complete_due()
        writable_bytes = self._writable_bytes(len(data))
        inode = self._names.get(name)
        self._write_prefix(self.create(name) if inode is None else inode, at, data, writable_bytes)

    def write_inode(self, inode: int, at: int, data: bytes) -> None:
        """Like `write`, for an open file, which may have been renamed or removed."""
        self._complete_due()
        self._write_prefix(inode, at, data, self._writable_bytes(len(data)))

    def _write_prefix(self, inode: int, at: int, data: bytes, writable_bytes: int) -> None:
        """Write the first `writable_bytes` bytes of the data, and raise ENOSPC if that is not all of it."""
        stored = bytes(data[:writable_bytes])
        view = self._view[inode]
        _write_at(view, at, stored)
        if stored:
            self._record(self._maybe_misdirect(Write(inode, at, stored, self._change_ns())))
            self.bytes_written += len(stored)
        if writable_bytes < len(data):
            raise enospc()
        self.on_crash_point("before-sync")

    def reserve(self, name: str, size: int) -> bool:
        """Return False: preallocation would not make a simulated sync faster."""
        del name, size
        return False

    def sync(self, name: str) -> None:
        """Make the contents of a file durable."""
        self.sync_inode(self._inode(name))

    def sync_inode(self, inode: int) -> None:
        """Like `sync`, for an open file."""
        try:
            self._attempt_sync(inode)
            if not self._sync_lies():
                self._record(_Sync(inode))
        finally:
            self._block_caller()
        self.on_crash_point("after-sync")

    def sync_names(self, directory: str | None = None) -> None:
        """Make the creations, renames and removals in a directory durable; by default, in all."""
        try:
            self._attempt_sync()
            if not self._sync_lies():
                self._record(_SyncNames(directory if self._model == "strict" else None))
        finally:
            self._block_caller()

    def rename(self, old: str, new: str) -> None:
        """Rename a file, replacing any file that has the new name."""
        inode = self._inode(old)
        self.on_crash_point("snapshot")  # a rename is how a program installs a snapshot
        if old != new:
            del self._names[old]
            self._free_if_unused(self._names.get(new))
            self._names[new] = inode
            self._record(_NameChange(new, inode, old_name=old))

    def truncate(self, name: str, size: int) -> None:
        """Shorten a file."""
        self.truncate_inode(self._inode(name), size)

    def truncate_inode(self, inode: int, size: int) -> None:
        """Like `truncate`, for an open file."""
        del self._view[inode][size:]
        self._record(Truncate(inode, size, self._change_ns()))

    def remove(self, name: str) -> None:
        """Remove a file."""
        inode = self._inode(name)
        del self._names[name]
        self._free_if_unused(inode)
        self._record(_NameChange(name, None))

    def close(self) -> None:
        """Do nothing: no real resource is held."""

    # -- inodes, for directories and open files ---------------------------------------------------------------

    def find(self, name: str) -> int | None:
        """Return the inode of a name, if it exists."""
        return self._names.get(name)

    def names_with_prefix(self, prefix: str) -> list[str]:
        """Return all names with this prefix, directories included."""
        return sorted(name for name in self._names if name.startswith(prefix))

    def content(self, inode: int) -> bytearray:
        """Return the cached contents of an inode; the caller must not modify them."""
        return self._view.get(inode, bytearray())

    def create(self, name: str) -> int:
        """Create an empty file with an unused name, and return its inode."""
        inode = self._names[name] = next(self._inodes)
        self._view[inode] = bytearray()
        self._record(_NameChange(name, inode))
        return inode

    def add_durable_file(self, name: str, data: bytes) -> None:
        """Add a file that is already durable."""
        inode = self._names[name] = self._durable_names[name] = next(self._inodes)
        self._view[inode], self._durable[inode] = bytearray(data), bytearray(data)

    def link(self, name: str, new: str) -> None:
        """Give a file a second name."""
        inode = self._names[new] = self._inode(name)
        self._record(_NameChange(new, inode))

    def links(self, inode: int) -> int:
        """Count the names of an inode."""
        return sum(1 for other in self._names.values() if other == inode)

    def move(self, old: str, new: str) -> None:
        """Replace the prefix `old` of all names by `new`, atomically."""
        self._names = _replace_prefix(self._names, old, new)
        self._record(_DirectoryMove(old, new))

    def acquire(self, inode: int) -> None:
        """Note that a process has opened the inode, which keeps it readable after its last name is removed."""
        self._open_counts[inode] = self._open_counts.get(inode, 0) + 1

    def release(self, inode: int) -> None:
        """Note that a process has closed the inode."""
        open_count = self._open_counts.pop(inode, 1) - 1
        if open_count:
            self._open_counts[inode] = open_count
        else:
            self._free_if_unused(inode)

    def _free_if_unused(self, inode: int | None) -> None:
        """Free an inode that has no name and is not open."""
        if inode is not None and inode not in self._open_counts and inode not in self._names.values():
            self._view.pop(inode, None)

    def _inode(self, name: str) -> int:
        inode = self._names.get(name)
        if inode is None:
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", name)
        return inode

    # -- faults -----------------------------------------------------------------------------------------------

    def set_rule(self, rule: DiskRule) -> None:
        """Replace the disk fault; stalled requests continue when the stall ends."""
        self._rule = rule
        if not rule.stalled and self._stalled_work_us is not None:
            now_us = self._clock.now_us
            self._journal.extend(
                (now_us + later_us, operation) for later_us, operation in self._stalled_journal
            )
            self._stalled_journal.clear()
            self._end_us, self._stalled_work_us = now_us + self._stalled_work_us, None
            waiters, self._waiters = self._waiters, []
            for callback in waiters:
                callback()

    def wipe(self) -> None:
        """Erase the disk while no process runs."""
        self.crash()
        self._names, self._view, self._durable_names, self._durable = {}, {}, {}, {}

    def _attempt_sync(self, inode: int | None = None) -> None:
        """Charge the time of a sync, and raise EIO if a fault makes it fail."""
        self._complete_due()
        rule = self._rule
        self.syncs += 1
        if rule.sync_delay_ms:
            self.troubles["sync_delay_ms"] += 1
        self._spend(SYNC_MIN_US + int(skewed(self._rng, SYNC_MEAN_US)) + int(rule.sync_delay_ms * 1000))
        if rule.sync_error and self._rng.random() < rule.sync_error:
            self.troubles["sync_error"] += 1
            if inode is not None and self._model != "ordered":
                self.failed_syncs[inode] += 1
                self._record(_FailedSync(inode))
            raise eio("sync")

    def _sync_lies(self) -> bool:
        """Draw whether this sync reports success without making anything durable."""
        lies = self._rule.lying_sync > 0 and self._rng.random() < self._rule.lying_sync
        if lies:
            self.troubles["lying_sync"] += 1
        return lies

    def _writable_bytes(self, size: int) -> int:
        """Return how many of `size` bytes can be written: fewer than all if a write error is injected."""
        error = self._rule.write_error
        if error and size and self._rng.random() < error:
            self.troubles["write_error"] += 1
            return below(self._rng, size)
        return size

    def _maybe_misdirect(self, write: Write) -> Write:
        """Return the write, moved to a random sector at or before its own if a fault misdirects it."""
        probability = self._rule.misdirect
        if not probability or self._rng.random() >= probability:
            return write
        self.troubles["misdirect"] += 1
        return write._replace(at=below(self._rng, write.at // SECTOR_BYTES + 1) * SECTOR_BYTES)

    def damage(self, damage: Damage) -> str:
        """Damage durable bytes while no process runs, and describe how; raise `NothingToDamage` if there are none."""
        self._complete_due()
        files = {
            name: self._durable[inode]
            for name, inode in sorted(self._durable_names.items())
            if matches(damage, name) and self._durable.get(inode)
        }
        if not files:
            raise NothingToDamage(
                f"no file {damage.path!r} with anything in it" if damage.path else "the disk is empty"
            )
        if damage.kind == "truncate":
            # Take the file whose name sorts last, which in a log is the newest segment.
            name, data = max(files.items(), key=lambda item: item[0])
            cut = min(damage.amount, len(data))
            del data[len(data) - cut :]
            description = f"{cut} bytes cut from the end of {name}"
        else:
            # Each of `damage.places` is a fraction between 0 and 1, which chooses one bit.
            description = ", ".join(
                self._flip_bit(files, fraction) for fraction in damage.places[: damage.amount]
            )
        # No file is open, so the next read comes from the disk.
        self._view |= {
            inode: bytearray(self._durable[inode]) for inode in self._names.values() if inode in self._durable
        }
        return description

    @staticmethod
    def _flip_bit(files: Mapping[str, bytearray], fraction: float) -> str:
        """Flip the bit that lies at this fraction of all the files' bits, and describe it."""
        bit = int(fraction * 8 * sum(map(len, files.values())))
        for name, data in files.items():
            if bit < 8 * len(data):
                data[bit // 8] ^= 1 << bit % 8
                return f"bit {bit % 8} of byte {bit // 8} of {name} flipped"
            bit -= 8 * len(data)
        raise AssertionError("a place below 1 lies in a file")

    # -- what survives ----------------------------------------------------------------------------------------

    def _complete_due(self, at_us: int | None = None) -> None:
        """Apply the operations of the journal that have completed by now, or by `at_us`."""
        journal = self._journal
        now_us = self._clock.now_us if at_us is None else at_us
        while journal and journal[0][0] <= now_us:
            self._complete(journal.popleft()[1])

    def _complete(self, operation: _Operation) -> None:
        """Apply a completed operation to the pending changes or to the durable state."""
        match operation:
            case Write() | Truncate():
                pending = self._pending.setdefault(operation.inode, [])
                if operation.inode in self._dropped:  # writing to a page again also rewrites its dropped data
                    pending += (part for part, _ in self._dropped[operation.inode].revive(operation))
                pending.append(operation)
            case _FailedSync():
                self._drop_pending(operation.inode)
            case _Sync():
                for change in self._pending.pop(operation.inode, ()):
                    self._make_durable(change)
                self._ext4_durable_count = self._names_synced_with(operation.inode)
                if self._model == "ext4" and self._ext4_durable_count:
                    self._make_names_durable(range(self._ext4_durable_count))
            case _NameChange() | _DirectoryMove():
                self._pending_names.append(operation)
            case _SyncNames(directory=str(directory)):  # one directory
                self._ext4_durable_count = len(self._pending_names)
                self._make_names_durable(crash_names.synced_with(directory, self._pending_paths()))
            case _SyncNames():  # all directories
                self._make_names_durable(range(len(self._pending_names)))

    def _names_synced_with(self, inode: int) -> int:
        """Count the pending name changes that are durable on ext4 after a sync of this file."""
        for count in range(len(self._pending_names), self._ext4_durable_count, -1):
            if isinstance(change := self._pending_names[count - 1], _NameChange) and change.inode == inode:
                return count
        return self._ext4_durable_count

    def _drop_pending(self, inode: int) -> None:
        """Drop a file's pending writes after a failed sync, as Linux does. A truncation still becomes durable."""
        for change in self._pending.pop(inode, ()):
            self._dropped.setdefault(inode, DroppedWrites()).add(change, None)
            if isinstance(change, Truncate):
                self._make_durable(change)

    def _pending_paths(self) -> list[crash_names.Paths]:
        """Return the paths that each pending name change affects, in the form that `nemesis.crash_names` takes."""
        pairs = (
            (operation.new, operation.old)
            if isinstance(operation, _DirectoryMove)
            else (operation.name, operation.old_name)
            for operation in self._pending_names
        )
        return [tuple(name.removesuffix("/") for name in pair if name is not None) for pair in pairs]

    def _make_durable(self, change: Write | Truncate) -> None:
        """Make a change durable."""
        data = self._durable.setdefault(change.inode, bytearray())
        if isinstance(change, Truncate):
            del data[change.size :]
        else:
            _write_at(data, change.at, change.data)

    def _make_names_durable(self, positions: Container[int]) -> None:
        """Make the pending name changes at these indexes durable, then free the inodes that have no name left."""
        operations, self._pending_names = self._pending_names, []
        ext4_durable_count, self._ext4_durable_count = self._ext4_durable_count, 0
        for position, operation in enumerate(operations):
            if position not in positions:
                self._pending_names.append(operation)
                self._ext4_durable_count += position < ext4_durable_count
                continue
            self._ext4_durable_count = len(self._pending_names)  # ext4 commits them in order
            if isinstance(operation, _DirectoryMove):
                self._durable_names = _replace_prefix(self._durable_names, operation.old, operation.new)
                continue
            if operation.old_name is not None:
                self._durable_names.pop(operation.old_name, None)
            if operation.inode is None:
                self._durable_names.pop(operation.name, None)
            else:
                self._durable_names[operation.name] = operation.inode
        pending = (operation.inode for operation in self._pending_names if isinstance(operation, _NameChange))
        named = {*pending, *self._durable_names.values(), *self._names.values()}
        for inode in [inode for inode in self._durable if inode not in named]:
            del self._durable[inode]

    def crash(self, at_us: int | None = None) -> list[str]:
        """Cut the power, now or at `at_us`; describe each file that differs from what programs have seen."""
        old_names, old_view = self._names, self._view
        self.has_crashed_with_data |= any(old_view.values())
        self._complete_due(at_us)
        self._journal.clear()
        self._stalled_journal.clear()
        discards = self._crash_contents()
        # The strict model may keep name changes out of order; the others keep a prefix of them.
        if self._model == "strict" and self._pending_names:
            self._make_names_durable(crash_names.survivors(self._pending_paths(), self._rng))
        else:
            kept_count = surviving_names(len(self._pending_names), self._rng)
            self._make_names_durable(range(kept_count))
        kept_on_ext4 = self._pending_paths()[: self._ext4_durable_count] if self._model == "strict" else ()
        strict_only = {path for paths in kept_on_ext4 for path in paths}
        self._ext4_durable_count = 0
        self._pending_names.clear()
        # Reset the view to the durable state. A file whose name survived without any contents is empty.
        self._names = dict(self._durable_names)
        self._view = {
            inode: bytearray(self._durable.setdefault(inode, bytearray())) for inode in self._names.values()
        }
        self._durable = {inode: self._durable[inode] for inode in self._view}
        self._end_us, self._stalled_work_us = 0, None
        self._waiters.clear()
        self._open_counts.clear()
        return list(self._describe_losses(old_names, old_view, discards, strict_only))

    def _crash_contents(self) -> dict[int, list[Discard]]:
        """Store the pending changes that survive, and return the others by inode."""
        files = [
            PendingFile(len(self._durable.get(inode, b"")), changes)
            for inode, changes in self._pending.items()
        ]
        if self._model != "ordered" and self._rule.lose_unsynced:
            # `atomic_bytes=1`: a torn append may end at any byte.
            survivors = crash_model.power_loss(files, self._rule, self._rng, atomic_bytes=1)
        else:
            survivors = [surviving_changes(file.changes, self._rule, self._rng) for file in files]
        names = {inode: name for name, inode in self._names.items()}
        discards = {
            inode: dropped.discarded(names.get(inode, "")) for inode, dropped in self._dropped.items()
        }
        for (inode, changes), kept in zip(self._pending.items(), survivors, strict=True):
            for change in kept:
                self._make_durable(change)
            discards.setdefault(inode, []).extend(crash_model.discarded(names.get(inode, ""), changes, kept))
        self._pending.clear()
        self._dropped.clear()
        self.failed_syncs.clear()
        return discards

    def _describe_losses(
        self,
        old_names: Mapping[str, int],
        old_view: Mapping[int, bytearray],
        discards: Mapping[int, Sequence[Discard]],
        strict_only: Container[str],
    ) -> Iterator[str]:
        """Describe how the files differ from an earlier view.

        ext4 would have kept the changes to `strict_only`. They come first, since a timeline shows only a few losses.
        """
        names = {*old_names, *self._names}
        marked = {name for name in names if name.removesuffix("/") in strict_only}
        for name in (*sorted(marked), *sorted(names - marked)):
            before, after = old_names.get(name), self._names.get(name)
            remark = f" ({STRICT_ONLY})" if name in marked else ""
            if after is None:
                yield f"{name} is gone{remark}"
            elif before is None:
                yield f"{name} is there again{remark}"
            elif before != after:
                yield f"{name} is the older file{remark}"
            elif old_view.get(before) != self._view[after]:
                shown = "; ".join(map(str, summarize(discards.get(after, ()))[:DISCARDS_SHOWN]))
                yield f"{name} lacks writes ({shown})" if shown else f"{name} lacks writes"


def _replace_prefix(names: Mapping[str, int], old: str, new: str) -> dict[str, int]:
    """Return the names with the prefix `old` replaced by `new`."""
    return {new + name[len(old) :] if name.startswith(old) else name: inode for name, inode in names.items()}


def _write_at(data: bytearray, at: int, piece: bytes) -> None:
    """Write `piece` at an offset, filling any gap with zeros."""
    if at > len(data):
        data.extend(bytes(at - len(data)))
    data[at : at + len(piece)] = piece
