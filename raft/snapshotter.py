"""Taking and installing snapshots in bounded steps, between which the node serves clients and peers.

    take      capture the state, encode it piece by piece, write it part by part, then compact the log
    install   decode the received data piece by piece, write them part by part, then replace the state

Each of these is a *job*: a generator that does one step for each `next`. A node runs one job at a time, and an install
replaces a take. The first step runs at once, so a small snapshot needs no other.

The parts go through the storage like any record. A part is written only after the previous one is durable, so an entry
waits for at most one part. Until an install is ready, the core tells the leader that it has all bytes, and the leader
repeats the last chunk with each heartbeat.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from splitbrain.raft.core import Options, Snapshot, SnapshotPart
from splitbrain.raft.keys import release
from splitbrain.raft.kv import KeyValue

STEP_BYTES_MAX = 1 << 20  # about 10 ms of decoding
_CHUNKS_PER_STEP = 64  # a run that sends snapshots in small chunks also takes them in small steps

#: Yields a part that must be durable before the next step, or None.
Job = Iterator[SnapshotPart | None]


@dataclass(slots=True)
class _Received:
    """A snapshot from the leader, and the state machine into which it is decoded."""

    snapshot: Snapshot
    state: KeyValue
    is_ready: bool = False


class Snapshotter:
    """The snapshot jobs of one node.

    Args:
        machine: the node's state machine.
        options: the node's options.
        schedule: asks the node to call `step` soon, after it has made the given part durable.
    """

    def __init__(
        self, machine: KeyValue, options: Options, schedule: Callable[[SnapshotPart | None], None]
    ) -> None:
        self._machine = machine
        self._step_bytes = min(_CHUNKS_PER_STEP * options.snapshot_chunk_bytes, STEP_BYTES_MAX)
        self._schedule = schedule
        self._job: Job | None = None
        self._is_scheduled = False
        self._received: _Received | None = None

    @property
    def is_idle(self) -> bool:
        """Whether a snapshot may be taken."""
        return self._job is None and self._received is None

    def step(self) -> None:
        """Do the next step of the job."""
        self._is_scheduled = False
        if self._job is None:
            return
        try:
            part = next(self._job)
        except StopIteration:
            self._job = None
        else:
            self._is_scheduled = True
            self._schedule(part)

    def _start(self, job: Job) -> None:
        self._job = job
        if not self._is_scheduled:  # otherwise the step that was scheduled for the previous job runs this one
            self.step()

    def _write(self, data: bytes) -> Job:
        """Yield all parts but the last, which the storage writes when the core saves the snapshot."""
        for end in range(self._step_bytes, len(data), self._step_bytes):
            yield SnapshotPart(data, end)

    # -- taking ------------------------------------------------------------------------------------

    def take(self, save: Callable[[bytes], None]) -> None:
        """Start a snapshot of the present state, and call `save` with its data in the last step."""
        self._start(self._take(self._machine.snapshot(self._step_bytes), save))

    def _take(self, pieces: Iterator[bytes], save: Callable[[bytes], None]) -> Job:
        buffer = io.BytesIO(next(pieces))
        buffer.seek(0, io.SEEK_END)
        for piece in pieces:
            buffer.write(piece)
            yield None
        data = buffer.getvalue()  # no copy, since the buffer is not used again
        yield from self._write(data)
        save(data)

    # -- installing --------------------------------------------------------------------------------

    def prepare(self, snapshot: Snapshot) -> bool:
        """Return whether a snapshot from the leader can be installed without delay; if not, work towards that."""
        if self._received is None or self._received.snapshot.data is not snapshot.data:
            self._received = _Received(snapshot, KeyValue(self._machine.own_limits))
            self._start(self._prepare(self._received))
        return self._received.is_ready

    def _prepare(self, received: _Received) -> Job:
        yield from received.state.load(received.snapshot.data, self._machine)
        yield from self._write(received.snapshot.data)
        received.is_ready = True

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the state of the machine. A snapshot that was not prepared, as at a start, is decoded at once."""
        received, self._received = self._received, None
        if received is not None and received.is_ready and received.snapshot.data is snapshot.data:
            state = received.state
        else:
            state = KeyValue(self._machine.own_limits)
            for _ in state.load(snapshot.data, self._machine):
                pass
        old_records = self._machine.keys.records
        self._machine.restore(state)
        self._start(release(old_records, self._step_bytes))

    def note_applied(self, index: int) -> None:
        """Give up an install that the log has overtaken, as after a change of leader."""
        if self._received is not None and self._received.snapshot.index <= index:
            abandoned, self._received = self._received, None
            self._start(release(abandoned.state.keys.records, self._step_bytes))
