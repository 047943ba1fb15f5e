"""The real program in the simulated world: `--depth whole` repeats itself, judges rightly and finds what is wrong."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.tiers import STALE_READ, found_within

SMALL = ["--depth", "whole", "--nodes", "3", "--concurrency", "5", "--rate", "40"]


def run(cli, tmp_path, *options):
    result = cli("run", *SMALL, *options, "--store", tmp_path, "--json")
    return result.returncode, result.json


def facts(result):
    return json.loads((Path(result["run_dir"]) / "results.json").read_text())["facts"]


@pytest.mark.integration
def test_a_run_repeats_itself_in_another_process(cli, tmp_path):
    code, here = run(cli, tmp_path, "--seed", "3", "--time-limit", "3")
    assert code == 0
    program = "import sys; from splitbrain.harness.cli import main; sys.exit(main())"
    command = [sys.executable, "-c", program, "run", *SMALL, "--seed", "3", "--time-limit", "3"]
    there = subprocess.run(
        [*command, "--store", str(tmp_path), "--json"],
        env={**os.environ, "PYTHONHASHSEED": "77"}, capture_output=True, text=True, check=True,
    )  # fmt: skip
    again = json.loads(there.stdout.splitlines()[-1])
    assert again["history_sha256"] == here["history_sha256"]
    assert facts(again) == facts(here)
    assert len(facts(here)["trace_sha256"]) == 64
    log = (Path(here["run_dir"]) / "nodes" / "n1.log").read_text()
    assert "started term=0" in log


@pytest.mark.integration
@pytest.mark.parametrize(
    "bug",
    [STALE_READ, pytest.param(("--bug", "vote-not-persisted", "--time-limit", "20"), marks=pytest.mark.long)],
    ids=lambda options: options[1],
)
def test_a_seeded_bug_is_found_in_the_real_program(cli, tmp_path, bug):
    """Within ten seeds: which one moves with every change of the program, for it is the program that runs."""
    _, result = found_within(
        10, lambda seed: run(cli, tmp_path, *bug, "--seed", seed), until=lambda ran: ran[0] == 1
    )
    assert result["valid"] is False


@pytest.mark.timeout(1800)  # on a busy machine
@pytest.mark.long
def test_two_hundred_seeds_of_the_real_program_break_nothing(cli, tmp_path):
    """Short runs under the kinds of fault that a right program survives, with all that a run checks.

    A run of two seconds may be unknown: where no write got through, nothing was tested.
    """
    kinds = (
        "partition,latency,loss,kill,pause,slow,crash,clock,timer-drift,disk,disk-stall,power-loss,torn-write"
    )
    result = cli(
        "sweep", "--depth", "whole", "--seeds", "0:200", "--nodes", "3", "--concurrency", "3", "--rate", "15",
        "--time-limit", "2", "--fault", f"any({kinds})", "--store", tmp_path, "--json",
    )  # fmt: skip
    summary = result.json
    assert result.returncode in (0, 2), result
    assert (summary["seeds"], summary["invalid"]) == (200, 0), summary
    assert summary["unknown"] <= 25, summary["groups"]
    assert summary["faults"] > 1000


@pytest.mark.integration
def test_a_delay_that_outlasts_its_fault_is_an_outage_and_no_stall(cli, tmp_path):
    """Each connection waits for its delayed packets, so no majority can talk for the rest of the run."""
    fault = {"fault": "latency", "aim": "all", "nodes": ["n1", "n2", "n3"], "delay_ms": 25_000}
    plan = tmp_path / "faults.json"
    plan.write_text(json.dumps([{"id": "slow", "start_ms": 1000, "stop_ms": 3000, "fault": fault}]))
    code, result = run(
        cli, tmp_path, "--fault-plan", plan, "--time-limit", "22", "--rate", "3", "--seed", "1"
    )
    assert code == 2
    assert result["code"] == "unavailable"
