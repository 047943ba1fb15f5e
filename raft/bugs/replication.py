"""Seeded bugs in log replication and commitment."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from splitbrain.raft.bugs.bug import Bug
from splitbrain.raft.bugs.defects import AsInThePaper, SyncsNowAndThen
from splitbrain.raft.core import AppendEntries, AppendReply, Core, Entry, Leader, Message
from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.types import Index, NodeId, Term
from splitbrain.raft.node import Node

NEVER: Index = 1 << 62  # an index that no follower ever acknowledges


class AckOwnLastIndex(Core):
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
        known = min(reply.index, self.log.last_index)
        super()._on_append_reply(msgspec.structs.replace(reply, index=known) if reply.ok else reply)


class MismatchAcked(Core):
    """A follower whose log fails the consistency check acknowledges the message anyway."""

    __slots__ = ()

    def _reply(self, append: AppendEntries, *, ok: bool, index: Index) -> None:
        del ok
        super()._reply(append, ok=True, index=index)


class LogMatchesByIndex(Core):
    """The consistency check requires an entry at `prev_index`, but ignores its term."""

    __slots__ = ()

    def _log_matches(self, append: AppendEntries) -> bool:
        return self.log.term(append.prev_index) is not None


class PurgedPrefixConflicts(Core):
    """A follower treats a message that starts in its compacted prefix as a conflict, and truncates its log."""

    __slots__ = ()

    def _on_append_entries(self, append: AppendEntries) -> None:
        if append.prev_index < self.log.offset < self.log.last_index:
            self._truncate_from(self.log.offset + 1)
        super()._on_append_entries(append)


class Remembering(Core):
    """A core with a slot for `ProgressKept`: the followers' match indexes when this node last led."""

    __slots__ = ("reached_once",)

    reached_once: Mapping[NodeId, Index]


class ProgressKept(AsInThePaper, Remembering):
    """A re-elected leader reuses its followers' match indexes from its earlier term."""

    __slots__ = ()

    def _become_leader(self) -> None:
        super()._become_leader()
        assert isinstance(self.role, Leader)
        for name, index in getattr(self, "reached_once", {}).items():
            if name in self.role.progress:
                self.role.progress[name].match_index = index

    def _become_follower(self, term: Term, leader: NodeId | None) -> None:
        if isinstance(self.role, Leader):
            self.reached_once = {name: progress.match_index for name, progress in self.role.progress.items()}
        super()._become_follower(term, leader)


