"""What the search draws from: everything at large, or conditions that belong together.

Theory of operation
    Most bugs need one or two conditions, and independent draws (`BROAD`) soon have them. For clients to see a forgotten
    vote, five must meet: restarts right after elections, no pre-votes, clients at both leaders, many writes, and reads
    from every replica. Independent draws have that once in thousands of runs. So a focus narrows the choices to those
    that put one promise of a consensus protocol to the test. None knows of a bug.

    In most of them each client keeps to its own node. A deposed leader is then asked for as long as it answers, and no
    time goes into looking for a leader, so such a run costs half as much.

Rules of this module
    1. Seeds take the focuses in turn (`ROUND`): a few dozen seeds in a row have each of them. The costly ones
       take fixed seeds out of that turn (`PERIODIC`).
    2. A value that stands several times among the choices is drawn so much more often.
    3. Workloads and options that a system does not have are left out.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

WORKLOADS: Mapping[str, int] = {
    "register": 8, "set-full": 7, "append": 3, "wr": 1, "lease": 2, "lock": 1, "lock-set": 2, "watch": 2,
    "total-queue": 1, "bank": 1, "session": 1, "counter": 1, "g2": 1, "log": 1,
}  # fmt: skip

#: Kinds that are drawn, with their weights; those in one entry go together.
MIXES: Mapping[tuple[str, ...], int] = {
    ("partition",): 4,
    ("partition-leader",): 4,
    ("partition-ring",): 4,  # who does not hear the leader can still be elected
    ("delay-then-cut",): 8,
    ("distance", "isolate-new-leader"): 3,  # many elections, each with several candidates
    ("distance", "isolate-new-leader", "duplicate"): 2,
    ("distance", "partition-leader"): 1,
    ("distance", "moving-majority"): 2,
    ("moving-majority",): 20,  # what a quorum has promised rests on one node that restarts
    ("moving-majority", "membership-hasty", "split-in-change"): 16,
    ("moving-majority", "duplicate"): 8,
    ("moving-majority", "disk"): 5,  # more is not yet on a disk when its node dies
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
    """The choices for each setting.

    Attributes:
        mixed: how many of `mixes` a run has.
        mixed_alive: the same with liveness. The last fault is the one that blocks a cluster for ever; many others would
            free it again.
        rates_hz: a bug waits for a fault at the right moment, and seldom for many operations. In the same time, runs
            of 100 operations find three times as many failures as runs of 500.
        reads: options of the workload register. A node that lacks the last entries cannot be elected, so some runs
            write seldom. In those no compare-and-set may succeed, which is no verdict, so there is none.
        options: of the system's nodes.
        option_chances: that one of its other options is drawn.
        limits: small limits of the system's nodes, for the workloads of this focus only. None keeps the default.
        depth, random_commands: the settings of these names, where the system and the user's settings allow them.
    """

    workloads: Mapping[str, int]
    mixes: Mapping[tuple[str, ...], int]
    mixed: Sequence[int] = (1, 1, 2, 2)
    mixed_alive: Sequence[int] = (1, 1, 2)
    intensities: Sequence[float] = (1.0,)
    nodes: Sequence[int] = (5, 5, 5, 5, 3, 3, 4)
    rates_hz: Sequence[float] = (20.0, 20.0, 20.0, 20.0, 20.0, 40.0, 40.0, 100.0)
    concurrencies: Sequence[int] = (5, 10, 10, 20)
    reads: Sequence[Mapping[str, int]] = ({}, {"readers": 50}, {"reads": 97, "cas": False})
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

_QUICK = {"election_timeout_ms_max": (200, 200, 300), "follower_reads": (True, True, True, False)}
_COMPACTED = {"snapshot_entries": (3, 1), "snapshot_trailing": (0,)}

#: What is committed outlives every change of leaders.
LOGS = Focus(
    workloads={"register": 1, "set-full": 1},
    mixes={("succession",): 1, ("succession", "transfer-often"): 1},
    mixed=(1,),
    mixed_alive=(1,),
    nodes=(5, 5, 3),
    rates_hz=(60.0,),
    concurrencies=(15,),
    reads=({"reads": 30, "cas": False},),
    vias=("own",),
    attempts_ms=(100,),
    session_ttls_ms=(0,),
    liveness=(False,),
    options=_QUICK | {"heartbeat_ms": (50, 120)},
    option_chances=(0.0, 0.0, 0.3),
)
#: A term has one leader.
VOTES = replace(
    LOGS,
    mixes={("succession-restart",): 3, ("succession-restart", "duplicate"): 1},
    nodes=(3, 3, 5),
    options=_QUICK | _COMPACTED | {"pre_vote": (False, True)},
)
#: What is acknowledged is on a disk.
DISKS = replace(
    LOGS, mixes={("succession-unsynced",): 1, ("moving-majority",): 1}, nodes=(3,), rates_hz=(60.0, 150.0)
)
#: A deposed leader answers no read.
READS = replace(
    LOGS,
    workloads={"register": 1},
    mixes={("succession-unnoticed",): 4, ("transfer-in-trouble",): 1},
    nodes=(3, 3, 3, 5),
    rates_hz=(150.0,),
    reads=({"readers": 50, "cas": False}, {"reads": 90, "cas": False}),
    options=_QUICK | {"lease_reads": (True, True, True, False)},
)
#: The majorities of two memberships meet.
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
    options=_QUICK | {"snapshot_entries": (3, 500), "snapshot_trailing": (0,)},
)
#: A node that lives on a snapshot answers as any other.
SNAPSHOTS = replace(
    LOGS,
    workloads={"register": 3, "lock-set": 2, "watch": 2, "log": 2},
    mixes={("succession", "transfer-often", "loss"): 2, ("partition", "transfer-often"): 1},
    nodes=(3,),
    rates_hz=(40.0,),
    concurrencies=(6,),
    vias=("nodes",),
    session_ttls_ms=(0, 0, 1000),
    options=_QUICK | _COMPACTED | {"snapshot_entries": (3, 6), "snapshot_chunk_bytes": (300, 300, 4096)},
)
#: An old message does no harm.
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
#: Any majority can go on, whatever its nodes have been through. Here none restarts, which would let it forget.
PROGRESS = replace(
    BROAD,
    workloads={"register": 1},
    mixes={("membership-hasty",): 2, ("membership", "transfer-often"): 1, ("succession", "loss"): 1},
    mixed_alive=(1,),
    intensities=(2.5,),
    rates_hz=(20.0,),
    concurrencies=(5,),
    reads=({},),
    liveness=(True,),
)
#: Every command has its specified effect, also at a limit and on a node that was restored from a snapshot.
COMMANDS = replace(
    LOGS,
    workloads={"register": 1},
    mixes={("kill", "transfer-often"): 2, ("membership-hasty", "transfer-often"): 2, ("kill-all",): 1},
    intensities=(2.5,),
    nodes=(3, 3, 5),
    rates_hz=(30.0,),
    concurrencies=(5,),
    vias=("nodes",),
    options=_QUICK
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
#: The write-ahead log recovers what was synced. Only the whole program has files.
FILES = replace(
    COMMANDS,
    # A write can be torn only while it waits for its sync.
    mixes={("torn-write", "disk-stall"): 2, ("torn-write", "succession-unsynced"): 1, ("crash", "kill"): 2},
    nodes=(3,),
    rates_hz=(60.0,),
    options=_QUICK | {"snapshot_entries": (3, 6, 15, 500), "snapshot_trailing": (0,)},
    limits={"snapshot_log_bytes": (None, 600, 2_000)},
    depth="whole",
    random_commands=False,
)

ROUND = (
    BROAD, LOGS, VOTES, BROAD, MEMBERS, READS, BROAD, DISKS, SNAPSHOTS,
    BROAD, LOGS, VOTES, BROAD, MEMBERS, READS, BROAD, ECHOES, PROGRESS, MEMBERS,
)  # fmt: skip
PERIOD = 12
#: By the remainder of a seed.
PERIODIC: Mapping[int, Focus] = {6: COMMANDS, 10: FILES}
