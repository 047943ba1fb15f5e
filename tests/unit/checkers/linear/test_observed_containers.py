"""Queues and stacks with `size` and `peek`."""

import random
from collections import Counter

import pytest

from splitbrain import Budget, check
from splitbrain.checkers import check_linearizable, model_by_name
from splitbrain.checkers.interpret.in_memory import history_of
from tests.support.linear_oracle import is_linearizable

NEXT = {"fifo-queue": lambda held: held[0], "stack": lambda held: held[-1], "priority-queue": min}


def records(rng, model, count, reach=20):
    """Overlapping operations of a correct container."""
    put, take = ("push", "pop") if model == "stack" else ("enqueue", "dequeue")
    held, rows = [], []
    for turn, value in enumerate(rng.sample(range(count), count), reach):
        f, first = rng.choice((put, put, take, take, "size", "peek")), NEXT[model](held) if held else None
        row = {"f": f, "start": 10 * turn - rng.randrange(reach), "end": 10 * turn + rng.randrange(reach)}
        rows.append(row | ({"value": value} if f == put else {"result": len(held) if f == "size" else first}))
        held = [*held, value] if f == put else [one for one in held if (f, one) != (take, first)]
    return rows


@pytest.mark.parametrize("model", NEXT)
def test_a_long_history_is_decided_in_few_steps(model):
    rows, budget = records(random.Random(1), model, 600), Budget(configurations=100_000)
    assert check(rows, model, budget=budget).valid == "valid"
    next(row for row in rows[500:] if row["f"] == "size")["result"] += 9
    verdict = check_linearizable(history_of(rows), model, budget=budget)
    assert (verdict.valid, "while the size was" in str(verdict.evidence)) == ("invalid", True)


@pytest.mark.integration
@pytest.mark.parametrize("model", NEXT)
@pytest.mark.parametrize("seed", range(3))
def test_many_concurrent_operations_need_few_steps(model, seed):
    rows = records(random.Random(seed), model, 2000, reach=60)
    rows = [row for row in rows if row["f"] != "peek"]
    assert check(rows, model, budget=Budget(configurations=200_000)).valid == "valid"


@pytest.mark.parametrize("seed", range(3))
def test_peeks_guide_the_search_of_a_long_queue(seed):
    rng, held, rows = random.Random(seed), [], []
    for turn in range(50, 1050):
        [f] = rng.choices(("enqueue", "dequeue", "peek"), (5, 4, 1))
        row = {"f": f, "start": 10 * turn - rng.randrange(25), "end": 10 * turn + rng.randrange(25)}
        if f == "enqueue":
            row["value"] = turn
            held.append(turn)
        else:
            row["result"] = held[0] if held else None
        if f == "dequeue":
            del held[:1]
        rows.append(row)
    assert check(rows, "fifo-queue", budget=Budget(configurations=100_000)).valid == "valid"


@pytest.mark.integration
@pytest.mark.parametrize("model", NEXT)
def test_short_histories_agree_with_the_oracle(model, monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.linear.check.SHORT_HISTORY_MAX", 0)
    verdicts = Counter()
    for seed in range(150):
        rng = random.Random(seed)
        rows = records(rng, model, 8)
        rng.choice(rows)["end"] = None
        rng.choice([row for row in rows if "result" in row])["result"] = rng.randrange(3)
        history = history_of(rows)
        expected = "valid" if is_linearizable(history.operations, model_by_name(model)) else "invalid"
        assert check_linearizable(history, model, explain=False).valid == expected, seed
        verdicts[expected] += 1
    assert min(verdicts["valid"], verdicts["invalid"]) > 20
