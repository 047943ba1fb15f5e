"""A load of register operations that asks for what is most likely to be wrong.

A plan cannot know when a failover happens, so its clients have usually left a key before a new leader could be asked
for it. Here the plan gives each operation only its time, its kind, its value and an unused key. The key and the client
are chosen when it starts. The stored plan has those choices, so it replays as a `PlannedLoad`.

Rules
    1. Most reads and scans ask for the latest acknowledged update. The others ask for one that is in doubt, or older.
    2. An update keeps its unused key, or takes one that its node has just returned in a read. So it hides no loss.
    3. Operations prefer a node that has just changed (`activity`), and avoid one that has just refused their kind.
    4. The last idle client of a node only reads, since writes to a deposed leader hang.
    5. Most keys whose only update was refused at once get no final read.

Times are in failovers.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.history import SCAN
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.plan import Plan
from splitbrain.harness.plan.model import turn_s
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.run.load import PlannedLoad
from splitbrain.harness.run.worker import Worker
from splitbrain.harness.workloads.deletes import Prefixes
from splitbrain.nemesis.draws import chance, pick

JUST_CHANGED, JUST_REFUSED, JUST_READ = 0.4, 1.0, 0.3
IN_DOUBT_AFTER = 0.25  # an update without a response for this long may have lost its leader
CHANGED_NODE_SHARE = 0.6
#: The shares of reads that do not ask for the latest acknowledged update.
DOUBTED_SHARE, RECENT_SHARE, OLD_SHARE = 0.2, 0.15, 0.1
RECENT = 6  # keys
OVERWRITE_SHARE = 0.25
CHECKED_REFUSAL_SHARE = 0.1


class _Read(NamedTuple):
    key: str
    value: Any
    at_ns: int


class FollowingLoad(PlannedLoad):
    """The load of one run of a plan with `follows_acknowledgements`."""

    def __init__(self, plan: Plan) -> None:
        self._random = Streams(plan.seed).stream("workload/follow")
        self._failover_ns = 1e9 * turn_s(plan.config)
        self._chosen: list[PlannedOp] = []
        self._prefixes = Prefixes()
        self._acknowledged: list[str] = []  # the keys of updates, in the order of their acknowledgements
        self._doubted: deque[str] = deque(maxlen=RECENT)
        self._pending: dict[int, tuple[str, int]] = {}  # by worker: its update's key and start
        self._updated_ns: dict[str, int] = {}  # by key: when an update last began or was acknowledged
        self._latest_reads: dict[str, _Read] = {}  # by node
        self._refused_ns: dict[tuple[str, bool], int] = {}  # by node, and whether it refused a read
        self._refusals: Counter[str] = Counter()  # by key: the updates that rule 5 does not check

    async def perform(self, run: RunContext, workers: Sequence[Worker]) -> None:
        await super().perform(run, workers)
        run.plan = self.stored_plan(run.plan, run.record)

    def stored_plan(self, plan: Plan, record: RunRecord) -> Plan:
        del record
        # An operation that never began stays, so that a replay waits for it as the run did.
        ops = (*self._chosen, *plan.ops[len(self._chosen) :])
        checked = Counter(op.key for op in ops if not op.is_read) - self._refusals
        final = tuple(op for op in plan.final if op.f == SCAN or op.key in checked)
        return replace(plan, ops=ops, final=final, follows_acknowledgements=False)

    def _choose(self, run: RunContext, planned: PlannedOp, idle: Collection[int]) -> PlannedOp:
        now_ns = run.cluster.now_ns()
        worker = self._choose_worker(run, planned, idle)
        op = replace(planned, worker=worker)
        if not op.is_read:
            op = self._as_update(op, self._latest_reads.get(_node_of(run, worker)), now_ns)
        if op.is_read:
            key = self._key_to_read(now_ns) or op.key
            prefix = self._prefixes.shortest(key) if op.f == SCAN else ""
            op = replace(op, f=SCAN if prefix else "read", key=prefix or key)
        else:
            self._prefixes.add(op.key)
            self._pending[worker], self._updated_ns[op.key] = (op.key, now_ns), now_ns
        run.positions[id(op)] = len(self._chosen)
        self._chosen.append(op)
        return op

    def _choose_worker(self, run: RunContext, planned: PlannedOp, idle: Collection[int]) -> int:
        """Apply rules 3 and 4, as far as clients are idle."""
        now_ns, changed_ns = run.cluster.now_ns(), run.activity.changed_ns
        clients: dict[str, list[int]] = {node: [] for node in run.client_nodes}
        for worker in idle:
            clients[_node_of(run, worker)].append(worker)

        def is_willing(node: str) -> bool:
            refused_ns = self._refused_ns.get((node, planned.is_read), -math.inf)
            return refused_ns < max(changed_ns.get(node, 0), now_ns - JUST_REFUSED * self._failover_ns)

        free = [node for node in clients if len(clients[node]) > (0 if planned.is_read else 1)]
        free = free or [node for node in clients if clients[node]]
        nodes = [node for node in free if is_willing(node)] or free
        if chance(self._random, CHANGED_NODE_SHARE):
            since_ns = now_ns - JUST_CHANGED * self._failover_ns
            nodes = [node for node in nodes if changed_ns.get(node, -math.inf) > since_ns] or nodes
        return clients[pick(self._random, nodes)][0]

    def _as_update(self, op: PlannedOp, read: _Read | None, now_ns: int) -> PlannedOp:
        """Apply rule 2, given the node's latest read. A delete that has nothing to remove becomes a read."""
        since_ns = now_ns - JUST_READ * self._failover_ns
        if (
            read is None
            or read.value is None
            or read.at_ns <= max(since_ns, self._updated_ns.get(read.key, 0))
        ):
            return replace(op, f="read") if op.f == "delete" else op
        if op.f == "cas":
            return replace(op, key=read.key, value=[read.value, op.value[1]])
        # A retry that is applied twice shows only if another value came between.
        if op.f == "delete" or read.key in self._in_doubt(now_ns) or chance(self._random, OVERWRITE_SHARE):
            return replace(op, key=read.key)
        return op

    def _in_doubt(self, now_ns: int) -> list[str]:
        before_ns = now_ns - IN_DOUBT_AFTER * self._failover_ns
        return [*self._doubted, *(key for key, began_ns in self._pending.values() if began_ns < before_ns)]

    def _key_to_read(self, now_ns: int) -> str:
        """Apply rule 1; return "" before the first acknowledgement."""
        draw = self._random.random()
        if draw < DOUBTED_SHARE:
            keys = self._in_doubt(now_ns)
        elif draw < DOUBTED_SHARE + RECENT_SHARE:
            keys = self._acknowledged[-RECENT:]
        else:
            keys = self._acknowledged if draw > 1 - OLD_SHARE else []
        return pick(self._random, keys or self._acknowledged[-1:] or [""])

    async def _perform_one(self, run: RunContext, worker: Worker, op: PlannedOp) -> str:
        began_ns = run.cluster.now_ns()
        outcome = await worker.perform(op)
        now_ns, node = run.cluster.now_ns(), _node_of(run, op.worker)
        if outcome == "fail":
            self._refused_ns[node, op.is_read] = now_ns
        if op.f == "read" and outcome == "ok":
            self._latest_reads[node] = _Read(op.key, worker.value, began_ns)
        if op.is_read:
            return outcome
        was_in_doubt = op.key in self._in_doubt(now_ns)  # a deposed leader may refuse what is committed later
        del self._pending[op.worker]
        if outcome == "ok":
            self._acknowledged.append(op.key)
            self._updated_ns[op.key] = now_ns
        elif outcome != "fail" or was_in_doubt or chance(self._random, CHECKED_REFUSAL_SHARE):
            self._doubted.append(op.key)
        else:
            self._refusals[op.key] += 1
        return outcome


def _node_of(run: RunContext, worker: int) -> str:
    return run.client_nodes[worker % len(run.client_nodes)]
