"""Bare cores with empty disks: the founding of a cluster, and the return of a node that has lost its disk."""

import msgspec
import pytest

from splitbrain.raft.core import AppendEntries, Config, InstallSnapshot, TimeoutNow
from splitbrain.raft.core.messages import Admit
from tests.support.raft_cores import Cores


def empty(voters="abc", joiners="", **options):
    cluster = Cores(voters, joiners, **options)
    for name in cluster.names:
        cluster.lose_disk(name)
    return cluster


def founded(voters="abc", joiners="", **options):
    cluster = empty(voters, joiners, **options).elect("a")
    cluster.run(100)
    return cluster


def blank(cluster):
    return [name for name, core in cluster.cores.items() if core.blank_id]


def test_the_first_entry_holds_the_members_and_admits_the_founders():
    cluster = founded()
    assert blank(cluster) == []
    assert cluster["c"].log.last_index == cluster["c"].config_index == 1
    assert cluster["c"].config.cluster_id == cluster["a"].config.cluster_id != 0


def test_a_majority_founds_a_cluster_and_the_rest_follows():
    cluster = empty()
    cluster.kill("c")
    assert cluster.commits()
    cluster.start("c")
    assert cluster.run(200, lambda: not blank(cluster))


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


@pytest.mark.parametrize(("voters", "lost"), [("ab", "a"), ("ab", "b"), ("abc", "ab"), ("abc", "bc")])
@pytest.mark.parametrize("seed", range(3))
def test_if_all_voters_run_one_disk_restores_the_others(voters, lost, seed):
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


def test_a_founder_whose_first_entry_was_lost_joins_the_cluster_that_the_others_have_founded():
    cluster = empty()
    assert cluster.run(1_000, lambda: cluster.leaders)
    first = cluster.leaders[0]
    cluster.sync(first)
    cluster.kill(first)
    cluster.network.clear()
    assert cluster.commits()
    cluster.start(first)
    assert cluster.commits()
    assert len({core.config.cluster_id for core in cluster.cores.values()}) == 1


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
