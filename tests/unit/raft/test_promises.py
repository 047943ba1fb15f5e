"""What is promised is on the disks of a majority, and what a snapshot holds is all: seen at once, before it hurts."""

import re
from types import SimpleNamespace

import pytest

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.raft.leadership import Leadership
from splitbrain.harness.definition.drivers.raft.promises import Promises
from splitbrain.raft.bugs.snapshots import ConflictingSuffixKept
from splitbrain.raft.core import (
    AppendEntries,
    Entry,
    EntryKind,
    HardState,
    InstallSnapshot,
    Options,
    Saved,
    SaveEntries,
    SaveHardState,
    Snapshot,
)
from splitbrain.raft.core import Config as Members
from splitbrain.raft.core import Core as Node
from splitbrain.raft.core.progress import Progress
from splitbrain.raft.core.roles import Candidate, Leader
from tests.support.invariants import brief, violated_in
from tests.tiers import found_within

COMPACTED = {"snapshot_entries": 15, "snapshot_trailing": 0}


def broken_by(bug, **settings):
    config = Config(bug=bug, **{"time_limit_s": 5.0, "recovery_s": 1.0, "nodes": 3, "faults": (), **settings})
    return violated_in(config, 1)[0]


@pytest.mark.parametrize("bug", ["leader-counts-unsynced", "sync-covers-later-writes", "quorum-one-short"])
def test_what_is_counted_and_not_on_disk_is_seen_without_any_fault(bug):
    assert broken_by(bug).startswith(("Commitment: ", "Acknowledgement: "))


@pytest.mark.parametrize("bug", ["vote-before-fsync", "never-syncs"])
def test_so_is_a_leader_whose_votes_are_on_too_few_disks(bug):
    assert broken_by(bug, faults=("partition-leader",)).startswith("Durable Votes: ")


def test_a_snapshot_without_leases_is_seen_before_anybody_needs_it():
    said = broken_by("leases-not-in-snapshot", workload="lock-set", system_options=COMPACTED)
    assert re.match(r"Whole Snapshots: n\d took a snapshot that lacks part of its state", said)


@pytest.mark.integration
@pytest.mark.parametrize("bug", ["config-of-later-entry-in-snapshot", "joint-lost-in-snapshot"])
def test_so_is_one_with_the_membership_of_another_time(bug):
    config = Config(
        bug=bug, faults=("membership",), system_options=COMPACTED, time_limit_s=20.0, recovery_s=1.0
    )
    said = found_within(20, lambda seed: violated_in(config, seed), until=bool)[0]
    assert re.search(
        r"^Membership: the snapshot of n\d ends at entry \d+ .*, but at that entry the cluster had "
        r"(the|a joint configuration from the) voters n",
        said,
    )


def test_a_leader_that_waits_for_its_successor_too_long_is_seen_though_no_client_is_stuck_by_then():
    said = broken_by("transfer-never-given-up", faults=("transfer-in-trouble",), nodes=5)
    assert re.search(
        r"^Transfer: n\d, leader of term \d+, rejects writes .* waits for n\d to take over", said
    )


class Core:
    """As much of a node as is looked at: the leader of term 2, with five voters unless it is told others."""

    name, term, voted_for, commit_index, config_index, snapshot = "n1", 2, "n1", 0, 3, None
    config = Members(("n1", "n2", "n3", "n4", "n5"))
    role = Leader({})

    class log:  # noqa: N801 - a field of the core
        entries, offset = (), 0

        @staticmethod
        def term(index):
            return 1 if index == 1 else 2


def written(term, index, *names):
    """Those who voted for n1, and have the entry."""
    promises = Promises()
    for name in names:
        promises.confirmed(name, [SaveHardState(2, "n1"), SaveEntries((Entry(index, term, EntryKind.NOOP),))])
    return promises


def test_a_leader_needs_the_votes_of_a_majority():
    assert written(2, 2, "n1", "n2", "n3").check(Core()) is None
    said = brief(written(2, 2, "n1", "n2").check(Core()))
    assert said == (
        "Durable Votes: n1 became leader of term 2, but only 2 of the 5 voters (n1, n2) had written "
        "a vote for it to disk"
    )


@pytest.mark.parametrize(
    ("states", "is_enough"),
    [
        ([(2, None), (3, "n3")], True),
        ([(3, None)], True),
        ([(2, None)], False),
        ([(2, "n4"), (3, None)], False),
    ],
)
def test_a_later_term_on_disk_stands_for_a_vote_that_it_overtook_before_the_write(states, is_enough):
    promises = written(2, 2, "n1", "n2")
    promises.confirmed("n3", [SaveHardState(*state) for state in states])
    assert (promises.check(Core()) is None) is is_enough


def test_only_entries_of_the_own_term_are_committed_by_counting():
    promises, core = written(1, 1, "n1", "n2", "n3", "n4", "n5"), Core()
    assert promises.check(core) is None
    core.commit_index = 1
    assert "entry 1 of term 1 as leader of term 2" in promises.check(core).event


