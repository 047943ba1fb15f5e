"""Bare cores with empty disks: the founding of a cluster, and the return of a node that has lost its disk."""

import msgspec
import pytest

from splitbrain.raft.core import (
    AppendEntries,
    AppendReply,
    Config,
    Entry,
    EntryKind,
    InstallSnapshot,
    RequestVote,
    TimeoutNow,
    VoteReply,
    replay,
)
from splitbrain.raft.core.messages import Admit
from splitbrain.raft.founding import first_config_of
from tests.support.raft_cores import Cores


def empty(voters="abc", joiners="", **options):
    cluster = Cores(voters, joiners, **options)
    for name in cluster.names:
        cluster.lose_disk(name)
    return cluster


def first_config(cluster, voters="abc", data=b""):
    return first_config_of({name: cluster[name].blank_id for name in voters}, data)


def founded(voters="abc", joiners="", **options):
    cluster = empty(voters, joiners, **options)
    first = first_config(cluster, voters)
    for name in voters:
        assert cluster.found(name, first) is None
    cluster.elect("a").run(100)
    return cluster


def blank(cluster):
    return [name for name, core in cluster.cores.items() if core.blank_id]


@pytest.mark.parametrize("voters", ["a", "ab", "abc"])
def test_empty_disks_found_no_cluster(voters):
    cluster = empty(voters)
    assert not cluster.run(5_000, lambda: cluster.leaders)
    assert [core.term for core in cluster.cores.values()] == [0] * len(voters)


def test_the_first_entry_holds_the_members_and_admits_the_founders():
    cluster = founded()
    assert blank(cluster) == []
    assert cluster["c"].config_index == 1
    assert cluster["c"].config.cluster_id == cluster["a"].config.cluster_id != 0
    assert cluster["c"].first_config is None


def test_a_founded_majority_admits_the_rest():
    cluster = empty()
    first = first_config(cluster)
    cluster.found("a", first)
    cluster.found("b", first)
    assert cluster.commits()
    assert cluster.run(200, lambda: not blank(cluster))


def test_an_interrupted_founding_waits_and_can_be_repeated():
    cluster = empty()
    first = first_config(cluster)
    cluster.found("a", first)
    assert not cluster.run(2_000, lambda: cluster.leaders)
    for name in "abc":
        cluster.start(name)
    assert cluster["a"].first_config == first
    assert [cluster.found(name, first) for name in "abc"] == [None] * 3
    assert cluster.commits()


def test_a_repeated_founding_does_not_take_in_disks_that_were_lost():
    cluster = empty()
    first = first_config(cluster)
    for name in "abc":
        cluster.found(name, first)
    cluster.isolate("a")
    assert cluster.commits()
    for name in "bc":
        cluster.lose_disk(name)
    assert cluster["a"].first_config == first
    assert cluster.found("b", first) == "it has lost its directory since the founding began"


def test_a_node_with_data_or_a_running_cluster_refuses_another_founding():
    cluster = founded()
    cluster.kill("c")
    cluster.lose_disk("b")
    other = first_config(cluster, "b")
    assert cluster.found("a", other) == "it has data"
    cluster.deliver(RequestVote("a", "b", 9, 1, 0, pre=True, cluster_id=cluster["a"].config.cluster_id))
    assert cluster.found("b", other) == "a running server counts it as a member of an existing cluster"


def test_a_node_is_blank_until_its_first_entry_is_durable():
    cluster = empty()
    cluster.found("a", first_config(cluster, data=b"state"), b"state")
    cluster.sync("a")
    records = cluster.disks["a"]
    states = [replay(records[:count]) for count in range(1, len(records) + 1)]
    assert [bool(state.hard_state.blank_id) for state in states] == [True, True, True, False]


def test_restored_data_reach_a_member_that_was_not_given_them():
    cluster = empty()
    first = first_config(cluster, data=b"state")
    for name in "ab":
        cluster.found(name, first, b"state")
    assert cluster.commits()
    assert cluster["c"].snapshot.data == b"state"


def test_a_lost_disk_elects_no_node_that_lacks_a_committed_entry():
    cluster = founded()
    cluster.kill("c")
    index = cluster.write("a", b"acknowledged")
    assert cluster.run(10, lambda: cluster.applied["a"] >= index)
    cluster.kill("a")
    cluster.lose_disk("b")
    cluster.start("c")
    assert not cluster.run(5_000, lambda: cluster.leaders)
    cluster.start("a")
    assert cluster.commits()
    assert cluster["b"].log.slice(index, index)[0].data == b"acknowledged"


def test_a_lost_disk_does_not_help_a_deposed_leader_to_commit_or_read():
    cluster = founded(check_quorum=False)
    cluster.isolate("a")
    assert cluster.run(2_000, lambda: len(cluster.leaders) == 2)
    cluster.run(100)
    cluster.kill("c")
    cluster.lose_disk("b")
    cluster.network.clear()
    cluster.heal()
    index = cluster.write("a")
    cluster.read("a")
    cluster.run(1_000)
    assert cluster["b"].log.last_index >= index
    assert cluster["a"].commit_index < index
    assert cluster.served == []
    assert not cluster["b"].is_healthy(cluster.now_us)


def test_a_restart_does_not_admit_a_node():
    cluster = founded()
    cluster.kill("c")
    cluster.lose_disk("b")
    cluster.run(200)
    cluster.start("b")
    cluster.deliver(Admit("a", "b", cluster["b"].term, cluster["b"].blank_id + 1))
    assert cluster["b"].log.last_index > 0
    assert blank(cluster) == ["b"]


