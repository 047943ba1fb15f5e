"""Saved failures over several nights, with the real numbers of trials: "fixed" needs evidence."""

import asyncio
import hashlib
import json
import math
import random
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.checkers.formats import unpack
from splitbrain.checkers.plugins.own_code import module_from_file
from splitbrain.harness.definition.config import Config, ScenarioConfig
from splitbrain.harness.definition.config.flags import command_of
from splitbrain.harness.run.faults.roles import Roles
from splitbrain.harness.search.nightly import night as nights
from splitbrain.harness.search.nightly import recheck
from splitbrain.harness.search.reproduce.evidence import Evidence
from splitbrain.harness.search.subjects import base
from splitbrain.harness.search.subjects.settings import rerun_command
from splitbrain.nemesis.live.nemesis import Nemesis
from splitbrain.nemesis.plan.faults import Kill
from splitbrain.nemesis.plan.schedule import FaultEvent

#: Fails in one seed of five; another stream is a harmless change, after which other seeds fail.
SCENARIO = """
import os


async def rare(sim):
    draw = sim.stream(os.environ["STREAM"]).random()
    assert os.environ["BUG"] != "first" or draw > 0.2
    assert not (os.environ["BUG"] == "second" and draw < 0.9)


async def healthy(sim):
    pass
"""
CRASHING_NODE = f"""#!{sys.executable}
import json
init = json.loads(input())
body = {{"type": "init_ok", "in_reply_to": init["body"]["msg_id"]}}
print(json.dumps({{"src": init["dest"], "dest": init["src"], "body": body}}), flush=True)
json.loads(input())["text"]
"""
SUITES = 'runs = {runs}\n[suites.rare]\nscenario = "cases.py:rare"\n[suites.healthy]\nscenario = "cases.py:healthy"\n'


@pytest.fixture
def night(cli, inline_workers, tmp_path, monkeypatch):
    """Runs a night in a project, and returns its exit code and its findings."""
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    monkeypatch.setitem(recheck.MEASURE_S, True, math.inf)  # only a count ends a measurement
    Path("cases.py").write_text(SCENARIO)

    def run(*options, bug="first", stream="a", runs=1, more=""):
        monkeypatch.setenv("BUG", bug)
        monkeypatch.setenv("STREAM", stream)
        Path("splitbrain.toml").write_text(SUITES.format(runs=runs) + more)
        result = cli("nightly", "--seed", "1", "--jobs", "1", "--json", *options)
        return result.returncode, result.json["findings"]

    return run


@pytest.fixture
def short_measurement(monkeypatch):
    """Measure the rate of a new failure only until it has been reproduced twice."""
    monkeypatch.setitem(recheck.MEASURED_TIMES, True, 2)


def conclusion_of(replay):
    return replay.stdout.splitlines()[-1].partition("  ")[2].partition("; seed ")[0]


def files_with(path):
    """Return the files below the current folder that name this path."""
    files = (file for file in Path().rglob("*") if file.is_file() and file.suffix != ".pyc")
    return [file for file in files if bytes(path) in unpack.read_text(file, "file").data]


def states(outcome):
    code, findings = outcome
    return code, [finding["state"] for finding in findings]


@pytest.mark.long
def test_a_failure_survives_harmless_changes_and_is_fixed_only_with_evidence(night, monkeypatch):
    code, (found,) = night(runs=30)
    assert (code, found["state"], found["evidence"]["reproduced"] >= 10) == (1, "new", True)
    original = Path(found["directory"], "original.json").read_bytes()
    for stream in "bcd":
        assert states(night(stream=stream)) == (1, ["known"])
    assert Path(found["directory"], "original.json").read_bytes() == original

    with monkeypatch.context() as patch:
        patch.setattr(nights, "RECHECKS_END", 0.0)  # only the saved plans run, and pass
        assert states(night(bug="none")) == (2, ["not-reproduced"])
    code, (fixed,) = night(bug="none")
    assert (code, fixed["state"], fixed["evidence"]["clean"] >= 100) == (0, "fixed", True)
    assert states(night(bug="none")) == (0, ["passes"])
    assert states(night(runs=30)) == (1, ["back"])


@pytest.mark.long
def test_a_failure_is_not_fixed_while_another_one_is_new_beside_it(night):
    night(runs=30)
    assert states(night(bug="second")) == (1, ["not-reproduced", "new"])


