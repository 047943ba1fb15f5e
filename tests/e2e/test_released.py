"""Programs and files of the released versions (`tests/released`): the programs run, and the files open whole."""

from __future__ import annotations

import json
import subprocess
import sys
import tarfile
import time
import urllib.error
import urllib.request
from pathlib import Path

import pytest

RELEASED = Path(__file__).parents[1] / "released"
PROGRAMS = RELEASED / "programs"
WARNING = "the old name keeps working"


def python(*args, cwd):
    command = [sys.executable, "-W", "always::DeprecationWarning", *map(str, args)]
    return subprocess.run(command, capture_output=True, text=True, cwd=cwd, timeout=540, check=False)


def splitbrain(*args, cwd):
    return python("-m", "splitbrain", *args, cwd=cwd)


@pytest.fixture
def stored(tmp_path):
    """Unpacks what was stored."""

    def unpack(name):
        (archive,) = RELEASED.glob(f"*/{name}.tar.gz")
        with tarfile.open(archive) as packed:
            packed.extractall(tmp_path, filter="data")
        return tmp_path

    return unpack


def test_a_model_of_ones_own(tmp_path):
    done = python(PROGRAMS / "own_model.py", cwd=tmp_path)
    assert done.stdout.startswith("valid: linearizable with model max-register")
    assert "read 3 while the largest value was 5" in done.stdout
    assert done.stderr.count(WARNING) == 1


def test_a_run_from_python(tmp_path):
    done = python(PROGRAMS / "run_from_python.py", cwd=tmp_path)
    assert "verdict: INVALID" in done.stdout
    assert done.stderr.count(WARNING) == 1


def test_a_scenario_finds_its_bug(tmp_path):
    scenario = f"{PROGRAMS / 'primary_backup.py'}:scenario"
    done = splitbrain(
        "sim", "run", scenario, "--fault", "kill", "--fault", "partition", "--json", cwd=tmp_path
    )
    assert done.returncode == 1, done.stderr
    assert json.loads(done.stdout.splitlines()[-1])["valid"] is False
    assert done.stderr.count(WARNING) == 1


def test_runs_are_checked_replayed_and_shrunk(stored):
    place = stored("runs")
    verdicts = {}
    for run in sorted((place / "runs").iterdir()):
        verdicts[run.name] = splitbrain("check", run, cwd=place).returncode
        again = splitbrain("replay", run, cwd=place)
        assert again.returncode == verdicts[run.name], again.stderr
        assert "splitbrain:" not in again.stderr
    assert list(verdicts.values()) == [0, 1]
    assert splitbrain("report", run, cwd=place).returncode == 0
    page = (run / "report.html").read_text()
    assert "no client wrote" in page
    assert "Messages before the failure" in page
    small = splitbrain("shrink", run, "--json", cwd=place)
    assert small.returncode == 1, small.stderr
    assert json.loads(small.stdout.splitlines()[-1])["operations"] <= 12


def test_a_sweep_resumes(stored):
    place = stored("sweep")
    (file,) = (place / "sweep").iterdir()
    lines = file.read_text().splitlines()
    file.write_text("\n".join(lines[:-2]) + "\n")  # as if two seeds were missing
    done = splitbrain("sweep", "--resume", file, "--json", cwd=place)
    summary = json.loads(done.stdout.splitlines()[-1])
    # The two have a seeded bug, and stale reads that no client could notice.
    assert (done.returncode, summary["invalid"]) == (1, 2), done.stderr
    assert (summary["resumed"], summary["seeds"]) == (len(lines) - 3, len(lines) - 1)


@pytest.mark.system  # the data names fixed ports
def test_data_directories_of_the_store_have_all_keys(stored):
    place = stored("raft-data")
    members = [f"--member=n{i}=127.0.0.1:{7100 + i},127.0.0.1:{8100 + i}" for i in (1, 2, 3)]
    servers = []
    try:
        for i in (1, 2, 3):
            # The old name of the program: `python -m raft` is what the services of users start.
            argv = [sys.executable, "-m", "raft", f"--name=n{i}", f"--data-dir=data/n{i}", *members]
            with (place / f"n{i}.log").open("wb") as log:
                servers.append(subprocess.Popen(argv, cwd=place, stdout=log, stderr=log))
        found = everything(8101)
    finally:
        for server in servers:
            server.kill()
            server.wait()
    assert {name for name in found if name.startswith("k")} == {f"k{i}" for i in range(90)}
    assert found["k7"] | {"value": None} == {
        "key": "k7", "value": None, "create_revision": found["k7"]["create_revision"], "mod_revision": 638,
        "version": 8, "lease": "",
    }  # fmt: skip
    assert found["k7"]["value"] == {"n": 637, "text": "größe €"}
    assert found["leased"]["lease"] == "day"
    assert "once" in found


def everything(port):
    """All records of the store, as soon as a node leads; redirects to the leader are followed."""
    opener, deadline_s = urllib.request.build_opener(urllib.request.ProxyHandler({})), time.monotonic() + 120
    while True:
        try:
            with opener.open(f"http://127.0.0.1:{port}/v1/keys?limit=500", timeout=30) as response:
                return {row["key"]: row for row in json.load(response)["records"]}
        except OSError as error:
            if isinstance(error, urllib.error.HTTPError):
                error.close()
            assert time.monotonic() < deadline_s, error  # noqa: PT017 - polling
            time.sleep(0.05)


def test_a_project_of_f992f12_has_its_failures_rechecked_and_its_runs_replayed(stored):
    place = stored("project")
    settings = place / "splitbrain.toml"
    settings.write_text(settings.read_text().replace("runs = 12", "runs = 1").replace('"15s"', '"5m"'))
    saved = {failure.name for failure in (place / "failures").iterdir()}
    night = splitbrain("nightly", "--seed", "1", "--jobs", "1", "--json", cwd=place)
    states = {one["name"]: one["state"] for one in json.loads(night.stdout.splitlines()[-1])["findings"]}
    assert (night.returncode, [states[name] for name in saved]) == (1, ["known", "known"])
    assert len(list((place / "nightly/nights").iterdir())) == 2
    assert splitbrain("store", "verify", cwd=place).returncode == 0
    replay = splitbrain("replay", next((place / "store").glob("*append*")), cwd=place)
    assert replay.returncode == 0, replay.stderr
    assert "another version of splitbrain recorded this run" in replay.stdout


def test_compressed_runs_an_export_and_saved_seeds_of_f992f12_are_read(stored):
    place = stored("seeds-and-archives")
    for run in (*(place / "store").glob("2026*"), "exported.zip"):
        assert splitbrain("check", run, cwd=place).returncode == 0
    assert splitbrain("replay", "store/latest", cwd=place).returncode == 0
    tests = python("-m", "pytest", "-p", "no:cacheprovider", "test_counter.py", cwd=place)
    assert tests.returncode == 1
    assert "--splitbrain-seed=7" in tests.stdout
