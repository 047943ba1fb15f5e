"""The description of a deployment, and the restarts that follow from it."""

import asyncio
import math
from unittest import mock

import pytest

from splitbrain.harness.addons.compose.entry_service import entry_service
from splitbrain.harness.clusters.deployment import HealthCheck, RestartPolicy, from_compose
from splitbrain.harness.clusters.real import supervisor
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.clusters.real.restarts import AFTER_FAULT_S, Restarts
from splitbrain.harness.clusters.real.run_loop import cancel
from splitbrain.harness.definition.drivers import by_name
from splitbrain.harness.errors import SetupError
from splitbrain.harness.sim.kernel import loop as sim_loop


def test_each_replica_is_a_node_with_a_name_of_its_own():
    services = {"db10": {}, "db2": {}, "clients": {}, "a": {"scale": 2}, "a-1": {}, "off": {"scale": 0}}
    deployment = from_compose({"services": services | {"debug": {"profiles": ["debug"]}}}, profiles=())
    assert list(deployment.nodes) == ["a-01", "a-02", "a-1", "clients-1", "db2", "db10"]


@pytest.mark.parametrize(
    "entry",
    [
        {"ports": ["127.0.0.1:81:80/tcp", "53/udp"], "restart": "on-failure:2", "links": ["db:sql"]},
        {
            "ports": [{"target": 80, "published": "81"}, {"target": 53, "protocol": "udp"}],
            "deploy": {"restart_policy": {"condition": "on-failure", "max_attempts": 2}},
            "depends_on": {"db": {"condition": "service_started"}},
        },
    ],
)
def test_short_and_long_forms_mean_the_same(entry):
    health = {"test": "curl http://localhost/up", "interval": "1m30s", "start_period": "500ms"}
    deployment = from_compose({"services": {"web": entry | {"healthcheck": health}, "db": {"ports": [5432]}}})
    web = deployment.services["web"]
    assert (web.ports, web.restart, web.depends_on) == (
        (80,),
        RestartPolicy("on-failure", 2),
        {"db": "service_started"},
    )
    assert web.health_check == HealthCheck((health["test"],), 90, 0.5, uses_shell=True)
    assert entry_service(deployment) == ("web", 80, "/up")


def test_restarts_back_off_and_end_with_the_policy():
    restarts = Restarts(from_compose({"services": {"a": {"restart": "on-failure:2"}}}).nodes, float)
    assert not restarts.schedule("a", has_failed=False)
    for delay_s in (0.1, 0.2):
        assert restarts.schedule("a", has_failed=True)
        assert restarts.due_s == {"a": delay_s}
        restarts.note_start("a")
    assert not restarts.schedule("a", has_failed=True)


@pytest.mark.parametrize(("error", "counts"), [(None, {"a": 1}), (SetupError("no room"), {})])
def test_a_restart_counts_only_if_the_node_was_started(tmp_path, monkeypatch, error, counts):
    monkeypatch.setattr(supervisor, "Disk", mock.create_autospec(supervisor.Disk))
    monkeypatch.setattr(supervisor, "SUPERVISION_POLL_S", 0.01)
    nodes, statuses = {"a": RealNode("a", tmp_path / "a")}, {"a": "exit code 1"}
    machines = mock.AsyncMock(nodes=nodes, service=by_name("etcd").service, limits=mock.Mock(hint=str))
    machines.specs = from_compose({"services": {"a": {"restart": "always"}}}).nodes
    machines.read_assertions.return_value = b""
    machines.exit_status.side_effect = lambda name: statuses.pop(name, None)
    machines.start.side_effect = [None, error]
    machines.crash_of = lambda _node: None
    processes = supervisor.Supervisor(machines, mock.Mock(), int)

    async def main():
        await processes.launch("a")
        task = asyncio.create_task(processes.supervise())
        async with asyncio.timeout(10):
            while machines.start.await_count < 2 or processes.restarts.due_s:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        task.cancel()

    asyncio.run(main())
    assert (processes.restarts.counts, bool(processes.interference)) == (counts, bool(error))


def test_only_a_recent_fault_elsewhere_explains_an_exit():
    now_s = 0
    restarts = Restarts({}, lambda: now_s)
    restarts.note_ready()
    now_s = 10
    assert not restarts.is_explained("worker")
    for is_active in (True, False):
        restarts.note_fault("down", "db", is_active=is_active)
    assert (restarts.is_explained("worker"), restarts.is_explained("db")) == (True, False)
    now_s += AFTER_FAULT_S
    assert not restarts.is_explained("worker")


@pytest.mark.parametrize(
    ("lifetimes_s", "is_crash"),
    [
        ([4] * 99, True),
        ([10] * 99, True),
        ([90] * 9, True),
        ([1, 50] * 9, True),
        ([30, 1, 1, 30], False),
        ([], False),
    ],
)
def test_exits_that_outlast_the_faults_are_crashes(tmp_path, monkeypatch, lifetimes_s, is_crash):
    monkeypatch.setattr(supervisor, "Disk", mock.create_autospec(supervisor.Disk))
    loop, lifetimes, deaths_s = sim_loop.SimLoop(), iter(lifetimes_s), []
    nodes = {"a": RealNode("a", tmp_path / "a")}
    machines = mock.AsyncMock(nodes=nodes, service=by_name("etcd").service, limits=mock.Mock(hint=str))
    machines.specs = from_compose({"services": {"a": {"restart": "always"}}}).nodes
    machines.read_assertions.return_value = b""
    machines.start.side_effect = lambda _: deaths_s.append(loop.time() + next(lifetimes, math.inf))
    machines.exit_status.side_effect = lambda _: "exit code 1" if loop.time() >= deaths_s[-1] else None
    machines.crash_of = lambda _node: None
    processes = supervisor.Supervisor(machines, mock.Mock(), int)

    async def main():
        await processes.launch("a")
        task = asyncio.create_task(processes.supervise())
        processes.restarts.note_ready()
        processes.restarts.note_fault("network", is_active=True)
        await asyncio.sleep(100)
        processes.restarts.note_fault("network", is_active=False)
        await processes.watch_restarted_nodes()
        await cancel(task)

    sim_loop.run(main(), loop)
    assert (any(ended.excuse is None for ended in processes.exits), processes.problems) == (is_crash, [])
