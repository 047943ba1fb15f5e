"""A stored failure never turns into a pass: not by `check`, a concurrent job, or a full disk."""

import errno
import json
import os
import shutil
from pathlib import Path

import pytest

import splitbrain
from splitbrain.harness.search.nightly import recheck
from splitbrain.harness.search.reproduce import evidence
from tests.e2e.nightly.test_ci_jobs import project  # noqa: F401 - a fixture

BROKEN, FIXED = (f"async def broken(sim):\n    assert {holds}\n" for holds in ("False", "1"))


@pytest.fixture(scope="module")
def valid_run(tmp_path_factory):
    config = splitbrain.Config(
        nodes=3, time_limit_s=1, faults=(), seed=1, unique_values=True, workload_options={"cas": False}
    )
    return splitbrain.run(config, store_in=tmp_path_factory.mktemp("store")).directory


def with_results(run, target, valid, checks):
    run = Path(shutil.copytree(run, target))
    results = json.loads((run / "results.json").read_text())
    results["checks"] |= checks
    (run / "results.json").write_text(json.dumps(results | {"valid": valid}))
    return run


@pytest.mark.integration
@pytest.mark.parametrize(
    "name", ["logs", "nodes", "exercised", "determinism", "online", "of-a-later-release"]
)
@pytest.mark.parametrize(("valid", "code"), [(False, 1), ("unknown", 2)])
def test_every_stored_check_counts(cli, valid_run, tmp_path, name, valid, code):
    run = with_results(
        valid_run, tmp_path / "runs/one", valid, {name: {"valid": valid, "lines": ["a panic"]}}
    )
    archive = shutil.make_archive(tmp_path / "runs", "zip", run.parent)
    for words in (
        [run],
        [run.parent],
        [archive],
        [run, "--model=register"],
        [run / "history.jsonl", "--online"],
    ):
        done = cli("check", *words)
        assert (done.returncode, "a panic" in done.stdout) == (code, True), words
    assert splitbrain.check(run).to_json()["valid"] == valid


@pytest.mark.parametrize(
    ("stored", "options", "code"),
    [(False, [], 1), (False, ["--checker=causal"], 1), (False, ["--model=register"], 0), ("unknown", [], 0)],
)
def test_a_repeated_check_replaces_a_violation_only_on_request(
    cli, valid_run, tmp_path, stored, options, code
):
    run = with_results(
        valid_run, tmp_path / "run", stored, {"linearizable": {"valid": stored, "lines": ["x"]}}
    )
    assert cli("check", run, *options).returncode == code


@pytest.mark.parametrize(
    ("valid", "check", "code"),
    [(False, {"valid": True}, 1), (True, None, 2), (True, {}, 2), (True, {"valid": []}, 2)],
)
def test_damaged_results_are_no_pass(cli, valid_run, tmp_path, valid, check, code):
    assert cli("check", with_results(valid_run, tmp_path / "run", valid, {"logs": check})).returncode == code


def test_a_stored_disagreement_of_the_checkers_counts(cli, valid_run, tmp_path):
    check = {"valid": "unknown", "confirmation": {"is_disagreement": True}}
    assert (
        cli("check", with_results(valid_run, tmp_path / "run", "unknown", {"linearizable": check})).returncode
        == 2
    )


def test_a_failed_test_without_operations_fails_the_check_of_its_store(cli, valid_run, tmp_path):
    (tmp_path / "cases.py").write_text(BROKEN)
    assert cli("run", "--scenario", "cases.py:broken", cwd=tmp_path).returncode == 1
    shutil.copytree(valid_run, tmp_path / "store/valid")
    assert [cli("check", path, cwd=tmp_path).returncode for path in ("store/latest", "store")] == [1, 1]


