"""HashiCorp's Raft library for Go, tested through a key-value server that you compile from `servers/raftkv.go`."""

from __future__ import annotations

from splitbrain.harness.systems.adapters.words import Registers, compiled_server
from splitbrain.harness.systems.contract import Node, System


class HashiCorpRaft(Registers, System):
    """A cluster of `raftkv` servers; `Registers` is their client.

    Attributes:
        reads: how the server answers reads. By default they go through the Raft log, which makes them linearizable.
    """

    programs = compiled_server("raftkv")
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
