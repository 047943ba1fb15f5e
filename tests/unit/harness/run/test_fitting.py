"""Defaults that are fitted to the system, the choice of its version, and its options; no server is started."""

import asyncio
import itertools
import shlex
from unittest import mock

import pytest
from msgspec.structs import replace

from splitbrain.harness import cli, clusters
from splitbrain.harness.clusters.real import preflight as suitable
from splitbrain.harness.clusters.real.faults import interposition
from splitbrain.harness.commands import run
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config, Resolved
from splitbrain.harness.definition.config.flags import command_of
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.definition.plan.run_kinds import configure_seed
from splitbrain.harness.definition.plan.sweep import Sweep
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.run.probes import calibration
from splitbrain.harness.search.nightly import schedule, settings
from splitbrain.harness.search.subjects import fitting
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import Prepared, prepare
from splitbrain.nemesis.plan.faults import Kill
from splitbrain.nemesis.plan.scope import Scope
from splitbrain.nemesis.plan.timing import Timing
from tests.support.planning import fitted, plan_of_run

ADAPTER = """
import splitbrain

class Measured(splitbrain.System):
    port = 1
    search_path = ("{fallback}",)
    level, replicas = "strong", 3

    def start(self, node):
        return ["db-server", self.level]

    def leads(self, node): ...
    def read(self, db, key): ...
    def write(self, db, key, value): ...
    def cas(self, db, key, old, new): ...
    def txn(self, db, key, operations): ...

class Slow(Measured):
    failover_s, restart_s = 10.0, 8.0

class InMemory(Slow):
    inapplicable_faults = {{"kill": "it forgets everything"}}
    node_count = 3
    workload_defaults = {{"append": {{"model": "snapshot-isolation"}}}}
"""


def program(folder):
    folder.mkdir()
    (folder / "db-server").write_text("#!/bin/sh\n")
    (folder / "db-server").chmod(0o755)
    return folder / "db-server"


@pytest.fixture(autouse=True)
def _without_servers(monkeypatch):
    """A campaign starts a cluster to see who leads. How long that takes to fail depends on the machine."""
    monkeypatch.setattr(calibration, "measure", mock.Mock(side_effect=SetupError("db-server has exited")))


