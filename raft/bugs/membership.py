"""Seeded bugs (deliberate defects) in membership changes and leadership transfers.

Each class overrides one decision of the protocol core (`Core`). `MEMBERSHIP`, at the end, gives each bug its name, what
it `breaks`, and the faults that it `needs`.

Terms
    A *configuration* (`Config`) lists the voters and the *learners*, which receive the log but do not vote.
    During a change it is *joint*: `outgoing` holds the old voters, and decisions need a majority of both sets.
    `_configs` lists (log index, configuration) pairs, from the snapshot's or initial configuration to the newest.
    `_adopt_config` makes the last of them the active one.
    `_finish_config_change` runs after each commit. It leaves a committed joint configuration, or makes a removed leader
    step down.
    `reached(values)` returns the largest number that a majority of the values has reached, such as the commit index.
    `_reached` applies that to the voters. `value_of` picks the number, such as the match index, from the leader's
    record of a member (`Progress`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from splitbrain.raft.bugs.bug import (
    CRASH,
    LOST_WRITE,
    MEMBERSHIP_CHANGE,
    NO_PROGRESS,
    PARTITION,
    TWO_LEADERS,
    Bug,
)
from splitbrain.raft.core import (
    Config,
    Core,
    Entry,
    Follower,
    Leader,
    RequestVote,
    Saved,
    Snapshot,
    TimeoutNow,
)
from splitbrain.raft.core.membership import CHANGE_IN_PROGRESS
from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.quorum import reached
from splitbrain.raft.core.types import Index, NodeId


class OverlappingConfigChanges(Core):
    """A leader starts a membership change while another one is in progress."""

    __slots__ = ()

    def _refuses_config(self, new: Config) -> str | None:
        """Return the reason to reject a change, or None to allow it."""
        refusal = super()._refuses_config(new)
        return None if refusal == CHANGE_IN_PROGRESS else refusal


class ConfigLostAtRestart(Core):
    """A restarted node ignores the configurations in its log, and uses that of its snapshot or the initial one."""

    __slots__ = ()

    def __init__(self, name: NodeId, members: Sequence[NodeId], saved: Saved | None, **keywords: Any) -> None:
        super().__init__(name, members, saved, **keywords)
        del self._configs[1:]
        self._adopt_config()


class InheritedChangeUnfinished(Core):
    """Only the leader that started a membership change finishes it."""

    __slots__ = ()

    def _finish_config_change(self) -> None:
        # Skip a joint configuration whose entry is from an earlier term, and thus from another leader.
        if not self.config.outgoing or self.log.term(self.config_index) == self.term:
            super()._finish_config_change()


class LearnerCounted(Core):
    """Entries are committed by a majority of all members, including learners."""

    __slots__ = ()

    def _reached(self, role: Leader, value_of: Callable[[Progress], int]) -> int:
        return reached([value_of(progress) for progress in role.progress.values()])


class RemovedLeaderCounted(Core):
    """A leader that is no longer a voter still counts itself towards the majority."""

    __slots__ = ()

    def _reached(self, role: Leader, value_of: Callable[[Progress], int]) -> int:
        voters, outgoing = {*self.voters, self.name}, self.config.outgoing
        value = reached([value_of(role.progress[name]) for name in voters])
        return (
            min(value, reached([value_of(role.progress[name]) for name in outgoing])) if outgoing else value
        )


class JointSkipped(Core):
    """Several members change at once, without a joint configuration."""

    __slots__ = ()

    def _append_config(self, config: Config) -> Index:
        return super()._append_config(msgspec.structs.replace(config, outgoing=()))


class LatestConfigInSnapshot(Core):
    """A snapshot records the latest configuration, even if that comes from an entry after the snapshot."""

    __slots__ = ()

    def _config_at(self, index: Index) -> Config:
        del index
        return self.config


class JointLostInSnapshot(Core):
    """A snapshot of a joint configuration records only the new voters."""

    __slots__ = ()

    def _config_at(self, index: Index) -> Config:
        return msgspec.structs.replace(super()._config_at(index), outgoing=())


class TransferWithoutElection(Core):
    """The target of a leadership transfer becomes leader of the next term without an election."""

    __slots__ = ()

    def _on_timeout_now(self, message: TimeoutNow) -> None:
        if isinstance(self.role, Follower) and self.leader == message.src:
            self._set_term(self.term + 1)
            self._record_vote(self.name)
            self._become_leader()


class TransferWithoutTimeout(Core):
    """A leader waits forever for the target of a transfer, and rejects writes meanwhile."""

    __slots__ = ()

    def _start_transfer(self, role: Leader, target: NodeId) -> bool:
        has_begun = super()._start_transfer(role, target)
        role.transfer_until_us = 1 << 62  # a deadline that never comes
        return has_begun


class TransferProlongedByReads(Core):
    """Only the heartbeat timer aborts a transfer, and each round of reads postpones that timer."""

    __slots__ = ()

    def _do_chores(self, role: Leader) -> None:
        """Abort an overdue transfer only if the heartbeat timer is due; the correct core also does so before reads."""
        if self.now_us >= self.heartbeat_us:
            super()._do_chores(role)


class JointLeftEarly(Core):
    """Any commit ends a joint configuration, even the commit of an earlier entry."""

    __slots__ = ()

    def _finish_config_change(self) -> None:
        if self.config.outgoing:
            self._append_config(msgspec.structs.replace(self.config, outgoing=()))
        else:
            super()._finish_config_change()


class OldConfigKeptAfterSnapshot(Core):
    """A node that installs a snapshot keeps its old configuration."""

    __slots__ = ()

    def _install(self, snapshot: Snapshot) -> None:
        config = self.config
        super()._install(snapshot)
        self._configs = [(snapshot.index, config)]
        self._adopt_config()


class ConfigInForceAtCommit(Core):
    """A configuration takes effect when its entry is committed, instead of when it is appended."""

    __slots__ = ()

    def _adopt_config(self) -> None:
        """Activate the newest committed configuration, by hiding the later ones from the correct method."""
        # The constructor calls this before `commit_index` exists. If none is committed, the oldest one is used.
        configs, commit_index = self._configs, getattr(self, "commit_index", 0)
        self._configs = [(index, config) for index, config in configs if index <= commit_index] or configs[:1]
        super()._adopt_config()
        self._configs = configs

    def _take_committed(self) -> Sequence[Entry]:
        """Return the newly committed entries, after activating any configuration among them."""
        self._adopt_config()
        return super()._take_committed()


class RemovedLeaderKept(Core):
    """A leader that was removed from the cluster keeps leading."""

    __slots__ = ()

    def _finish_config_change(self) -> None:
        if self.config.outgoing or self.name in self.voters:
            super()._finish_config_change()


class RemovedLeaderNeverCampaigns(Core):
    """A node stops campaigning as soon as its removal is in its log, where no other node may have it."""

    __slots__ = ()

    def _may_campaign(self) -> bool:
        return self.name in self.voters or self.name in self.config.outgoing


class NonVotingFormerLearner(Core):
    """A node that was ever a non-voter grants no votes."""

    _was_non_voter = False

    def _adopt_config(self) -> None:
        super()._adopt_config()
        self._was_non_voter = self._was_non_voter or self.name not in self.voters

    def _may_grant(self, request: RequestVote) -> bool:
        return not self._was_non_voter and super()._may_grant(request)


MEMBERSHIP = (
    Bug(
        name="config-change-while-open",
        summary="a second change of membership begins while the first one is not committed",
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="Ongaro's Raft thesis, section 4.1; Raft paper, section 6",
        core=OverlappingConfigChanges,
    ),
    Bug(
        name="config-lost-at-restart",
        summary="a restarted node ignores the membership changes in its log",
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(MEMBERSHIP_CHANGE, CRASH),
        reference="eBay/NuRaft#67; openraft 6c0ccaf3",
        core=ConfigLostAtRestart,
    ),
    Bug(
        name="config-change-not-taken-over",
        summary=(
            "a new leader does not finish the membership change that the old leader began, which blocks "
            "all later changes"
        ),
        breaks=(NO_PROGRESS,),
        needs=(MEMBERSHIP_CHANGE, CRASH),
        reference="Raft paper, section 6",
        core=InheritedChangeUnfinished,
    ),
    Bug(
        name="learner-counted",
        summary="learners and former members count towards the majority that commits an entry",
        breaks=(LOST_WRITE,),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="hashicorp/raft#81; hashicorp/raft#398",
        core=LearnerCounted,
    ),
    Bug(
        name="removed-leader-counted",
        summary="a leader that is being removed counts itself towards the majority of the new configuration",
        breaks=(LOST_WRITE,),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="hashicorp/raft#81; Ongaro's Raft thesis, section 4.2.2",
        core=RemovedLeaderCounted,
    ),
    Bug(
        name="joint-skipped",
        summary=(
            "several members change in one step, without joint consensus, so the old and new majorities may be "
            "disjoint"
        ),
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="Raft paper, section 6",
        core=JointSkipped,
    ),
    Bug(
        name="joint-left-early",
        summary="a leader moves to the new configuration before the joint configuration is committed",
        breaks=(TWO_LEADERS, LOST_WRITE),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="Raft paper, section 6",
        core=JointLeftEarly,
    ),
    Bug(
        name="transfer-outlasts-reads",
        summary=(
            "continuous reads keep a failed leadership transfer from being aborted, and the leader "
            "rejects all writes during a transfer"
        ),
        breaks=(NO_PROGRESS,),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="a bug in splitbrain 0.1.0; Ongaro's Raft thesis, section 3.10",
        core=TransferProlongedByReads,
    ),
    Bug(
        name="config-of-later-entry-in-snapshot",
        summary="a snapshot records an uncommitted membership, which may still be removed from the log",
        breaks=(TWO_LEADERS,),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="canonical/raft#250",
        core=LatestConfigInSnapshot,
    ),
    Bug(
        name="joint-lost-in-snapshot",
        summary="a snapshot that is taken during a change of membership forgets the old voters",
        breaks=(TWO_LEADERS,),
        needs=(MEMBERSHIP_CHANGE, CRASH),
        reference="etcd-io/raft e515a67",
        core=JointLostInSnapshot,
    ),
    Bug(
        name="transfer-without-election",
        summary="a node that is asked to take over becomes leader without an election",
        breaks=(TWO_LEADERS,),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="Ongaro's Raft thesis, section 3.10",
        core=TransferWithoutElection,
    ),
    Bug(
        name="transfer-never-given-up",
        summary="a leader rejects writes forever if the target of a leadership transfer does not answer",
        breaks=(NO_PROGRESS,),
        needs=(MEMBERSHIP_CHANGE, CRASH),
        reference="Ongaro's Raft thesis, section 3.10",
        core=TransferWithoutTimeout,
    ),
    Bug(
        name="old-config-outlives-snapshot",
        summary="a node that installs a snapshot keeps its old membership instead of the snapshot's",
        breaks=(TWO_LEADERS, NO_PROGRESS),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="databendlabs/openraft#1808; eBay/NuRaft#566",
        core=OldConfigKeptAfterSnapshot,
    ),
    Bug(
        name="config-in-force-at-commit",
        summary="a membership change takes effect only at commit; it should take effect as soon as it is appended",
        breaks=(TWO_LEADERS,),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="etcd-io/raft#456",
        core=ConfigInForceAtCommit,
    ),
    Bug(
        name="removed-leader-stays",
        summary="a leader that was removed from the cluster keeps leading",
        breaks=(NO_PROGRESS,),
        needs=(MEMBERSHIP_CHANGE,),
        reference="etcd-io/raft#77; qdrant/qdrant#10691",
        core=RemovedLeaderKept,
    ),
    Bug(
        name="removed-leader-never-campaigns",
        summary=(
            "a leader that removes itself does not campaign again, although the remaining voters need its vote "
            "and have shorter logs"
        ),
        breaks=(NO_PROGRESS,),
        needs=(MEMBERSHIP_CHANGE, PARTITION),
        reference="a bug in splitbrain 0.11.0; Ongaro's Raft thesis, section 4.2.2",
        core=RemovedLeaderNeverCampaigns,
    ),
    Bug(
        name="learner-cannot-vote",
        summary="a node that was once a non-voter never grants votes, even after it becomes a voter",
        breaks=(NO_PROGRESS,),
        needs=(MEMBERSHIP_CHANGE, CRASH),
        reference="tikv/raft-rs#57",
        core=NonVotingFormerLearner,
    ),
)
