"""Runs report what they exercised, and faults without a failover are no pass from any entry point."""

import dataclasses
import json
import shlex

import msgspec
import pytest
from msgspec.structs import replace

import splitbrain
from splitbrain.checkers import Op
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config, requirements
from splitbrain.harness.definition.config.flags import command_of
from splitbrain.harness.definition.drivers.raft.tunables import TUNABLES
from splitbrain.harness.run.checks.coverage import reach
from splitbrain.harness.run.checks.coverage.failover import Failovers
from splitbrain.harness.run.checks.progress.load import Load
from splitbrain.harness.search.reproduce import trials
from splitbrain.harness.search.subjects import fitting, single_run
from splitbrain.harness.search.subjects.base import Result
from splitbrain.harness.search.sweep.tally import Required, Tally
from splitbrain.harness.store.facts import RunRecord
from splitbrain.nemesis.plan import kinds
from tests.support.figures import all_figures, counted_figures
from tests.support.planning import plan_of_run

#: Followers wait for 4 s, so that no partition of this run makes them elect another leader.
PATIENT = {"election_timeout_ms_min": 4_000, "election_timeout_ms_max": 4_100}
LOAD = {
    "nodes": 3,
    "rate_hz": 10.0,
    "time_limit_s": 20.0,
    "faults": ("partition-leader",),
    "fault_interval_s": 2.0,
}
FLAGS = [
    *(
        "--nodes",
        "3",
        "--rate",
        "10",
        "--time-limit",
        "20",
        "--fault",
        "partition-leader",
        "--fault-interval",
        "2",
    ),
    *(word for name, value in PATIENT.items() for word in ("--system-option", f"{name}={value}")),
]
MISSED = "no failover was tested: the leader was isolated, paused or killed"


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(TUNABLES, "election_timeout_ms_min", (150,))


@pytest.mark.integration
def test_partitions_without_a_failover_are_unknown_and_the_terminal_says_why(cli):
    code, printed, _ = cli("run", "--seed", "1", *FLAGS, "--verbose")
    assert code == 2
    assert MISSED in printed
    assert "run statistics: 0 leader changes, 0 restarts; responses by node: n1=" in printed
    result = cli("run", "--seed", "1", *FLAGS, "--no-require-effect")
    assert result.returncode == 0
    assert f"note: {MISSED}" in result.stdout


@pytest.mark.integration
def test_combined_faults_need_a_failover_too(cli):
    faults = ("mix(partition-leader,pause-leader)",)
    never = {"election_timeout_ms_min": 9_000, "election_timeout_ms_max": 9_100}
    config = Config(seed=2, nodes=3, rate_hz=10.0, time_limit_s=20.0, failover_s=0.2, faults=faults)
    run = splitbrain.run(replace(config, system_options=never))
    checks = json.loads((run.directory / "results.json").read_text())["checks"]
    assert (run.valid, checks["exercised"]["valid"]) == ("unknown", "unknown")
    result = cli("replay", run.directory)
    assert result.returncode == 2
    assert MISSED in result.stdout
    assert splitbrain.run(config).valid == "valid"


def test_default_faults_need_a_failover_unless_the_run_is_short(cli, monkeypatch):
    short = ["run", "--seed", "7", "--nodes", "3", "--time-limit", "1"]
    result = cli(*short)
    assert result.returncode == 0
    assert MISSED in result.stdout
    monkeypatch.setattr(requirements, "FAILOVER_RUN_S_MIN", 1.0)
    result = cli(*short)
    assert result.returncode == 2
    assert MISSED in result.stdout


def test_a_short_run_needs_a_failover_if_its_time_is_known():
    short = Config(time_limit_s=1.0)
    assert not requirements.Requirements.of_run(short).failover
    assert requirements.Requirements.of_run(replace(short, failover_s=0.2)).failover


@pytest.mark.integration
def test_defaults_from_which_one_was_left_out_do_not_count_as_named():
    plan = single_run.validate_plan(plan_of_run(Config(seed=1, nodes=1, rate_hz=20)))
    assert "partition" not in plan.config.faults
    assert not plan.config.require_effect
    assert splitbrain.run(plan).valid == "valid"  # a single node has no failover


@pytest.mark.parametrize(
    "settings",
    [
        {"nodes": 1},  # too few for a default fault
        {"nodes": 3, "faults": ("any(kill,pause)",)},
        {"nodes": 3, "faults": (), "workload": "membership"},  # brings its own faults
        {"nodes": 3},
    ],
    ids=str,
)
def test_a_stored_plan_needs_a_failover_however_its_faults_were_chosen(settings):
    drawn = plan_of_run(Config(seed=1, **settings))
    plan = single_run.validate_plan(msgspec.json.decode(msgspec.json.encode(drawn), type=type(drawn)))
    assert plan.faults
    assert requirements.Requirements.of_run(plan.config).failover
    assert not plan.config.require_effect


@pytest.mark.integration
def test_trimmed_default_faults_without_a_failover_are_unknown_also_when_repeated(cli, monkeypatch):
    pause = kinds.kind("pause")
    monkeypatch.setattr(
        fitting, "kind", lambda name, *_: dataclasses.replace(pause, nodes_min=9 * (name == "kill"))
    )
    never = [f"--system-option=election_timeout_ms_{end}=9000" for end in ("min", "max")]
    result = cli("run", "--seed=1", "--nodes=3", "--rate=10", "--time-limit=20", "--failover=0.2", *never)
    assert result.returncode == 2
    assert "the default fault kill is left out" in result.stderr
    assert MISSED in result.stdout
    config = plans.read("store/latest/plan.json").config
    result = cli(*shlex.split(command_of(config, 1))[1:])
    assert result.returncode == 2
    assert MISSED in result.stdout


