"""Faults that aim at roles, and the schedule of an application."""

import itertools
from dataclasses import replace
from random import Random

import pytest

from splitbrain.nemesis.plan.faults import FaultError
from splitbrain.nemesis.plan.impacts import Now, resolve
from splitbrain.nemesis.plan.kinds import KINDS
from splitbrain.nemesis.plan.schedule import decode, draw, encode
from splitbrain.nemesis.plan.targeting import LINK_KINDS, OUTAGES, Layout
from splitbrain.nemesis.plan.timing import Timing

SHOP = Layout({"api-1": "api", "api-2": "api", "db": "db", "worker": "worker"}, is_application=True)
NODES = tuple(SHOP.roles)


def drawn(*kinds, seed=0, seconds=189, layout=SHOP, failover_ms=0, **options):
    events = draw(
        kinds, NODES, 1000 * seconds, lambda name: Random(f"{seed}/{name}"), layout=layout,
        timing=Timing(failover_ms, 1000), **options,
    )  # fmt: skip
    assert events
    assert decode(encode(events)) == events
    return events


@pytest.mark.parametrize("is_application", [True, False])
def test_no_kind_targets_a_spared_role(is_application):
    for kind in KINDS:
        for event in drawn(
            kind, seconds=40, layout=replace(SHOP, spared=["db"], is_application=is_application)
        ):
            assert "db" not in event.fault.nodes, kind
            assert not event.may_hit("db")


@pytest.mark.parametrize("far", ["db", "clients"])
def test_a_fault_of_a_link_hits_no_other(far):
    for kind in LINK_KINDS:
        links = {
            frozenset(link)
            for one in drawn(f"{kind}:api/{far}")
            for link in resolve(one.fault, NODES).rules.links
        }
        assert links == {frozenset((api, far)) for api in ("api-1", "api-2")}, kind


@pytest.mark.parametrize("seed", range(5))
def test_outages_take_turns_and_some_outlast_timeouts(seed):
    events = drawn(*OUTAGES, seed=seed)
    assert all(one.stop_ms < other.start_ms for one, other in itertools.pairwise(events))
    assert max(one.stop_ms - one.start_ms for one in events) > 30_000
    assert len({(one.kind, SHOP.roles[one.fault.nodes[0]]) for one in events}) == 3 * len(OUTAGES)
    assert {one.kind for one in drawn(*OUTAGES, seed=seed, seconds=5)} == set(OUTAGES)


@pytest.mark.parametrize("layout", [SHOP, None])
def test_a_setting_gives_the_length(layout):
    events = drawn("kill", "latency", layout=layout, length_ms=45_000)
    assert {(one.kind, one.stop_ms - one.start_ms) for one in events} == {
        ("kill", 45_000),
        ("latency", 45_000),
    }
    with pytest.raises(FaultError, match="raise --time-limit"):
        drawn("kill", layout=layout, length_ms=200_000)


def test_the_first_partition_leaves_the_leader_its_clients():
    fault = drawn("partition", failover_ms=5_000)[0].fault
    links = resolve(fault, NODES, Now(leader="db", client_nodes=("api-1", "api-2"))).rules.links
    assert set(links) == {("db", "worker"), ("worker", "db")}


@pytest.mark.parametrize(
    ("kind", "message"),
    [
        ("kill:wroker", "no role or node 'wroker'; give one of api, db, worker"),
        ("kill:", "no role or node ''"),
        ("kill:api/db", "names a link"),
        ("latency:db/db", "to itself"),
        ("partition-ring:db", "needs 3 nodes"),
    ],
)
def test_a_bad_target_is_rejected(kind, message):
    with pytest.raises(FaultError, match=message):
        drawn(kind)
