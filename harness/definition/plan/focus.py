"""The swarm profiles from which `harness.definition.plan.search` draws a simulated run.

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
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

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
)
#: Guarantee: a term has at most one leader.
VOTES = replace(
    LOGS,
    mixes={("succession-restart",): 3, ("succession-restart", "duplicate"): 1},
    nodes=(3, 3, 5),
    options=_FAST_ELECTIONS | _FREQUENT_SNAPSHOTS | {"pre_vote": (False, True)},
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
