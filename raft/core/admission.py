"""Nodes that may have forgotten something: new members, and members that have lost their data.

A node cannot tell which of these it is. Here b must not help to elect c, or the entry is lost:

    a   [x]   down
    b   [x]   loses its disk, and restarts
    c   [ ]   was down while a and b committed x

So a node that starts with an empty disk is *blank*. It draws a `blank_id`, saves it with its term, and puts it into its
votes and acknowledgements. It knows no members, so it starts no election (but see `raft.core.founding`).

Rules of this module
    1. Blank voters count towards no majority, and confirm no read. They count only if all voters agree, and they are no
       majority themselves: each majority then has a disk that has survived. So two voters recover from the loss of one.
    2. When a leader first sees an id, it appends an entry. It *admits* the node once that entry is committed and the
       node has it. The node then has every entry that it may have acknowledged before. A vote that it has forgotten is
       harmless too: the candidate's log lacks the new entry, so no majority will elect it.
    3. If a majority is blank, acknowledged entries may be gone. No node leads then; an operator must restore.
    4. A node that lacks what it has acknowledged to its leader becomes blank. A late rejection looks the same to the
       leader, so the leader only states its doubt, and the node decides.
    5. A node ignores leaders and candidates of another cluster, whose entries could match its own by index and term.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from splitbrain.raft.core.base import Base
from splitbrain.raft.core.messages import (
    Admit,
    AppendEntries,
    AppendReply,
    InstallSnapshot,
    Message,
    RequestVote,
)
from splitbrain.raft.core.quorum import majority
from splitbrain.raft.core.roles import Candidate, Leader, PendingAdmission
from splitbrain.raft.core.types import EntryKind, Index, NodeId


def draw_blank_id(random: Callable[[], float]) -> int:
    """Return a new `blank_id`, given a source of numbers in [0, 1)."""
    return 1 + int(random() * (1 << 48))


class Admission(Base):
    """The part of the core that decides when a blank node counts."""

    __slots__ = ()

    def is_foreign(self, message: Message) -> bool:
        """Whether a message comes from another cluster, so that it must not be passed to `step` (rule 5)."""
        if type(message) is AppendEntries or type(message) is RequestVote:
            cluster_id = message.cluster_id
        elif type(message) is InstallSnapshot:
            cluster_id = message.config.cluster_id
        else:
            return False
        own_id = self.config.cluster_id
        if not own_id:
            self.heard_cluster_id = cluster_id
        return cluster_id != own_id and bool(cluster_id and own_id)

    def _is_majority_blank(self, blank: Collection[NodeId]) -> bool:
        """Whether these nodes are a majority of the voters, or in a joint configuration of the old ones (rule 3)."""
        for voters in (self.voters, self.config.outgoing):
            if sum(name in blank for name in voters) >= majority(len(voters)):
                return True
        return False

    def sees_blank_majority(self, now_us: int) -> bool:
        """Whether a majority has replied as blank to this node's latest candidacy."""
        if self.leader is not None or self._blank_majority_us is None:
            return False
        return now_us - self._blank_majority_us <= 2 * self.options.election_timeout_us_max

    def _all_voters(self) -> set[NodeId]:
        return {*self.voters, *self.config.outgoing}

    # -- candidate ---------------------------------------------------------------------------------

    def _note_blank_voter(self, role: Candidate, name: NodeId) -> None:
        if name not in role.blank:
            role.blank.append(name)
        if self._is_majority_blank(role.blank):
            self._blank_majority_us = self.now_us

    def _counted_votes(self, role: Candidate) -> list[NodeId]:
        """Return the granted votes that count towards a majority (rule 1)."""
        if self._all_voters() <= set(role.granted) and not self._is_majority_blank(role.blank):
            return role.granted
        return [name for name in role.granted if name not in role.blank]

    # -- leader ------------------------------------------------------------------------------------

    def _note_blank_id(self, role: Leader, reply: AppendReply) -> None:
        """Begin or end the admission of a member whose reply has another id than its previous one (rule 2)."""
        admission = role.admissions.get(reply.src)
        if reply.blank_id == (admission.blank_id if admission else 0):
            return
        # Replies may be reordered, so what was acknowledged under one id must not count under another.
        progress = role.progress[reply.src]
        progress.match_index = progress.doubted_index = 0
        if reply.blank_id:
            index = self._append_own(EntryKind.NOOP, b"")
            role.admissions[reply.src] = PendingAdmission(reply.blank_id, index)
        else:
            del role.admissions[reply.src]

    def _quorum_index_with_blank_nodes(self, role: Leader) -> Index:
        """Return the highest index that a majority holds without the blank voters, or that all voters hold (rule 1)."""
        uncounted = [role.progress[name] for name in role.admissions]
        by_majority = self._reached(
            role, lambda progress: 0 if progress in uncounted else progress.match_index
        )
        if self._is_majority_blank(role.admissions):
            return by_majority
        return max(by_majority, min(role.progress[name].match_index for name in self._all_voters()))

    def _send_admissions(self, role: Leader) -> None:
        """Admit the members that are ready. This repeats until their replies show it, because messages get lost."""
        for name, admission in role.admissions.items():
            progress = role.progress[name]
            is_ready = admission.entry_index <= min(self.commit_index, progress.match_index)
            if is_ready and not self._is_silent(progress):
                self._send(Admit(self.name, name, self.term, admission.blank_id))

    # -- the blank node ----------------------------------------------------------------------------

    def _answer_doubt(self, append: AppendEntries) -> None:
        """Become blank if the log lacks entries that this node has acknowledged in this term (rule 4)."""
        acknowledged = (
            entry for entry in append.entries if self.log.offset < entry.index <= append.doubted_index
        )
        has_other_entries = any(self.log.term(entry.index) != entry.term for entry in acknowledged)
        if not self.blank_id and (self.log.last_index < append.doubted_index or has_other_entries):
            self.blank_id = draw_blank_id(self.random)
            self._unsaved_hard_state = True

    def _on_admit(self, message: Admit) -> None:
        if message.blank_id == self.blank_id:
            self._become_admitted()

    def _become_admitted(self) -> None:
        self.blank_id = 0
        self._unsaved_hard_state = True

    def _confirmed_round(self, request: AppendEntries | InstallSnapshot) -> int:
        """Return the read round that a reply confirms. A blank node may have forgotten a later leader (rule 1)."""
        return 0 if self.blank_id else request.read_seq
