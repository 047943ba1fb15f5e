"""The states that a power loss can leave in the strict model: those that a disk allows, if they lose data."""

from random import Random

import pytest

from splitbrain.nemesis.crash_model import PendingFile, Truncate, Write, discarded, power_loss
from splitbrain.nemesis.target import DiskRule


def write(at, size=512):
    return Write(1, at, bytes(size))


@pytest.mark.parametrize(
    ("size", "changes", "lost"),
    [
        (1024, [write(512), write(0)], {(512,), (0,), (512, 0)}),
        (1024, [write(0, 8), write(8, 8)], {(8,), (0, 8)}),
        (0, [write(0), write(512)], {(512,), (0, 512)}),
        (512, [write(512), write(0)], {(512,), (0,), (512, 0)}),
        (1024, [write(0, 1024)], {(0,), (512,)}),
        (1024, [Truncate(1, 0), write(512)], {(512,), (0, 512)}),
    ],
    ids=["overwrites", "one sector", "appends", "append and header", "torn", "truncation"],
)
def test_the_offsets_of_what_can_be_lost(size, changes, lost):
    changes = [change._replace(at_ns=number) for number, change in enumerate(changes)]
    found = set()
    for seed in range(200):
        (kept,) = power_loss([PendingFile(size, changes)], DiskRule(lose_unsynced=True), Random(seed))
        found.add(tuple(one.start for one in discarded("file", changes, kept)))
    assert found == lost
