"""The replay of a saved failure passes if no try fails, and most tries are evidence against the failure."""

from unittest import mock

import pytest

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.errors import JSON_VALID
from splitbrain.harness.search.reproduce import corpus, replay
from splitbrain.harness.search.subjects.base import CRASH, Result

SIGNATURE = "linearizable: stale read"
TRIES = {
    "pass": Result(0, "valid", faults=1),
    "small": Result(0, "unknown", faults=1, answered=1, checks={"linearizable": "valid", "harness": "valid"}),
    "undecided": Result(0, "unknown", faults=1),
    "harmless": Result(0, "valid"),
    "crash": Result(
        0, "unknown", signature="harness: crash: boom", broken=(CRASH,), checks={"harness": "unknown"}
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
    ],
)
@pytest.mark.parametrize("is_shared", [False, True])
def test_the_verdict_of_several_tries(tmp_path, monkeypatch, tries, verdict, is_shared):
    failure = corpus.FailureRecord(
        suite="s", signature=SIGNATURE, since="", found_by="", version=corpus.VERSION
    )
    folder, *_ = corpus.save(tmp_path, failure, draw(Config(cluster="local", faults=("kill",)), 1), "")
    results = [TRIES[name] for name in tries.split()]
    runs = (
        mock.Mock(results=mock.Mock(verdict=result.valid, valid=JSON_VALID[result.valid], interrupted=False))
        for result in results
    )
    monkeypatch.setattr(replay, "summarize", mock.Mock(side_effect=results))
    monkeypatch.setattr(replay, "store", mock.Mock())
    monkeypatch.setattr(replay.single_run, "validate_plan", lambda plan: plan)
    subject = replay.Replay(folder, len(results))

    def all_at_once(plans):
        return ((number, next(runs)) for number in reversed(range(len(list(plans)))))

    assert list(subject.run(lambda _plan: next(runs), all_at_once if is_shared else None)) == results
    assert subject.valid == verdict
