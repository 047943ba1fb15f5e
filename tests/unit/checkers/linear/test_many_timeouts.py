"""Long histories with many timeouts get a verdict and a short counterexample, in few search steps."""

import importlib
import math
import random
from collections import Counter
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.checkers import Budget, History, check_linearizable, model_by_name
from splitbrain.checkers.linear import check, compiled_search, excerpts
from splitbrain.checkers.linear.columns import from_events
from splitbrain.checkers.linear.explain.impossibility import failed_search
from splitbrain.checkers.linear.explain.weakening import between
from splitbrain.checkers.linear.problem import Levels, Meter, compile_problem
from splitbrain.checkers.linear.revision_conflicts import find_conflict
from splitbrain.checkers.linear.search import search
from splitbrain.checkers.workloads import sequential
from tests.support import linear_oracle as oracle

pytestmark = pytest.mark.integration


@pytest.fixture
def growth(monkeypatch):
    monkeypatch.syspath_prepend(Path(__file__).parents[4] / "benchmarks")
    module = importlib.import_module("growth")
    monkeypatch.setattr(module.stores, "TIMEOUT_SHARE", 0.015)
    monkeypatch.setitem(
        module.ROWS, "--model revision-kv", module.REVISIONS
    )  # one key, for the general search
    return module


def invalid_history(growth, row, size):
    return History.of(growth.stores.lines(growth.ROWS[row](size), size, is_valid=False))


@pytest.mark.parametrize("algorithm", ["wgl-dfs", "jit-bfs"])
@pytest.mark.parametrize("is_compiled", [False, True])
def test_a_counterexample_leaves_out_timeouts_that_took_effect_earlier(
    growth, monkeypatch, algorithm, is_compiled
):
    monkeypatch.setattr(growth.stores, "LOST_SHARE", 0)
    monkeypatch.setattr(check, "IS_COMPILED", is_compiled)
    monkeypatch.setattr(check, "_INTERPRETED_STEPS", 1)
    history = invalid_history(growth, "--model revision-kv", 3_000)
    assert sum(op.type == "info" for op in history.lines) > 12
    verdict = check_linearizable(history, "revision-kv", algorithm=algorithm, confirm="counterexample")
    assert verdict.valid == "invalid"
    assert len(verdict.proof) < 15
    assert verdict.confirmation.counterexample


@pytest.mark.parametrize("order", ["dfs", "bfs"])
@pytest.mark.parametrize("run_search", [search, partial(compiled_search.search, cells_max=0)])
def test_a_timeout_is_unused_until_the_history_needs_it(growth, monkeypatch, order, run_search):
    monkeypatch.setattr(growth.stores, "TIMEOUT_SHARE", 0.1)
    monkeypatch.setattr(growth.stores, "LOST_SHARE", 0)
    model, history = model_by_name("revision-kv"), invalid_history(growth, "--model revision-kv", 150)
    problem = compile_problem(history.operations, model)
    outcome = run_search(problem, Meter(10**6, 1 << 28, math.inf), [order])
    returns = [problem.ret[index] for index in Levels(problem).rets]
    used = {index: level for index, level in outcome.unused_until.items() if level < outcome.level}
    assert len(used) > 3
    for index, level in used.items():
        others = [operation for operation in problem.operations if operation.invoke_index != index]
        assert failed_search(between(others, -1, returns[level - 1], model), model) is None
        assert failed_search(between(others, -1, returns[level], model), model) is not None


@pytest.mark.parametrize("verdict", ["valid", "invalid"])
@pytest.mark.parametrize("name", ["revision-kv", "add-and-get", "get-and-add", "counter"])
def test_timeouts_without_effect_are_not_tried_in_every_combination(growth, name, verdict):
    size = 6_000
    lines = growth.stores.lines(growth.ROWS[f"--model {name}"](size), size, is_valid=verdict == "valid")
    assert check_linearizable(lines, name, budget=Budget(configurations=10 * size)).valid == verdict


def test_a_key_refutes_a_store_only_if_the_search_does(growth):
    fuzz, refuted = importlib.import_module("linearizability_fuzz"), 0
    for seed in range(2_000):
        history, model = fuzz.random_history(random.Random(seed), "revision-kv")
        if find_conflict(history.operations, model) is not None:
            assert not oracle.is_linearizable(history.operations, model), seed
            refuted += 1
    assert refuted > 15


def test_a_long_string_is_refuted_by_an_excerpt(growth):
    history = invalid_history(growth, "--model string-kv", 6_000)
    verdict = check_linearizable(history, "string-kv", confirm="counterexample")
    assert verdict.valid == "invalid"
    assert "out of 6000 checked" in verdict.evidence[0]
    assert len(verdict.proof) < 15
    assert verdict.confirmation.counterexample


def test_no_excerpt_of_a_linearizable_key_is_refuted(growth, monkeypatch):
    monkeypatch.setattr(excerpts, "MARGIN", 2)
    monkeypatch.setattr(growth.stores, "TIMEOUT_SHARE", 0.05)
    model, size = model_by_name("string-kv"), 700
    history = History.of(growth.stores.lines(growth.stores.Strings(size), size, is_valid=True))
    columns = from_events(history, model)

    def decode(rows):
        return [history.operations[row] for row in rows]

    found = [excerpts.excerpt_around(position, columns, "k", model, decode) for position in columns.call]
    assert sum(map(bool, found)) > size // 2
    assert not any(failed_search(excerpt, model) for excerpt in found if excerpt)


def test_registers_with_unknown_initial_values_are_refuted_without_a_long_search(growth):
    history = invalid_history(growth, "--model multi-register", 3_000)
    verdict = check_linearizable(history, "multi-register", budget=Budget(configurations=2_000))
    assert (verdict.valid, verdict.algorithm) == ("invalid", "dependency graph")


def test_a_long_history_that_is_not_causal_is_not_sequential(growth):
    history = invalid_history(growth, "--checker sequential", 3_000)
    verdict = sequential.check_sequential(history, budget=Budget(configurations=2_000))
    assert (verdict.valid, verdict.checker) == ("invalid", "sequential")
    assert "had overwritten that value" in verdict.evidence[0]


@pytest.mark.parametrize("model", ["", "register"])
def test_the_causal_check_changes_no_verdict_of_sequential(growth, monkeypatch, model):
    """With `register`, a read of null constrains nothing."""
    monkeypatch.setattr(growth.stores, "TIMEOUT_SHARE", 0.2)
    lines = growth.stores.lines(growth.ROWS["--checker sequential"](30), 30, is_valid=True)
    reads = [op for op in lines if (op.type, op.f) == ("ok", "read")]
    seen = Counter()
    for seed in range(150):
        rng = random.Random(seed)
        values = {rng.choice(reads).index: rng.choice(reads).value}
        if seed % 2:
            values[rng.choice(reads).index] = None
        history = History.of([replace(op, value=values.get(op.index, op.value)) for op in lines])
        verdicts = set()
        for events_max in (0, len(lines)):
            monkeypatch.setattr(sequential, "SHORT_EVENTS_MAX", events_max)
            verdicts.add(sequential.check_sequential(history, model=model, explain=False).valid)
        assert len(verdicts) == 1, seed
        seen.update(verdicts)
    assert min(seen["valid"], seen["invalid"]) > 15
