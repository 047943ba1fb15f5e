"""Stores that number their changes: two changes with one number, and numbers that go back."""

from __future__ import annotations

import random
import re

import msgspec
import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.judge.catalogue import run_checker
from splitbrain.harness.definition.config import Config
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.store.migrations import same_values


def check(*operations):
    """Operations with their times: call, return, f, argument, revision; and the type, which is ok if left out."""
    lines = []
    for process, (call, ret, f, value, revision, *kind) in enumerate(operations):
        lines.append((call, Op(0, call, process, "invoke", f, key="k", value=value)))
        done = Op(0, ret, process, (kind or ["ok"])[0], f, key="k", value=value, revision=revision)
        lines.append((ret, done))
    return run_checker(
        CheckerCall("revisions", {"reads": "store"}),
        History.of(op for _, op in sorted(lines, key=lambda one: one[0])),
    )


def found(verdict):
    assert (verdict.valid == "invalid") == bool(verdict.anomalies)
    return verdict.anomalies


@pytest.mark.parametrize(
    ("second", "anomalies"),
    [
        ((3, 4, "add", 2, 8), {}),
        ((3, 4, "add", 2, 7), {"repeated": 1}),
        ((3, 4, "add", 2, 6), {"backwards": 1}),
        ((3, 4, "read", None, 7), {}),
        ((3, 4, "read", None, 6), {"backwards": 1}),
        ((3, 4, "add", 2, 6, "info"), {}),
        ((3, 4, "add", 2, None), {}),
        ((1, 4, "add", 2, 6), {}),  # both at a time
        ((1, 4, "add", 2, 7), {"repeated": 1}),
        ((1, 4, "read", None, 7), {}),
        ((3, 4, "txn", [["r", "x", None]], 7), {}),
        ((3, 4, "txn", [["r", "x", None], ["w", "x", 1]], 7), {"repeated": 1}),
        ((3, 4, "dequeue", None, 7), {}),  # from an empty queue
        ((3, 4, "dequeue", "x", 7), {"repeated": 1}),
        ((3, 4, "add", 0, 7), {}),  # to a counter
    ],
)
def test_what_comes_after_a_change(second, anomalies):
    assert found(check((1, 2, "add", 1, 7), second)) == anomalies


def test_a_change_after_a_read_of_the_same_revision():
    assert found(check((1, 2, "read", None, 7), (3, 4, "add", 1, 7))) == {"backwards": 1}
    assert found(check((1, 2, "read", None, 7), (2, 4, "add", 1, 7))) == {}  # at a time


def test_the_highest_revision_counts_not_the_latest():
    late = (1, 2, "add", 1, 9), (1, 4, "add", 2, 5)
    assert found(check(*late, (5, 6, "read", None, 8))) == {"backwards": 1}
    assert found(check(*late, (3, 6, "read", None, 9))) == {}


def test_a_read_may_tell_the_last_change_of_its_key():
    lines = [
        Op(0, 1, 0, "invoke", "write", "x", 1), Op(1, 2, 0, "ok", "write", "x", 1, revision=1),
        Op(2, 3, 0, "invoke", "write", "y", 1), Op(3, 4, 0, "ok", "write", "y", 1, revision=2),
        Op(4, 5, 0, "invoke", "read", "x"), Op(5, 6, 0, "ok", "read", "x", 1, revision=1),
    ]  # fmt: skip
    assert run_checker(CheckerCall("revisions"), History.of(lines)).valid == "valid"
    assert run_checker(CheckerCall("revisions", {"reads": "store"}), History.of(lines)).valid == "invalid"
    stale = [
        *lines[:2],
        Op(2, 3, 0, "invoke", "write", "x", 2),
        Op(3, 4, 0, "ok", "write", "x", 2, revision=2),
    ]
    assert run_checker(CheckerCall("revisions"), History.of([*stale, *lines[4:]])).valid == "invalid"
    with pytest.raises(ValueError, match="give key or store"):
        run_checker(CheckerCall("revisions", {"reads": "x"}), History.of(lines))


