"""Workloads on numbers: ``bank``, ``counter`` and ``unique-ids``.

Each class implements `base.Workload`. Its `plan` returns the timed operations, and the final operations that run after
all faults are healed. `ask(f, key, value)` describes one operation, and `planned` assigns times and workers to an
endless sequence of them. `finals` plans one final read for each key. `below(rng, n)` draws an integer from 0 to n - 1.
An empty `model` means that there is no linearizability check, only the `checkers`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.generators.base import ask
from splitbrain.harness.definition.workloads.base import Option, OpTuple, Request, Settings, Workload
from splitbrain.harness.definition.workloads.planning import Keys, finals, forever, planned
from splitbrain.harness.seeds import Streams, below


class BankWorkload(Workload):
    """Clients transfer money between accounts and read all balances. The total must never change.

    Each key is a separate bank, retired after `ops_per_key` operations. An account that was never written has its
    initial balance.
    """

    name = "bank"
    summary = "clients transfer money and read all balances; finds partly applied transfers and lost updates"
    options: Mapping[str, Option] = {
        "accounts": Option(5, "number of accounts in each bank", 2, 100),
        "balance": Option(10, "the initial balance of each account", 1, 1_000_000),
        "max_transfer": Option(5, "the largest amount of a transfer", 1, 1_000_000),
    }

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """Return the checker that tests that the total is constant and no balance is negative."""
        accounts = settings["accounts"]
        return (CheckerCall("bank", {"total": accounts * settings["balance"], "accounts": accounts}),)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan equal numbers of reads and transfers, then a final read of every bank."""
        keys = Keys.of(config, streams, "bank")
        rng = streams.stream("workload/kinds")

        def operation() -> Any:
            if rng.random() < 0.5:
                return ask("read", keys.next())
            payer = below(rng, settings["accounts"])
            # The payee is any account other than the payer.
            payee = (payer + 1 + below(rng, settings["accounts"] - 1)) % settings["accounts"]
            amount = 1 + below(rng, settings["max_transfer"])
            return ask("transfer", keys.next(), {"from": payer, "to": payee, "amount": amount})

        ops = planned(forever(operation), config, streams)
        return ops, finals(keys.used, config)


class CounterWorkload(Workload):
    """Clients add to counters and read them. Each read must lie within the bounds that the additions allow."""

    name = "counter"
    summary = "clients add to counters and read them; finds increments that are lost or counted twice"
    options: Mapping[str, Option] = {
        "negative": Option(default=False, help="whether clients also decrement the counters")
    }

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan equal numbers of reads and additions, then a final read of every counter."""
        keys = Keys.of(config, streams)
        rng = streams.stream("workload/kinds")

        def operation() -> Any:
            if rng.random() < 0.5:
                return ask("read", keys.next())
            delta = 1 + below(rng, 5)
            return ask("add", keys.next(), -delta if settings["negative"] and rng.random() < 0.5 else delta)

        ops = planned(forever(operation), config, streams)
        return ops, finals(keys.used, config)

    def read_of(self, key: str, settings: Settings) -> Request:
        del settings
        return "read", key, None


class UniqueIdsWorkload(Workload):
    """Clients request identifiers concurrently from `config.keys` sequences. No sequence may return a duplicate."""

    name = "unique-ids"
    summary = "concurrent requests for identifiers; finds duplicates"

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan `generate` operations on a fixed set of keys."""
        del settings
        rng = streams.stream("workload/keys")
        return planned(forever(lambda: ask("generate", f"k{below(rng, config.keys)}")), config, streams), []
