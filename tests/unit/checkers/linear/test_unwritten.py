"""Every built-in collection refutes an element that was never added without a search, and refutes nothing else."""

import dataclasses
import random

import pytest

from splitbrain.checkers import History, Op, check_linearizable, model_by_name
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.linear.containers import unwritten
from splitbrain.checkers.models.objects import OBJECTS, Machine
from tests.support.linear_oracle import is_linearizable

#: For each collection, the operation that adds an element, and one that returns elements.
COLLECTIONS = {
    "set": ("add", "read"),
    "set-with-results": ("add", "read"),
    "append-list": ("append", "read"),
    "fifo-queue": ("enqueue", "dequeue"),
    "unordered-queue": ("enqueue", "dequeue"),
    "priority-queue": ("enqueue", "dequeue"),
    "stack": ("push", "pop"),
}
LOOKALIKES = [0, 1, 1.0, True, False, "1", None, [1], [True], [], {}]


def history_of(*calls):
    """Return a sequential history of (f, key, argument, outcome, result)."""
    events = []
    for process, (f, key, argument, outcome, result) in enumerate(calls):
        events.append(Op(len(events), len(events) + 1, process, "invoke", f, key, argument))
        events.append(Op(len(events), len(events) + 1, process, outcome, f, key, result))
    return History.of(events)


def adding(name, element, outcome="ok", key=None):
    return COLLECTIONS[name][0], key, element, outcome, None


def seeing(name, element, key=None):
    f = COLLECTIONS[name][1]
    return f, key, None, "ok", [element] if f == "read" else element


def test_all_collections_are_covered():
    assert {name for name in OBJECTS if model_by_name(name).elements_of} == set(COLLECTIONS)


@pytest.mark.parametrize("name", COLLECTIONS)
def test_the_counterexample_is_the_one_read_and_needs_no_search(name):
    repeated_timeouts = [adding(name, number % 7, "info") for number in range(200)]
    history = history_of(*repeated_timeouts, seeing(name, 99))

    verdict = check_linearizable(history, model_by_name(name, [3]), budget=Budget(configurations=1))

    assert verdict.valid == "invalid"
    assert verdict.configurations == 0
    assert verdict.proof == (400,)
    assert verdict.figure.summary == "process 200 saw 99, which no client had written"


@pytest.mark.parametrize("name", COLLECTIONS)
@pytest.mark.parametrize(
    ("outcome", "key", "initial", "expected"),
    [
        ("ok", "a", None, "valid"),
        ("info", "a", None, "valid"),
        ("fail", "a", None, "invalid"),
        ("fail", "a", [5], "valid"),
        ("ok", "b", None, "invalid"),
    ],
)
def test_what_counts_as_added(name, outcome, key, initial, expected):
    history = history_of(adding(name, 5, outcome, key), seeing(name, 5, "a"))
    assert check_linearizable(history, model_by_name(name, initial)).valid == expected


@pytest.mark.parametrize(("elements", "expected"), [([], "invalid"), ([[]], "valid")])
def test_a_set_that_starts_with_an_empty_list_is_not_empty(elements, expected):
    history = history_of(("read", None, None, "ok", elements))
    assert check_linearizable(history, model_by_name("set", [[]])).valid == expected


def test_a_users_subclass_keeps_its_own_steps():
    class Doubling(Machine):
        def step(self, state, operation, /):
            return (
                state | {2 * operation.argument} if operation.f == "add" else super().step(state, operation)
            )

    built_in = model_by_name("set")
    model = Doubling(*(getattr(built_in, field.name) for field in dataclasses.fields(built_in)))
    assert check_linearizable(history_of(adding("set", 2), seeing("set", 4)), model).valid == "valid"
    assert check_linearizable(history_of(adding("set", 2), seeing("set", 2)), model).valid == "invalid"


def drawn_call(rng, model, values):
    f, value = rng.choice(list(model.steps)), rng.choice(values)
    outcome = rng.choices(("ok", "info", "fail"), (6, 1, 1))[0]
    if f in ("add", "remove", "contains"):
        return f, value, outcome, rng.random() < 0.5
    if f in ("append", "enqueue", "push"):
        return f, value, outcome, None
    results = {"read": rng.sample(values, rng.randrange(3)), "size": rng.randrange(3)}
    return f, None, outcome, results.get(f, rng.choice((value, None)))


def drawn_history(rng, model, values):
    timed = []
    for process in range(rng.randint(1, 6)):
        f, argument, outcome, result = drawn_call(rng, model, values)
        key, start = rng.choice("aaab"), rng.random()
        timed.append((start, process, "invoke", f, key, argument))
        timed.append((start + rng.random(), process, outcome, f, key, result))
    return History.of(Op(index, index + 1, *event[1:]) for index, event in enumerate(sorted(timed)))


@pytest.mark.parametrize("name", COLLECTIONS)
def test_brute_force_agrees(name):
    outcomes = set()
    for seed in range(400):
        rng = random.Random(seed)
        values = [0, 1, 1.0, 2.5] if name == "priority-queue" else rng.sample(LOOKALIKES, 3)
        model = model_by_name(name, rng.sample(values, rng.choice((0, 0, 1))))
        history = drawn_history(rng, model, values)

        verdict = check_linearizable(history, model)

        if history.has_answer():
            assert verdict.valid == ("valid" if is_linearizable(history.operations, model) else "invalid"), (
                seed
            )
            of_one_key = [operation for operation in history.operations if operation.key == "a"]
            outcomes.add((verdict.valid, unwritten(of_one_key, model) is not None))
    assert outcomes == {("valid", False), ("invalid", False), ("invalid", True)}
