"""The server of ``python -m splitbrain.raft`` in the full-stack simulation: command line, framing, HTTP and log.

Only the disk differs from production. `raft.wal` uses the files of the simulated machine. In place of the disk thread,
the server uses the loop's executor, which the simulator runs inline and completes after the disk's latency. An
unreadable log ends the process, as in production, and is reported as a disk failure.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any

import msgspec

from splitbrain.harness.definition.drivers.base import Machine
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.drivers.raft.recovery import MonitoredWal, WriteHistory, scratch_disk
from splitbrain.harness.definition.drivers.raft.service import RaftService
from splitbrain.harness.definition.drivers.raft.simulated import SIM_OPTIONS, OperatedNode
from splitbrain.harness.definition.drivers.raft.tunables import flags
from splitbrain.harness.definition.drivers.raft.watch import InvariantWatch
from splitbrain.harness.sim.kernel.failures import eio
from splitbrain.raft import settings
from splitbrain.raft.core import Entry, EntryKind, Options, SaveEntries
from splitbrain.raft.founding import first_config_of
from splitbrain.raft.node import Node
from splitbrain.raft.server import Server
from splitbrain.raft.wal import CorruptLog, Wal

# The same small snapshot sizes as in the message-level simulation, so that every run takes snapshots.
SNAPSHOT_FLAGS = [
    f"--{name.replace('_', '-')}={value}"
    for name in ("snapshot_entries", "snapshot_trailing", "snapshot_chunk_bytes")
    if (value := getattr(SIM_OPTIONS, name)) != getattr(Options(), name)
]
# The log's segment size is `snapshot_log_bytes` divided by this, as with a server's defaults. So a run that lowers that
# option also gets small segments.
SEGMENTS_PER_SNAPSHOT = 4


class InlineWorker:
    """A `raft.file_storage.Worker` that runs disk jobs in the simulated executor."""

    def __init__(self, on_success: Callable[[], None]) -> None:
        self._on_success = on_success

    def submit(self, job: Callable[[], None], then: Callable[[BaseException | None], None]) -> None:
        """Run the job now, and call back after the simulated disk's latency."""

        def finish(done: asyncio.Future[None]) -> None:
            if done.exception() is None:
                self._on_success()
            then(done.exception())

        asyncio.get_running_loop().run_in_executor(None, job).add_done_callback(finish)

    def close(self) -> None:
        """Do nothing: jobs run inline, so none is ever running."""


def _found(machine: Machine, nodes: Iterable[str], history: WriteHistory) -> None:
    """Give a disk the files of a founded server. The run begins after the founding, so no fault can interrupt that."""
    first = first_config_of(dict.fromkeys(nodes, 1))
    records = [SaveEntries((Entry(1, 0, EntryKind.CONFIG, msgspec.json.encode(first)),))]
    wal = Wal(scratch_disk(), room_bytes=0)
    wal.load()
    wal.commit(records)
    for name in wal.disk.names():
        machine.files.add_durable_file(name, wal.disk.read(name))
    history.write(records)
    history.confirm()


class WholeServer(OperatedNode):
    """One server from its start to its crash, in the full-stack ("whole") simulation; it reports to the monitor."""

    def __init__(
        self,
        machine: Machine,
        addresses: Mapping[str, str],
        bug: str | None,
        watch: InvariantWatch,
        options: Mapping[str, Any] = MappingProxyType({}),
    ) -> None:
        argv = RaftService().argv("python", machine.name, addresses, Path("/data"), bug)
        # If a flag is repeated, the last one counts.
        extra_flags = [*SNAPSHOT_FLAGS, *flags(options), *(["--join"] if machine.joins else [])]
        server_flags = argv[argv.index("splitbrain.raft") + 1 :]  # without "python -m splitbrain.raft"
        server_settings = settings.load([*server_flags, *extra_flags], {})
        # The monitor's record of the node's writes. Each completed disk job confirms that they are durable.
        is_first_start = machine.name not in watch.write_histories
        history = watch.write_histories[machine.name]
        if is_first_start and not machine.joins:
            _found(machine, addresses, history)
        segment_bytes = server_settings.options.snapshot_log_bytes // SEGMENTS_PER_SNAPSHOT
        self._server = Server(
            server_settings,
            disk=machine.files,
            worker=lambda: InlineWorker(history.confirm),
            wal=lambda disk: MonitoredWal(disk, history, self._report_recovery, segment_bytes=segment_bytes),
            observer=self._observe,
        )
        self._machine = machine
        self._watch = watch
        watch.restarted(machine.name)

    @property
    def node(self) -> Node:  # type: ignore[override]
        """The server's node, which exists once the server runs."""
        return self._server.node

    async def run(self) -> None:
        """Serve until killed.

        Raises:
            DiskError: the disk failed, or lost what was durable.
        """
        try:
            await self._server.run()
        except CorruptLog as error:
            raise eio(f"keep the log: {error}") from error  # a `DiskError`

    def leader_term(self) -> int | None:
        """Return the term in which this server believes that it leads, or None, also while it is starting."""
        node = getattr(self._server, "node", None)
        return super().leader_term() if node is not None and hasattr(node, "core") else None

    def _report_recovery(self, problem: str) -> None:
        if not self._machine.is_disk_damaged and not self._watch.is_disabled:
            self._watch.report_violation(InvariantViolation("Recovery", f"{self._machine.name} {problem}"))

    def _observe(self, event: str, **fields: Any) -> None:
        """Pass an event of the server to the simulated machine, and let the invariant monitor check the node."""
        self._machine.observe(event, **fields)
        if event == "stopped":
            return
        if event == "started":
            self._watch.register_node(self.node)
        elif event == "restored":
            self._watch.note_restored_snapshot(self.node.name, fields["index"])
        self._watch.check(self.node.core)
        # The node has entered a joint configuration, where a fault may be waiting to crash it.
        if event == "configured" and fields.get("outgoing"):
            self._machine.reached("membership")
