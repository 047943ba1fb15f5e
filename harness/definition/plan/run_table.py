"""The table of the kinds of run in a sweep of real servers. `plan.run_kinds` deals the seeds to its rows.

A *basic check* is a short run that forces one textbook situation, once, early in a sweep. It passes only if the run
is valid and the situation arose (`harness.run.checks.coverage.situations`). All other rows are run by seeds. Those
that follow a script run under a *background*, which is dealt independently of the row.

To add a kind, write its row and list it in `BASIC_CHECKS` or in a round. The manual's table is generated from these.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial

from splitbrain.harness.definition.choices import Choices
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.obstacles import Obstacle
from splitbrain.harness.definition.config.situations import (
    NO_FAULTS_CHECK,
    REQUESTS_CHECK,
    SLOW_DISKS_CHECK,
    Situation,
)
from splitbrain.harness.definition.config.system_profiles import CLOCK, DISK_ERROR, POWER_LOSS
from splitbrain.harness.definition.plan import storage
from splitbrain.harness.definition.plan.model import has_leader
from splitbrain.harness.definition.plan.replication import (
    ReplicationFocus,
    has_rare_operations,
    stall_bound_s,
    why_no_failover,
)
from splitbrain.harness.definition.plan.sweep import Sweep
from splitbrain.harness.seeds import Streams
from splitbrain.nemesis.draws import log_uniform
from splitbrain.nemesis.plan.failovers import WINDOW


class Group(StrEnum):
    """Kinds of run that share a part of a sweep's seeds."""

    BASIC = "basic checks"
    REPLICATION = "replication"
    FULL = "full runs"
    STORAGE = "storage"
    REQUESTS = "requests"
    TIMEOUTS = "timeouts"
    MEMBERS = "members and snapshots"


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """A kind of run.

    Attributes:
        concerns: whether it means anything for a system. If not, it is neither run nor reported.
        needs: each returns a reason to leave it out, or None.
        families: the families of faults that the sweep must allow.
        focus: its fault and its load.
        rule: for a basic check, the rule that it tests.
        is_rule_of_recovery: whether that rule is about catching up, and not only about what clients are told.
        situations: for a basic check, what must arise in its run.
        needs_effect: for a basic check, whether one of its kinds of fault must have had an effect.
        needs_early_keys: for a basic check, whether its situation includes values that were deleted or overwritten.
        has_backgrounds: whether its seeds run under the `BACKGROUNDS`.
    """

    name: str
    title: str
    group: Group
    concerns: Callable[[Sweep], bool] = Sweep.is_replicated
    needs: tuple[Callable[[Sweep], Obstacle | None], ...] = ()
    families: tuple[str, ...] = ()
    focus: ReplicationFocus | storage.StorageFocus = storage.StorageFocus()  # noqa: RUF009 - immutable
    rule: str = ""
    is_rule_of_recovery: bool = False
    situations: tuple[Situation, ...] = ()
    needs_effect: bool = False
    needs_early_keys: bool = False
    has_backgrounds: bool = False

    def why_skipped(self, sweep: Sweep) -> Obstacle | None:
        """Return the first reason to leave it out of a sweep."""
        reasons = (*(need(sweep) for need in self.needs), *map(sweep.why_not_allowed, self.families))
        return next(filter(None, reasons), None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Background:
    """A lasting condition under which a seed runs its script; see `nemesis.plan.backgrounds`.

    Attributes:
        suits: whether a sweep may use it.
        weight: how often it is dealt, relative to the others.
        nodes: the sizes of the cluster, in place of those of the script.
    """

    name: str
    suits: Callable[[Sweep], bool] = lambda _sweep: True
    weight: int = 1
    nodes: tuple[int, ...] = ()

    @property
    def fault(self) -> str:
        return f"background-{self.name}"

    def under(self, focus: ReplicationFocus) -> ReplicationFocus:
        """Return the focus of a script with this background."""
        if self is NO_BACKGROUND:
            return focus
        return replace(focus, background=self.fault, nodes=self.nodes or focus.nodes)


def _may_slow_down_syncs(sweep: Sweep) -> bool:
    has_disk = sweep.system.persists_data and "disk" not in sweep.system.inapplicable_faults
    return has_disk and not sweep.why_not_virtual()


def _may_lose_quorum(sweep: Sweep) -> bool:
    """A script's cut comes on top of a lasting one, so that for a moment no majority may be left."""
    return not (sweep.why_no_leader_changes() or sweep.why_no_total_outage())


def _may_remove_absent_node(sweep: Sweep) -> bool:
    if not (_may_lose_quorum(sweep) and sweep.changes_members()):
        return False
    return not (sweep.why_no_new_members() or sweep.why_no_outage_of_voters())


NO_BACKGROUND = Background(name="none", weight=3)
BACKGROUNDS = (
    NO_BACKGROUND,
    Background(name="slow-syncs", suits=_may_slow_down_syncs, weight=3),
    Background(name="removal", suits=_may_remove_absent_node, nodes=(4, 5)),
    Background(name="partial-partition", suits=_may_lose_quorum, nodes=(3, 3, 3, 5)),
    Background(name="absence", suits=_may_lose_quorum, nodes=(5,)),
    Background(
        name="skewed-clocks",
        suits=lambda sweep: CLOCK in sweep.system.survives and not sweep.why_not_virtual(),
    ),
)


def background_in(config: Config) -> str:
    """Return the name of a run's background; "" if it has none."""
    return next((background.name for background in BACKGROUNDS if background.fault in config.faults), "")


# -- basic checks

NO_FAULTS_S = 4.0
#: The length of the run with a long partition, which takes four fifths of it. Without a failover, nothing is known
#: about the system's failure detector, and some wait for more than a minute.
LONG_AT_FULL_RATE_S, LONG_VIRTUAL_S, LONG_WITHOUT_FAILOVER_S = 15.0, 40.0, 130.0
#: A new cluster may refuse to change its members for some seconds.
FIRST_CHANGE_S = 4.0
#: A check of progress leaves each stall time to exceed its bound by this factor, if the bound is at most so long.
STALL_MARGIN, STALL_BOUND_S_MAX = 1.35, 180.0


def _long_partition_s(choices: Choices, _seed: int) -> float:
    config = choices.config
    if has_rare_operations(config):
        return LONG_AT_FULL_RATE_S
    if not config.cluster_kind.is_traced:  # real time is worth it only where either side might act alone
        return LONG_AT_FULL_RATE_S if has_leader(config) else LONG_WITHOUT_FAILOVER_S
    return LONG_WITHOUT_FAILOVER_S if why_no_failover(choices.system, config) else LONG_VIRTUAL_S


def _stalls_s(count: int, choices: Choices, _seed: int) -> float:
    return count * STALL_MARGIN * min(stall_bound_s(choices.system, choices.config), STALL_BOUND_S_MAX)


_LONG_PARTITION = ReplicationFocus(
    fault="basic-long-partition",
    failovers=4,
    seconds=_long_partition_s,
    operations=200,
    read_percents=(50,),
    ops_per_key=20,
)
_check = partial(Row, group=Group.BASIC)
_leader_check = partial(_check, needs=(Sweep.why_no_failover,), families=("partition",))
_application_check = partial(_check, concerns=Sweep.is_application, needs_effect=True)
#: It has time for a request to be held for longer than the common timeout of 30 s.
APPLICATION_CHECK_S = 36.0
_PATIENT_LOAD = ReplicationFocus(
    failovers=0,
    seconds=lambda _choices, _seed: APPLICATION_CHECK_S,
    operations=600,
    nodes=(),
    via="nodes",
    keys=5,
    ops_per_key=120,
    has_patient_clients=True,
)

BASIC_CHECKS = (
    _application_check(
        name=REQUESTS_CHECK,
        title="single requests between services are reset or held",
        rule="A request without a reply may have had its effect, or may still have it later.",
        needs=(Sweep.why_no_broken_requests,),
        focus=replace(_PATIENT_LOAD, fault="request"),
    ),
    _application_check(
        name="responses",
        title="the responses of one service after another are lost or late",
        rule="A request without a reply may have had its effect.",
        needs=(Sweep.why_no_default_faults,),
        focus=replace(_PATIENT_LOAD, fault="lost-response", background="late-response"),
    ),
    _check(
        name=NO_FAULTS_CHECK,
        title="no faults",
        rule="A read through any node must see every write that was acknowledged before it began.",
        focus=ReplicationFocus(
            failovers=0,
            seconds=lambda _choices, _seed: NO_FAULTS_S,
            operations=400,  # a leader that leaks something with each write needs hundreds of them to stop
            via="nodes",
            read_percents=(25,),
            ops_per_key=20,
        ),
    ),
    _leader_check(
        name="isolated-leader",
        title="a cut-off leader, with clients on both sides",
        rule="A leader must hear from a majority before it acknowledges a write or answers a read.",
        situations=(Situation.BOTH_SIDES,),
        focus=ReplicationFocus(
            fault="basic-isolated-leader",
            stop_after_faults=True,
            failovers=6,
            ops_per_failover=30,
            concurrency=25,
            read_percents=(65,),
            ops_per_key=60,
        ),
    ),
    _leader_check(
        name="pending-writes",
        title="that leader's pending writes, after it returns",
        rule="A deposed leader must discard its uncommitted entries, and must not acknowledge a write whose entry was "
        "replaced.",
        situations=(Situation.PENDING_WRITES,),
        focus=ReplicationFocus(
            fault="basic-pending-writes",
            stop_after_faults=True,
            failovers=7,
            ops_per_failover=20,
            read_percents=(15,),
            ops_per_key=4,
            timeout_failovers=4,
        ),
    ),
    _check(
        name="restart",
        title="a restart of all nodes",
        rule="A node must save what it acknowledges or promises before it responds, and load it when it starts.",
        situations=(Situation.FULL_RESTART,),
        needs_early_keys=True,
        needs=(Sweep.why_no_total_outage,),
        families=("kill",),
        focus=ReplicationFocus(
            fault="basic-restart",
            has_low_thresholds=True,
            stop_after_faults=True,
            failovers=4,
            restarts=2,
            ops_per_failover=8,
            via="nodes",
            read_percents=(40,),
        ),
    ),
    _check(
        name=SLOW_DISKS_CHECK,
        title="syncs that take longer than a round trip",
        rule="A write must be on the disks of a majority before it is acknowledged.",
        concerns=Sweep.follows_syncs,
        focus=ReplicationFocus(
            fault="basic-slow-disks",
            failovers=8,
            ops_per_failover=10,
            via="leader",
            read_percents=(20,),
            concurrency=6,
        ),
    ),
    _leader_check(
        name="lagging-follower",
        title="a follower that lags past a snapshot, and is then needed",
        rule="A leader must bring every follower up to date, with a snapshot if it has discarded the missing entries.",
        is_rule_of_recovery=True,
        situations=(Situation.LAGGING_FOLLOWER, Situation.FOLLOWER_NEEDED, Situation.SNAPSHOT_TRANSFER),
        needs_early_keys=True,
        focus=ReplicationFocus(
            fault="basic-lagging-follower",
            failovers=10,
            ops_per_failover=18,
            via="leader",
            read_percents=(15,),
            ops_per_key=12,
            has_low_thresholds=True,
            bare_majorities=True,
        ),
    ),
    _leader_check(
        name="lost-response",
        title="a response that is lost across a change of leader",
        rule="A request whose response was lost must take effect at most once, also if it is retried with the next "
        "leader.",
        situations=(Situation.LOST_RESPONSE,),
        focus=ReplicationFocus(
            fault="basic-lost-response",
            has_low_thresholds=True,
            stop_after_faults=True,
            failovers=8,
            ops_per_failover=14,
            concurrency=18,
            via="leader",
            ops_per_key=12,
            timeout_failovers=4,
        ),
    ),
    _check(
        name="lagging-replica",
        title="a replica that misses many writes, and is then needed",
        rule="A replica that has missed writes must get them, or must not answer without them.",
        is_rule_of_recovery=True,
        situations=(Situation.LAGGING_FOLLOWER, Situation.FOLLOWER_NEEDED),
        needs_early_keys=True,
        concerns=Sweep.is_leaderless,
        needs=(Sweep.why_no_majority,),
        families=("partition",),
        focus=ReplicationFocus(
            fault="basic-lagging-replica",
            failovers=12,
            ops_per_failover=18,
            concurrency=24,
            ops_per_key=12,
            has_low_thresholds=True,
            bare_majorities=True,
        ),
    ),
    _leader_check(
        name="leader-clock",
        title="a cut-off leader whose wall clock is set back",
        rule="A lease must be measured on a monotonic clock.",
        situations=(Situation.BOTH_SIDES, Situation.LEADER_CLOCK),
        concerns=Sweep.tests_leader_clock,
        families=(CLOCK,),
        focus=ReplicationFocus(
            fault="basic-leader-clock",
            stop_after_faults=True,
            failovers=9,
            ops_per_failover=24,
            concurrency=24,
            read_percents=(65,),
            ops_per_key=200,
        ),
    ),
    _check(
        name="replaced-node",
        title="a node that is removed and added again, and then a restart of all nodes",
        rule="A new member must get all data, and every node must find the current members on its disk.",
        is_rule_of_recovery=True,
        situations=(Situation.MEMBER_REMOVED, Situation.MEMBER_ADDED),
        needs_early_keys=True,
        concerns=Sweep.changes_members,
        needs=(Sweep.why_no_failover, Sweep.why_no_new_members),
        families=("membership", "kill"),
        focus=ReplicationFocus(
            fault="basic-replaced-node",
            seconds=lambda _choices, _seed: FIRST_CHANGE_S,
            failovers=7,
            restarts=2,
            ops_per_failover=10,
            concurrency=6,
            via="leader",
            read_percents=(15,),
            has_low_thresholds=True,
            bare_majorities=True,
        ),
    ),
    _check(
        name="long-partition",
        title="a partition that outlasts failure detectors, with clients on both sides",
        rule="However long a peer is silent, the two sides of a partition must not both act alone.",
        situations=(Situation.LONG_PARTITION,),
        families=("partition",),
        focus=_LONG_PARTITION,
    ),
    _leader_check(
        name="elections",
        title="elections in a majority, while the other nodes stay away",
        rule="Any connected majority must elect a leader, whatever the terms, logs and earlier roles of its nodes.",
        is_rule_of_recovery=True,
        situations=(Situation.DEPOSED_LEADER,),
        concerns=Sweep.tests_progress,
        needs=(Sweep.why_no_outage_of_voters,),
        focus=ReplicationFocus(
            fault="basic-elections",
            seconds=partial(_stalls_s, 2),
            failovers=30,
            operations=450,
            ops_per_key=20,
        ),
    ),
    _check(
        name="failed-transfer",
        title="transfers of leadership, also to a node that stays away, and by a leader without a quorum",
        rule="A leader must hand over when it has agreed to, and must serve again if its successor does not take over.",
        is_rule_of_recovery=True,
        situations=(Situation.DEPOSED_LEADER,),
        concerns=lambda sweep: sweep.tests_progress() and sweep.transfers_leadership(),
        needs=(Sweep.why_no_requests,),
        families=("membership", "pause", "partition"),
        focus=ReplicationFocus(
            fault="basic-transfers",
            seconds=partial(_stalls_s, 2),
            failovers=22,
            operations=450,
            ops_per_key=20,
        ),
    ),
)

# -- replication

_leader_changes = partial(
    Row, group=Group.REPLICATION, needs=(Sweep.why_no_leader_changes,), has_backgrounds=True
)
#: On real time, runs are too few for more kinds, and not every machine can drop the responses to clients.
_virtual_leader_changes = partial(_leader_changes, needs=(Sweep.why_no_leader_changes, Sweep.why_not_virtual))
_CUTS = ReplicationFocus(fault="succession", follows=True, bare_majorities=True)

_LOGS = _leader_changes(
    name="leader-changes",
    title="one leader after another is cut off",
    focus=_CUTS,
)
_quorums = partial(
    Row,
    group=Group.REPLICATION,
    concerns=Sweep.is_leaderless,
    needs=(Sweep.why_no_scripts, Sweep.why_no_majority),
    has_backgrounds=True,
)
_CONTENTION = _quorums(
    name="contention",
    title="two sides of a partition compete for keys; the only node that both can reach keeps restarting",
    families=("kill",),
    focus=ReplicationFocus(
        fault="kill-bridge",
        failovers=4,
        restarts=20,
        operations=700,
        concurrency=48,
        read_percents=(50, 65),
        keys=20,
        timeout_failovers=4,
        bare_majorities=True,
    ),
)
#: The first three entries find the most bugs, and every kind comes before the further variants.
REPLICATION_ROUND = (
    _LOGS,
    replace(_LOGS, focus=replace(_CUTS, via="nodes", has_low_thresholds=True)),
    _leader_changes(
        name="moving-cuts",
        title="a partition keeps moving to the node that has just acted, such as by acknowledging a write",
        focus=replace(_CUTS, fault="partition-moving"),
    ),
    _leader_changes(
        name="restarted-voters",
        title="the other nodes restart while a new leader is cut off",
        families=("kill",),
        focus=replace(_CUTS, fault="succession-restart", nodes=(3, 3, 5)),
    ),
    _virtual_leader_changes(
        name="retries",
        title="responses to committed writes are lost, and a majority restarts before the clients can retry",
        families=("kill",),
        focus=replace(
            _CUTS,
            fault="succession-retry",
            via="leader",
            timeout_failovers=5,
            has_low_thresholds=True,
            # Enough writes for a snapshot must commit while their clients wait for a response.
            failovers=WINDOW,
            ops_per_failover=40,
            concurrency=36,
        ),
    ),
    _virtual_leader_changes(
        name="late-votes",
        title="a candidate gets its votes only after the other nodes have elected a leader",
        focus=replace(_CUTS, fault="succession-late-vote"),
    ),
    _leader_changes(
        name="stale-leaders",
        title="a leader is paused or delayed, and notices late that it was replaced",
        families=("pause",),
        focus=replace(_CUTS, fault="succession-unnoticed", nodes=(3, 3, 3, 5), ops_per_failover=20),
    ),
    replace(_LOGS, focus=replace(_CUTS, nodes=(5, 5, 3))),
    _CONTENTION,
    _quorums(
        name="changing-quorums",
        title="partitions of all shapes, also one-way, with clients on every side",
        focus=ReplicationFocus(
            fault="partition",
            fault_intensity=3,
            failovers=40,
            concurrency=24,
            follows=True,
            bare_majorities=True,
        ),
    ),
    _CONTENTION,
)

# -- timeouts

#: The heartbeats of a system that fails over make its idle time expensive.
LONG_RUN_S, LONG_RUN_WITHOUT_FAILOVER_S = (30.0, 180.0), (30.0, 360.0)


def _long_run_s(choices: Choices, seed: int) -> float:
    limits_s = LONG_RUN_WITHOUT_FAILOVER_S if why_no_failover(choices.system, choices.config) else LONG_RUN_S
    return log_uniform(Streams(seed).stream("search/time_limit_s"), *limits_s)


_LONG_RUN = replace(_LONG_PARTITION, seconds=_long_run_s, bare_majorities=True)
_long_runs = partial(Row, group=Group.TIMEOUTS, needs=(Sweep.why_not_long,))
_LEASE_CUTS = ReplicationFocus(
    fault="succession-lease",
    failovers=18,
    ops_per_failover=80,
    concurrency=36,
    read_percents=(60,),
    ops_per_key=500,
    timeout_failovers=0,
)
_LEASES = _leader_changes(
    name="leases",
    title="a leader is cut off while it may hold a lease, and clients keep using the same keys",
    group=Group.TIMEOUTS,
    families=("kill",),
    focus=_LEASE_CUTS,
)
TIMEOUTS_ROUND = (
    _LEASES,
    _long_runs(
        name="long-partitions",
        title="a partition of up to 2.5 minutes; up to 5 if the system has no failover",
        focus=_LONG_RUN,
    ),
    _LEASES,
    _long_runs(
        name="long-outages",
        title="a minority is down for up to 90 s; up to 180 s if the system has no failover",
        families=("kill",),
        focus=replace(_LONG_RUN, fault="kill-minority", fault_share=0.5, restarts=4, via="nodes"),
    ),
)

# -- members and snapshots

_interruptions = partial(Row, group=Group.MEMBERS, families=("kill", "pause"), has_backgrounds=True)
_member_changes = partial(
    _interruptions,
    concerns=Sweep.changes_members,
    needs=(Sweep.why_no_leader_changes, Sweep.why_no_new_members),
)
_CHANGES = ReplicationFocus(fault="membership-interrupted", ops_per_key=12, bare_majorities=True)
_CATCH_UP = ReplicationFocus(
    fault="snapshot-interrupted",
    ops_per_failover=10,
    concurrency=6,
    via="leader",
    read_percents=(15,),
    has_low_thresholds=True,
    bare_majorities=True,
)
_MEMBER_CHANGES = _member_changes(
    name="member-changes",
    title="changes of members overlap, are sent to a cut-off leader, or are interrupted by faults",
    needs=(Sweep.why_no_leader_changes, Sweep.why_no_new_members, Sweep.why_no_outage_of_voters),
    focus=replace(_CHANGES, has_low_thresholds=True),
)
#: With one of four nodes removed, the other voters can replace a leader that is cut off.
_CHANGES_AMONG_FOUR = replace(_MEMBER_CHANGES, focus=replace(_CHANGES, nodes=(4,)))
_TRANSFERS = _interruptions(
    name="transfers",
    title="transfers of leadership overlap, are noticed late, or are interrupted by faults",
    concerns=Sweep.transfers_leadership,
    needs=(Sweep.why_no_leader_changes, Sweep.why_no_requests),
    focus=replace(_LEASE_CUTS, fault="transfer-interrupted", ops_per_failover=60, bare_majorities=True),
)
_JOINS = _member_changes(
    name="joins",
    title="the first snapshot of a new member is interrupted",
    focus=replace(_CATCH_UP, fault="membership-snapshot"),
)
_SNAPSHOTS = _interruptions(
    name="interrupted-snapshots",
    title="the receiver or the sender of a snapshot is killed, paused or cut off",
    needs=(Sweep.why_no_leader_changes, Sweep.why_no_snapshots),
    focus=_CATCH_UP,
)
#: Clients ask the node that catches up for the latest writes. Each write has a new key, so that a dozen of them make a
#: snapshot too large for the buffers of a new connection.
_LARGE_CATCH_UP = replace(
    _CATCH_UP, follows=True, via="nodes", concurrency=18, ops_per_failover=24, payload_bytes=32 << 10
)
MEMBERS_ROUND = (
    _MEMBER_CHANGES,
    # A thread is held at each site only once, and that is wasted unless a steady leader sends a snapshot meanwhile.
    replace(_SNAPSHOTS, has_backgrounds=False),
    _TRANSFERS,
    _JOINS,
    _CHANGES_AMONG_FOUR,
    replace(_SNAPSHOTS, focus=_LARGE_CATCH_UP),
    # With a higher threshold, the snapshot may be older than the node's removal.
    replace(_JOINS, focus=replace(_LARGE_CATCH_UP, fault="membership-snapshot", threshold_steps=(1, 2))),
    _TRANSFERS,
)

# -- storage

FULL_RUNS = Row(
    name="full-runs",
    title="on `virtual`, long outages of an application's services",
    group=Group.FULL,
    concerns=lambda sweep: sweep.has_dependent_roles() and sweep.config.cluster_kind.is_traced,
)

#: One run meets a rare sequence of requests only by chance, so the basic check `requests` is not enough.
SINGLE_REQUESTS = Row(
    name="single-requests",
    title="single requests between an application's services are reset or held",
    group=Group.REQUESTS,
    concerns=lambda sweep: sweep.edition >= 1 and sweep.is_application(),
    needs=(Sweep.why_no_broken_requests, lambda sweep: sweep.why_chosen("require_effect", "upgrade_to")),
    focus=replace(_PATIENT_LOAD, fault="request"),
)

_storage = partial(Row, group=Group.STORAGE, concerns=lambda _sweep: True)
_failpoints = partial(_storage, needs=(Sweep.why_no_failpoints,))

_CRASHES = _failpoints(
    name="crashes", title="a node is killed, or a thread delayed, between two system calls"
)
_RARE_CRASHES = _failpoints(
    name="rare-crashes", title="the same, only at rare calls such as those of a snapshot"
)
_DISK_ROWS = {
    POWER_LOSS: _storage(
        name="power-losses",
        title="unsynced data is lost",
        needs=(partial(storage.why_no_disk_fault, POWER_LOSS),),
    ),
    DISK_ERROR: _storage(
        name="disk-errors",
        title="writes and syncs fail",
        needs=(partial(storage.why_no_disk_fault, DISK_ERROR),),
    ),
}
RANDOM_FAULTS = _storage(
    name="random-faults",
    title="faults at random times; replaces `crashes` where that cannot run",
    concerns=lambda sweep: bool(sweep.why_no_failpoints()),
)


def storage_round(sweep: Sweep) -> list[Row]:
    """Return the round of a sweep's storage runs. A focus whose disk fault is left out only crashes nodes."""
    disk_rows = {name: row for name, row in _DISK_ROWS.items() if not row.why_skipped(sweep)}
    crash_rows = {} if sweep.why_no_failpoints() else {"failpoint": _CRASHES, "failpoint-rare": _RARE_CRASHES}
    return [
        replace(
            disk_rows.get(focus.disk_fault) or crash_rows.get(focus.failpoint, RANDOM_FAULTS), focus=focus
        )
        for focus in storage.round_of(sweep)
    ]


ROWS = {
    row.name: row
    for row in (
        *BASIC_CHECKS,
        *REPLICATION_ROUND,
        FULL_RUNS,
        SINGLE_REQUESTS,
        _CRASHES,
        _RARE_CRASHES,
        *_DISK_ROWS.values(),
        RANDOM_FAULTS,
        *TIMEOUTS_ROUND,
        *MEMBERS_ROUND,
    )
}
