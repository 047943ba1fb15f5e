"""The eventually consistent Maelstrom workloads ``g-set``, ``g-counter`` and ``pn-counter``.

Nodes may disagree during the run, but must converge. Half of the operations are additions and half are reads. At the
end every node is read, and only these final reads must be correct.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.workloads.convergence import FINAL
from splitbrain.harness.addons.maelstrom.workloads.base import Workload, everywhere, field
from splitbrain.harness.addons.maelstrom.workloads.messages import Body
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.workloads.base import OpTuple, Settings
from splitbrain.harness.seeds import Streams


class Converging(Workload):
    """A workload of additions and reads on a replicated value that must converge.

    Attributes:
        add_f: the name of the operation that adds.
        request_field: the field of an add request that holds the element or delta.
        response_field: the field of a read's response that holds the result.
        result_type: the type that this result must have.
        checker: the name of the checker for the final reads.
    """

    reads = frozenset({"read", FINAL})  # `FINAL` is the name of a final read in the history
    add_f = "add"
    request_field = "element"
    response_field = "value"
    result_type: type = list
    checker = "eventual-set"

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan additions and reads, then a final read of every node."""
        ops, _ = super().plan(config, settings, streams)
        return ops, everywhere(config, FINAL)

    def operation(self, number: int, draw: float, settings: Settings) -> tuple[str, Any, Any]:
        """Return an addition or a read, with equal probability. `draw` is a random number in [0, 1)."""
        del settings
        if draw < 0.5:
            # Doubling rescales the draw to [0, 1).
            return self.add_f, None, self.value_to_add(number, 2 * draw)
        return "read", None, None

    def value_to_add(self, number: int, draw: float) -> int:
        """Return the value that the operation with this sequence number adds; by default the number, which is unique.

        `draw` is a random number in [0, 1), for subclasses that add random values.
        """
        del draw
        return number

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """Return the checker of the final reads. It also reports the time to converge, which cannot fail a run."""
        del settings
        return (CheckerCall(self.checker),)

    def request(self, f: str, key: Any, value: Any) -> Body:
        del key
        return {"type": f, self.request_field: value} if f == self.add_f else {"type": "read"}

    def value(self, f: str, key: Any, value: Any, response: Body) -> Any:
        del key, value
        return None if f == self.add_f else field(response, self.response_field, self.result_type)


class GSet(Converging):
    """A grow-only set of integers."""

    name = "g-set"
    summary = "elements added to a set on any node must reach all nodes and stay there"


class PnCounter(Converging):
    """A counter with increments and decrements."""

    name = "pn-counter"
    summary = "a counter that goes up and down on any node; in the end every node must report the total"
    request_field = "delta"
    result_type = int
    checker = "eventual-counter"

    def value_to_add(self, number: int, draw: float) -> int:
        """Return a delta from -5 to 4."""
        del number
        return int(10 * draw) - 5


class GCounter(PnCounter):
    """A grow-only counter."""

    name = "g-counter"
    summary = "a counter that only grows, on any node; in the end every node must report the total"

    def value_to_add(self, number: int, draw: float) -> int:
        """Return a delta from 0 to 4."""
        del number
        return int(5 * draw)
