"""The operations that a counterexample prints are invalid when checked alone, however long the history before them."""

import random
import re

import pytest

from splitbrain.checkers import History, Op, check_linearizable, model_by_name
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import freeze
from splitbrain.checkers.models import MODELS
from splitbrain.checkers.models.effects import Inconsistent
from splitbrain.checkers.models.protocol import misfit
from tests.support import linear_oracle as oracle
from tests.support.revision_histories import MemoryStore, Workload, with_false_revision
from tests.tiers import cases

ROWS_MAX = 14  # a longer table may be abridged
VALUES = (1, 2, 3)
SUBSETS = ([], [1], [2], [3], [1, 2], [1, 3], [2, 3], [1, 2, 3])


def updates(f, values=VALUES):
    return [(f, value, value) for value in values]


def reads(f, values=(None, *VALUES)):
    return [(f, None, value) for value in values]


def calls_of(name, state):
    """Candidates (f, argument, result), of which the model allows some in this state."""
    register = updates("write") + reads("read")
    lock = updates("acquire", "ab") + updates("release", "ab")
    match name:
        case "register" | "revision-register":
            return register
        case "cas-register" | "etcd-register" | "kv":
            return register + updates("cas", [[old, new] for old in VALUES for new in VALUES])
        case "kv-with-results":
            return reads("read") + [("write", value, state) for value in VALUES]
        case "revision-kv":
            return updates("put") + reads("get")
        case "multi-register" | "strict-multi-register":
            return updates("txn", [[[f, key, n]] for f in ("read", "write") for key in "xy" for n in VALUES])
        case "string-kv":
            return updates("put", "a") + updates("append", "bc") + reads("get", [state])
        case "versioned-kv":
            versions = [[value, version] for value in (1, 2) for version in range(40)]
            return [("versioned-put", pair, True) for pair in versions] + reads("get", versions)
        case "mutex":
            return updates("acquire", [None]) + updates("release", [None])
        case "semaphore":
            return updates("acquire", [1]) + updates("release", [1])
        case "owned-mutex" | "reentrant-mutex":
            return lock
        case "lease":
            return [("acquire", None, state[0] + 1), *updates("release", [state[0]])]
        case "fenced-mutex" | "reentrant-fenced-mutex":
            return lock[2:] + [("acquire", owner, (state.highest or 0) + n) for owner in "ab" for n in (0, 1)]
        case "counter":
            return updates("add", [1]) + updates("subtract", [1]) + reads("read", [state or 0])
        case "add-and-get" | "get-and-add":
            return [("add", n, (state or 0) + after) for n in (1, -1) for after in (0, n)]
        case "append-list":
            return updates("append", "ab") + reads("read", [list(state or ())])
        case "fifo-queue" | "priority-queue" | "unordered-queue":
            return updates("enqueue") + 3 * reads("dequeue")
        case "stack":
            return updates("push") + 3 * reads("pop")
        case "set":
            return updates("add") + updates("remove") + 3 * reads("read", SUBSETS)
        case "set-with-results":
            return [(f, n, result) for f in ("add", "remove") for n in VALUES for result in (True, False)]
    pytest.fail(f"list the operations of model {name}")


def history_of(calls, overlaps=()):
    """One process for each call. A call whose position is in `overlaps` returns after the next one has begun."""
    events = []
    for n, (f, argument, result) in enumerate(calls):
        events += [
            (4 * n, n, "invoke", f, argument),
            (4 * n + (6 if n in overlaps else 1), n, "ok", f, result),
        ]
    return History.of(
        [
            Op(index, time + 1, n, kind, f, None if f == "txn" else "x", value)
            for index, (time, n, kind, f, value) in enumerate(sorted(events))
        ]
    )


