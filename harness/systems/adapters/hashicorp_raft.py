"""HashiCorp's Raft library for Go, tested through a key-value server that you compile from `servers/raftkv.go`."""

from __future__ import annotations

from splitbrain.harness.systems.adapters.words import Registers, built
from splitbrain.harness.systems.contract import Node, System


class HashiCorpRaft(Registers, System):
    """Reads go through the log."""

    programs = built("raftkv")
    has_unique_terms = True
    bypasses_libc = True
    reads = "log"

    def start(self, node: Node) -> list[str]:
        members = [f"{name}={address}" for name, address in node.nodes.items()]
        return ["raftkv", f"-name={node.name}", "-data=raft", f"-reads={self.reads}", *members]


class VerifiedReads(HashiCorpRaft):
    """The leader confirms its leadership with a majority, and then reads its own state."""

    reads = "verify"


class LocalReads(HashiCorpRaft):
    """Any node that claims to lead serves reads, including a deposed leader until its lease ends."""

    reads = "local"