@pytest.mark.parametrize(
    "damage", [Path.unlink, lambda file: file.write_text(""), lambda file: file.write_text("?")]
)
def test_a_failed_run_that_lost_its_history_is_not_skipped(cli, valid_run, tmp_path, damage):
    shutil.copytree(valid_run, tmp_path / "valid")
    damage(with_results(valid_run, tmp_path / "lost", False, {"logs": {"valid": False}}) / "history.jsonl")
    done = cli("check", tmp_path)
    assert (done.returncode, "could not be checked: lost" in done.stdout) == (254, True)


@pytest.fixture
def night(cli, inline_workers, monkeypatch):
    """Run a night of one scenario with this source, and return the result of the command."""
    monkeypatch.setattr(evidence.Evidence, "needed", lambda self, is_deterministic: 2)
    monkeypatch.setitem(recheck.MEASURED_TIMES, True, 1)

    def run(folder, source):
        (folder / "cases.py").write_text(source)
        (folder / "splitbrain.toml").write_text('runs = 1\n[suites.s]\nscenario = "cases.py:broken"\n')
        return cli("nightly", "--jobs", 1, "--seed", 1, cwd=folder)

    return run


def state_in(failures):
    (file,) = failures.glob("*/failure.json")
    return json.loads(file.read_text())["state"]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("order", "options"),
    [
        (1, []),
        pytest.param(-1, [], marks=pytest.mark.long),
        pytest.param(1, ["--pull-request"], marks=pytest.mark.long),
    ],
)
def test_still_fails_wins_over_fixed(cli, project, night, order, options):  # noqa: F811
    assert night(project.user, BROKEN).returncode == 1
    project.commit()
    jobs = [project.job(), project.job()]
    assert [night(jobs[0].parent, BROKEN).returncode, night(jobs[1].parent, FIXED).returncode] == [1, 0]
    for job in jobs[::order]:
        assert cli("failures", "publish", job, *options).returncode == 0
    assert state_in(project.job()) == "open"

    assert night(jobs[0].parent, FIXED).returncode == 0
    cli("failures", "publish", jobs[0], *options)
    assert state_in(project.job()) == "fixed", "trials after the last sighting still count"


def night_on_full_disk(night, folder, source):
    def fail(_descriptor):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", fail)
        return night(folder, source)


@pytest.mark.integration
def test_a_full_disk_leaves_no_green_report_and_no_ignored_folder(night, tmp_path):
    assert night(tmp_path, FIXED).returncode == 0
    assert night_on_full_disk(night, tmp_path, BROKEN).returncode == 1
    assert not [file for file in (tmp_path / "nightly").iterdir() if file.is_file()]
    (folder,) = (tmp_path / "failures").iterdir()
    assert any(folder.iterdir()), "git would not publish an empty folder"
    for _ in ("as it was left", "empty, as earlier releases left it"):
        done = night(tmp_path, FIXED)
        assert (done.returncode, folder.name in done.stdout) == (2, True)
        for file in folder.iterdir():
            file.unlink()


def test_a_fixed_failure_that_returns_on_a_full_disk_is_open_again(night, tmp_path, monkeypatch):
    assert [night(tmp_path, source).returncode for source in (BROKEN, FIXED)] == [1, 0]
    assert night_on_full_disk(night, tmp_path, BROKEN).returncode == 1
    assert "status   fixed (" in night(tmp_path, FIXED).stdout, "it needed new trials"
    assert night(tmp_path, FIXED).returncode == 0
    assert "Fixed earlier" in (tmp_path / "nightly/summary.md").read_text()


@pytest.mark.integration
def test_a_scenario_in_which_every_operation_fails_is_unknown_for_run_and_check(cli, tmp_path):
    (tmp_path / "cases.py").write_text(
        "async def rejected(sim):\n    sim.model = 'register'\n"
        "    with sim.operation('write', 'k', 1) as operation:\n        operation.done(ok=False)\n"
    )
    commands = (
        ["run", "--scenario=cases.py:rejected"],
        ["check", "store/latest"],
        ["sim", "run", "cases.py:rejected"],
    )
    assert [cli(*words, cwd=tmp_path).returncode for words in commands] == [2, 2, 2]
