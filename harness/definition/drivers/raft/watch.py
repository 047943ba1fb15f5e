"""The invariant monitor of a simulated Raft cluster, which detects a bug where it happens, before a client sees it.

After each event of a node, `raft.invariants` compares its state with its own past and with all other nodes. The other
monitors of this package (`promises`, `leadership`, `disks`, ...) run from here too. Only the first violation is
recorded, because later ones follow from it; the run continues. Every monitor reports to
`InvariantWatch.report_violation`.

A node's `core` is its Raft state, and its `machine` is the replicated state machine. A *turn* is the node's handling of
an event, which ends with `Node._finish_turn`.

Nodes that have applied the same entries must hold the same state, whether or not a client reads it. So their digests
are compared every `DIGEST_EVERY` entries, and at the end of the run between nodes with the same applied index.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from splitbrain.harness.definition.drivers.base import CommittedRequests
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.drivers.raft.disks import DiskMonitor
from splitbrain.harness.definition.drivers.raft.leadership import Leadership
from splitbrain.harness.definition.drivers.raft.promises import Promises, check_transfer
from splitbrain.harness.definition.drivers.raft.recovery import WriteHistory
from splitbrain.harness.definition.drivers.raft.replies import with_model_checks
from splitbrain.harness.definition.drivers.raft.requests import with_request_checks
from splitbrain.harness.definition.drivers.raft.snapshots import with_snapshot_checks
from splitbrain.harness.definition.drivers.raft.sole_leases import check_sole_lease
from splitbrain.raft.core import Core, EntryKind, Leader, Snapshot
from splitbrain.raft.invariants import Invariants, InvariantViolated
from splitbrain.raft.kv import request_of
from splitbrain.raft.node import Node

DIGEST_EVERY = 128


class InvariantWatch:
    """The invariant monitor of all nodes of one cluster; a `harness.definition.drivers.base.Watch`.

    Attributes:
        violations: the first violation, if any.
        violated_us: when it was detected, by the clock `now_us`.
        on_violated: an optional callback for that moment.
        is_disabled: if set before the nodes start, nothing is checked, which makes the run faster.
        checks_replies: state machines are compared with a model; to be set before the nodes start.
        write_histories: what each node wrote to its log, in the full-stack simulation.
        node_classes: a cache of the monitored node classes, by the name of their seeded bug. The classes refer to this
            monitor, so a global cache would keep the whole run in memory.
    """

    def __init__(self, now_us: Callable[[], int]) -> None:
        self.violations: list[InvariantViolation] = []
        self.violated_us: int | None = None
        self.on_violated: Callable[[], None] | None = None
        self.is_disabled = False
        self.checks_replies = False
        self.write_histories: defaultdict[str, WriteHistory] = defaultdict(WriteHistory)
        self.node_classes: dict[str | None, type[Node]] = {}
        self._now_us = now_us
        self._invariants = Invariants(now_us)
        self._promises = Promises()  # checks that a majority of disks backs each election and commit
        self._leadership = Leadership()
        # When entry 1, 2, ... was first seen to be committed; it may have been committed earlier.
        self._committed_us: list[int] = []
        self._digests: dict[int, tuple[str, str]] = {}  # index -> the first node to reach it, and its digest
        self._nodes: dict[str, Node] = {}  # the current incarnations
        self._restored: dict[str, int] = {}  # node -> the index of the last snapshot that it restored

    @property
    def opened_us(self) -> int:
        """The time at which the cluster finished its startup, or 0 until then.

        The cluster sets it. The times in a violation's report are counted from it.
        """
        return self._invariants.from_us

    @opened_us.setter
    def opened_us(self, at_us: int) -> None:
        self._invariants.from_us = at_us

    def restarted(self, node: str) -> None:
        """Forget a node's volatile state."""
        self._invariants.restarted(node)
        self._leadership.restarted(node)

    def check(self, core: Core) -> None:
        """Check a node after an event."""
        if self.violations or self.is_disabled:
            return
        try:
            self._invariants.check(core)
            if violation := (
                self._promises.check(core)
                or self._leadership.check(core, self._nodes.values())
                or check_sole_lease(core, self._nodes.values())
            ):
                self.report_violation(violation)
                return
            committed_us = self._committed_us
            if core.commit_index > len(committed_us):
                while len(committed_us) + 1 in self._invariants.committed:
                    committed_us.append(self._now_us())
        except InvariantViolated as violated:
            name = violated.property_name
            self.report_violation(
                InvariantViolation(name, str(violated).removeprefix(f"{name}: "), preceding=violated.before)
            )

    @property
    def last_committed(self) -> int:
        """The highest index that any node has committed."""
        return self._invariants.last_committed

    def register_node(self, node: Node) -> None:
        """Register a new incarnation of a node."""
        self._nodes[node.name] = node
        self._promises.listen(node.name, node.host.storage)

    def forget_node(self, name: str) -> None:
        """Leave a node that could not start out of the checks of other nodes."""
        del self._nodes[name]

    def note_restored_snapshot(self, name: str, index: int) -> None:
        """Note that a node has restored a snapshot. Its state is compared only after it has applied another entry.

        A snapshot may include effects of later entries, if applying those again is harmless.
        """
        self._restored[name] = index

    def compare_digest(self, name: str, index: int, digest: str) -> None:
        """Compare a node's digest at an index with that of the first node that reached the index."""
        first_node, expected = self._digests.setdefault(index, (name, digest))
        if digest != expected and not self.violations:
            self.report_violation(
                InvariantViolation(
                    "Equal States",
                    f"{first_node} and {name} have applied the same entries up to index {index}, but "
                    "hold different data",
                )
            )

    def finish(self) -> None:
        """Compare the final states of the nodes, and check for a stuck leadership transfer."""
        self.on_violated = None  # the run is over, so there is nothing to stop
        nodes, self._nodes = self._nodes, {}
        by_index: dict[int, list[Node]] = {}
        for node in nodes.values():
            if node.applied_index != self._restored.get(node.name):
                by_index.setdefault(node.applied_index, []).append(node)
        for index, group in by_index.items():
            if index in self._digests or len(group) > 1:  # otherwise there is nothing to compare with
                for node in group:
                    self.compare_digest(node.name, index, node.machine.digest())
        for node in nodes.values():
            core: Core | None = getattr(node, "core", None)  # None if the disk could not be read
            if core is not None and (stuck := check_transfer(core)):
                self.report_violation(stuck)

    def report_violation(self, violation: InvariantViolation) -> None:
        """Record the first violation, with its time."""
        if self.violations:
            return
        self.violated_us = self._now_us()
        detected_s = (self.violated_us - self.opened_us) / 1e6
        self.violations.append(replace(violation, detected_s=detected_s, during_startup=not self.opened_us))
        if self.on_violated is not None:
            self.on_violated()

    def committed(self, leader: Any) -> CommittedRequests | str:
        """Return the log index and commit time of each committed request, or the reason why these are unknown.

        Once the leader has committed an entry of its own term, its commit index covers every entry that was ever
        committed (Leader Completeness). So the result is complete if the monitor saw all entries up to that index.
        """
        if self.violations:
            return "the nodes violated an invariant, so their committed logs may differ"
        if leader is None:
            return "there was no leader at the end of the run"
        core: Core = leader.node.core
        if core.log.term(core.commit_index) != core.term:
            return "the leader had committed nothing of its own term at the end of the run"
        if len(self._committed_us) < core.commit_index:
            return f"entry {len(self._committed_us) + 1} of the log was compacted before it was seen"
        requests: dict[tuple[str, int], tuple[int, int]] = {}
        for index, at_us in enumerate(self._committed_us, 1):
            entry = self._invariants.committed[index]
            if entry.kind is EntryKind.COMMAND:
                requests.setdefault(request_of(entry.data), (index, at_us))
        return requests


