"""Stored runs: listed, tidied up, checked for damage, and open in every form."""

from __future__ import annotations

import errno
import json
import os
import re
import shlex
import shutil

import pytest

import splitbrain
from splitbrain.harness.report.archive import listing, packing, prune
from splitbrain.harness.store import files
from tests.tiers import failing_plan

SETTINGS = {"nodes": 3, "rate_hz": 150, "time_limit_s": 3, "keys": 2, "faults": ("partition-leader",)}


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    """Two runs: the first valid, the second a failure."""
    folder = tmp_path_factory.mktemp("made")
    good = splitbrain.Config(seed=1, **SETTINGS, fault_interval_s=1)
    bad = failing_plan(splitbrain.Config(bug="stale-read", **SETTINGS, fault_interval_s=1))
    found = [splitbrain.run(test, store_in=folder) for test in (good, bad)]
    assert [run.valid for run in found] == ["valid", "invalid"]
    return [run.directory for run in found]


@pytest.fixture
def store(made, tmp_path):
    """Five valid runs and, older than these, a failure."""
    good, bad = made
    for day in range(2, 7):
        shutil.copytree(good, tmp_path / f"store/2026010{day}T000000-good{day}")
    shutil.copytree(bad, tmp_path / "store/20260101T000000-bad")
    return tmp_path / "store"


def names(folder):
    return [row.name.partition("-")[2] for row in listing.rows(folder)]


@pytest.mark.integration
def test_the_list_follows_what_becomes_of_runs(cli, store):
    assert names(store) == ["good6", "good5", "good4", "good3", "good2", "bad"]
    code, out, _ = cli("store", "list", "--store", store, "stale-read", "--json")
    (row,) = map(json.loads, out.splitlines())
    assert (code, row["state"], row["seed"]) == (0, "invalid", 3)

    (store / "mine").mkdir()  # no run
    (store / "saved").mkdir()  # nor is a saved failure, which has a plan
    shutil.copy(store / "20260101T000000-bad/plan.json", store / "saved")
    (store / "saved/failure.json").write_text("{}")
    shutil.rmtree(store / "20260102T000000-good2")
    results = store / "20260103T000000-good3/results.json"
    results.write_text("{")
    (store / "20260104T000000-good4/results.json").unlink()
    with files.under_way(store / "20260104T000000-good4"):
        assert listing.rows(store)[2].state == "running"
    assert [row.state for row in listing.rows(store)] == [
        "valid",
        "valid",
        "unfinished",
        "damaged",
        "invalid",
    ]
    (store / listing.INDEX).write_text("nonsense")
    assert len(names(store)) == 5


def test_tidying_up_keeps_every_failure(cli, store):
    prune = ("store", "prune", "--store", store, "--passes", 3, "--size", "1kB")
    assert "would remove 20260102T000000-good2" in cli(*prune, "--dry-run").stdout
    assert len(names(store)) == 6
    with files.under_way(store / "20260106T000000-good6"):
        (store / "20260106T000000-good6/results.json").unlink()
        out = cli(*prune).stdout
    assert names(store) == ["good6", "bad"]
    assert "failures and unfinished runs are never removed" in out


def test_a_folder_of_artifacts_keeps_a_run_of_each_failure(store, made):
    shutil.copytree(made[1], store / "20260108T000000-again")
    size = prune.fit(store, 1)
    assert names(store) == ["again"]
    assert size == listing.size_of(store / "20260108T000000-again") > 1


def test_on_a_full_disk_runs_are_compressed_once_there_is_room(store, monkeypatch):
    pack = packing._pack_file

    def on_a_full_disk(file):
        if len(names(store)) > 1:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return pack(file)

    monkeypatch.setattr(packing, "_pack_file", on_a_full_disk)
    size = prune.fit(store, 1)
    bad = store / "20260101T000000-bad"
    assert names(store) == ["bad"]
    assert size == listing.size_of(bad)
    assert (bad / "history.jsonl.gz").exists()
    assert not (bad / "history.jsonl").exists()


@pytest.mark.integration
def test_a_compressed_run_opens_everywhere(cli, store, tmp_path):
    bad = store / "20260101T000000-bad"
    before = splitbrain.read_run(bad).history.lines
    size = listing.size_of(bad)
    cli("store", "prune", "--store", store)
    assert listing.size_of(bad) < size / 2
    assert not (bad / "history.jsonl").exists()
    run = splitbrain.read_run(bad)
    assert (run.history.lines, run.plan.seed) == (before, 3)
    assert splitbrain.read_history(bad / "history.jsonl").lines == before
    assert cli("check", bad).returncode == 1
    assert cli("plot", bad).returncode == 0
    code, out, _ = cli("replay", bad)
    assert (code, "byte for byte the same" in out) == (1, True)
    assert cli("replay", bad / "plan.json", "--store", tmp_path).returncode == 1
    assert cli("store", "export", "--store", store, "--output", tmp_path / "a.zip").returncode == 0
    assert cli("check", tmp_path / "a.zip").returncode == 1
    assert cli("store", "verify", "--store", store).returncode == 0


def test_an_interrupted_run_is_no_pass_in_any_form(cli, store, tmp_path):
    good = store / "20260102T000000-good2"
    results = json.loads((good / "results.json").read_bytes())
    results["checks"]["harness"] = {"valid": "unknown", "lines": ["the run was interrupted"]}
    (good / "results.json").write_text(json.dumps(results))
    assert cli("check", good).returncode == 2
    cli("store", "export", "--store", store, "good2", "--output", tmp_path / "a.zip")
    assert cli("check", tmp_path / "a.zip").returncode == 2
    cli("store", "prune", "--store", store)
    assert cli("check", good / "history.jsonl.gz").returncode == 2


