"""Performs the adapter's `recover_from_total_outage` when an operator would.

Rules
    1. An outage is total if a node restarts while no running process of another node has ever been ready.
    2. The step waits until every node runs, since only all of them together know the latest data.
    3. It is repeated until it returns without an error. A further total outage meanwhile calls for it again.
"""

from __future__ import annotations

import asyncio

from splitbrain.harness.clusters.real.access import NodeAccess
from splitbrain.harness.clusters.real.machines import Machines

RETRY_S = 0.5


class Operator:
    """The operator of one cluster."""

    def __init__(self, machines: Machines, access: NodeAccess) -> None:
        self._nodes, self._access = machines.nodes, access
        self._is_needed = False

    def note_restart(self) -> None:
        """Apply rule 1, just after a node was started."""
        self._is_needed |= not any(
            node.is_up and process.was_ready
            for node in self._nodes.values()
            for process in node.incarnations[-1:]
        )

    async def attend(self) -> None:
        """Apply rules 2 and 3 until the task is cancelled."""
        self._is_needed = False  # the first start of the nodes was no outage
        while True:
            await asyncio.sleep(RETRY_S)
            if self._is_needed and all(node.can_respond or node.is_finished for node in self._nodes.values()):
                self._is_needed = False
                if not await self._access.recover_from_total_outage():
                    self._is_needed = True
