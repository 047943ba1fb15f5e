"""The life cycle of a cluster on real time, without nodes."""

import asyncio

import pytest

from splitbrain.harness.clusters.local.machines import LocalMachines
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.config import Config
from splitbrain.harness.errors import Interrupted
from splitbrain.harness.plan import draw
from splitbrain.harness.systems.raft.service import RaftService
from splitbrain.nemesis.linux.backend import PROBES, Abilities, choose


def test_ctrl_c_during_the_cleanup_is_not_lost(tmp_path):
    plan = draw(Config(cluster="local", faults=(), time_limit_s=1), 1)
    machines = LocalMachines(plan, RaftService(), tmp_path, choose(Abilities(dict.fromkeys(PROBES))))
    cluster = RealCluster(machines)
    machines.remove = cluster.interrupt
    with pytest.raises(Interrupted):
        cluster.run(lambda: asyncio.sleep(0))
