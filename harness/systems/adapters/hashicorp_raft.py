"""HashiCorp's Raft library for Go, tested through a key-value server that you compile from `servers/raftkv.go`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.systems.adapters.derived import derived
from splitbrain.harness.systems.adapters.words import Registers, compiled_server
from splitbrain.harness.systems.contract import Node, System

CHANGE_TIMEOUT_S = 3.0


class HashiCorpRaft(Registers, System):
    """A cluster of `raftkv` servers; `Registers` is their client.

    Attributes:
        reads: how the server answers reads. By default they go through the Raft log, which makes them linearizable.
        snapshot_entries: the number of entries between two snapshots, and of those kept after one; 0 for the defaults.
    """

    programs = compiled_server("raftkv")
    has_unique_terms = True
    bypasses_libc = True
    removed_node_needs_wipe = False
    # A server that was compiled from an older release logs only the second line, which ends the transfer.
    snapshot_patterns = ("receiving snapshot", r"(?i)copied .*to local snapshot")
    reads = "log"
    snapshot_entries = 0
    option_values: Mapping[str, Sequence[Any]] = {"snapshot_entries": (0, 8)}

    @derived
    def environment(self) -> Mapping[str, str]:
        """A server that was compiled from an older release ignores the variable, but would reject a flag."""
        return {"RAFTKV_SNAPSHOT_ENTRIES": str(self.snapshot_entries)}

    def start(self, node: Node) -> list[str]:
        members = [f"{name}={address}" for name, address in node.nodes.items()]
        return ["raftkv", f"-name={node.name}", "-data=raft", f"-reads={self.reads}", *members]

    def start_empty(self, node: Node) -> list[str]:
        program, *arguments = self.start(node)
        return [program, "-join", *arguments]

    def add_member(self, node: Node, via: Node) -> None:
        self.connect(via, CHANGE_TIMEOUT_S).ask("add", node.name, node.address)

    def remove_member(self, node: Node, via: Node) -> None:
        self.connect(via, CHANGE_TIMEOUT_S).ask("remove", node.name, node.address)

    def transfer_leadership(self, node: Node, via: Node) -> None:
        self.connect(via, CHANGE_TIMEOUT_S).ask("transfer", node.name, node.address)

    def voters(self, node: Node) -> list[str]:
        return self.connect(node, self.status_timeout_s).ask("voters")[1:]


class VerifiedReads(HashiCorpRaft):
    """The leader confirms its leadership with a majority, and then reads its own state."""

    reads = "verify"


class LocalReads(HashiCorpRaft):
    """Any node that claims to lead serves reads, including a deposed leader until its lease ends."""

    reads = "local"
