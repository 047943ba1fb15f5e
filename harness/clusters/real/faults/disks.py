"""Injects the disk faults of one real node, and records which of them have affected it.

There are two backends. A *FUSE disk* (`fuse_disks`) is a file system of ours under the node's data; a virtual node's
tracer offers the same interface. Otherwise the *shim*, an `LD_PRELOAD` library, intercepts the node's calls.

A power loss has two parts. First the rule `lose_unsynced` is set, and then the node's process ends. The loss is now
*due*, and `lose_if_due` discards the writes that were not synced.

An *incarnation* is one process of the node. `RealNode.expose` records that a fault has affected it, from an offset in
its log on; that may excuse a later panic or exit.

After a failed sync, the node runs on a healthy disk for 1 to 5 s, in which it can retry or make a checkpoint. Then it
is restarted without the dropped writes. Later writes can also repair the damage, so after such a delay its next failed
sync restarts it at once.

A node that outlives a write error is restarted before the final reads, unless it persists no data. That is also left
out if no write has succeeded since the fault, because a restart could hide a hang.
"""

from __future__ import annotations

import dataclasses
import signal
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from random import Random

from msgspec.structs import replace

from splitbrain.harness.clusters.real.machines import Machines
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.seeds import Streams
from splitbrain.harness.store.facts import DiskLoss
from splitbrain.nemesis.draws import log_uniform
from splitbrain.nemesis.linux import power
from splitbrain.nemesis.target import (
    BYPASSED,
    BYTES_LOST,
    HEALTHY_DISK,
    NAMES_LOST,
    POWER_LOSSES,
    SYNC_MISSED,
    WRITE_BACKS,
    DiskRule,
)

# On a FUSE disk, most power losses wait for the node's next sync and block it. A node that wrongly acknowledges a write
# before its sync returns does so in that moment, and then loses the write.
DURING_SYNC_PROBABILITY = 0.75
#: The range of times for which a node runs on a healthy disk, before it loses the writes that a failed sync dropped.
EVICTION_DELAYS_S = (1.0, 5.0)
#: If only some syncs failed, a retry may have done harm already, which later writes to the same sector would repair.
PROMPT_EVICTION_PROBABILITY = 1 / 3


