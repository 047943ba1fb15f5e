"""Workloads on coordination primitives: logs, locks, leases, watches and cluster membership.

Each class implements `base.Workload`. Its `plan` returns the timed operations, and the final operations that run after
all faults are healed, each as (time in microseconds, worker, f, key, value). `ask(f, key, value)` describes one
operation, and `planned` assigns times and workers to an endless sequence of them.

`Keys` hands out keys from a small active set, and replaces each after some operations; `keys.used` has all that it has
handed out. `finals` plans one final read of each. `below(rng, n)` is a random integer from 0 to n - 1.

A workload's `model` is the data type against which linearizability is checked. If it is "", only `checkers` apply.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count
from typing import Any

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.generators.base import ask
from splitbrain.harness.definition.generators.threads import each_thread
from splitbrain.harness.definition.workloads.base import Option, OpTuple, Settings, Workload, own_key
from splitbrain.harness.definition.workloads.planning import Keys, finals, forever, planned
from splitbrain.harness.definition.workloads.register import RegisterWorkload
from splitbrain.harness.seeds import Streams, below


class LogWorkload(Workload):
    """Clients send messages to Kafka-like logs and poll them, singly or in transactions.

    Occasionally a process is assigned new logs. At the end each log is polled in full.
    """

    name = "log"
    summary = "clients send to and poll Kafka-like logs; finds lost, repeated, skipped and reordered messages"
    options: Mapping[str, Option] = {
        "txn_length": Option(
            3, "maximum number of sends and polls in a transaction; 0 disables transactions", 0, 20
        ),
        "whole": Option(
            default=True,
            help=(
                "require that a final poll returns the whole log; if false, messages lost from the end "
                "of a log go unnoticed"
            ),
        ),
    }

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        return (CheckerCall("log", {"whole": True}) if settings["whole"] else CheckerCall("log"),)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan sends, polls, assignments and transactions, then a final assignment and poll of each log."""
        keys = Keys.of(config, streams)
        rng = streams.stream("workload/kinds")
        values = count(1)

        def operation() -> Any:
            # 35% sends, 40% polls, 10% assignments and 15% transactions (or sends, if transactions are disabled).
            draw = rng.random()
            if draw < 0.35 or (draw >= 0.85 and not settings["txn_length"]):
                return ask("send", keys.next(), next(values))
            if draw < 0.75:
                return ask("poll", None, keys.next_several(4))
            if draw < 0.85:
                return ask("assign", None, keys.next_several(4))
            micro_ops = [
                ["poll"] if rng.random() < 0.4 else ["send", keys.next(), next(values)]
                for _ in range(1 + below(rng, settings["txn_length"]))
            ]
            return ask("txn", None, micro_ops)

        ops = planned(forever(operation), config, streams)
        final_ops: list[OpTuple] = []
        # Assigning {"keys": [...]} instead of a plain list makes the client start from the beginning of those logs.
        for _, worker, _, key, _ in finals(keys.used, config):
            final_ops += [(0, worker, "assign", None, {"keys": [key]}), (0, worker, "poll", None, [key])]
        return ops, final_ops


class LockWorkload(Workload):
    """Every worker repeatedly acquires and releases a lock. The history must be linearizable as a mutex."""

    name = "lock"
    summary = "clients acquire and release locks; finds locks that two clients hold at once"
    model = "mutex"

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan pairs of acquire and release for each thread. All threads draw from one set of locks."""
        del settings
        # A lock is replaced after a quarter as many draws as other keys; each draw here gives two operations.
        keys = Keys(config.keys, max(1, config.ops_per_key // 4), streams, "lock")

        def pair() -> list[Any]:
            key = keys.next()
            return [ask("acquire", key), ask("release", key)]

        return planned(each_thread(forever(pair)), config, streams), []


class LockSetWorkload(Workload):
    """Clients add to a set by read-modify-write, under a lock that is held by a lease.

    The lease may expire before its holder has finished. With `fencing`, the store rejects the former holder's write.
    Without it, the workload shows that such locks are unsafe. etcd's documentation warns of this, and Jepsen's test of
    etcd 3.4.3 has the same workload.
    """

    name = "lock-set"
    summary = (
        "clients add to a set by read-modify-write under a leased lock; finds elements that are lost "
        "when a client writes after its lease has ended"
    )
    options: Mapping[str, Option] = {
        "fencing": Option(default=True, help="whether writes are rejected once the lease has ended"),
        "ttl_ms": Option(
            150, "how long a lease lasts, in ms; must be less than the operation timeout", 1, 60_000
        ),
    }

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        del settings
        return (CheckerCall("set-full"),)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan three adds for each read, then a final read of every set."""
        del settings
        keys = Keys.of(config, streams)
        rng = streams.stream("workload/kinds")
        elements = count(1)

        def operation() -> Any:
            return (
                ask("read", keys.next()) if rng.random() < 0.25 else ask("add", keys.next(), next(elements))
            )

        ops = planned(forever(operation), config, streams)
        return ops, finals(keys.used, config)