@pytest.mark.parametrize(
    ("voters", "lost"), [("abc", "ab"), ("abc", "bc"), ("abcd", "bcd"), ("abcde", "cde")]
)
def test_a_cluster_that_has_lost_a_majority_does_not_go_on(voters, lost):
    cluster = founded(voters)
    survivor = cluster[min(set(voters) - set(lost))]
    committed = survivor.commit_index
    assert not survivor.sees_blank_majority(cluster.now_us)
    for name in lost:
        cluster.lose_disk(name)
    cluster.run(500)
    assert not cluster.run(5_000, lambda: cluster.leaders)
    assert survivor.commit_index == committed
    assert survivor.sees_blank_majority(cluster.now_us)


def test_a_late_rejection_makes_no_node_blank():
    cluster = founded()
    late = AppendReply("b", "a", cluster["a"].term, False, cluster["a"].log.last_index, 0, 0, 0)
    cluster.deliver(late)
    assert any(message.doubted_index for message in cluster.network)
    assert not cluster.run(200, lambda: blank(cluster))
    assert cluster["a"].role.progress["b"].doubted_index == 0


def test_a_node_that_lacks_what_it_has_acknowledged_becomes_blank():
    cluster = founded()
    cluster.kill("c")
    index = cluster.write("a", b"acknowledged")
    assert cluster.run(10, lambda: cluster.applied["a"] >= index)
    cluster.lose_last_record("b")
    assert cluster.run(100, lambda: blank(cluster) == ["b"])
    cluster.run(100)
    assert replay(cluster.disks["b"]).hard_state.blank_id
    cluster.start("c")
    assert cluster.run(500, lambda: not blank(cluster))


def test_so_does_one_that_has_older_entries_in_their_place():
    cluster = founded()
    core = cluster["b"]
    last, term = core.log.last_index, core.term + 1
    entries = (Entry(last, term, EntryKind.NOOP),)
    cluster["b"].step(
        AppendEntries("c", "b", term, last - 1, 9, 0, 0, entries, doubted_index=last), cluster.now_us
    )
    assert blank(cluster) == ["b"]


@pytest.mark.parametrize(("voters", "lost"), [("ab", "a"), ("ab", "b"), ("abcd", "ab"), ("abcd", "cd")])
@pytest.mark.parametrize("seed", range(3))
def test_if_all_voters_run_half_of_the_disks_restore_the_others(voters, lost, seed):
    cluster = founded(voters, seed=seed)
    cluster_id = cluster["a"].config.cluster_id
    for name in lost:
        cluster.lose_disk(name)
    assert cluster.commits()
    assert cluster.run(200, lambda: not blank(cluster))
    assert {core.config.cluster_id for core in cluster.cores.values()} == {cluster_id}


def test_one_of_two_voters_recovers_although_it_had_joined():
    cluster = founded("a", "b")
    cluster.change("a", "ab")
    assert cluster.run(500, lambda: cluster["a"].voters == ("a", "b") and not cluster["a"].is_changing_config)
    cluster.start("a")
    cluster.lose_disk("b")
    assert cluster.commits()


def test_leadership_goes_to_a_node_only_once_it_is_admitted():
    cluster = founded()
    cluster.isolate("c")
    cluster.lose_disk("b")
    cluster.run(100)
    cluster.transfer("a", "b")
    cluster.run(50)
    assert cluster.leaders == ["a"]
    cluster.heal()
    assert cluster.run(200, lambda: cluster.leaders == ["b"])


def test_a_node_ignores_the_leaders_and_candidates_of_another_cluster():
    core = founded()["b"]
    own_id = core.config.cluster_id
    append = AppendEntries("a", "b", 9, 0, 0, 0, 0, (), own_id + 1)
    chunk = InstallSnapshot("a", "b", 9, 5, 1, Config(("a",), cluster_id=own_id + 1), 1, 0, b"x", 0)
    assert core.is_foreign(append)
    assert core.is_foreign(chunk)
    assert not core.is_foreign(msgspec.structs.replace(append, cluster_id=own_id))
    assert not core.is_foreign(msgspec.structs.replace(append, cluster_id=0))  # of an earlier version
    assert not core.is_foreign(TimeoutNow("a", "b", 9))


@pytest.mark.parametrize("dead_ms", [0, 3_000])
def test_a_change_that_needs_a_dead_voter_waits_for_it(dead_ms):
    cluster = founded()
    cluster.kill("c")
    cluster.run(1 + dead_ms)
    assert isinstance(cluster.change("a", "ac"), int)
    cluster.run(1_000)
    assert cluster.commits()
    assert cluster["a"].voters == ("a", "b", "c")
    cluster.start("c")
    assert cluster.run(1_000, lambda: cluster["a"].voters == ("a", "c"))


def test_a_blank_voter_with_the_longer_log_of_two_leads_and_admits_itself():
    cluster = founded("ab")
    cluster.lose_disk("b")
    assert cluster.run(200, lambda: cluster["b"].log.last_index == cluster["a"].log.last_index > 2)
    cluster.sync("b")
    cluster.network.clear()
    cluster.write("a")
    for message in cluster.network:
        cluster.deliver(message)
    cluster.network.clear()
    cluster.start("a")  # it has sent the entry, and not synced it
    assert blank(cluster) == ["b"]
    assert cluster.commits()
    assert cluster.leaders == ["b"]
    assert blank(cluster) == []


def test_a_repeated_blank_vote_is_no_blank_majority():
    cluster = founded()
    cluster.kill("a")
    cluster.lose_disk("b")
    assert cluster.run(1_000, lambda: cluster["c"].role.name == "pre-candidate")
    for _ in range(2):
        cluster.deliver(VoteReply("b", "c", cluster["c"].term + 1, True, True, cluster["b"].blank_id))
    assert cluster["c"].role.blank == ["b"]
    assert not cluster["c"].sees_blank_majority(cluster.now_us)
