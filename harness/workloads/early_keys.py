"""Adds keys to a plan of register operations that are written at once, and updated just once more.

Random operations leave it to chance whether a fault meets an old value that a later update has replaced.

Rules
    1. A client of each node has keys of its own, since only some nodes may accept writes.
    2. It deletes one key and overwrites another at `UPDATE_SHARE` of the run. That is before the kill of the basic
       check `restart`, and while the lagging node of other checks is cut off.
    3. Under eventual consistency, an update must win only against a value that all nodes had returned. So each node
       reads a key before its update, and further keys are updated at the end of the run, when slow replicas agree too.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator

from splitbrain.harness.config import Config
from splitbrain.harness.workloads.base import OpTuple, Settings
from splitbrain.harness.workloads.deletes import READS_AHEAD_US

WRITE_SHARE = 0.01  # the first writes are spread over this part of the run
UPDATE_SHARE, LATE_UPDATE_SHARE = 0.15, 0.9
UPDATES_SHARE = 0.06  # the updates that begin at each of these times are spread over this part of the run


def planned(config: Config, settings: Settings, writers: int, first_number: int) -> Iterator[OpTuple]:
    """Yield the operations of the first `writers` clients. Their keys and values are numbered from `first_number`."""
    limit_us, reads_first = config.time_limit_s * 1e6, settings["read_before_delete"]
    readers = range(min(config.nodes, config.concurrency) if reads_first else 0)
    updates = list(
        itertools.product(
            ("delete", "write") if settings["delete"] else ("write",), range(min(config.nodes, writers))
        )
    )
    numbers = itertools.count(first_number, 2)
    for start in (UPDATE_SHARE, LATE_UPDATE_SHARE) if reads_first else (UPDATE_SHARE,):
        for position, (f, writer) in enumerate(updates):
            number = next(numbers)
            key = f"k{number}"
            turn = position / len(updates)
            update_us = int(limit_us * (start + UPDATES_SHARE * turn))
            read_us = update_us - min(READS_AHEAD_US, int(limit_us * UPDATES_SHARE))
            yield int(limit_us * WRITE_SHARE * turn), writer, "write", key, number
            yield from ((read_us, reader, "read", key, None) for reader in readers)
            yield update_us, writer, f, key, number + 1 if f == "write" else None
