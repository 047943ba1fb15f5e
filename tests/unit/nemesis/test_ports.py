"""Faults that are limited to ports: their names, their rules, and the simulated links that `virtual` uses for them."""

from random import Random

import pytest

from splitbrain.harness.seeds import Streams
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import NetworkParams, SimNetwork
from splitbrain.nemesis.plan import schedule
from splitbrain.nemesis.plan.composition import parse
from splitbrain.nemesis.plan.descriptions import describe
from splitbrain.nemesis.plan.faults import FaultError, Latency, Loss, Partition
from splitbrain.nemesis.plan.impacts import resolve
from splitbrain.nemesis.plan.rules import compose
from splitbrain.nemesis.target import Meter

NODES = ("n1", "n2", "n3")
CUT = Partition(topology="one", nodes=("n1",), ports=(2888,))


@pytest.mark.parametrize(
    "name",
    [
        "partition:port=7+9",
        "partition-flapping:port=9+7",
        "latency:n1:port=7+9:50ms",
        "loss:n1/n2:10%:port=7+9",
    ],
)
def test_every_drawn_fault_has_the_ports_of_its_name(name):
    events = schedule.draw([name], NODES, 600_000, Random)
    assert {event.fault.ports for event in events} == {(7, 9)}
    assert schedule.decode(schedule.encode(events)) == events


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("partition:port=0", "from 1 to 65535"),
        ("loss:port=65536", "from 1 to 65535"),
        ("partition:port=http", "'http' is no port"),
        ("partition:port=", "'' is no port"),
        ("kill:port=80", "kill cannot be limited to ports"),
        ("partition-moving:port=80", "cannot be limited to ports"),
    ],
)
def test_a_wrong_port_is_rejected(name, message):
    with pytest.raises(FaultError, match=message):
        parse(name)


def test_a_plan_with_a_wrong_port_is_rejected():
    with pytest.raises(FaultError, match="the port is -1"):
        Loss(aim="one", nodes=("n1",), probability=0.5, ports=(-1,))


def test_the_timeline_names_the_port():
    assert describe(CUT, resolve(CUT, NODES).details).injection == "n1 is cut off from n2, n3 on port 2888"


def test_a_simulated_port_has_its_own_faults_and_those_of_its_link():
    network = SimNetwork(SimLoop(), Streams(1), NetworkParams(loss=0.0))
    faults = (
        CUT,
        Latency(aim="one", nodes=("n1",), delay_ms=1_000),
        Latency(aim="one", nodes=("n1",), delay_ms=2_000, ports=(3888,)),
    )
    network.set_rules(compose(resolve(fault, NODES).rules for fault in faults))
    assert network.drops("n1", "n2", (40_000, 2888))
    assert network.blocked("n2", "n1", (2888, 40_000))
    assert not network.blocked("n1", "n2", (40_000, 3888))
    assert not network.blocked("n2", "n3", (40_000, 2888))
    assert network.flight_us("n1", "n2", ports=(40_000, 3888)) // 1_000_000 == 3
    assert network.flight_us("n1", "n2", ports=(40_000, 80)) // 1_000_000 == 1
    assert network.met == {Meter("n1", "n2"): 3, Meter("n1", "n2", 2888): 1, Meter("n1", "n2", 3888): 1}
    assert network.probe("n1", "n2", 1, 2888).answered == 0
