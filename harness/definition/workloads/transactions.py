"""The transactional workloads ``append`` and ``wr``, checked with dependency graphs as in Elle.

Each operation is a transaction of 1 to `txn_length` micro-operations on the active keys, half of them reads. A written
or appended value is the next number for its key, so it is unique and shows the planned order. A key is replaced after
`ops_per_key` operations, which keeps lists short. Several keys are active at a time, since most cycles involve two.

After the faults are healed, every key is read once, which exposes acknowledged writes that were lost.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.generators.base import ask
from splitbrain.harness.definition.workloads.base import Option, OpTuple, Request, Settings, Workload
from splitbrain.harness.definition.workloads.planning import Keys, finals, forever, planned
from splitbrain.harness.seeds import Streams, below

_OPTIONS: Mapping[str, Option] = {
    "txn_length": Option(4, "maximum number of operations in a transaction", 1, 100),
    "model": Option("strict-serializable", "the consistency model to check, or several joined by +"),
}


class _Transactions(Workload):
    """A workload of transactions whose write micro-operation is named `write`."""

    options = _OPTIONS

    def __init__(self, name: str, write: str, checker: str, summary: str) -> None:
        self.name = name
        self.summary = summary
        self._write = write
        self._checker = checker

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        return (CheckerCall(self._checker, {"model": settings["model"]}),)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan transactions until the time limit, then a final read of every key."""
        keys = Keys.of(config, streams)
        rng = streams.stream("workload/kinds")
        counts: Counter[str] = Counter()

        def transaction() -> Any:
            micro_ops: list[list[Any]] = []
            for _ in range(1 + below(rng, settings["txn_length"])):
                key = keys.next()
                if rng.random() < 0.5:
                    micro_ops.append(["r", key, None])
                else:
                    counts[key] += 1
                    micro_ops.append([self._write, key, counts[key]])
            return ask("txn", None, micro_ops)

        ops = planned(forever(transaction), config, streams)
        reads = [
            (at_us, worker, *self.read_of(key, settings))
            for at_us, worker, _, key, _ in finals(keys.used, config)
        ]
        return ops, reads

    def read_of(self, key: str, settings: Settings) -> Request:
        del settings
        return "txn", None, [["r", key, None]]


APPEND = _Transactions(
    "append",
    "append",
    "list-append",
    (
        "transactions that append to lists and read them; finds isolation anomalies (G0, G1, G2), and shows "
        "their dependency cycles"
    ),
)
WR = _Transactions(
    "wr",
    "w",
    "rw-register",
    (
        "transactions that read and write registers; finds isolation anomalies, but only if the history reveals "
        "the order of the writes"
    ),
)
