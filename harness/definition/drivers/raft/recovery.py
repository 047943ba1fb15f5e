"""The invariant monitor for the write-ahead log: recovery must return all synced records, and only written ones.

A client history shows neither a node that lost entries nor one that cannot start, because the other nodes hide both.
So the monitor compares each recovery with a record of what the node wrote.

A wrongly written log may be replaced by a snapshot before the next crash, which would hide the bug. So the monitor also
recovers a copy of the files after the first few commits since the node started, and then periodically (`is_due`).
A *commit* here is a write and sync of the log, not Raft's commit. `Saved` is the state that a recovery returns.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from types import SimpleNamespace

from splitbrain.harness.definition.drivers.raft.snapshots import is_due
from splitbrain.harness.sim.disk import SimFiles
from splitbrain.raft.core import Record, Saved, replay
from splitbrain.raft.wal import CorruptLog, Disk, Wal


class WriteHistory:
    """The records that one node has given to its log, over all its incarnations."""

    def __init__(self) -> None:
        self._recovered = Saved()  # at the last start
        self._written: list[Record] = []  # since then
        self._synced_count = 0

    def write(self, records: Sequence[Record]) -> None:
        """Note records that may reach the disk from now on."""
        self._written += records

    def confirm(self) -> None:
        """Note that all records so far are durable."""
        self._synced_count = len(self._written)

    def latest(self) -> Saved:
        """Return the state after all writes."""
        return replay(self._written, self._recovered)

    def recover(self, saved: Saved) -> str:
        """Continue from a recovered state; return how it contradicts the writes, or ""."""
        previously_recovered, written, synced_count = self._recovered, self._written, self._synced_count
        self._recovered, self._written, self._synced_count = saved, [], 0
        try:
            synced = replay(written[:synced_count], previously_recovered)
            # A crash may have kept any prefix of the records that were written but not synced.
            if any(
                saved == replay(written[synced_count:end], synced)
                for end in range(synced_count, len(written) + 1)
            ):
                return ""
        except ValueError as error:
            return f"wrote a log with a gap: {error}"
        return f"recovered ({_describe(saved)}) after a restart, but had synced ({_describe(synced)})"


def scratch_disk() -> SimFiles:
    """Return an empty disk. Its clock and random numbers decide only the durations of syncs, which do not matter."""
    return SimFiles(SimpleNamespace(now_us=0), Random(0))


def _describe(saved: Saved) -> str:
    covered = saved.snapshot.index if saved.snapshot else 0
    return (
        f"term {saved.hard_state.term}, a vote for {saved.hard_state.voted_for or 'no node'}, "
        f"a snapshot up to entry {covered} and {len(saved.entries)} later entries"
    )


class MonitoredWal(Wal):
    """A log that reports a wrong recovery.

    Its owner must call `history.confirm` when the simulated disk has finished a commit.
    """

    def __init__(
        self, disk: Disk, history: WriteHistory, report: Callable[[str], None], *, segment_bytes: int
    ) -> None:
        super().__init__(disk, segment_bytes=segment_bytes)
        self._history = history
        self._report = report
        self._commit_count = 0

    def load(self) -> Saved | None:
        """Recover, and compare the result with the history of writes."""
        try:
            saved = super().load()
        except CorruptLog as error:
            self._report(f"cannot read its log from an undamaged disk: {error}")
            raise
        if contradiction := self._history.recover(saved or Saved()):
            self._report(contradiction)
        return saved

    def commit(self, records: Sequence[Record]) -> None:
        """Note the records, commit them, and check the files if that is due."""
        self._history.write(records)
        super().commit(records)
        self._commit_count += 1
        if is_due(self._commit_count):
            self._recover_copy()

    def _recover_copy(self) -> None:
        copy = scratch_disk()
        for name in self.disk.names():
            copy.add_durable_file(name, self.disk.read(name))
        try:
            saved = Wal(copy).load() or Saved()
        except CorruptLog as error:
            self._report(f"could not read its log after a restart: {error}")
            return
        if saved != (expected := self._history.latest()):
            self._report(
                f"would recover ({_describe(saved)}) after a restart, but has written ({_describe(expected)})"
            )
