"""Records of whole operations are checked on columns, although their indexes do not rise."""

import json
import random

import pytest

from splitbrain.checkers import HistoryError, Op, check_linearizable, model_by_name
from splitbrain.checkers.interpret.files import parse_history
from splitbrain.checkers.linear.columns import from_events
from tests.support.linear_oracle import is_linearizable


def record(rng, client):
    call, f = rng.randint(1, 8), rng.choice(("get", "put", "append"))
    return {
        "ClientId": client,
        "Input": {"Op": f, "Key": "k", "Value": None if f == "get" else rng.choice("ab")},
        "Output": {"Value": rng.choice(("a", "b", "ab")) if f == "get" else None},
        "Call": call,
        "Return": None if client and rng.random() < 0.1 else call + rng.randrange(4),
    }


@pytest.mark.integration
def test_records_on_columns_agree_with_brute_force():
    rng, model, verdicts = random.Random(1), model_by_name("string-kv"), set()
    for _ in range(200):
        text = "".join(json.dumps(record(rng, client)) + "\n" for client in range(6))
        history = parse_history(text.encode())
        assert from_events(history, model) is not None
        expected = "valid" if is_linearizable(history.operations, model) else "invalid"
        assert check_linearizable(history, model).valid == expected, text
        verdicts.add(expected)
    assert len(verdicts) == 2


def test_two_invocations_with_one_index_are_rejected():
    lines = [Op(0, n + 1, 0, kind, "put", "k", "a") for n, kind in enumerate(("invoke", "ok") * 2)]
    with pytest.raises(HistoryError, match="index 0 appears on two lines"):
        check_linearizable(lines, "string-kv")


@pytest.mark.parametrize(("call", "expected"), [(2, "valid"), (3, "invalid")])
def test_one_suspect_key_among_many_with_ties(call, expected):
    """The get misses a put. That is a violation unless it is invoked at the time at which the put returns."""
    events = [(1, 0, "invoke", "put", "k", "a"), (2, 0, "ok", "put", "k", "a")]
    events += [(call, 1, "invoke", "get", "k", None), (4, 1, "ok", "get", "k", "")]
    for n in range(1_000):
        events += [(5 + n, 0, "invoke", "put", n % 50, "a"), (6 + n, 0, "ok", "put", n % 50, "a")]
    verdict = check_linearizable([Op(index, *event) for index, event in enumerate(events)], "string-kv")
    assert (verdict.valid, verdict.operations, verdict.keys) == (expected, 1_002, 51)
