"""The bugs of other people's programs that examples/found shows: found in those versions, as the manual shows them."""

from __future__ import annotations

import itertools
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests import manual

ROOT = Path(__file__).parents[2]
pytestmark = pytest.mark.system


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
    shown = re.search(
        r"redis_cancelled.*?```text\n(.*?)```", (ROOT / "docs/findings.md").read_text(), re.DOTALL
    )[1]
    printed = {" ".join(line.split()) for line in found.splitlines()}
    assert [line for line in shown.splitlines() if " ".join(line.split()) not in printed] == []


@pytest.mark.long
@pytest.mark.timeout(900)
def test_pysyncobj_fails_as_the_readme_shows(cli, tmp_path, host_tracer):
    """The development tools include that version."""
    (sweep,) = (one for one in manual.transcripts("README.md") if "pysyncobj" in one.command)
    printed = cli(*sweep.command.split()[1:], cwd=tmp_path).stdout
    # Which run fails first, and with which events, depends on the installation.
    lines = ["..." if re.match(r" *\d", line) else line for line in sweep.lines]
    sweep._replace(lines=[line for line, _ in itertools.groupby(lines)]).assert_matches(
        printed, any_numbers=True
    )
    assert cli("replay", printed.split()[-1], "--json", cwd=tmp_path).json["outcome"] == "identical"


@pytest.mark.long
def test_turso_cannot_be_opened_after_a_crash_in_a_checkpoint(tmp_path, monkeypatch, host_tracer):
    install(tmp_path / "site-packages", "pyturso==0.8.4")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site-packages"))
    command = next(line for line in manual.commands("docs/findings.md") if "turso" in line)
    subprocess.run(
        [sys.executable, "-m", *command.split(), "--store", tmp_path / "store"], cwd=ROOT, check=False
    )
    shown = (
        "is killed before truncate(test.db-wal)",
        "WAL has committed frames but logical log header is missing",
    )
    reports = [file.read_text() for file in tmp_path.glob("store/*/report.txt")]
    assert any(all(line in report for line in shown) for report in reports)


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
    assert "recovery check failed" in run.stdout, run.stdout + run.stderr


@pytest.mark.long
def test_pysyncobj_has_a_split_brain_without_splitbrain():
    command = [sys.executable, "examples/found/pysyncobj_split_brain.py"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=120)
    assert "split brain: both" in found.stderr
