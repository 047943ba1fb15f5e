"""Every entry point takes its settings from one table, and the rerun command draws the same plan."""

import copy
import functools
import json
import pickle
import re
import shlex
from pathlib import Path
from random import Random

import msgspec
import pytest

import splitbrain
from splitbrain.harness.cli import parser
from splitbrain.harness.commands import run
from splitbrain.harness.definition.choices import GIVEN
from splitbrain.harness.definition.config import Config, Resolved, ScenarioConfig, flags
from splitbrain.harness.definition.config.table import SCENARIO_SETTINGS, SETTINGS
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.search.subjects import settings, single_run, subject_of
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.fitting import DECLARED
from splitbrain.harness.search.subjects.prepare import SINGLE_RUN, Prepared, prepare
from splitbrain.harness.search.sweep.results_file import Header
from tests.support.planning import plan_of_run

CODE = """
import splitbrain

class Db(splitbrain.System):
    port, failover_s, restart_s = 1, 6.0, 2.0
    inapplicable_faults = {"kill": "it forgets everything"}

    def start(self, node): ...
    def read(self, db, key): ...
    def write(self, db, key, value): ...
    def cas(self, db, key, old, new): ...

class Unmeasured(Db):
    restart_s = None

class Single(Db):
    node_count, restart_s, cas = 1, 50.0, None

@splitbrain.simulate(system="raft", cluster="sim", keys=2, unique_values=True, faults=["kill"], require_effect=True)
async def on_cluster(sim): ...

@splitbrain.simulate(faults=["kill"], search=1)
async def scenario(sim): ...
"""
SUBJECTS = [
    {}, {}, {}, {"system": "subjects.py:Db", "cluster": "local"}, {"system": "subjects.py:Db", "cluster": "docker"},
    {"cluster": "ssh", "hosts": ["a", "me@b:22", "c"]}, {"scenario": "subjects.py:on_cluster"},
    {"system": "maelstrom:./subjects.py -v 'a b'", "workload": "maelstrom:lin-kv"},
]  # fmt: skip
#: Values to try beside the default, for settings whose row does not imply any.
VALUES = {
    "faults": [[], ["kill"], ["mix(kill,pause)", "loss"]], "workload": ["append", "lease"], "bug": ["stale-read"],
    "workload_options": [{"cas": False}], "system_options": [{"pre_vote": False}], "checkers": [["answered:share=0.5"]],
    "ssh_key": ["-a key"], "ssh_known_hosts": ["hosts"], "image": ["db:1"], "binaries": ["bin"], "arg": ["", "-x y"],
}  # fmt: skip
SHORT = {"time_limit_s": 1, "rate_hz": 30, "faults": (), "nodes": 3, "seed": 1}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("settings")
    (folder / "subjects.py").write_text(CODE)
    (folder / "subjects.py").chmod(0o755)
    (folder / "faults.json").write_text("[]")
    return folder


@pytest.fixture(autouse=True)
def in_folder(folder, monkeypatch):
    monkeypatch.chdir(folder)


def parse(command, parser_of=functools.cache(parser)):  # noqa: B008 - one parser for all cases
    words = shlex.split(command)[1:]
    return parser_of((words[0],)).parse_args(words)


def random_settings(rng, rows, share):
    """Yield settings; many are explicit although they equal their default."""
    for row in rows:
        values = [True, False] if row.type is bool else [*VALUES.get(row.name, row.choices)]
        if row.limits:
            values.append(row.type(row.limits[0] + rng.uniform(1, 6)))
        if values and rng.random() < share:
            yield row.name, rng.choice([row.default, rng.choice(values)])


