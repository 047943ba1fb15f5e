"""A Raft node for the message-level simulation, where messages, requests and disk records are Python values.

Disk damage is treated as in `raft.wal` after the loss of its last seal: a damaged end of the log counts as a torn
write, and is truncated. Damage before an intact record means that durable data was lost, and the node refuses to
start.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.harness.definition.drivers.raft.watch import InvariantWatch, watched
from splitbrain.harness.sim.kernel.failures import eio
from splitbrain.harness.sim.messages.disk import intact_prefix
from splitbrain.harness.sim.messages.host import SimHost
from splitbrain.nemesis.target import Members
from splitbrain.raft.bugs.catalogue import assemble
from splitbrain.raft.core import EntryKind, Options, Record, Saved, SaveEntries, SaveSnapshot, replay
from splitbrain.raft.node import Node

# A simulated minute has some thousands of entries; with these sizes it takes snapshots, and sends some in chunks.
SIM_OPTIONS = Options(
    snapshot_entries=500, snapshot_trailing=100, snapshot_chunk_bytes=4096, watch_events_max=500
)


def process(
    host: SimHost,
    nodes: tuple[str, ...],
    bug: str | None,
    watch: InvariantWatch,
    options: Options = SIM_OPTIONS,
) -> SimNode:
    """Create a node on a simulated host, with the seeded bug if one is given."""
    host.storage = SimStorage(host)
    watch.restarted(host.name)
    node_class = _node_class(bug, watch)
    # Without the entry that founds a cluster, stored plans meet the leaders and times that they were shrunk for.
    node = node_class(
        host.name, nodes, host, options, host.observer, joining=host.joins, is_founder=not host.joins
    )
    return SimNode(node)


def _node_class(bug: str | None, watch: InvariantWatch) -> type[Node]:
    """Return the node class with the seeded bug, a deliberate defect, and with the monitor's checks if those are on."""
    if bug not in watch.node_classes:
        node_class = assemble([bug] if bug is not None else [])  # `Node`, with these bugs mixed in
        # A disabled monitor checks nothing.
        watch.node_classes[bug] = node_class if watch.is_disabled else watched(node_class, watch)
    return watch.node_classes[bug]


class SimStorage:
    """A `raft.host.Storage` on a simulated disk."""

    def __init__(self, host: SimHost) -> None:
        self._host = host
        self._write = host.disk.write
        self.sync = host.sync

    def load(self) -> Any:
        """Replay the records on the disk, and return the state that they describe.

        `disk.folded` caches the number of records and the state from the previous call, so only new ones are replayed.

        Raises:
            DiskError: durable records are damaged.
        """
        disk = self._host.disk
        if disk.is_damaged:
            records, rest_is_torn = intact_prefix(disk.read())
            if not rest_is_torn:
                raise eio(f"read record {len(records)} of the log")  # a `DiskError`
            disk.cut(len(records))  # truncate the torn end
        records = disk.read()
        replayed_count, saved = disk.folded or (0, Saved())
        saved = replay(records[replayed_count:], saved)
        disk.folded = (len(records), saved)
        return saved

    def write(self, records: Sequence[Record]) -> None:
        """Append records, and report a snapshot or a membership change if a fault waits to crash the node there."""
        self._write(records)
        if self._host.crash_point is not None:
            self._report_crash_points(records)

    def _report_crash_points(self, records: Sequence[Record]) -> None:
        for record in records:
            if isinstance(record, SaveSnapshot):
                self._host.reached("snapshot")
            elif isinstance(record, SaveEntries) and any(e.kind is EntryKind.CONFIG for e in record.entries):
                self._host.reached("membership")


class OperatedNode:
    """The operations of administrators and the nemesis on a node, in message-level and full-stack simulation."""

    node: Node

    def members(self) -> Members | None:
        """Return the membership if this node leads, and otherwise None.

        It `is_settled` once the latest configuration is committed, and is not a joint one.
        """
        core = self.node.core
        if core.role.name != "leader":
            return None
        return Members(
            voters=core.voters,
            learners=core.config.learners,
            outgoing=core.config.outgoing,
            is_settled=not core.is_changing_config,
            term=core.term,
        )

    def change_members(self, voters: Sequence[str], learners: Sequence[str]) -> str | None:
        """Start a membership change; return an error message or None."""
        outcome = self.node.change_config(voters, learners)
        return outcome if isinstance(outcome, str) else None

    def transfer(self, node: str) -> str | None:
        """Start a leadership transfer; return an error message or None."""
        return None if self.node.transfer(node) else f"leadership cannot go to {node}"

    def leader_term(self) -> int | None:
        """Return the term in which this node believes that it leads, or None."""
        status = self.node.status()
        return status.term if status.role == "leader" else None


class SimNode(OperatedNode):
    """A node with the interface of a simulated host's process."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.start = node.start
        self.on_request = node.on_request

    def on_message(self, _src: str, message: Any) -> None:
        self.node.on_message(message)
