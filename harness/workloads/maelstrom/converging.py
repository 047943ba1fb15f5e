"""The workloads ``g-set``, ``g-counter`` and ``pn-counter``: nodes may differ for a while, and agree in the end.

As many additions as reads, and at the end a read of every node, which alone must be right. Elements are whole numbers,
each added once. Deltas are from 0 to 4; those of ``pn-counter`` from -5 on.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.judge.catalogue import CheckerCall
from splitbrain.checkers.workloads.convergence import FINAL
from splitbrain.harness.config import Config
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.workloads.base import OpTuple, Settings
from splitbrain.harness.workloads.maelstrom.base import Workload, everywhere, field
from splitbrain.harness.workloads.maelstrom.messages import Body


class Converging(Workload):
    """Adds and reads; see the module.

    Attributes:
        adds: the operation that adds something.
        told: the field of its request that says what.
        shown: the field of an answer to a read, of the type `kind`.
        checker: decides about the final reads.
    """

    reads = frozenset({"read", FINAL})
    adds = "add"
    told = "element"
    shown = "value"
    kind: type = list
    checker = "eventual-set"

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Additions and reads; then a read of every node."""
        ops, _ = super().plan(config, settings, streams)
        return ops, everywhere(config, FINAL)

    def operation(self, number: int, die: float, settings: Settings) -> tuple[str, Any, Any]:
        """An addition below one half of the die."""
        del settings
        return (self.adds, None, self.added(number, 2 * die)) if die < 0.5 else ("read", None, None)

    def added(self, number: int, die: float) -> int:
        """What the operation of that number adds, by another die. Here: the number."""
        del die
        return number

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """Each final read is complete; how long that takes is a figure and no fault."""
        del settings
        return (CheckerCall(self.checker),)

    def request(self, f: str, key: Any, value: Any) -> Body:
        """An addition, or a read."""
        del key
        return {"type": f, self.told: value} if f == self.adds else {"type": "read"}

    def value(self, f: str, key: Any, value: Any, answer: Body) -> Any:
        """What a read was answered."""
        del key, value
        return None if f == self.adds else field(answer, self.shown, self.kind)


class GSet(Converging):
    """See the module."""

    name = "g-set"
    summary = "elements added to a set on any node must reach all nodes and stay there"


class PnCounter(Converging):
    """See the module."""

    name = "pn-counter"
    summary = "a counter that goes up and down on any node; in the end every node must report the total"
    told = "delta"
    kind = int
    checker = "eventual-counter"

    def added(self, number: int, die: float) -> int:
        """From -5 to 4."""
        del number
        return int(10 * die) - 5


class GCounter(PnCounter):
    """See the module."""

    name = "g-counter"
    summary = "a counter that only grows, on any node; in the end every node must report the total"

    def added(self, number: int, die: float) -> int:
        """From 0 to 4."""
        del number
        return int(5 * die)
