"""The basic checks on the example tinyraft, whose switches are the mistakes that they are meant for.

test_tutorial.py has the mistake `leader-read`, and a night of the correct server.
"""

import json
from pathlib import Path

import pytest

from splitbrain.harness.errors import SetupError
from splitbrain.harness.run.probes import calibration
from splitbrain.harness.search.subjects import run_task, settings
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.harness.search.sweep.checklist import Checklist

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]

TINY = f"{Path(__file__).parents[3]}/examples/tinyraft/adapter.py:Tiny"
SWEEP = ("sweep", "--cluster", "virtual", "--system", TINY, "--nodes", 3, "--seeds", 1, "--json")


def statuses(summary):
    return {check["name"]: check["status"] for check in summary["basic_checks"]}


@pytest.mark.parametrize(
    ("bug", "check", "signature"),
    [
        pytest.param("early-ack", "pending-writes", "linearizable", marks=pytest.mark.long),
        pytest.param("self-twice", "isolated-leader", "linearizable", marks=pytest.mark.long),
        ("ack-by-index", "pending-writes", "linearizable"),
        ("no-disk", "restart", "linearizable: lost write"),
        ("no-snapshot", "lagging-follower", "recovery: majority cannot serve"),
    ],
)
def test_a_mistake_fails_its_check(tmp_path, bug, check, signature):
    options = {"cluster": "virtual", "system": TINY, "system_options": {"bugs": bug}, "store": str(tmp_path)}
    resolved = settings.load(None, options | {"failover_s": 0.5, "restart_s": 0.5})
    tasks = Checklist().open(Task(prepare(resolved, "campaign", variation="search"), 0, keep=False))
    result = run_task(next(task for task in tasks if task.basic_check == check))
    assert (result.valid, result.basic_check) == ("invalid", check)
    assert result.signature.startswith(signature)


@pytest.mark.long
def test_the_correct_server_passes_and_a_resumed_sweep_keeps_the_checklist(cli, tmp_path):
    done = cli(*SWEEP, "--time-limit", 6, cwd=tmp_path)
    summary = done.json
    assert (done.returncode, summary["seeds"]) == (0, 1)
    unpassed = {name: status for name, status in statuses(summary).items() if status != "passed"}
    assert (len(statuses(summary)), unpassed) == (
        8,
        {"lagging-follower": "not reached"},
    )  # it has no snapshots
    assert summary["reach"]["situations"]["live-leaders-deposed"] >= 8
    assert summary["reach"]["situations"]["bare-majority-checks"] == 2
    assert summary["reach"]["gaps"].keys() & {"digests", "terms"} == {"digests"}
    file = tmp_path / summary["results_file"]
    content = file.read_text()
    assert [json.loads(line)["seed"] for line in content.splitlines()[1:]] == [0]
    resumed = cli("sweep", "--resume", file, "--json", cwd=tmp_path).json
    assert (resumed["basic_checks"], file.read_text()) == (summary["basic_checks"], content)


@pytest.mark.long
def test_the_first_verdict_needs_no_calibration_and_replays(cli, tmp_path, monkeypatch):
    def fail(*_arguments, **_keywords):
        raise SetupError("no measurement")

    monkeypatch.setattr(calibration, "measure", fail)
    done = cli(*SWEEP, "--system-option", "bugs=local-read", "--keys", 2, cwd=tmp_path)
    first = done.json["basic_checks"][0]
    assert (done.returncode, first["status"], done.json["invalid"], done.json["seeds"]) == (1, "failed", 1, 0)
    assert first["rule"] in done.stderr
    assert "no measurement" in done.stderr
    assert cli("replay", first["run_dir"], cwd=tmp_path).returncode == 1


@pytest.mark.long
def test_a_night_saves_and_shrinks_a_failed_check(cli, tmp_path):
    (tmp_path / "splitbrain.toml").write_text(
        f'runs = 1\n[suites.tiny]\ncluster = "virtual"\nsystem = "{TINY}"\nsystem_options = {{ bugs = "no-disk" }}\n'
    )
    done = cli("nightly", "--budget", "3m", "--seed", 1, "--json", cwd=tmp_path)
    assert (done.returncode, statuses(done.json["suites"][0])["restart"]) == (1, "failed")
    plans = [json.loads(file.read_text()) for file in tmp_path.glob("failures/**/plan.json")]
    assert any(plan["config"]["faults"] == ["basic-restart"] and len(plan["ops"]) < 10 for plan in plans)
