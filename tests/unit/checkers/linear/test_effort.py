"""The work that a check spends on a user's model, and on a history that is already known to be invalid."""

import random
import time
import types
from dataclasses import dataclass
from pathlib import Path

import pytest

from splitbrain import Budget, Effect, Inconsistent, Op, check
from splitbrain.checkers import budget, check_linearizable
from splitbrain.checkers.linear import confirmation
from splitbrain.checkers.linear.check import Check
from splitbrain.checkers.models import by_key, effect_of
from splitbrain.checkers.plugins.own_code import module_from_file
from tests.support import linear_oracle as oracle
from tests.tiers import cases


class Total:
    name, by_key = "total", True

    def __init__(self):
        self.calls = 0

    def initial(self):
        return 0

    def step(self, state, operation):
        self.calls += 1
        if operation.f == "add":
            return state + operation.argument
        return state if operation.result == state else Inconsistent("another total")


def in_rounds(*rounds):
    """The operations ``(key, f, argument, result)`` of each round are concurrent."""
    lines = []
    for operations in rounds:
        for kind, part in (("invoke", 2), ("ok", 3)):
            for process, one in enumerate(operations):
                lines.append(Op(len(lines), 0, process, kind, one[1], one[0], one[part]))
    return lines


ADD, WRONG = [("x", "add", 1, None)], [("x", "look", None, -1)]


def test_a_step_runs_once_for_the_search_and_once_for_the_proof():
    model = Total()
    assert check(in_rounds(*[ADD] * 5000), model).valid == "valid"
    assert model.calls < 2.4 * 5000


def test_reads_that_are_not_declared_do_not_multiply_the_search():
    reads = [("x", "look", n, 1) for n in range(20)]
    verdict = check(in_rounds(*[[("x", "look", None, 0)]] * 20, ADD, reads, ADD, WRONG), Total())
    assert (verdict.valid, verdict.configurations < 1000) == ("invalid", True)
    assert "confirmed the counterexample, but not the state" in verdict.confirmation.line()


def test_a_late_mutation_of_the_state_is_caught():
    @dataclass(unsafe_hash=True)
    class Box:
        count: int = 0

    class Mutating(Total):
        def initial(self):
            return Box()

        def step(self, state, _operation):
            state.count += state.count == 700
            return Box(state.count + 1)

    assert "mutated the state" in check(in_rounds(*[ADD] * 800), Mutating()).cause


@pytest.mark.parametrize(
    ("wrong", "cause"), [((1, [], 2), "not hashable"), ((True, 1), "returned (True, 1)")]
)
def test_a_late_result_that_is_no_state_is_caught(wrong, cause):
    class Confused(Total):
        def step(self, state, _operation):
            return wrong if state == 700 else state + 1

    assert cause in check(in_rounds(*[ADD] * 800), Confused()).cause


@pytest.mark.integration
def test_a_hard_key_does_not_delay_the_verdict_on_another():
    hard = [("y", "look", None, -1), *(("y", "add", 1 << n, None) for n in range(16))]
    verdict = check(in_rounds(hard, WRONG), Total())
    assert (verdict.valid, verdict.failing_keys, verdict.unknown_keys) == ("invalid", ('"x"',), ('"y"',))
    assert verdict.configurations < 10_000


@pytest.mark.integration
@pytest.mark.parametrize("stage", [(Check, "_explanation"), (confirmation, "_confirmed")])
def test_explanation_and_confirmation_count_against_the_time_limit(monkeypatch, stage):
    clock = types.SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(time, "process_time", lambda: clock.now_s)

    def spin(*_):
        while True:
            clock.now_s += 1

    monkeypatch.setattr(*stage, spin)
    monkeypatch.setattr(budget, "OVERTIME_S", 0.0)
    verdict = check(in_rounds([("x", "read", None, 1)]), "register", budget=Budget(seconds=0.05))
    assert verdict.valid == "invalid"
    assert "ran out of its budget" in "\n".join(verdict.lines())


class WithoutReads:
    """A built-in model that declares its overwrites, but not its reads."""

    name = "without-reads"

    def __init__(self, model):
        self.by_key, self.initial, self.step = by_key(model), model.initial, model.step
        self.effect = lambda op: (
            Effect.OVERWRITE if effect_of(model, op) is Effect.OVERWRITE else Effect.GENERAL
        )


@pytest.mark.integration
@pytest.mark.parametrize("seeds", cases([150, 15_000], default=[150]))
def test_undeclared_reads_against_brute_force(seeds):
    fuzz = module_from_file(Path(__file__).parents[4] / "benchmarks" / "linearizability_fuzz.py")
    seen = set()
    for seed in range(seeds):
        history, known = fuzz.random_history(
            random.Random(seed), ("kv", "set", "cas-register", "counter")[seed % 4]
        )
        model = WithoutReads(known)
        expected = "valid" if oracle.is_linearizable(history.operations, model) else "invalid"
        for algorithm in ("auto", "wgl-dfs", "jit-bfs"):
            assert check_linearizable(history, model, algorithm=algorithm, explain=False).valid == expected, (
                seed
            )
        seen.add(expected)
    assert seen == {"valid", "invalid"}
