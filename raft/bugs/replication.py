"""Seeded bugs (deliberate defects) in log replication and commitment.

Each class overrides one decision of the protocol core (`Core`) or of the node (`Node`). `REPLICATION`, at the end,
gives each bug its name, what it `breaks`, and the faults that it `needs`.

Terms
    `Progress` is what the leader knows of one follower. The leader *probes* a follower, one message at a time, until it
    finds where their logs agree. The *in-flight window* limits the messages that are not acknowledged yet.
    `log.offset` is the last index that was compacted into a snapshot.
    `_hold_until_durable` decides whether a message waits for the disk's sync. The leader acknowledges its own entries
    by such a message to itself.
    `BasicRaftCore` lacks PreVote, CheckQuorum and leader stickiness, and `PeriodicSyncNode` syncs only five times a
    second. Both make some bugs easier to reach.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from splitbrain.raft.bugs.bug import (
    CRASH,
    DAMAGED_DISK,
    DIVERGING_REPLICAS,
    LOST_WRITE,
    NO_PROGRESS,
    PARTITION,
    UNRELIABLE_NETWORK,
    Bug,
)
from splitbrain.raft.bugs.defects import BasicRaftCore, PeriodicSyncNode
from splitbrain.raft.core import AppendEntries, AppendReply, Core, Entry, Leader, Message
from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.types import Index, NodeId, Term
from splitbrain.raft.node import Node

NEVER_ACKED_INDEX: Index = 1 << 62  # an index that no follower ever acknowledges


class AckOfOwnLastIndex(Core):
    """A follower acknowledges its whole log, including entries that the leader does not have.

    As in the systems that had the bug, a new leader probes with empty messages. The correct store's first message
    carries an entry, which would truncate the follower's stale entries before they are acknowledged.
    """

    __slots__ = ()

    def _acked_index(self, append: AppendEntries) -> Index:
        del append
        return self.log.last_index

    def _send_append(self, peer: NodeId, progress: Progress, count_max: int) -> None:
        super()._send_append(peer, progress, 0 if progress.probing else count_max)

    def _on_append_reply(self, reply: AppendReply) -> None:
        """Limit an acknowledgement to the length of the leader's log."""
        capped_index = min(reply.index, self.log.last_index)
        super()._on_append_reply(msgspec.structs.replace(reply, index=capped_index) if reply.ok else reply)


class MismatchAcked(Core):
    """A follower whose log fails the consistency check acknowledges the message anyway."""

    __slots__ = ()

    def _reply(self, append: AppendEntries, *, ok: bool, index: Index) -> None:
        del ok
        super()._reply(append, ok=True, index=index)


class IndexOnlyConsistencyCheck(Core):
    """The consistency check requires an entry at `prev_index`, but ignores its term."""

    __slots__ = ()

    def _log_matches(self, append: AppendEntries) -> bool:
        return self.log.term(append.prev_index) is not None


class CompactedPrefixAsConflict(Core):
    """A follower treats a message that starts in its compacted prefix as a conflict, and truncates its log."""

    __slots__ = ()

    def _on_append_entries(self, append: AppendEntries) -> None:
        if append.prev_index < self.log.offset < self.log.last_index:
            self._truncate_from(self.log.offset + 1)
        super()._on_append_entries(append)


class PastProgressCore(Core):
    """A base of `ProgressOfEarlierTerm` that adds one attribute: the match indexes from when this node last led."""

    __slots__ = ("past_match_indexes",)

    past_match_indexes: Mapping[NodeId, Index]


class ProgressOfEarlierTerm(BasicRaftCore, PastProgressCore):
    """A re-elected leader reuses its followers' match indexes from its earlier term."""

    __slots__ = ()

    def _become_leader(self) -> None:
        super()._become_leader()
        assert isinstance(self.role, Leader)
        for name, index in getattr(self, "past_match_indexes", {}).items():
            if name in self.role.progress:
                self.role.progress[name].match_index = index

    def _become_follower(self, term: Term, leader: NodeId | None) -> None:
        if isinstance(self.role, Leader):
            self.past_match_indexes = {
                name: progress.match_index for name, progress in self.role.progress.items()
            }
        super()._become_follower(term, leader)


