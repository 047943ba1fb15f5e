"""Asks all nodes what they hold, during a run and at its end, so that replicas can be compared.

Theory of operation
    All nodes are asked at once, so that they are about equally far. Then there is a pause of at least `INTERVAL_S`, and
    of `PAUSES` times as long as the slowest answer took: a digest that is dear to make is asked for less often, and the
    load of the run has the nodes for itself nearly all of the time. At the end nothing moves any more: the nodes are
    asked until all that answer are at one position, for at most `SETTLE_S`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from splitbrain.harness.record.replicas import Replicas
from splitbrain.harness.systems.base import Digests

INTERVAL_S = 2.0
PAUSES = 50
SETTLE_S, SETTLE_PAUSE_S = 5.0, 0.1

#: What a node holds; None where it does not tell, and a sentence where its system says why.
Ask = Callable[[str], Awaitable[Digests | str | None]]


class ReplicaWatch:
    """See the module.

    Args:
        nodes: to be asked.
        ask: asks one; has a limit of its own.
        now_ns: the time of the run.
    """

    def __init__(self, nodes: Sequence[str], ask: Ask, now_ns: Callable[[], int]) -> None:
        self.replicas = Replicas()
        self._nodes = nodes
        self._ask = ask
        self._now_ns = now_ns
        self._has_heard = False  # from any node

    async def watch(self) -> None:
        """Until cancelled, or until there is no more to find."""
        while not self.replicas.is_broken:
            began_s = asyncio.get_running_loop().time()
            await self._ask_all()
            await asyncio.sleep(max(INTERVAL_S, PAUSES * (asyncio.get_running_loop().time() - began_s)))

    async def settle(self) -> None:
        """The load is over, and all faults are healed."""
        deadline_s = asyncio.get_running_loop().time() + SETTLE_S
        while asyncio.get_running_loop().time() < deadline_s and not self.replicas.is_broken:
            told = await self._ask_all()
            if len(told) > 1 and len({next(iter(digests)) for digests in told}) == 1:
                return
            if not self._has_heard:  # of servers that cannot tell
                return
            await asyncio.sleep(SETTLE_PAUSE_S)

    async def _ask_all(self) -> list[Digests]:
        """What those told that did."""
        answers = await asyncio.gather(*map(self._ask, self._nodes))
        told = []
        for node, answer in zip(self._nodes, answers, strict=True):
            if isinstance(answer, str):
                self.replicas.trouble = f"{node}: {answer}"
            elif answer:
                self.replicas.take(node, answer, self._now_ns())
                told.append(answer)
                self._has_heard = True
        return told
