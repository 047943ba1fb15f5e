"""Turns a suspect operation of a valid run (`harness.store.quorums`) into a plan that would expose it.

A *suspect* was answered before a majority can have had it. A *plan* has the operations and faults of a run, and ends
with *final reads* of the keys. The *failover time* is how long the system needs to replace its leader.

Suppose that n1 acknowledged `write x=1` before it could know that n2 or n3 had received it. No client noticed, since
they got it a millisecond later. The *proof* is a second run, in which they never get it:

    until the response    the operations and faults of the first run; but from just before the write would reach
                          another node, n1 can send nothing to n2 and n3
    afterwards            n2 and n3 have time to elect a leader, and are asked for x several times
    at the end            all faults are healed, and the final reads follow

The response did not depend on n2 and n3, so it still comes. If x=1 is then missing, the write is lost. A proof is an
ordinary plan, and is judged like any other: the suspicion alone fails no run.

The *holders* are the nodes that were known to have the operation (or to have synced it) when it was answered: above,
n1. The rest are the *others*. Each kind of suspicion has its own faults:

    an unreplicated write    the holders can send nothing to the others, which are asked for it
    an unsynced write        the same, after the others have lost their power
    an unconfirmed read      the holders are paused and cut off, while the key is overwritten; then it is asked again
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.definition.config.requirements import waived
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.model import turn_s
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.definition.plan.sweep import Sweep
from splitbrain.harness.search.subjects.variation import NARROWING_SETTINGS
from splitbrain.harness.store.performed import final_of_used_keys, performed, read_performance
from splitbrain.harness.store.quorums import Suspect, Suspicion
from splitbrain.nemesis.plan.events import FaultEvent
from splitbrain.nemesis.plan.faults import Disk, Fault, Partition, Pause, PowerLoss

KIND = "proof"  # the label of a proof's faults in results
#: The others are on their own for so many failover times. After each, they get some requests.
FAILOVERS = 4
ENDLESS_SYNC_MS = 30_000.0  # a sync with this delay does not finish before the power is cut
OUTAGE_MS = 100  # how long the power stays off
#: Reads are sent to a paused node this long before it resumes. It then finds them waiting, and may answer them before
#: its timers tell it how long it was away.
READ_LEAD_MS = 20


def possible_kinds(sweep: Sweep) -> set[Suspicion]:
    """Return the suspicions whose proofs need only faults that the user and the adapter allow."""
    has_chosen_faults = bool(sweep.why_chosen(*NARROWING_SETTINGS))  # with a setting such as --fault
    is_users_test = not sweep.config.subject_kind.has_workload
    if has_chosen_faults or is_users_test:
        return set()  # the user decides on the faults, so a sweep adds none
    inapplicable_faults = sweep.system.inapplicable_faults
    can_cut = "partition" not in inapplicable_faults
    can_pause = "pause" not in inapplicable_faults

    kinds = set()
    if can_cut:
        kinds.add(Suspicion.UNREPLICATED_WRITE)
    if sweep.config.nodes == 1:  # there is no node to cut it off from
        kinds.add(Suspicion.UNSYNCED_WRITE)
    elif can_cut and not sweep.why_no_outage_of_voters():
        # If no node has synced the write, the proof cuts the power of all nodes. So it is possible only if nothing
        # forbids killing all of them at once.
        kinds.add(Suspicion.UNSYNCED_WRITE)
    if can_cut and can_pause:
        kinds.add(Suspicion.UNCONFIRMED_READ)
    return kinds


def choose(
    plan: Plan, run_dir: Path, suspects: Sequence[Suspect], kinds: Collection[str]
) -> tuple[Suspicion, Plan] | None:
    """Return the kind and the proof of the first suspect of these kinds that a client could notice; or None."""
    positions = read_performance(run_dir).positions  # from an index in the history to one in `plan.ops`
    for suspect in suspects:
        if suspect.kind not in kinds:
            continue
        position = positions.get(suspect.index)
        if position is None:  # a final read, which is not among `plan.ops`
            continue
        # Skip deletes, whose loss may change nothing, and scans, which have no single key to overwrite.
        if plan.ops[position].f in ("delete", "scan"):
            continue
        proof = _Proof(plan, suspect, position)
        replay = performed(plan, run_dir)  # the plan as the run really carried it out
        return suspect.kind, proof.plan(replay)
    return None


class _TimedFault(NamedTuple):
    start_ms: int
    stop_ms: int
    fault: Fault


class _Proof:
    """The times, faults and operations of one proof. The suspect is the operation `original.ops[position]`.

    Its times are in this order:

        _answered_ms    the suspect has just got its response
        _alone_ms       the others are running, on their own; they get requests after each `_failover_ms` from here
        _end_ms         the holders come back, one failover time after the last of those requests
    """

    def __init__(self, original: Plan, suspect: Suspect, position: int) -> None:
        self._original = original
        self._suspect = suspect
        self._position = position
        self._op = original.ops[position]
        self._others = tuple(node for node in original.nodes if node not in suspect.holders)
        self._is_read = suspect.kind is Suspicion.UNCONFIRMED_READ

        self._failover_ms = round(1000 * turn_s(original.config))  # the failover time, with a lower limit
        self._answered_ms = suspect.completed_us // 1000 + 1
        # Every proof allows for a restart, since a fault of the run may have killed the others too.
        restart_ms = round(1000 * (original.config.restart_s or 0))
        self._alone_ms = self._answered_ms + OUTAGE_MS + restart_ms
        self._end_ms = self._alone_ms + (FAILOVERS + 1) * self._failover_ms

    def plan(self, replay: Plan) -> Plan:
        """Return the plan of the proof, given the plan that would replay the first run."""
        # The faults of the first run lead up to the response, and then give way to those of the proof.
        faults = []
        for event in replay.faults:
            if event.start_ms < self._answered_ms:
                faults.append(replace(event, stop_ms=min(event.stop_ms, self._answered_ms + 1)))
        for number, (start_ms, stop_ms, fault) in enumerate(self._faults(), start=1):
            name = f"{KIND}-{number}"
            faults.append(FaultEvent(id=name, kind=KIND, start_ms=start_ms, stop_ms=stop_ms, fault=fault))
        faults.sort(key=lambda event: event.start_ms)

        ops = tuple(self._ops())
        # A proof tests only this operation. So `waived` drops the usual requirement that each fault has an effect.
        # Two optional phases after the load are switched off too: `liveness`, and `bare_majorities`, whose requests
        # are the plan's `majority_writes`.
        config = replace(
            waived(replay.config),
            time_limit_s=math.ceil((self._end_ms + self._failover_ms) / 1000),
            liveness=False,
            bare_majorities=False,
            stop_after_faults=False,
        )
        return replace(
            replay,
            config=config,
            faults=tuple(faults),
            ops=ops,
            final=final_of_used_keys(self._original, ops),
            liveness=None,
            majority_writes=(),
        )

    def _faults(self) -> list[_TimedFault]:
        """Return the faults that withhold what the response should have waited for."""
        holders = self._suspect.holders
        answered_ms = self._answered_ms
        # The last whole millisecond before one of the others heard of the operation, or began to sync it.
        before_spread_ms = max(0, self._suspect.spread_us - 1) // 1000

        if self._is_read:
            # The holders sleep while the others overwrite the key. They are still cut off when they wake up and answer.
            invoked_ms = self._suspect.invoked_us // 1000
            # "named" hits exactly these nodes, and "halves" cuts them off from the rest.
            pause = Pause(aim="named", nodes=holders)
            cut = Partition(topology="halves", nodes=holders)
            return [
                _TimedFault(invoked_ms, self._end_ms, pause),
                _TimedFault(answered_ms, self._end_ms + self._failover_ms // 2, cut),
            ]

        faults = []
        is_unsynced = self._suspect.kind is Suspicion.UNSYNCED_WRITE
        if holders:  # there are none if no node had synced the write
            # Mute holders still receive from the others, but can send them nothing.
            mute = Partition(topology="halves", nodes=holders, hearing="mute")
            if is_unsynced:  # the others get the write, as in the first run
                faults.append(_TimedFault(answered_ms, self._end_ms, mute))
            else:  # the write must never reach the others
                faults.append(_TimedFault(before_spread_ms, self._end_ms, mute))
        if is_unsynced:
            # The syncs of the others hang, and then their power fails. So they forget the write.
            hanging_syncs = Disk(aim="named", nodes=self._others, sync_delay_ms=ENDLESS_SYNC_MS)
            power_loss = PowerLoss(aim="named", nodes=self._others)
            faults.append(_TimedFault(before_spread_ms, answered_ms + OUTAGE_MS // 2, hanging_syncs))
            faults.append(_TimedFault(answered_ms, answered_ms + OUTAGE_MS, power_loss))
        return faults

    def _ops(self) -> Iterator[PlannedOp]:
        """Yield the load up to the response, and then the requests that would show the mistake."""
        # 1. The first run, up to the response. A suspect read is left out here, and asked in step 3.
        yield from self._original.ops[: self._position]
        if not self._is_read:
            yield self._op
        later = self._original.ops[self._position + 1 :]
        overlapping = [op for op in later if op.at_us < self._suspect.completed_us]
        for op in overlapping:
            if not self._would_hide_loss(op):
                yield op
        if not self._original.shares_operations:
            # In this workload, an operation cannot be handed to another client, as steps 2 and 3 would do. So stop
            # here, and leave it to the final reads to show the mistake.
            return

        # 2. After each failover time, each of the others gets a read of the key, and a write.
        # The write is needed because some new leaders serve reads, and replace the old leader's entries, only once
        # they have a write of their own.
        read = self._read_of_key()
        writes = self._writes_for_others(later[len(overlapping) :])
        for failover in range(1, FAILOVERS + 1):
            at_us = 1000 * (self._alone_ms + failover * self._failover_ms)
            for node in self._others:
                write = next(writes, None)
                requests = [request for request in (read, write) if request is not None]
                for request, worker in zip(requests, itertools.cycle(self._clients_of(node))):
                    yield replace(request, at_us=at_us, worker=worker)

        # 3. A suspect read is sent just before the pause ends: by its own client, and by each client of its node.
        if self._is_read:
            at_us = 1000 * (self._end_ms - READ_LEAD_MS)
            workers = dict.fromkeys((self._op.worker, *self._clients_of(self._suspect.node)))  # each once
            for worker in workers:
                yield replace(self._op, at_us=at_us, worker=worker)

    def _read_of_key(self) -> PlannedOp | None:
        """Return the first run's final read of the suspect's key; None unless the suspect updates a register."""
        if self._op.f not in ("write", "cas"):
            return None
        for op in self._original.final:
            if op.is_read and op.key == self._op.key:
                return op
        return None

    def _writes_for_others(self, unused_ops: Sequence[PlannedOp]) -> Iterator[PlannedOp]:
        """Yield writes for the others, taken from the part of the first run that the proof does not repeat."""
        for op in unused_ops:
            if not op.is_unconditional_write:
                continue
            if self._is_read:  # the key must change, so that the holders' value becomes stale
                yield replace(op, key=self._op.key)
            elif not self._would_hide_loss(op):
                yield op

    def _would_hide_loss(self, op: PlannedOp) -> bool:
        """Return whether an operation replaces the value of the suspect's key, after which no read could miss it."""
        return op.key == self._op.key and op.f in ("write", "cas", "delete")

    def _clients_of(self, node: str) -> range:
        """Return the clients (workers) that begin at this node. Of three nodes, the second has 1, 4, 7 and so on."""
        nodes = self._original.nodes
        return range(nodes.index(node), self._original.config.concurrency, len(nodes))
