"""The scripts of the basic checks force their situation, whichever node leads at first."""

from random import Random

import pytest

from splitbrain.nemesis.plan import basic_faults
from splitbrain.nemesis.plan.faults import Pause
from splitbrain.nemesis.plan.impacts import Now, resolve

NODES = ("n1", "n2", "n3")


@pytest.mark.parametrize("leader", NODES)
@pytest.mark.parametrize("seed", range(5))
def test_the_node_that_is_paused_for_the_failed_transfers_is_the_one_that_they_name(seed, leader):
    for step in basic_faults.transfers(NODES, Random(seed), 50_000, 1_000):
        if isinstance(step.fault, Pause):
            break
        leader = resolve(step.fault, NODES, Now(leader=leader)).transfer_to
    assert leader not in step.fault.nodes  # or another node would be paused in its place
