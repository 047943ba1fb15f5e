"""Each exemption from catching up and from serving in a bare majority, on both sides of its boundary."""

import collections
from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain import Config, Op, System
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.checks.progress.recovery import check_recovery
from splitbrain.harness.run.probes import majorities
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.harness.store.facts import FaultRecord, Recovery, RunRecord
from splitbrain.nemesis.node_exits import NodeExit

NODES = ("n1", "n2", "n3")


def must_catch_up(change_n1=lambda _node: None, exits=(), unready=(), **recovery):
    """Return the nodes without an excuse, and those that are only references."""
    nodes = {name: RealNode(name, Path("no-log"), is_up=True) for name in NODES}
    nodes["n1"].begin_incarnation()
    change_n1(nodes["n1"])
    cluster = SimpleNamespace(
        _recovery=Recovery(1, dict.fromkeys(unready, "silent"), **recovery),
        monitor=SimpleNamespace(replicas=object()),
        machines=SimpleNamespace(nodes=nodes),
        supervisor=SimpleNamespace(disks={}),
        nodes=NODES,
        exits=lambda: exits,
    )
    excuses = sim_loop.run(RealCluster._excuses_for_lag(cluster), sim_loop.SimLoop())
    return tuple(
        " ".join(node for node, why in excuses.items() if bool(why) is side) for side in (False, True)
    )


def restart_after_disk_error(node):
    node.expose("disk-error")
    node.begin_incarnation()


@pytest.mark.parametrize(
    ("case", "expected"),
    [
        ({}, ("n1 n2 n3", "")),
        ({"change_n1": lambda node: node.expose("disk-error")}, ("n2 n3", "n1")),
        ({"change_n1": restart_after_disk_error}, ("n1 n2 n3", "")),
        ({"change_n1": lambda node: setattr(node, "is_up", False)}, ("n2 n3", "")),
        ({"damaged": ("n1",), "unready": ["n1"]}, ("n2 n3", "n1")),
        ({"damaged": ("n1",), "unready": ["n2"]}, ("", "")),
        ({"damaged": ("n1", "n2")}, ("", "")),
        ({"maybe_removed": {"n1": "retire"}}, ("n2 n3", "n1")),
        ({"removed": {"n1": "retire"}, "unready": ["n1"]}, ("n2 n3", "")),
        ({"is_healed": False}, ("", "")),
        ({"exits": [NodeExit("n1", 1, "status", "exited")]}, ("", "")),
        ({"exits": [NodeExit("n1", 1, "status", "exited", faults=("shutdown",))]}, ("n1 n2 n3", "")),
    ],
)
def test_who_must_catch_up(case, expected):
    assert must_catch_up(**case) == expected


@pytest.fixture
def probe(monkeypatch):
    """Probe a cluster that n1 leads, and whose stuck nodes each fail so many attempts; return the check."""

    async def leader():
        return "n1"

    def run(stuck, nodes=NODES, *, has_leader=True, needed=(), adapter=None, earlier=None, **recovery):
        attempts = collections.Counter()

        async def attempt(_run, _injector, recovery, members, _writes, *, is_retry=False):
            attempts.update(members)
            if not set(needed) <= set(members):
                return "timeout"
            if any(attempts[node] <= stuck.get(node, 0) for node in members):
                return "timeout"
            if is_retry:
                recovery.slow_majorities.append(members)
            return None

        monkeypatch.setattr(majorities, "_probe", attempt)
        monkeypatch.setattr(majorities, "has_leader", lambda _config: has_leader)
        faults, ops = [], []
        if earlier:  # a node is cut off until 2 ms, and n3 acknowledges a write
            cut_off, acknowledged_ns = earlier
            faults = [FaultRecord(None, started_ns=0, requested_ms=(0, 2), cut_off=(cut_off,))]
            ops = [Op(0, 1, 0, "invoke", "write"), Op(1, acknowledged_ns, 0, "ok", "write", node="n3")]
        context = SimpleNamespace(
            record=RunRecord(faults, nodes=nodes, recovery=Recovery(1, {}, **recovery)),
            components=SimpleNamespace(system=SimpleNamespace(adapter=adapter)),
            plan=SimpleNamespace(
                config=Config(), nodes=nodes, majority_writes=[PlannedOp(0, 0, "write", "k", 1)]
            ),
            recorder=SimpleNamespace(outcomes={("write", "ok"): 1}, ops=ops),
            cluster=SimpleNamespace(leader=leader),
            design=SimpleNamespace(promises_majority=isinstance(adapter, Promising)),
        )
        sim_loop.run(majorities.probe_majorities(context, SimpleNamespace(problems=())), sim_loop.SimLoop())
        return check_recovery(context.record)[0]

    return run


@pytest.mark.parametrize("nodes", [NODES, (*NODES, "n4", "n5")])
@pytest.mark.parametrize(
    ("recovery", "valid"),
    [
        ({}, "invalid"),
        ({"damaged": ("n3",)}, "valid"),
        ({"damaged": ("n1",)}, "valid"),
        ({"damaged": ("n2",)}, "invalid"),
        ({"removed": {"n3": "retire"}}, "valid"),
        ({"removed": {"n2": "retire"}}, "invalid"),
        ({"maybe_removed": {"n3": "retire"}}, "unknown"),
        ({"maybe_removed": {"n1": "retire", "n2": "retire"}}, "invalid"),
    ],
)
def test_who_must_serve_in_a_bare_majority(probe, nodes, recovery, valid):
    assert probe({"n3": 2}, nodes, **recovery).valid == valid


def test_a_second_attempt_is_noted_with_its_nodes(probe):
    assert probe({}).lines == ()
    check = probe({"n3": 1})
    assert (check.valid, ["n1, n3" in line for line in check.lines]) == ("valid", [True])


@pytest.mark.parametrize("nodes", [NODES, (*NODES, "n4", "n5")])
def test_without_a_leader_a_node_is_blamed_only_if_the_others_serve(probe, nodes):
    for node in nodes:
        assert probe({node: 99}, nodes, has_leader=False).lines[0].startswith(f"{node} did not recover")
        assert probe({}, nodes, has_leader=False, needed=[node]).valid == "valid"
    assert probe({}, nodes, has_leader=False, needed=nodes).valid == "valid"


class Promising(System):
    serves_with_majority = True


def test_a_promise_is_broken_if_no_majority_serves(probe):
    assert probe({}, has_leader=False, needed=NODES, adapter=Promising()).valid == "invalid"


@pytest.mark.parametrize(
    ("adapter", "earlier", "valid"),
    [
        (System(), None, "valid"),
        (System(), ("n2", 1_000_000), "invalid"),
        (System(), ("n2", 3_000_000), "valid"),
        (System(), ("n3", 1_000_000), "valid"),
        (Promising(), None, "invalid"),
    ],
)
def test_a_primary_may_need_its_standby_unless_it_has_served_without(probe, adapter, earlier, valid):
    check = probe({}, has_leader=False, needed=["n1", "n2"], adapter=adapter, earlier=earlier)
    assert check.valid == valid
    assert all("serves_with_majority" in line for line in check.lines[:1])
