"""The situations in which replication is put to the test."""

from __future__ import annotations

from enum import StrEnum

#: The basic check that needs no recovery times, and runs before they are measured.
NO_FAULTS_CHECK = "no-faults"
#: The same for an application on virtual time.
REQUESTS_CHECK = "requests"
#: The one that only some systems get, in addition to the opening checks.
SLOW_DISKS_CHECK = "slow-disks"
#: A virtual sweep opens with so many basic checks, which find the shallow bugs soonest, and then so many replication
#: seeds. Those find most other bugs, and cost less than a storage seed with its restarts.
OPENING_CHECKS, OPENING_SEEDS = 5, 3
#: The edition of the order in which seeds get their kinds of run. A resumed sweep keeps its own. 1 added
#: `single-requests`, and 2 the seeds with four nodes and with packed faults.
SEED_ORDER = 2


class Situation(StrEnum):
    """A situation, by the name under which results count it; see `harness.run.checks.coverage.situations`."""

    DEPOSED_LEADER = "live-leaders-deposed"
    BOTH_SIDES = "clients-on-both-sides"
    PENDING_WRITES = "pending-writes"
    FULL_RESTART = "restarts-of-all-nodes"
    LAGGING_FOLLOWER = "lagging-followers"
    FOLLOWER_NEEDED = "lagging-followers-needed"
    SNAPSHOT_TRANSFER = "snapshot-transfers"
    LOST_RESPONSE = "lost-responses"
    BARE_MAJORITIES = "bare-majority-checks"
    LONG_PARTITION = "long-partitions"
    LEADER_CLOCK = "leader-clock-steps"
    MEMBER_REMOVED = "removed-members"
    MEMBER_ADDED = "added-members"
    LEADER_TRANSFER = "leadership-transfers"
    SNAPSHOT_INTERRUPTED = "interrupted-snapshots"


#: What to say if a situation that a basic check needs did not arise.
NOT_REACHED = {
    Situation.DEPOSED_LEADER: "no leader was replaced while it was running",
    Situation.BOTH_SIDES: "no request reached the cut-off leader after its successor had acknowledged a write",
    Situation.PENDING_WRITES: "no leader was replaced, and reconnected, while it had an unacknowledged write",
    Situation.FULL_RESTART: "no write was acknowledged before the restart, or nothing was answered after it",
    Situation.LAGGING_FOLLOWER: "too few writes were acknowledged while a minority was cut off",
    Situation.FOLLOWER_NEEDED: "a node lagged, but no later write depended on it",
    Situation.SNAPSHOT_TRANSFER: (
        "a follower lagged and was then needed, but it logged no snapshot; list a low threshold in the adapter's "
        "`option_values`, or set its `snapshot_patterns`"
    ),
    Situation.LOST_RESPONSE: "no response to a write was dropped before a change of leader",
    Situation.LONG_PARTITION: "no requests reached both sides late in a long partition",
    Situation.LEADER_CLOCK: "no leader was seen to read a stepped clock while it was cut off",
    Situation.MEMBER_REMOVED: "no removal of a node was accepted and showed in `voters`; `splitbrain verify` shows why",
    Situation.MEMBER_ADDED: "a node was removed, but it did not become a voter again; `splitbrain verify` shows why",
}
