"""Adds deletes and scans to a plan of register operations.

Rules
    1. Some keys are deleted after their last use. No later write hides a value that returns, so the delete must survive
       every later compaction, restart and snapshot.
    2. Half of these deletes follow soon, while the value is still in a log or in memory. The others come at any time,
       when it may be in an old file, or on a node that misses the delete.
    3. A few writes become deletes, so keys are also deleted under contention, and created again.
    4. A scan covers few keys, because each may hold a large payload.

Three reads in ten become scans of up to 20 keys. The final reads include scans, and cover the deleted keys too.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from random import Random

from splitbrain.checkers.history import SCAN
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.workloads.base import OpTuple
from splitbrain.harness.seeds import below, between, pick

DELETED_KEY_SHARE = 0.35
DELETING_WRITE_SHARE = 0.06
SOON_SHARE = 0.5
SOON_OPERATIONS = 40  # "soon" is within the time of so many operations
#: Other reads see only the keys in use, so only a scan shows what a short-lived leader holds under the older keys.
SCANNING_READ_SHARE = 0.3
SCANNED_KEYS_MAX = 20
FINAL_SCANS_MAX = 10
#: The reads on each node precede a delete by this time, so that they have usually ended when it begins.
READS_AHEAD_US = 200_000


def with_deletes(ops: Sequence[OpTuple], config: Config, rng: Random, *, reads_first: bool) -> list[OpTuple]:
    """Apply rules 1 to 3. With `reads_first`, a client of each node reads a key before its last delete."""
    planned: list[OpTuple] = [
        (at_us, worker, "delete", key, None)
        if f == "write" and rng.random() < DELETING_WRITE_SHARE
        else (at_us, worker, f, key, value)
        for at_us, worker, f, key, value in ops
    ]
    last_use_us = {key: at_us for at_us, _, _, key, _ in ops}
    last_writer = {key: worker for _, worker, f, key, _ in ops if f != "read"}
    limit_us, soon_us = config.time_limit_s * 1e6, SOON_OPERATIONS * 1e6 / config.rate_hz
    for key, writer in last_writer.items():
        if rng.random() >= DELETED_KEY_SHARE:
            continue
        latest_us = last_use_us[key] + soon_us if rng.random() < SOON_SHARE else limit_us
        at_us = int(between(rng, last_use_us[key], latest_us))
        if reads_first:
            planned += [
                (at_us, worker, "read", key, None) for worker in range(min(config.nodes, config.concurrency))
            ]
            at_us += READS_AHEAD_US
        planned.append((at_us, writer, "delete", key, None))
        planned.append(
            (int(between(rng, at_us, limit_us)), below(rng, config.concurrency), "read", key, None)
        )
    return sorted((op for op in planned if op[0] < limit_us), key=lambda op: op[0])


def with_scans(ops: Sequence[OpTuple], rng: Random) -> Iterator[OpTuple]:
    """Replace some reads by scans that cover their keys."""
    prefixes = Prefixes()
    for at_us, worker, f, key, value in ops:
        prefixes.add(key)
        if f == "read" and rng.random() < SCANNING_READ_SHARE and (prefix := prefixes.shortest(key)):
            yield at_us, worker, SCAN, prefix, None
        else:
            yield at_us, worker, f, key, value


def final_prefixes(keys: Sequence[str], rng: Random) -> list[str]:
    """Return the prefixes to scan after the faults."""
    prefixes = Prefixes()
    for key in keys:
        prefixes.add(key)
    drawn = (prefixes.shortest(pick(rng, keys)) for _ in range(FINAL_SCANS_MAX) if keys)
    return list(dict.fromkeys(filter(None, drawn)))


class Prefixes:
    """Counts the keys that have each prefix."""

    def __init__(self) -> None:
        self._keys: set[str] = set()
        self._counts: Counter[str] = Counter()

    def add(self, key: str) -> None:
        if key not in self._keys:
            self._keys.add(key)
            self._counts.update(_prefixes_of(key))

    def shortest(self, key: str) -> str:
        """Return the key's shortest prefix that keeps rule 4, or "" if none does."""
        return next((prefix for prefix in _prefixes_of(key) if self._counts[prefix] <= SCANNED_KEYS_MAX), "")


def _prefixes_of(key: str) -> list[str]:
    return [key[:length] for length in range(1, len(key) + 1)]
