"""For each built-in model, no way of asserting passes a recorded history in which one observation is false."""

from __future__ import annotations

import contextlib
import json
import random

import pytest

from splitbrain import HistoryError, check
from splitbrain.checkers.models import MODELS, model_by_name
from splitbrain.checkers.models.protocol import misfit
from splitbrain.checkers.models.registers import LENIENT_MODELS
from splitbrain.harness.testing.recorder_fixture import PathClaims, Recorders
from tests.support.linear_oracle import is_linearizable

UNSET, UNDECODABLE = object(), object()


def round_of(name, values):
    """Return an update with the last of the values and an observation, each as ``(f, argument, result)``."""
    value, count, total = values[-1], len(values), sum(values)
    write, add, release = ("write", value, UNSET), ("add", value, UNSET), ("release", None, UNSET)
    rounds = {
        "multi-register": [
            ("txn", [["write", "x", value]], [["write", "x", value]]),
            ("txn", [["read", "x", None]], [["read", "x", value]]),
        ],
        "string-kv": [("put", str(value), UNSET), ("get", None, str(value))],
        "versioned-kv": [("versioned-put", [value, count - 1], True), ("get", None, [value, count])],
        "counter": [add, ("read", None, total)],
        "add-and-get": [("read", None, total - value), ("add", value, total)],
        "get-and-add": [("add", value, total - value), ("read", None, total)],
        "set": [add, ("read", None, values)],
        "set-with-results": [("add", value, True), ("read", None, values)],
        "append-list": [("append", value, UNSET), ("read", None, values)],
        "queue": [("enqueue", value, UNSET), ("dequeue", None, value)],
        "stack": [("push", value, UNSET), ("pop", None, value)],
        "fenced-mutex": [release, ("acquire", None, total)][count == 1 :],
        "lease": [("acquire", None, total)],
        **dict.fromkeys(("mutex", "semaphore"), [release, ("acquire", None, True)][count == 1 :]),
    }
    return next(
        (steps for end, steps in rounds.items() if name.endswith(end)), [write, ("read", None, value)]
    )


def record(recorder, operations):
    for f, argument, result in operations:
        with contextlib.suppress(json.JSONDecodeError), recorder.operation(f, key="k", value=argument) as op:
            if result is not UNSET:
                op.result = json.loads('{"half') if result is UNDECODABLE else result


def passes(assertion):
    with contextlib.suppress(AssertionError, HistoryError, pytest.fail.Exception):
        result = assertion()
        return result is None or bool(result)
    return False


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 6))])
@pytest.mark.parametrize("name", sorted(MODELS))
def test_a_false_observation_never_passes(name, seed, tmp_path, cli, monkeypatch):
    monkeypatch.setattr("splitbrain.Recorder._write_page", lambda *_: "")  # it would take most of the time
    rng = random.Random(f"{name} {seed}")
    values = rng.sample(range(2, 100), rng.randint(3, 6))
    rounds = [round_of(name, values[: n + 1]) for n in range(len(values))]
    chosen = rng.randrange(1, len(rounds))
    *updates, (f, argument, result) = rounds[chosen]
    stale = [*updates, (f, argument, rng.choice(rounds[:chosen])[-1][2])]
    variants = {
        "true": rounds[chosen],
        # A lock without tokens shows a stale state by accepting a second release.
        "stale": [*updates, *stale] if result is True else stale,
        "lost": [*updates, (f, argument, argument if f == "txn" else False if result is True else None)],
        "undecodable": [*updates, (f, argument, UNDECODABLE)],
    }
    if name == "semaphore":  # it accepts any release
        variants["stale"] = stale[1:]
    for kind, variant in variants.items():
        fixture = Recorders(tmp_path, PathClaims(None, tmp_path))
        recorder = fixture.create(name, path=tmp_path / f"{kind}.jsonl")
        record(
            recorder, [step for steps in (*rounds[:chosen], variant, *rounds[chosen + 1 :]) for step in steps]
        )
        if kind in {"stale", "lost"} and brute_force_accepts(recorder.history(), name):
            assert kind == "lost", "each model must notice a stale value"
            continue
        assert outcomes(recorder, fixture, cli) == [kind == "true"] * 6, kind


def brute_force_accepts(history, name):
    """Null means an absent key here, also for a lenient model. The writes of `round_of` report nothing."""
    model = model_by_name({**LENIENT_MODELS, "kv-with-results": "kv"}.get(name, name))
    operations = history.operations
    return not any(misfit(model, operation) for operation in operations) and is_linearizable(
        operations, model
    )


def outcomes(recorder, fixture, cli):
    """Return whether each public way of asserting passes."""
    assertions = (
        recorder.check,
        lambda: check(recorder.path, strict=True).valid,
        lambda: check(recorder.path, strict=True).assert_valid(),
        recorder.assert_valid,
        fixture.check,
        lambda: cli("check", recorder.path, "--strict").returncode == 0,
    )
    return list(map(passes, assertions))