def random_plan(rng):
    """Return the plan of random settings as `run` or `sweep` draws it, and its fault plan."""
    options = {"rate_hz": 0.5, "failover_s": rng.choice([None, 5.0])} | rng.choice(SUBJECTS)
    rows = [row for row in SETTINGS.values() if row.scope != "scenario" and row.name not in options]
    rows = [row for row in rows if not row.clusters or options.get("cluster", "sim") in row.clusters]
    seed = rng.randrange(10_000)
    config, explicit = settings.load(None, dict(random_settings(rng, rows, 0.2)) | options | {"seed": seed})
    if rng.random() < 0.5:
        fault_plan = rng.choice([None, None, Path("faults.json")])
        return plan_of_run(config, explicit, fault_plan), fault_plan
    variation = rng.choice(["none", "swarm", "search"])
    return prepare(Resolved(config, explicit), "campaign", variation=variation).plan(seed), None


@pytest.mark.integration
@pytest.mark.parametrize("count", [200, pytest.param(3000, marks=pytest.mark.long)])
def test_for_any_settings_the_rerun_command_draws_the_same_plan(count):
    accepted = 0
    for seed in range(count):
        try:
            plan, fault_plan = random_plan(Random(seed))
        except ConfigError:
            continue
        accepted += 1
        command = settings.rerun_command(plan.config, plan.seed, fault_plan)
        again, printed, _ = run.plan_of(parse(command))
        assert again.config == plan.config, command
        assert (again, printed) == (plan, command)
    assert accepted > count / 2


class PlannedError(Exception):
    """Ends `splitbrain.run` before it starts a cluster, and carries the plan."""


@pytest.mark.parametrize("seed", range(8))
def test_the_same_settings_give_the_same_plan_from_every_entry_point(monkeypatch, seed):
    def stop(plan):
        raise PlannedError(plan)

    monkeypatch.setattr(single_run, "validate_plan", stop)
    rng = Random(seed)
    given = {"system": "subjects.py:Db", "cluster": "local"} if seed % 2 else {"failover_s": 8}
    given |= {"seed": seed, "rate_hz": 0.5, "nodes": rng.choice([3, 5])}
    given |= {name: SETTINGS[name].default for name in rng.sample(flags.FITTED, 3)}  # explicit, yet unchanged
    words = " ".join(f"{SETTINGS[name].flag} {value}" for name, value in given.items())
    plan, rerun_command, _ = run.plan_of(parse(f"splitbrain run {words}"))
    Path("a.toml").write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in given.items()))
    for command in ("splitbrain run --config a.toml", rerun_command):
        assert run.plan_of(parse(command))[0] == plan
    config = Config(**given)
    unpickled = pickle.loads(pickle.dumps(config))
    copies = (copy.copy(config), copy.deepcopy(config), unpickled, config.replace(seed=seed))
    for other in (config, Config().replace(**given), *copies):
        with pytest.raises(PlannedError) as caught:
            splitbrain.run(other)
        assert caught.value.args == (plan,)


@pytest.mark.parametrize("variation", ["none", "swarm", "search"])
def test_a_resumed_sweep_has_the_settings_with_which_it_began(variation):
    prepared = prepare(
        settings.load(None, {"faults": ["kill"], "failover_s": 8}), "campaign", variation=variation
    )
    header = msgspec.json.decode(msgspec.json.encode(Header.of(prepared, 0, 1, None)), type=Header)
    assert header.prepared == prepared


def test_verbose_prints_the_source_of_each_changed_setting(capsys):
    prepared = prepare(
        settings.load(None, {"system": "subjects.py:Db", "cluster": "local", "rate_hz": 1}), "run"
    )
    names = ("rate_hz", "failover_s", "time_limit_s", "require_failover", "keys")
    scaled = prepared.fit.reasons["fault_interval_s"]
    assert list(map(prepared.fit.reasons.get, names)) == [GIVEN, DECLARED, scaled, SINGLE_RUN, None]
    run.plan_of(parse("splitbrain run --system subjects.py:Db --cluster local --rate 1 --verbose"))
    assert capsys.readouterr().out.splitlines() == prepared.source_lines()


def test_a_campaign_can_be_planned_before_its_times_are_measured():
    resolved = settings.load(None, {"system": "subjects.py:Unmeasured", "cluster": "local", "rate_hz": 1})
    assert prepare(resolved, "campaign", times="declared").plan(1).config.restart_s is None


