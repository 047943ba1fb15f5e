"""The Maelstrom workload ``broadcast``: a message sent to any node must reach every node."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from splitbrain.harness.addons.maelstrom.workloads.converging import Converging
from splitbrain.harness.addons.maelstrom.workloads.messages import Body
from splitbrain.harness.addons.maelstrom.workloads.topologies import topology
from splitbrain.harness.definition.workloads.base import Option, Settings


class Broadcast(Converging):
    """A grow-only set of messages: ``broadcast`` adds one, and ``read`` returns all that a node has received.

    Before the clients start, each node is sent the network topology. `Converging` describes the attributes.
    """

    name = "broadcast"
    summary = "messages sent to any node must reach all nodes and stay there"
    add_f = "broadcast"
    request_field = "message"
    response_field = "messages"
    own_options: Mapping[str, Option] = {
        "topology": Option(
            default="grid",
            help="the topology that assigns each node its neighbours: grid, line, total, tree, tree2, tree3, tree4",
        )
    }

    def begin(self, nodes: Sequence[str], settings: Settings) -> Sequence[tuple[str, Body]]:
        """Return a ``topology`` message for each node, which lists the neighbours of all nodes."""
        neighbours = topology(settings["topology"], nodes)
        return [(node, {"type": "topology", "topology": neighbours}) for node in nodes]