class Disk:
    """The disk of one node, and the record of which faults have reached its incarnations.

    Attributes:
        records: what each power loss and each restart after a failed sync has discarded.
    """

    def __init__(self, machines: Machines, node: RealNode, now_ns: Callable[[], int]) -> None:
        self.records: list[DiskLoss] = []
        self._now_ns = now_ns
        self._machines, self._fuse, self._node, self._name = machines, machines.fuse, node, node.name
        self.rule = HEALTHY_DISK
        self._was_eviction_delayed = False
        self._eviction_rng = Streams(machines.plan.seed).stream(f"disk/eviction/{node.name}")
        self._is_loss_due = False  # the process ended during a power loss
        self._losses: list[power.Loss] = []
        # How many calls each fault had affected at the last `note_exposure`.
        self._counts: Mapping[str, int] = {}
        self._lying_from: int | None = None  # the log offset when syncs first began to report false success

    async def set_rule(self, rule: DiskRule, is_up: Callable[[str], Awaitable[bool]]) -> None:
        """Replace the disk's faults by those of this rule. A rule with `lose_unsynced` begins a power loss."""
        if self._machines.shims is None and self._name not in self._fuse:
            return  # the node has neither backend
        was_power_loss, self.rule = self.rule.lose_unsynced, rule
        if rule.before_sync and not was_power_loss:
            self._fuse.missed_sync.add(self._name)  # `block_sync` removes it when the node reaches that sync
        self._note_rule()
        short_writes = rule.write_error > 0 and self._machines.plan.has_gradual_disk_errors
        await self._machines.set_disk(self._name, dataclasses.replace(rule, short_writes=short_writes))
        if rule.lose_unsynced and not was_power_loss and not await is_up(self._name):
            self._is_loss_due = True  # no kill will follow: another fault has stopped the node already
            await self.lose_if_due()

    async def eviction_delay_s(self, previous: DiskRule) -> float | None:
        """If syncs have just stopped failing and have dropped writes, draw how long the node may still read those."""
        has_healed = previous.sync_error > 0 and not self.rule.sync_error
        if not (has_healed and await self._fuse.has_dropped_writes(self._name)):
            return None
        is_prompt = self._was_eviction_delayed or (
            previous.sync_error < 1 and self._eviction_rng.random() < PROMPT_EVICTION_PROBABILITY
        )
        # Delays alternate with prompt restarts, because a later checkpoint may also save a commit that failed.
        self._was_eviction_delayed = not is_prompt
        if is_prompt or not self._machines.plan.has_gradual_disk_errors:
            return 0.0
        return log_uniform(self._eviction_rng, *EVICTION_DELAYS_S)

    def _note_rule(self) -> None:
        """Record the log offset at which the disk began to fail or to lie, if the present rule makes it do so."""
        incarnation = self._node.incarnations[-1]
        if (self.rule.sync_error or self.rule.write_error) and incarnation.failing_from is None:
            incarnation.failing_from = self._node.log_size()
        if self.rule.lying_sync and self._lying_from is None:
            self._lying_from = self._node.log_size()

    async def note_exposure(self) -> None:
        """Record with `RealNode.expose` each fault that has affected a system call of the node since the last check."""
        if not self._node.incarnations:
            return
        counts = await self._machines.disk_counts(self._name)
        new_faults = {name for name, count in counts.items() if count > self._counts.get(name, 0)}
        self._counts = counts
        if "crash" in new_faults:
            self._node.expose("crash-point")
        if new_faults & {"sync_error", "write_error"}:
            self._node.expose("disk-error", self._node.incarnations[-1].failing_from)
        if "lying_sync" in new_faults:
            self._node.expose("damaged-data", self._lying_from)

    def assume_exposure(self) -> None:
        """The counts of a lost host cannot be read, so assume that each fault of its disk has affected the node."""
        failing_from = self._node.incarnations[-1].failing_from
        if failing_from is not None:
            self._node.expose("disk-error", failing_from)
        if self._lying_from is not None:
            self._node.expose("damaged-data", self._lying_from)

    async def before_start(self) -> None:
        """Prepare for a new incarnation."""
        await self.lose_if_due()
        if self._name in self._fuse and self._counts.get("sync_error"):
            # Writes that a failed sync has dropped stay readable, as from a page cache, until this restart.
            self._record("restart", await self._fuse.evict(self._name))
        self._note_rule()
        await self._fuse.starting(self._name)

    async def before_kill(self) -> None:
        """Perform the special steps that killing a node with a FUSE disk requires, including the SIGKILL itself.

        In a power loss, usually wait until the node is inside a sync. After SIGKILL, fail its pending file operations,
        because a process cannot die while it waits for a FUSE server.
        """
        if self._name not in self._fuse:
            return
        is_during_sync = self.rule.lose_unsynced and self._draw() < DURING_SYNC_PROBABILITY
        try:
            if (self.rule.before_sync or is_during_sync) and not self._node.is_paused:
                await self._fuse.block_sync(self._name, self.rule)
        finally:
            await self._machines.send_signal(self._name, signal.SIGKILL)
            await self._fuse.killed(self._name)

    def process_ended(self) -> None:
        """Note that the node's process is gone."""
        self._is_loss_due = self._is_loss_due or self.rule.lose_unsynced

    async def lose_if_due(self) -> None:
        """Discard what was not synced, if the process has ended during a power loss."""
        if not self._is_loss_due:
            return
        self._is_loss_due = False
        if self._name in self._fuse:
            loss = await self._fuse.lose_power(self._name, self.rule.torn_write)
        else:
            loss = await self._machines.lose_unsynced(self._name, torn=self._draw() < self.rule.torn_write)
        self._losses.append(loss)
        self._record("power loss", loss)

    def _record(self, cause: str, loss: power.Loss) -> None:
        """Record a loss, with its times converted to the clock of the run."""
        if loss.discards or loss.unseen:  # `unseen` has the calls that the shim could not follow
            now_ns = self._now_ns()
            discards = tuple(
                replace(discard, at_ns=discard.at_ns + now_ns - loss.now_ns) for discard in loss.discards
            )
            self.records.append(DiskLoss(self._name, now_ns, cause, discards, loss.unseen))

    def _draw(self) -> float:
        """Return a number in [0, 1) that depends on the seed and on the number of starts so far."""
        starts = sum(len(node.incarnations) for node in self._machines.nodes.values())
        return Random(f"{self._machines.plan.seed}/{self._name}/{starts}").random()

    async def counts(self) -> dict[str, int]:
        """Return how many calls each fault has affected, and what the power losses have discarded."""
        counts = dict(await self._machines.disk_counts(self._name))
        if losses := self._losses:
            counts |= {
                POWER_LOSSES: len(losses),
                BYTES_LOST: sum(loss.lost_bytes for loss in losses),
                NAMES_LOST: sum(loss.lost_names for loss in losses),
                WRITE_BACKS: losses[-1].write_backs,
                SYNC_MISSED: int(self._name in self._fuse.missed_sync),
            }
            counts |= Counter(f"{BYPASSED}{file}" for loss in losses for file in loss.bypassed)
        return counts
