"""Maps the targets of a replay's faults to the nodes that have the same roles as in the recorded run.

On real nodes, a replay may elect another leader than the recorded run did. A fault that hit the leader must hit the
leader again, so the two nodes swap places in the fault's targets:

    recorded:  n2 led;  kill n2,  partition n2 n3 | n1
    replayed:  n1 leads; kill n1,  partition n1 n3 | n2
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.nemesis.plan.faults import Custom, Partition, Upgrade
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.plan.victims import is_destructive


class Roles:
    """A permutation from recorded nodes to current ones. It changes only when the leaders no longer correspond."""

    def __init__(self, nodes: Sequence[str]) -> None:
        self._current_by_recorded = {node: node for node in nodes}
        # The same mapping for the targets of destructive faults. It never changes once it is set: destroyed data stays
        # destroyed, so following the leader would damage more nodes than the recorded run did.
        self._victims: dict[str, str] = {}

    def follow(self, recorded_leader: str | None, leader: str | None) -> None:
        """Let the current leader stand for the recorded one."""
        current = self._current_by_recorded
        if recorded_leader in current and leader in current:
            counterpart = next(recorded for recorded, node in current.items() if node == leader)
            current[counterpart], current[recorded_leader] = current[recorded_leader], leader

    def aim(self, event: FaultEvent, leader: str | None) -> FaultEvent:
        """Return the event with its targets mapped, given the current leader."""
        current = self._current_by_recorded
        self.follow(event.leader, leader)
        # An upgrade must reach every node exactly once, and an event with `targets` is restricted to those nodes.
        if isinstance(event.fault, Upgrade) or event.targets:
            return event
        fault: Any = replace(event.fault, nodes=self.counterparts(event.fault.nodes))
        if is_destructive(fault) or (isinstance(fault, Custom) and fault.aim == "named"):
            victims = map(self._victims.setdefault, event.fault.nodes, fault.nodes)
            fault = replace(fault, nodes=tuple(dict.fromkeys(victims)))
        if isinstance(fault, Partition) and fault.grudge is not None:
            fault = replace(
                fault,
                grudge={
                    current.get(node, node): self.counterparts(cut) for node, cut in fault.grudge.items()
                },
            )
        return replace(event, fault=fault)

    def counterparts(self, nodes: Sequence[str]) -> tuple[str, ...]:
        """Return the current nodes that stand for these recorded ones."""
        return tuple(self._current_by_recorded.get(node, node) for node in nodes)
