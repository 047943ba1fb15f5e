"""An application with several roles gets the right verdict; on the virtual cluster, where waiting is free."""

import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

import splitbrain
from splitbrain.harness.definition.plan.run_kinds import configure_seed
from splitbrain.harness.definition.plan.sweep import Sweep
from tests.support import payments

pytestmark = pytest.mark.usefixtures("host_tracer")

FILE = payments.__file__
OWN = ("--workload", f"{FILE}:Payments", "--checker", f"{FILE}:ExactlyOnce")
SET = ("--workload", "set")
KILL_DB = ("--fault", "kill:db")
LONG = pytest.mark.long


@pytest.fixture
def run(cli, tmp_path):
    def run(adapter, mode, *options):
        done = cli(
            "run", "--system", f"{FILE}:{adapter}", "--system-option", f"mode={mode}", "--cluster", "virtual",
            "--time-limit", 5, "--rate", 5, "--concurrency", 4, "--recovery", 0, "--seed", 1, "--store", tmp_path,
            *options,
        )  # fmt: skip
        assert done.returncode < 3, done.stderr
        return json.loads((tmp_path / "latest/results.json").read_text()) | {"report": done.stdout}

    return run


@pytest.mark.integration
@pytest.mark.parametrize(
    ("adapter", "mode", "options", "valid"),
    [
        ("Shop", "backoff", SET, True),
        ("Declared", "stuck", (*OWN, "--settle", 1), "unknown"),
        pytest.param("Shop", "backoff", OWN, True, marks=LONG),
        pytest.param("Declared", "backoff", (*OWN, "--settle", 5), True, marks=LONG),
        pytest.param("Declared", "backoff", (*SET, "--settle", 6), True, marks=LONG),
        pytest.param("Shop", "backoff", (*SET, "--settle", 1), False, marks=LONG),
        pytest.param("Declared", "stuck", (*SET, "--settle", 2), False, marks=LONG),
    ],
)
def test_the_final_reads_wait_until_the_system_has_settled(run, adapter, mode, options, valid):
    results = run(adapter, mode, *KILL_DB, *options)
    assert results["valid"] == valid
    assert ("raise --settle" in results["report"]) == (valid is not True)
    assert results["facts"]["client_nodes"] == ["n1", "n2"]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("adapter", "mode", "options", "valid"),
    [
        ("Supervised", "exits", KILL_DB, True),
        pytest.param("Declared", "exits", (*KILL_DB, "--settle", 1), "unknown", marks=LONG),
        pytest.param("Supervised", "crashes", ("--fault", "none", "--time-limit", 12), "unknown", marks=LONG),
    ],
)
def test_an_exit_needs_a_restart_policy_and_a_fault_to_be_excused(run, adapter, mode, options, valid):
    results = run(adapter, mode, *OWN, *options)
    assert (results["valid"], results["checks"]["harness"]["valid"]) == (valid, valid)
    assert bool(results["facts"]["restarts_by_policy"]) == (adapter == "Supervised")


def test_a_network_fault_counts_only_if_it_met_traffic(run):
    idle, used = ("partition:api/api", "latency:api/worker"), ("latency:api/db", "reset:api/clients:90%")
    results = run("Declared", "healthy", *OWN, *(f"--fault={name}" for name in (*idle, *used)))
    assert results["valid"] == "unknown"
    assert {event["kind"] for event in results["fault_events"] if event["proof"] == "proved"} == set(used)
    assert "no fault reached worker" in Path(results["run_dir"], "report.txt").read_text()


@pytest.mark.integration
def test_a_checker_has_no_verdict_without_the_final_reads(cli, tmp_path):
    config = splitbrain.Config(
        system=f"{FILE}:Shop", cluster="virtual", workload=OWN[1], checkers=OWN[3:], faults=(), time_limit_s=3
    )
    splitbrain.run(replace(splitbrain.draw_plan(config, 1), until_s=1.0), store_in=tmp_path)
    assert json.loads((tmp_path / "latest/results.json").read_text())["valid"] == "unknown"
    assert cli("check", tmp_path / "latest").returncode == 2


