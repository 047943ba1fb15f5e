"""Workloads on sets and queues.

    set          adds only, then one final read of each set: did every acknowledged element survive?
    set-full     adds mixed with reads: when did each element become visible, and did a later read miss it?
    queue        enqueues and dequeues: the order must be FIFO, and no element may be dequeued twice
    total-queue  enqueues and dequeues, then a drain: every enqueued element must be dequeued exactly once

Elements are unique across the run. Each key is one set or queue, and is retired after `ops_per_key` operations, which
keeps reads and checks short. `Keys` hands out the keys in that way.

`ask(f, key, value)` describes one operation, and `planned` assigns times and workers to an endless sequence of them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count
from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.generators.base import ask
from splitbrain.harness.definition.workloads.base import Option, OpTuple, Settings
from splitbrain.harness.definition.workloads.planning import Keys, finals, forever, planned
from splitbrain.harness.seeds import Streams

_REDELIVERY = Option(
    default=False,
    help="if true, allow at-least-once delivery, in which elements may repeat and therefore arrive out of order",
)


class _Collection:
    """A workload that inserts elements with the operation `put`, and reads or removes them with `take`.

    `put_fraction` is the fraction of operations that insert. The operation named `final` is performed once on each key
    at the end of the run; "" for none.
    """

    model = ""  # no check of linearizability
    faults: tuple[str, ...] = ()

    def __init__(
        self, name: str, summary: str, *, put: str, take: str, final: str, put_fraction: float
    ) -> None:
        self.name = name
        self.summary = summary
        self.options: Mapping[str, Option] = {"redelivery": _REDELIVERY} if put == "enqueue" else {}
        self._put, self._take, self._final, self._put_fraction = put, take, final, put_fraction

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """Return the checker that has the same name as the workload."""
        if settings.get("redelivery"):
            return (CheckerCall(self.name, {"redelivery": True}),)
        return (CheckerCall(self.name, {"fifo": True} if self.name == "queue" else {}),)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan puts and takes until the time limit, then the final operation on every key."""
        del settings
        keys = Keys.of(config, streams)
        rng = streams.stream("workload/kinds")
        elements = count(1)

        def operation() -> Any:
            if rng.random() < self._put_fraction:
                return ask(self._put, keys.next(), next(elements))
            return ask(self._take, keys.next())

        ops = planned(forever(operation), config, streams)
        final_ops = finals(keys.used, config, self._final) if self._final else []
        return ops, final_ops


SET = _Collection(
    "set",
    "clients add to sets, which are read once at the end; finds lost elements",
    put="add",
    take="read",
    final="read",
    put_fraction=1.0,
)
SET_FULL = _Collection(
    "set-full",
    "clients add to sets and read them throughout; finds lost elements, and measures how long reads are stale",
    put="add",
    take="read",
    final="read",
    put_fraction=0.5,
)
QUEUE = _Collection(
    "queue",
    "clients enqueue and dequeue; finds elements that are out of order, repeated, or never enqueued",
    put="enqueue",
    take="dequeue",
    final="",
    put_fraction=0.55,
)
TOTAL_QUEUE = _Collection(
    "total-queue",
    "clients enqueue and dequeue, then drain the queues; finds lost and repeated elements",
    put="enqueue",
    take="dequeue",
    final="drain",
    put_fraction=0.55,
)
