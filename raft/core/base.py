"""The state that all parts of the core share: Figure 2's "State" box, and the output of the current turn.

A *turn* ends with a call of `Core.ready`, which returns the output that has accumulated since the previous call.
`Core` is assembled from subclasses of `Base`, one for each topic (elections, replication, ...). "Figure" and "section"
refer to the Raft paper, and "thesis" to Ongaro's dissertation. A name that ends in `_us` is a time in microseconds.
A *seeded bug* is a subclass in `raft.bugs` that overrides a method to plant a defect.

Rules of this module
    1. `term` and `voted_for` change only through `_set_term` and `_record_vote`, so that each change is saved before
       the next reply.
    2. The log changes only through `_append` and `_truncate_from`, for the same reason. The active configuration
       follows the log, through appends and truncations (section 6).
    3. Messages leave through `_send`, which consults `_hold_until_durable`. A reply is a promise, so it is sent only
       once the state behind it would survive a crash.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from splitbrain.raft.core.log import Log
from splitbrain.raft.core.messages import AppendEntries, InstallSnapshot, Message
from splitbrain.raft.core.options import Options
from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.quorum import majority, reached
from splitbrain.raft.core.records import Record, Saved, SaveEntries, SaveHardState, SaveSnapshot, TruncateFrom
from splitbrain.raft.core.roles import Follower, Leader, Role
from splitbrain.raft.core.types import Config, Entry, EntryKind, Index, NodeId, Snapshot, Term

_decode_config = msgspec.json.Decoder(Config).decode
_REPLICATED = frozenset({AppendEntries, InstallSnapshot})
_CONFIG = EntryKind.CONFIG  # a member of an enum is slow to look up


class ProtocolViolation(AssertionError):
    """An event that the protocol rules out. The node must stop rather than do more harm."""


class Base:
    """One server's state and the few ways to change it."""

    __slots__ = (
        "_blank_majority_us",
        "_committed_out",
        "_configs",
        "_held",
        "_installed",
        "_messages",
        "_priority_since",
        "_read_id",
        "_reads",
        "_records",
        "_unsaved",
        "_unsaved_hard_state",
        "blank_id",
        "caught_up_us",
        "commit_index",
        "config",
        "election_us",
        "heard_cluster_id",
        "heard_us",
        "heartbeat_us",
        "leader",
        "log",
        "name",
        "now_us",
        "options",
        "peers",
        "prepare_install",
        "random",
        "role",
        "snapshot",
        "term",
        "voted_for",
        "voters",
    )

    def __init__(
        self,
        name: NodeId,
        members: Sequence[NodeId],
        saved: Saved | None,
        *,
        random: Callable[[], float],
        now_us: int,
        options: Options,
    ) -> None:
        saved = saved or Saved()
        self.name = name
        self.options = options
        self.random = random
        self.now_us = now_us
        # Asked whether a received snapshot may be installed now. A driver that needs time to decode it replaces this.
        self.prepare_install: Callable[[Snapshot], bool] = lambda _: True

        self.snapshot: Snapshot | None = saved.snapshot
        # The index and term of the last entry that the snapshot covers.
        covered, covered_term = (saved.snapshot.index, saved.snapshot.term) if saved.snapshot else (0, 0)
        self.log = Log(saved.entries, covered, covered_term)
        self.term: Term = self._restored_term(saved)
        # A vote belongs to its term. The terms differ only if a seeded bug overrides `_restored_term`.
        self.voted_for = saved.hard_state.voted_for if self.term == saved.hard_state.term else None
        self.blank_id = saved.hard_state.blank_id
        # Volatile: relearned from the leader, or by committing an entry as leader.
        self.commit_index: Index = covered
        self.role: Role = Follower()
        self.leader: NodeId | None = None

        self.heard_cluster_id = 0  # of the last leader or candidate, while this node has no ID of its own
        self._blank_majority_us: int | None = None  # when a majority last replied to it as blank

        # `members` count only until the log has a configuration.
        first = saved.snapshot.config if saved.snapshot else Config(tuple(sorted(members)))
        self._configs: list[tuple[Index, Config]] = [(covered, first)]  # by index; the last is active
        self._note_configs(saved.entries)
        self._adopt_config()

        self.election_us = 0  # the deadlines of the two timers
        self.heartbeat_us = 0
        # When a leader was last heard from; for an election timeout after that, the node votes for no other. A leader's
        # read lease relies on this promise, so with leases a restarted node assumes that it has just heard from one.
        self.heard_us = now_us if options.lease_reads else now_us - options.election_timeout_us_max
        # When this node last had every entry that its leader had committed; None if not since it started.
        self.caught_up_us: int | None = None
        # The log's last term, and when this node first refused a candidate with that log for its lower priority.
        self._priority_since: tuple[Term, int] | None = None
        # The output of the current turn; see `Ready`.
        self._messages: list[Message] = []
        self._held: list[Message] = []  # to be sent only after the next sync
        self._records: list[Record] = []
        self._unsaved: list[Entry] = []  # appended, and not in `_records` yet
        self._unsaved_hard_state = False
        self._committed_out: Index = covered  # the last index that was returned as committed
        self._reads: list[tuple[Any, Index]] = []  # reads that may be served: (caller's context, read index)
        self._installed: Snapshot | None = None  # from the leader, for the state machine to restore
        # The id of the last read that this node, as a follower, has forwarded to the leader. It starts at a random
        # number, so that a reply from before a restart cannot match a new read.
        self._read_id = int(random() * (1 << 48)) if options.follower_reads else 0
        self._reset_election_timer()

    # -- persistent state --------------------------------------------------------------------------

    def _set_term(self, term: Term) -> None:
        """Enter a newer term, in which this node has not voted yet."""
        self.term = term
        self.voted_for = None
        self._unsaved_hard_state = True

    def _restored_term(self, saved: Saved) -> Term:
        """Return the term of a restarted node; no entry is ever saved ahead of its term."""
        return saved.hard_state.term

    def _record_vote(self, candidate: NodeId) -> None:
        """Cast this node's only vote of the term (Election Safety, section 5.2)."""
        self.voted_for = candidate
        self._unsaved_hard_state = True

    def _hard_state(self) -> SaveHardState | None:
        """Return the record that saves `term` and `voted_for`. A seeded bug may return None, to save nothing."""
        return SaveHardState(self.term, self.voted_for, self.blank_id)

    def _append(self, entries: Sequence[Entry]) -> None:
        """Append entries to the log, and queue them for the disk."""
        self.log.append(entries)
        self._unsaved.extend(entries)
        if self._note_configs(entries):
            self._adopt_config()

    def _truncate_from(self, index: Index) -> None:
        """Remove entries that conflict with the leader's (5.3), and undo their effect on the membership."""
        if index <= self.commit_index:
            self._impossible("an entry that was committed conflicts with the leader's")
            # Reached only with a seeded bug, where `_impossible` returns.
            self.commit_index = index - 1
        self._flush_entries()
        self._records.append(TruncateFrom(index))
        self.log.truncate_from(index)
        if self._forget_configs(index):
            self._adopt_config()

    def _append_own(self, kind: EntryKind, data: bytes) -> Index:
        """Append a new entry of this leader's term, and return its index."""
        index = self.log.last_index + 1
        assert isinstance(self.role, Leader), "only a leader creates entries"
        self.role.uncommitted_bytes += len(data)
        self._append((Entry(index, self.term, kind, data),))
        return index

    def _flush_entries(self) -> None:
        """Move the newly appended entries into a record for the disk, so that later records follow them."""
        if self._unsaved:
            self._records.append(SaveEntries(tuple(self._unsaved)))
            self._unsaved = []

    def _save_snapshot(self, snapshot: Snapshot) -> None:
        self._flush_entries()
        self._records.append(SaveSnapshot(snapshot))
        self.snapshot = snapshot

    # -- active configuration ----------------------------------------------------------------------

    def _note_configs(self, entries: Sequence[Entry]) -> bool:
        """Record the configurations among new entries; return whether there were any.

        A server uses the latest configuration in its log, committed or not (section 6).
        """
        found = False
        for entry in entries:
            if entry.kind is _CONFIG:
                self._configs.append((entry.index, _decode_config(entry.data)))
                found = True
        return found

    def _forget_configs(self, index: Index) -> bool:
        """Drop the configurations from `index` on, whose entries were removed; return whether there were any."""
        found = False
        while self._configs[-1][0] >= index and len(self._configs) > 1:
            self._configs.pop()
            found = True
        return found

    def _config_at(self, index: Index) -> Config:
        """Return the configuration that is active after the entry at `index`."""
        return next(config for config_index, config in reversed(self._configs) if config_index <= index)

    def _adopt_config(self) -> None:
        """Make the latest configuration the active one."""
        self.config = self._configs[-1][1]
        self.voters: tuple[NodeId, ...] = self.config.voters
        self.peers: tuple[NodeId, ...] = tuple(name for name in self.config.members if name != self.name)
        self._config_changed()

    @property
    def config_index(self) -> Index:
        """The index of the active configuration's entry or snapshot; 0 for the initial configuration."""
        return self._configs[-1][0]

    def _config_changed(self) -> None:
        """React to a new configuration; a leader updates its table of members."""

    def _may_campaign(self) -> bool:
        """Whether this node is a voter, or may still be needed as one (thesis 4.2.2).

        A leader that removes itself may be the only node with the entry that says so. No shorter log gets its vote, so
        it campaigns until it knows that the entry is committed. Its own vote does not count.
        """
        if self.config_index > self.commit_index:
            configs = self._configs[-2:]
        else:
            configs = self._configs[-1:]
        return any(self.name in config.voters or self.name in config.outgoing for _, config in configs)

    def _reached(self, role: Leader, value_of: Callable[[Progress], int]) -> int:
        """Return the largest value, such as a match index, that a majority of the voters has reached.

        `value_of` extracts the value from the leader's record of a member. In a joint configuration, a majority of the
        old voters (`outgoing`) must have reached the value too (section 6).
        """
        progress_of = role.progress.__getitem__
        value = reached(map(value_of, map(progress_of, self.voters)))
        if self.config.outgoing:
            value = min(value, reached(map(value_of, map(progress_of, self.config.outgoing))))
        return value

    def _new_seq(self, role: Leader, seq: int) -> None:
        """Start round `seq` of leadership confirmation (`raft.core.reads`); the leader confirms it at once."""
        role.read_seq = seq
        role.progress[self.name].read_seq = seq
        role.rounds_moved = True

    def _is_majority(self, names: Sequence[NodeId]) -> bool:
        """Whether these nodes are a majority of the voters; in a joint configuration, of the old voters too."""
        outgoing = self.config.outgoing
        return sum(name in self.voters for name in names) >= majority(len(self.voters)) and (
            not outgoing or sum(name in outgoing for name in names) >= majority(len(outgoing))
        )

    # -- messages and timers -----------------------------------------------------------------------

    def _send(self, message: Message) -> None:
        (self._held if self._hold_until_durable(message) else self._messages).append(message)

    def _hold_until_durable(self, message: Message) -> bool:
        """Whether a message must wait for the disk.

        Replies are promises, and a candidate's request depends on its log and its own vote. Only a leader's replication
        may overtake its disk, because it counts its own log separately, once that is durable (thesis 10.2.1).
        """
        return type(message) not in _REPLICATED

    def _is_silent(self, progress: Progress) -> bool:
        """Whether a member has not answered for an election timeout."""
        return self.now_us - progress.heard_us > self.options.election_timeout_us_max

    def _reset_election_timer(self) -> None:
        """Draw a new random election timeout, so that split votes do not repeat (section 5.2)."""
        low, high = self.options.election_timeout_us_min, self.options.election_timeout_us_max
        self.election_us = self.now_us + low + int(self.random() * (high - low))

    # -- roles -------------------------------------------------------------------------------------

    def _become_follower(self, term: Term, leader: NodeId | None) -> None:
        """Become or remain a follower in `term`. A vote that was cast in this term stands."""
        if term > self.term:
            self._set_term(term)
        if not isinstance(self.role, Follower):
            if isinstance(self.role, Leader):
                self._reset_election_timer()
            self.role = Follower()
        elif self.leader != leader:
            self.role.asked_reads.clear()  # the new leader never received these reads
        self.leader = leader

    @property
    def deadline_us(self) -> int:
        """When `tick` must be called next, if nothing happens before."""
        role = self.role
        if type(role) is Follower:
            return self.election_us
        if isinstance(role, Leader):
            return self.heartbeat_us
        return min(self.election_us, self.heartbeat_us)

    # -- hooks that other parts of the core implement ----------------------------------------------

    def _become_leader(self) -> None:
        raise NotImplementedError

    def _send_snapshot(self, peer: NodeId, progress: Progress) -> None:
        raise NotImplementedError

    def _finish_config_change(self) -> None:
        raise NotImplementedError

    def _pursue_goal(self, role: Leader, goal: Config) -> None:
        raise NotImplementedError

    def _finish_transfer(self, role: Leader) -> None:
        raise NotImplementedError

    def _impossible(self, what: str) -> None:
        """Raise `ProtocolViolation`. Cores with a seeded bug override this to continue."""
        raise ProtocolViolation(
            f"{self.name}, {self.role.name} of term {self.term}: {what}; this is a bug, the node stops here"
        )
