"""The revision models on histories of a store in memory. `tests/system/test_etcd_revisions.py` uses a real etcd."""

import random

import pytest

from splitbrain import check
from splitbrain.checkers import Budget, History, Op, check_linearizable, linearizations, model_by_name
from tests.support.linear_oracle import is_linearizable
from tests.support.revision_histories import (
    MemoryStore,
    Workload,
    is_valid_by_brute_force,
    with_false_revision,
)
from tests.tiers import cases

KINDS = [("revision-register", False), ("revision-kv", False), ("revision-kv", True)]


def in_sequence(*rows):
    events = []
    for f, key, argument, result, revision in rows:
        events.append(Op(len(events), 0, 0, "invoke", f, key, argument))
        events.append(Op(len(events), 0, 0, "ok", f, key, result, revision=revision))
    return History.of(events)


def condition(*compare, holds=True, revision=9):
    return "txn", None, {"compare": [list(compare)]}, {"succeeded": holds, "results": []}, revision


@pytest.mark.parametrize(
    ("rows", "valid"),
    [
        ([condition("k", "mod", "=", 7), ("get", "k", None, "a", 7)], "valid"),
        ([condition("k", "mod", "=", 7), ("get", "k", None, "a", 6)], "invalid"),
        ([condition("k", "mod", ">", 9)], "invalid"),
        ([condition("k", "create", "=", 0)], "invalid"),
        ([condition("k", "version", "=", 3), condition("k", "create", "=", 7)], "valid"),
        ([condition("k", "version", "=", 4), condition("k", "create", "=", 7)], "invalid"),
        ([("put", "j", 1, 1, None), condition("j", "create", "=", 0, revision=None)], "invalid"),
        ([condition("j", "value", "!=", "a", holds=False)], "valid"),
        ([condition("j", "value", "!=", "a", holds=False), condition("j", "value", "!=", "b")], "invalid"),
    ],
)
def test_conditions_reveal_the_initial_store(rows, valid):
    assert check_linearizable(in_sequence(*rows), model_by_name("revision-kv", {"k": "a"})).valid == valid


def test_a_strict_check_accepts_the_revision_of_the_store_in_reads():
    history = in_sequence(("put", "x", 1, 1, 2), ("put", "y", 2, 2, 3), ("get", "x", None, 1, 3))
    assert check(history, "kv", strict=True).valid == "valid"


@pytest.mark.integration
@pytest.mark.parametrize("count", cases([30, 600], default=[30]))
@pytest.mark.parametrize(("name", "has_transactions"), KINDS)
def test_every_entry_point_agrees_with_brute_force(name, has_transactions, count):
    for seed in range(count):
        rng = random.Random(seed)
        workload = Workload(
            6, timeout_share=0.25, has_transactions=has_transactions, has_initial_values=seed % 3 == 0
        )
        model, correct = model_by_name(name, workload.initial(name)), workload.record(rng, MemoryStore(4))
        for events in correct, with_false_revision(rng, correct):
            history = History.of(events)
            expected = events is correct or is_linearizable(history.operations, model)
            for algorithm in "auto", "search", "graph":
                verdict = check_linearizable(history, model, algorithm=algorithm, explain=False)
                assert verdict.valid == ("valid" if expected else "invalid"), (seed, algorithm)
            if name == "revision-kv":
                assert (
                    bool(linearizations(history, model))
                    == is_valid_by_brute_force(events, workload)
                    == expected
                ), seed


@pytest.mark.integration
@pytest.mark.parametrize("seed", cases(range(12), default=[1]))
@pytest.mark.parametrize("keys", [2, 20])
@pytest.mark.parametrize(("name", "has_transactions"), KINDS)
def test_timeouts_need_few_steps(name, has_transactions, keys, seed):
    workload = Workload(
        1500, keys, timeout_share=0.04, has_transactions=has_transactions, has_initial_values=seed % 2
    )
    events = workload.record(random.Random(seed), MemoryStore(1))
    model, budget = model_by_name(name, workload.initial(name)), Budget(configurations=20 * workload.size)
    assert check_linearizable(events, model, budget=budget).valid == "valid"
    assert len(linearizations(events, model, budget=budget)) == (1 if name == "revision-kv" else keys)