def history_with_rollback(rng, name, length):
    """A correct object that returns to an earlier state shortly before the end."""
    model = model_by_name(name)
    states, calls = [model.initial()], []
    for n in range(length):
        state = rng.choice(states) if n == length - 6 else states[-1]
        candidates = calls_of(name, state)
        for f, argument, result in rng.sample(candidates, len(candidates)):
            operation = Operation(
                n, f, None if f == "txn" else "x", freeze(argument), freeze(result), "ok", 0, 1, 0
            )
            if not misfit(model, operation) and not isinstance(
                after := model.step(state, operation), Inconsistent
            ):
                states.append(after)
                calls.append((f, argument, result))
                break
    return history_of(calls, set(rng.sample(range(length), length // 4)))


def printed(verdict):
    return [
        int(index) for index in re.findall(r"(?m)^  \[(\d+)[.\d]*\] +process", "\n".join(verdict.evidence))
    ]


@pytest.mark.parametrize(("length", "count"), cases([(30, 3), (60, 20), (400, 4)], default=[(30, 3)]))
@pytest.mark.parametrize("name", MODELS)
@pytest.mark.parametrize("forces_shortcuts", [False, True])
def test_the_printed_operations_are_invalid_by_brute_force(
    name, length, count, forces_shortcuts, monkeypatch
):
    if forces_shortcuts:
        monkeypatch.setattr("splitbrain.checkers.linear.check.SHORT_HISTORY_MAX", 0)
        monkeypatch.setattr("splitbrain.checkers.linear.check._EXPLAINED_WHOLE_MAX", 0)
    model = model_by_name(name)
    for seed in range(40 * count):
        history = history_with_rollback(random.Random(f"{name} {seed}"), name, length)
        verdict = check_linearizable(history, model, algorithm=("auto", "search")[seed % 2])
        if verdict.valid != "invalid":
            continue
        rows, text = printed(verdict), "\n".join((f"seed {seed}", *verdict.evidence))
        shown = [operation for operation in history.operations if operation.invoke_index in rows]
        assert not oracle.is_linearizable(shown, model), text
        assert rows == list(verdict.proof) or len(verdict.proof) > ROWS_MAX, text
        assert list(verdict.proof) == [box.index for box in verdict.figure.boxes], text
        count -= 1
        if not count:
            return
    pytest.fail("too few histories were invalid")


def counts_with_rollback(rng, name, length):
    total, calls = 0, []
    for n in range(length):
        total = rng.choice((0, total // 2)) if n == length - 6 else total
        result = {"counter": 1, "get-and-add": total, "add-and-get": total + 1}[name]
        calls.append(rng.choice([("read", None, total), ("add", 1, result)]))
        total += calls[-1][0] == "add"
    return history_of(calls, set(rng.sample(range(length), length // 4)))


def history_with_false_revision(rng, name, length):
    workload = Workload(length, timeout_share=0.1, has_transactions=name == "revision-kv")
    return History.of(with_false_revision(rng, workload.record(rng, MemoryStore(1))))


@pytest.mark.integration
@pytest.mark.parametrize("count", cases([25, 500], default=[25]))
@pytest.mark.parametrize(
    ("name", "shortcut", "generate"),
    [
        *((name, "counts", counts_with_rollback) for name in ("counter", "add-and-get", "get-and-add")),
        *((name, "revisions", history_with_false_revision) for name in ("revision-register", "revision-kv")),
        *((name, "intervals", history_with_rollback) for name in ("register", "kv")),
    ],
)
def test_each_shortcut_gives_a_proof(name, shortcut, generate, count, monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.linear.check.SHORT_HISTORY_MAX", 0)
    model, algorithms = model_by_name(name), set()
    for seed in range(count):
        history = generate(random.Random(seed), name, 10 + seed % 20)
        verdict = check_linearizable(history, model)
        if verdict.valid == "invalid":
            algorithms.update(verdict.algorithm.split("+"))
            proof = [operation for operation in history.operations if operation.invoke_index in verdict.proof]
            assert not oracle.is_linearizable(proof, model), (seed, verdict.evidence)
    assert shortcut in algorithms


def test_the_operations_that_force_the_starting_value_are_shown():
    calls = (
        15 * (updates("write", [1]) + reads("read", [1]))
        + updates("write", [7, 8])
        + reads("read", [7, 7, 8])
    )
    verdict = check_linearizable(history_of(calls, {30}), "etcd-register")
    assert printed(verdict) == [60, 61, 66, 68]
    assert any(arrow.in_circle for arrow in verdict.figure.arrows)


def test_a_counter_shows_its_last_read_and_the_updates_since():
    calls = updates("add", 20 * [1]) + reads("read", [20]) + updates("add", [1, 2]) + reads("read", [99])
    assert printed(check_linearizable(history_of(calls), "counter")) == [40, 42, 44, 46]


def test_a_counterexample_that_was_not_built_is_not_confirmed():
    history = history_of(updates("write") + reads("read", [1]))
    confirmation = check_linearizable(history, "register", explain=False, confirm="all").confirmation
    assert (confirmation.confirmed_keys, confirmation.counterexample) == (1, None)
