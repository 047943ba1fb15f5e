"""The kill table: bugs are found by the search as it is, and what is no bug survives it."""

from __future__ import annotations

import itertools
import json
import signal
import types

import pytest

from splitbrain.harness.clusters.sim import base
from splitbrain.harness.commands.hunt import describe_outcome, markdown
from splitbrain.harness.definition.config import Config
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.sweep import pool
from splitbrain.harness.search.sweep.hunt import SURVIVAL_SHARE, Detection, HuntResult, Mutant, hunt, summary
from splitbrain.harness.store.failure import CRASH
from splitbrain.raft.bugs.catalogue import BUGS
from splitbrain.raft.node import Node

RUN_S = 600


@pytest.fixture
def hunted(monkeypatch):
    """Hunt a bug for a number of runs: on the search's clock, each takes `RUN_S`."""
    clock = types.SimpleNamespace(process_time=itertools.count(step=RUN_S).__next__)
    monkeypatch.setattr("splitbrain.harness.search.sweep.hunt.time", clock)

    def hunt_for(name, *, runs):
        is_equivalent = not BUGS[name].breaks
        budget_s = runs * RUN_S / (SURVIVAL_SHARE if is_equivalent else 1)
        return hunt(Mutant(Config(bug=name), name, is_equivalent, budget_s, 0.0))

    return hunt_for


def test_a_bug_is_found_by_its_history(hunted):
    found = hunted("applied-in-any-order", runs=50)
    assert found.state == "dead"
    assert found.by_history is not None
    assert found.runs == found.by_history.seed + 1


@pytest.mark.integration
def test_replicas_that_differ_are_found_although_no_client_read_them():
    """A read that counts changes a number that no client is told."""
    config = Config(bug="read-changes-state", time_limit_s=5.0, faults=(), recovery_s=1.0)
    result = run_task(Task(Prepared(config), 1, keep=False))
    assert result.broken == ("invariants",)
    assert "have applied the same entries up to" in result.evidence[0]
    assert (
        run_task(Task(Prepared(Config(time_limit_s=5.0, faults=(), recovery_s=1.0)), 1, keep=False)).valid
        == "valid"
    )


@pytest.mark.integration
@pytest.mark.parametrize("bug", ["uncommitted-bytes-leak", "inflight-leak"])
def test_a_cluster_that_answers_reads_and_no_writes_makes_no_progress(bug):
    config = Config(bug=bug, time_limit_s=5.0, faults=(), liveness=True)
    result = run_task(Task(Prepared(config), 1, keep=False))
    assert result.broken == ("liveness",)
    assert any("request failed or timed out" in line for line in result.evidence)


@pytest.mark.integration
def test_what_is_no_bug_survives(hunted):
    found = hunted("snapshot-one-entry-old", runs=2)
    assert (found.state, found.first, found.runs) == ("survived", None, 2)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("seed", "config"),
    [
        (
            17,
            Config(
                workload="lock-set",
                concurrency=20,
                rate_hz=20.0,
                time_limit_s=3.5,
                faults=("moving-majority", "membership-hasty", "split-in-change", "partition-leader"),
                bug="config-change-before-own-commit",
                system_options={
                    "snapshot_entries": 3,
                    "snapshot_trailing": 0,
                    "snapshot_chunk_bytes": 64,
                    "entries_per_append_max": 12,
                },
                keys=2,
                session_ttl_ms=1000,
                recovery_s=1.0,
                liveness=True,
            ),
        ),
        (
            24,
            Config(
                workload="lock",
                time_limit_s=3.5,
                faults=("duplicate",),
                bug="snapshot-one-entry-old",
                system_options={
                    "snapshot_entries": 3,
                    "entries_per_append_max": 4,
                    "committed_per_turn_max": 3,
                    "election_timeout_ms_max": 600,
                },
                keys=2,
                attempt_timeout_ms=100,
                recovery_s=1.0,
                liveness=True,
            ),
        ),
    ],
    ids=["a learner lags when a new leader is to promote it", "the run ends just after a restore"],
)
def test_what_is_no_bug_survives_rare_moments(seed, config):
    assert run_task(Task(Prepared(config), seed, keep=False)).valid == "valid"


