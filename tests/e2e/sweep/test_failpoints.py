"""Faults between two system calls find the bugs of an unmodified server, and spare a correct one."""

import json
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from splitbrain.harness.definition.config.credentials import masking
from splitbrain.harness.store import node_logs
from tests.tiers import cases

pytestmark = pytest.mark.usefixtures("host_tracer")

SUPPORT = Path(__file__).parents[2] / "support"
LOAD = (
    "--cluster",
    "virtual",
    "--system",
    "one_register.py:OneRegister",
    "--keys",
    1,
    "--ops-per-key",
    9999,
    "--concurrency",
    2,
)


@pytest.fixture(scope="module")
def server(tmp_path_factory, c_compiler):
    program = tmp_path_factory.mktemp("server") / "server"
    subprocess.run(
        ["cc", "-O1", "-fno-inline", "-rdynamic", "-o", program, SUPPORT / "one_register.c"], check=True
    )
    return program


@pytest.fixture
def project(tmp_path, server):
    shutil.copy(SUPPORT / "one_register.py", tmp_path)
    shutil.copy(server, tmp_path)
    return tmp_path


@pytest.fixture
def run(cli, project):
    def run_with(fault, defect, *options, **when):
        event = {
            "id": "a",
            "start_ms": 400,
            "stop_ms": 1400,
            "fault": {"fault": fault, "aim": "named", "nodes": ["n1"]},
        }
        trigger = {"when": {"on": "site", "hold_ms": 80, **when}} if when else {}
        (project / "faults.json").write_text(json.dumps([event | trigger]))
        short = ("--time-limit", 2, "--rate", 30, "--recovery", 0, "--seed", 1, "--fault-plan", "faults.json")
        return cli("run", *LOAD, *short, "--system-option", f"defect={defect}", *options, cwd=project)

    return run_with


def results_of(project):
    return json.loads((project / "store/latest/results.json").read_text())


@pytest.mark.integration
def test_a_kill_at_a_named_site_is_exact_and_names_the_function(run, project):
    done = run("kill", "in-place", site="write(state)")
    assert (done.returncode, "n1 could not restart" in done.stdout) == (1, True), done
    results = results_of(project)
    assert results["facts"]["is_exact"]
    assert (
        results["fault_events"][1]["text"]
        == "n1 is killed before write(state), in save_state, called by serve"
    )
    assert results["checks"]["exercised"]["sites"]["write(state) after truncate(state)"] == 1


@pytest.mark.long
@pytest.mark.skipif(shutil.which("gdb") is None, reason="no gdb; on Debian: apt-get install gdb")
@pytest.mark.parametrize("has_secret", [False, True])
def test_the_debugger_gets_the_node_as_it_was_just_before_its_kill(
    run, cli, project, monkeypatch, has_secret
):
    adapter = project / "one_register.py"
    adapter.write_text(adapter.read_text() + "\n    password = ''\n")
    if has_secret:
        monkeypatch.setenv("PW", "made-up-secret")
    monkeypatch.setattr(masking, "_known", {})
    run("kill", "in-place", *("--system-option", "password=env:PW") * has_secret, site="write(state)")
    for words, message in (
        (("--debug", "n1"), "add --until"),
        (("--until", "fault:b"), "one of fault:a.1, op:"),
    ):
        done = cli("replay", "latest", *words, cwd=project)
        assert (done.returncode, message in done.stderr) == (254, True), done
    done = cli("replay", "latest", "--until", "fault:a.1", "--debug", "n1", cwd=project)
    nodes = project / "store/latest/nodes"
    assert "the stack traces of n1 are in" in done.stdout, done
    assert re.search(r"held before write.state.(.|\n)*#1 .* in save_state", (nodes / "n1.stacks").read_text())
    assert (nodes / "n1.core").exists() != has_secret
    assert has_secret or (nodes / "n1/state").stat().st_size == 0


@pytest.mark.integration
def test_an_adapter_may_remove_an_empty_file_before_a_restart(run, project):
    adapter = project / "one_register.py"
    adapter.write_text(adapter.read_text() + "\n    remove_if_empty = ('state',)\n")
    run("kill", "in-place", site="write(state)")
    assert results_of(project)["checks"]["harness"]["valid"] is True


def test_a_held_thread_continues(run, project):
    assert run("hold", "none", site="rename(*, state)", times=2).returncode == 0
    holds = results_of(project)["fault_events"][1:]
    assert [(one["proof"], round(one["stop_s"] - one["start_s"], 2)) for one in holds] == [
        ("proved", 0.08)
    ] * 2
    events = map(json.loads, (project / "store/latest/history.jsonl").read_text().splitlines()[1:])
    completed_s = [event["time_ns"] / 1e9 for event in events if event["type"] == "ok"]
    assert [
        at_s for at_s in completed_s if holds[0]["start_s"] + 0.01 < at_s < holds[0]["stop_s"] - 0.01
    ] == []


@pytest.mark.integration
def test_a_site_that_is_never_reached_is_no_pass(run):
    assert run("kill", "none", site="remove(*)").returncode == 2


def test_what_cannot_be_injected_is_rejected(run):
    for done, message in (
        (run("hold", "none"), "add when"),
        (run("kill", "none", "--cluster", "local", site="*"), "give --cluster virtual"),
    ):
        assert (done.returncode, message in done.stderr) == (254, True), done