def test_the_rerun_command_of_a_scenario_overrides_its_decorator():
    for seed in range(40):
        options = dict(random_settings(Random(seed), SCENARIO_SETTINGS.values(), 0.5))
        plan = plan_of_run(*settings.load(None, options | {"scenario": "subjects.py:scenario", "seed": seed}))
        args = parse(settings.rerun_command(plan.config, seed))
        assert plan_of_run(*settings.load(None, flags.options_of(args, SCENARIO_SETTINGS))) == plan


def test_python_keeps_an_explicit_setting_that_equals_its_default():
    given = {"seed": 1, "nodes": 3, "rate_hz": 1, "time_limit_s": 2, "failover_s": 8, "op_timeout_ms": 1000}
    plan = splitbrain.run(Config(**given)).plan
    assert plan.config.op_timeout_ms == 1000
    assert plan == plan_of_run(*settings.load(None, given))


def test_a_flag_keeps_the_checkers_of_the_file_and_can_turn_off_a_switch():
    Path("a.toml").write_text('checkers = ["revisions"]\nliveness = true\nrate_hz = 1')
    plan, _, _ = run.plan_of(parse("splitbrain run --config a.toml --checker answered --no-liveness"))
    assert (plan.config.checkers, plan.liveness) == (("revisions", "answered"), None)


@pytest.mark.parametrize(
    "command",
    ["run --config a.toml", "sweep --config a.toml", "sweep --as-stated --config a.toml", "nightly b.toml"],
)
@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("online = true\nunique_values = true", "cas=false"),
        ("online = true\nunique_values = true\nworkload = 'bank'", "only registers"),
        ("via = 'leeder'", "leeder"),
        ("node_cpus = 1", "--cluster local or docker"),
    ],
)
def test_a_mistake_is_rejected_before_any_seed(cli, tmp_path, command, text, named):
    (tmp_path / "a.toml").write_text(f"time_limit_s = 1\n{text}")
    (tmp_path / "b.toml").write_text(f"[suites.s]\ntime_limit_s = 1\n{text}")
    result = cli(*command.split(), cwd=tmp_path)
    assert (result.returncode, named in result.stderr) == (254, True)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["a.toml", "b.toml"]


@pytest.mark.integration
def test_a_seed_of_a_sweep_stops_at_a_violation_as_its_stored_run_does():
    config = Config(
        bug="stale-read", online=True, unique_values=True, workload_options={"cas": False}, time_limit_s=10,
        nodes=3, keys=1, rate_hz=60, faults=("partition-leader",), fault_interval_s=1,
    )  # fmt: skip
    results = (subject_of(config).run(Task(Prepared(config), seed)) for seed in range(1, 30))
    failure = next(result for result in results if result.valid == "invalid")
    stored = splitbrain.read_run(failure.run_dir)
    assert (failure.totals.ops, failure.signature) == (stored.ops, stored.signature)


def test_a_sweep_draws_enough_nodes_for_those_to_be_damaged():
    config, explicit = settings.load(None, {"damaged_nodes": 5, "rate_hz": 1})
    assert min(len(Prepared(config, explicit, "search").plan(seed).nodes) for seed in range(10)) == 5


@pytest.mark.integration
@pytest.mark.parametrize(
    "wrong", [{"via": "leeder"}, {"ops_per_key": 10**9}, {"node_cpus": 1}, {"seed": -1}], ids=str
)
def test_a_plan_outside_the_limits_gets_a_warning_and_its_stored_run_opens(cli, wrong):
    ((name, value),) = wrong.items()
    with pytest.raises(ConfigError, match=name.replace("_", ".")):
        splitbrain.run(Config(**SHORT | wrong))
    plan = splitbrain.draw_plan(Config(**SHORT))
    with pytest.warns(UserWarning, match=name.replace("_", ".")) as caught:
        stored = splitbrain.run(msgspec.structs.replace(plan, config=plan.config.replace(**wrong)))
    assert [warning.filename for warning in caught] == [__file__]
    assert getattr(stored.plan.config, name) == value
    result = cli("replay", stored.directory)
    assert result.returncode == 0
    assert str(caught[0].message) in result.stdout + result.stderr