@pytest.mark.integration
@pytest.mark.usefixtures("short_measurement")
def test_one_passing_run_of_an_earlier_release_is_no_evidence(night, monkeypatch):
    _, (found,) = night(runs=30)
    old = {"suite": "rare", "signature": found["signature"], "since": "2026-01-02", "found_by": "0.2.0"}
    Path(found["directory"], "failure.json").write_text(json.dumps(old | {"state": "fixed", "version": 1}))
    monkeypatch.setattr(nights, "RECHECKS_END", 0.0)
    assert states(night(bug="none")) == (2, ["not-reproduced"])


@pytest.mark.integration
@pytest.mark.usefixtures("short_measurement")
def test_other_jobs_leave_a_failure_alone_and_it_can_be_accepted(night):
    _, (found,) = night("--shard", "1/2", runs=30)
    assert night("--shard", "2/2") == night("--suite", "healthy") == (0, [])
    code, (accepted,) = night(runs=30, more=f'[accept]\n{json.dumps(found["signature"])} = "issue 12"\n')
    assert (code, accepted["state"], accepted["accepted"]) == (0, "known", "issue 12")


@pytest.mark.integration
@pytest.mark.usefixtures("short_measurement")
def test_an_accepted_failure_does_not_hide_another_of_the_same_run(night, monkeypatch):
    _, (found,) = night(runs=30)
    signatures, other = base.signatures, "set: lost (rare)"
    monkeypatch.setattr(base, "signatures", lambda *arguments: (*signatures(*arguments), other))
    code, findings = night(runs=30, more=f'[accept]\n{json.dumps(found["signature"])} = "issue 12"\n')
    assert (code, [finding["signature"] for finding in findings if not finding["accepted"]]) == (1, [other])


@pytest.mark.integration
@pytest.mark.usefixtures("short_measurement")
def test_a_saved_failure_replays_in_another_checkout_with_the_code_there(cli, monkeypatch, night, tmp_path):
    _, (found,) = night(runs=30)
    assert not files_with(tmp_path)
    clone = shutil.copytree(".", tmp_path / "clone", ignore=shutil.ignore_patterns("nightly", "__pycache__"))
    monkeypatch.setenv("STREAM", "changed")

    def replay(*options):
        done = cli("replay", found["directory"], *options, cwd=clone)
        return done.returncode, conclusion_of(done)

    assert cli("replay", found["directory"], "--json", cwd=clone).json["reproduced"] == 1
    (clone / "cases.py").write_text("async def rare(sim):\n    pass\n")
    assert replay("--tries", "5") == (0, "the failure was not reproduced in 5 tries")
    seed = json.loads(Path(found["directory"], "plan.json").read_text())["seed"]
    (clone / "cases.py").write_text(f"async def rare(sim):\n    assert sim.world.streams.seed == {seed}\n")
    assert replay("--tries", "5")[0] == 1, "the saved plan passes, and other tries fail in another way"


@pytest.mark.integration
def test_the_replay_of_a_valid_run_has_no_failure_to_reproduce(cli, tmp_path):
    (tmp_path / "mine.py").write_text("async def test(sim):\n    pass\n")
    run_dir = cli("run", "--scenario", "mine.py:test", "--json", cwd=tmp_path).json["run_dir"]
    done = cli("replay", run_dir, "--tries", 2, cwd=tmp_path)
    assert (done.returncode, conclusion_of(done)) == (0, "0 of 2 tries failed")
    (tmp_path / "mine.py").write_text("async def test(sim):\n    assert False\n")
    done = cli("replay", run_dir, "--tries", 2, cwd=tmp_path)
    assert (done.returncode, conclusion_of(done)) == (1, "2 of 2 tries failed")