@pytest.fixture
def of(tmp_path, monkeypatch):
    """Makes the configuration for a class of the adapter."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "db.py").write_text(ADAPTER.format(fallback=program(tmp_path / "fallback").parent))
    return lambda name, **others: Config(
        **{"system": f"{tmp_path}/db.py:{name}", "cluster": "local", **others}
    )


def test_pauses_timeouts_and_the_length_follow_the_adapters_times_and_are_stored_in_the_plan(of):
    plan = plan_of_run(of("Slow", seed=1))
    config = plan.config
    assert (config.failover_s, config.restart_s) == (10, 8)
    assert (config.time_limit_s, config.fault_interval_s, config.op_timeout_ms) == (270, 135, 2500)
    assert plan.faults[0].stop_ms - plan.faults[0].start_ms > 15_000


def test_what_the_user_set_stays(of):
    config = fitted(of("Slow", failover_s=20.0), ["time_limit_s", "op_timeout_ms"])
    assert (config.failover_s, config.time_limit_s, config.op_timeout_ms) == (20, 60, 1000)


@pytest.mark.parametrize(
    ("faults", "explicit", "restart_s"),
    [
        (("partition", "pause"), (), 0),
        (("partition", "kill"), (), 60),
        (("power-loss",), (), 60),
        (("partition",), ("restart_s",), 60),
    ],
)
def test_the_restart_time_counts_only_if_a_node_may_restart(of, faults, explicit, restart_s):
    config = fitted(of("Slow", faults=faults, failover_s=1.0, restart_s=60.0), ["faults", *explicit])
    assert (config.restart_s, config.time_limit_s) == (restart_s, 600 if restart_s else 60)


def test_the_reference_raft_keeps_its_defaults():
    assert fitted(Config(cluster="local"), ()) == Config(cluster="local")


def test_times_are_measured_once_and_again_when_the_server_changes(of, tmp_path, monkeypatch):
    measurements = []
    monkeypatch.setattr(clusters, "check", lambda _plan: None)
    monkeypatch.setattr(
        calibration,
        "measure",
        lambda *_, **_keywords: measurements.append(1) or calibration.Measurement(Timing(2_700, 900)),
    )
    configs = [fitted(of("Measured"), (), log=lambda _: None) for _ in range(2)]
    assert ([(config.failover_s, config.restart_s) for config in configs], measurements) == (
        [(3, 1)] * 2,
        [1],
    )
    fitted(of("Measured", binaries=str(program(tmp_path / "new").parent)), (), log=lambda _: None)
    fitted(of("Measured", faults=()), (), log=lambda _: None)
    assert measurements == [1, 1]


@pytest.mark.parametrize(("later_s", "typical_s"), [((1.2, 1.4), 1.4), ((1.2, 7.0), 8.5), ((6.0,), 8.5)])
def test_one_slow_election_does_not_set_the_failover_time(later_s, typical_s):
    times_s = iter(later_s)

    async def served_within(nodes, limit_s):
        time_s = 0.0 if "n1" in nodes else next(times_s)
        return time_s if time_s <= limit_s else None

    measuring = object.__new__(calibration._Calibration)
    measuring._served_within, measuring._scope = served_within, Scope(paused=("n1",))
    measuring._spared = ()
    cluster = measuring._cluster = mock.AsyncMock(client_nodes=("n1", "n2", "n3"))
    cluster.leader.return_value = "n1"
    assert asyncio.run(measuring._typical_failover_s(8.5)) == typical_s
    assert cluster.pause.await_count == cluster.resume.await_count == len(later_s)


def test_calibration_does_not_add_up_the_latencies_of_its_keys():
    pending, peak, all_begun = set(), [], asyncio.Barrier(3)

    async def answer(_client, process, op):
        pending.add(process)
        peak.append(len(pending))
        if isinstance(op, str):  # the probe of a key
            await asyncio.wait_for(all_begun.wait(), 30)
        pending.discard(process)
        return op != "unserved"

    measuring = object.__new__(calibration._Calibration)
    measuring._uses_clients, measuring._is_answered = True, answer
    measuring._op_timeout_ms = 1000
    measuring._ops, measuring._process_numbers = itertools.count(), itertools.count()
    measuring._plan = measuring._cluster = measuring._components = mock.Mock()
    measuring._components.system.client.return_value = mock.AsyncMock()
    probes = ["a", "unserved", "b"]
    assert not asyncio.run(measuring._is_serving(("n1",), probes))
    assert (probes, max(peak)) == (["unserved"], 3)


def test_the_printed_command_draws_the_same_plan(of):
    task = Task(
        Prepared(fitted(of("Slow", workload="append", rate_hz=2.0), ["rate_hz"]), ("rate_hz",), "search"), 5
    )
    plan = task.draw()
    args = cli.parser(["run"]).parse_args(shlex.split(command_of(plan.config, plan.seed))[1:])
    again, _, _ = run.plan_of(args)
    assert (plan.config.key_skew, again.faults, again.ops) == (2, plan.faults, plan.ops)


def test_default_faults_that_cannot_apply_are_left_out_with_a_note(of):
    notes = []
    config = fitted(of("InMemory", workload="append"), (), notes.append)
    assert (config.faults, config.nodes) == (("partition", "latency", "pause"), 3)
    assert config.workload_options == {"model": "snapshot-isolation"}
    assert fitted(Config(nodes=1), (), notes.append).faults == ("kill", "pause")
    assert notes[:2] == [
        "note: the default fault kill is left out: it forgets everything",
        "note: the default fault partition is left out: it needs 2 nodes",
    ]


def test_a_library_gets_no_note_about_network_faults():
    notes = []
    config = fitted(Config(system="sqlite", cluster="virtual"), (), notes.append)
    assert (config.faults, notes) == (("kill", "pause"), [])


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"faults": ("kill",), "nodes": 3}, "cannot be tested with the fault 'kill'"),
        ({"nodes": 5}, "runs on exactly 3; give --nodes 3"),
        ({"nodes": 3, "binaries": "/nowhere"}, "/nowhere, which has no program db-server"),
    ],
)
def test_what_cannot_run_is_rejected_up_front(of, settings, message):
    config = of("InMemory", **{"faults": (), "rate_hz": 1.0, **settings})
    with pytest.raises(ConfigError, match=message):
        suitable.check(plans.draw(config, 0), system_of(config))


def test_programs_come_from_the_binaries_then_the_path_then_the_adapter(of, tmp_path, monkeypatch):
    def found(**settings):
        return system_of(of("Slow", **settings)).which("db-server", ["n1"])

    assert found() == tmp_path / "fallback" / "db-server"
    on_path, chosen = program(tmp_path / "path"), program(tmp_path / "chosen")
    monkeypatch.setenv("PATH", str(on_path.parent))
    assert (found(), found(binaries=str(chosen.parent))) == (on_path, chosen)


def test_postgresql_takes_the_version_on_the_path(tmp_path, monkeypatch):
    server = program(tmp_path / "old").rename(tmp_path / "old" / "postgres")
    monkeypatch.setenv("PATH", str(server.parent))
    assert system_of(Config(system="postgresql")).which("postgres", ["n1"]) == server


def test_a_binary_is_read_once(of):
    config = of("Slow", rate_hz=1.0)
    interposition._scan.cache_clear()
    for _ in range(2):
        suitable.check(plans.draw(config, 0), system_of(config))
    assert interposition._scan.cache_info().misses == 1


def test_system_options_set_attributes_of_the_adapter(of):
    assert system_of(of("Slow", system_options={"level": "weak"})).system.level == "weak"
    assert system_of(of("Slow")).system.level == "strong"
    for options, message in (
        ({"levl": 1}, "did you mean 'level'"),
        ({"replicas": "x"}, "give a whole number"),
    ):
        with pytest.raises(ConfigError, match=message):
            system_of(of("Slow", system_options=options))


def test_a_suite_lists_versions_and_its_runs_are_long_enough_and_vary_the_load(of, tmp_path):
    for version in ("1.0", "2.0"):
        program(tmp_path / version)
    (tmp_path / "night.toml").write_text(
        '[suites.db]\nsystem = "db.py:Slow"\ncluster = "local"\n[suites.db.versions]\n'
        '"1.0" = { binaries = "1.0" }\n"2.0" = { binaries = "2.0", nodes = 3 }\n'
    )
    old, new = settings.read(tmp_path / "night.toml", only=["db"]).suites
    assert [(one.name, one.config.binaries, one.config.nodes) for one in (old, new)] == [
        ("db-1.0", str(tmp_path / "1.0"), 5),
        ("db-2.0", str(tmp_path / "2.0"), 3),
    ]
    task = schedule.task_of(replace(new, config=fitted(new.config, new.explicit)), is_long=False)
    configs = [task.prepared.config_of(seed) for seed in (1, 5, 7, 10, 12)]  # the first that test storage
    assert {config.time_limit_s for config in configs} == {270}
    assert len({config.faults for config in configs}) == 4
    assert len({(config.keys, config.ops_per_key) for config in configs}) == 5
    assert (
        new.applied_to(plans.draw(replace(old.config, rate_hz=1.0), 0)).config.binaries == new.config.binaries
    )
    assert of("Slow").system == new.config.system


def test_skewed_keys_favour_one_key():
    ops = plans.draw(Config(keys=4, key_skew=3.0, ops_per_key=10**6, time_limit_s=20.0, faults=()), 0).ops
    counts = [sum(op.key == f"k{number}" for op in ops) for number in range(1, 5)]
    assert all(2 < more / fewer < 4.5 for more, fewer in itertools.pairwise(counts))


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(5))
def test_a_leased_key_stays_in_use_for_longer_than_any_fault_in_every_load_profile(seed):
    config = Config(system="etcd", cluster="local", workload="lock-set", failover_s=2.0, restart_s=1.0)
    config = configure_seed(Sweep(fitted(config, ()), ()), seed).config
    longest_s = max(event.stop_ms - event.start_ms for event in plans.draw(config, seed).faults) / 1000
    assert config.keys * config.ops_per_key / config.rate_hz > 2 * longest_s


def test_a_fault_plan_is_not_rejected_for_default_faults_that_it_does_not_use(of, tmp_path):
    file = tmp_path / "faults.json"
    file.write_text(
        '[{"id": "a", "start_ms": 1, "stop_ms": 2, "fault": {"fault": "pause", "aim": "named", "nodes": ["n1"]}}]'
    )
    for config in (of("InMemory", rate_hz=1.0), of("Slow", rate_hz=1.0, nodes=1)):
        plan = plan_of_run(config, (), file)
        suitable.check(plan, system_of(plan.config))
        assert [event.id for event in plan.faults] == ["a"]


@pytest.fixture
def measure(monkeypatch):
    """The measurement of a system that bears 8 operations per second, and needs 1.3 s for one."""
    measure = mock.Mock(
        return_value=calibration.Measurement(Timing(0, 0), capacity=calibration.Capacity(8, 1300, 0.9))
    )
    monkeypatch.setattr(clusters, "check", lambda _plan: None)
    monkeypatch.setattr(calibration, "measure", measure)
    monkeypatch.setattr(fitting, "FITTED_RUN_S_MIN", 5.0)
    return measure


ALL = ("n1", "n2", "n3")


@pytest.mark.parametrize(
    ("faults", "spared", "scope"),
    [
        (("kill",), (), Scope(ALL, ALL, 3)),
        (("kill", "pause"), ("n1",), Scope(ALL[1:], ALL[1:], 2, ALL[1:])),
        (("mix(kill:n2,pause:n3)",), (), Scope(("n2",), ("n2",), 1, ("n3",))),
        (("kill-minority",), (), Scope(ALL, ALL, 1)),
        (("power-loss",), (), Scope(ALL, ALL, 3)),
        (("rolling-restart",), (), Scope(restarted=ALL)),
        (("succession-unnoticed",), (), Scope(paused=ALL)),
        (("partition", "clock"), (), Scope()),
    ],
)
def test_the_measurement_learns_from_drawn_plans_what_the_faults_do(of, measure, faults, spared, scope):
    fitted(of("Measured", nodes=3, faults=faults, spared=spared), ["faults"], lambda _line: None)
    assert measure.call_args.kwargs["scope"] == scope


@pytest.mark.parametrize(("name", "faults"), [("Measured", ()), ("Slow", ("pause",))])
def test_the_load_is_fitted_although_no_time_is_measured(of, measure, name, faults):
    plan_of_run(of(name, faults=faults, rate_hz=1.0), ["faults", "rate_hz", "op_timeout_ms"])
    assert not measure.called
    config = plan_of_run(of(name, faults=faults), ["faults"]).config
    assert (config.rate_hz, config.op_timeout_ms, config.failover_s) == (4, 3000, 10 if faults else None)


@pytest.mark.usefixtures("measure")
def test_a_fitted_load_names_busy_clients(of):
    notes = []
    fitted(of("Measured", faults=()), (), notes.append)
    assert ["(90% of a CPU)" in note for note in notes] == [True, True]


def test_a_failed_look_for_a_leader_is_not_repeated(of, measure):
    measure.side_effect = SetupError("no node started")
    for _ in range(2):
        prepare(Resolved(of("Slow"), ()), "campaign")
    assert measure.call_count == 1
    with pytest.raises(SetupError, match="no node started"):
        plan_of_run(of("Slow"))


@pytest.mark.parametrize("cluster", ["local", "virtual"])
@pytest.mark.usefixtures("measure")
def test_no_run_of_a_sweep_exceeds_a_fitted_rate(of, cluster):
    sweep = prepare(
        Resolved(of("Slow", cluster=cluster, failover_s=1.0, restart_s=1.0), ()),
        "campaign",
        variation="search",
    )
    configs = [*map(sweep.config_of, range(6)), sweep.for_basic_check("restart", 0).config]
    assert max(config.rate_hz for config in configs) == 4


@pytest.mark.integration
def test_the_restart_time_stretches_only_the_seeds_that_restart_a_node(of):
    config = of("Slow", failover_s=1.0, restart_s=60.0, rate_hz=1.0)
    lengths = {
        (any(isinstance(event.fault, Kill) for event in plan.faults), plan.config.time_limit_s)
        for plan in map(
            prepare(Resolved(config, ("rate_hz",)), "campaign", variation="search").plan, range(12)
        )
    }
    assert lengths == {(True, 600), (False, 60)}
