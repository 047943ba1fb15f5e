"""The store's records on a simulated disk: who reads them in between changes nothing."""

import pytest

from splitbrain.harness.clusters import make_cluster
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers import by_name
from splitbrain.harness.definition.drivers.raft.simulated import SimStorage
from splitbrain.nemesis.target import DiskRule
from splitbrain.raft.core import SaveHardState


@pytest.mark.parametrize("is_read", [False, True])
def test_a_loss_of_power_takes_unsynced_records_also_after_they_were_read(is_read):
    cluster = make_cluster(plans.draw(Config(time_limit_s=1.0), 1), by_name("raft"))
    host = cluster.hosts["n1"]
    host.disk.set_rule(DiskRule(lose_unsynced=True))
    storage = SimStorage(host)
    storage.write([SaveHardState(1, "n1")])
    storage.sync(lambda: None)
    cluster.loop.run_forever()
    storage.write([SaveHardState(2, "n2")])
    if is_read:
        assert storage.load().hard_state.term == 2
    host.disk.crash()
    assert storage.load().hard_state.term == 1
