"""Whole clusters of bare cores in situations that Raft implementations have got wrong.

Many follow what etcd's and HashiCorp's libraries test, or a section of Ongaro's thesis. `Cores` checks the invariants
and all reads in each of them. `commits` is true if a new entry reaches every member that the leader can reach.
"""

import pytest

from splitbrain.raft.core import (
    AppendEntries,
    Config,
    Entry,
    EntryKind,
    InstallSnapshot,
    ReadIndexReply,
    RequestVote,
    VoteReply,
)
from splitbrain.raft.core.membership import CHANGE_IN_PROGRESS
from tests.support.raft_cores import Cores

BOTH = pytest.mark.parametrize("pre_vote", [True, False])


def led_by_a(voters="abc", joiners="", **options):
    return Cores(voters, joiners, **options).elect("a")


def change(cluster, voters, learners=""):
    """Request a change at the leader, and wait until it is complete."""
    assert isinstance(cluster.change(cluster.leaders[0], voters, learners), int)
    goal = Config(tuple(voters), (), tuple(learners))

    def is_complete():
        leaders = [cluster[name] for name in cluster.leaders if name in voters]
        return any(core.config == goal and not core.is_changing_config for core in leaders)

    assert cluster.run(3_000, is_complete)


def write_and_compact(cluster):
    """The leader commits an entry, and then has it only in its snapshot."""
    leader = cluster.leaders[0]
    index = cluster.write(leader)
    assert cluster.run(100, lambda: cluster.applied[leader] >= index)
    cluster.compact(leader)


# -- elections ---------------------------------------------------------------------------------------------------


@BOTH
def test_each_node_can_be_elected_in_turn(pre_vote):
    cluster = led_by_a(pre_vote=pre_vote)
    for _ in range(5):
        old = cluster.leaders[0]
        cluster.kill(old)
        assert cluster.commits()
        cluster.start(old)
        assert cluster.commits()


def test_a_candidate_that_returns_with_a_higher_term_rejoins():
    cluster = led_by_a(pre_vote=False)
    cluster.isolate("c")
    cluster.run(2_000)
    assert cluster["c"].term > cluster["a"].term
    cluster.heal()
    assert cluster.commits()


def test_a_node_of_an_old_term_helps_to_replace_the_leader():
    cluster = led_by_a()
    cluster.isolate("c")
    cluster.transfer("a", "b")
    cluster.run(1_000)
    cluster.kill("b")
    cluster.heal()
    assert cluster.commits()


@pytest.mark.parametrize("without", ["c", "bc"])
def test_nodes_with_and_without_pre_vote_elect_a_leader(without):
    cluster = led_by_a(own_options={name: {"pre_vote": False} for name in without})
    cluster.isolate("c")
    cluster.write("a")
    cluster.run(2_000)
    cluster.kill("a")
    cluster.heal()
    assert cluster.commits()
    assert cluster.leaders == ["b"]  # c has the higher term, but the shorter log


@BOTH
def test_a_split_vote_is_followed_by_an_election(pre_vote):
    cluster = led_by_a(pre_vote=pre_vote)
    cluster.kill("a")
    cluster["b"].election_us = cluster["c"].election_us = cluster.now_us + 200_000
    assert cluster.run(300, lambda: cluster["b"].voted_for == "b" and cluster["c"].voted_for == "c")
    assert cluster.commits()


def test_a_candidate_that_has_yielded_ignores_its_own_late_vote():
    cluster = Cores(pre_vote=False)
    cluster.tick("a")
    cluster.tick("b")
    cluster.sync("b")
    for message in cluster.network:
        if message.dst == "c":
            cluster.deliver(message)
    cluster.sync("c")
    cluster.deliver(cluster.network[-1])
    cluster.deliver(next(message for message in reversed(cluster.network) if message.dst == "a"))
    cluster.sync("a")
    assert cluster.leaders == ["b"]
    assert cluster["a"].leader == "b"


def test_a_follower_that_reaches_only_another_follower_does_not_depose_the_leader():
    cluster = led_by_a()
    cluster.held = {("a", "c"), ("c", "a")}
    cluster.run(3_000)
    assert cluster.leaders == ["a"]
    assert cluster["a"].term == 1


