"""A response without a majority behind it is put to the proof, and only that second run can fail."""

import itertools
import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from splitbrain.harness.definition.config.deadline import Deadline
from splitbrain.harness.definition.config.resolve import resolve
from splitbrain.harness.run.checks.nodes.quorums import QuorumWrites
from splitbrain.harness.search.reproduce import trials
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import prepare

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]
ADAPTER = f"{Path(__file__).parents[2]}/support/hasty/adapter.py:Hasty"


@pytest.fixture
def task_of(tmp_path):
    def task_of(haste, name="no-faults", settings=(), **fields):
        options = {
            "system": ADAPTER,
            "cluster": "virtual",
            "system_options": {"bugs": haste},
            "store": str(tmp_path),
        }
        sweep = prepare(
            resolve(None, options | dict(settings)), "campaign", variation="search", times="declared"
        )
        return Task(sweep.for_basic_check(name, 0), 0, **{"may_prove": True} | fields)

    return task_of


@pytest.fixture
def check(task_of):
    return lambda *arguments, **options: run_task(task_of(*arguments, **options))


@pytest.mark.parametrize(
    ("haste", "name", "anomaly", "row"),
    [
        ("late-replication", "no-faults", "lost write", "has received it"),
        ("late-syncs", "slow-disks", "lost write", "has synced it"),
        ("local-reads", "no-faults", "stale read", "has confirmed it"),
    ],
)
def test_a_proof_turns_a_suspicion_into_an_exact_failure(check, haste, name, anomaly, row):
    result = check(haste, name)
    assert (result.valid, anomaly in result.signature, result.command) == ("invalid", True, "")
    assert result.figures[QuorumWrites].proofs_s > 0
    assert row in Path(result.run_dir, "report.txt").read_text()
    assert json.loads(Path(result.run_dir, "results.json").read_text())["facts"]["is_exact"]


def test_a_proof_is_saved_replayed_and_shrunk_like_any_run(task_of, cli):
    result = run_task(task := task_of("late-replication"))
    run_dir = result.run_dir
    assert (
        run_task(trials.task_of(trials.plan_to_save(task, result))).provenance.events_sha256
        == result.provenance.events_sha256
    )
    assert cli("replay", run_dir).returncode == 1
    shrunk = cli("shrink", run_dir, "--budget", "8s")
    assert "has received it" in shrunk.stdout, shrunk


@pytest.mark.parametrize(
    "limit",
    [
        {"may_prove": False},
        {"harmless_suspicions": ("unreplicated-write",)},
        {"settings": {"faults": ["pause"]}},
    ],
)
def test_a_suspicion_alone_is_no_failure(check, limit):
    result = check("late-replication", **limit)
    assert (result.valid, result.figures[QuorumWrites].proofs_s) == ("valid", 0)
    assert result.figures[QuorumWrites].backed_writes < result.figures[QuorumWrites].judged_writes / 2


def test_a_proof_that_shows_an_accepted_bug_is_followed_by_the_next(check, tmp_path):
    result = check("local-reads+late-replication", accepted_signatures=("linearizable: stale read (Hasty)",))
    assert result.signature == "linearizable: lost write (Hasty)"
    assert [file.parent for file in tmp_path.glob("2*/plan.json")] == [Path(result.run_dir)]


def test_a_check_that_has_no_time_for_its_proof_is_not_reached(check, monkeypatch):
    hours_s = itertools.count(0, 3600)
    monkeypatch.setattr(
        "splitbrain.harness.search.subjects.cluster.time", SimpleNamespace(monotonic=hours_s.__next__)
    )
    result = check("late-replication", basic_check="no-faults", deadline=Deadline(3600))
    assert result.cut.is_unreached
    assert "second run" in result.cut.when


def test_a_correct_lease_survives_its_proof(check, tmp_path):
    result = check("leases")
    assert (result.valid, result.figures[QuorumWrites].harmless_proofs) == ("valid", {"unconfirmed-read": 1})
    assert not list(tmp_path.glob("*/plan.json"))


def test_all_writes_of_a_correct_store_have_a_majority(check):
    figures = check("none", "slow-disks").figures[QuorumWrites]
    assert (figures.backed_writes, figures.proofs_s) == (figures.judged_writes, 0)
    assert figures.judged_writes > 20
