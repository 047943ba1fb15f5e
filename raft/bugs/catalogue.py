"""The catalogue of seeded bugs (deliberate defects of the Raft store), and `assemble`, which switches them on.

Each `Bug` names the subclasses that implement it: of the protocol core (`core`), of the state machine (`machine`) or of
the node (`node`). `breaks` is what goes wrong, and `needs` lists the faults that expose the bug.

The bugs of `defects`, `coordination` and `transactions` are described here. The other modules of this package describe
their own bugs, in tuples such as `ELECTIONS`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import Any

from splitbrain.raft.bugs import coordination, defects, transactions
from splitbrain.raft.bugs.bug import (
    CRASH,
    DIVERGING_REPLICAS,
    EARLY_LEASE_END,
    EVEN_NODE_COUNT,
    LOST_WRITE,
    MEMBERSHIP_CHANGE,
    NO_PROGRESS,
    NON_ATOMIC_TXN,
    PARTITION,
    PAUSE,
    RESTART_OF_ALL_NODES,
    STALE_READ,
    TWO_LEADERS,
    UNEXPECTED_WRITE,
    UNRELIABLE_NETWORK,
    WATCH_GAP,
    Bug,
)
from splitbrain.raft.bugs.clients import CLIENTS
from splitbrain.raft.bugs.elections import ELECTIONS
from splitbrain.raft.bugs.equivalent import EQUIVALENT
from splitbrain.raft.bugs.membership import MEMBERSHIP
from splitbrain.raft.bugs.reads import READS
from splitbrain.raft.bugs.replication import REPLICATION
from splitbrain.raft.bugs.snapshots import SNAPSHOTS
from splitbrain.raft.kv import KeyValue
from splitbrain.raft.node import Node


def assemble(names: Iterable[str]) -> type[Node]:
    """Return a node class with the named bugs, or `Node` itself if there are none.

    >>> assemble([]) is Node
    True
    >>> assemble(["stale-read"]).core_class.__mro__[1].__name__
    'StaleRead'
    """
    bugs = [_find(name) for name in sorted(set(names))]
    if not bugs:
        return Node
    cores = [bug.core for bug in bugs if bug.core]
    machines = [bug.machine for bug in bugs if bug.machine]
    nodes = [bug.node for bug in bugs if bug.node]
    no_new_slots: dict[str, Any] = {"__slots__": ()}
    return type(
        "BuggyNode",
        (*nodes, Node),
        {
            "core_class": type("BuggyCore", (*cores, defects.UnguardedCore), no_new_slots),
            "forced_options": {name: value for bug in bugs for name, value in bug.options.items()},
            "machine_class": type("BuggyKeyValue", (*machines, KeyValue), no_new_slots),
        },
    )


def _find(name: str) -> Bug:
    if name not in BUGS:
        raise ValueError(f"unknown seeded bug {name!r}; known: {', '.join(BUGS)}")
    return BUGS[name]


_ALL = (
    Bug(
        name="stale-read",
        summary="the leader answers reads from its memory without confirming that it still leads",
        breaks=(STALE_READ,),
        needs=(PARTITION,),
        reference="etcd-io/etcd#741; hashicorp/consul#54; Ongaro's Raft thesis, section 6.4",
        core=defects.StaleRead,
    ),
    Bug(
        name="read-before-own-commit",
        summary="a new leader serves reads before an entry of its own term is committed",
        breaks=(STALE_READ,),
        needs=(PARTITION, CRASH),
        reference="etcd-io/etcd#7331; tikv/tikv#6340; Ongaro's Raft thesis, section 6.4",
        core=defects.ReadBeforeOwnCommit,
    ),
    Bug(
        name="read-round-reused",
        summary=(
            "the leader accepts a response to an old heartbeat as confirmation of its leadership for a "
            "later read"
        ),
        breaks=(STALE_READ,),
        needs=(PARTITION, PAUSE),
        reference="etcd-io/raft#397; etcd-io/etcd#20418",
        core=defects.ReadRoundReused,
    ),
    Bug(
        name="read-quorum-short",
        summary="the leader serves a read while it is still one confirmation short of a majority",
        breaks=(STALE_READ,),
        needs=(PARTITION,),
        reference="openraft d60f1e85",
        core=defects.ReadQuorumShort,
    ),
    Bug(
        name="vote-not-persisted",
        summary="a vote is granted without being persisted",
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(CRASH,),
        reference="bakwc/PySyncObj#84; vesoft-inc/nebula#3415; Raft paper, Figure 2",
        core=defects.VoteNotPersisted,
    ),
    Bug(
        name="term-not-persisted",
        summary="the term is not persisted: a restarted node starts at term 0",
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(RESTART_OF_ALL_NODES, PARTITION),
        reference="bakwc/PySyncObj#201; wenweihu86/raft-java#57",
        core=defects.TermNotPersisted,
    ),
    Bug(
        name="duplicate-vote-counted",
        summary="a candidate counts a duplicated vote reply as a second vote",
        breaks=(TWO_LEADERS,),
        needs=(UNRELIABLE_NETWORK,),
        reference="xnnyygn/xraft#27; jgroups-extras/jgroups-raft#24",
        core=defects.DuplicateVoteCounted,
    ),
    Bug(
        name="stale-vote-reply-counted",
        summary="a candidate counts a vote from an earlier term",
        breaks=(TWO_LEADERS,),
        needs=(UNRELIABLE_NETWORK,),
        reference="andreev-io/little-raft#44",
        core=defects.StaleVoteReplyCounted,
    ),
    Bug(
        name="vote-twice",
        summary="a follower grants its vote to every candidate, even twice in one term",
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(PARTITION,),
        reference="Raft paper, Figure 2, RequestVote rule 2",
        core=defects.DoubleVote,
    ),
    Bug(
        name="vote-cleared-same-term",
        summary="a candidate that steps down within its term forgets that it has voted",
        breaks=(TWO_LEADERS,),
        needs=(UNRELIABLE_NETWORK,),
        reference="microsoft/CCF#8094; ktoso/akka-raft#56",
        core=defects.VoteClearedSameTerm,
    ),
    Bug(
        name="uptodate-wrong-order",
        summary="voters compare logs by length first, instead of by last term first",
        breaks=(LOST_WRITE,),
        needs=(PARTITION, CRASH),
        reference="openraft a48a3282; Raft paper, section 5.4.1",
        core=defects.LengthFirstLogComparison,
    ),
    Bug(
        name="uptodate-skipped",
        summary="a voter grants its vote in a new term without checking that the candidate's log is up to date",
        breaks=(LOST_WRITE,),
        needs=(PARTITION,),
        reference="Raft paper, section 5.4.1",
        core=defects.SkippedLogComparison,
    ),
    Bug(
        name="commit-prior-term",
        summary="an entry of an earlier term is committed by counting its replicas",
        breaks=(LOST_WRITE, DIVERGING_REPLICAS),
        needs=(PARTITION, CRASH),
        reference="logcabin/logcabin#44; bakwc/PySyncObj#169; canonical/raft#220; Raft paper, Figure 8",
        core=defects.PriorTermCommit,
        node=defects.PendingWritesKeptNode,
    ),
    Bug(
        name="ack-before-majority",
        summary=(
            "a write is acknowledged and applied as soon as it is on the leader's disk, before a majority has it"
        ),
        breaks=(LOST_WRITE,),
        needs=(PARTITION, CRASH),
        reference="RedisLabs/redisraft#14; Raft paper, section 5.3",
        core=defects.AckBeforeMajority,
    ),
    Bug(
        name="quorum-one-short",
        summary="an entry is committed while it is still one replica short of a majority",
        breaks=(LOST_WRITE,),
        needs=(PARTITION, CRASH),
        reference="hashicorp/raft 163a55f; Raft paper, section 5.3",
        core=defects.QuorumOneShort,
    ),
    Bug(
        name="quorum-even-off-by-one",
        summary="with an even number of nodes, exactly half counts as a majority",
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(PARTITION, EVEN_NODE_COUNT),
        reference="hashicorp/raft 163a55f",
        core=defects.QuorumEvenOffByOne,
    ),
    Bug(
        name="truncate-without-conflict",
        summary=(
            "a follower removes all entries after prev_index before it appends new ones, even if none of them "
            "conflicts"
        ),
        breaks=(LOST_WRITE,),
        needs=(UNRELIABLE_NETWORK, CRASH),
        reference="hashicorp/raft 0f31a01; openraft 9540c904; Raft paper, section 5.3",
        core=defects.TruncationWithoutConflict,
    ),
    Bug(
        name="follower-commits-unchecked",
        summary="a follower adopts the leader's commit index before it knows that the logs agree",
        breaks=(DIVERGING_REPLICAS,),
        needs=(PARTITION,),
        reference="Raft paper, Figure 2, AppendEntries rule 5",
        core=defects.UncheckedFollowerCommit,
    ),
    Bug(
        name="stale-suffix-retained",
        summary=(
            "a follower keeps entries that conflict with the leader's log, and appends the leader's "
            "later entries after them"
        ),
        breaks=(DIVERGING_REPLICAS, LOST_WRITE),
        needs=(PARTITION,),
        reference="microsoft/CCF#2803; Raft paper, section 5.3",
        core=defects.StaleSuffixRetained,
    ),
    Bug(
        name="ack-before-fsync",
        summary=(
            "votes and acknowledgements are sent before the data is synced; the disk is synced only five times a "
            "second"
        ),
        breaks=(LOST_WRITE, TWO_LEADERS),
        needs=(CRASH,),
        reference="tikv/tikv#994; bakwc/PySyncObj#84; nats-io/nats-server#7564",
        core=defects.AckBeforeFsync,
        node=defects.PeriodicSyncNode,
    ),
    Bug(
        name="never-syncs",
        summary="writes are never synced: a crash loses the log",
        breaks=(LOST_WRITE, TWO_LEADERS),
        needs=(CRASH,),
        reference="bakwc/PySyncObj#84; goraft/raft#150",
        node=defects.NoSyncNode,
    ),
    Bug(
        name="retry-not-deduped",
        summary="a retried write is applied again",
        breaks=(UNEXPECTED_WRITE,),
        needs=(PARTITION, CRASH, UNRELIABLE_NETWORK),
        reference="etcd-io/jetcd#1444; etcd-io/etcd#14890; Ongaro's Raft thesis, section 6.3",
        machine=defects.RetryNotDeduped,
    ),
    Bug(
        name="definite-error-for-maybe",
        summary="a deposed leader reports a definite failure for writes that may still be committed",
        breaks=(UNEXPECTED_WRITE,),
        needs=(PARTITION,),
        reference="RedisLabs/redisraft#23; hashicorp/raft#561",
        node=defects.DefiniteErrorForUnknownOutcome,
    ),
    Bug(
        name="prevote-counted-as-vote",
        summary="a candidate counts a pre-vote as a real vote",
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(UNRELIABLE_NETWORK, PARTITION),
        reference="canonical/raft#196",
        core=defects.PreVoteCountedAsVote,
    ),
    Bug(
        name="lease-too-long",
        summary=(
            "a leader's read lease is longer than the election timeout, so a new leader can be elected "
            "during the lease"
        ),
        breaks=(STALE_READ,),
        needs=(PARTITION, UNRELIABLE_NETWORK, PAUSE),
        reference="tikv/tikv#964; sofastack/sofa-jraft#34; Ongaro's Raft thesis, section 6.4.1",
        core=defects.LeaseTooLong,
        options={"lease_reads": True},
    ),
    Bug(
        name="session-not-in-snapshot",
        summary="a snapshot stores the keys and values, but not the client sessions that detect retried writes",
        breaks=(UNEXPECTED_WRITE, DIVERGING_REPLICAS),
        needs=(CRASH, PARTITION),
        reference="logcabin 445f383; Ongaro's Raft thesis, section 6.3",
        machine=defects.SessionNotInSnapshot,
        options={"snapshot_entries": 8, "snapshot_trailing": 0},
    ),
    Bug(
        name="config-not-rolled-back",
        summary="a membership configuration stays active after its log entry was truncated",
        breaks=(TWO_LEADERS, NO_PROGRESS),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="camunda/camunda#57393; canonical/raft#250; Raft paper, section 6",
        core=defects.ConfigNotRolledBack,
    ),
    Bug(
        name="joint-one-majority",
        summary=("during joint consensus, only the new voters need a majority; the old voters are ignored"),
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="Raft paper, section 6; etcd-io/raft e515a67",
        core=defects.SingleMajorityInJointConfig,
    ),
    Bug(
        name="lease-expired-locally",
        summary="each node ends leases by its own timer, without an entry in the log",
        breaks=(EARLY_LEASE_END, DIVERGING_REPLICAS),
        needs=(PARTITION,),
        reference="etcd-io/etcd#12528; etcd-io/etcd#15247",
        node=coordination.LeaseExpiredLocally,
    ),
    Bug(
        name="keep-alive-not-replicated",
        summary="the leader renews a lease only in its own memory, so the next leader treats the lease as expired",
        breaks=(EARLY_LEASE_END,),
        needs=(PARTITION, CRASH),
        reference="etcd-io/etcd#2660; etcd-io/etcd#15247",
        node=coordination.KeepAliveNotReplicated,
    ),
    Bug(
        name="session-expiry-not-replicated",
        summary="each node forgets client sessions by its own timer, without an entry in the log",
        breaks=(UNEXPECTED_WRITE, DIVERGING_REPLICAS),
        needs=(PARTITION,),
        reference="Ongaro's Raft thesis, section 6.3",
        node=coordination.SessionExpiryNotReplicated,
    ),
    Bug(
        name="watch-gap",
        summary=(
            "a node that restores a snapshot loses the earlier change events, and does not tell watchers that "
            "they missed events"
        ),
        breaks=(WATCH_GAP,),
        needs=(CRASH, PARTITION),
        reference="etcd-io/etcd#18089; etcd-io/etcd#19179",
        machine=coordination.WatchGap,
        options={"snapshot_entries": 8, "snapshot_trailing": 0},
    ),
    Bug(
        name="guards-unchecked",
        summary="a transaction is applied even if its conditions do not hold",
        breaks=(NON_ATOMIC_TXN,),
        needs=(),
        reference="Berenson et al. 1995, P4 (lost update)",
        machine=transactions.GuardsUnchecked,
    ),
    Bug(
        name="txn-in-two-parts",
        summary=(
            "a transaction's first write is applied at once, but its other writes only after the next "
            "log entry"
        ),
        breaks=(NON_ATOMIC_TXN,),
        needs=(),
        reference="Bailis et al. 2014 (fractured reads)",
        machine=transactions.TxnInTwoParts,
    ),
    *ELECTIONS,
    *REPLICATION,
    *READS,
    *CLIENTS,
    *SNAPSHOTS,
    *MEMBERSHIP,
    *EQUIVALENT,
)

BUGS: Mapping[str, Bug] = MappingProxyType({bug.name: bug for bug in _ALL})
"""Every seeded bug by its name."""
