"""The disk of the message-level simulator: one append-only log of opaque records.

The message-level simulator runs nodes that exchange and store Python values, not bytes.

`write` appends to the page cache. `sync` makes all earlier writes durable after a delay; syncs finish in order. A crash
keeps a random prefix of the unsynced records, because a kernel may write pages back on its own:

    written     a b c d e
    synced      a b
    after crash a b, or a b c, or a b c d, or a b c d e

Faults are set by a `nemesis.target.DiskRule`. A failed write or sync raises `DiskError` in the process. A record that
was corrupted, or hit by a misdirected write, reads as `Damaged`. `harness.sim.disk` models bytes and files.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from splitbrain.harness.seeds import TimedRandom, below
from splitbrain.harness.sim.kernel.failures import NothingToDamage, enospc
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.nemesis.target import HEALTHY_DISK, Damage, DiskRule

BYTES_PER_RECORD = 64  # converts the bytes of a `truncate` to records


class DiskParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The speed of a disk: a sync takes `sync_min_us` plus a long-tailed random delay of mean `sync_mean_us`."""

    sync_min_us: int = 100
    sync_mean_us: int = 400


class Damaged(msgspec.Struct, frozen=True):
    """A record that can no longer be read."""

    record: Any


class SimDisk:
    """The log of one node, which survives its processes.

    Attributes:
        troubles: a counter of how often each fault took effect, by the name of its field in `DiskRule`.
        is_damaged: whether there may be damaged records.
        folded: a cache that the node may fill to restart faster: a number of records, and its state after replaying
            that many. The disk resets it to None whenever existing records are changed or removed.
    """

    def __init__(self, loop: SimLoop, rng: TimedRandom, params: DiskParams) -> None:
        self._loop = loop
        self._rng = rng
        self._params = params
        self._records: list[Any] = []
        self.is_damaged = False
        self.folded: tuple[int, Any] | None = None
        self._durable_count = 0
        self._epoch = 0  # incremented by a crash, so that a sync of a dead process never calls back
        self._last_sync_us = 0
        self._rule = HEALTHY_DISK
        # The syncs that wait for a stall to end, each as (duration, callback, arguments).
        self._stalled: list[tuple[int, Callable[..., None], tuple[Any, ...]]] = []
        self.troubles = Counter[str]()

    def set_rule(self, rule: DiskRule) -> None:
        """Replace the disk fault; stalled syncs continue when the stall ends."""
        self._rule = rule
        if self._stalled and not rule.stalled:
            stalled, self._stalled = self._stalled, []
            for delay_us, callback, args in stalled:
                self._last_sync_us = max(self._last_sync_us, self._loop.now_us + delay_us)
                self._loop.post(self._last_sync_us - self._loop.now_us, callback, *args)

    def read(self) -> Sequence[Any]:
        """Return all records; right after a start, these are the ones that survived."""
        return self._records

    def write(self, records: Sequence[Any]) -> None:
        """Append records to the page cache, or raise `DiskError` and write nothing if the disk is full."""
        rule = self._rule
        if rule is not HEALTHY_DISK:
            if rule.write_error and self._rng.random() < rule.write_error:
                self.troubles["write_error"] += 1
                raise enospc()
            if rule.misdirect and self._rng.random() < rule.misdirect:
                self._misdirect(records)
                return
        self._records.extend(records)

    def _misdirect(self, records: Sequence[Any]) -> None:
        """Write the records over an older one, which damages both."""
        self.troubles["misdirect"] += 1
        self.is_damaged = True
        self.folded = None
        if self._records:
            index = below(self._rng, len(self._records))
            self._records[index] = _damaged(self._records[index])
        self._records.extend(map(_damaged, records))

    def sync(self, done: Callable[[], None], failed: Callable[[], None]) -> None:
        """Make all earlier writes durable and call `done`, or call `failed`."""
        rule = self._rule
        delay_us = self._params.sync_min_us + int(self._rng.skewed(self._params.sync_mean_us))
        if rule is not HEALTHY_DISK:
            if rule.sync_delay_ms:
                self.troubles["sync_delay_ms"] += 1
                delay_us += int(rule.sync_delay_ms * 1000)
            if rule.sync_error and self._rng.random() < rule.sync_error:
                self.troubles["sync_error"] += 1
                self._loop.post(delay_us, failed)
                return
        synced_count = len(self._records)
        if rule.lying_sync and self._rng.random() < rule.lying_sync:
            self.troubles["lying_sync"] += 1
            synced_count = 0  # it reports success, but makes nothing durable
        if rule.stalled:
            self.troubles["stalled"] += 1
            self._stalled.append((delay_us, self._synced, (self._epoch, synced_count, done)))
            return
        # A disk finishes its flushes in order.
        at_us = max(self._loop.now_us + delay_us, self._last_sync_us)
        self._last_sync_us = at_us
        self._loop.post(at_us - self._loop.now_us, self._synced, self._epoch, synced_count, done)

    def _synced(self, epoch: int, count: int, done: Callable[[], None]) -> None:
        if epoch == self._epoch:
            self._durable_count = max(self._durable_count, count)
            done()

    def crash(self) -> None:
        """Keep a random prefix of the unsynced records; pending syncs never call back."""
        self._epoch += 1
        self._last_sync_us = 0
        unsynced = len(self._records) - self._durable_count
        if unsynced > 0:
            # Half of all crashes keep nothing that is unsynced; the others keep a prefix of any length.
            surviving_count = 0
            if not self._rule.lose_unsynced and self._rng.random() < 0.5:
                surviving_count = int(self._rng.random() * (unsynced + 1))
            self.cut(self._durable_count + surviving_count)
        self._durable_count = len(self._records)

    def damage(self, damage: Damage) -> str:
        """Damage durable records while no process runs, and describe how; raise `NothingToDamage` if there are none."""
        records = self._records
        if not records:
            raise NothingToDamage("the disk is empty")
        self.folded = None
        if damage.kind == "truncate":
            count = min(len(records), max(1, damage.amount // BYTES_PER_RECORD))
            del records[len(records) - count :]
            self._durable_count = len(records)
            return f"the last {count} records cut off"
        # Each of `damage.places` is a fraction between 0 and 1, which chooses one record.
        indexes = sorted({int(place * len(records)) for place in damage.places[: damage.amount]})
        self.is_damaged = True
        for index in indexes:
            records[index] = _damaged(records[index])
        return f"records {', '.join(map(str, indexes))} of {len(records)} damaged"

    def cut(self, count: int) -> None:
        """Keep only the first `count` records, as a system does to repair a torn tail."""
        self.folded = None
        del self._records[count:]
        self._durable_count = min(self._durable_count, count)


def intact_prefix(records: Sequence[Any]) -> tuple[Sequence[Any], bool]:
    """Return the records before the first damaged one, and whether all the rest are damaged, as in a torn tail."""
    intact = list(itertools.takewhile(lambda record: not isinstance(record, Damaged), records))
    return intact, all(isinstance(record, Damaged) for record in records[len(intact) :])


def _damaged(record: Any) -> Damaged:
    return record if isinstance(record, Damaged) else Damaged(record)
