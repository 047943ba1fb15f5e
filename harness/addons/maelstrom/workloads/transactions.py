"""The Maelstrom workloads ``txn-list-append`` and ``txn-rw-register``: transactions on lists and on registers.

A transaction is a list of steps ``[f, key, value]``: ``["r", 3, null]`` reads; ``["append", 3, 7]`` and ``["w", 3, 7]``
write. The response is the same list with the read values filled in. Keys and values are integers, and each value is
written to its key only once. A key is retired after `max_writes_per_key` writes. All written keys are read at the end.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.addons.maelstrom.workloads.base import Workload, arrivals, field
from splitbrain.harness.addons.maelstrom.workloads.messages import Body, MistakeError
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.workloads.base import Option, OpTuple, Settings
from splitbrain.harness.seeds import Streams, below

Step = list[Any]


class _Transactions(Workload):
    """The base of both workloads. A subclass sets `checker`, and `write` to the name of its write step."""

    reads = frozenset()  # the names of read-only operations; a `txn` may write
    checker = ""
    write = ""
    own_options: Mapping[str, Option] = {
        "key_count": Option(default=10, help="number of keys in use at a time", low=1, high=10_000),
        "min_txn_length": Option(
            default=1, help="minimum number of operations in a transaction", low=1, high=100
        ),
        "max_txn_length": Option(
            default=4, help="maximum number of operations in a transaction", low=1, high=100
        ),
        "max_writes_per_key": Option(
            default=16, help="number of writes to a key before a new key replaces it", low=1, high=10_000
        ),
        "consistency_models": Option(
            default="strict-serializable", help="the consistency models to check, separated by commas"
        ),
    }

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """Return the dependency graph checker, which tests all requested consistency models."""
        names = [name.strip() for name in settings["consistency_models"].split(",")]
        return (CheckerCall(self.checker, {"model": "+".join(names)}),)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan transactions in which half of the steps are reads, then a final read of every written key."""
        rng = streams.stream("workload/transactions")
        shortest = settings["min_txn_length"]
        length_choices = max(1, settings["max_txn_length"] - shortest + 1)
        active_keys = list(range(1, settings["key_count"] + 1))
        # For every key so far, its number of writes, which is its last value.
        write_counts = dict.fromkeys(active_keys, 0)

        def step() -> Step:
            index = below(rng, len(active_keys))
            key = active_keys[index]
            if rng.random() < 0.5:
                return ["r", key, None]
            write_counts[key] += 1
            if write_counts[key] == settings["max_writes_per_key"]:
                # Retire the key, and replace it with the next unused integer.
                active_keys[index] = len(write_counts) + 1
                write_counts[active_keys[index]] = 0
            return [self.write, key, write_counts[key]]

        def transaction() -> tuple[str, Any, Any]:
            return "txn", None, [step() for _ in range(shortest + below(rng, length_choices))]

        ops = arrivals(config, streams, transaction)  # gives each transaction a time and a worker
        written = [key for key, count in write_counts.items() if count]
        finals = [
            (0, index % config.concurrency, "txn", None, [["r", key, None]])
            for index, key in enumerate(written)
        ]
        return ops, finals

    def request(self, f: str, key: Any, value: Any) -> Body:
        del key
        return {"type": f, "txn": value}

    def value(self, f: str, key: Any, value: Any, response: Body) -> Any:
        """Return the completed transaction, after checking that its steps match the request."""
        del f, key
        completed = field(response, "txn", list)
        if len(completed) != len(value) or not all(map(_step_matches, value, completed)):
            raise MistakeError(
                f"answered the transaction {value} with {completed}; the protocol requires the same steps in the "
                'same order, where each ["r", key, null] has what was read instead of null'
            )
        return completed


def _step_matches(requested: Step, returned: Any) -> bool:
    """Whether a step of the response matches the requested step, apart from the value that a read returned."""
    if not isinstance(returned, list) or len(returned) != 3 or returned[:2] != requested[:2]:
        return False
    return bool(requested[0] == "r" or returned[2] == requested[2])


class TxnListAppend(_Transactions):
    """Transactions that append to lists and read them."""

    name = "txn-list-append"
    summary = (
        "transactions that append to lists and read them; finds anomalies, and shows their dependency cycles"
    )
    checker = "list-append"
    write = "append"


class TxnRwRegister(_Transactions):
    """Transactions that read and write registers."""

    name = "txn-rw-register"
    summary = (
        "transactions that read and write registers; finds anomalies where the order of writes can be "
        "inferred"
    )
    checker = "rw-register"
    write = "w"

    def value(self, f: str, key: Any, value: Any, response: Body) -> Any:
        """Return the completed transaction, with each read of 0 replaced by None.

        Nodes in some languages return 0 for a missing key. Written values start at 1, so 0 can only mean a missing key.
        """
        completed = super().value(f, key, value, response)
        return [["r", step[1], None] if step[0] == "r" and step[2] == 0 else step for step in completed]
