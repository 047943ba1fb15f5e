"""Changes of membership by joint consensus: section 6, thesis 4.3.

A change of the voters takes two entries. The first is the joint configuration: as soon as a server has it in its log,
elections and commitment need both majorities. Once it is committed, the leader appends the new configuration alone. A
leader that is not part of that one continues, without counting itself, until it is committed, and then steps down. A
change that affects only learners (members that receive the log but do not vote) takes one entry.

A joint configuration stops the cluster unless a majority of the new voters works. Some may be dead, lack the log, or be
blank (`raft.core.admission`). So a third entry comes first, by which they prove that they work. It adds the new nodes
as learners, and records the request as its `goal` (thesis 4.2.1).

    voters a  ->  voters a, learner b, goal (a, b)  ->  voters a, b, outgoing a  ->  voters a, b

Any leader continues once each new node has that entry or is silent, and a majority of the new voters has it and still
answers. Without such a majority, the change keeps waiting, and a later request may replace it.

In a joint `Config`, `voters` are the new voters and `outgoing` the old ones. `_configs` lists (log index,
configuration) pairs, so `_configs[-1][0] > commit_index` means that the active configuration is not committed yet.

A change starts only when the previous one is committed, and the leader has committed an entry of its own term. The
second rule fixes a flaw found in single-server changes in 2015, and costs nothing here.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgspec

from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.quorum import majority
from splitbrain.raft.core.roles import Leader
from splitbrain.raft.core.snapshots import Snapshots
from splitbrain.raft.core.types import Config, EntryKind, Index, NodeId

CHANGE_IN_PROGRESS = "another membership change is in progress"


class Membership(Snapshots):
    """The leader's side of a change; what every server does with a configuration entry is in `base`."""

    __slots__ = ()

    def change_config(
        self,
        voters: Iterable[NodeId],
        learners: Iterable[NodeId] = (),
        addresses: Iterable[tuple[NodeId, str]] = (),
        *,
        now_us: int,
    ) -> Index | str:
        """Start a membership change; return the index of its first entry, or an error message.

        `addresses` are added to the known ones.
        """
        self.now_us = now_us
        # All (name, address) pairs; a new address replaces an old one.
        known = tuple(sorted({**dict(self.config.addresses), **dict(addresses)}.items()))
        new = Config(tuple(sorted(set(voters))), (), tuple(sorted(set(learners))), known)
        refusal = self._refuses_config(new)
        if refusal is not None:
            return refusal
        assert isinstance(self.role, Leader), "any other node refuses"
        if new.voters == self.voters:
            return self._append_config(new)
        # A voter that answered a moment ago may be dead by now, so no earlier reply is a proof.
        proven = sum(self._has_just_answered(self.role, name) for name in new.voters)
        if proven >= majority(len(new.voters)) and self._are_ready(self.role, new.voters):
            return self._append_joint(new)
        waiting = tuple(name for name in new.members if name not in self.voters)
        return self._append_config(Config(self.voters, (), waiting, known, goal=new))

    def _has_just_answered(self, role: Leader, name: NodeId) -> bool:
        return name == self.name or (name in role.progress and role.progress[name].heard_us >= self.now_us)

    def _are_ready(self, role: Leader, voters: Sequence[NodeId]) -> bool:
        """Whether these nodes may become the voters now."""
        return self._can_elect(role, voters) and not self._awaits_new_voter(role, voters)

    def _can_elect(self, role: Leader, voters: Sequence[NodeId]) -> bool:
        """Whether a majority of these nodes gives votes."""
        return sum(self._is_informed(role, name) for name in voters) >= majority(len(voters))

    def _awaits_new_voter(self, role: Leader, voters: Sequence[NodeId]) -> bool:
        """Whether one of these nodes is no voter yet, lacks the active configuration, and may still get it."""
        for name in voters:
            if name in self.voters or self._is_informed(role, name):
                continue
            if name not in role.progress or not self._is_silent(role.progress[name]):
                return True
        return False

    def _is_informed(self, role: Leader, name: NodeId) -> bool:
        """Whether a node gives votes that count: it has the active configuration, is not blank, and answers."""
        progress = role.progress.get(name)
        if progress is None or name in role.admissions or progress.match_index < self.config_index:
            return False
        return name == self.name or not self._is_silent(progress)

    def _pursue_goal(self, role: Leader, goal: Config) -> None:
        """Continue a change that has waited for its voters, if they are ready."""
        is_committed = self.config_index <= self.commit_index
        if is_committed and self._may_change_config() and self._are_ready(role, goal.voters):
            self._append_joint(goal)

    def _append_joint(self, new: Config) -> Index:
        """Append the joint configuration, in which the present voters are outgoing."""
        return self._append_config(Config(new.voters, self.voters, new.learners, new.addresses))

    def _refuses_config(self, new: Config) -> str | None:
        """Return the reason why this change may not start now, or None."""
        role = self.role
        if not isinstance(role, Leader):
            return "this node is not the leader"
        if not new.voters or set(new.voters) & set(new.learners):
            return "a cluster needs voters, and no node can be both voter and learner"
        if self.config.outgoing or self._configs[-1][0] > self.commit_index or self._is_nearing_goal(role):
            return CHANGE_IN_PROGRESS
        if not self._may_change_config():
            return "the leader has not committed an entry of its own term yet"
        for name in new.voters:
            if name in self.config.learners and self._lags(role.progress[name]):
                return f"{name} has not caught up yet and would hold up every commit"
        return None

    def _is_nearing_goal(self, role: Leader) -> bool:
        """Whether a change waits for its voters, but can continue without any that is silent."""
        goal = self.config.goal
        if goal is None:
            return False
        return self._can_elect(role, goal.voters) or self._awaits_new_voter(role, goal.voters)

    def _may_change_config(self) -> bool:
        """Whether an entry of the current term is committed."""
        return self.log.term(self.commit_index) == self.term

    def _promote_learners(self, role: Leader) -> None:
        """Promote the learners that have caught up, unless another change is in progress (thesis 4.2.1)."""
        ready = {name for name in self.config.learners if not self._lags(role.progress[name])}
        if ready and self.config.goal is None:
            rest = [name for name in self.config.learners if name not in ready]
            self.change_config((*self.voters, *ready), rest, now_us=self.now_us)

    def _lags(self, progress: Progress) -> bool:
        """Whether a member is far behind, was silent for an election timeout, or has acknowledged nothing."""
        if not progress.match_index or self._is_silent(progress):
            return True
        return self.commit_index - progress.match_index > self.options.entries_per_append_max

    def _append_config(self, config: Config) -> Index:
        """Append a configuration, without the addresses of former members."""
        members = config.members
        addresses = tuple(item for item in config.addresses if item[0] in members)
        config = msgspec.structs.replace(config, addresses=addresses, cluster_id=self.config.cluster_id)
        return self._append_own(EntryKind.CONFIG, msgspec.json.encode(config))

    def _config_changed(self) -> None:
        """Keep exactly one `Progress` for each member."""
        role = self.role
        if not isinstance(role, Leader):
            return
        role.rounds_moved = True  # with other voters, a pending read may already have its majority
        previous = role.progress
        members = (self.name, *self.peers)
        next_index = self.log.last_index  # a new member is probed from here
        role.progress = {name: previous.get(name) or Progress(next_index, self.now_us) for name in members}
        role.admissions = {name: role.admissions[name] for name in members if name in role.admissions}
        if role.transfer_to not in self.voters:
            role.transfer_to = None

    def _finish_config_change(self) -> None:
        """Once a configuration is committed, leave the joint one, or step down if this leader was removed."""
        if self._configs[-1][0] > self.commit_index:
            return
        if self.config.outgoing:
            self._append_config(Config(self.voters, (), self.config.learners, self.config.addresses))
        elif self.name not in self.voters:
            self._send_heartbeats()  # so that the members learn of the commit
            self._become_follower(self.term, None)
