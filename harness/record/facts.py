"""What a run leaves behind beside its history: what became of it, and of each of its faults."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.nemesis.discards import Discard
from splitbrain.nemesis.live.proof import NOTHING, Evidence
from splitbrain.nemesis.node_exits import NodeExit, unexcused
from splitbrain.nemesis.plan.schedule import FaultEvent, kind_of

if TYPE_CHECKING:  # a scenario loads none of these
    from splitbrain.harness.plan.liveness import LivenessRecord
    from splitbrain.harness.plan.operations import PlannedOp
    from splitbrain.harness.record.node_events import NodeEvent
    from splitbrain.harness.record.replicas import Replicas
    from splitbrain.harness.systems.base import CommittedRequests


@dataclass(slots=True)
class FaultRecord:
    """What became of a fault; times in nanoseconds of the run, None where it did not happen.

    Attributes:
        event: the fault; for a reactive one that was set off, with the times of that.
        description: the short label that the history has.
        text: the same as a sentence; empty unless it was injected.
        started_ns, stopped_ns: when it was in force.
        evidence: what proved that it was.
        caused: what the cluster did meanwhile and shortly after, by kind.
        set_off: for a reactive fault, how often.
        is_late: its time was over before its turn came.
        requested_ms: when its injection and its heal were requested.
        leader: the node that was last seen to lead at its injection.
        hit_leader: it separated that node from a majority that was running, which calls for a failover.
        killed: the nodes that it killed.
        pinned: if it was injected at a site, the event that repeats just this injection.
        reached: the nodes that it hit, or whose traffic it met.
    """

    event: FaultEvent
    description: str = ""
    started_ns: int | None = None
    stopped_ns: int | None = None
    evidence: Evidence = NOTHING
    caused: dict[str, int] = field(default_factory=dict)
    set_off: int = 0
    is_late: bool = False
    requested_ms: tuple[int, int] | None = None
    leader: str | None = None
    hit_leader: bool = False
    killed: tuple[str, ...] = ()
    text: str = ""
    pinned: FaultEvent | None = None
    reached: frozenset[str] = frozenset()

    @property
    def kind(self) -> str:
        """What it counts as."""
        return kind_of(self.event)


class LogMatch(NamedTuple):
    """A line of a node's output that matches one of the system's log patterns.

    Attributes:
        message: the line from the start of the match.
        lines: the line and those after it.
        is_excused: the node's disk was failing or damaged, so it was right to stop.
        offset: of the line in the file.
    """

    node: str
    line_number: int
    message: str
    lines: tuple[str, ...]
    is_excused: bool
    offset: int = 0


@dataclass(slots=True)
class Recovery:
    """The state of real nodes after all faults were healed.

    Attributes:
        timeout_s: the time that they had to become ready, and again to accept a write.
        unready: a description of each node that runs but did not respond.
        damaged: the nodes whose synced data a fault has destroyed.
        write_error: the last error, if no write succeeded.
        read_error: a description of the first final operation that never succeeded.
        is_healed: whether every injection and heal has worked.
    """

    timeout_s: float
    unready: dict[str, str]
    damaged: tuple[str, ...] = ()
    write_error: str | None = None
    is_healed: bool = True
    read_error: str | None = None


@dataclass(frozen=True, slots=True)
class DiskLoss:
    """The changes that the disk of a real node has discarded at one time.

    Attributes:
        cause: `power loss`, or `restart` after a failed sync.
        unseen: the calls of the node that the disk backend could not follow.
    """

    node: str
    at_ns: int
    cause: str
    discards: tuple[Discard, ...]
    unseen: tuple[str, ...] = ()


class EarlyStop(NamedTuple):
    """The load ended at this time of the run, because a check found this violation."""

    at_ms: int
    violation: str


@dataclass(slots=True)
class RunRecord:
    """What a run leaves behind, beside the history.

    Attributes:
        faults: one record for each planned fault, in order of their start, then one for each that was set off.
        problems: sentences about what the harness could not do.
        exits: the nodes that ended although the nemesis did not kill them.
        skipped: operations that were planned but not started before the time limit.
        performed: what a live generator has asked for, as operations of a plan.
        is_test_driven: the user's async test made the operations.
        interrupted: the user ended the run early.
        stopped: a broken invariant did, as was asked for.
        end_ns: time of the run at its end.
        violations: invariants of the system that its nodes broke; None where nobody could look.
        violated_ns: when the first of them was broken.
        facts: the cluster's own counts.
        liveness: what became of the demand for progress; None where there was none.
        requests: what the operations asked of the log: index of the invocation, client, number.
        log: the committed log where that was asked for, or a sentence why there is none.
        nodes: the names of the nodes.
        leader_changes: how often another node became the leader; None if no leader was ever seen.
        events: what the nodes did, from all sources.
        replicas: what the nodes told of their states, compared; None where the system does not tell.
        early_stop: None if the load ran to its time limit.
        positions: on real nodes, the position in `Plan.ops` of each invocation, by its index in the history.
        recovery: None in the simulator, and for a run that ended early.
        log_matches: panics in the nodes' output, or why it could not be searched; None if there are no patterns.
        sites: those that nodes reached, with the number of faults at each; only in a run with failpoints.
        assumed_settle_s: how long the final reads waited for a system that does not say when it has settled.
    """

    faults: list[FaultRecord] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    exits: list[NodeExit] = field(default_factory=list)
    skipped: int = 0
    performed: list[PlannedOp] = field(default_factory=list)
    is_test_driven: bool = False
    interrupted: bool = False
    stopped: bool = False
    end_ns: int = 0
    violations: Sequence[InvariantViolation] | None = None
    violated_ns: int | None = None
    facts: dict[str, Any] = field(default_factory=dict)
    liveness: LivenessRecord | None = None
    requests: list[tuple[int, str, int]] = field(default_factory=list)
    log: CommittedRequests | str = "the run was interrupted"
    events: Sequence[NodeEvent] = ()
    replicas: Replicas | None = None
    nodes: tuple[str, ...] = ()
    leader_changes: int | None = None
    log_matches: Sequence[LogMatch] | str | None = None
    recovery: Recovery | None = None
    early_stop: EarlyStop | None = None
    sites: dict[str, int] = field(default_factory=dict)
    positions: dict[int, int] = field(default_factory=dict)
    disk_losses: Sequence[DiskLoss] = ()
    assumed_settle_s: float = 0.0
    log_times: dict[str, list[tuple[int, float]]] | None = None  # on real nodes; see `node_logs`

    @property
    def crashes(self) -> list[str]:
        """The messages of the exits that no fault excuses."""
        return unexcused(self.exits)
