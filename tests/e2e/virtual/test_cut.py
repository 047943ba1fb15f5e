"""A long run on virtual time is cut soon after its failure, and no failure is lost by that."""

import json
import re
import shutil
import signal
from pathlib import Path
from unittest.mock import Mock

import pytest

from splitbrain.harness.commands import sweep_display
from splitbrain.harness.commands.progress import RunProgress
from splitbrain.harness.definition.plan import read as read_plan
from splitbrain.harness.run import runner
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.search.nightly import context, examination, night, quotas, recheck, settings
from splitbrain.harness.search.reproduce import corpus, replay, trials
from splitbrain.harness.search.reproduce.evidence import Evidence
from splitbrain.harness.search.shrink import cut
from splitbrain.harness.store.results import read_results
from tests.support import timed_bugs

pytestmark = pytest.mark.integration
SETTINGS = """
cluster = "virtual"
system = "db.py:Store"
workload = "counter"
faults = []
keys = 1
concurrency = 2
rate_hz = 3
recovery_s = 0
time_limit_s = 40
"""
PAUSE = {
    "id": "a",
    "start_ms": 2000,
    "stop_ms": 10_000,
    "fault": {"fault": "pause", "aim": "named", "nodes": ["n1"]},
}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch, host_tracer):
    del host_tracer
    shutil.copy(timed_bugs.__file__, tmp_path / "db.py")
    monkeypatch.chdir(tmp_path)
    Path("db.toml").write_text(SETTINGS)
    Path("pause.json").write_text(json.dumps([PAUSE]))


def failing_run(cli, *options):
    done = cli("run", "--config", "db.toml", "--seed", 1, "--json", *options)
    assert done.returncode == 1, done
    return Path(done.json["run_dir"])


def timeline_in(text):
    """Return the rows of the first timeline in a text."""
    rows = re.findall(r"(?m)^ *\d+\.\d{6}  .*", text)
    return rows[: 1 + next(index for index, row in enumerate(rows) if "<== violation" in row)]


@pytest.mark.parametrize(
    ("options", "shows_at_s"),
    [
        pytest.param(("--system-option", "has_lease=1", "--fault-plan", "pause.json"), 10, id="a lease"),
        pytest.param(("--system", "db.py:Stalling"), 9, id="a stall", marks=pytest.mark.long),
        pytest.param(
            ("--system-option", "forgets_at_s=62", "--time-limit", 110, "--rate", 1),
            60,
            id="after a minute",
            marks=pytest.mark.long,
        ),
    ],
)
def test_a_failure_that_needs_time_survives_the_cut(cli, options, shows_at_s):
    run_dir = failing_run(cli, *options)
    assert read_results(run_dir).facts.is_exact
    done = cli("replay", run_dir, "--json")
    assert done.json["outcome"] == "identical", done
    assert "two runs of this plan" not in done.stderr
    replayed = read_plan(Path(done.json["run_dir"], "plan.json"))
    assert shows_at_s < replayed.config.time_limit_s < 1.5 * shows_at_s + 3
    assert replayed.final
    assert timeline_in(done.stderr) == timeline_in((run_dir / "report.txt").read_text())


def test_a_lost_write_that_only_the_final_reads_show_is_cut_too(cli):
    run_dir = failing_run(cli, "--workload", "set", "--system-option", "forgets_at_s=0.8", "--time-limit", 20)
    facts = read_results(run_dir).facts
    assert facts.cut.end_ms < 5_000
    assert facts.is_exact


def test_a_search_keeps_the_window_around_a_late_loss(cli, limit_shrinking):
    limit_shrinking(attempts=1)
    options = ("--workload", "set", "--system-option", "drops_after_s=2.5", "--time-limit", 80, "--rate", 5)
    Path("pause.json").write_text(json.dumps([PAUSE | {"start_ms": 50_000, "stop_ms": 53_000}]))
    done = cli("shrink", failing_run(cli, *options, "--fault-plan", "pause.json"), "--json")
    assert done.returncode == 1, done
    assert read_plan(Path(done.json["run_dir"], "plan.json")).config.time_limit_s < 12


def test_if_the_cut_plan_passes_the_whole_one_is_run_again(cli, monkeypatch):
    monkeypatch.setattr(cut, "end_ms_after", lambda _failure_ns: 1_000)
    facts = read_results(failing_run(cli, "--system-option", "forgets_at_s=3", "--time-limit", 15)).facts
    assert facts.cut is None
    assert facts.is_exact


def test_a_replay_goes_back_to_the_whole_plan_if_an_edit_has_delayed_the_failure(cli, monkeypatch):
    monkeypatch.setattr(replay, "TRIES_REAL", 2)
    run_dir = failing_run(cli, "--system-option", "forgets_at_s=2", "--time-limit", 20)
    assert read_results(run_dir).facts.cut.end_ms < 10_000
    done = cli("replay", run_dir, "--system-option", "forgets_at_s=15", "--json")
    assert done.returncode == 1
    assert done.json["tries"] == 2


def test_an_interrupted_replay_concludes_nothing(cli, monkeypatch):
    run_dir = failing_run(cli, "--system-option", "forgets_at_s=2", "--time-limit", 4)
    monkeypatch.setattr(RunProgress, "update", lambda *_: signal.raise_signal(signal.SIGTERM))
    done = cli("replay", run_dir, "--json")
    assert done.returncode == 2
    assert done.json["outcome"] == "interrupted"
    assert done.json["identical"] is None
    assert "interrupted in try 1 of 44" in done.stderr
    assert "not reproduced" not in done.stderr


