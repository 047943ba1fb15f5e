"""HashiCorp's Raft library for Go, tested through a key-value server that you compile from `servers/raftkv.go`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.definition.drivers.contract import Node
from splitbrain.harness.systems.adapters.derived import derived
from splitbrain.harness.systems.adapters.words import SNAPSHOT_ENTRIES, RaftServer, compiled_server


class HashiCorpRaft(RaftServer):
    """A cluster of `raftkv` servers.

    Attributes:
        reads: how the server answers reads. By default they go through the Raft log, which makes them linearizable.
        snapshot_entries: the number of entries between two snapshots, and of those kept after one; 0 for the defaults.
        pre_vote: whether a candidate first asks if it could win. The library has that since 1.7.
        non_voters: whether a node joins as a non-voter, and is demoted to one before it is removed.
        trailing_logs: whether a node keeps any entries after a snapshot.
        append_entries: the most entries in one request, the library's `MaxAppendEntries`.
        rpcs_in_flight: the most requests to one follower that await a response; 1 switches pipelining off. Since 1.5.
        batching: whether commands are queued (`BatchApplyCh`) and applied (`BatchingFSM`) in batches.
        cached_entries: the size of a `LogCache`; 0 for none.
        monotonic_log: whether the log store forbids gaps, as raft-wal does. Since 1.4.
    """

    programs = compiled_server("raftkv")
    bypasses_libc = True
    removed_node_needs_wipe = False
    # The second line ends a transfer even on a node that has just started, and may be loading its own snapshot.
    snapshot_patterns = ("receiving snapshot", r"(?i)copied .*to local snapshot")
    reads = "log"
    snapshot_entries = 0
    pre_vote = True
    non_voters = False
    trailing_logs = True
    append_entries = 64
    rpcs_in_flight = 2
    batching = False
    cached_entries = 0
    monotonic_log = False
    option_values: Mapping[str, Sequence[Any]] = {
        "snapshot_entries": SNAPSHOT_ENTRIES,
        "pre_vote": (True, True, True, False),
        "non_voters": (False, True),
        "trailing_logs": (True, True, True, False),
        "append_entries": (64, 64, 4, 1),
        "rpcs_in_flight": (2, 2, 1, 130),
        "batching": (False, True),
        "cached_entries": (0, 0, 8, 512),
        "monotonic_log": (False, False, False, True),
    }
    per_node_options: Sequence[str] = ("snapshot_entries", "pre_vote")

    @derived
    def environment(self) -> Mapping[str, str]:
        numbers = ("snapshot_entries", "append_entries", "rpcs_in_flight", "cached_entries")
        switches = {
            "RAFTKV_NO_PRE_VOTE": not self.pre_vote,
            "RAFTKV_NON_VOTERS": self.non_voters,
            "RAFTKV_NO_TRAILING_LOGS": not self.trailing_logs,
            "RAFTKV_BATCHING": self.batching,
            "RAFTKV_MONOTONIC_LOG": self.monotonic_log,
        }
        variables = {f"RAFTKV_{name.upper()}": str(getattr(self, name)) for name in numbers}
        return variables | {name: "1" for name, is_on in switches.items() if is_on}

    def start(self, node: Node) -> list[str]:
        members = [f"{name}={address}" for name, address in node.nodes.items()]
        return ["raftkv", f"-name={node.name}", "-data=raft", f"-reads={self.reads}", *members]


class VerifiedReads(HashiCorpRaft):
    """The leader confirms its leadership with a majority, and then reads its own state."""

    reads = "verify"


class LocalReads(HashiCorpRaft):
    """Any node that claims to lead serves reads, including a deposed leader until its lease ends."""

    reads = "local"
