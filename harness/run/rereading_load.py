"""A load that reads what a node may have lost, before an update can hide the loss.

A plan cannot know which write will be the newest when a node is killed: faults come late, or wait for a trigger. So
keys are changed during the run. Here n1 loses `k1 = 7` in its restart:

    planned          performed
    write k1 = 7     the same
                     n1 is killed, so k1 is *held*
    write k1 = 8     write k900001 = 8: a *stand-in* takes the load of k1, and the writes go on
                     n1 starts
    read k2          read k1 through n1: a *reread*, which misses the 7 and releases k1
    write k1 = 9     the same

Rules
    1. The keys of the latest acknowledged updates are held at each *disturbance*: when a node's process ends or starts,
       for whatever reason, and before and after each call of an adapter's fault.
    2. Every second read is a reread, until no key is held. It does not wait for the final reads, since another restart
       may bring the value back.
    3. A successful read that began after the last disturbance releases its key. The newest keys also wait for each node
       that has just started, since only its own copy may lack the value. A follower may reject all reads, so after the
       time of a restart, one attempt for each node is enough.
    4. The other operations on a held key go to its stand-in, which gets a final read.
    5. A plan with a single key gets no stand-in, since its system may have only one register. Its updates become
       rereads, for at most the time of a restart.
    6. In a run with faults, a write does not repeat the value that its key has, since its loss would not show.

The workload says how to read a key (`workloads.REREADABLE`). A transaction may have several keys, and each of them is
held and replaced on its own.

The choices are stored with the run, so a replay is an ordinary `PlannedLoad`.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial

from msgspec.structs import replace

from splitbrain.checkers.history import SCAN
from splitbrain.harness.definition import workloads
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.model import turn_s
from splitbrain.harness.definition.plan.operations import FIRST_STAND_IN, PlannedOp, keys_of
from splitbrain.harness.definition.workloads.planning import finals
from splitbrain.harness.definition.workloads.register import VALUES
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.run.load import PlannedLoad
from splitbrain.harness.run.worker import Worker
from splitbrain.harness.store.facts import RunRecord
from splitbrain.nemesis.target import OutputTarget

#: A disturbance holds as many keys as are in use at a time, within these limits.
HELD_KEYS_MIN, HELD_KEYS_MAX = 3, 20
NEWEST_KEYS = 2  # so many of them are read on each node that has started


class RereadingLoad(PlannedLoad):
    """The load of one run of a plan with `rereads_keys`. Without that field, it holds no key."""

    def __init__(self, plan: Plan) -> None:
        self._ops = list(plan.ops)  # as chosen; one that never began stays, so that a replay waits for it too
        workload = workloads.REREADABLE[plan.config.workload]
        self._read_of = partial(workload.read_of, settings=workloads.settings_of(plan.config))
        keys = {key for op in plan.ops if op.f != SCAN for key in keys_of(op.f, op.key, op.value)}
        self._has_one_key = len(keys) == 1
        self._recent_max = min(max(plan.config.keys, HELD_KEYS_MIN), HELD_KEYS_MAX)
        self._restart_ns = 1e9 * max(plan.config.restart_s or 0, turn_s(plan.config))
        self._recent: list[str] = []  # the keys of the latest acknowledged updates, the newest first
        # The nodes that must answer for each key, the next reread first.
        self._held: dict[str, list[str]] = {}
        self._disturbed_ns = -1
        self._is_reread_due = True
        self._stand_ins: dict[str, str] = {}
        self._values: dict[str, object] = {}  # by key, that of its latest acknowledged update

    async def perform(self, run: RunContext, workers: Sequence[Worker]) -> None:
        # Under eventual consistency, a read that misses a value proves nothing.
        if run.plan.rereads_keys and not run.components.is_eventual and isinstance(run.cluster, OutputTarget):
            run.cluster.watch_disturbances(partial(self._hold_recent_keys, run))
        await super().perform(run, workers)
        run.plan = self.stored_plan(run.plan, run.record)

    def stored_plan(self, plan: Plan, record: RunRecord) -> Plan:
        """Return the plan with the chosen keys and workers, and with a final read of each stand-in."""
        del record
        final = plan.final
        if final:
            reads = finals([*self._stand_ins.values()], plan.config)
            final += tuple(
                PlannedOp(at_us, worker, *self._read_of(key)) for at_us, worker, _, key, _ in reads
            )
        return replace(plan, ops=tuple(self._ops), final=final, rereads_keys=False)

    def _hold_recent_keys(self, run: RunContext, node: str, has_started: bool) -> None:  # noqa: FBT001 - a callback
        """Note a disturbance of a node (rule 1)."""
        self._disturbed_ns = run.cluster.now_ns()
        held = {}
        for key in dict.fromkeys((*self._recent, *self._held)):
            held[key] = [other for other in self._held.get(key, ()) if other != node]
            if has_started and node in run.client_nodes and key in self._recent[:NEWEST_KEYS]:
                held[key].append(node)
        self._held = held

    def _choose(self, run: RunContext, planned: PlannedOp, idle: Collection[int]) -> PlannedOp:
        op = self._reread(run, planned, idle) or self._aim(run, planned, idle)
        repeats_value = op.f == "write" and type(op.value) is int and op.value == self._values.get(op.key)
        if repeats_value and run.plan.faults:  # rule 6
            op = replace(op, value=(op.value + 1) % VALUES)
        # The run looks up by identity which position an operation has in the stored plan.
        position = run.positions[id(op)] = run.positions[id(planned)]
        self._ops[position] = op
        return op

    def _reread(self, run: RunContext, planned: PlannedOp, idle: Collection[int]) -> PlannedOp | None:
        """Return the reread that takes the place of an operation, if one is due (rules 2 and 5)."""
        if not self._held:
            return None
        if self._has_one_key:
            is_due = run.cluster.now_ns() < self._disturbed_ns + self._restart_ns
        elif planned.is_read:
            is_due = self._is_reread_due
            self._is_reread_due = not is_due
        else:
            is_due = False
        if not is_due:
            return None

        key = next(iter(self._held))
        nodes = self._held[key] = self._held.pop(key)  # to the end, so that a key that fails blocks no other
        worker = next((worker for worker in idle if node_of(run, worker) in nodes), planned.worker)
        return PlannedOp(planned.at_us, worker, *self._read_of(key))

    def _aim(self, run: RunContext, planned: PlannedOp, idle: Collection[int]) -> PlannedOp:
        """Return the operation to perform for a planned one that is no reread (rule 4)."""
        del run, idle
        if self._has_one_key or planned.f == SCAN:
            return planned
        return planned.with_keys(partial(self._key_in_place_of, is_read=planned.is_read))

    def _key_in_place_of(self, key: str, *, is_read: bool) -> str:
        """Return the stand-in of a held key, and any other key itself. Only an update creates a stand-in."""
        while key in self._held:  # a stand-in may be held too, but a new one is not
            if key not in self._stand_ins:
                if is_read:
                    break
                self._stand_ins[key] = f"k{FIRST_STAND_IN + len(self._stand_ins)}"
            key = self._stand_ins[key]
        return key

    async def _perform_one(self, run: RunContext, worker: Worker, op: PlannedOp) -> str:
        began_ns = run.cluster.now_ns()
        outcome = await worker.perform(op)
        if (key := self._held_key_read_by(op)) is not None:
            self._note_read(node_of(run, op.worker), key, began_ns, worker.node, is_ok=outcome == "ok")
        elif outcome == "ok":
            for key in op.updated_keys:
                self._values[key] = op.value[1] if op.f == "cas" else op.value
                self._recent = [*dict.fromkeys((key, *self._recent))][: self._recent_max]
                if began_ns <= self._disturbed_ns:  # the response may have been on its way
                    self._held.setdefault(key, [])
        return outcome

    def _held_key_read_by(self, op: PlannedOp) -> str | None:
        """Return the held key that an operation reads as a reread would. A read of a part may miss what was lost."""
        for key in self._held:
            if (op.f, op.key, op.value) == self._read_of(key):
                return key
        return None

    def _note_read(self, asked: str, key: str, began_ns: int, answered: str | None, *, is_ok: bool) -> None:
        """Release a held key if it has been read enough (rule 3). A client may be answered by another node."""
        if began_ns <= self._disturbed_ns:
            return
        awaited = self._held[key]
        if is_ok and answered is not None and answered in awaited:
            awaited.remove(answered)
        elif awaited and began_ns > self._disturbed_ns + self._restart_ns:
            awaited.remove(asked if asked in awaited else awaited[0])  # a node may have no client
        if is_ok and not awaited:
            del self._held[key]


def node_of(run: RunContext, worker: int) -> str:
    """Return the node to which a worker sends its requests first."""
    return run.client_nodes[worker % len(run.client_nodes)]