@pytest.mark.integration
def test_the_failover_alone_can_be_waived(cli):
    assert cli("run", "--seed", "1", *FLAGS, "--no-require-failover").returncode == 0
    assert (
        cli("sweep", "--seeds=1", "--jobs=1", "--as-stated", *FLAGS, "--no-require-failover").returncode == 0
    )
    assert cli("run", "--seed=7", "--nodes=3", "--time-limit=1", "--require-failover").returncode == 2


def test_the_rerun_command_names_the_failover_requirement_only_if_a_run_would_not_derive_it():
    derived = plan_of_run(Config(seed=1)).config
    assert derived.require_failover
    assert command_of(derived, 1) == "splitbrain run --seed 1"
    short = plan_of_run(Config(seed=1, time_limit_s=1.0, require_failover=True)).config
    assert (
        command_of(short, 1)
        == "splitbrain run --seed 1 --time-limit 1 --no-require-effect --require-failover"
    )


def test_a_trial_of_a_saved_failure_needs_no_failover():
    plan = plan_of_run(Config(seed=1))
    assert requirements.Requirements.of_run(plan.config).failover
    assert not requirements.Requirements.of_run(trials.task_of(plan).plan.config).failover


@pytest.mark.integration
def test_the_same_system_passes_once_the_faults_fit_it():
    config = Config(seed=1, system_options=PATIENT, **LOAD)
    assert splitbrain.run(config).valid == "unknown"
    fitted = splitbrain.run(replace(config, failover_s=4.0, time_limit_s=60.0, fault_interval_s=9.0))
    figures = json.loads((fitted.directory / "results.json").read_text())["checks"]["exercised"]
    assert (fitted.valid, figures["leader_changes"] > 0) == ("valid", True)


@pytest.mark.integration
def test_a_sweep_without_any_failover_is_unknown_although_each_seed_passes(cli):
    result = cli("sweep", "--seeds", "2", "--jobs", "1", "--as-stated", "--json", *FLAGS)
    assert result.returncode == 2
    summary = result.json
    assert (summary["unknown"], summary["exercised"]["leader_changes"]) == (0, 0)
    assert MISSED in summary["untested"][0]


@pytest.mark.integration
def test_so_is_a_nightly_run(cli, tmp_path):
    settings = "\n".join(
        f"{name} = {json.dumps(value)}" for name, value in (LOAD | {"workload": "set"}).items()
    )
    options = "\n".join(f"{name} = {value}" for name, value in PATIENT.items())
    suite = (
        f"runs = 8\n[suites.slow]\n{settings}\nliveness = false\n[suites.slow.system_options]\n{options}\n"
    )
    (tmp_path / "splitbrain.toml").write_text(suite)
    result = cli("nightly", "--seed", "1", "--jobs", "1")
    assert result.returncode == 2
    assert MISSED in result.stdout


def test_one_seed_with_a_failover_is_enough_for_a_campaign():
    tally = Tally(Required.of(Config(), ()))
    missed = all_figures(failover_s=2.0, leader_hits=1, leader_changes=0)
    tally.add(Result(0, "valid", figures=missed))
    assert tally.valid == "unknown"
    tally.add(Result(1, "valid", figures=missed.replace(Failovers, leader_changes=1)))
    assert tally.valid == "valid"


def test_one_seed_that_was_mostly_an_outage_does_not_decide_a_campaign():
    tally = Tally()
    outage = Result(0, "unknown", "availability", checks={"availability": "unknown", "harness": "valid"})
    tally.add(outage)
    assert tally.valid == "unknown"
    tally.add(Result(1, "valid"))
    assert tally.valid == "valid"


@pytest.mark.parametrize(
    "figures",
    [
        all_figures(failover_s=0.0, leader_hits=50, leader_changes=0),
        all_figures(failover_s=2.0, leader_hits=50, leader_changes=None),
        all_figures(failover_s=2.0, leader_hits=0, leader_changes=0),
    ],
    ids=["no failover", "no single leader", "only followers were hit"],
)
def test_no_failover_is_expected(figures):
    assert figures[Failovers].gap() == ""


def test_answers_contention_and_outage_are_counted():
    events = [
        (0, "invoke", [["r", "x", None]], None),
        (1, "invoke", [["r", "x", None], ["r", "y", None]], None),
        (2, "invoke", [["r", "z", None]], None),
        (0, "ok", None, "n1"),
        (3, "invoke", [["r", "y", None], ["r", "x", None]], None),
        (1, "ok", None, "n1"),
        (2, "fail", None, "n2"),
    ]
    ops = [
        Op(index, index, process, kind, "txn", None, value, None, node)
        for index, (process, kind, value, node) in enumerate(events)
    ]
    record = RunRecord(end_ns=10**10, nodes=("n1", "n2"), leader_changes=2)
    figures = counted_figures(ops, Config(), record).replace(Load, outage_s=6.0, longest_outage_s=3.0)
    assert reach.statistics(figures) == (
        "run statistics: 2 leader changes, 0 restarts; responses by node: n1=2, n2=0; "
        "5 pairs of concurrent operations, 40% on the same key; unavailable 60% of the time, for up to 3.0 s"
    )