class QuorumUnsorted(Core):
    """The leader commits the match index of the middle voter, without sorting the indexes."""

    __slots__ = ()

    def _quorum_index(self, role: Leader) -> Index:
        return role.progress[self.voters[len(self.voters) // 2]].match_index


class CommitsWhatItReceives(Core):
    """A follower treats every entry that it receives as committed."""

    __slots__ = ()

    def _follow_commit(self, append: AppendEntries) -> None:
        self.commit_index = max(self.commit_index, append.prev_index + len(append.entries))


class CommitsWholeLog(Core):
    """A follower commits up to the leader's commit index, including stale entries that the leader never sent.

    A new leader probes with empty messages, as in `AckOwnLastIndex`.
    """

    __slots__ = ()

    def _follow_commit(self, append: AppendEntries) -> None:
        self.commit_index = max(self.commit_index, min(append.commit_index, self.log.last_index))

    def _send_append(self, peer: NodeId, progress: Progress, count_max: int) -> None:
        super()._send_append(peer, progress, 0 if progress.probing else count_max)


class CommitFollowsEachMessage(Core):
    """A follower adopts the commit index of every message, so a late one lowers it."""

    __slots__ = ()

    def _follow_commit(self, append: AppendEntries) -> None:
        self.commit_index = min(append.commit_index, append.prev_index + len(append.entries))


class HeartbeatAcksUnsynced(Core):
    """A reply waits for the sync of its own message's entries, but not for earlier writes still in flight."""

    __slots__ = ()

    def _hold_until_durable(self, message: Message) -> bool:
        if isinstance(message, AppendReply) and message.dst != self.name:
            return bool(self._unsaved or self._records)
        return super()._hold_until_durable(message)


class LeaderCountsUnsynced(Core):
    """The leader counts itself as a replica of entries that are not on its disk yet."""

    __slots__ = ()

    def _hold_until_durable(self, message: Message) -> bool:
        is_own = isinstance(message, AppendReply) and message.dst == self.name
        return not is_own and super()._hold_until_durable(message)


class RejectionIgnored(Core):
    """A leader does not lower `next_index` for a follower that rejects its entries."""

    __slots__ = ()

    def _on_append_reply(self, reply: AppendReply) -> None:
        if reply.ok:
            super()._on_append_reply(reply)


class InflightLeak(Core):
    """Acknowledged messages stay in the follower's in-flight window."""

    __slots__ = ()

    def _on_append_reply(self, reply: AppendReply) -> None:
        role = self.role
        progress = role.progress.get(reply.src) if isinstance(role, Leader) else None
        if progress is not None and reply.ok:
            window = progress._inflight  # noqa: SLF001 - the bug is in this private state
            for position, (_, size) in enumerate(window):
                window[position] = (NEVER, size)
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

    _syncing_index = _durable_index = 0

    def _sync(self) -> bool:
        if not self._syncing:
            self._syncing_index = self.core.log.last_index
        return super()._sync()

    def _on_synced(self, written: int) -> None:
        self._durable_index = max(self._durable_index, self._syncing_index)
        super()._on_synced(written)

    def _hold(self, messages: Sequence[Message]) -> None:
        at_once = [
            message
            for message in messages
            if isinstance(message, AppendReply) and message.index <= self._durable_index
        ]
        self._deliver(at_once)
        super()._hold([message for message in messages if message not in at_once])


class EntryCacheStale(Core):
    """A leader sends entries from a cache, which still holds those that were truncated from its log."""

    def __init__(self, *args: Any, **rest: Any) -> None:
        super().__init__(*args, **rest)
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
        breaks=("LW", "DV"),
        needs=("P",),
        reference="microsoft/CCF#6016; apache/ratis#1519",
        core=AckOwnLastIndex,
    ),
    Bug(
        name="mismatch-acked",
        summary="a follower acknowledges entries that do not match its log, without storing them",
        breaks=("LW",),
        needs=("P",),
        reference="Raft paper, Figure 2, AppendEntries rule 2",
        core=MismatchAcked,
    ),
    Bug(
        name="log-matches-by-index",
        summary=(
            "a follower checks only the index of the entry that precedes new entries, and ignores that entry's "
            "term"
        ),
        breaks=("LW", "DV"),
        needs=("P",),
        reference="Raft paper, Figure 2, AppendEntries rule 2",
        core=LogMatchesByIndex,
    ),
    Bug(
        name="purged-prefix-taken-for-conflict",
        summary=(
            "a delayed AppendEntries starts inside the purged (compacted) prefix of a follower's log. "
            "The follower takes this for a conflict, and removes its remaining entries"
        ),
        breaks=("LW",),
        needs=("D",),
        reference="databendlabs/openraft#511",
        core=PurgedPrefixConflicts,
    ),
    Bug(
        name="progress-of-earlier-term",
        summary="a re-elected leader reuses its followers' match indexes from its earlier term",
        breaks=("LW",),
        needs=("P",),
        reference="ktoso/akka-raft#58; Raft paper, Figure 2, matchIndex",
        core=ProgressKept,
    ),
    Bug(
        name="quorum-order-broken",
        summary=(
            "the leader takes the middle of the voters' match indexes as the commit index, without "
            "sorting them first"
        ),
        breaks=("LW",),
        needs=("P", "C"),
        reference="databendlabs/openraft#1802",
        core=QuorumUnsorted,
    ),
    Bug(
        name="follower-commits-what-it-receives",
        summary="a follower applies entries as soon as it has them, before they are committed",
        breaks=("DV",),
        needs=("P",),
        reference="Raft paper, Figure 2, AppendEntries rule 5",
        core=CommitsWhatItReceives,
    ),
    Bug(
        name="follower-commits-whole-log",
        summary=(
            "a follower commits up to the leader's commit index, including entries that it has not "
            "matched against the leader's log"
        ),
        breaks=("DV",),
        needs=("P",),
        reference="Raft paper, Figure 2, AppendEntries rule 5",
        core=CommitsWholeLog,
    ),
    Bug(
        name="commit-index-falls",
        summary="a late message lowers the commit index of a follower",
        breaks=("DV",),
        needs=("D",),
        reference="bakwc/PySyncObj#166",
        core=CommitFollowsEachMessage,
    ),
    Bug(
        name="heartbeat-acks-unsynced",
        summary="a follower's reply to a heartbeat acknowledges entries that are not yet synced",
        breaks=("LW",),
        needs=("C",),
        reference="cloud-software-foundation/c5#263",
        core=HeartbeatAcksUnsynced,
        node=SyncsNowAndThen,
    ),
    Bug(
        name="leader-counts-unsynced",
        summary="a leader counts itself as a replica of entries that are not on its disk yet",
        breaks=("LW",),
        needs=("C",),
        reference="goraft/raft#150",
        core=LeaderCountsUnsynced,
        node=SyncsNowAndThen,
    ),
    Bug(
        name="rejection-ignored",
        summary="a leader keeps resending the same entries to a follower that lacks earlier ones",
        breaks=("LV",),
        needs=("P",),
        reference="cubefs/cubefs#2428",
        core=RejectionIgnored,
    ),
    Bug(
        name="inflight-leak",
        summary=(
            "acknowledged messages stay in a follower's in-flight window, so the window fills up and the leader "
            "stops sending to the follower"
        ),
        breaks=("LV",),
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
        breaks=("LV",),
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
        breaks=("LW",),
        needs=("P", "C"),
        reference="rabbitmq/ra 39490978; ClickHouse/ClickHouse#102629",
        node=DurableIndexKept,
    ),
    Bug(
        name="entry-cache-stale",
        summary="a node truncates its log but not its entry cache, so as leader it sends outdated entries",
        breaks=("DV", "LW"),
        needs=("P",),
        reference="cockroachdb/cockroach#63302",
        core=EntryCacheStale,
    ),
)