def test_a_leader_that_can_only_send_is_replaced():
    cluster = led_by_a()
    cluster.held = {("b", "a"), ("c", "a")}
    assert cluster.run(3_000, lambda: set(cluster.leaders) - {"a"})
    assert cluster.commits()


def test_the_only_node_that_reaches_a_majority_is_elected():
    cluster = led_by_a("abcde")
    cluster.held = {(src, dst) for src in "abcd" for dst in "abcd"}
    assert cluster.run(5_000, lambda: cluster.leaders == ["e"])


def test_a_leader_that_restarts_at_once_is_replaced_within_an_election_timeout():
    cluster = led_by_a("ab")
    cluster.start("a")
    assert cluster.run(310, lambda: cluster.leaders)


def test_followers_stop_naming_a_leader_that_is_gone():
    """Thesis 6.2: they would send clients there. No successor can be elected, and the learner never campaigns."""
    cluster = led_by_a("ab", "c")
    change(cluster, "ab", "c")
    cluster.run(100)
    cluster.kill("a")
    cluster.run(310)
    assert cluster["b"].leader is None
    assert cluster["c"].leader is None


def test_the_restart_of_a_follower_causes_no_election():
    cluster = led_by_a()
    cluster.start("c")
    cluster.run(2_000)
    assert cluster["c"].term == 1


@BOTH
def test_a_priority_does_not_prevent_an_election(pre_vote):
    """Only c reaches a majority. It needs the vote of b, which would rather lead itself."""
    cluster = led_by_a("abcde", pre_vote=pre_vote, own_options={"b": {"priority": 1}})
    cluster.kill("ae")
    cluster.held = {("b", "d"), ("d", "b")}
    assert cluster.commits()


def test_a_priority_counts_again_in_each_election():
    cluster = led_by_a(own_options={"b": {"priority": 1}})
    for _ in range(8):
        cluster.kill("a")
        assert cluster.commits()
        assert cluster.leaders == ["b"]
        cluster.start("a")
        cluster.run(1_000)
        cluster.transfer("b", "a")
        cluster.run(1_000)


# -- replication -------------------------------------------------------------------------------------------------


def test_an_idle_follower_learns_of_a_commit_whose_acknowledgement_was_lost():
    cluster = led_by_a()
    cluster.held = {("c", "a")}
    index = cluster.write("a")
    assert cluster.run(100, lambda: cluster.applied["c"] == index)


def test_a_follower_whose_full_window_was_lost_catches_up_without_new_writes():
    cluster = led_by_a(inflight_appends_max=2)
    cluster.isolate("c")
    for _ in range(5):
        index = cluster.write("a")
    cluster.run(10)
    cluster.heal()
    assert cluster.run(200, lambda: cluster.applied["c"] == index)


def test_entries_that_are_overwritten_before_their_sync_are_not_counted():
    cluster = led_by_a("abcde")
    cluster.write("a", b"lost")
    cluster.deliver(next(message for message in cluster.network if message.dst == "b" and message.entries))
    cluster.isolate("a")
    cluster.start("b")
    assert cluster.commits()
    cluster.heal()
    assert cluster.commits()
    assert b"lost" not in [entry.data for entry in cluster["a"].log.entries]


def test_a_deposed_leader_does_not_count_its_late_sync():
    cluster = led_by_a()
    cluster.isolate("a")
    index = cluster.write("a")
    cluster.deliver(VoteReply("b", "a", 2, granted=False))
    cluster.sync("a")
    assert cluster["a"].commit_index < index
    cluster.heal()
    assert cluster.commits()


def test_an_entry_that_is_replaced_and_restored_before_one_sync_survives_a_restart():
    """Three leaders in turn write to the same index of e, whose disk is slow."""
    cluster = led_by_a("abcde")
    first, second = Entry(2, 1, EntryKind.COMMAND, b"first"), Entry(2, 2, EntryKind.NOOP)
    for leader, term, entry in [("a", 1, first), ("b", 2, second), ("a", 3, first)]:
        cluster.deliver(AppendEntries(leader, "e", term, 1, 1, 1, 0, (entry,)))
    assert not [message for message in cluster.network if message.src == "e" and message.index == 2]
    cluster.sync("e")
    cluster.start("e")
    assert cluster["e"].log.entries[-1] == first