def test_the_summary_counts_bugs_only():
    first = Detection(3, 1.5, "linearizable", "register")
    results = [
        HuntResult("stale-read", False, first, first, 4, 1.5, (2, 1)),
        HuntResult("vote-twice", False, Detection(0, 0.2, CRASH, "lock"), None, 9, 60.0),
        HuntResult("commit-prior-term", False, runs=200, seconds=60.0),
        HuntResult("transfer-too-early", True, runs=30, seconds=10.0),
    ]
    counted = summary(results)
    assert (counted["bugs"], counted["dead"], counted["by_history"]) == (3, 2, 1)
    assert counted["missed"] == ["commit-prior-term"]
    assert describe_outcome(results[2]) == "commit-prior-term: not found in 200 seeds (60 s)"
    rows = markdown(results, BUGS, "60s")
    assert rows.pop() == "Of 3 safety bugs, histories alone showed 1."
    assert len(rows) == 2 + 3 + 3
    assert rows[2].endswith("| linearizable | 4 | 1.5 | 1.5 | 2 | 1 |")
    assert len({row.count("|") for row in rows[:5]}) == 1
    assert rows[-2].startswith("With 60s of CPU time for each, 2 of 3 bugs were found, 1 by histories")
    assert rows[-1] == (
        "Half of the first failures came down to 2 operations or fewer, and half to 1 fault or fewer."
    )


def test_the_command_tells_what_became_of_each(cli):
    args = [
        "hunt",
        "--bug",
        "applied-in-any-order",
        "--budget",
        "10m",
        "--shrink",
        "none",
        "--jobs",
        "1",
        "--json",
    ]
    result = cli(*args)
    assert result.returncode == 0
    told_json = result.json
    assert [row["state"] for row in told_json["rows"]] == ["dead"]


def test_a_hunt_that_is_interrupted_tells_what_was_found(cli, monkeypatch):
    def results(prey, *_, **__):
        yield HuntResult(
            next(prey).name, False, Detection(2, 0.7, "linearizable", "register"), runs=3, seconds=0.7
        )
        raise KeyboardInterrupt

    monkeypatch.setattr(pool, "results", results)
    code, out, err = cli("hunt", "--bug", "stale-read", "--bug", "vote-twice", "--json")
    assert code == 2
    summary = json.loads(out.splitlines()[-1])
    assert (summary["interrupted"], summary["dead"], summary["missed"]) == (True, 1, [])
    assert "interrupted; the search had finished for 1 of 2 bugs" in err


@pytest.mark.parametrize(
    ("args", "says"),
    [
        (["--bug", "nonsense"], "unknown bug 'nonsense'"),
        (["--budget", "soon"], "--budget is 'soon'"),
        (["--jobs", "0"], "jobs is 0"),
        (["--system", "etcd"], "has no seeded bugs"),
    ],
)
def test_what_cannot_be_hunted_is_refused(cli, args, says):
    result = cli("hunt", *args)
    assert result.returncode == 254
    assert says in result.stderr


@pytest.mark.integration
def test_a_run_is_interrupted_when_the_budget_is_spent(monkeypatch):
    def expire_timer(node, *arguments):
        if next(messages) == 500:
            assert signal.getitimer(signal.ITIMER_PROF)[0] > 0
            signal.raise_signal(signal.SIGPROF)
        on_message(node, *arguments)

    messages, on_message = itertools.count(), Node.on_message
    monkeypatch.setattr(Node, "on_message", expire_timer)
    result = run_task(Task(Prepared(Config(time_limit_s=20)), 1, keep=False, cpu_limit_s=RUN_S))
    assert result.valid == "unknown"
    assert any(line.startswith("interrupted at ") for line in result.evidence)


def test_a_run_whose_messages_multiply_is_given_up(monkeypatch):
    monkeypatch.setattr(base, "CALLBACKS_MAX_PER_S", 100)
    monkeypatch.setattr(base, "CALLBACKS_MAX_PER_OP", 1)
    result = run_task(Task(Prepared(Config(time_limit_s=5.0, faults=())), 1, keep=False))
    assert result.valid == "unknown"
    assert "the run was aborted after 1," in result.evidence[0]
