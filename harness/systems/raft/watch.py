"""The protocol's invariants, watched while a cluster runs: what is wrong is seen where it happens, before a client is.

After each event of a node, `raft.invariants` compares what it has become with its own past and with all other nodes.
The first violation ends the watching, for what follows from it says nothing new; the run goes on.

Nodes that have applied the same entries must hold the same state, whether a client reads it or not. So digests of whole
states are compared at every `DIGEST_EVERY`th entry, and at the end of the run wherever two nodes have got equally far.
Now and again it is also seen whether a node would find on its disk what it stands for.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from splitbrain.harness.systems.base import CommittedRequests
from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.harness.systems.raft.disks import DiskLook
from splitbrain.harness.systems.raft.leadership import Leadership
from splitbrain.harness.systems.raft.promises import Promises, about_transfer
from splitbrain.harness.systems.raft.recovery import WriteHistory
from splitbrain.harness.systems.raft.replies import modelled
from splitbrain.harness.systems.raft.requests import answering
from splitbrain.harness.systems.raft.snapshots import compared
from splitbrain.harness.systems.raft.sole_leases import lease_beside
from splitbrain.raft.core import Core, EntryKind, Leader, Snapshot
from splitbrain.raft.invariants import Invariants, InvariantViolated
from splitbrain.raft.kv import request_of
from splitbrain.raft.node import Node

DIGEST_EVERY = 128


class InvariantWatch:
    """Over all nodes of one cluster.

    Attributes:
        violations: at most one.
        violated_us: when that was seen, on the clock that this was given.
        on_violated: is called then, if anybody wants to know at once.
        is_idle: see `harness.systems.base.Watch`.
        checks_replies: state machines are compared with a model; to be set before the nodes start.
        write_histories: by node, at depth `whole`.
        node_classes: by seeded bug. They refer to this watch, so a global cache would keep the whole run alive.
    """

    def __init__(self, now_us: Callable[[], int]) -> None:
        self.violations: list[InvariantViolation] = []
        self.violated_us: int | None = None
        self.on_violated: Callable[[], None] | None = None
        self.is_idle = False
        self.checks_replies = False
        self.write_histories: defaultdict[str, WriteHistory] = defaultdict(WriteHistory)
        self.node_classes: dict[str | None, type[Node]] = {}
        self._now_us = now_us
        self._invariants = Invariants(now_us)
        self._promises = Promises()
        self._leadership = Leadership()
        self._committed_us: list[
            int
        ] = []  # when entry 1, 2, ... was first known to be committed, at the latest
        self._digests: dict[int, tuple[str, str]] = {}  # by entry: of which node, and what it is
        self._nodes: dict[str, Node] = {}  # as they live now
        self._restored: dict[str, int] = {}  # by node: the entry that its last snapshot named

    @property
    def opened_us(self) -> int:
        """See `harness.systems.base.Watch`."""
        return self._invariants.from_us

    @opened_us.setter
    def opened_us(self, at_us: int) -> None:
        self._invariants.from_us = at_us

    def restarted(self, node: str) -> None:
        """The node has only what its disk kept."""
        self._invariants.restarted(node)
        self._leadership.restarted(node)

    def check(self, core: Core) -> None:
        """Look at a node after an event."""
        if self.violations or self.is_idle:
            return
        try:
            self._invariants.check(core)
            if broken := (
                self._promises.check(core)
                or self._leadership.check(core, self._nodes.values())
                or lease_beside(core, self._nodes.values())
            ):
                self.broken(broken)
                return
            committed_us = self._committed_us
            if core.commit_index > len(committed_us):
                while len(committed_us) + 1 in self._invariants.committed:
                    committed_us.append(self._now_us())
        except InvariantViolated as violated:
            name = violated.property_name
            self.broken(
                InvariantViolation(name, str(violated).removeprefix(f"{name}: "), preceding=violated.before)
            )

    @property
    def last_committed(self) -> int:
        """The last entry that any node has committed."""
        return self._invariants.last_committed

    def started(self, node: Node) -> None:
        """A life of a node begins."""
        self._nodes[node.name] = node
        self._promises.listen(node.name, node.host.storage)

    def restored(self, name: str, index: int) -> None:
        """A node has the state of a snapshot; it is compared with others once it has applied an entry.

        A snapshot may hold more than it names, if that does no harm when it is applied again.
        """
        self._restored[name] = index

    def applied(self, name: str, index: int, digest: str) -> None:
        """A node has applied that entry, and this is the digest of its state."""
        other, expected = self._digests.setdefault(index, (name, digest))
        if digest != expected and not self.violations:
            self.broken(
                InvariantViolation(
                    "Equal States",
                    f"{other} and {name} have applied the same entries up to index {index}, but "
                    "hold different data",
                )
            )

    def finish(self) -> None:
        """The run is over: compare what the nodes hold now."""
        self.on_violated = None  # nothing is left to be ended
        nodes, self._nodes = self._nodes, {}
        at: dict[int, list[Node]] = {}
        for node in nodes.values():
            if node.applied_index != self._restored.get(node.name):
                at.setdefault(node.applied_index, []).append(node)
        for index, equal in at.items():
            if index in self._digests or len(equal) > 1:
                for node in equal:
                    self.applied(node.name, index, node.machine.digest())
        for node in nodes.values():
            core: Core | None = getattr(node, "core", None)  # none where the disk could not be read
            if core is not None and (stuck := about_transfer(core)):
                self.broken(stuck)

    def broken(self, violation: InvariantViolation) -> None:
        """Record the first violation, with its time."""
        if self.violations:
            return
        self.violated_us = self._now_us()
        seen_s = (self.violated_us - self.opened_us) / 1e6
        self.violations.append(replace(violation, detected_s=seen_s, during_startup=not self.opened_us))
        if self.on_violated is not None:
            self.on_violated()

    def committed(self, leader: Any) -> CommittedRequests | str:
        """See `harness.systems.base.Watch`.

        The leader has every entry that was ever committed once it has committed one of its own term (Leader
        Completeness), so nothing is missing if all up to its commit index were seen.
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
        found: dict[tuple[str, int], tuple[int, int]] = {}
        for index, at_us in enumerate(self._committed_us, 1):
            entry = self._invariants.committed[index]
            if entry.kind is EntryKind.COMMAND:
                found.setdefault(request_of(entry.data), (index, at_us))
        return found


