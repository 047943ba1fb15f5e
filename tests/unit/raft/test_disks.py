"""What a node would find on its disk is compared with what it stands for, without a restart."""

from types import SimpleNamespace

import pytest

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.raft.disks import DiskMonitor, lost_in_restart
from splitbrain.harness.definition.drivers.raft.snapshots import with_snapshot_checks
from splitbrain.raft.api import Put, Request
from splitbrain.raft.core import (
    Core,
    Entry,
    EntryKind,
    Options,
    SaveEntries,
    SaveHardState,
    TruncateFrom,
)
from splitbrain.raft.kv import KeyValue, encode_command
from tests.support.invariants import brief, violated_in
from tests.support.memory_storage import MemoryStorage
from tests.support.raft_snapshots import restore, snapshot_of

WRITTEN = (SaveHardState(3, "b"), SaveEntries(tuple(Entry(at, 2, EntryKind.NOOP) for at in (1, 2))))


def node(now=WRITTEN, later=(), is_damaged=False):
    """A node that began with these records, on a disk to which others were added since."""
    storage = MemoryStorage()
    storage.durable += now
    core = Core("a", ("a", "b", "c"), storage.load(), random=lambda: 0.5, now_us=0, options=Options())
    storage.durable += later
    host = SimpleNamespace(storage=storage, disk=SimpleNamespace(is_damaged=is_damaged))
    return SimpleNamespace(core=core, core_class=Core, members=("a", "b", "c"), host=host)


@pytest.mark.parametrize(
    ("later", "says"),
    [
        ((), ""),
        ((SaveHardState(2, "b"),), "Monotonic Term: if it restarted now, a would be in term 2, not 3"),
        (
            (SaveHardState(3, None),),
            "Monotonic Vote: if it restarted now, a would have voted in term 3 for no node, not b",
        ),
        (
            (TruncateFrom(2),),
            "Acknowledgement: if it restarted now, a would have a log that ends at entry 1, not 2",
        ),
        (
            (TruncateFrom(2), SaveEntries((Entry(2, 3, EntryKind.NOOP),))),
            (
                "Acknowledgement: if it restarted now, a would have log entries, starting at index 0, with the terms "
                "[0, 2, 3], not [0, 2, 2]"
            ),
        ),
        (
            (SaveEntries((Entry(5, 3, EntryKind.NOOP),)),),
            "Acknowledgement: a could not be restarted from its disk: entry 5 was saved where 3 belongs",
        ),
    ],
)
def test_what_a_restart_would_change_is_told(later, says):
    assert brief(lost_in_restart(node(later=later))).removesuffix(": records are missing") == says


def test_a_node_is_not_to_blame_for_a_damaged_disk():
    assert lost_in_restart(node(later=(TruncateFrom(1),), is_damaged=True)) is None


def test_a_node_is_looked_at_when_its_term_or_its_snapshot_is_new():
    looked_at = node(later=(TruncateFrom(2),))
    look = DiskMonitor(looked_at)
    assert look.check()
    assert not look.check()
    looked_at.core.term = 4
    assert look.check().invariant == "Monotonic Term"


@pytest.mark.parametrize(
    ("bug", "says"),
    [
        ("last-entry-cut-at-restart", "Acknowledgement: if it restarted now, n"),
        ("term-not-persisted", "Monotonic Term: if it restarted now, n"),
    ],
)
def test_nodes_that_nobody_restarts_show_what_a_restart_would_break(bug, says):
    config = Config(bug=bug, time_limit_s=2.0, recovery_s=1.0, nodes=3, faults=())
    assert violated_in(config, 1)[0].startswith(says)


class OldOrderKept(KeyValue):
    """What finds the keys in their order outlives the state that it was made of."""

    __slots__ = ()

    def restore(self, data):
        order = self.keys._order
        super().restore(data)
        self.keys._order = order


@pytest.mark.parametrize(("machine_class", "is_right"), [(KeyValue, True), (OldOrderKept, False)])
def test_a_restored_machine_answers_from_what_was_restored(machine_class, is_right):
    """Its digest does not tell: it is that of the state, not of what is kept beside it."""
    said = []
    machine = with_snapshot_checks(machine_class, said.append)()
    machine.node = SimpleNamespace(name="a", options=Options())
    machine.apply(encode_command(Request("c", 1, Put("x", 1))))
    other = KeyValue()
    other.apply(encode_command(Request("c", 1, Put("y", 1))))
    restore(machine, snapshot_of(other))
    assert list(map(brief, said)) == (
        []
        if is_right
        else ["Whole Snapshots: a installed a snapshot, but its answers to queries do not match the snapshot"]
    )
