"""The data directories of earlier releases, on simulated nodes that read their real files."""

import tarfile
from pathlib import Path

import pytest

from splitbrain.raft.api import Done, Expired, Get, Grant, Put, Range, Request
from splitbrain.raft.core import Entry, EntryKind, Options, SaveEntries, SaveHardState, SaveSnapshot
from splitbrain.raft.kv import encode_command
from splitbrain.raft.wal import Wal
from tests.support.raft_in_memory import MemoryDisk
from tests.support.raft_world import Disk, Flags, World

RELEASED = Path(__file__).parents[2] / "released"
NAMES = ("n1", "n2", "n3")


def world_with(records_by_name, options):
    world = World(0)
    world.names = tuple(records_by_name)
    for name, records in records_by_name.items():
        world.disks[name] = Disk(world, name)
        world.disks[name].durable += records
        world.start(name, Flags(world.names, options))
    world.run(ms=1_000)
    return world


def released_records(archive, name):
    with tarfile.open(RELEASED / archive) as tar:
        members = [member for member in tar if member.isfile() and Path(member.name).parent.name == name]
        files = {Path(member.name).name: tar.extractfile(member).read() for member in members}
    saved = Wal(MemoryDisk(files)).load()
    hard_state = SaveHardState(saved.hard_state.term, saved.hard_state.voted_for, saved.hard_state.blank_id)
    if saved.snapshot is None:
        return [hard_state, SaveEntries(saved.entries)]
    return [hard_state, SaveSnapshot(saved.snapshot), SaveEntries(saved.entries)]


@pytest.mark.parametrize(
    ("archive", "key_count", "value_of_k7"),
    [
        ("5c7fc1b/raft-data.tar.gz", 90, {"n": 637, "text": "größe €"}),
        ("4f0d933f/project.tar.gz", 70, {"n": 7}),
        ("443c3236/project.tar.gz", 70, {"n": 7}),
    ],
)
def test_released_data_open_whole_and_survive_a_lost_directory(archive, key_count, value_of_k7):
    world = world_with({name: released_records(archive, name) for name in NAMES}, Options())
    world.crash("n2")
    world.lose_disk("n2")
    world.start("n2")
    world.run(ms=2_000)
    assert len(world.call(world.leader(), Range("k", "l")).value) == key_count
    assert world.call(world.leader(), Get("k7")).value == value_of_k7
    assert not world.nodes["n2"].core.blank_id
    assert len({node.machine.digest() for node in world.nodes.values()}) == 1


def test_the_waiting_change_of_a_release_ends_once_its_new_voter_starts():
    world = world_with({name: released_records("4f0d933f/project.tar.gz", name) for name in NAMES}, Options())
    assert world.nodes[world.leader()].core.is_changing_config
    world.start("n4", Flags((), Options(), joining=True))
    world.run(ms=3_000)
    assert world.nodes["n4"].core.voters == ("n1", "n4", "n5")
    assert isinstance(world.call(world.leader(), Put("x", 1)), Done)


def test_the_blank_node_of_a_release_counts_only_once_it_is_admitted():
    records = {name: released_records("443c3236/project.tar.gz", name) for name in NAMES}
    world = world_with({"n2": records["n2"], "n3": records["n3"]}, Options())
    world.run(ms=3_000)
    assert world.nodes["n3"].core.blank_id
    with pytest.raises(LookupError, match="no leader"):
        world.leader()

    world.disks["n1"] = Disk(world, "n1")
    world.disks["n1"].durable += records["n1"]
    world.start("n1")
    world.run(ms=3_000)
    assert not world.nodes["n3"].core.blank_id


def test_the_logged_members_and_limits_of_a_release_outrank_the_flags():
    """Under a higher limit, n2 would grant the lease `third` when it replays its log."""
    records = {name: released_records("443c3236/project.tar.gz", name) for name in NAMES}
    world = world_with(records, Options(leases_max=10))
    world.restart("n2", Flags(("n2",), Options(leases_max=10)))
    world.run(ms=2_000)
    assert world.nodes["n2"].core.voters == NAMES
    assert len({node.machine.digest() for node in world.nodes.values()}) == 1
    assert isinstance(world.call(world.leader(), Put("x", 1, "first")), Done)
    assert isinstance(world.call(world.leader(), Put("x", 1, "third")), Expired)
    assert world.call(world.leader(), Get("leased")).value == "held"


def test_a_log_without_members_and_limits_keeps_those_of_its_first_start():
    requests = [
        Request("c", 1, Grant(600_000, "l0")),
        Request("c", 2, Grant(600_000, "l1")),
        Request("c", 3, Put("x", "rejected", "l1")),
    ]
    entries = [
        Entry(index, 1, EntryKind.COMMAND, encode_command(one, 1)) for index, one in enumerate(requests, 1)
    ]
    world = world_with({"n1": [SaveHardState(1, "n1"), SaveEntries(tuple(entries))]}, Options(leases_max=1))
    world.restart("n1", Flags(NAMES, Options(leases_max=1)))
    world.run(ms=1_000)
    assert world.nodes["n1"].core.voters == ("n1",)
    world.restart("n1", Flags(NAMES, Options(leases_max=10)))
    world.run(ms=1_000)
    assert isinstance(world.call("n1", Put("y", 1, "l1")), Expired)
