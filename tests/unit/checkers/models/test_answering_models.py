"""Models that use owners, versions and the results of changes."""

from __future__ import annotations

import itertools
import random
from collections import Counter

import pytest

from splitbrain.checkers import History, HistoryError, Op, check_linearizable, model_by_name
from splitbrain.checkers.models.effects import Inconsistent

A, R, PUT = "acquire", "release", "versioned-put"


def in_a_row(rows):
    """Operations ``(process, f, argument, result)`` one after another; the result ``...`` is a timeout."""
    lines = []
    for process, f, argument, result in rows:
        ending = ("info", None) if result is ... else ("ok", result)
        lines.append(Op(len(lines), 0, process, "invoke", f, None, argument))
        lines.append(Op(len(lines), 0, process, ending[0], f, None, ending[1]))
    return History(lines)


@pytest.mark.parametrize(
    ("model", "start", "right", "wrong"),
    [
        ("owned-mutex", [(0, A, "a", None)], (1, R, "a", None), (0, R, "b", None)),
        ("owned-mutex", [(0, A, None, None)], (0, R, None, None), (1, R, None, None)),
        ("owned-mutex", [(0, A, "a", ...)], (1, R, "a", None), (1, R, "b", None)),
        ("reentrant-mutex", [(0, A, None, None)], (0, A, None, None), (1, A, None, None)),
        (
            "reentrant-mutex",
            [(0, A, "a", None)] * 2 + [(0, R, "a", None)],
            (0, R, "a", None),
            (1, A, "b", None),
        ),
        ("fenced-mutex", [(0, A, None, 5), (0, R, None, None)], (1, A, None, 6), (1, A, None, 5)),
        ("fenced-mutex", [(0, A, None, 5)], (1, R, 5, None), (0, R, 4, None)),
        (
            "fenced-mutex",
            [(0, A, None, 5), (0, R, 5, None), (1, A, None, ...)],
            (2, R, 6, None),
            (2, R, 5, None),
        ),
        ("reentrant-fenced-mutex", [(0, A, None, 5)], (0, A, None, 5), (0, A, None, 6)),
        ("add-and-get", [(0, "add", 2, 2), (1, "add", 5, ...)], (0, "subtract", 1, 6), (0, "add", 1, 2)),
        ("get-and-add", [(0, "add", 2, 0)], (0, "add", 1, 2), (0, "add", 1, 3)),
        ("set", [(0, "add", 1, 1)], (0, "contains", 2, False), (0, "contains", 1, False)),
        ("kv-with-results", [(0, "put", 1, None)], (1, "put", 2, 1), (1, "put", 2, None)),
        ("kv-with-results", [(0, "put", 1, ...)], (1, "delete", None, 1), (1, "delete", None, 2)),
        ("kv-with-results", [(0, "put", 1, "ok")], (1, "delete", None, True), (1, "delete", None, False)),
        (
            "fifo-queue",
            [(0, "enqueue", 1, 1), (0, "enqueue", 2, 2)],
            (1, "peek", None, 1),
            (1, "peek", None, 2),
        ),
        ("stack", [(0, "push", 5, 5), (0, "size", None, 1)], (1, "pop", None, 5), (1, "pop", None, None)),
        ("unordered-queue", [(0, "enqueue", 1, ...)], (1, "size", None, 1), (1, "size", None, 2)),
        ("set", [(0, "add", 1, 1), (0, "add", 1, 1)], (1, "size", None, 1), (1, "size", None, 2)),
        ("set-with-results", [(0, "add", 1, True)], (0, "add", 1, False), (0, "remove", 2, True)),
        ("versioned-kv", [(0, PUT, ["a", 0], True)], (0, PUT, ["b", 0], False), (0, PUT, ["b", 0], True)),
        ("versioned-kv", [(0, PUT, ["a", 0], ...)], (1, "get", None, ["a", 1]), (1, "get", None, ["a", 2])),
        ("versioned-kv", [(0, PUT, ["a", 1], "maybe")], (1, "get", None, None), (1, "get", None, ["a", 2])),
    ],
)
def test_a_right_and_a_wrong_answer(model, start, right, wrong):
    assert check_linearizable(in_a_row([*start, right]), model, confirm="all").valid == "valid"
    verdict = check_linearizable(in_a_row([*start, wrong]), model, confirm="all")
    assert (verdict.valid, verdict.has_disagreement) == ("invalid", False)
    assert "could not be built" not in str(verdict.evidence)


@pytest.mark.parametrize(
    ("model", "row"),
    [
        ("fenced-mutex", (0, A, None, None)),
        ("set", (0, "contains", 5, 5)),
        ("versioned-kv", (0, PUT, "a", True)),
    ],
)
def test_an_operation_without_what_the_model_needs_is_refused(model, row):
    with pytest.raises(HistoryError, match=r"must return|needs"):
        check_linearizable(in_a_row([row]), model)


class LockOfProcesses:
    """A user's model that looks at the process and does not declare it."""

    name = "lock-of-processes"

    def initial(self):
        return -1

    def step(self, state, operation):
        if operation.f == A:
            return operation.process if state == -1 else Inconsistent("it was held")
        return -1 if state == operation.process else Inconsistent("it was not the holder")


def random_locking(rng):
    lines, running = [], {}
    for _ in range(rng.randint(4, 11)):
        process = rng.randrange(3)
        if process in running:
            lines.append(Op(len(lines), 0, process, rng.choice(["ok", "ok", "info"]), running.pop(process)))
        else:
            running[process] = rng.choice([A, A, R])
            lines.append(Op(len(lines), 0, process, "invoke", running[process]))
    return History(lines)


def fits_some_order(operations, model):
    """Brute force: every order of the answered operations and of any of the others."""
    for size in range(len(operations) + 1):
        for order in itertools.permutations(operations, size):
            is_whole = all(one in order for one in operations if one.ret is not None)
            if is_whole and not any(
                b.ret is not None and b.ret < a.call for a, b in itertools.combinations(order, 2)
            ):
                state = model.initial()
                for operation in order:
                    state = state if isinstance(state, Inconsistent) else model.step(state, operation)
                if not isinstance(state, Inconsistent):
                    return True
    return False


@pytest.mark.integration
@pytest.mark.parametrize(
    "model", [model_by_name("owned-mutex"), model_by_name("reentrant-mutex"), LockOfProcesses()]
)
def test_searches_tell_processes_apart(model):
    seen = Counter()
    for seed in range(120):
        history = random_locking(random.Random(seed))
        expected = "valid" if fits_some_order(history.operations, model) else "invalid"
        for algorithm in ("auto", "jit-bfs", "graph"):
            assert check_linearizable(history, model, algorithm=algorithm, explain=False).valid == expected, (
                seed
            )
        seen[expected] += 1
    assert min(seen["valid"], seen["invalid"]) > 20