@pytest.mark.integration
def test_commands_that_are_printed_can_be_pasted(cli, made, tmp_path, limit_shrinking):
    """Also where the folder of runs has a space in its name."""
    limit_shrinking(attempts=2)
    bad = tmp_path / "my store/20260101T000000-bad"
    shutil.copytree(made[1], bad)

    def printed(*args):
        out = cli(*args).stdout
        return [shlex.split(one) for one in re.findall(r"splitbrain (?:replay|check|verify) [^`\n]*", out)]

    (shrunk,) = printed("shrink", bad)
    assert shrunk == ["splitbrain", "replay", str((bad.parent / "latest").resolve())]
    assert printed("store", "show", bad.parent / "latest") == [shrunk]
    archive = tmp_path / "my runs.zip"
    assert printed("store", "export", bad, "--output", archive) == [["splitbrain", "check", str(archive)]]
    (bad / "results.json").unlink()
    (bad / "report.txt").unlink()
    for action in ("show", "verify"):
        assert printed("store", action, bad) == [["splitbrain", "check", str(bad)]]
    mine = tmp_path / "my db"
    assert printed("init", "mydb", "--directory", mine) == [["splitbrain", "verify", f"{mine}/mydb.toml"]]


def test_damage_is_found_and_named(cli, store):
    cli("store", "prune", "--store", store)
    good = [store / f"2026010{day}T000000-good{day}" for day in range(2, 7)]
    packed = good[0] / "history.jsonl.gz"
    packed.write_bytes(packed.read_bytes()[:2000])
    (good[1] / "results.json").unlink()
    splitbrain.write_history(good[2] / "history.jsonl", splitbrain.read_history(good[2]).lines[:-2])
    (good[3] / "plan.json.gz").write_bytes(b"{")
    code, out, _ = cli("store", "verify", "--store", store)
    assert code == 254
    told = {line.partition(": ")[0]: line for line in out.splitlines()[:-1]}
    assert "history.jsonl: damaged gzip" in told[str(good[0])]
    assert "results.json is missing" in told[str(good[1])]
    assert "was modified after the run" in told[str(good[2])]
    assert "plan.json" in told[str(good[3])]
    assert len(told) == 4
    assert out.endswith("6 runs: 2 intact, 4 damaged or unfinished\n")


@pytest.mark.parametrize("action", ["show", "verify", "export"])
def test_a_run_is_named_by_its_path_wherever_one_is(cli, made, tmp_path, monkeypatch, action):
    """There is no folder `store` here."""
    shutil.copytree(made[0], tmp_path / "a b/20260101T000000-good")
    monkeypatch.chdir(tmp_path)
    run = "a b/20260101T000000-good"
    for named in (run, f"./{run}/", tmp_path / run):
        assert cli("store", action, named).returncode == 0
    monkeypatch.chdir(tmp_path / "a b")
    assert cli("store", action, "20260101T000000-good").returncode == 0
    monkeypatch.chdir(tmp_path / run)
    assert cli("store", action, ".").returncode == 0


@pytest.mark.parametrize(
    ("run", "told"),
    [
        ("a b", "run 'a b': the directory holds no run; name a run inside it"),
        ("a b/gone", "run 'a b/gone': no such directory; `splitbrain store list` names"),
        ("gone", "the store directory 'store' does not exist; give the directory of your runs"),
    ],
)
def test_a_path_without_a_run_is_told_as_it_was_given(cli, tmp_path, monkeypatch, run, told):
    (tmp_path / "a b").mkdir()
    monkeypatch.chdir(tmp_path)
    result = cli("store", "show", run)
    assert result.returncode == 254
    assert told in result.stderr


@pytest.mark.parametrize(
    ("args", "told"),
    [
        (["prune", "--size", "big"], "--size is 'big'; give a size as in 500MB or 10GB"),
        (["prune", "--passes", "-1"], "--passes is -1"),
        (["show", "good"], "5 runs match that name"),
        (["show", "seed9"], "there is no such run"),
        (["list", "--store", "nowhere"], "the store directory 'nowhere' does not exist"),
    ],
)
def test_what_cannot_be_done(cli, store, args, told):
    result = cli("store", args[0], "--store", store, *args[1:])
    assert result.returncode == 254
    assert told in result.stderr


def test_folders_and_reports_of_the_user_are_left_alone(cli, tmp_path):
    mine = {"results.json": '{"p99": 4}', "samples.csv": "1\n" * 5000, "users.columns": "id,name"}
    folders = [tmp_path / "store/benchmarks", tmp_path / "nightly/runs/benchmarks"]
    for folder in folders:
        folder.mkdir(parents=True)
        for name, text in mine.items():
            (folder / name).write_text(text)
            os.utime(folder / name, (0, 0))
    (tmp_path / "nightly/summary.md").write_text("my notes")
    (tmp_path / "splitbrain.toml").write_text("runs = 1\n[suites.r]\ntime_limit_s = 3\nrate_hz = 10\n")
    assert cli("store", "prune", "--passes", 0, cwd=tmp_path).returncode == 0
    assert "summary.md would be replaced" in cli("nightly", "--jobs", 1, "--seed", 1, cwd=tmp_path).stderr
    (tmp_path / "nightly/summary.md").unlink()
    assert cli("nightly", "--jobs", 1, "--seed", 1, cwd=tmp_path).returncode == 0
    for folder in folders:
        assert {file.name: file.read_text() for file in folder.iterdir()} == mine
