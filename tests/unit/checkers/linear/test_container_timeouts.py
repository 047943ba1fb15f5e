"""Queues with indeterminate dequeues, and sets with removes, against brute force and at full size."""

import random

import pytest

from splitbrain.checkers import History, Op, check_linearizable, model_by_name
from splitbrain.checkers.linear.containers import decide, shortage, smallest
from tests.support.linear_oracle import is_linearizable

EXACT = ("fifo-queue", "unordered-queue", "set")


def perform(rng, name, contents, fresh, elements):
    """Apply a random operation to `contents`, and return its name, argument and result."""
    if name == "set":
        f, element = rng.choice(("add", "remove", "contains", "read")), rng.randrange(elements)
        if f == "read":
            return f, None, list(contents)
        if f == "contains":
            return f, element, element in contents
        contents[:] = [one for one in contents if one != element] + [element] * (f == "add")
        return f, element, element
    put, take = ("push", "pop") if name == "stack" else ("enqueue", "dequeue")
    if rng.random() < 0.45:
        contents.append(fresh)
        return put, fresh, fresh
    return take, None, contents.pop(-1 if name == "stack" else 0) if contents else None


def simulate(rng, name, count, *, timeouts, losses=0.0, elements=3):
    """The history of an object that loses a value before the share `losses` of its operations."""
    contents, events, width = [], [], rng.choice((1, 3, 6))
    for n in range(count):
        if contents and rng.random() < losses:
            contents.pop(rng.randrange(len(contents)))
        is_open = rng.random() < timeouts
        target = list(contents) if is_open and rng.random() < 0.5 else contents
        f, argument, result = perform(rng, name, target, n + 1, elements)
        events.append((n - width * rng.random(), n, "invoke", f, None, argument))
        if not is_open:
            events.append((n + width * rng.random(), n, "ok", f, None, result))
    return History.of([Op(n, n + 1, *event[1:]) for n, event in enumerate(sorted(events))])


@pytest.mark.integration
@pytest.mark.parametrize("name", [*EXACT, "stack", "priority-queue"])
@pytest.mark.parametrize("histories", [120, pytest.param(3000, marks=pytest.mark.long)])
def test_verdicts_and_counterexamples_agree_with_brute_force(name, histories):
    model, verdicts = model_by_name(name), set()
    for seed in range(histories):
        rng = random.Random(seed)
        count = rng.randint(4, 18 if name == "set" else 11)
        operations = simulate(rng, name, count, timeouts=0.2, losses=0.4, elements=1 + seed % 3).operations
        found = decide(operations, model)
        if found is None and name not in EXACT:
            continue
        assert found.valid == is_linearizable(operations, model), seed
        verdicts.add(found.valid)
        if not found.valid:
            part, _ = (shortage if found.lacks_takes else smallest)(operations, model, found)
            assert not is_linearizable(part, model), seed
    assert verdicts == {True, False}


@pytest.mark.parametrize("name", EXACT)
@pytest.mark.parametrize(("losses", "expected"), [(0, "valid"), (0.1, "invalid")])
def test_long_histories_need_no_general_search(name, losses, expected):
    history = simulate(random.Random(0), name, 1000, timeouts=0.02, losses=losses, elements=50)
    verdict = check_linearizable(history, name)
    assert (verdict.valid, verdict.algorithm) == (expected, "containers")
