"""eBay's Raft library for C++, tested through a key-value server that you compile from `servers/nuraftkv.cc`."""

from __future__ import annotations

from splitbrain.harness.systems.adapters.words import Registers, compiled_server
from splitbrain.harness.systems.contract import Node, System


class NuRaft(Registers, System):
    """A cluster of `nuraftkv` servers; `Registers` is their client. Reads go through the synced Raft log."""

    programs = compiled_server("nuraftkv")
    has_unique_terms = True

    def start(self, node: Node) -> list[str]:
        return ["nuraftkv", str(node.number), *node.nodes.values()]