def test_a_rejection_that_its_successor_has_overtaken_does_no_harm():
    cluster = led_by_a()
    cluster.kill("b")
    cluster.write("a")
    index = cluster.write("a")
    early, late = (message for message in cluster.network if message.dst == "c")
    cluster.deliver(late)
    cluster.sync("c")
    rejection = cluster.network[-1]
    assert not rejection.ok
    assert cluster.run(10, lambda: cluster.applied["a"] == index)
    cluster.deliver(rejection)
    cluster.deliver(early)
    assert cluster["a"].commit_index == index
    assert cluster.commits()
    assert cluster["a"].role.progress["c"].state == "replicate"


@pytest.mark.parametrize("is_idle", [True, False])
def test_a_follower_that_has_lost_its_last_record_catches_up(is_idle):
    cluster = led_by_a()
    index = cluster.write("a")
    cluster.run(100)
    cluster.lose_last_record("c")
    if not is_idle:
        index = cluster.write("a")
    assert cluster.run(200, lambda: cluster.applied["c"] == index)
    assert cluster["a"].term == 1


@pytest.mark.parametrize("is_compacted", [True, False])
def test_a_follower_that_has_lost_its_directory_catches_up(is_compacted):
    cluster = led_by_a(snapshot_trailing=0)
    if is_compacted:
        write_and_compact(cluster)
    cluster.run(100)
    cluster.disks["c"].clear()
    cluster.start("c")
    assert cluster.commits()
    assert cluster["a"].term == 1


def test_a_follower_is_not_counted_for_an_entry_that_it_has_lost():
    cluster = led_by_a("abcde")
    cluster.held = {("a", "c"), ("a", "d"), ("a", "e")}
    index = cluster.write("a")
    cluster.run(5)
    cluster.lose_last_record("b")
    assert cluster.run(100, lambda: cluster["a"].role.progress["b"].probing)
    cluster.kill("b")
    cluster.held.remove(("a", "c"))
    assert cluster.run(100, lambda: cluster["a"].role.progress["c"].match_index == index)
    assert cluster["a"].commit_index < index


def test_only_nodes_that_keep_up_with_a_leader_are_healthy():
    cluster = Cores()
    assert not cluster["b"].is_healthy(cluster.now_us)
    cluster.elect("a")
    cluster.held = {("c", "a")}  # c hears the leader, but cannot ask for what it lacks
    cluster.lose_last_record("c")
    cluster.run(100)
    assert cluster["c"].leader == "a"
    assert [name for name in "abc" if cluster[name].is_healthy(cluster.now_us)] == ["a", "b"]
    cluster.heal()
    assert cluster.run(200, lambda: cluster["c"].is_healthy(cluster.now_us))


def test_a_follower_that_falls_behind_becomes_unhealthy():
    cluster = led_by_a(inflight_appends_max=1)
    cluster.held = {("c", "a")}
    for _ in range(3):
        cluster.write("a")
    cluster.run(500)
    assert cluster["c"].leader == "a"
    assert not cluster["c"].is_healthy(cluster.now_us)


# -- snapshots ---------------------------------------------------------------------------------------------------

LARGE = bytes(400)  # a hundred chunks, which take 200 ms
SLOW_TRANSFER = {"snapshot_trailing": 0, "snapshot_chunk_bytes": 4}