class QuorumUnsorted(Core):
    """The leader commits the match index of the middle voter, without sorting the indexes."""

    __slots__ = ()

    def _quorum_index(self, role: Leader) -> Index:
        return role.progress[self.voters[len(self.voters) // 2]].match_index


class CommitOnReceipt(Core):
    """A follower treats every entry that it receives as committed."""

    __slots__ = ()

    def _follow_commit(self, append: AppendEntries) -> None:
        self.commit_index = max(self.commit_index, append.prev_index + len(append.entries))


class CommitOfUnmatchedEntries(Core):
    """A follower commits up to the leader's commit index, including stale entries that the leader never sent.

    A new leader probes with empty messages, as in `AckOfOwnLastIndex`.
    """

    __slots__ = ()

    def _follow_commit(self, append: AppendEntries) -> None:
        self.commit_index = max(self.commit_index, min(append.commit_index, self.log.last_index))

    def _send_append(self, peer: NodeId, progress: Progress, count_max: int) -> None:
        super()._send_append(peer, progress, 0 if progress.probing else count_max)


class FallingCommitIndex(Core):
    """A follower adopts the commit index of every message, so a late one lowers it."""

    __slots__ = ()

    def _follow_commit(self, append: AppendEntries) -> None:
        self.commit_index = min(append.commit_index, append.prev_index + len(append.entries))


class HeartbeatAckBeforeSync(Core):
    """A reply waits for the sync of its own message's entries, but not for earlier writes still in flight."""

    __slots__ = ()

    def _hold_until_durable(self, message: Message) -> bool:
        if isinstance(message, AppendReply) and message.dst != self.name:
            return bool(self._unsaved or self._records)  # only what the current event has to write
        return super()._hold_until_durable(message)


class UnsyncedLeaderCounted(Core):
    """The leader counts itself as a replica of entries that are not on its disk yet."""

    __slots__ = ()

    def _hold_until_durable(self, message: Message) -> bool:
        is_own_ack = isinstance(message, AppendReply) and message.dst == self.name
        return not is_own_ack and super()._hold_until_durable(message)


class RejectionIgnored(Core):
    """A leader does not lower `next_index` for a follower that rejects its entries."""

    __slots__ = ()

    def _on_append_reply(self, reply: AppendReply) -> None:
        if reply.ok:
            super()._on_append_reply(reply)


class LostLogEndIgnored(Core):
    """A leader does not believe that a follower lacks entries that it has acknowledged."""

    __slots__ = ()

    def _on_rejection(self, progress: Progress, reply: AppendReply) -> None:
        if reply.hint_index >= progress.match_index:
            super()._on_rejection(progress, reply)


class InflightLeak(Core):
    """Acknowledged messages stay in the follower's in-flight window."""

    __slots__ = ()

    def _on_append_reply(self, reply: AppendReply) -> None:
        role = self.role
        progress = role.progress.get(reply.src) if isinstance(role, Leader) else None
        if progress is not None and reply.ok:
            window = progress._inflight  # noqa: SLF001 - the bug is in this private state
            # Each item is the last index and the size of a message. It leaves when that index is acknowledged.
            for position, (_, size) in enumerate(window):
                window[position] = (NEVER_ACKED_INDEX, size)
        super()._on_append_reply(reply)


class UncommittedBytesLeak(Core):
    """Committed entries still count towards `uncommitted_bytes`."""

    __slots__ = ()

    def _advance_commit(self, role: Leader) -> None:
        size = role.uncommitted_bytes
        super()._advance_commit(role)
        role.uncommitted_bytes = max(size, role.uncommitted_bytes)


class DurableIndexKept(Node):
    """An index that was once synced counts as durable, even after its entry has been replaced."""

    _syncing_index = 0  # the log's last index when the running sync began
    _durable_index = 0  # the highest index that was ever synced; a truncation should lower it

    def _sync(self) -> bool:
        if not self._syncing:
            self._syncing_index = self.core.log.last_index
        return super()._sync()

    def _on_synced(self, written: int) -> None:
        self._durable_index = max(self._durable_index, self._syncing_index)
        super()._on_synced(written)

    def _hold(self, messages: Sequence[Message]) -> None:
        """Hold messages for the next sync, but send the acknowledgements of supposedly durable indexes at once."""
        early_acks = [
            message
            for message in messages
            if isinstance(message, AppendReply) and message.index <= self._durable_index
        ]
        self._deliver(early_acks)
        super()._hold([message for message in messages if message not in early_acks])


class EntryCacheStale(Core):
    """A leader sends entries from a cache, which still holds those that were truncated from its log."""

    def __init__(self, *args: Any, **keywords: Any) -> None:
        super().__init__(*args, **keywords)
        self._cache: dict[Index, Entry] = {}

    def _append(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            self._cache.setdefault(entry.index, entry)
        super()._append(entries)

    def _send(self, message: Message) -> None:
        if isinstance(message, AppendEntries):
            cached = tuple(self._cache.get(entry.index, entry) for entry in message.entries)
            message = msgspec.structs.replace(message, entries=cached)
        super()._send(message)


REPLICATION = (
    Bug(
        name="ack-own-last-index",
        summary=(
            "a follower acknowledges the last index of its own log, instead of the last index that the leader "
            "sent"
        ),
        breaks=(LOST_WRITE, DIVERGING_REPLICAS),
        needs=(PARTITION,),
        reference="microsoft/CCF#6016; apache/ratis#1519",
        core=AckOfOwnLastIndex,
    ),
    Bug(
        name="mismatch-acked",
        summary="a follower acknowledges entries that do not match its log, without storing them",
        breaks=(LOST_WRITE,),
        needs=(PARTITION,),
        reference="Raft paper, Figure 2, AppendEntries rule 2",
        core=MismatchAcked,
    ),
    Bug(
        name="log-matches-by-index",
        summary=(
            "a follower checks only the index of the entry that precedes new entries, and ignores that entry's "
            "term"
        ),
        breaks=(LOST_WRITE, DIVERGING_REPLICAS),
        needs=(PARTITION,),
        reference="Raft paper, Figure 2, AppendEntries rule 2",
        core=IndexOnlyConsistencyCheck,
    ),
    Bug(
        name="purged-prefix-taken-for-conflict",
        summary=(
            "a delayed AppendEntries starts inside the purged (compacted) prefix of a follower's log. "
            "The follower takes this for a conflict, and removes its remaining entries"
        ),
        breaks=(LOST_WRITE,),
        needs=(UNRELIABLE_NETWORK,),
        reference="databendlabs/openraft#511",
        core=CompactedPrefixAsConflict,
    ),
    Bug(
        name="progress-of-earlier-term",
        summary="a re-elected leader reuses its followers' match indexes from its earlier term",
        breaks=(LOST_WRITE,),
        needs=(PARTITION,),
        reference="ktoso/akka-raft#58; Raft paper, Figure 2, matchIndex",
        core=ProgressOfEarlierTerm,
    ),
    Bug(
        name="quorum-order-broken",
        summary=(
            "the leader takes the middle of the voters' match indexes as the commit index, without "
            "sorting them first"
        ),
        breaks=(LOST_WRITE,),
        needs=(PARTITION, CRASH),
        reference="databendlabs/openraft#1802",
        core=QuorumUnsorted,
    ),
    Bug(
        name="follower-commits-what-it-receives",
        summary="a follower applies entries as soon as it has them, before they are committed",
        breaks=(DIVERGING_REPLICAS,),
        needs=(PARTITION,),
        reference="Raft paper, Figure 2, AppendEntries rule 5",
        core=CommitOnReceipt,
    ),
    Bug(
        name="follower-commits-whole-log",
        summary=(
            "a follower commits up to the leader's commit index, including entries that it has not "
            "matched against the leader's log"
        ),
        breaks=(DIVERGING_REPLICAS,),
        needs=(PARTITION,),
        reference="Raft paper, Figure 2, AppendEntries rule 5",
        core=CommitOfUnmatchedEntries,
    ),
    Bug(
        name="commit-index-falls",
        summary="a late message lowers the commit index of a follower",
        breaks=(DIVERGING_REPLICAS,),
        needs=(UNRELIABLE_NETWORK,),
        reference="bakwc/PySyncObj#166",
        core=FallingCommitIndex,
    ),
    Bug(
        name="heartbeat-acks-unsynced",
        summary="a follower's reply to a heartbeat acknowledges entries that are not yet synced",
        breaks=(LOST_WRITE,),
        needs=(CRASH,),
        reference="cloud-software-foundation/c5#263",
        core=HeartbeatAckBeforeSync,
        node=PeriodicSyncNode,
    ),
    Bug(
        name="leader-counts-unsynced",
        summary="a leader counts itself as a replica of entries that are not on its disk yet",
        breaks=(LOST_WRITE,),
        needs=(CRASH,),
        reference="goraft/raft#150",
        core=UnsyncedLeaderCounted,
        node=PeriodicSyncNode,
    ),
    Bug(
        name="rejection-ignored",
        summary="a leader keeps resending the same entries to a follower that lacks earlier ones",
        breaks=(NO_PROGRESS,),
        needs=(PARTITION,),
        reference="cubefs/cubefs#2428",
        core=RejectionIgnored,
    ),
    Bug(
        name="inflight-leak",
        summary=(
            "acknowledged messages stay in a follower's in-flight window, so the window fills up and the leader "
            "stops sending to the follower"
        ),
        breaks=(NO_PROGRESS,),
        needs=(),
        reference="etcd-io/raft e419ba5",
        core=InflightLeak,
        options={"inflight_appends_max": 4},
    ),
    Bug(
        name="uncommitted-bytes-leak",
        summary=(
            "committed entries still count towards the limit on uncommitted bytes, so the leader eventually "
            "rejects every write"
        ),
        breaks=(NO_PROGRESS,),
        needs=(),
        reference="etcd-io/raft a370b6f",
        core=UncommittedBytesLeak,
        options={"uncommitted_bytes_max": 4_000},
    ),
    Bug(
        name="durable-index-kept",
        summary=(
            "after a node replaces synced entries with new ones, it treats the new entries as synced "
            "before they are on disk"
        ),
        breaks=(LOST_WRITE,),
        needs=(PARTITION, CRASH),
        reference="rabbitmq/ra 39490978; ClickHouse/ClickHouse#102629",
        node=DurableIndexKept,
    ),
    Bug(
        name="entry-cache-stale",
        summary="a node truncates its log but not its entry cache, so as leader it sends outdated entries",
        breaks=(DIVERGING_REPLICAS, LOST_WRITE),
        needs=(PARTITION,),
        reference="cockroachdb/cockroach#63302",
        core=EntryCacheStale,
    ),
    Bug(
        name="lost-log-end-ignored",
        summary="a follower whose disk has lost the end of its log never catches up under the same leader",
        breaks=(NO_PROGRESS,),
        needs=(CRASH, DAMAGED_DISK),
        reference="a bug in splitbrain 0.11.0",
        core=LostLogEndIgnored,
    ),
)
