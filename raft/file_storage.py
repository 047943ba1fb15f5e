"""The storage of a real server: the write-ahead log, and a worker that writes and syncs it.

The event loop keeps running during disk I/O. In production the worker is a thread; the simulator supplies its own.

A round trip to a thread takes about as long as a sync on a fast disk. So if the batch is small and recent syncs were
fast, the event loop syncs it directly, after handing outgoing messages to the network. A disk that suddenly becomes
slow then blocks the loop once.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from queue import SimpleQueue
from typing import Protocol

from splitbrain.raft.core import Record, Saved, SaveEntries, SaveSnapshot, SnapshotPart
from splitbrain.raft.wal import Disk, Wal

_SMALL_BATCH_ENTRIES = 4
_FAST_SYNC_S = 0.001
# The estimated sync time grows after a slower sync and decays after a faster one. Since 1.5 * 0.9**4 is about 1, it
# settles where one sync in five is slower.
_ESTIMATE_GROWTH, _ESTIMATE_DECAY = 1.5, 0.9


class OpenDisk(Disk, Protocol):
    """A directory that is held open."""

    def close(self) -> None:
        """Close the files and unlock the directory."""


class Worker(Protocol):
    """A runner of disk jobs, one at a time, that does not block the event loop."""

    def submit(self, job: Callable[[], None], on_finished: Callable[[BaseException | None], None]) -> None:
        """Run the job, and then call `on_finished` in the event loop with the job's exception or None."""

    def close(self) -> None:
        """Wait for the running job."""


class DiskThread:
    """A worker made of a thread and a queue, at half the cost of an executor. It holds at most one job."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._jobs: SimpleQueue[tuple[Callable[[], None], Callable[[BaseException | None], None]] | None]
        self._jobs = SimpleQueue()
        self._thread = threading.Thread(target=self._work, name="raft-disk", daemon=True)
        self._thread.start()

    def submit(self, job: Callable[[], None], on_finished: Callable[[BaseException | None], None]) -> None:
        """Queue the job for the thread."""
        self._jobs.put((job, on_finished))

    def _work(self) -> None:
        while (work := self._jobs.get()) is not None:
            job, on_finished = work
            _run_job(job, partial(self._report, on_finished))

    def _report(
        self, on_finished: Callable[[BaseException | None], None], error: BaseException | None
    ) -> None:
        self._loop.call_soon_threadsafe(on_finished, error)

    def close(self) -> None:
        """Wait for the running job, and stop the thread."""
        self._jobs.put(None)
        self._thread.join()


class FileStorage:
    """A `raft.host.Storage` that commits to the log through a worker.

    Args:
        wal: the log.
        failed: called with the exception of a failed commit, in place of the sync's callback.
        worker: runs the commits.
        at_once: commit inside `sync`, without the worker.
        quick: commit small batches in the event loop while the disk is fast.
    """

    def __init__(
        self,
        wal: Wal,
        failed: Callable[[BaseException], None],
        worker: Worker,
        *,
        at_once: bool,
        quick: bool = False,
    ) -> None:
        self.wal = wal
        self._commits_inline = at_once
        self._may_commit_in_loop = quick
        self._sync_estimate_s = 10 * _FAST_SYNC_S  # estimates the 80th percentile of sync times, from above
        self.syncs = 0
        self.sync_seconds = 0.0
        self._on_failure = failed
        self._pending: list[Record] = []
        self._worker = worker

    def load(self) -> Saved | None:
        """Return the state that was durable at the last stop."""
        return self.wal.load()

    def write(self, records: Sequence[Record]) -> None:
        """Queue records for the next sync."""
        self._pending.extend(records)

    def sync(self, done: Callable[[], None]) -> None:
        """Commit the queued records, then call `done`. The node has at most one sync in flight."""
        batch, self._pending = self._pending, []
        if self._commits_inline:
            self.wal.commit(batch)
            done()
            return
        requested = time.monotonic()

        def job() -> None:
            started = time.monotonic()
            self.wal.commit(batch)
            self._sync_estimate_s *= (
                _ESTIMATE_GROWTH if time.monotonic() - started > self._sync_estimate_s else _ESTIMATE_DECAY
            )

        def on_finished(error: BaseException | None) -> None:
            if error is not None:  # the contents of the disk are now unknown
                self._on_failure(error)
                return
            self.syncs += 1
            self.sync_seconds += time.monotonic() - requested
            done()

        if self._may_commit_in_loop and self._sync_estimate_s < _FAST_SYNC_S and _is_small(batch):
            asyncio.get_running_loop().call_soon(_run_job, job, on_finished)
        else:
            self._worker.submit(job, on_finished)

    def close(self) -> None:
        """Wait for the running sync."""
        self._worker.close()


def _run_job(job: Callable[[], None], on_finished: Callable[[BaseException | None], None]) -> None:
    """Run a job, and pass its exception or None to `on_finished`."""
    error: BaseException | None = None
    try:
        job()
    except BaseException as raised:  # noqa: BLE001 - the callback handles it
        error = raised
    on_finished(error)


def _is_small(records: Sequence[Record]) -> bool:
    """Whether a batch is small enough to be written in the event loop."""
    entries = sum(len(record.entries) for record in records if isinstance(record, SaveEntries))
    has_snapshot = any(isinstance(record, (SaveSnapshot, SnapshotPart)) for record in records)
    return entries <= _SMALL_BATCH_ENTRIES and not has_snapshot
