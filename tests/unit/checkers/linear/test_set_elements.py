"""The elements of a set are checked one by one, unless an operation involves them all."""

import random
from collections import Counter

import pytest

from splitbrain import Budget, check
from splitbrain.checkers import check_linearizable, model_by_name
from splitbrain.checkers.interpret.in_memory import history_of
from tests.support.linear_oracle import is_linearizable


def records(rng, count, elements, reach, fs=("add", "remove", "contains")):
    """Overlapping operations of a correct set, whose updates return whether they changed it."""
    held, rows = set(), []
    for turn in range(reach, reach + count):
        f, element = rng.choice(fs), rng.randrange(elements)
        row = {"f": f, "start": 10 * turn - rng.randrange(reach), "end": 10 * turn + rng.randrange(reach)}
        if f == "size":
            row["result"] = len(held)
        else:
            row |= {"value": element, "result": (element in held) != (f == "add")}
        if f == "add":
            held.add(element)
        elif f == "remove":
            held.discard(element)
        rows.append(row)
    return rows


@pytest.mark.parametrize("algorithm", ["auto", "search"])
def test_a_busy_set_needs_few_steps(algorithm):
    rows = records(random.Random(1), 2000, elements=100, reach=300)
    options = {"budget": Budget(configurations=100_000), "algorithm": algorithm}
    assert check_linearizable(history_of(rows), "set-with-results", **options).valid == "valid"


def test_the_counterexample_has_one_element():
    rows = records(random.Random(1), 200, elements=5, reach=30)
    rows += [{"f": "add", "value": 77, "result": True, "start": at, "end": at + 5} for at in (500, 900)]
    verdict = check(rows, "set-with-results")
    assert verdict.valid == "invalid"
    shown = [line for line in verdict.evidence if " process " in line]
    assert ["add 77" in line for line in shown] == [True, True]


@pytest.mark.parametrize("fs", [("add", "remove", "contains"), ("add", "remove", "size")])
def test_short_histories_agree_with_the_oracle(fs):
    verdicts = Counter()
    for seed in range(100):
        rng = random.Random(seed)
        rows = records(rng, 8, elements=3, reach=20, fs=fs)
        rng.choice(rows)["end"] = None
        changed = rng.choice(rows)
        changed["result"] = rng.randrange(3) if changed["f"] == "size" else rng.random() < 0.5
        history = history_of(rows)
        is_valid = is_linearizable(history.operations, model_by_name("set-with-results"))
        verdicts[is_valid] += 1
        assert check_linearizable(history, "set-with-results").valid == ("valid" if is_valid else "invalid")
    assert min(verdicts[True], verdicts[False]) > 15
