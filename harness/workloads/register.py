"""The workload ``register``: reads, writes and compare-and-sets on several keys, each a linearizable register.

Theory of operation
    Operations arrive at the configured rate (gaps uniform in [0, 2/rate), as Jepsen's `stagger` draws them), each
    for a worker drawn at random and for one of `keys` keys that are in use at a time. A key is retired after about
    `ops_per_key` operations and a fresh one takes its place: checking costs grow with the length of one key's
    history and with the operations of unknown outcome in it, so many short histories are cheaper than a long one.

    Half of the operations are reads (`reads`); writes and cas share the rest. A cas expects one of the values that were
    planned last for its key, so that it often finds it. Without `unique_values`, values are drawn from 0 to 19;
    with it every written value is new: a lost or stale write can then never hide behind an equal value.

    Clients that only read (`readers`) never wait for a write that their node cannot commit. Without them all clients of
    a deposed leader may do so, and nobody sees what it answers.

    After healing, every key is read once more by some worker.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence

from splitbrain.checkers.judge.catalogue import CheckerCall
from splitbrain.harness.config import Config
from splitbrain.harness.config.seeds import Streams, below, between, pick
from splitbrain.harness.workloads.base import Option, OpTuple, Settings
from splitbrain.harness.workloads.planning import Keys, finals

VALUES = 20  # 0 to 19; few enough that values repeat, enough that a wrong one is seldom right by chance
RECENT = 3  # how far back a cas looks for what it expects


class RegisterWorkload:
    """See the module."""

    name = "register"
    summary = "read, write and cas on several keys; finds lost writes, stale reads and split brain"
    model = "etcd-register"
    faults: tuple[str, ...] = ()
    options: Mapping[str, Option] = {
        "cas": Option(
            default=True, help="use compare-and-set operations; if false, use plain writes instead"
        ),
        "reads": Option(50, "percentage of operations that are reads", 0, 100),
        "readers": Option(0, "percentage of clients that only read", 0, 100),
    }

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """The model decides."""
        del settings
        return ()

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Operations over the time limit, then one read of every key."""
        arrivals = streams.stream("workload/arrivals")
        keys = Keys.of(config, streams)
        values = _Values(unique=config.unique_values, rng=streams.stream("workload/values"))
        kinds = streams.stream("workload/kinds")
        ops: list[OpTuple] = []
        reads = settings["reads"] / 100
        first_reader = config.concurrency * (100 - settings["readers"]) / 100
        gap_us = 2_000_000.0 / config.rate_hz
        limit_us = config.time_limit_s * 1_000_000
        at_us = between(arrivals, 0, gap_us)
        while at_us < limit_us:
            worker = below(arrivals, config.concurrency)
            key = keys.next()
            kind = kinds.random()
            if kind < reads or worker >= first_reader:
                ops.append((int(at_us), worker, "read", key, None))
            elif kind < (1 + reads) / 2 or not settings["cas"]:
                ops.append((int(at_us), worker, "write", key, values.write(key)))
            else:
                ops.append((int(at_us), worker, "cas", key, values.cas(key)))
            at_us += between(arrivals, 0, gap_us)
        return ops, finals(keys.used, config)


class _Values:
    """What is written, and what a cas expects."""

    def __init__(self, *, unique: bool, rng: random.Random) -> None:
        self._unique = unique
        self._rng = rng
        self._count = 0
        self._recent: dict[str, list[int]] = {}

    def write(self, key: str) -> int:
        self._count += 1
        value = self._count if self._unique else below(self._rng, VALUES)
        recent = self._recent.setdefault(key, [])
        recent.append(value)
        del recent[:-RECENT]
        return value

    def cas(self, key: str) -> list[int | None]:
        recent = self._recent.get(key)
        expected = pick(self._rng, recent) if recent else None
        return [expected, self.write(key)]
