"""Adds keys to a plan of register operations that are written at the start, and updated just once more.

A *register* is a key with one value, and an *update* is a write or a delete.

Random operations leave it to chance whether a fault meets an old value that a later update has replaced. These keys
have that history by construction. With one node, in a run of 10 s:

>>> settings = {"delete": True, "read_before_delete": False}
>>> ops = planned(Config(nodes=1, time_limit_s=10), settings, writers=1, first_number=100)
>>> for at_us, client, f, key, value in sorted(ops):
...     print(f"{at_us / 1e6:.2f} s", f, key, value)
0.00 s write k100 100
0.05 s write k102 102
1.50 s delete k100 None
1.80 s write k102 103

Rules
    1. A client of each node has keys of its own, since only some nodes may accept writes.
    2. It deletes one key and overwrites another at `UPDATE_SHARE` of the run. The runs with fixed faults (the *basic
       checks*) kill their nodes after that time, or have cut off a node by then, which so misses the update.
    3. Under eventual consistency, an update must win only against a value that all nodes had returned. So each node
       reads a key before its update, and further keys are updated at the end of the run, when slow replicas agree too.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.workloads.base import OpTuple, Settings
from splitbrain.harness.definition.workloads.deletes import READS_AHEAD_US

# These are fractions of the run's time limit.
WRITE_SHARE = 0.01  # the first writes are spread over this part of the run
UPDATE_SHARE = 0.15  # a round of updates begins here
LATE_UPDATE_SHARE = 0.9  # and under eventual consistency, a second round here
ROUND_LENGTH = 0.06  # the updates of a round are spread over this part of the run


def planned(config: Config, settings: Settings, writers: int, first_number: int) -> Iterator[OpTuple]:
    """Yield the operations on the early keys, key by key, and not in the order of their times.

    Args:
        config: the run's settings.
        settings: the workload's options. `delete` allows deletes; eventual consistency turns on `read_before_delete`.
        writers: how many clients may write. They are the first ones; client 0 belongs to the first node, and so on.
        first_number: keys and values are numbered from here, so that they differ from those of the random operations.
    """
    limit_us = config.time_limit_s * 1e6
    if settings["read_before_delete"]:  # rule 3
        reader_count = min(config.nodes, config.concurrency)  # `concurrency` is the number of clients
        round_starts = [UPDATE_SHARE, LATE_UPDATE_SHARE]
    else:
        reader_count = 0
        round_starts = [UPDATE_SHARE]

    # A round has one key for each kind of update and each node's writer (rules 1 and 2).
    kinds = ["delete", "write"] if settings["delete"] else ["write"]
    writer_count = min(config.nodes, writers)
    updates = list(itertools.product(kinds, range(writer_count)))

    number = first_number
    for round_start in round_starts:
        for position, (f, writer) in enumerate(updates):
            key = f"k{number}"
            progress = position / len(updates)  # within the round, from 0 to 1
            write_us = int(limit_us * WRITE_SHARE * progress)
            update_us = int(limit_us * (round_start + ROUND_LENGTH * progress))
            # The reads of rule 3 come `READS_AHEAD_US` before the update; in a short run, less.
            read_us = update_us - min(READS_AHEAD_US, int(limit_us * ROUND_LENGTH))

            yield write_us, writer, "write", key, number
            for reader in range(reader_count):
                yield read_us, reader, "read", key, None
            if f == "write":
                yield update_us, writer, "write", key, number + 1
            else:
                yield update_us, writer, "delete", key, None
            number += 2  # a key has up to two values
