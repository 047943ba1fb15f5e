"""Snapshots in steps, on whole nodes and on the files of the log."""

import pytest

from splitbrain.raft.api import Done, Put, Txn
from splitbrain.raft.core import Config, Options, SaveHardState, SaveSnapshot, Snapshot, SnapshotPart
from splitbrain.raft.wal import CorruptLog, Wal
from tests.support.raft_in_memory import MemoryDisk
from tests.support.raft_world import World

KEYS = 2_000
SMALL_STEPS = Options(snapshot_entries=10, snapshot_trailing=0, snapshot_chunk_bytes=64, watch_events_max=50)


def filled():
    world = World(3, options=SMALL_STEPS)
    world.run(ms=1_000)
    world.call(world.leader(), Txn(tuple(("w", f"k{number}", number) for number in range(KEYS))))
    return world


def write_until(world, condition):
    for count in range(2_000):
        if condition():
            return count
        assert isinstance(world.call(world.leader(), Put(f"k{count}", "new")), Done)
    pytest.fail("the condition never held")


def test_writes_go_on_during_a_snapshot_and_are_not_in_it():
    world = filled()
    leader = world.nodes[world.leader()]
    write_until(world, lambda: leader.core.snapshot)
    assert leader.core.snapshot.index == 10
    assert leader.applied_index > 12
    assert b'"k1","new"' in leader.core.snapshot.data
    assert b'"k9","new"' not in leader.core.snapshot.data


def test_a_follower_installs_a_snapshot_in_steps_and_keeps_its_old_state_until_then():
    world = filled()
    world.run(ms=100)
    name = next(name for name in world.names if name != world.leader())
    world.pause(name)
    world.partition([other for other in world.names if other != name])
    write_until(world, lambda: world.nodes[world.leader()].core.snapshot)
    follower, term = world.nodes[name], world.nodes[name].core.term
    digest = follower.machine.digest()
    world.heal()
    world.resume(name)
    world.run(
        ms=9_000, until=lambda: any(type(record) is SnapshotPart for record in world.disks[name].durable)
    )
    assert follower.core.snapshot is None
    assert follower.machine.digest() == digest
    world.run(ms=5_000)
    assert follower.core.snapshot is not None
    assert follower.core.term == term
    assert len({node.machine.digest() for node in world.nodes.values()}) == 1


def opened(disk):
    wal = Wal(disk)
    return wal, wal.load()


@pytest.mark.parametrize("is_same_data", [True, False])
def test_the_log_continues_a_snapshot_file_only_with_the_same_data(is_same_data):
    disk, snapshot = MemoryDisk(), Snapshot(1, 1, Config(("a",)), b"0123456789")
    wal, _ = opened(disk)
    data = snapshot.data if is_same_data else b"abandoned"
    wal.commit([SnapshotPart(data, 3)])
    wal.commit([SaveHardState(1, "a", 7), SnapshotPart(data, 6)])
    assert opened(MemoryDisk(disk.files))[1].snapshot is None
    wal.commit([SaveSnapshot(snapshot)])
    saved = opened(disk)[1]
    assert saved.snapshot == snapshot
    assert saved.hard_state.blank_id == 7


def test_a_snapshot_file_that_is_cut_anywhere_is_rejected():
    disk, snapshot = MemoryDisk(), Snapshot(1, 1, Config(("a",)), b"0123456789")
    wal, _ = opened(disk)
    wal.commit([SnapshotPart(snapshot.data, 3), SaveSnapshot(snapshot)])
    name = next(name for name in disk.files if name.startswith("snapshot-"))
    for size in range(len(disk.files[name])):
        with pytest.raises(CorruptLog, match="missing or damaged"):
            opened(MemoryDisk({**disk.files, name: disk.files[name][:size]}))