def test_of_a_joint_configuration_both_majorities_have_the_entry_until_the_commit_ends_it():
    joint = Members(("n1", "n2", "n3"), outgoing=("n3", "n4", "n5"))
    for names, is_enough in ((("n1", "n2"), False), (("n1", "n3", "n4"), True)):
        promises, core = written(2, 2, *names), Core()
        core.config = Members(("n1",))
        assert promises.check(core) is None
        promises._previous["n1"] = (2, 0, joint, 0)  # as at the previous check
        core.config, core.commit_index = joint, 2
        assert (promises.check(core) is None) is is_enough


def test_a_leader_ends_the_change_of_membership_that_it_finds_committed():
    """Else no other change could begin, and every commit needed both majorities for ever."""
    promises, core = written(2, 3, "n1", "n2"), Core()
    core.config = Members(("n1",), outgoing=("n2",))
    assert promises.check(core) is None
    core.commit_index = 3
    assert brief(promises.check(core)) == (
        "Membership: n1, leader of term 2, has committed the joint configuration of entry 3, but does not append the "
        "new configuration"
    )


def test_a_leader_counts_on_a_follower_for_what_it_has_on_disk_or_had():
    promises, core = written(2, 2, "n1", "n2", "n3"), Core()
    follower = Progress(3)
    core.role = Leader({"n3": follower})
    follower.match_index = 2
    promises.confirmed("n3", [SaveEntries((Entry(2, 3, EntryKind.NOOP),))])  # by the next leader
    assert promises.check(core) is None
    follower.match_index = 3
    assert brief(promises.check(core)).startswith(
        "Acknowledgement: n1, leader of term 2, counts entry 3 as replicated on n3, "
    )


def test_a_log_goes_on_where_its_snapshot_ends():
    promises, core = written(2, 2, "n1", "n2", "n3"), Core()
    core.snapshot = Snapshot(2, 2, core.config, b"")
    assert promises.check(core) is None
    core.snapshot = Snapshot(1, 2, core.config, b"")
    assert "entry 1 has term 1 in the log, but term 2 in the snapshot" in promises.check(core).event


@pytest.mark.parametrize(("core_class", "follows"), [(Node, True), (ConflictingSuffixKept, False)])
def test_a_follower_whose_log_does_not_refuses_all_that_comes_after_the_snapshot(core_class, follows):
    members = ("n1", "n2", "n3")
    saved = Saved(HardState(1), tuple(Entry(index, 1, EntryKind.NOOP) for index in range(1, 7)))
    core = core_class("n1", members, saved, random=lambda: 0.0, now_us=0, options=Options())
    core.step(InstallSnapshot("n2", "n1", 2, 3, 2, Members(members), 1, 0, b"x", 0), 1)
    core.step(AppendEntries("n2", "n1", 2, 3, 2, 4, 0, (Entry(4, 2, EntryKind.NOOP),)), 2)
    assert [reply.ok for reply in core.ready().held] == [True, follows]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("bug", "settings", "says"),
    [
        ("leader-not-counted-in-contact", {"nodes": 3, "faults": ("kill",)}, "Elections: n. stepped down as leader"),
        ("outsider-campaigns", {"faults": ("membership",)}, "Elections: n. requests votes, but is not a voter"),
        ("recovering-follower-elects", {"faults": ("kill", "partition"), "rate_hz": 10.0},
         "Elections: n. requests .* ms after"),
        ("removed-leader-stays", {"faults": ("membership",)}, "Membership: n. is still leader of term"),
        ("stale-read", {"faults": ("partition-leader",)}, "Fresh Reads: n. served a read after applying only"),
        ("read-round-of-earlier-term", {"nodes": 3, "faults": ("stragglers", "transfer-often")}, "Fresh .* round"),
        ("joint-left-early", {"faults": ("membership", "distance")}, "Membership: .* before .* was committed"),
        ("transfer-outlasts-reads", {"nodes": 3, "via": "own", "faults": ("transfer-in-trouble",)}, "Transfer: "),
        ("expired-session-runs", {"faults": ("partition-leader",), "session_ttl_ms": 200}, "Exactly Once: "),
        ("truncate-without-conflict", {"faults": ("reorder", "duplicate")}, "Durable Log: n. removed"),
    ],
    ids=lambda value: value if isinstance(value, str) and "-" in value else "",
)  # fmt: skip
def test_what_no_client_may_notice_is_seen_in_the_node(bug, settings, says):
    config = Config(bug=bug, **{"time_limit_s": 5.0, "recovery_s": 1.0, "rate_hz": 100.0, **settings})
    assert found_within(
        150,
        lambda seed: violated_in(config, seed),
        until=lambda found: any(re.match(says, line) for line in found),
    )


def test_a_takeover_that_nobody_asked_for_is_seen():
    """The message that asks for it may be late by an election."""
    leader, other = (
        Node(name, ("n1", "n2", "n3"), None, random=lambda: 0.5, now_us=0, options=Options())
        for name in ("n1", "n2")
    )
    leader.term, leader.role = 4, Leader({"n1": Progress(1)})
    other.term, other.role, other.voted_for = 5, Candidate(transfer=True), "n2"
    nodes = [SimpleNamespace(name="n1", core=leader), SimpleNamespace(name="n2", core=other)]
    assert "n2 acts on a leadership transfer that n1" in Leadership().check(other, nodes).event
    leader.role.has_asked = True
    assert Leadership().check(other, nodes) is None