@pytest.mark.integration
def test_the_command_beside_a_seed_of_a_sweep_repeats_its_history(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = cli("sweep", "--bug", "guards-unchecked", "--seeds", "8:9", "--jobs", "1", "--json")
    assert result.returncode == 1
    (group,) = result.json["groups"]
    result = cli(*shlex.split(group["command"])[1:], "--json")
    assert result.returncode == 1
    again = result.json
    assert (
        Path(again["run_dir"], "history.jsonl").read_bytes()
        == Path(group["run_dir"], "history.jsonl").read_bytes()
    )


@pytest.mark.long
def test_a_moved_checkout_resumes_its_sweep_and_replays_its_runs(cli, night, tmp_path, monkeypatch):
    monkeypatch.setenv("BUG", "second")
    monkeypatch.setenv("STREAM", "a")
    assert cli("sweep", "--scenario", "cases.py:rare", "--seeds", "6", "--jobs", "1").returncode == 1
    assert not files_with(tmp_path)
    monkeypatch.chdir(tmp_path)
    Path("project").rename("moved")
    assert cli("replay", "moved/store/latest").returncode == 1
    assert cli("sweep", "--resume", str(*Path("moved/store").glob("*.jsonl"))).returncode == 1


def test_a_printed_command_makes_paths_relative_and_no_other_text(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    scenario = ScenarioConfig(
        f"{tmp_path}/a.py:test", arg=f"{tmp_path}/text", fault_plan=f"{tmp_path}/faults.json"
    )
    words = shlex.split(rerun_command(Config(scenario=scenario), 1))
    assert {"a.py:test", "faults.json", f"{tmp_path}/text"} <= set(words)
    config = Config(system=f"maelstrom:{tmp_path}/node", system_options={"url": f"file:{tmp_path}/x"})
    assert {"maelstrom:./node", f'url="file:{tmp_path}/x"'} <= set(shlex.split(command_of(config, 1)))


def test_the_crash_of_a_maelstrom_node_is_a_failure_with_a_signature(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("node").write_text(CRASHING_NODE)
    Path("node").chmod(0o755)
    options = [
        "--system",
        "maelstrom:./node",
        "--workload",
        "maelstrom:echo",
        "--nodes",
        "1",
        "--fault",
        "none",
    ]
    result = cli("sweep", *options, "--time-limit", "1", "--seeds", "1", "--jobs", "1", "--json")
    assert result.returncode == 2
    (group,) = result.json["groups"]
    assert group["signature"] == "harness: crash: KeyError: 'text' (node)"
    result = cli("replay", group["run_dir"])
    assert result.returncode == 2
    assert "the history is byte for byte the same" in result.stdout
    assert "KeyError: 'text'" in result.stdout


@pytest.mark.long
@pytest.mark.system
def test_a_recheck_shows_the_versions_of_the_server(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    monkeypatch.setattr(nights, "RECHECKS_END", 0.0)
    monkeypatch.setitem(recheck.MEASURED_TIMES, False, 0)
    benchmark = module_from_file(Path(__file__).parents[3] / "benchmarks" / "nightly_real.py")
    Path("server.py").write_text(benchmark.SERVER.replace(benchmark.BUG, "False"))
    Path("server.py").chmod(0o755)
    Path("cached.py").write_text(benchmark.ADAPTER)
    Path("splitbrain.toml").write_text("runs = 1" + benchmark.SUITES)
    assert cli("nightly").returncode == 1
    (file,) = Path("failures").glob("*/failure.json")
    found_with = f"server.py sha256:{hashlib.sha256(Path('server.py').read_bytes()).hexdigest()[:12]}"
    assert json.loads(file.read_text())["server_version"] == found_with
    assert {file.suffix for file in files_with(tmp_path)} <= {".log"}, "only the user's tracebacks"

    Path("cached.py").write_text(benchmark.ADAPTER + "    def server_version(self, node): return 2.1\n")
    argv = [sys.executable, "-m", "splitbrain", "replay", file.parent]
    done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=120)
    assert f"found with server {found_with}; rerun with server 2.1" in done.stdout


@pytest.mark.integration
@pytest.mark.parametrize("rate", [0.05, 0.1, 0.5])
def test_a_live_bug_is_called_fixed_in_at_most_one_case_of_twenty(rate):
    rng = random.Random(1)

    def is_ever_fixed():
        evidence = Evidence()
        for _ in range(20):
            needed, clean = evidence.needed(is_deterministic=False), 0
            while rng.random() >= rate:
                clean += 1
            if clean >= needed:
                return True
            evidence = Evidence(evidence.reproduced, evidence.trials, clean).after_sighting(is_trial=True)
        return False

    assert sum(is_ever_fixed() for _ in range(1000)) <= 1000 * 0.05


def test_a_replayed_fault_hits_the_node_with_the_recorded_role():
    roles = Roles(("n1", "n2", "n3"))

    def killed(node, recorded_leader, leader):
        event = FaultEvent(
            id="k", start_ms=0, stop_ms=1, fault=Kill(aim="named", nodes=(node,)), leader=recorded_leader
        )
        return roles.aim(event, leader).fault.nodes

    assert killed("n2", "n2", "n1") == ("n1",)
    assert killed("n1", "n2", "n1") == ("n2",)
    assert killed("n2", "n3", "n3") == ("n1",), "the node that was killed first keeps its identity"


@pytest.mark.system
def test_a_replay_on_real_nodes_injects_every_fault_in_order_or_is_unknown(cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    faults = ["--fault", "kill", "--fault", "pause", "--fault-interval", "1", "--no-require-effect"]
    cli(
        "run",
        "--cluster",
        "local",
        "--nodes",
        "3",
        "--time-limit",
        "4",
        "--recovery",
        "0.5",
        "--seed",
        "1",
        *faults,
    )
    recorded = Path("store/latest").resolve()

    def injected(run_dir):
        events = json.loads(Path(run_dir, "results.json").read_text())["fault_events"]
        # Faults that are requested together may take effect in either order, and a replay follows the effects.
        started = (event for event in events if event["start_s"] is not None)
        return sorted(started, key=lambda event: event["start_s"])

    assert any(event["leader"] for event in injected(recorded))
    code = cli("replay", recorded).returncode
    harness = json.loads(Path("store/latest/results.json").read_text())["checks"]["harness"]
    before, after = ([event["id"] for event in injected(run)] for run in (recorded, "store/latest"))
    assert len(before) > 1
    assert after == before[: len(after)]
    assert after == before or (code, "could not inject" in harness["lines"][0]) == (2, True)

    plan = json.loads(Path("store/latest/plan.json").read_text())
    kill = {"start_ms": 1, "stop_ms": 2, "fault": {"fault": "kill", "aim": "named", "nodes": ["n1"]}}
    plan |= {
        "faults": [kill | {"id": f"k{n}", "start_ms": n, "stop_ms": n + 1} for n in range(3)],
        "ops": [],
    }
    plan["config"]["time_limit_s"] = 0.1
    Path("crowded.json").write_text(json.dumps(plan))
    inject = Nemesis.inject

    async def inject_slowly(*arguments, **options):
        await asyncio.sleep(0.5)  # as on a busy machine: the load is over before the second fault
        return await inject(*arguments, **options)

    monkeypatch.setattr(Nemesis, "inject", inject_slowly)
    cli("replay", "crowded.json")
    assert [event["id"] for event in injected("store/latest")] == ["k0", "k1", "k2"], "a recording waits"
    Path("crowded.json").write_text(json.dumps(plan | {"is_recording": False}))
    assert cli("replay", "crowded.json").returncode == 2
    assert "could not inject" in Path("store/latest/report.txt").read_text()


@pytest.mark.integration
@pytest.mark.usefixtures("short_measurement")
def test_a_saved_failure_follows_its_code_its_suite_and_its_settings(cli, night):
    _, (found,) = night(runs=30)
    Path("tests").mkdir()
    Path("cases.py").rename("tests/moved.py").write_text(SCENARIO.replace("def rare", "def seldom"))
    suite = 'runs = 1\n[suites.seldom]\nscenario = "tests/moved.py:seldom"\n'
    edit = 'renamed_from = "rare"'
    commands = (["replay", found["directory"]], ["confirm", found["directory"]], ["nightly", "--seed", 1])
    Path("splitbrain.toml").write_text(suite.replace(":seldom", ":healthy"))
    for done in (cli(*command) for command in commands):
        assert (done.returncode in (2, 254), edit in done.stdout + done.stderr) == (True, True), done
    Path("splitbrain.toml").write_text(suite + edit)
    assert [cli(*command).returncode for command in commands] == [1, 1, 1]
    assert [*map(str, Path("failures").iterdir())] == [found["directory"]]
    Path("splitbrain.toml").write_text(f'{suite}{edit}\n[suites.other]\nsystem = "not_installed:Db"')
    assert cli("confirm", Path("..", found["directory"]), cwd=Path("tests").resolve()).returncode == 1
    Path("a.toml").write_text(suite.replace(":seldom", ":gone") + edit)
    for command in ("confirm", "replay"):
        done = cli(command, Path("..", found["directory"]), cwd=Path("tests").resolve())
        assert done.returncode == 1, "splitbrain.toml comes first"
    Path("a.toml").unlink()
    Path("splitbrain.toml").rename("tests/splitbrain.toml").write_text(suite)
    assert "move it to tests/failures" in cli("nightly", "tests/splitbrain.toml").stderr
