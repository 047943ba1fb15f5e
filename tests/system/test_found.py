"""The bugs of other people's programs in examples/found and examples/failures, with the versions that have them."""

from __future__ import annotations

import itertools
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import manual

ROOT = Path(__file__).parents[2]
pytestmark = pytest.mark.system
#: What the saved failures need, by the first word of their names. The development tools include PySyncObj.
FROM_PYPI = {
    "turso": "pyturso==0.8.4",
    "duckdb": "duckdb==2.0.1",
    "rocksdict": "rocksdict==0.3.29",
    "beanstalkd": "greenstalk",
    "openldap": "ldap3",
}
FROM_CONDA = {"vault": "vault=2.0.1", "postgresql": "postgresql=18.6", "minio": "minio-server=2025.01.20"}
FROM_SOURCE = ("redisraft", "toydb", "hashicorp", "nuraft", "openldap")
PROGRAMS = {"beanstalkd": "beanstalkd", "cowsql": "cowsql-demo"} | dict.fromkeys(FROM_CONDA, "micromamba")


def install(directory, *packages):
    """The version that has the bug, beside the others that tests need."""
    pip = [sys.executable, "-m", "pip", "install", "-q", "--target", directory, *packages]
    if subprocess.run(pip, capture_output=True, check=False, timeout=300).returncode:
        pytest.skip(f"{packages[-1]} cannot be installed: there is no package index")


def run_example(directory, example, *options):
    """What `splitbrain sim run` says of it."""
    command = [sys.executable, "-m", "splitbrain", "sim", "run", f"examples/found/{example}:scenario"]
    found = subprocess.run(
        [*command, *options, "--store", directory / "store"],
        cwd=ROOT, env=os.environ | {"PYTHONPATH": str(directory / "site-packages")}, capture_output=True, text=True,
        check=False, timeout=300,
    )  # fmt: skip
    assert found.returncode == 1, found.stdout + found.stderr
    return found.stdout


@pytest.mark.long
def test_kademlia_does_not_find_what_it_has(tmp_path):
    install(tmp_path / "site-packages", "kademlia==2.2.3")
    found = run_example(tmp_path, "kademlia_lookup.py", "--seeds", "0:100")
    assert re.search(r"n\d has stored key\d, and n\d does not find it", found)


@pytest.mark.long
def test_raftos_forgets_the_order_of_its_writes(tmp_path):
    install(tmp_path / "site-packages", "--no-deps", "msgpack", "raftos==0.2.6")
    found = run_example(tmp_path, "raftos_stale_read.py", "--fault", "kill")
    assert "<== violation" in found
    assert "faults is enough for this failure" in found


@pytest.mark.long
def test_saq_aborts_a_healthy_job_and_the_timeline_shows_the_sweep(tmp_path):
    install(tmp_path / "site-packages", "saq[redis]==0.26.4")
    found = run_example(tmp_path, "saq_swept.py")
    assert "Status.ABORTED" in found
    assert re.search(r"cache +receives from w\d: .*swept", found)


def test_redis_gives_a_user_the_page_of_another(tmp_path):
    install(tmp_path / "site-packages", "redis==4.5.1")
    found = run_example(tmp_path, "redis_cancelled.py", "--fault", "latency")
    assert re.search(r"(user\d) gives up: TimeoutError.*own pages.* page = b'\1'", found, re.DOTALL)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_pysyncobj_fails_as_the_manual_shows(cli, tmp_path, host_tracer):
    """The development tools include that version."""
    (sweep,) = (one for one in manual.transcripts("docs/findings.md") if " sweep " in one.command)
    printed = cli(*sweep.command.split()[1:], cwd=tmp_path).stdout
    # Which run fails first, and with which events, depends on the installation.
    lines = ["..." if re.match(r" *\d", line) else line for line in sweep.lines]
    sweep._replace(lines=[line for line, _ in itertools.groupby(lines)]).assert_matches(
        printed, any_numbers=True
    )
    assert (
        cli("replay", re.search("splitbrain shrink (.*)", printed)[1], "--json", cwd=tmp_path).json["outcome"]
        == "identical"
    )


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("command", manual.findings(), ids=lambda command: Path(command).name)
def test_a_finding_replays_in_another_directory(command, tmp_path, monkeypatch, host_tracer):
    system = Path(command).name.partition("-")[0]
    if system in PROGRAMS and shutil.which(PROGRAMS[system]) is None:
        pytest.skip(f"no {PROGRAMS[system]}; see examples/splitbrain.toml")
    if system in FROM_PYPI:
        install(tmp_path / "site-packages", FROM_PYPI[system])
        monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site-packages"))
    if system in FROM_CONDA:
        create = ["micromamba", "create", "-qy", "-c", "conda-forge", "-p", tmp_path / "server"]
        subprocess.run([*create, FROM_CONDA[system]], check=True, timeout=600)
        monkeypatch.setenv("PATH", str(tmp_path / "server/bin"), prepend=os.pathsep)
    checkout = shutil.copytree(ROOT / "examples", tmp_path / "checkout/examples").parent
    if system in FROM_SOURCE:
        if not (ROOT / "build" / system).exists():
            pytest.skip(f"no build of {system}; see examples/splitbrain.toml")
        (checkout / "build").symlink_to(ROOT / "build")
    done = subprocess.run(
        [sys.executable, "-m", *command.split(), "--json"],
        cwd=checkout,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1, done.stdout + done.stderr
    assert json.loads(done.stdout)["reproduced"] == 1


@pytest.mark.long
def test_raftos_commits_nothing_after_a_restart(tmp_path, monkeypatch, host_tracer):
    install(tmp_path / "site-packages", "--no-deps", "msgpack", "raftos==0.2.6")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site-packages"), prepend=os.pathsep)
    command = "splitbrain run --cluster virtual --system examples/stores/raftos_kv.py:Raftos --nodes 3"
    command += " --seed 0 --rate 5 --time-limit 9 --fault basic-restart"
    run = subprocess.run(
        [sys.executable, "-m", *command.split(), "--store", tmp_path / "store"],
        cwd=ROOT, capture_output=True, text=True, check=False, timeout=300,
    )  # fmt: skip
    assert "recovery: reads fail" in run.stdout, run.stdout + run.stderr


@pytest.mark.long
def test_pysyncobj_has_a_split_brain_without_splitbrain():
    command = [sys.executable, "examples/found/pysyncobj_split_brain.py"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=120)
    assert "split brain: both" in found.stderr