def watched(node_class: type[Node], watch: InvariantWatch) -> type[Node]:
    """The same node, looked at after each of its turns; a glance here saves most of the looks there."""
    node_class = answering(node_class, watch)
    finish_turn = node_class._finish_turn  # noqa: SLF001 - what `super()` finds, found once

    apply = node_class.machine_class.apply

    class Digested(compared(node_class.machine_class, watch.broken)):  # type: ignore[misc]
        __slots__ = ()

        def apply(self, data: bytes) -> Any:
            answer = apply(self, data)
            index = self.node.applied_index + 1  # which the node notes after this
            if not index % DIGEST_EVERY:
                watch.applied(self.node.name, index, self.digest())
            return answer

    class Watched(node_class):  # type: ignore[valid-type, misc]
        _glanced: tuple[Any, ...] = (None,) * 5
        machine_class = modelled(Digested, watch.broken) if watch.checks_replies else Digested

        def start(self) -> None:
            self.machine.node = self
            self._disk_look = DiskLook(self)
            watch.started(self)
            super().start()

        def _restore(self, snapshot: Snapshot) -> None:
            super()._restore(snapshot)
            watch.restored(self.name, snapshot.index)

        def _finish_turn(self) -> None:
            finish_turn(self)
            core = self.core
            commit_index, changes, term, voted_for, role = self._glanced
            if (
                core.commit_index != commit_index
                or core.log.changes != changes
                or core.role is not role
                or core.term != term
                or core.voted_for != voted_for
                or (type(role) is Leader and role.transfer_to is not None)  # nothing else changes meanwhile
            ):
                self._glanced = (core.commit_index, core.log.changes, core.term, core.voted_for, core.role)
                watch.check(core)
                if not watch.violations and (broken := self._disk_look.look()):
                    watch.broken(broken)

    return Watched
