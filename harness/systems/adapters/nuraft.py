"""eBay's Raft library for C++, tested through a key-value server that you compile from `servers/nuraftkv.cc`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.definition.drivers.contract import Node
from splitbrain.harness.systems.adapters.derived import derived
from splitbrain.harness.systems.adapters.words import SNAPSHOT_ENTRIES, RaftServer, compiled_server

#: The options that the server reads as numbers.
_NUMBERS = (
    "snapshot_entries",
    "snapshot_thread",
    "streaming",
    "recovers_members",
    "trailing_logs",
    "random_snapshots",
    "append_entries",
    "leadership_expiry_ms",
    "grace_period_ms",
    "append_thread",
    "full_consensus",
    "single_mutex",
    "checksums",
)


class NuRaft(RaftServer):
    """A cluster of `nuraftkv` servers. Reads go through the synced Raft log.

    Attributes:
        snapshot_entries: the number of entries between two snapshots, and of those kept after one; 0 for no snapshots.
        joins: how a node joins: as a `voter`; as one that has `synced` its log first; as the library's `new-joiner`; or
            as a `learner`, to which it is also demoted before it is removed.
        snapshot_thread: whether the leader reads snapshots in a thread of their own.
        streaming: whether the leader sends entries without waiting for the previous response. Sweeps leave both off,
            since they break transfers of snapshots; see docs/findings.md.
        recovers_members: whether a restarted node takes the members from its snapshot, if those are newer. The library
            does not; see docs/findings.md.
        trailing_logs: whether a node keeps any entries after a snapshot.
        random_snapshots: whether each node takes its first snapshot at a random index.
        append_entries: the most entries in one request.
        leadership_expiry_ms: how long a leader stays without a majority; 0 for 20 heartbeats, and -1 for no limit.
        grace_period_ms: how long a node whose state machine lags waits before it campaigns. Sweeps leave it at 0,
            since it can prevent every election; see docs/findings.md.
        append_thread: whether a background thread sends new entries, instead of the client's.
        full_consensus: whether a commit waits for all healthy members.
        single_mutex: whether the threads of clients and of the library share one lock.
        checksums: whether whole messages and entries carry a CRC.
    """

    programs = compiled_server("nuraftkv")
    removed_node_needs_wipe = True  # the library cancels its timers for good
    snapshot_patterns = (r"save snapshot .* first obj",)
    snapshot_end_patterns = (r"snapshot .* is successfully applied",)
    snapshot_entries = 0
    joins = "voter"
    snapshot_thread = streaming = False
    recovers_members = trailing_logs = append_thread = True
    random_snapshots = full_consensus = single_mutex = checksums = False
    append_entries = 100
    leadership_expiry_ms = grace_period_ms = 0
    option_values: Mapping[str, Sequence[Any]] = {
        "snapshot_entries": SNAPSHOT_ENTRIES,
        "joins": ("voter", "synced", "new-joiner", "learner"),
        "trailing_logs": (True, True, True, False),
        "random_snapshots": (False, True),
        "append_entries": (100, 100, 4, 1),
        "leadership_expiry_ms": (0, 0, 600, -1),
        "append_thread": (True, False),
        "full_consensus": (False, False, False, True),
        "single_mutex": (False, True),
        "checksums": (False, True),
    }
    per_node_options: Sequence[str] = ("snapshot_entries",)

    @derived
    def environment(self) -> Mapping[str, str]:
        return {"NURAFTKV_JOINS": self.joins} | {
            f"NURAFTKV_{name.upper()}": str(int(getattr(self, name))) for name in _NUMBERS
        }

    def start(self, node: Node) -> list[str]:
        return ["nuraftkv", str(node.number), *node.nodes.values()]
