"""The workload ``broadcast``: every node is to learn every message that any node was told.

It is a set that grows (`converging`), whose nodes are told their neighbours first.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from splitbrain.harness.workloads.base import Option, Settings
from splitbrain.harness.workloads.maelstrom.converging import Converging
from splitbrain.harness.workloads.maelstrom.messages import Body
from splitbrain.harness.workloads.maelstrom.topologies import topology


class Broadcast(Converging):
    """See the module."""

    name = "broadcast"
    summary = "messages sent to any node must reach all nodes and stay there"
    adds = "broadcast"
    told = "message"
    shown = "messages"
    own_options: Mapping[str, Option] = {
        "topology": Option(
            default="grid",
            help="the topology that assigns each node its neighbours: grid, line, total, tree, tree2, tree3, tree4",
        )
    }
    efficiency = ("messages_per_op", "stable_latency")

    def begin(self, nodes: Sequence[str], settings: Settings) -> Sequence[tuple[str, Body]]:
        """Each node is told the neighbours of all."""
        neighbours = topology(settings["topology"], nodes)
        return [(node, {"type": "topology", "topology": neighbours}) for node in nodes]
