"""Nodes that start with an empty disk: the founders of a cluster, new members, and members that have lost their data.

A node cannot tell which of these it is. Here b must not help to elect c, or the entry is lost:

    a   [x]   down
    b   [x]   loses its disk, and restarts
    c   [ ]   was down while a and b committed x

So a node that starts with an empty disk is *blank*. It draws a `blank_id`, saves it with its term, and puts it into its
votes and acknowledgements.

Rules of this module
    1. Blank voters count towards no majority, and confirm no read. They count only if all voters agree, because then
       every disk that has survived has a say. So two voters recover from the loss of one disk.
    2. When a leader first sees an id, it appends an entry. It *admits* the node once that entry is committed and the
       node has it. The node then has every entry that it may have acknowledged before. A vote that it has forgotten is
       harmless too: the candidate's log lacks the new entry, so no majority will elect it.
    3. The exception is the first election. A candidate with an empty log wins by a majority of blank votes, once every
       voter has replied or its election has timed out, unless a reply shows a log. Those voters count in its term.
    4. The first entry holds the first membership, and an id of the cluster. A node ignores leaders and candidates of
       another cluster, whose entries could match its own by index and term.

A majority of empty disks is thus a new cluster if it can reach no other voter. No protocol can tell these cases apart.
"""

from __future__ import annotations

from splitbrain.raft.core.base import Base
from splitbrain.raft.core.messages import (
    Admit,
    AppendEntries,
    AppendReply,
    InstallSnapshot,
    Message,
    RequestVote,
)
from splitbrain.raft.core.roles import Candidate, Leader, PendingAdmission
from splitbrain.raft.core.types import EntryKind, Index, NodeId


class Admission(Base):
    """The part of the core that decides when a blank node counts."""

    __slots__ = ()

    def is_foreign(self, message: Message) -> bool:
        """Whether a message comes from another cluster, so that it must not be passed to `step` (rule 4)."""
        if type(message) is AppendEntries or type(message) is RequestVote:
            cluster_id = message.cluster_id
        elif type(message) is InstallSnapshot:
            cluster_id = message.config.cluster_id
        else:
            return False
        own_id = self.config.cluster_id
        if cluster_id == own_id or not cluster_id or not own_id:
            return False
        # The first entry of a blank node may still be replaced, unless it is known to be committed.
        return not self.blank_id or self.commit_index > 0

    def _all_voters(self) -> set[NodeId]:
        return {*self.voters, *self.config.outgoing}

    # -- candidate ---------------------------------------------------------------------------------

    def _counted_votes(self, role: Candidate) -> list[NodeId]:
        """Return the granted votes that count towards a majority (rules 1 and 3)."""
        if self._all_voters() <= set(role.granted):
            return role.granted
        has_all_replies = self._all_voters() <= {*role.granted, *role.refused}
        has_waited = has_all_replies or self.now_us >= self.election_us
        if has_waited and not self.log.last_index and not role.has_met_log:
            return role.granted
        return [name for name in role.granted if name not in role.blank_ids]

    # -- leader ------------------------------------------------------------------------------------

    def _note_blank_id(self, role: Leader, reply: AppendReply) -> None:
        """Begin or end the admission of a member whose reply has another id than its previous one (rule 2)."""
        admission = role.admissions.get(reply.src)
        if reply.blank_id == (admission.blank_id if admission else 0):
            return
        # Replies may be reordered, so what was acknowledged under one id must not count under another.
        role.progress[reply.src].match_index = 0
        if reply.blank_id:
            index = self._append_own(EntryKind.NOOP, b"")
            role.admissions[reply.src] = PendingAdmission(reply.blank_id, index)
        else:
            del role.admissions[reply.src]

    def _quorum_index_with_blank_nodes(self, role: Leader) -> Index:
        """Return the highest index that a majority holds without the blank voters, or that all voters hold (rule 1)."""
        uncounted = [
            role.progress[name] for name, admission in role.admissions.items() if not admission.is_founder
        ]
        by_majority = self._reached(
            role, lambda progress: 0 if progress in uncounted else progress.match_index
        )
        return max(by_majority, min(role.progress[name].match_index for name in self._all_voters()))

    def _send_admissions(self, role: Leader) -> None:
        """Admit the members that are ready. This repeats until their replies show it, because messages get lost."""
        for name, admission in role.admissions.items():
            progress = role.progress[name]
            is_ready = admission.entry_index <= min(self.commit_index, progress.match_index)
            if is_ready and not self._is_silent(progress):
                self._send(Admit(self.name, name, self.term, admission.blank_id))

    # -- the blank node ----------------------------------------------------------------------------

    def _on_admit(self, message: Admit) -> None:
        if message.blank_id == self.blank_id:
            self._become_admitted()

    def _become_admitted(self) -> None:
        self.blank_id = 0
        self._unsaved_hard_state = True

    def _confirmed_round(self, request: AppendEntries | InstallSnapshot) -> int:
        """Return the read round that a reply confirms. A blank node may have forgotten a later leader (rule 1)."""
        return 0 if self.blank_id else request.read_seq