@pytest.mark.integration
@pytest.mark.parametrize(("defect", "code"), cases([("none", 0), ("in-place", 1)], default=[("in-place", 1)]))
def test_a_sweep_has_failpoints_by_default(cli, project, inline_workers, defect, code):
    options = ("--seeds", "3:5", "--time-limit", 4, "--rate", 20, "--system-option", f"defect={defect}")
    done = cli("sweep", *LOAD, *options, "--jobs", 1, "--verbose", cwd=project)
    assert (done.returncode, "reach: nodes were crashed at" in done.stdout + done.stderr) == (code, True), (
        done
    )
    if code:  # the second seed depends on the first, but its command repeats it alone
        second = json.loads(next(project.glob("store/*.jsonl")).read_text().splitlines()[-1])
        assert "--covered-sites" in second["command"]
        again = cli(*shlex.split(second["command"])[1:], "--json", cwd=project).json
        assert again["history_sha256"] in (project / second["run_dir"] / "results.json").read_text()


@pytest.mark.long
def test_random_failpoints_shrink_to_one_kill(cli, project):
    options = ("--fault", "failpoint", "--time-limit", 9, "--rate", 30, "--system-option", "defect=in-place")
    assert cli("run", *LOAD, *options, "--seed", 1, cwd=project).returncode == 1
    shrunk = json.loads(cli("shrink", "latest", "--tries", 1, "--json", cwd=project).stdout)
    faults = json.loads((project / shrunk["run_dir"] / "plan.json").read_text())["faults"]
    kills = [fault["when"]["site"].split()[0] for fault in faults if fault["fault"]["fault"] == "kill"]
    assert (kills, len(faults) <= 2) == (["write(state)"], True)


@pytest.mark.long
def test_a_default_sweep_finds_a_vote_that_is_sent_before_it_is_saved(cli, tmp_path, inline_workers):
    shutil.copy(SUPPORT / "small_raft.py", tmp_path)
    system = ("--system", "small_raft.py:SmallRaft", "--system-option", "defect=early-vote")
    sweeps = (
        cli("sweep", "--cluster", "virtual", *system, "--seeds", f"{first}:{first + 10}", cwd=tmp_path)
        for first in range(0, 200, 10)
    )
    assert any(done.returncode == 1 and "Election Safety" in done.stdout + done.stderr for done in sweeps)


def test_recovery_ends_for_a_node_that_has_no_connection_to_a_client(cli, tmp_path):
    shutil.copy(SUPPORT / "small_raft.py", tmp_path)
    kill = {"fault": "kill", "aim": "named", "nodes": ["n1"]}
    site = {"on": "site", "site": "send(*)", "hold_ms": 50, "recovering": False}
    faults = [
        {"id": "a", "start_ms": 0, "stop_ms": 100, "fault": kill},
        {"id": "b", "start_ms": 1500, "stop_ms": 2500, "fault": kill, "when": site},
    ]
    (tmp_path / "faults.json").write_text(json.dumps(faults))
    load = ("--rate", 5, "--time-limit", 3, "--recovery", 0, "--seed", 1, "--fault-plan", "faults.json")
    cli("run", "--cluster", "virtual", "--system", "small_raft.py:SmallRaft", *load, cwd=tmp_path)
    assert [event["id"] for event in results_of(tmp_path)["fault_events"]] == ["a", "b", "b.1"]


@pytest.mark.integration
def test_a_segmentation_fault_is_invalid_ends_the_load_and_shows_its_stack(cli, project):
    done = cli(
        "run", *LOAD, "--fault", "none", "--seed", 1, "--system-option", "defect=segfault", cwd=project
    )
    assert (done.returncode, "SIGSEGV in save_state < serve < main" in done.stdout) == (1, True), done
    results = results_of(project)
    assert results["signature"] == "harness: crash: SIGSEGV in save_state (OneRegister)"
    assert results["sim_seconds"] < 15


@pytest.mark.integration
def test_a_printed_backtrace_names_the_crash_and_has_its_time(cli, project):
    cli("run", *LOAD, "--fault", "none", "--seed", 1, "--system-option", "defect=backtrace", cwd=project)
    results = results_of(project)
    assert results["signature"] == "harness: crash: SIGABRT in save_state (OneRegister)"
    frame = next(line for line in node_logs.read(project / "store/latest") if "save_state" in line.text)
    assert frame.at_s <= results["failures"][0]["time_ns"] / 1e9


@pytest.mark.integration
def test_a_hang_shows_where_the_threads_are(cli, project):
    options = ("--fault", "none", "--seed", 1, "--time-limit", 1, "--system-option", "defect=hang")
    done = cli("run", *LOAD, *options, cwd=project)
    assert (done.returncode, "save_state < serve < main" in done.stdout) == (1, True), done
    assert "in save_state" in (project / "store/latest/nodes/n1.stacks").read_text()


@pytest.mark.integration
def test_a_night_continues_the_counts_of_the_last_one(cli, project, inline_workers):
    suite = 'system = "one_register.py:OneRegister"\ncluster = "virtual"\nkeys = 1\nops_per_key = 9999\n'
    (project / "splitbrain.toml").write_text(
        f"runs = 1\n[suites.one]\n{suite}time_limit_s = 3\nrate_hz = 20\n"
    )
    totals = []
    for seed in (1, 2):
        (suite,) = cli("nightly", "--seed", seed, "--jobs", 1, "--json", cwd=project).json["suites"]
        totals.append(sum(sum(counts.values()) for counts in suite["exercised"]["site_faults"].values()))
    stored = json.loads((project / "nightly/nights/sites/one.json").read_text())
    assert sum(sum(counts.values()) for counts in stored.values()) == sum(totals) > max(totals)
