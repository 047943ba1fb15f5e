"""The replay of a saved failure passes if no try fails, and most tries are evidence against the failure."""

from pathlib import Path
from unittest import mock

import pytest

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.errors import JSON_VALID
from splitbrain.harness.search.reproduce import corpus, replay
from splitbrain.harness.search.subjects.base import CRASH, Result, Totals

SIGNATURE = "linearizable: stale read"
PASSED_CHECKS = {"linearizable": "valid", "harness": "valid"}
TRIES = {
    "pass": Result(0, "valid", totals=Totals(faults=1)),
    "small": Result(0, "unknown", totals=Totals(faults=1, answered=1), checks=PASSED_CHECKS),
    "undecided": Result(0, "unknown", totals=Totals(faults=1)),
    "harmless": Result(0, "valid"),
    "crash": Result(
        0, "unknown", signature="harness: crash: boom", broken=(CRASH,), checks={"harness": "unknown"}
    ),
    "starved": Result(
        0, "unknown", totals=Totals(faults=1, answered=1), checks=PASSED_CHECKS, code="starved"
    ),
    "stall": Result(
        0, "unknown", totals=Totals(faults=1, answered=1), checks=PASSED_CHECKS, code="unconfirmed-stall"
    ),
    "failure": Result(0, "invalid", signature=SIGNATURE, broken=("linearizable",)),
}


@pytest.mark.parametrize(
    ("tries", "verdict"),
    [
        ("small small", "valid"),
        ("pass undecided small", "valid"),
        ("pass undecided", "unknown"),
        ("pass harmless pass", "valid"),
        ("pass harmless", "unknown"),
        ("pass crash pass", "unknown"),
        ("pass failure pass", "invalid"),
        ("pass stall pass", "unknown"),
        ("pass starved pass", "unknown"),
        ("starved failure", "invalid"),
        ("pass starved" + " pass" * 8, "valid"),
    ],
)
@pytest.mark.parametrize("is_shared", [False, True])
def test_the_verdict_of_several_tries(tmp_path, monkeypatch, tries, verdict, is_shared):
    assert replayed(tmp_path, monkeypatch, tries, is_shared).valid == verdict


def test_a_starved_try_is_kept_and_named(tmp_path, monkeypatch):
    subject = replayed(tmp_path, monkeypatch, "pass starved pass")

    assert subject.code == "starved"
    assert [run.name for run in subject.starved.runs] == ["try 2"]
    assert replay.store.discard.call_args_list == [mock.call(Path("pass"))]


def test_an_unconfirmed_stall_is_kept_beside_a_failure(tmp_path, monkeypatch):
    replayed(tmp_path, monkeypatch, "stall failure")

    replay.store.discard.assert_not_called()


def replayed(tmp_path, monkeypatch, tries, is_shared=False):
    """Return a replay that has made exactly these tries. Those that replace a starved one were not requested."""
    failure = corpus.FailureRecord(
        suite="s", signature=SIGNATURE, since="", found_by="", version=corpus.VERSION
    )
    folder, *_ = corpus.save(tmp_path, failure, draw(Config(cluster="local", faults=("kill",)), 1), "")
    results = [TRIES[name] for name in tries.split()]
    runs = map(execution_of, tries.split())
    monkeypatch.setattr(replay, "summarize", mock.Mock(side_effect=results))
    monkeypatch.setattr(replay, "store", mock.Mock())
    monkeypatch.setattr(replay.single_run, "validate_plan", lambda plan: plan)
    subject = replay.Replay(folder, len(results) - tries.count("starved"))

    def all_at_once(plans):
        return ((number, next(runs)) for number in reversed(range(len(list(plans)))))

    assert list(subject.run(lambda _plan: next(runs), all_at_once if is_shared else None)) == results
    return subject


def execution_of(name):
    verdict = TRIES[name].valid
    return mock.Mock(
        run_dir=Path(name), results=mock.Mock(verdict=verdict, valid=JSON_VALID[verdict], interrupted=False)
    )