@LONG
def test_a_saved_failure_is_shrunk_to_one_that_the_fixed_system_passes(run, cli, tmp_path):
    assert run("Declared", "loses", *OWN, "--fault", "none", "--time-limit", 2)["valid"] is False
    (tmp_path / "saved").mkdir()
    shutil.copy(tmp_path / "latest/plan.json", tmp_path / "saved")
    shrunk = cli("shrink", tmp_path / "saved", "--tries", 1, "--json").json
    plan = splitbrain.read_plan(Path(shrunk["run_dir"], "plan.json"))
    assert (len(plan.ops), [op.key for op in plan.final]) == (1, [plan.ops[0].key])
    fixed = replace(plan, config=replace(plan.config, system_options={}))
    assert splitbrain.run(fixed, store_in=tmp_path).valid == "valid"


@LONG
@pytest.mark.parametrize(("mode", "valid"), [("resends", False), ("healthy", True)])
def test_default_faults_outlast_a_timeout(run, mode, valid):
    assert run("Declared", mode, *OWN, "--time-limit", 189, "--rate", 2)["valid"] is valid


@LONG
def test_a_rolling_restart_gives_each_node_its_grace_period(run, tmp_path):
    results = run(
        "Declared", "drains", *OWN, "--fault", "rolling-restart", "--spare", "db", "--time-limit", 40
    )
    assert results["valid"] is True
    assert {log.stem for log in tmp_path.glob("latest/nodes/*.log") if "drained" in log.read_text()} == {
        "n1",
        "n2",
        "n4",
    }


@LONG
def test_an_adapter_runs_commands_on_a_node(run):
    results = run("Declared", "healthy", *OWN, "--fault", "phases(any(),inspect:db)")
    assert results["fault_events"][0]["evidence"] == ["n3: inspect returned"]


@LONG
def test_the_failover_is_measured_on_a_cluster_that_has_settled(run, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    run("LateStandby", "healthy", *OWN, "--fault", "latency")
    assert splitbrain.read_plan(tmp_path / "latest/plan.json").config.failover_s > 0


@LONG
@pytest.mark.parametrize(("adapter", "code"), [("Shop", 1), ("Declared", 0)])
def test_verify_accepts_only_declared_delays(cli, adapter, code, tmp_path):
    done = cli("verify", f"{FILE}:{adapter}", "--cluster", "virtual", cwd=tmp_path)
    assert (done.returncode, "settle_s" in done.stdout) == (code, bool(code)), done.stdout
    logs = [folder for folder in tmp_path.glob("store/verify-*") if folder.name in done.stdout]
    assert bool(logs) == ("the server may be at fault" in done.stdout) == bool(code)


def test_roles_alone_do_not_change_the_plan_of_a_database():
    one, other = (
        splitbrain.draw_plan(splitbrain.Config(system=f"{FILE}:{name}", cluster="virtual", workload="set"), 1)
        for name in ("Database", "WithoutRoles")
    )
    assert replace(one, config=other.config) == other


def test_a_database_with_roles_and_a_fixed_primary_keeps_its_load_and_its_kinds_of_fault():
    config = splitbrain.Config(system=f"{FILE}:FixedPrimary", cluster="local", workload="set")
    drawn = splitbrain.draw_plan(config, 1).config
    assert (drawn.rate_hz, drawn.faults) == (config.rate_hz, config.faults)
    assert max(configure_seed(Sweep(drawn, ()), seed).config.rate_hz for seed in range(5)) > config.rate_hz


@LONG
def test_a_checker_still_judges_a_plan_that_has_no_final_reads(tmp_path):
    config = splitbrain.Config(
        system=f"{FILE}:Shop", cluster="virtual", workload=OWN[1], checkers=OWN[3:], faults=(), time_limit_s=1
    )
    assert (
        splitbrain.run(replace(splitbrain.draw_plan(config, 1), final=()), store_in=tmp_path).valid
        == "invalid"
    )