@pytest.mark.parametrize("workload", ["register", "membership", "causal", "lease", "set-full"])
@pytest.mark.long
def test_the_checker_can_be_asked_for_with_every_workload(workload):
    config = Config(workload=workload, checkers=("revisions",), time_limit_s=5.0, rate_hz=300.0)
    assert run_task(Task(Prepared(config), 1, keep=False)).broken == ()


def test_without_revisions_there_is_nothing_to_check():
    verdict = check((1, 2, "add", 1, None), (3, 4, "add", 2, 5, "fail"))
    assert (verdict.valid, verdict.cause) == (
        "unknown",
        "no response has a revision: there is nothing to check",
    )


@pytest.mark.parametrize("seed", range(30))
def test_a_counter_of_changes_passes_and_one_that_falls_back_does_not(seed):
    """Operations that overlap, each at one moment between its call and its return."""
    rng = random.Random(seed)
    moments = sorted(rng.sample(range(10, 5_000), 80))
    revision, told = 0, []
    for at in moments:
        is_change = rng.random() < 0.5
        revision += is_change
        span = (at - rng.randint(1, 9), at + rng.randint(1, 400))
        told.append((*span, "append" if is_change else "read", at, revision))
    assert found(check(*told)) == {}
    lost = [(*one[:4], one[4] - 3 if place >= 40 else one[4]) for place, one in enumerate(told)]
    assert check(*lost).valid == "invalid"


@pytest.mark.integration
@pytest.mark.parametrize("workload", ["set-full", "register"])
def test_the_store_numbers_changes_and_a_run_looks_at_them(workload):
    config = Config(workload=workload, time_limit_s=5.0, rate_hz=50.0, faults=("moving-majority",))
    assert run_task(Task(Prepared(config), 1, keep=False)).valid == "valid"
    config = msgspec.structs.replace(config, bug="vote-not-persisted")
    assert any("revisions" in run_task(Task(Prepared(config), seed, keep=False)).broken for seed in range(20))


def test_a_replay_says_the_same_as_a_version_that_recorded_no_revisions():
    old = b'{"splitbrain":"history","version":1,"model":"mutex"}\n{"index":1,"type":"ok"}\n'
    new = old.replace(
        b'"mutex"}', b'"mutex","checkers":[{"name":"revisions","options":{"reads":"store"}}]}'
    ).replace(b'"ok"', b'"ok","revision":3')
    assert same_values(old, new)
    assert not same_values(new, old)
    assert not same_values(old.replace(b'"ok"', b'"ok","revision":4'), new)


def test_a_replay_says_the_same_as_a_version_that_gave_one_time_to_a_microsecond():
    old = b'{"time_ns":2000}\n{"time_ns":2000}\n'
    assert same_values(old, b'{"time_ns":2000}\n{"time_ns":2001}\n')
    assert not same_values(old, b'{"time_ns":2000}\n{"time_ns":3000}\n')
    assert not same_values(b'{"time_ns":2001}\n', b'{"time_ns":2002}\n')


@pytest.mark.integration
def test_the_verdict_of_a_run_can_be_repeated(cli, tmp_path):
    options = ["--workload", "set-full", "--time-limit", 3, "--seed", 1, "--store", tmp_path]
    assert cli("run", *options).returncode == 0
    latest = tmp_path / "latest"
    done = cli("check", latest)
    assert done.returncode == 0
    assert done.stdout.startswith("valid: set-full")  # and no more, where the revisions are right
    lines = (latest / "history.jsonl").read_text()
    (tmp_path / "wrong.jsonl").write_text(re.sub(r'"revision":\d+', '"revision":7', lines))
    done = cli("check", tmp_path / "wrong.jsonl")
    assert done.returncode == 1
    assert "invalid: revisions" in done.stdout
