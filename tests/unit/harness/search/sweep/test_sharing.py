"""Runs on real time share the machine, as far as it has room."""

import pytest

from splitbrain import Config
from splitbrain.harness.addons.compose.isolation import uses_the_machine
from splitbrain.harness.definition.config.deadline import Deadline
from splitbrain.harness.process import machine_load
from splitbrain.harness.process.machine_load import Load
from splitbrain.harness.search.subjects.base import Result, Task, Totals
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.sweep import pool, sharing

GB = 10**9


class Machine:
    """Two cores and 16 GB. It is also the pool, in which a run takes 20 s, and starts a second after the last."""

    def __init__(self, monkeypatch, cores_per_run, bytes_per_run=0, is_disturbed=False, starting_s=0):
        self.starting_s, self.most_starting = starting_s, 0  # a start takes both cores
        self.cores_per_run, self.bytes_per_run, self.is_disturbed = cores_per_run, bytes_per_run, is_disturbed
        self.now_s = self.busy_s = 0.0
        self.running, self.most, self.said, self.started = [], 0, [], []
        monkeypatch.setattr(machine_load, "sample", self.sample)
        monkeypatch.setattr(machine_load, "cores", lambda: 2)
        monkeypatch.setattr(sharing.time, "monotonic", lambda: self.now_s)
        monkeypatch.setattr(pool, "local_workers", lambda *_, **__: self)

    def sample(self):
        return Load(self.now_s, self.busy_s, 0.0, 16 * GB - self.bytes_per_run * len(self.running))

    def results(self, tasks, *, work, failed, idle):
        while (job := next(tasks, None)) is not None or self.running:
            if job not in (None, pool.LATER):
                self.running.append((self.now_s + 20, job))
                self.started.append(job[1])
            self.most = max(self.most, len(self.running))
            starting = sum(self.now_s < end_s - 20 + self.starting_s for end_s, _ in self.running)
            self.most_starting = max(self.most_starting, starting)
            self.now_s += 1
            is_full = starting or (self.is_disturbed and len(self.running) > 1)
            self.busy_s += 2 if is_full else min(2, self.cores_per_run * len(self.running))
            idle()
            if self.running and self.running[0][0] <= self.now_s:
                result = work(self.running[0][1])
                del self.running[0]
                yield result

    def run(self, outcome=lambda _task: {}, jobs=None, clusters=("local",) * 12):
        def work(task):
            return Result(task.seed, **{"valid": "valid", "totals": Totals(ops=100)} | outcome(task))

        tasks = (
            Task(Prepared(Config(system="etcd", cluster=cluster)), seed, deadline=Deadline(100))
            for seed, cluster in enumerate(clusters)
        )
        self.workers = sharing.Sharing(jobs, self.said.append)
        results = self.workers.results(tasks, work=work, failed=None, idle=lambda: None)
        return {one.seed: one for one in results}


@pytest.mark.parametrize(
    ("cores", "memory", "jobs", "most"),
    [
        (0.35, 0, None, 5),
        (0.01, 0, None, 8),
        (1.0, 0, None, 1),
        (0.01, 3 * GB, None, 2),
        (0.3, 0, 3, 3),
        (0.3, 0, 1, 1),
    ],
)
def test_the_first_run_decides_how_many_share(monkeypatch, cores, memory, jobs, most):
    machine = Machine(monkeypatch, cores, memory)
    assert sorted(machine.run(jobs=jobs)) == list(range(12))
    assert machine.most == most
    assert [f"{most} run" in line for line in machine.said] == ([] if jobs else [True])


def test_a_heavy_first_run_does_not_keep_the_lighter_ones_alone(monkeypatch):
    def lighten(_task):
        machine.cores_per_run = 0.5
        return {}

    machine = Machine(monkeypatch, 1.0)
    machine.run(lighten)
    assert machine.most == 3
    assert [line.split(": ")[1][:5] for line in machine.said] == ["1 run", "3 run"]


def test_the_start_of_nodes_delays_the_next_run_and_does_not_lower_the_number(monkeypatch):
    machine = Machine(monkeypatch, 0.5, starting_s=2)
    machine.run()
    assert (machine.most, machine.most_starting) == (3, 1)


def test_estimates_count_the_runs_that_were_really_in_flight(monkeypatch):
    machine, config = Machine(monkeypatch, 0.1, starting_s=8), Config(system="etcd", cluster="local")
    machine.run()
    assert machine.workers.width(config) == 8
    assert 12 * 20 / machine.workers.mean_width(config) == pytest.approx(machine.now_s, rel=0.05)


@pytest.mark.parametrize("cluster", ["ssh", "external", "compose"])
@pytest.mark.parametrize("jobs", [None, 4])
def test_runs_without_their_own_nodes_stay_alone(monkeypatch, cluster, jobs):
    machine = Machine(monkeypatch, 0.1)
    assert len(machine.run(jobs=jobs, clusters=[cluster] * 3)) == 3
    assert machine.most == 1


def test_a_run_that_waits_for_the_machine_keeps_its_deadline(monkeypatch):
    machine = Machine(monkeypatch, 0.1)
    machine.run(clusters=["local", "local", "ssh"])
    assert [task.deadline.seconds for task in machine.started] == [100, 100, 82]


STALL = {
    "valid": "invalid",
    "broken": ("liveness",),
    "checks": {"liveness": "invalid"},
    "evidence": ("a stall",),
}


@pytest.mark.parametrize(
    ("outcome", "width"), [(STALL, 5), ({"valid": "unknown", "code": "starved"}, 2)], ids=["stall", "starved"]
)
def test_no_run_on_a_busy_machine_is_dropped_and_only_starvation_lowers_the_number(
    monkeypatch, outcome, width
):
    machine = Machine(monkeypatch, 0.35, is_disturbed=True)

    results = machine.run(lambda task: outcome if task.seed == 2 else {})

    assert results[2].valid == outcome["valid"]
    assert [task.seed for task in machine.started] == list(range(12))
    assert machine.workers.width(Config(system="etcd", cluster="local")) == width


@pytest.mark.parametrize(
    ("files", "cores", "free_bytes"),
    [
        ({"cpu.max": "50000 100000", "memory.max": "900", "memory.current": "100"}, 0.5, 800),
        ({"cpu/cpu.cfs_quota_us": "25000", "cpu/cpu.cfs_period_us": "100000"}, 0.25, 2048),
        ({"cpu.max": "max 100000", "memory.max": "max", "memory.current": "100"}, 4, 2048),
    ],
)
def test_the_limits_of_a_container(tmp_path, monkeypatch, files, cores, free_bytes):
    (tmp_path / "cpu").mkdir()
    for name, text in {"stat": "cpu  1 0 1 9 1 0 0 0 0 0", "meminfo": "MemAvailable: 2 kB", **files}.items():
        (tmp_path / name).write_text(text)
    monkeypatch.setattr(machine_load, "PROC", tmp_path)
    monkeypatch.setattr(machine_load, "CGROUP", tmp_path)
    monkeypatch.setattr(machine_load.os, "sched_getaffinity", lambda _pid: range(4), raising=False)
    assert (machine_load.cores(), machine_load.sample().free_bytes) == (cores, free_bytes)


@pytest.mark.parametrize(
    ("service", "network", "expected"),
    [
        ({}, {}, False),
        ({}, {"ipam": {"config": [{"subnet": "10.1.0.0/24"}]}}, True),
        ({"pid": "host"}, {}, True),
    ],
)
def test_copies_of_a_deployment_that_could_meet(service, network, expected):
    assert uses_the_machine({"services": {"db": service}, "networks": {"default": network}}) == expected