def watched(node_class: type[Node], watch: InvariantWatch) -> type[Node]:
    """Return a subclass of the node that `watch` checks after each turn in which its Raft state has changed."""
    node_class = with_request_checks(node_class, watch)
    finish_turn = node_class._finish_turn  # noqa: SLF001 - faster than `super()` in each call

    unmonitored_apply = node_class.machine_class.apply

    class Digested(with_snapshot_checks(node_class.machine_class, watch.report_violation)):  # type: ignore[misc]
        __slots__ = ()

        def apply(self, data: bytes) -> Any:
            answer = unmonitored_apply(self, data)
            index = self.node.applied_index + 1  # the node advances it afterwards
            if not index % DIGEST_EVERY:
                watch.compare_digest(self.node.name, index, self.digest())
            return answer

    class Watched(node_class):  # type: ignore[valid-type, misc]
        _last_checked: tuple[Any, ...] = (None,) * 5  # commit index, log changes, term, vote, role
        machine_class = (
            with_model_checks(Digested, watch.report_violation) if watch.checks_replies else Digested
        )

        def start(self) -> None:
            self.machine.node = self  # for `Digested.apply`
            self._disk_monitor = DiskMonitor(self)
            watch.register_node(self)
            try:
                super().start()
            finally:
                if not hasattr(self, "core"):  # it refuses to load a damaged disk
                    watch.forget_node(self.name)

        def _restore(self, snapshot: Snapshot) -> None:
            super()._restore(snapshot)
            watch.note_restored_snapshot(self.name, snapshot.index)

        def _finish_turn(self) -> None:
            finish_turn(self)
            core = self.core
            commit_index, changes, term, voted_for, role = self._last_checked
            # A leadership transfer that is stuck changes none of the values in `_last_checked`. So a leader is
            # checked after every turn during a transfer, or the monitor would not notice that it is overdue.
            if (
                core.commit_index != commit_index
                or core.log.changes != changes
                or core.role is not role
                or core.term != term
                or core.voted_for != voted_for
                or (type(role) is Leader and role.transfer_to is not None)
            ):
                self._last_checked = (
                    core.commit_index,
                    core.log.changes,
                    core.term,
                    core.voted_for,
                    core.role,
                )
                watch.check(core)
                if not watch.violations and (violation := self._disk_monitor.check()):
                    watch.report_violation(violation)

    return Watched
