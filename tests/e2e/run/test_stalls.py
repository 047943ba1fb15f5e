"""The basic checks find a real server's bugs of progress, and pass it without them."""

from pathlib import Path

import pytest

from splitbrain.harness.definition.config import Config, Resolved
from splitbrain.harness.run.checks.coverage.failover import Failovers
from splitbrain.harness.run.checks.progress.liveness import Interruptions
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import prepare

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]

SYSTEM = f"{Path(__file__).parents[3]}/benchmarks/raftkv/adapter.py:MemberKv"
LONG = pytest.mark.long


def basic_check(name, bug, store):
    config = Config(cluster="virtual", system=SYSTEM, system_options={"bug": bug}, store=str(store))
    sweep = prepare(Resolved(config, ("cluster", "system")), "campaign", variation="search")
    return run_task(Task(sweep.for_basic_check(name, 0), 0, keep=True))


@pytest.mark.parametrize("name", ["elections", "failed-transfer"])
def test_a_correct_server_stalls_briefly(name, tmp_path):
    result = basic_check(name, "none", tmp_path)
    assert result.valid == "valid", result.evidence
    assert result.figures[Failovers].leader_changes >= 2
    stall = result.figures[Interruptions].longest_stall
    assert stall is None or stall.seconds < stall.bound_s / 2


@pytest.mark.parametrize(
    ("name", "bug", "anomaly"),
    [
        ("failed-transfer", "transfer-not-aborted", "updates stall"),
        pytest.param("failed-transfer", "take-over-dismissed", "transfers never happen", marks=LONG),
        ("elections", "prevote-keeps-term", "updates stall"),
        pytest.param("elections", "deposed-timer-off", "updates stall", marks=LONG),
        pytest.param("elections", "old-leader-sticks", "updates stall", marks=LONG),
        pytest.param("elections", "votes-stop-at-silence", "updates stall", marks=LONG),
    ],
)
def test_a_bug_of_progress_fails(name, bug, anomaly, tmp_path):
    result = basic_check(name, bug, tmp_path)
    assert anomaly in result.signature, result.figures[Interruptions].longest_stall
