"""NuRaft, eBay's C++ library, in the small store `servers/nuraftkv.cc`, which you build."""

from __future__ import annotations

from splitbrain.harness.systems.adapters.words import Registers, built
from splitbrain.harness.systems.contract import Node, System


class NuRaft(Registers, System):
    """Its log is in memory, as in the examples of the library."""

    programs = built("nuraftkv")
    unfelt = dict.fromkeys(
        ("kill", "crash", "power-loss"), "its log is in memory, so a killed node forgets what it had"
    )

    def start(self, node: Node) -> list[str]:
        return ["nuraftkv", str(node.number), *node.nodes.values()]
