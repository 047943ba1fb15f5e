"""A load of register operations that asks for what is most likely to be wrong.

A *register* is a key with one value. An *update* of it is a write, a compare-and-set (cas) or a delete.

Usually a *plan* fixes all operations of a run in advance. But it cannot know when a leader will be replaced (a
*failover*), so its clients have often left a key before the new leader could be asked for it. Here the plan gives each
operation only its time, its kind, its value and an unused key. The key and the client are chosen when it starts:

    planned         what has just happened     a likely choice
    write k1 = 1                               write k1 = 1 through n1
    read k2         n2 was elected             read k1 through n2: has the new leader got the latest write?
    cas k3 to 3     n2 returned k1 = 1         cas k1 from 1 to 3 through n2

Those choices are stored with the run, so a replay is an ordinary `PlannedLoad`.

Rules
    1. Most reads and scans ask for the key of the latest acknowledged update. The others ask for an older one, or for
       one that is *in doubt*: the outcome of its update is unknown, or the response is overdue.
    2. An update keeps its unused key, or takes one that its node has just returned in a read. Overwriting any other key
       could hide that the server has lost its value. So could overwriting a key that `rereading_load` holds.
    3. Operations prefer a node that has just changed, as by an election or a restart. Reads avoid a node that has just
       refused a read, and updates one that has just refused an update.
    4. Each client, or *worker*, belongs to one node. A node's last idle worker is kept for reads, since writes hang on
       a *deposed* leader: one that was replaced, perhaps without knowing it.
    5. A run ends with *final reads* of its keys. Most keys whose only update was refused at once are left out of them.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Collection
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.history import SCAN
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.model import turn_s
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.definition.workloads.deletes import Prefixes
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.run.rereading_load import RereadingLoad, node_of
from splitbrain.harness.run.worker import Worker
from splitbrain.harness.seeds import Streams
from splitbrain.harness.store.facts import RunRecord
from splitbrain.nemesis.draws import chance, pick

# These times are multiples of the system's failover time.
JUST_CHANGED = 0.4  # a node is preferred for this long after a change
JUST_REFUSED = 1.0  # a node is avoided for this long after a refusal
JUST_READ = 0.3  # an update may take the key of a read for this long
IN_DOUBT_AFTER = 0.25  # an update without a response for this long may have lost its leader

CHANGED_NODE_SHARE = 0.6  # of operations, which prefer a node that has just changed
# The shares of reads that do not ask for the latest acknowledged update.
DOUBTED_SHARE = 0.2  # they ask for an update in doubt
RECENT_SHARE = 0.15  # for one of the last `RECENT` acknowledged updates
OLD_SHARE = 0.1  # for any acknowledged update
RECENT = 6
OVERWRITE_SHARE = 0.25  # of the writes that could take the key of a read, those that do
CHECKED_REFUSAL_SHARE = 0.1  # of the updates that were refused at once, those that are read all the same


class _Read(NamedTuple):
    """A successful read, and the value that it returned."""

    key: str
    value: Any
    began_ns: int


class _PendingUpdate(NamedTuple):
    """An update that has no response yet."""

    key: str
    began_ns: int


class FollowingLoad(RereadingLoad):
    """The load of one run of a plan with `follows_acknowledgements`.

    `RereadingLoad` calls `_aim` when an operation is due that is no reread, and then `_perform_one` with the result.
    """

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        self._random = Streams(plan.seed).stream("workload/follow")
        self._failover_ns = 1e9 * turn_s(plan.config)  # `turn_s` is the system's failover time
        self._prefixes = Prefixes()  # of the updated keys, for scans
        self._acknowledged: list[str] = []  # the keys of updates, in the order of their acknowledgements
        self._doubted: deque[str] = deque(maxlen=RECENT)  # the keys of the last updates that ended in doubt
        self._pending: dict[int, _PendingUpdate] = {}  # by worker
        self._updated_ns: dict[str, int] = {}  # by key: when an update last began or was acknowledged
        self._latest_reads: dict[str, _Read] = {}  # by node
        self._refused_ns: dict[tuple[str, bool], int] = {}  # by node, and whether it refused a read
        self._refusals: Counter[str] = Counter()  # by key: the refused updates that need no final read

    def stored_plan(self, plan: Plan, record: RunRecord) -> Plan:
        """Return the plan with the chosen keys and workers, and with final reads only of keys that may have a value."""
        plan = super().stored_plan(plan, record)
        # The subtraction drops each key whose updates were all refused (rule 5).
        updates_by_key = Counter(op.key for op in plan.ops if not op.is_read)
        keys_to_check = updates_by_key - self._refusals
        final = tuple(op for op in plan.final if op.f == SCAN or op.key in keys_to_check)
        return replace(plan, final=final, follows_acknowledgements=False)

    def _aim(self, run: RunContext, planned: PlannedOp, idle: Collection[int]) -> PlannedOp:
        """Return the operation to perform for a planned one, with its key and one of the idle workers."""
        now_ns = run.cluster.now_ns()
        worker = self._choose_worker(run, planned, idle)
        op = replace(planned, worker=worker)
        if not op.is_read:
            latest_read = self._latest_reads.get(node_of(run, worker))
            op = self._aim_update(op, latest_read, now_ns)

        if op.is_read:  # as planned, or a delete that has just become a read
            op = self._aim_read(op, now_ns)
        else:
            self._prefixes.add(op.key)
            self._pending[worker] = _PendingUpdate(op.key, now_ns)
            self._updated_ns[op.key] = now_ns
        return op

    def _choose_worker(self, run: RunContext, planned: PlannedOp, idle: Collection[int]) -> int:
        """Return an idle worker of the most promising node (rules 3 and 4).

        Each preference narrows the nodes, unless it would leave none.
        """
        now_ns = run.cluster.now_ns()
        changed_ns = run.activity.changed_ns
        idle_workers: dict[str, list[int]] = {node: [] for node in run.client_nodes}
        for worker in idle:  # the longest idle comes first
            idle_workers[node_of(run, worker)].append(worker)
        nodes = [node for node in idle_workers if idle_workers[node]]

        # Writes to a deposed leader hang. If they took all its workers, it could not be asked for stale values.
        if not planned.is_read:
            with_spare_worker = [node for node in nodes if len(idle_workers[node]) > 1]
            nodes = with_spare_worker or nodes

        # A node that has refused this kind of operation would do so again, unless it has changed or time has passed.
        willing = []
        for node in nodes:
            refused_ns = self._refused_ns.get((node, planned.is_read), -math.inf)
            has_changed_since = refused_ns < changed_ns.get(node, 0)
            is_long_ago = refused_ns < now_ns - JUST_REFUSED * self._failover_ns
            if has_changed_since or is_long_ago:
                willing.append(node)
        nodes = willing or nodes

        # A node that has just been elected or restarted, for example, may answer differently now.
        if chance(self._random, CHANGED_NODE_SHARE):
            since_ns = now_ns - JUST_CHANGED * self._failover_ns
            just_changed = [node for node in nodes if changed_ns.get(node, -math.inf) > since_ns]
            nodes = just_changed or nodes

        node = pick(self._random, nodes)
        return idle_workers[node][0]

    def _aim_update(self, op: PlannedOp, read: _Read | None, now_ns: int) -> PlannedOp:
        """Return an update with its own unused key, or with the key of its node's latest read (rule 2)."""
        if read is None or not self._may_overwrite(read, now_ns):
            if op.f == "delete":  # its unused key has nothing to remove
                return replace(op, f="read")
            return op

        if op.f == "cas":  # it expects what was just read, so it can succeed
            new_value = op.value[1]
            return replace(op, key=read.key, value=[read.value, new_value])
        if op.f == "delete":
            return replace(op, key=read.key)
        # A plain write. Always take a key that is in doubt, since the server might apply that earlier update twice.
        # That shows only with another value in between: k = 1 is in doubt, we write k = 2, and a read finds 1 again.
        if read.key in self._keys_in_doubt(now_ns):
            return replace(op, key=read.key)
        if chance(self._random, OVERWRITE_SHARE):
            return replace(op, key=read.key)
        return op

    def _may_overwrite(self, read: _Read, now_ns: int) -> bool:
        """Return whether a read has just checked the latest value of its key, so that an update hides no loss."""
        if read.value is None or read.key in self._held:  # it was absent, or may have been lost since
            return False
        is_recent = read.began_ns > now_ns - JUST_READ * self._failover_ns
        follows_last_update = read.began_ns > self._updated_ns.get(read.key, 0)
        return is_recent and follows_last_update

    def _aim_read(self, op: PlannedOp, now_ns: int) -> PlannedOp:
        """Return a read of an updated key, or a scan that covers it."""
        key = self._key_to_read(now_ns) or op.key
        if op.f == SCAN:
            prefix = self._prefixes.shortest(key)
            if prefix:  # otherwise each prefix covers too many keys, and the scan becomes a read
                return replace(op, key=prefix)
        return replace(op, f="read", key=key)

    def _keys_in_doubt(self, now_ns: int) -> list[str]:
        """Return the keys of the last updates that ended in doubt, and of those whose response is overdue."""
        keys = list(self._doubted)
        overdue_before_ns = now_ns - IN_DOUBT_AFTER * self._failover_ns
        for update in self._pending.values():
            if update.began_ns < overdue_before_ns:
                keys.append(update.key)
        return keys

    def _key_to_read(self, now_ns: int) -> str:
        """Draw the key of an earlier update, usually the latest acknowledged one (rule 1); "" if there is none."""
        draw = self._random.random()
        if draw < DOUBTED_SHARE:
            keys = self._keys_in_doubt(now_ns)
        elif draw < DOUBTED_SHARE + RECENT_SHARE:
            keys = self._acknowledged[-RECENT:]
        elif draw > 1 - OLD_SHARE:
            keys = self._acknowledged
        else:
            keys = []

        if not keys:  # the usual case; also if the drawn group is empty
            latest = self._acknowledged[-1] if self._acknowledged else ""
            keys = [latest]
        return pick(self._random, keys)

    async def _perform_one(self, run: RunContext, worker: Worker, op: PlannedOp) -> str:
        """Perform an operation, and remember its outcome for later choices. Return "ok", "fail" or "info".

        "fail" means that it was refused, and "info" that its outcome is unknown.
        """
        began_ns = run.cluster.now_ns()
        outcome = await super()._perform_one(run, worker, op)
        now_ns = run.cluster.now_ns()
        node = node_of(run, op.worker)
        if outcome == "fail":
            self._refused_ns[node, op.is_read] = now_ns

        if op.is_read:
            if op.f == "read" and outcome == "ok":
                self._latest_reads[node] = _Read(op.key, worker.value, began_ns)  # the value that it has read
            return outcome

        was_in_doubt = op.key in self._keys_in_doubt(now_ns)  # while this update still counts as pending
        del self._pending[op.worker]
        if outcome == "ok":
            self._acknowledged.append(op.key)
            self._updated_ns[op.key] = now_ns
        elif outcome != "fail":  # the outcome is unknown
            self._doubted.append(op.key)
        elif was_in_doubt:  # a deposed leader may refuse what is committed later
            self._doubted.append(op.key)
        elif chance(self._random, CHECKED_REFUSAL_SHARE):  # even a prompt refusal may be false
            self._doubted.append(op.key)
        else:  # the refusal is believed (rule 5)
            self._refusals[op.key] += 1
        return outcome