def write_steadily(cluster, ms, data=b"x"):
    """The leader takes a large snapshot every 40 ms."""
    for step in range(ms // 4):
        cluster.write("a", data)
        cluster.run(4)
        if step % 10 == 0:
            cluster.compact("a", LARGE)


@pytest.mark.parametrize("down_ms", [100, 600])
def test_one_large_snapshot_is_enough_under_steady_writes(down_ms):
    cluster = led_by_a(**SLOW_TRANSFER)
    cluster.kill("c")
    write_steadily(cluster, down_ms)
    cluster.start("c")
    write_steadily(cluster, 800)
    assert cluster.installs["c"] == 1
    assert cluster.applied["a"] - cluster.applied["c"] < 5
    assert len(cluster["a"].log.entries) <= 11  # nothing is kept for c any more


def test_entries_for_a_follower_that_died_in_a_transfer_are_bounded():
    cluster = led_by_a(snapshot_log_bytes=100, **SLOW_TRANSFER)
    cluster.kill("c")
    write_steadily(cluster, 400)
    cluster.start("c")
    write_steadily(cluster, 100)
    cluster.kill("c")
    write_steadily(cluster, 400, bytes(10))
    assert len(cluster["a"].log.entries) <= 11
    cluster.start("c")
    assert cluster.commits()


def test_a_follower_is_sent_entries_again_after_a_snapshot_of_the_whole_log():
    cluster = led_by_a(snapshot_trailing=0)
    cluster.kill("c")
    write_and_compact(cluster)
    cluster.start("c")
    cluster.run(200)
    assert cluster.installs["c"] == 1
    assert cluster["a"].role.progress["c"].state == "replicate"


def test_a_follower_whose_full_window_was_lost_and_compacted_catches_up_without_new_writes():
    cluster = led_by_a(inflight_appends_max=2, snapshot_trailing=0)
    cluster.isolate("c")
    for _ in range(5):
        write_and_compact(cluster)
    cluster.heal()
    assert cluster.run(200, lambda: cluster.applied["c"] == cluster.applied["a"])


def test_a_late_acknowledgement_of_entries_ends_a_needless_snapshot():
    cluster = led_by_a(inflight_appends_max=1, **SLOW_TRANSFER)
    cluster.held = {("c", "a")}
    index = cluster.write("a")
    cluster.run(5)
    cluster.compact("a", LARGE)
    cluster["a"].role.progress["c"].rejected(index, 0)
    assert cluster.run(60, lambda: cluster["a"].role.progress["c"].state == "snapshot")
    cluster.held.clear()
    assert cluster.run(10, lambda: cluster["a"].role.progress["c"].state == "replicate")
    assert cluster.installs["c"] == 0


def test_a_snapshot_after_each_entry_lets_every_node_restart():
    """Thesis 5.1.3 recommends this setting for tests."""
    cluster = led_by_a(snapshot_trailing=0)
    for restarted in "cbacba":
        assert cluster.commits()
        for name in "abc":
            cluster.compact(name)
            cluster.sync(name)
        cluster.start(restarted)
    assert cluster.commits()


def test_an_outgoing_voter_learns_a_joint_configuration_from_a_snapshot():
    cluster = led_by_a(snapshot_trailing=0)
    cluster.isolate("c")
    cluster.change("a", "ab")
    assert cluster.run(10, lambda: cluster["a"].config == Config(("a", "b")))
    cluster.compact("b")
    cluster.compact("a")
    joint = cluster["a"].snapshot
    cluster.deliver(
        InstallSnapshot("a", "c", 1, joint.index, 1, joint.config, len(joint.data), 0, joint.data, 0)
    )
    cluster.sync("c")
    cluster.start("c")
    assert cluster["c"].config == Config(("a", "b"), ("a", "b", "c"))
    cluster.heal()
    assert cluster.commits()


def test_a_change_that_waits_survives_in_a_snapshot():
    cluster = led_by_a("a", "b", snapshot_trailing=0)
    cluster.kill("b")
    cluster.change("a", "ab")
    write_and_compact(cluster)
    cluster.sync("a")
    cluster.start("a")
    cluster.start("b")
    assert cluster.run(1_000, lambda: cluster["b"].config == Config(("a", "b")))


def test_a_new_leader_replaces_a_half_sent_snapshot():
    cluster = led_by_a(**SLOW_TRANSFER)
    cluster.kill("c")
    write_steadily(cluster, 400)
    cluster.compact("b", LARGE)
    cluster.start("c")
    assert cluster.run(200, lambda: len(cluster["c"].role.partial) > 100)
    cluster.kill("a")
    assert cluster.commits()


@pytest.mark.parametrize(("before", "after"), [(("abc", "d"), ("abcd", "")), (("abcd", ""), ("abc", "d"))])
def test_a_snapshot_promotes_or_demotes_its_recipient(before, after):
    cluster = led_by_a("abc", "d", snapshot_trailing=0)
    change(cluster, *before)
    cluster.run(100)
    cluster.isolate("d")
    change(cluster, *after)
    write_and_compact(cluster)
    cluster.heal()
    assert cluster.commits()
    assert cluster.installs["d"] == 1
    assert cluster["d"].config == cluster["a"].config


def test_a_node_joins_by_a_snapshot_that_does_not_name_it():
    cluster = led_by_a("a", "b", snapshot_trailing=0)
    write_and_compact(cluster)
    change(cluster, "ab")
    assert cluster.installs["b"] == 1
    assert cluster.commits()


def test_a_cluster_restarts_with_the_members_of_its_snapshots():
    cluster = led_by_a("abc", "d", snapshot_trailing=0)
    change(cluster, "ad")
    cluster.run(100)
    cluster.kill("bc")
    for name in "ad":
        cluster.compact(name)
        cluster.start(name)
    assert cluster.commits()


# -- members -----------------------------------------------------------------------------------------------------

CHANGES = [
    ("a", "ab"), ("a", "abc"), ("a", "b"), ("ab", "a"), ("ab", "b"), ("abc", "a"), ("abc", "c"),
    ("abc", "bc"), ("abc", "abcd"), ("abc", "bcd"), ("abc", "ad"), ("ab", "cd"),
]  # fmt: skip


def with_joiners(voters, **options):
    return led_by_a(voters, "abcd"[len(voters) :], **options)


@pytest.mark.parametrize(("old", "new"), CHANGES)
def test_a_change_completes_and_the_new_voters_suffice(old, new):
    cluster = with_joiners(old)
    change(cluster, new)
    cluster.run(100)
    cluster.kill(name for name in "abcd" if name not in new)
    assert cluster.commits()


@pytest.mark.parametrize(("old", "new"), CHANGES)
def test_a_change_survives_an_outage_at_each_of_its_steps(old, new):
    for ms in range(9):
        cluster = with_joiners(old)
        cluster.change("a", new)
        cluster.run(ms)
        for name in "abcd":
            cluster.isolate(name)
        cluster.run(400)
        cluster.heal()
        assert cluster.commits(), ms


@pytest.mark.parametrize("new", ["abcd", "abcde", "abd", "bcd", "bcde", "cde"])
@pytest.mark.parametrize("failed", "abcd")
def test_a_change_survives_the_loss_of_any_node_at_each_of_its_steps(new, failed):
    """Thesis 4.1 and 4.2.4: majorities of the old and the new voters suffice, even if that needs a new node's vote.

    A leader that survives the loss restarts, so that an election is always needed.
    """
    for ms in range(12):
        cluster = led_by_a("abc", "de")
        cluster.change("a", new)
        cluster.run(ms)
        cluster.kill(failed)
        cluster.run(20)
        if "a" in cluster.cores:
            cluster.start("a")
        assert cluster.commits(), ms


def test_a_new_voter_with_a_long_way_to_go_delays_no_commit():
    """Thesis 4.2.1: an old voter fails while the new one receives a snapshot."""
    cluster = led_by_a("abc", "d", **SLOW_TRANSFER)
    write_steadily(cluster, 100)
    cluster.change("a", "abcd")
    cluster.run(20)
    cluster.kill("c")
    index = cluster.write("a")
    assert cluster.run(10, lambda: cluster.applied["a"] >= index)
    assert cluster.run(1_000, lambda: cluster["d"].config == Config(("a", "b", "c", "d")))


def test_a_new_voter_does_not_make_the_leader_step_down_before_it_could_answer():
    cluster = led_by_a("a", "b")
    cluster.run(1_000)
    change(cluster, "ab")
    cluster.run(1_000)
    assert cluster["a"].term == 1


def test_a_change_to_the_present_members_changes_nothing():
    cluster = led_by_a()
    change(cluster, "abc")
    assert cluster.commits()
    assert cluster["a"].term == 1


def test_writes_that_follow_the_removal_of_their_leader_need_the_new_majority():
    cluster = led_by_a()
    cluster.change("a", "bc")
    assert cluster.run(10, lambda: cluster["a"].config == Config(("b", "c")))
    cluster.isolate("c")
    index = cluster.write("a")
    cluster.run(100)
    assert cluster["a"].commit_index < index
    cluster.heal()
    assert cluster.run(1_000, lambda: cluster.applied["c"] >= index)


def test_a_removed_leader_is_elected_to_complete_its_removal():
    """Thesis 4.2.2: b needs the vote of a, whose log is longer."""
    cluster = led_by_a("ab")
    cluster.change("a", "b")
    cluster.run(10, lambda: not cluster["a"].config.outgoing)
    cluster.isolate("a")
    cluster.run(400)
    cluster.heal()
    assert cluster.run(1_000, lambda: cluster.leaders == ["a"])
    assert cluster.run(1_000, lambda: cluster.leaders == ["b"])
    cluster.run(1_000)
    assert cluster["a"].role.name == "follower"


def test_a_change_waits_for_a_voter_that_has_not_started():
    cluster = led_by_a("a", "b")
    cluster.kill("b")
    cluster.change("a", "ab")
    assert cluster.commits()
    assert cluster["a"].is_changing_config
    cluster.start("a")  # the request is in the log
    cluster.start("b")
    assert cluster.run(1_000, lambda: cluster["b"].config == Config(("a", "b")))


def test_a_change_that_waits_can_be_withdrawn():
    cluster = led_by_a("a", "b")
    cluster.kill("b")
    cluster.change("a", "ab")
    cluster.run(400)
    change(cluster, "a")


@pytest.mark.parametrize("is_down", [True, False])
def test_a_change_that_will_complete_is_not_replaced(is_down):
    cluster = led_by_a("abc", "d", **SLOW_TRANSFER)
    write_steadily(cluster, 100)
    if is_down:
        cluster.kill("d")
    cluster.change("a", "abcd")
    while cluster["a"].is_changing_config:
        assert cluster.change("a", "ab") == CHANGE_IN_PROGRESS
        assert cluster.now_us < 2_000_000
        cluster.run(1)
    assert cluster["a"].config == Config(("a", "b", "c", "d"))


def test_a_change_that_waits_is_not_replaced_by_automatic_promotions():
    cluster = led_by_a("a", "bc", promotes_learners=True)
    cluster.kill("c")
    cluster.change("a", "bc")
    cluster.run(500)
    cluster.start("c")
    assert cluster.run(1_000, lambda: cluster["c"].config == Config(("b", "c")))


def test_a_voter_that_is_down_is_added_if_the_others_are_a_majority():
    cluster = led_by_a("abc", "d")
    cluster.kill("d")
    change(cluster, "abcd")


def test_a_voter_that_was_added_while_down_counts_as_down_until_a_leader_reaches_it():
    cluster = led_by_a("abc", "d")
    cluster.kill("d")
    change(cluster, "abcd")
    cluster.kill("a")
    cluster.start("d")
    assert not cluster.run(2_000, lambda: cluster.leaders)
    cluster.start("a")
    assert cluster.commits()


def test_no_change_makes_a_voter_that_was_never_reached_indispensable():
    cluster = led_by_a("ab", "c")
    cluster.kill("c")
    change(cluster, "abc")
    cluster.change("a", "ac")
    cluster.run(1_000)
    cluster.start("c")
    assert cluster.commits()


def test_the_next_leader_completes_a_joint_configuration():
    cluster = led_by_a("abc", "d")
    cluster.change("a", "bcd")
    cluster.run(10, lambda: cluster["b"].config.outgoing)
    cluster.kill("a")
    assert cluster.commits()
    assert cluster["b"].config == Config(("b", "c", "d"))


def test_a_learner_that_has_missed_its_promotion_votes():
    cluster = led_by_a("ab", "c")
    change(cluster, "ab", "c")
    cluster.run(100)
    cluster.isolate("c")
    change(cluster, "abc")
    cluster.kill("a")
    cluster.heal()
    assert cluster.commits()


def test_a_learner_never_campaigns():
    cluster = led_by_a("a", "b")
    change(cluster, "a", "b")
    cluster.run(100)
    cluster.kill("a")
    assert not cluster.run(2_000, lambda: cluster["b"].role.name != "follower")


def test_a_learner_does_not_keep_a_leader_in_office():
    cluster = led_by_a("ab", "c")
    change(cluster, "ab", "c")
    cluster.kill("b")
    cluster.read("a")
    assert cluster.run(1_000, lambda: not cluster.leaders)
    assert cluster.served == []


def test_a_pending_write_commits_when_the_quorum_shrinks():
    cluster = led_by_a("ab")
    cluster.change("a", "a")
    cluster.run(10, lambda: not cluster["a"].config.outgoing)
    cluster.kill("b")
    index = cluster.write("a")
    assert cluster.run(10, lambda: cluster.applied["a"] == index)


def test_a_leader_without_a_majority_cannot_remove_its_way_to_one():
    cluster = led_by_a("abcd")
    cluster.isolate("cd")
    index = cluster.change("a", "abc")
    cluster.run(2_000)
    assert cluster["a"].commit_index < index


@BOTH
def test_a_removed_follower_does_not_disrupt_the_cluster(pre_vote):
    """Thesis 4.2.3: it never learns of its removal, and campaigns."""
    cluster = led_by_a(pre_vote=pre_vote)
    change(cluster, "ab")
    cluster.run(3_000)
    assert cluster["c"].role.name != "follower"
    assert cluster.leaders == ["a"]
    assert cluster["a"].term == 1


@pytest.mark.parametrize(("voters", "learners"), [("abc", ""), ("ab", "c")])
def test_a_removed_node_returns_with_a_higher_term(voters, learners):
    cluster = led_by_a(pre_vote=False)
    change(cluster, "ab")
    cluster.run(2_000)
    change(cluster, voters, learners)
    assert cluster.commits()


def test_a_leader_that_becomes_a_learner_keeps_receiving_the_log():
    cluster = led_by_a()
    change(cluster, "bc", "a")
    assert cluster.commits()


def test_a_new_leader_does_not_call_its_members_final_before_it_has_committed():
    cluster = Cores()
    cluster.run(1_000, lambda: cluster.leaders)
    assert cluster[cluster.leaders[0]].is_changing_config


# -- leadership transfers ----------------------------------------------------------------------------------------


def test_a_transfer_waits_for_a_snapshot():
    cluster = led_by_a(snapshot_trailing=0)
    cluster.kill("c")
    write_and_compact(cluster)
    cluster.start("c")
    cluster.transfer("a", "c")
    assert cluster.run(140, lambda: cluster.leaders == ["c"])


def test_a_second_transfer_replaces_the_first():
    cluster = led_by_a()
    cluster.kill("c")
    cluster.transfer("a", "c")
    cluster.transfer("a", "b")
    assert cluster.run(20, lambda: cluster.leaders == ["b"])


def test_repeating_a_transfer_does_not_prolong_it():
    cluster = led_by_a()
    cluster.kill("c")
    cluster.transfer("a", "c")
    cluster.run(250)
    cluster.transfer("a", "c")
    cluster.run(110)
    assert cluster.write("a") is not None


@pytest.mark.parametrize("learners", ["", "c"])
def test_a_transfer_ends_when_its_target_stops_being_a_voter(learners):
    cluster = led_by_a()
    cluster.kill("c")
    cluster.transfer("a", "c")
    change(cluster, "ab", learners)
    assert cluster.write("a") is not None


def test_a_transfer_outlasts_a_change_that_keeps_its_target():
    cluster = led_by_a("abc", "d")
    cluster.transfer("a", "c")
    cluster.change("a", "abc", "d")
    assert cluster["a"].role.transfer_to == "c"


def test_an_election_ends_a_transfer():
    cluster = led_by_a()
    cluster.kill("c")
    cluster.transfer("a", "c")
    cluster.deliver(VoteReply("b", "a", 2, granted=False))
    cluster["b"].election_us += 1_000_000
    cluster["a"].election_us = cluster.now_us + 150_000
    assert cluster.run(200, lambda: cluster.leaders == ["a"])
    assert cluster.write("a") is not None


def test_transfers_under_writes_lose_no_entry():
    cluster = led_by_a("abcdefg")
    for target in "bcdefga":
        leader = cluster.leaders[0]
        index = cluster.write(leader, target.encode())
        cluster.transfer(leader, target)
        assert cluster.run(20, lambda: cluster.applied[target] > index)  # noqa: B023
        assert cluster.leaders == [target]
    assert b"".join(entry.data for entry in cluster["a"].log.entries) == b"bcdefga"


def test_no_transfer_to_a_learner():
    cluster = led_by_a("ab", "c")
    change(cluster, "ab", "c")
    assert not cluster.transfer("a", "c")


def test_a_new_voter_takes_over_in_the_joint_configuration_and_completes_it():
    cluster = led_by_a("abc", "d")
    change(cluster, "abc", "d")
    cluster.run(100)
    cluster.change("a", "bcd")
    assert cluster.run(10, lambda: cluster["a"].config.outgoing)
    cluster.held = {("a", "b"), ("a", "c")}  # so that a cannot complete the change
    cluster.transfer("a", "d")
    assert cluster.run(100, lambda: cluster.leaders == ["d"])
    assert cluster.run(100, lambda: not cluster["d"].is_changing_config)
    assert cluster["d"].config == Config(("b", "c", "d"))


def test_a_late_request_to_take_over_does_not_make_a_removed_node_lead():
    cluster = led_by_a()
    cluster.held = {("a", "c")}
    cluster.transfer("a", "c")
    change(cluster, "ab")
    cluster.held.clear()
    assert not cluster.run(2_000, lambda: "c" in cluster.leaders)
    assert cluster.commits()


# -- reads -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("lease_reads", [True, False])
def test_a_single_voter_and_its_learner_serve_reads(lease_reads):
    cluster = led_by_a("a", "b", lease_reads=lease_reads, follower_reads=True)
    change(cluster, "a", "b")
    cluster.run(100)
    cluster.read("a")
    cluster.read("b")
    cluster.run(100)
    assert cluster.served == ["a", "b"]


def test_a_read_needs_only_a_majority():
    cluster = led_by_a()
    cluster.isolate("c")
    cluster.read("a")
    assert cluster.run(5, lambda: cluster.served)


def test_a_repeated_request_of_a_follower_confirms_no_later_read():
    cluster = led_by_a(follower_reads=True)
    cluster.read("b")
    cluster.sync("b")
    request = cluster.network[-1]
    assert cluster.run(10, lambda: cluster.served)
    cluster.isolate("b")
    cluster.write("a")
    cluster.run(10)
    cluster.read("b")
    cluster.deliver(request)
    cluster.run(10)
    cluster.deliver(next(message for message in cluster.network if isinstance(message, ReadIndexReply)))
    assert cluster.served == ["b"]


def test_a_pending_read_is_served_when_the_quorum_shrinks():
    cluster = led_by_a("ab")
    cluster.change("a", "a")
    cluster.run(1)
    cluster.held = {("a", "b")}
    cluster.read("a")
    assert cluster.run(10, lambda: cluster.served)


def test_a_voter_that_learns_a_term_from_a_refusal_still_respects_the_lease():
    cluster = led_by_a(lease_reads=True)
    cluster.isolate("c")
    cluster.run(100)
    cluster.deliver(VoteReply("c", "b", 2, granted=False, pre=True))
    cluster.deliver(RequestVote("c", "b", 2, last_index=1, last_term=1))
    assert cluster["b"].term == 2
    assert cluster["b"].voted_for is None