def test_a_sweep_prints_the_timeline_of_the_report(cli):
    pauses = [
        PAUSE | {"id": f"p{number}", "start_ms": 300 * number, "stop_ms": 300 * number + 100}
        for number in range(1, 9)
    ]
    Path("pause.json").write_text(json.dumps(pauses))
    run_dir = failing_run(
        cli, "--system-option", "forgets_at_s=3", "--time-limit", 5, "--fault-plan", "pause.json"
    )
    rows = timeline_in((run_dir / "report.txt").read_text())
    assert len(rows) > 8
    signature = Signature.parse(read_results(run_dir).signature)
    assert timeline_in("\n".join(sweep_display._evidence(run_dir, signature, has_timeline=True))) == rows


def suite_with(forgets_at_s):
    options = f"basic_checks = false\nruns = 1\nsystem_options.forgets_at_s = {forgets_at_s}\n"
    Path("splitbrain.toml").write_text(SETTINGS + options)


@pytest.mark.long
def test_from_a_red_night_to_a_green_one(cli, inline_workers, monkeypatch):
    monkeypatch.setattr(examination.real_cluster, "TRIES_MAX", 0)
    monkeypatch.setattr(examination.Examiner, "_shrink", lambda *_: None)
    # The tests of `evidence` cover the numbers of trials.
    monkeypatch.setitem(recheck.MEASURED_TIMES, False, 2)
    monkeypatch.setitem(quotas.SUITE_SEEDS, "checked", 5)
    monkeypatch.setattr(Evidence, "needed", lambda evidence, **_: 1 if evidence.trials else 9)

    suite_with(2)
    assert cli("nightly", "--seed", 1, "--jobs", 1).returncode == 1
    (folder,) = Path("failures").iterdir()
    saved = corpus.read(folder)
    assert saved.first_plan.config.time_limit_s == 40
    assert saved.plan.config.time_limit_s < 8
    assert saved.failure.by_kind[trials.BEST].reproduced == 2
    replayed = cli("replay", folder, "--json")
    assert replayed.json["outcome"] == "identical"
    assert set(timeline_in(replayed.stderr)) >= set(timeline_in(saved.story))  # a short run is shown whole

    suite_with(30)  # later than any short run lasts
    assert cli("confirm", "--jobs", 1).returncode == 1

    suite_with(0)
    unfinished = cli("confirm", "--jobs", 1, "--budget", "1ms")
    assert unfinished.returncode == 2
    assert "not yet shown to be fixed: no rerun has failed; 1 of" in unfinished.stdout
    again = cli("confirm", "--jobs", 1, "--budget", "1ms", "--json").json["findings"][0]
    assert again["evidence"]["clean"] == 1
    done = cli("confirm", "--jobs", 1, "--json")
    assert done.returncode == 0, done
    seeds = [kind for kind in done.json["findings"][0]["trials"] if kind["group"] == "suite"]
    short_seeds = sum(kind["passed"] for kind in seeds if kind["kind"].startswith("the first "))
    assert short_seeds >= 2
    assert sum(kind["passed"] for kind in seeds) - short_seeds >= 3
    assert cli("nightly", "--seed", 1, "--jobs", 1).returncode == 0


@pytest.mark.long
def test_a_night_shrinks_from_the_cut_and_shrink_goes_on(cli, inline_workers, monkeypatch, limit_shrinking):
    monkeypatch.setattr(examination.real_cluster, "TRIES_MAX", 0)
    monkeypatch.setitem(recheck.MEASURED_TIMES, False, 1)
    limit_shrinking(attempts=1)
    suite_with(2)
    cli("nightly", "--seed", 1, "--jobs", 1)
    (folder,) = Path("failures").iterdir()
    before = corpus.read(folder)
    assert before.plan.config.time_limit_s < 10
    limit_shrinking(attempts=8)
    done = cli("shrink", folder, "--json")
    assert done.json["saved"], done
    after = corpus.read(folder)
    assert len(after.plan.ops) < len(before.plan.ops)
    assert after.first_plan == before.first_plan
    assert after.failure.by_kind[trials.BEST].reproduced > 0
    assert cli("replay", folder, "--json").json["outcome"] == "identical"


def test_a_night_says_which_run_goes_on_and_how_far_it_is(monkeypatch):
    lines = []

    def run_and_poll(tasks, _workers, *, work, idle):
        """Like a parent that wakes up whenever its worker has reported."""
        report = runner.report_position
        monkeypatch.setattr(runner, "report_position", lambda *times: (report(*times), idle()))
        yield from map(work, tasks)

    monkeypatch.setattr(context, "run_tasks", run_and_poll)
    monkeypatch.setattr(context, "PROGRESS_EVERY_S", 0)
    Path("splitbrain.toml").write_text(SETTINGS.replace("= 40", "= 3") + "basic_checks = false\nruns = 1")
    night.run(settings.read(Path("splitbrain.toml")), 1, 1, Mock(show=lines.append))
    assert any(re.search(r"seed \d+ of \w+ is at 2 of 3 s", line) for line in lines), lines