class LeaseWorkload(Workload):
    """Clients attach keys to leases and renew them. A key must exist for as long as its lease does.

    ``hold`` attaches a key to a new lease, ``renew`` extends the lease, ``drop`` revokes it, and ``look`` reads
    whether a key exists.
    """

    name = "lease"
    summary = (
        "clients attach keys to leases; finds keys that vanish before their lease expires, or remain after the "
        "client revokes the lease"
    )
    options: Mapping[str, Option] = {"ttl_ms": Option(1000, "how long a lease lasts, in ms", 100, 3_600_000)}

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        return (CheckerCall("lease", {"ttl_ms": settings["ttl_ms"]}),)

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan operations in which each worker holds, renews and drops its own key, and reads any worker's key."""
        del settings
        rng = streams.stream("workload/kinds")

        def operation() -> Any:  # "mine" is a placeholder for the key of the worker that gets the operation
            draw = rng.random()
            # Holds and drops are rare: a lease is only a useful test if it is renewed for many times its TTL.
            if draw < 0.03:
                return ask("hold", "mine")
            if draw < 0.45:
                return ask("renew", "mine")
            if draw < 0.46:
                return ask("drop", "mine")
            return ask("look", own_key(below(rng, config.concurrency)))

        # The workers that have an operation; each worker's first becomes a ``hold``.
        started: set[int] = set()
        ops: list[OpTuple] = []
        for at_us, worker, f, key, value in planned(forever(operation), config, streams):
            if worker not in started:
                started.add(worker)
                ops.append((at_us, worker, "hold", own_key(worker), None))
            else:
                ops.append((at_us, worker, f, own_key(worker) if key == "mine" else key, value))
        return ops, []


WATCHED_DELETE_SHARE = 0.45  # of the updates; some find no key
FROM_START_SHARE = 0.2  # of the watches


class WatchWorkload(Workload):
    """Clients write keys and watch them. Watches must deliver every change once, in order."""

    name = "watch"
    summary = "clients write keys and watch them; finds changes that a watch misses, repeats or reorders"
    options: Mapping[str, Option] = {
        "wait_ms": Option(200, "how long a watch waits for a change, in ms", 0, 60_000),
        "delete": Option(
            default=False,
            help="delete keys, and also watch from the oldest revision; turned on if the adapter can",
        ),
    }

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan equal numbers of writes and watches, then final watches from the start of the history."""
        has_deletes = settings.get("delete")
        rng = streams.stream("workload/kinds")
        values = count(1)

        def operation() -> Any:
            if rng.random() < 0.5:
                key = f"watched/k{below(rng, config.keys)}"
                is_delete = has_deletes and rng.random() < WATCHED_DELETE_SHARE
                return ask("delete", key) if is_delete else ask("write", key, next(values))
            is_from_start = has_deletes and rng.random() < FROM_START_SHARE
            return ask("watch", None, 0 if is_from_start else None)

        ops = planned(forever(operation), config, streams)
        # The value 0 makes a watch start from the beginning.
        return ops, [(0, worker, "watch", None, 0) for worker in range(min(config.concurrency, config.nodes))]


class MembershipWorkload(RegisterWorkload):
    """The register workload, run while nodes join and leave and partitions interrupt those changes."""

    name = "membership"
    summary = (
        "reads, writes and cas during membership changes and leadership transfers; finds bugs in "
        "reconfiguration"
    )
    faults: tuple[str, ...] = ("membership", "partition-in-joint")