def test_the_help_of_sweep_omits_what_it_rejects_and_groups_the_flags_of_the_raft_store(cli):
    general, _, raft = cli("sweep", "--help", "all").stdout.partition("built-in Raft store only:")
    assert not re.search(r"--(fault-plan|seed|bug|with-log)\b", general.partition("\noptions:")[2])
    assert {"--bug", "--with-log", "--session-ttl"} <= set(re.findall(r"--[\w-]+", raft))


def test_a_file_takes_the_names_of_flags_and_durations_with_units():
    given = {
        "rate": 5, "time-limit": "1m", "op_timeout": "2s", "fault": "kill", "workload": "lease", "option": "ttl_ms=2s",
    }  # fmt: skip
    Path("a.toml").write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in given.items()))
    words = " ".join(f"--{name.replace('_', '-')} {value}" for name, value in given.items())
    plan, _, _ = run.plan_of(parse("splitbrain run --seed 1 --config a.toml"))
    assert plan == run.plan_of(parse(f"splitbrain run --seed 1 {words}"))[0]
    assert (plan.config.op_timeout_ms, resolve(plan.config).settings["ttl_ms"]) == (2000, 2000)
    assert splitbrain.draw_plan(Config(time_limit_s="500ms")).config.time_limit_s == 0.5


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("rate = 1\nrate_hz = 2", "rate and rate_hz are the same"),
        ("\ntime-limit = '3 weeks'", r"duration.*line 2"),
    ],
)
def test_a_mistake_under_the_name_of_a_flag_is_located(text, message):
    Path("a.toml").write_text(text)
    with pytest.raises(ConfigError, match=message):
        settings.load(Path("a.toml"), {})


@pytest.mark.parametrize("command", ["verify db", "workloads --measure"])
def test_each_command_that_starts_a_cluster_takes_the_settings_of_system_and_machine(command):
    args = parse(f"splitbrain {command} --system-option a=1 --ssh-key k --binaries b --node-memory 64")
    assert flags.options_of(args).keys() >= {"system_options", "ssh_key", "binaries", "node_memory_mb"}


@pytest.mark.parametrize("system", ["subjects.py:Db", "subjects.py:Single"])
def test_draw_plan_draws_the_operations_and_faults_of_run(system):
    given = {"system": system, "cluster": "local", "rate_hz": 1, "seed": 1}
    drawn, planned = splitbrain.draw_plan(Config(**given)), plan_of_run(*settings.load(None, given))
    assert (drawn.nodes, drawn.ops, drawn.faults) == (planned.nodes, planned.ops, planned.faults)


@pytest.mark.parametrize("name", ["time_limit_s", "liveness_bound_s"])
def test_a_keyword_that_repeats_a_default_is_kept(name):
    given = {"system": "subjects.py:Single", "cluster": "local", "rate_hz": 1, "seed": 1, "liveness": True}
    given["restart_s"] = 50.0  # no fault restarts this node, so only a given time counts
    default = SETTINGS[name].default
    assert getattr(splitbrain.draw_plan(Config(**given)).config, name) > default
    assert getattr(splitbrain.draw_plan(Config(**given, **{name: default})).config, name) == default


@pytest.mark.parametrize("function", [splitbrain.run, splitbrain.draw_plan])
def test_a_config_outside_its_limits_is_an_error(function):
    with pytest.raises(ConfigError, match="key skew is 0"):
        function(Config(key_skew=0.0))


def test_config_takes_only_keywords():
    with pytest.raises(TypeError, match="positional"):
        Config("sim")


def test_each_field_has_a_row():
    assert {*Config.__struct_fields__, *ScenarioConfig.__struct_fields__} - {"test", "on_cluster"} == set(
        SETTINGS
    )
