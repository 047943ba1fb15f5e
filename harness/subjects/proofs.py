"""Turns a suspect operation of a valid run (`harness.record.quorums`) into a plan that would expose it.

That *proof* repeats the run up to the operation. Its response did not depend on the other nodes, or on their syncs, so
the plan withholds those, and the response still comes. The faults of the run then give way to these:

    an unreplicated write    the nodes that have it can send nothing to the others, which are asked for it
    an unsynced write        the same, after the others have lost their power
    an unconfirmed read      its node is paused and cut off, while the key is overwritten; then it is asked again

A proof is an ordinary plan, and is judged like any other.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.config.requirements import waived
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.model import turn_s
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.plan.sweep import Sweep
from splitbrain.harness.record.performed import final_of_used_keys, performed, read_performance
from splitbrain.harness.record.quorums import Suspect, Suspicion
from splitbrain.harness.subjects.variation import NARROWING_SETTINGS
from splitbrain.nemesis.plan.events import FaultEvent
from splitbrain.nemesis.plan.faults import Disk, Fault, Partition, Pause, PowerLoss

KIND = "proof"  # of its faults
#: The other nodes are on their own for so many failovers. After each, they get some requests.
FAILOVERS = 4
ENDLESS_SYNC_MS = 30_000.0
OUTAGE_MS = 100
#: A paused node finds the reads when it resumes, before its timers can tell it how long it was away.
READ_LEAD_MS = 20


def possible_kinds(sweep: Sweep) -> set[Suspicion]:
    """Return the suspicions whose proofs need only faults that the user and the adapter allow."""
    if sweep.why_chosen(*NARROWING_SETTINGS) or sweep.config.scenario is not None:
        return set()
    lacking = sweep.system.inapplicable_faults
    can_cut = "partition" not in lacking
    is_possible = {
        Suspicion.UNREPLICATED_WRITE: can_cut,
        Suspicion.UNSYNCED_WRITE: sweep.config.nodes == 1
        or (can_cut and not sweep.why_no_outage_of_voters()),
        Suspicion.UNCONFIRMED_READ: can_cut and "pause" not in lacking,
    }
    return {kind for kind in Suspicion if is_possible[kind]}


def choose(
    plan: Plan, run_dir: Path, suspects: Sequence[Suspect], kinds: Collection[str]
) -> tuple[Suspicion, Plan] | None:
    """Return the proof of the first suspect of these kinds that a client could notice."""
    positions = read_performance(run_dir).positions
    for suspect in suspects:
        position = positions.get(suspect.index)  # a final read has none
        # The loss of a delete may change nothing, and a scan has no key to overwrite.
        if suspect.kind in kinds and position is not None and plan.ops[position].f not in ("delete", "scan"):
            return suspect.kind, _Proof(plan, suspect, position).plan(performed(plan, run_dir))
    return None


class _Proof:
    """The times, faults and operations of one proof."""

    def __init__(self, original: Plan, suspect: Suspect, position: int) -> None:
        self._original, self._suspect, self._position = original, suspect, position
        self._op = original.ops[position]
        self._others = tuple(node for node in original.nodes if node not in suspect.holders)
        self._is_read = suspect.kind is Suspicion.UNCONFIRMED_READ
        self._answered_ms = suspect.completed_us // 1000 + 1
        self._turn_ms = round(1000 * turn_s(original.config))
        # A fault of the run may have killed the other nodes too.
        self._alone_ms = self._answered_ms + OUTAGE_MS + round(1000 * (original.config.restart_s or 0))
        self._end_ms = self._alone_ms + (FAILOVERS + 1) * self._turn_ms

    def plan(self, replay: Plan) -> Plan:
        """Change the plan that replays the run."""
        earlier = (
            replace(event, stop_ms=min(event.stop_ms, self._answered_ms + 1))
            for event in replay.faults
            if event.start_ms < self._answered_ms
        )
        added = (
            FaultEvent(id=f"{KIND}-{number}", kind=KIND, start_ms=start_ms, stop_ms=stop_ms, fault=fault)
            for number, (start_ms, stop_ms, fault) in enumerate(self._faults(), start=1)
        )
        ops = tuple(self._ops())
        config = replace(
            waived(replay.config),
            time_limit_s=math.ceil((self._end_ms + self._turn_ms) / 1000),
            liveness=False,
            bare_majorities=False,
            stop_after_faults=False,
        )
        return replace(
            replay,
            config=config,
            faults=tuple(sorted((*earlier, *added), key=lambda event: event.start_ms)),
            ops=ops,
            final=final_of_used_keys(self._original, ops),
            liveness=None,
            majority_writes=(),
        )

    def _faults(self) -> Iterator[tuple[int, int, Fault]]:
        suspect, holders, answered_ms = self._suspect, self._suspect.holders, self._answered_ms
        cut_ms = max(0, suspect.spread_us - 1) // 1000
        if self._is_read:
            yield suspect.invoked_us // 1000, self._end_ms, Pause(aim="named", nodes=holders)
            yield answered_ms, self._end_ms + self._turn_ms // 2, Partition(topology="halves", nodes=holders)
            return
        is_unsynced = suspect.kind is Suspicion.UNSYNCED_WRITE
        if holders:
            mute = Partition(topology="halves", nodes=holders, hearing="mute")
            yield answered_ms if is_unsynced else cut_ms, self._end_ms, mute
        if is_unsynced:
            stall = Disk(aim="named", nodes=self._others, sync_delay_ms=ENDLESS_SYNC_MS)
            yield cut_ms, answered_ms + OUTAGE_MS // 2, stall
            yield answered_ms, answered_ms + OUTAGE_MS, PowerLoss(aim="named", nodes=self._others)

    def _ops(self) -> Iterator[PlannedOp]:
        """Yield the load up to the response, and then the requests that would show the mistake."""
        op, later = self._op, self._original.ops[self._position + 1 :]
        yield from self._original.ops[: self._position + (not self._is_read)]
        overlapping = [other for other in later if other.at_us < self._suspect.completed_us]
        yield from (other for other in overlapping if other.is_read or not self._hides(other))
        if not self._original.shares_operations:  # its clients have roles, so the final reads must do
            return
        # A new leader may serve reads, and replace the old one's entries, only once it has a write of its own.
        writes = (other for other in later[len(overlapping) :] if other.is_unconditional_write)
        if self._is_read:
            writes = (replace(other, key=op.key) for other in writes)
        else:
            writes = (other for other in writes if not self._hides(other))
        has_register = op.f in ("write", "cas")
        reads = [
            read for read in self._original.final if has_register and read.is_read and read.key == op.key
        ]
        for turn, node in itertools.product(range(1, FAILOVERS + 1), self._others):
            requests = (*reads[:1], *itertools.islice(writes, 1))
            for request, worker in zip(requests, itertools.cycle(self._clients_of(node))):
                yield replace(request, at_us=1000 * (self._alone_ms + turn * self._turn_ms), worker=worker)
        for worker in (
            dict.fromkeys((op.worker, *self._clients_of(self._suspect.node))) if self._is_read else ()
        ):
            yield replace(op, at_us=1000 * (self._end_ms - READ_LEAD_MS), worker=worker)

    def _hides(self, update: PlannedOp) -> bool:
        return update.key == self._op.key and update.f in ("write", "cas", "delete")

    def _clients_of(self, node: str) -> range:
        nodes = self._original.nodes
        return range(nodes.index(node), self._original.config.concurrency, len(nodes))
