"""A user's server on `--cluster virtual`: caught, replayed exactly, shrunk, and reported if it is not exact."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.search.nightly import recheck

pytestmark = pytest.mark.usefixtures("host_tracer")

STORE = (Path(__file__).parents[2] / "support" / "defective_store.py").read_text()
KILL = [
    {"id": "a", "start_ms": 400, "stop_ms": 600, "fault": {"fault": "kill", "aim": "named", "nodes": ["n1"]}}
]
OPTIONS = ("--cluster", "virtual", "--rate", 40, "--recovery", 0)
FORGETS = ("--system-option", "defect=forgets")
IDENTICAL = "the history is byte for byte the same"


def write_server(folder, on_start="pass"):
    (folder / "db.py").write_text(
        STORE.replace("    Server(sys.argv[1]", f"    {on_start}\n    Server(sys.argv[1]")
    )


@pytest.fixture
def run(cli, tmp_path):
    def run_once(*options, on_start="pass", adapter="OneNode"):
        write_server(tmp_path, on_start)
        (tmp_path / "kill.json").write_text(json.dumps(KILL))
        done = cli(
            "run",
            *OPTIONS,
            "--system",
            f"db.py:{adapter}",
            "--fault-plan",
            "kill.json",
            "--time-limit",
            1.5,
            "--seed",
            1,
            *options,
            cwd=tmp_path,
        )
        return done, (tmp_path / "store" / "latest").resolve()

    return run_once


@pytest.mark.integration
def test_a_failure_replays_exactly_until_its_program_changes(cli, run, tmp_path):
    done, run_dir = run(*FORGETS)
    assert done.returncode == 1
    assert "exact    two runs" in done.stdout
    assert "tcp 7000" in (run_dir / "trace.json").read_text()

    stopped = cli("replay", run_dir, "--until", "0.3s", cwd=tmp_path.parent)
    assert (stopped.returncode, f"up to 0.3 s, {IDENTICAL}" in stopped.stdout) == (2, True)
    early, whole = ((one / "nodes/n1/journal").read_text() for one in (tmp_path / "store/latest", run_dir))
    assert 0 < len(early) < len(whole)
    assert whole.startswith(early)

    write_server(tmp_path, "sys.argv[3] = 'none'")
    fixed = cli("replay", run_dir, "--tries", 1, cwd=tmp_path)
    assert fixed.returncode == 2
    assert "db.py has changed" in fixed.stdout
    assert "likely source: the changed program" in fixed.stdout


@pytest.mark.integration
def test_a_failure_that_does_not_repeat_names_the_node(run):
    by_real_state = (
        "import random; random.seed(os.fstat(os.pipe()[0]).st_ino); Server.recovered = lambda _, entries: "
    )
    done, _ = run(
        on_start=by_real_state + "[(key, random.getrandbits(40)) for key, _ in entries]", adapter="Store"
    )
    assert done.returncode == 1
    assert "not exact  a second run" in done.stdout
    assert "n1 sent different bytes, to clients (tcp 7000)" in done.stdout
    assert (" s n1 sent " in done.stdout, "the source is not known" in done.stdout) == (True, True)


@pytest.mark.integration
@pytest.mark.parametrize("when", ["True", "Path('journal').exists()"], ids=["first start", "restart"])
def test_a_call_that_cannot_be_simulated_gives_unknown(run, when):
    done, _ = run(on_start=f"if {when}: socket.socket(type=socket.SOCK_RAW)")
    assert done.returncode == 2
    assert " called socket other than TCP and UDP" in done.stdout


def stamped(expression):
    """Return code that puts the value of an expression into the history."""
    return f"Server.recovered = lambda _, entries, stamp={expression}: [(key, stamp) for key, _ in entries]"


@pytest.mark.long
def test_a_replay_depends_only_on_the_paths_and_variables_that_a_node_uses(
    cli, run, tmp_path, tmp_path_factory, monkeypatch
):
    monkeypatch.delenv("JAVA_HOME", raising=False)
    _, run_dir = run(
        on_start=stamped("sum(map(id, list(map(bytes, range(600))))) + ('CLASSPATH' in os.environ)")
    )
    moved = shutil.copytree(tmp_path, tmp_path_factory.mktemp("moved") / ("long" * 20), symlinks=True)
    with monkeypatch.context() as patch:
        patch.setenv("JAVA_HOME", "/usr/lib/jvm/other")
        assert IDENTICAL in cli("replay", "latest", cwd=moved).stdout
    monkeypatch.setenv("CLASSPATH", "other.jar")
    assert "a change of the variable CLASSPATH" in cli("replay", run_dir, "--tries", 1, cwd=tmp_path).stdout


@pytest.mark.integration
def test_the_date_is_a_setting_that_a_certificate_error_names(run):
    check = "import time; assert time.gmtime().tm_year > 2023, 'certificate is not yet valid'"
    assert "give --date today" in run(on_start=check)[0].stderr
    done, run_dir = run("--date", "today", on_start=check)
    assert done.returncode == 0
    assert json.loads((run_dir / "plan.json").read_text())["config"]["date"].endswith(":00:00Z")
    assert run("--date", "31.12.")[0].returncode == 254


def test_what_it_cannot_do_is_rejected_before_the_run(cli, tmp_path):
    cli("run", "--time-limit", 0.1, cwd=tmp_path)
    for words, message in (
        (
            ("run", "--cluster", "virtual", "--fault", "misdirected-write"),
            "which cluster 'virtual' does not support",
        ),
        (("replay", "latest", "--until", 1), "--until needs a virtual cluster"),
        (("replay", "latest", "--cluster", "ssh"), "give one of local, docker, virtual"),
    ):
        done = cli(*words, cwd=tmp_path)
        assert (done.returncode, message in done.stderr) == (254, True), done.stderr


@pytest.mark.integration
def test_the_built_in_server_replays_under_clock_and_network_faults(cli, tmp_path):
    faults = [f"--fault={name}" for name in ("partition", "pause", "clock", "loss")]
    options = ("--nodes", 3, "--time-limit", 3, "--rate", 20, "--recovery", 0, "--seed", 1)
    assert cli("run", "--cluster", "virtual", *faults, *options, cwd=tmp_path).returncode == 0
    assert IDENTICAL in cli("replay", "latest", cwd=tmp_path).stdout


@pytest.mark.long
def test_a_shrunk_failure_is_exact(cli, run, tmp_path):
    shrunk = json.loads(cli("shrink", run(*FORGETS)[1], "--tries", 1, "--json", cwd=tmp_path).stdout)
    assert shrunk["operations"] <= 6
    assert (tmp_path / "store/latest").resolve().name == Path(shrunk["run_dir"]).name
    replayed = cli("replay", shrunk["run_dir"], cwd=tmp_path)
    assert (replayed.returncode, IDENTICAL in replayed.stdout) == (1, True)


@pytest.mark.long
@pytest.mark.parametrize(
    ("defect", "check"), [("panics", "logs"), ("diverges", "replicas"), ("hangs", "recovery")]
)
def test_the_checks_of_nodes_apply(run, defect, check):
    results = json.loads(
        (run("--system-option", f"defect={defect}", adapter="Store")[1] / "results.json").read_text()
    )
    assert (results["checks"][check]["valid"], results["facts"]["is_exact"]) == (False, True)


@pytest.mark.long
@pytest.mark.system
def test_a_failure_moves_to_real_time_and_back(cli, run, tmp_path):
    run(*FORGETS, adapter="Store")
    for cluster in ("local", "virtual"):
        done = cli("replay", "latest", "--cluster", cluster, cwd=tmp_path)
        assert (done.returncode, "the failure was reproduced" in done.stdout) == (1, True)
        assert json.loads((tmp_path / "store/latest/plan.json").read_text())["config"]["cluster"] == cluster
    assert IDENTICAL in cli("replay", "latest", cwd=tmp_path).stdout


@pytest.mark.long
def test_a_night_saves_a_shrunk_failure_that_shows_at_the_first_try(
    cli, tmp_path, limit_shrinking, monkeypatch
):
    monkeypatch.setattr(recheck, "MEASURED_TIMES", {True: 1, False: 1})
    limit_shrinking(attempts=5)
    write_server(tmp_path)
    (tmp_path / "splitbrain.toml").write_text(
        'budget = "1h"\nruns = 2\n[suites.db]\ncluster = "virtual"\nsystem = "db.py:Store"\nfaults = ["kill"]\n'
        'rate_hz = 20\ntime_limit_s = 6\nsystem_options = { defect = "forgets" }\n'
    )
    night = cli("nightly", "--seed", 1, "--jobs", 2, cwd=tmp_path)
    assert (night.returncode, "shrunk from" in night.stdout + night.stderr) == (1, True), night
    saved = min((tmp_path / "failures").rglob("failure.json")).parent
    assert cli("replay", saved, "--json", cwd=tmp_path).json["outcome"] == "identical"


@pytest.mark.long
def test_a_pytest_test_runs_on_virtual_time(tmp_path):
    write_server(tmp_path)
    (tmp_path / "test_db.py").write_text(
        "import asyncio, splitbrain, db\n"
        "@splitbrain.simulate(system=db.Store, cluster='virtual', faults=[], seeds=1)\n"
        "async def test_db(sim):\n"
        "    await sim.ask('write', 'x', 1); await asyncio.sleep(5)\n"
        "    assert await sim.ask('read', 'x') == 2\n"
    )
    done = subprocess.run(
        [sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert (done.returncode, "assert 1 == 2" in done.stdout) == (1, True), done.stdout
    assert "\nexact: two runs" in next(tmp_path.rglob("report.txt")).read_text()
