"""The workload ``register``: read, write and compare-and-set (cas) on several keys, each a linearizable register.

Operations arrive at the configured rate, with gaps uniform in [0, 2/rate) as in Jepsen's `stagger`. Each goes to a
random worker and one of `keys` active keys. A key is replaced after about `ops_per_key` operations. The cost of a check
grows with the length of a key's history and its number of indeterminate operations, so many short histories are cheaper
than one long one.

By default half of the operations are reads (`reads`); writes and cas split the rest. A cas expects one of the values
most recently planned for its key, so it often succeeds. Values range from 0 to 19. With `unique_values` every written
value is new, so an equal value cannot mask a lost write or a stale read.

Read-only clients (`readers`) never block on a write that their node cannot commit. Without them, all clients of a
deposed leader may be blocked, and its stale reads go unobserved.

The options `delete` and `scan` add the operations of `harness.definition.workloads.deletes`, and `early_keys` those of
`harness.definition.workloads.early_keys`. With `follow`, `harness.run.following_load` chooses the keys during the run.
On unmodified servers, `harness.run.rereading_load` changes some keys after a kill.

After the faults are healed, every key is read once more.
"""

from __future__ import annotations

import math
import random
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from splitbrain.checkers.history import SCAN
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.workloads import deletes, early_keys
from splitbrain.harness.definition.workloads.base import Option, OpTuple, Request, Settings, Workload
from splitbrain.harness.definition.workloads.planning import Keys, finals
from splitbrain.harness.seeds import Streams, below, between, pick

VALUES = 20  # few enough that values repeat, and enough that a wrong value is rarely right by chance
RECENT = 3  # a cas expects one of this many most recent values


class RegisterWorkload(Workload):
    """Reads, writes and compare-and-sets, checked for linearizability."""

    name = "register"
    summary = "read, write and cas on several keys; finds lost writes, stale reads and split brain"
    model = "etcd-register"
    options: Mapping[str, Option] = {
        "cas": Option(
            default=True, help="use compare-and-set operations; if false, use plain writes instead"
        ),
        "reads": Option(50, "percentage of operations that are reads", 0, 100),
        "readers": Option(0, "percentage of clients that only read", 0, 100),
        "delete": Option(default=False, help="delete keys; turned on if the adapter can"),
        "scan": Option(default=False, help="list keys by prefix; turned on if the adapter can"),
        "paged_scans": Option(
            default=True,
            help="let the built-in store scan in pages, which is not atomic",
        ),
        "read_before_delete": Option(
            default=False,
            help="read a key on every node before it is deleted or finally overwritten",
        ),
        "early_keys": Option(
            default=False,
            help="write a few more keys at the start, and later delete or overwrite each once",
        ),
        "follow": Option(
            default=False,
            help="mostly read the key that was written last; sweeps of replicated servers turn this on",
        ),
    }

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan operations until the time limit, then a final read of every key."""
        arrivals = streams.stream("workload/arrivals")
        if settings.get("follow"):  # each operation brings an unused key and value
            config = replace(config, keys=1, ops_per_key=1, unique_values=True)
        keys = Keys.of(config, streams)
        values = _Values(unique=config.unique_values, rng=streams.stream("workload/values"))
        kinds = streams.stream("workload/kinds")
        ops: list[OpTuple] = []
        read_fraction = settings["reads"] / 100
        # Workers from here on only read.
        first_reader = config.concurrency * (100 - settings["readers"]) / 100
        gap_max_us = 2_000_000.0 / config.rate_hz  # twice the mean gap
        limit_us = config.time_limit_s * 1_000_000
        at_us = between(arrivals, 0, gap_max_us)
        while at_us < limit_us:
            worker = below(arrivals, config.concurrency)
            key = keys.next()
            draw = kinds.random()
            if draw < read_fraction or worker >= first_reader:
                ops.append((int(at_us), worker, "read", key, None))
            elif draw < (1 + read_fraction) / 2 or not settings["cas"]:  # half of the non-reads
                ops.append((int(at_us), worker, "write", key, values.write(key)))
            else:
                ops.append((int(at_us), worker, "cas", key, values.cas(key)))
            at_us += between(arrivals, 0, gap_max_us)
        used, first_unused_number = keys.used, len(ops) + config.keys + VALUES  # of keys, and of values
        if settings.get("delete"):  # a user's subclass may have other options
            rng = streams.stream("workload/deletes")
            ops = deletes.with_deletes(ops, config, rng, reads_first=settings["read_before_delete"])
        if settings.get("early_keys"):
            early = list(early_keys.planned(config, settings, math.ceil(first_reader), first_unused_number))
            used = [*used, *dict.fromkeys(key for _, _, _, key, _ in early)]
            ops = sorted([*early, *ops], key=lambda op: op[0])
        final = finals(used, config)
        if settings.get(SCAN):
            rng = streams.stream("workload/scans")
            ops = list(deletes.with_scans(ops, rng))
            final += finals(deletes.final_prefixes(used, rng), config, SCAN)
        return ops, final

    def read_of(self, key: str, settings: Settings) -> Request:
        del settings
        return "read", key, None


class _Values:
    """The source of the values that operations write, and of those that a cas expects."""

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
