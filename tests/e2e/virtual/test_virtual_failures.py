"""A failure of the virtual cluster is not dismissed by a replay that diverges, or by a real cluster."""

import json
import shutil
from pathlib import Path

import pytest

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.search.nightly import real_cluster
from splitbrain.harness.search.reproduce import replay
from splitbrain.harness.search.reproduce.corpus import VERSION, FailureRecord, Saved
from splitbrain.harness.search.subjects.base import Result
from tests.support import defective_store

KILL = {
    "id": "a",
    "start_ms": 400,
    "stop_ms": 600,
    "fault": {"fault": "kill", "aim": "named", "nodes": ["n1"]},
}
SETTINGS = """
cluster = "virtual"
system = "db.py:Store"
system-option = "defect=panics"
rate = 20
recovery = 0
"""


@pytest.fixture
def project(tmp_path, monkeypatch, host_tracer):
    del host_tracer
    shutil.copy(defective_store.__file__, tmp_path / "db.py")
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.integration
def test_a_replay_that_diverges_passes_only_after_a_search(cli, project, monkeypatch):
    monkeypatch.setattr(replay, "TRIES_REAL", 2)
    (project / "kill.json").write_text(json.dumps([KILL]))
    (project / "db.toml").write_text(SETTINGS)
    options = ("--system", "db.py:OneNode", "--fault-plan", "kill.json", "--time-limit", 2, "--seed", 1)
    found = cli("run", "--config", "db.toml", *options, "--json")
    assert found.returncode == 1
    fixed = ("replay", found.json["run_dir"], "--system-option", "defect=none", "--json")
    assert cli(*fixed, "--tries", 1).returncode == 2
    searched = cli(*fixed)
    assert (searched.returncode, searched.json["tries"]) == (0, 2)
    assert searched.json["seed"] != 1


def test_a_simulated_run_may_differ_with_another_option(cli, tmp_path):
    cli("run", "--time-limit", 1, "--fault", "none", "--seed", 1, cwd=tmp_path)
    done = cli("replay", "latest", "--system-option", "pre_vote=false", "--json", cwd=tmp_path)
    assert (done.returncode, done.json["identical"]) == (0, False)
    assert cli("replay", "latest", "--system-option", "absent=1", cwd=tmp_path).returncode == 254


def test_tries_without_a_verdict_say_nothing_about_a_failure():
    failure = FailureRecord(suite="s", signature="logs: x (db)", since="", found_by="", version=VERSION)
    unknown, valid = Result(seed=1, valid="unknown"), Result(seed=1, valid="valid")
    saved = Saved(Path(), failure, draw(Config(cluster="virtual", time_limit_s=1), 1))
    assert real_cluster.conclusion(saved, [unknown]).state == "untried"
    assert (
        "not reproduced in 1 try on the real cluster local"
        in real_cluster.conclusion(saved, [unknown, valid]).description
    )


@pytest.mark.system
@pytest.mark.long
def test_a_night_says_whether_a_real_cluster_agrees(cli, project):
    (project / "splitbrain.toml").write_text(
        f'budget = "2m"\nruns = 1\n[suites.db]\nfault = "kill"\ntime-limit = 4{SETTINGS}'
    )
    night = cli("nightly", "--seed", 1, "--jobs", 1, "--json")
    (finding,) = night.json["findings"]
    assert (night.returncode, finding["real_cluster"].partition(",")[0]) == (
        1,
        "also fails on the real cluster local",
    )
    for file in (project / "nightly/summary.md", *project.glob("failures/*/failure.json")):
        assert finding["real_cluster"] in file.read_text()
