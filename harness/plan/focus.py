"""Swarm profiles: the kinds of run in a sweep, for the simulator and for real servers.

`harness.plan.search` draws a simulated run from a profile, and `harness.plan.profiles` a run on real servers.

Most bugs need one or two conditions, which independent draws (`BROAD`) soon produce. But consider a Raft node that
forgets its vote when it restarts. For clients to observe that bug, five conditions must coincide: restarts right after
elections, no pre-vote, clients at both leaders, many writes, and reads from every replica. Independent draws give that
once in thousands of runs. So each other profile (a `Focus`) narrows the choices to those that test one guarantee of a
consensus protocol. No profile targets a particular bug.

In most profiles each client stays with its own node (`vias=("own",)`). A deposed leader then gets requests for as long
as it responds, and clients spend no time searching for the leader, which halves the cost of a run.

Simulated seeds cycle through `ROUND`, so a few dozen consecutive seeds cover all its profiles. The expensive profiles
replace fixed seeds of that cycle (`PERIODIC`). A value that is repeated in a list of choices is drawn proportionally
more often. Workloads and options that a system lacks are skipped. `splitbrain faults` describes the kinds of fault.

Seeds on real servers cycle through `FAILPOINT_ROUND` on virtual time, and otherwise through `TIMED_ROUND`. If the
system fails over, every other seed comes from `LEADER_ROUND`, scaled to the failover time.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from splitbrain.harness.config.system_profiles import DISK_ERROR, LARGE_BYTES, MEDIUM_BYTES, POWER_LOSS

#: In `Focus.faults`, this stands for one of the adapter's own.
ADAPTER_FAULT = "adapter"

#: The weight of each workload.
WORKLOADS: Mapping[str, int] = {
    "register": 8, "set-full": 7, "append": 3, "wr": 1, "lease": 2, "lock": 1, "lock-set": 2, "watch": 2,
    "total-queue": 1, "bank": 1, "session": 1, "counter": 1, "g2": 1, "log": 1,
}  # fmt: skip

#: The weight of each fault mix, which is a set of fault kinds that are drawn together.
MIXES: Mapping[tuple[str, ...], int] = {
    ("partition",): 4,
    ("partition-leader",): 4,
    ("partition-ring",): 4,  # a node that is cut off from the leader can still be elected
    ("delay-then-cut",): 8,
    ("distance", "isolate-new-leader"): 3,  # many elections, each with several candidates
    ("distance", "isolate-new-leader", "duplicate"): 2,
    ("distance", "partition-leader"): 1,
    ("distance", "moving-majority"): 2,
    ("moving-majority",): 20,  # a quorum's promise depends on a single node, which restarts
    ("moving-majority", "membership-hasty", "split-in-change"): 16,
    ("moving-majority", "duplicate"): 8,
    ("moving-majority", "disk"): 5,  # a node has more unsynced data when it dies
    ("isolate-new-leader",): 2,
    ("succession",): 4,
    ("succession-unsynced",): 2,
    ("succession-unnoticed",): 1,
    ("stragglers",): 2,
    ("transfer-often",): 2,
    ("kill",): 4,
    ("kill-all",): 2,
    ("kill-new-leader",): 1,
    ("kill-in-snapshot",): 1,
    ("crash",): 1,
    ("torn-write",): 1,
    ("pause",): 2,
    ("slow",): 1,
    ("latency",): 1,
    ("jitter",): 1,
    ("loss",): 2,
    ("duplicate",): 2,
    ("reorder",): 2,
    ("disk",): 1,
    ("clock",): 1,
    ("transfer",): 1,
    ("transfer-in-trouble",): 4,
    ("membership", "partition-in-joint"): 3,
    ("membership", "partition-leader", "kill"): 1,
    ("membership-hasty", "split-in-change"): 8,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Focus:
    """A swarm profile: the choices for each setting.

    Attributes:
        workloads, mixes: the weights of workloads and of fault mixes.
        mix_counts: the number of fault mixes in a run.
        liveness_mix_counts: the same for a run that checks liveness. It is lower, because the check finds only a
            cluster that is still stuck at the end, and further faults would often free it.
        intensities: factors on the frequency of faults.
        nodes, concurrencies, vias, attempts_ms, session_ttls_ms, liveness: values for the `Config` fields `nodes`,
            `concurrency`, `via`, `attempt_timeout_ms`, `session_ttl_ms` and `liveness`.
        rates_hz: operations per second. A bug usually needs a well-timed fault rather than many operations: in the same
            time, runs of 100 operations find three times as many failures as runs of 500.
        register_options: options of the register workload. Some runs rarely write, so that a lagging node still has
            the latest entries and can be elected. Those runs omit cas, because the verdict is unknown if no cas
            succeeds.
        options: values for options of the system's nodes.
        option_chances: the probability of drawing each of the system's other options.
        limits: small resource limits for the system's nodes, used only if the workload is drawn too. None keeps the
            default.
        depth, random_commands: the settings of the same names, if the system and the user's settings allow them.

    These apply only to real servers:
        ops_per_key: for registers. A later write to a key would hide the loss of its value.
        timeout_failovers: the least timeout of an operation, as a multiple of the failover time.
        has_low_thresholds: whether the adapter's `option_values` take their lowest values, in place of `options`.
        bare_majorities: the setting of that name, if the system fails over.
        needs: a default fault without which the mixes do not apply to a system.
        failpoint: a kind of failpoint, for a short run on virtual time.
        operations: the number of operations in such a run.
        inserts: whether such a run of registers mostly writes new keys, instead of updating a few.
        faults: without `mixes`, the default faults to keep. Empty keeps none beside a failpoint, and otherwise all.
        payload_bytes: the size of the largest values, if the system takes payloads.
        disk_fault: `POWER_LOSS` or `DISK_ERROR`, which is injected if the system promises to survive it.
        load: the index of a full run's load in `harness.plan.profiles.LOADS`; None keeps the configured one.
    """

    workloads: Mapping[str, int] = field(default_factory=dict)
    mixes: Mapping[tuple[str, ...], int] = field(default_factory=dict)
    mix_counts: Sequence[int] = (1, 1, 2, 2)
    liveness_mix_counts: Sequence[int] = (1, 1, 2)
    intensities: Sequence[float] = (1.0,)
    nodes: Sequence[int] = (5, 5, 5, 5, 3, 3, 4)
    rates_hz: Sequence[float] = (20.0, 20.0, 20.0, 20.0, 20.0, 40.0, 40.0, 100.0)
    concurrencies: Sequence[int] = (5, 10, 10, 20)
    register_options: Sequence[Mapping[str, int]] = ({}, {"readers": 50}, {"reads": 97, "cas": False})
    vias: Sequence[str] = ("nodes", "nodes", "leader", "mixed")
    attempts_ms: Sequence[int] = (100, 350, 350)
    session_ttls_ms: Sequence[int] = (0, 0, 0, 0, 200, 1000)
    liveness: Sequence[bool] = (False, True)
    options: Mapping[str, Sequence[Any]] = field(default_factory=dict)
    option_chances: Sequence[float] = (0.0, 0.5, 0.9)
    limits: Mapping[str, Sequence[int | None]] = field(default_factory=dict)
    depth: str = "fast"
    random_commands: bool = False

    ops_per_key: int = 6
    timeout_failovers: float = 0.0
    has_low_thresholds: bool = False
    bare_majorities: bool = False
    needs: str = "partition"
    failpoint: str = ""
    operations: int = 180
    inserts: bool = False
    faults: tuple[str, ...] = ()
    payload_bytes: int = 0
    disk_fault: str = ""
    load: int | None = None


BROAD = Focus(workloads=WORKLOADS, mixes=MIXES)

_FAST_ELECTIONS = {"election_timeout_ms_max": (200, 200, 300), "follower_reads": (True, True, True, False)}
_FREQUENT_SNAPSHOTS = {"snapshot_entries": (3, 1), "snapshot_trailing": (0,)}

#: Guarantee: committed entries survive every change of leader.
LOGS = Focus(
    workloads={"register": 1, "set-full": 1},
    mixes={("succession",): 1, ("succession", "transfer-often"): 1},
    mix_counts=(1,),
    liveness_mix_counts=(1,),
    nodes=(5, 5, 3),
    rates_hz=(60.0,),
    concurrencies=(15,),
    register_options=({"reads": 30, "cas": False},),
    vias=("own",),
    attempts_ms=(100,),
    session_ttls_ms=(0,),
    liveness=(False,),
    options=_FAST_ELECTIONS | {"heartbeat_ms": (50, 120)},
    option_chances=(0.0, 0.0, 0.3),
    timeout_failovers=2.0,
    bare_majorities=True,
)
#: Guarantee: a term has at most one leader.
VOTES = replace(
    LOGS,
    mixes={("succession-restart",): 3, ("succession-restart", "duplicate"): 1},
    nodes=(3, 3, 5),
    options=_FAST_ELECTIONS | _FREQUENT_SNAPSHOTS | {"pre_vote": (False, True)},
    needs="kill",
)
#: Guarantee: acknowledged data is durable.
DISKS = replace(
    LOGS, mixes={("succession-unsynced",): 1, ("moving-majority",): 1}, nodes=(3,), rates_hz=(60.0, 150.0)
)
#: Guarantee: a deposed leader serves no reads.
READS = replace(
    LOGS,
    workloads={"register": 1},
    mixes={("succession-unnoticed",): 4, ("transfer-in-trouble",): 1},
    nodes=(3, 3, 3, 5),
    rates_hz=(150.0,),
    register_options=({"readers": 50, "cas": False}, {"reads": 90, "cas": False}),
    options=_FAST_ELECTIONS | {"lease_reads": (True, True, True, False)},
    ops_per_key=40,
    needs="pause",
)
#: Guarantee: the majorities of consecutive memberships intersect.
MEMBERS = replace(
    LOGS,
    mixes={
        ("membership-hasty", "split-in-change", "moving-majority"): 3,
        ("membership-hasty", "moving-majority"): 1,
        ("membership-hasty", "split-in-change", "succession"): 1,
        ("membership-hasty", "split-in-change"): 1,
        ("membership-hasty", "partition-halves"): 1,
    },
    nodes=(5,),
    options=_FAST_ELECTIONS | {"snapshot_entries": (3, 500), "snapshot_trailing": (0,)},
)
#: Guarantee: a node that was restored from a snapshot behaves like any other.
SNAPSHOTS = replace(
    LOGS,
    workloads={"register": 3, "lock-set": 2, "watch": 2, "log": 2},
    mixes={("succession", "transfer-often", "loss"): 2, ("partition", "transfer-often"): 1},
    nodes=(3,),
    rates_hz=(40.0,),
    concurrencies=(6,),
    vias=("nodes",),
    session_ttls_ms=(0, 0, 1000),
    options=_FAST_ELECTIONS
    | _FREQUENT_SNAPSHOTS
    | {"snapshot_entries": (3, 6), "snapshot_chunk_bytes": (300, 300, 4096)},
    has_low_thresholds=True,
)
#: Guarantee: stale messages are harmless.
ECHOES = replace(
    VOTES,
    nodes=(3, 5),
    mixes={
        ("stragglers", "succession", "duplicate"): 2,
        ("stragglers", "transfer-often", "duplicate"): 2,
        ("stragglers", "transfer-often", "partition-halves"): 1,
        ("stragglers", "moving-majority", "duplicate"): 2,
    },
)
#: Guarantee: any majority can make progress. No node restarts here, since that would clear the state that blocks it.
PROGRESS = replace(
    BROAD,
    workloads={"register": 1},
    mixes={("membership-hasty",): 2, ("membership", "transfer-often"): 1, ("succession", "loss"): 1},
    liveness_mix_counts=(1,),
    intensities=(2.5,),
    rates_hz=(20.0,),
    concurrencies=(5,),
    register_options=({},),
    liveness=(True,),
)
#: Guarantee: every command has its specified effect, also at a limit and after a restore from a snapshot.
COMMANDS = replace(
    LOGS,
    workloads={"register": 1},
    mixes={("kill", "transfer-often"): 2, ("membership-hasty", "transfer-often"): 2, ("kill-all",): 1},
    intensities=(2.5,),
    nodes=(3, 3, 5),
    rates_hz=(30.0,),
    concurrencies=(5,),
    vias=("nodes",),
    options=_FAST_ELECTIONS
    | {"snapshot_entries": (15, 40), "snapshot_trailing": (0, 5), "lease_reads": (False, True)},
    limits={
        "state_bytes_max": (None, 3_000, 4_500),
        "leases_max": (None, 3),
        "watch_events_max": (None, 3, 10),
        "watch_events_bytes_max": (None, None, 2_000),
        "watches_max": (None, 1),
        "pending_reads_max": (None, None, 2),
        "bytes_per_append_max": (None, 100),
        "inflight_bytes_max": (None, 300),
        "snapshot_trailing_bytes": (None, 200),
    },
    random_commands=True,
)
#: Guarantee: the write-ahead log recovers all synced data. Only full-stack simulation (depth `whole`) has files.
FILES = replace(
    COMMANDS,
    # A write can be torn only while it waits for its sync.
    mixes={("torn-write", "disk-stall"): 2, ("torn-write", "succession-unsynced"): 1, ("crash", "kill"): 2},
    nodes=(3,),
    rates_hz=(60.0,),
    options=_FAST_ELECTIONS | {"snapshot_entries": (3, 6, 15, 500), "snapshot_trailing": (0,)},
    limits={"snapshot_log_bytes": (None, 600, 2_000)},
    depth="whole",
    random_commands=False,
)

ROUND = (
    BROAD, LOGS, VOTES, BROAD, MEMBERS, READS, BROAD, DISKS, SNAPSHOTS,
    BROAD, LOGS, VOTES, BROAD, MEMBERS, READS, BROAD, ECHOES, PROGRESS, MEMBERS,
)  # fmt: skip
PERIOD = 12
#: Profiles that replace the one from `ROUND`, keyed by `seed % PERIOD`.
PERIODIC: Mapping[int, Focus] = {6: COMMANDS, 10: FILES}

#: Three real servers cost about half as much as five, and their majorities always barely overlap.
_SMALL_LOGS = replace(LOGS, nodes=(3,))
LEADER_ROUND = (_SMALL_LOGS, SNAPSHOTS, _SMALL_LOGS, VOTES, LOGS, _SMALL_LOGS, READS)
#: Guarantee: a retried request takes effect once, also on a node that was restored from a snapshot.
_RETRIES = replace(
    _SMALL_LOGS,
    mixes={("succession-retry",): 1},
    vias=("leader",),
    timeout_failovers=5.0,
    has_low_thresholds=True,
    needs="kill",
)
#: Guarantee: a vote counts only in its own term.
_LATE_VOTES = replace(_SMALL_LOGS, mixes={("succession-late-vote",): 1})
#: On real time, runs are too few for more kinds, and not every machine can drop the responses to clients.
VIRTUAL_LEADER_ROUND = (*LEADER_ROUND, _RETRIES, _LATE_VOTES)

#: Guarantee: a crash between any two system calls loses nothing. Each operation costs CPU time. Races and snapshots
#: need many; a crash needs few, which leaves time for more crashes.
_CRASHES, _RARE_CRASHES = Focus(failpoint="failpoint"), Focus(failpoint="failpoint-rare")
FAILPOINT_ROUND = (
    replace(_CRASHES, payload_bytes=LARGE_BYTES, inserts=True),
    replace(_CRASHES, operations=300, disk_fault=DISK_ERROR, inserts=True),
    replace(
        _RARE_CRASHES, operations=600, faults=("partition",), payload_bytes=MEDIUM_BYTES, bare_majorities=True
    ),
    replace(_CRASHES, payload_bytes=LARGE_BYTES, disk_fault=POWER_LOSS, inserts=True),
    replace(_CRASHES, faults=(ADAPTER_FAULT,), payload_bytes=MEDIUM_BYTES, inserts=True),
    replace(_CRASHES, operations=300, faults=("pause", "latency")),
    replace(_RARE_CRASHES, operations=300, payload_bytes=LARGE_BYTES, inserts=True),
    replace(_CRASHES, payload_bytes=LARGE_BYTES, disk_fault=DISK_ERROR),
    replace(
        _CRASHES, faults=("partition", "kill"), payload_bytes=MEDIUM_BYTES, inserts=True, bare_majorities=True
    ),
    replace(_CRASHES, faults=("partition",), disk_fault=POWER_LOSS),
)
#: A run of full length, with the configured faults and load.
FULL_RUN = Focus()
#: A slow system has time for only two faults of each kind, so most seeds concentrate on one or two kinds. Restarting
#: all nodes during a partition exposes what they had persisted, since no running node can supply it.
_TIMED_FAULTS = ((), ("partition", "kill-all"), ("pause", "latency"), ("kill",))
_TIMED_PAYLOADS = {1: LARGE_BYTES, 4: MEDIUM_BYTES, 11: LARGE_BYTES, 16: MEDIUM_BYTES}
_TIMED_DISK_FAULTS = {4: POWER_LOSS, 8: DISK_ERROR, 12: POWER_LOSS, 16: DISK_ERROR}
#: Each of the five loads with each choice of faults.
TIMED_ROUND = tuple(
    Focus(
        load=number % 5,
        faults=_TIMED_FAULTS[number % 4],
        payload_bytes=_TIMED_PAYLOADS.get(number, 0),
        disk_fault=_TIMED_DISK_FAULTS.get(number, ""),
    )
    for number in range(20)
)
