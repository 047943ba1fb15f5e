"""When a node loses the writes that a failed sync has dropped."""

import asyncio
from unittest.mock import AsyncMock, Mock

from splitbrain.harness.clusters.real.faults.disks import Disk
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.nemesis.target import DiskRule


def test_a_node_both_outlives_failed_syncs_and_restarts_before_it_can_hide_them(tmp_path):
    machines = Mock(plan=Mock(seed=1), fuse=AsyncMock())
    disk = Disk(machines, RealNode("n1", tmp_path / "n1.log"), lambda: 0)
    delays_s = [asyncio.run(disk.eviction_delay_s(DiskRule(sync_error=1.0))) for _ in range(4)]
    assert [delay_s > 0 for delay_s in delays_s] == [True, False, True, False]
