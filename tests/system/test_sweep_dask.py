"""`splitbrain sweep --dask` on a scheduler and two worker processes of this machine, one of which is killed.

No part of Dask runs in pytest's process: its connections outlive their event loop, and their finalizers can then raise.
"""

import importlib.util
import json
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from splitbrain.harness.cli import main
from tests.support import log_store
from tests.support.dask_cluster import dask_cluster
from tests.support.raft_processes import free_ports

if importlib.util.find_spec("distributed") is None:
    pytest.skip("needs the package distributed; install the extra dask", allow_module_level=True)
psutil = pytest.importorskip("psutil")  # a dependency of distributed

pytestmark = pytest.mark.system

SEEDS = 40
SMALL = ("--time-limit", "4", "--rate", "40", "--json")


@pytest.fixture
def cluster(tmp_path):
    with dask_cluster(tmp_path, workers=2, threads=1) as started:
        yield started


@pytest.fixture
def threaded(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with dask_cluster(tmp_path, workers=1, threads=2) as started:
        yield started


def seeds_in(path):
    return [json.loads(line)["seed"] for line in path.read_bytes().splitlines()[1:]]


def results_file(cwd):
    return next(iter((cwd / "store").glob("*sweep*.jsonl")), None)


def wait_for_results(cwd, count, process):
    until_s = time.monotonic() + 120
    while time.monotonic() < until_s and process.poll() is None:
        path = results_file(cwd)
        if path is not None and path.read_bytes().count(b"\n") > count:
            return
        time.sleep(0.02)
    pytest.fail(f"the sweep came to no {count} results")


@pytest.mark.long
def test_a_sweep_is_complete_although_one_of_two_workers_is_killed_in_the_middle(tmp_path, cluster):
    address, workers = cluster
    command = [
        sys.executable,
        "-m",
        "splitbrain",
        "sweep",
        "--dask",
        address,
        "--seeds",
        str(SEEDS),
        *SMALL,
    ]
    sweep = subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    try:
        wait_for_results(tmp_path, 5, sweep)
        assert len(seeds_in(results_file(tmp_path))) < SEEDS - 4, "killed too late to show anything"
        workers[0].send_signal(signal.SIGKILL)
        out, err = sweep.communicate(timeout=240)
    finally:
        sweep.kill()
    assert sweep.returncode == 0, err
    summary = json.loads(out.splitlines()[-1])
    assert (summary["valid"], summary["seeds"]) == (True, SEEDS)
    assert sorted(seeds_in(results_file(tmp_path))) == list(range(SEEDS)), "each seed once"


def test_an_address_where_nothing_answers_is_told_in_one_sentence(tmp_path):
    command = [
        sys.executable,
        "-m",
        "splitbrain",
        "sweep",
        "--dask",
        f"tcp://127.0.0.1:{free_ports(1)[0]}",
    ]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
    assert result.returncode == 254
    assert "no scheduler answers" in result.stderr.splitlines()[-1]
    assert "Traceback" not in result.stderr


def sweep_on(address, cwd, *options):
    command = [sys.executable, "-m", "splitbrain", "sweep", "--dask", address, "--json", *options]
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=240, check=False)
    return done.returncode, json.loads(done.stdout.splitlines()[-1])


def test_failing_runs_of_a_scenario_come_back_from_a_threaded_worker(threaded, tmp_path):
    address, (worker,) = threaded
    cases = tmp_path / "cases.py"
    cases.write_text("async def odd(sim):\n    print('text')\n    assert sim.world.streams.seed % 2\n")
    options = ("--scenario", "cases.py:odd", "--seeds", "4", "--store", "my runs")
    code, summary = sweep_on(address, tmp_path, *options)
    (group,) = summary["groups"]
    run_dir = Path(group["run_dir"])
    assert (code, sorted(group["seeds"]), run_dir.parent.name) == (1, [0, 2], "my runs")
    assert f"splitbrain replay '{run_dir}'" in (run_dir / "report.txt").read_text()
    assert (run_dir / "report.html").is_file()
    assert main(["replay", str(run_dir)]) == 1
    assert psutil.Process(worker.pid).children() == []

    cases.write_text("async def odd(sim):\n    pass\n")
    assert sweep_on(address, tmp_path, *options)[0] == 0, "a sweep runs today's code"


@pytest.mark.long
def test_whole_programs_run_side_by_side_on_a_threaded_worker(threaded, tmp_path, capsys):
    options = ("--seeds", "4", "--time-limit", "3", "--depth", "whole", "--bug", "txn-reads-after-writes")
    code, summary = sweep_on(threaded[0], tmp_path, *options, "--workload", "append", "--as-stated")
    assert (code, summary["seeds"]) == (1, 4)
    assert main(["replay", summary["groups"][0]["run_dir"]]) == 1
    assert "byte for byte the same" in capsys.readouterr().out


@pytest.mark.long
@pytest.mark.usefixtures("host_tracer")
def test_each_seed_aims_at_the_same_sites_as_in_a_local_sweep(tmp_path):
    system = ("--cluster", "virtual", "--system", f"{log_store.__file__}:LogStore", "--fault", "failpoint")
    load = ("--seeds", "3", "--time-limit", "3", "--rate", "20", "--recovery", "0")
    with dask_cluster(tmp_path, workers=1, threads=1) as (address, _):
        code, summary = sweep_on(address, tmp_path, *system, *load)
    assert code == 0, summary
    local = tmp_path / "local"
    assert main(["sweep", *system, *load, "--jobs", "1", "--store", str(local / "store")]) == 0

    def faults_by_seed(cwd):
        lines = results_file(cwd).read_text().splitlines()[1:]
        return [json.loads(line)["exercise"]["site_faults"] for line in lines]

    assert faults_by_seed(tmp_path) == faults_by_seed(local)


@pytest.mark.long
def test_a_sweep_ends_when_no_worker_is_left(threaded, tmp_path):
    address, (worker,) = threaded
    (tmp_path / "cases.py").write_text("async def fine(sim):\n    pass\n")
    command = [sys.executable, "-m", "splitbrain", "sweep", "--dask", address, "--json"]
    command += ["--scenario", "cases.py:fine", "--seeds", "1000000"]
    sweep = subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    try:
        wait_for_results(tmp_path, 1, sweep)
        worker.kill()
        _, err = sweep.communicate(timeout=240)
    finally:
        sweep.kill()
    assert (sweep.returncode, "no worker for" in err, "--resume" in err) == (2, True, True), err
