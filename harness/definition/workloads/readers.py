"""Workloads that test what reads may observe: session guarantees, causality, long fork, G2 and atomic visibility.

Each class implements `base.Workload`. Its `plan` returns the timed operations, and the final operations that run after
all faults are healed. `ask(f, key, value)` describes one operation, and `planned` assigns times and workers to an
endless sequence of them. `finals` plans one final read for each key. A planned operation is an `OpTuple`: (time in
microseconds, worker, f, key, value), where `f` is the operation's name, as in Jepsen. An empty `model` means that
there is no linearizability check, only the `checkers`.

In workloads with *groups*, an operation's key names a group of stored keys, its *members*.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import count
from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.workloads.sessions import GUARANTEES
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.generators.base import ask
from splitbrain.harness.definition.workloads.base import Option, OpTuple, Request, Settings, Workload
from splitbrain.harness.definition.workloads.planning import Keys, finals, forever, planned
from splitbrain.harness.seeds import Streams, below, pick


def _plan_reads_and_writes(
    write_f: str, read_fraction: float, config: Config, streams: Streams
) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
    """Plan reads, and operations named `write_f` that write unique values, then a final read of every key."""
    keys = Keys.of(config, streams)
    rng = streams.stream("workload/kinds")
    values = count(1)

    def operation() -> Any:
        if rng.random() < read_fraction:
            return ask("read", keys.next())
        return ask(write_f, keys.next(), next(values))

    ops = planned(forever(operation), config, streams)
    return ops, finals(keys.used, config)


class SessionWorkload(Workload):
    """Clients append to lists and read them. Each process is a session, whose guarantees must hold."""

    name = "session"
    summary = (
        "clients append to and read single keys; finds clients that miss their own writes, or read older data "
        "than they read before"
    )
    options: Mapping[str, Option] = {
        "guarantees": Option("+".join(GUARANTEES), "the session guarantees to check, joined by +")
    }

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        return (CheckerCall("session", {"guarantees": settings["guarantees"]}),)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan about two reads for each append, then a final read of every key."""
        del settings
        return _plan_reads_and_writes("append", 0.65, config, streams)


class CausalWorkload(Workload):
    """Clients read and write unique values on a few keys, so that they often observe each other's writes."""

    name = "causal"
    summary = "reads and writes of unique values; finds reads that miss a causally earlier write"
    options: Mapping[str, Option] = {
        "convergence": Option(
            default=True, help="whether conflicting writes must be seen in the same order by all clients"
        )
    }

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        return (CheckerCall("causal", {"convergence": settings["convergence"]}),)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan about two reads for each write, then a final read of every key."""
        del settings
        return _plan_reads_and_writes("write", 0.65, config, streams)


class CausalReverseWorkload(Workload):
    """Clients write the members of a group one by one, and read whole groups.

    A read that observes a write must also observe every write that completed before that write began.
    """

    name = "causal-reverse"
    summary = "clients write keys in sequence and read them all; finds a read that sees a write but not an earlier one"

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan equal numbers of reads and writes, then a final read of every group."""
        del settings
        return _plan_reads_and_writes("write", 0.5, config, streams)


class LongForkWorkload(Workload):
    """Clients write each member of a small group once, and read whole groups.

    Of any two reads of a group, one must observe all the writes that the other does.
    """

    name = "long-fork"
    summary = "clients write single keys and read groups of keys; finds two writes seen in opposite orders"
    options: Mapping[str, Option] = {"group": Option(4, "number of keys in each group", low=2, high=100)}

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan one write and two reads for each member of a group, shuffled, then a final read of every group."""
        rng = streams.stream("workload/kinds")
        groups: list[str] = []

        def operations() -> Iterator[Any]:
            # Each group in use, with the operations that it has left.
            active: list[tuple[str, list[str]]] = []
            while True:
                while len(active) < config.keys:
                    groups.append(f"g{len(groups) + 1}")
                    writes = ["write"] * settings["group"]
                    active.append((groups[-1], [*writes, *["read"] * (2 * settings["group"])]))
                index = below(rng, len(active))
                group, remaining = active[index]
                f = remaining.pop(below(rng, len(remaining)))
                # A write's value is the member to write. Counting the remaining writes gives each member once.
                yield ask(f, group, remaining.count("write") if f == "write" else None)
                if not remaining:
                    active.pop(index)

        ops = planned(operations(), config, streams)
        used = dict.fromkeys(key for _, _, _, key, _ in ops)
        return ops, finals(list(used), config)


class G2Workload(Workload):
    """Two inserts for each key, each conditional on the absence of the other's row. At most one may succeed."""

    name = "g2"
    summary = "two clients each insert a row unless the other's row exists; finds cases where both succeed"

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan two consecutive inserts for each key."""
        del settings
        pairs = (ask("insert", f"k{n}", row) for n in count(1) for row in ("a", "b"))
        return planned(pairs, config, streams), []


class MultiRegisterWorkload(Workload):
    """Transactions read or write several registers of one group. Each group must be linearizable."""

    name = "multi-register"
    summary = "reads and writes of several registers at once; finds transactions that are only partly visible"
    options: Mapping[str, Option] = {
        "registers": Option(3, "number of registers that a transaction can access", 2, 20)
    }

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan equal numbers of read and write transactions, then a final read of every group."""
        keys = Keys.of(config, streams, "g")
        rng = streams.stream("workload/kinds")
        values = count(1)
        names = _register_names(settings)

        def operation() -> Any:
            # A random, non-empty subset of the registers.
            chosen = sorted({pick(rng, names) for _ in range(1 + below(rng, len(names)))})
            if rng.random() < 0.5:
                return ask("txn", keys.next(), [["r", name, None] for name in chosen])
            return ask("txn", keys.next(), [["w", name, next(values)] for name in chosen])

        ops = planned(forever(operation), config, streams)
        reads = [
            (at_us, worker, *self.read_of(key, settings))
            for at_us, worker, _, key, _ in finals(keys.used, config)
        ]
        return ops, reads

    def read_of(self, key: str, settings: Settings) -> Request:
        """Return a transaction that reads all registers of a group."""
        return "txn", key, [["r", name, None] for name in _register_names(settings)]


def _register_names(settings: Settings) -> list[str]:
    return [f"r{n}" for n in range(settings["registers"])]
