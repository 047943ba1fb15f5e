"""Three processes on loopback, restarts under load, and a judged history: `kill -9` of the leader, and an upgrade."""

import asyncio
import itertools
import signal
import subprocess
import sys
import time

import msgspec
import pytest

from splitbrain.harness.clusters.base import Cluster, Observations
from splitbrain.harness.clusters.real.http import Connection, HttpTransport
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers import by_name
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.run.checks import judge
from splitbrain.harness.run.runner import run
from splitbrain.harness.store.recorder import Recorder
from splitbrain.nemesis.plan.faults import Kill
from splitbrain.nemesis.plan.schedule import FaultEvent
from tests.support.comparison.versions import RELEASE, MissingCommit, source_of
from tests.support.raft_processes import Processes, running

pytestmark = [pytest.mark.system, pytest.mark.timeout(400)]

ROUNDS = 5
ROUND_MS = 4_000
DOWN_MS = 1_500
SYSTEM = by_name("raft")


class Loopback(Cluster):
    """The harness' cluster on `tests.support.raft_processes`: no namespaces, so nothing but kills."""

    kind = "loopback"

    def __init__(self, processes, service):
        self._processes: Processes = processes
        self._service = service
        self._opened_ns = time.monotonic_ns()
        self._transports = set()
        self.downtimes_s = []

    @property
    def nodes(self):
        return self._processes.names

    client_nodes = nodes

    def observations(self):
        return Observations(problems=self.deaths())

    def exits(self):
        return []

    def run(self, main):
        return asyncio.run(main())

    async def open(self):
        await asyncio.to_thread(self._processes.leader)
        self._opened_ns = time.monotonic_ns()

    async def close(self):
        for transport in self._transports:
            transport.drop()
        await asyncio.sleep(0)  # lets them go

    def transport(self):
        transport = HttpTransport(self._dial, self._service, lambda _: None)
        self._transports.add(transport)
        return transport

    async def _dial(self, node):
        return Connection(*await asyncio.open_connection("127.0.0.1", self._processes.clients[node]))

    def now_ns(self):
        return time.monotonic_ns() - self._opened_ns

    def interrupt(self):
        pass

    def deaths(self):
        return [f"{name} died" for name, p in self._processes.running.items() if p.poll() is not None]

    async def leader(self):
        return await asyncio.to_thread(self._leads)

    def _leads(self):
        best = None
        for name in list(self._processes.running):
            try:
                status = self._processes.call(name, "GET", "/status").body
            except OSError:
                continue
            if status["role"] == "leader" and (best is None or status["term"] > best[0]):
                best = (status["term"], name)
        return best[1] if best else None

    async def set_network(self, rules):
        pass

    async def kill(self, node):
        """With all three up, so that two are left to elect a leader."""
        await asyncio.to_thread(self._processes.leader)
        victim = await self.leader()
        await asyncio.to_thread(self._processes.kill, victim)
        began = time.monotonic()
        while await self.leader() is None:
            await asyncio.sleep(0.005)
            assert time.monotonic() - began < 60, "no new leader within a minute"
        self.downtimes_s.append(round(time.monotonic() - began, 3))

    async def start(self, _node):
        for name in self.nodes:
            self._processes.start(name)

    async def pause(self, node):
        self._processes.running[node].send_signal(signal.SIGSTOP)

    async def resume(self, node):
        self._processes.running[node].send_signal(signal.SIGCONT)


class Upgrading(Loopback):
    """A kill is a SIGTERM to the named node, as an operator would send."""

    async def kill(self, node):
        await asyncio.to_thread(self._processes.leader)
        assert await asyncio.to_thread(self._processes.terminate, node) == 0


class Quiet:
    def update(self, *_):
        pass


def run_with_kills(cluster, faults, folder):
    """Run the register workload with one kill in each round. It must be valid, and make progress after each kill."""
    config = Config(
        nodes=3, concurrency=10, rate_hz=100, time_limit_s=(len(faults) + 1) * ROUND_MS / 1000, faults=(), seed=5,
        op_timeout_ms=3000,
    )  # fmt: skip
    kills = tuple(
        FaultEvent(
            id=f"kill-{number}", start_ms=number * ROUND_MS, stop_ms=number * ROUND_MS + DOWN_MS, fault=fault
        )
        for number, fault in enumerate(faults, 1)
    )
    plan = msgspec.structs.replace(plans.draw(config), faults=kills)
    recorder = Recorder(folder / "history.jsonl", model="etcd-register", now_ns=cluster.now_ns)
    components = resolve(plan.config)
    record = run(plan, cluster, components, recorder, Quiet())
    recorder.close()
    checks = judge.check_run(recorder.ops, components, recorder, record).checks
    assert [(check.name, check.valid) for check in checks if check.valid != "valid"] == [], checks
    assert sum(fault.started_ns is not None for fault in record.faults) == len(faults)
    # A busy machine does not come to all that is asked for, but to something after each kill.
    kills_ns = sorted(fault.started_ns for fault in record.faults)
    for since_ns, until_ns in itertools.pairwise([0, *kills_ns, float("inf")]):
        assert sum(op.type == "ok" and since_ns < op.time_ns < until_ns for op in recorder.ops) > 5
    assert recorder.count("ok") > 200
    return recorder


@pytest.mark.long
def test_five_times_kill_9_of_the_leader_under_load(tmp_path, capsys):
    with running(tmp_path, 3, "--snapshot-entries", "200") as processes:
        cluster = Loopback(processes, SYSTEM.service)
        recorder = run_with_kills(cluster, [Kill(aim="leader", nodes=("n1",))] * ROUNDS, tmp_path)
    assert len(cluster.downtimes_s) == ROUNDS
    ok, info = recorder.count("ok"), recorder.count("info")
    with capsys.disabled():
        print(f"\n{ok} ok, {info} info; seconds without a leader: {cluster.downtimes_s}")


@pytest.mark.long
@pytest.mark.parametrize("commit", ["4f0d933f", RELEASE])
def test_a_release_is_upgraded_node_by_node_under_load(tmp_path, commit):
    """Snapshots are so frequent that each upgraded node needs one. 4f0d933f logs no first membership, and no limits."""
    try:
        source = source_of(commit)
    except MissingCommit as error:
        pytest.skip(str(error))
    in_release = ["env", f"--chdir={source}"]
    locate = [sys.executable, "-c", "import splitbrain.raft; print(splitbrain.raft.__file__)"]
    assert subprocess.check_output([*in_release, *locate], text=True).startswith(str(source))
    flags = ["--snapshot-entries=20", "--snapshot-trailing=0"]
    with running(tmp_path, 3, *flags, launcher=in_release, founds=False) as processes:
        processes.launcher = ()
        released = set(processes.running.values())
        kills = [Kill(aim="named", nodes=(name,)) for name in processes.names]
        run_with_kills(Upgrading(processes, SYSTEM.service), kills, tmp_path)
        assert released.isdisjoint(processes.running.values())
        assert [processes.call(name, "GET", "/health").status for name in processes.names] == [200] * 3
