"""The compiled searches against the oracle and against the plain ones."""

import math
import random

import pytest

from splitbrain.checkers import Budget, History, Op, check_linearizable, linear, model_by_name
from splitbrain.checkers.linear.compiled_search import CompiledSearcher, explore
from splitbrain.checkers.linear.problem import compile_problem
from splitbrain.checkers.linear.search import Levels, Meter, Searcher
from splitbrain.checkers.linear.witness import replay, verify
from tests.support.linear_oracle import is_linearizable
from tests.tiers import cases


def random_operations(rng, count, clients, info, values, *, broken):
    """Lines of one correct register with few values; perhaps one answer is exchanged."""
    state, lines, open_, process, made = 0, [], {}, 0, 0
    while made < count or open_:
        if made < count and len(open_) < clients and (not open_ or rng.random() < 0.6):
            f = rng.choice(("read", "write", "cas"))
            value = {
                "read": None,
                "write": rng.randrange(values),
                "cas": [rng.randrange(values) for _ in "ab"],
            }[f]
            open_[process] = [f, value, None]
            lines.append(Op(len(lines), 0, process, "invoke", f, None, value))
            process, made = process + 1, made + 1
            continue
        at = rng.choice(list(open_))
        f, value, answer = open_[at]
        lost = rng.random() < info
        if answer is None and (not lost or rng.random() < 0.5):
            if f == "read":
                answer = ("ok", state)
            elif f == "write":
                state, answer = value, ("ok", value)
            elif state == value[0]:
                state, answer = value[1], ("ok", value)
            else:
                answer = ("fail", value)
            open_[at][2] = answer
            if rng.random() < 0.5:
                continue
        if lost:
            lines.append(Op(len(lines), 0, at, "info", f, None, None))
        elif answer is None:
            continue
        else:
            error = "mismatch" if answer[0] == "fail" else None
            lines.append(Op(len(lines), 0, at, answer[0], f, None, answer[1], error))
        del open_[at]
    reads = [n for n, op in enumerate(lines) if op.type == "ok" and op.f == "read"]
    if broken and reads:
        n = rng.choice(reads)
        lines[n] = Op(n, 0, lines[n].process, "ok", "read", None, rng.randrange(values))
    return lines


def meter(configurations=10**5):
    return Meter(configurations, 10**9, math.inf)


@pytest.mark.integration
@pytest.mark.parametrize("seeds", cases([500, 3_000], default=[500]))
def test_compiled_searches_agree(seeds):
    """Both orders, small histories against the oracle and larger ones against the plain searches."""
    verdicts = []
    for seed in range(seeds):
        rng = random.Random(f"compiled {seed}")
        model = model_by_name(rng.choice(("cas-register", "etcd-register")), 0)
        small = seed % 50 > 0
        lines = random_operations(
            rng,
            rng.randint(1, 11) if small else rng.randint(40, 160),
            rng.randint(1, 6) if small else rng.choice((4, 9, 70)),
            rng.choice((0, 0.1, 0.4)) if small else rng.choice((0, 0.02)),
            rng.randint(2, 4),
            broken=rng.random() < 0.6,
        )
        history = linear.problem.groups_of(History.of(lines), model).get(None, [])
        problem = compile_problem(history, model)
        if small:
            expected = is_linearizable(history, model)
        else:
            outcomes = [getattr(Searcher(problem, meter(3_000)), order)() for order in ("dfs", "bfs")]
            assert outcomes[0].valid == outcomes[1].valid or None in (outcomes[0].valid, outcomes[1].valid)
            expected = outcomes[0].valid if outcomes[0].valid is not None else outcomes[1].valid
        verdicts.append(expected)
        searcher = CompiledSearcher(problem)
        for order in ("dfs", "bfs"):
            outcome = searcher.run(order, meter(), 10**5)
            assert None in {outcome.valid, expected} or outcome.valid is expected, f"{order}, seed {seed}"
            assert outcome.valid is not None or not small
            if outcome.valid:
                verify(replay(problem, Levels(problem), outcome.trail), history, model)
    assert 1 / 6 < sum(map(bool, verdicts)) / seeds < 29 / 30


def test_a_hard_history_end_to_end(monkeypatch):
    """What the first pass cannot decide goes to the compiled search; a no is explained, a yes verified."""
    monkeypatch.setattr(linear.check, "_INTERPRETED_STEPS", 50)
    rng = random.Random(7)
    lines = random_operations(rng, 1_500, 12, 0.01, 5, broken=False)
    verdict = check_linearizable(lines, model_by_name("cas-register", 0), algorithm="search")
    assert verdict.valid == "valid"
    last = len(lines)
    lines += [Op(last, 0, 10**6, "invoke", "read"), Op(last + 1, 0, 10**6, "ok", "read", None, 99)]
    verdict = check_linearizable(lines, model_by_name("cas-register", 0), algorithm="search")
    assert verdict.valid == "invalid"
    assert any("read -> 99" in line for line in verdict.evidence)
    assert len(verdict.evidence) <= 20


def test_budgets_of_the_compiled_search(monkeypatch):
    """Running out is unknown here too, and names what ran out."""
    monkeypatch.setattr(linear.check, "_INTERPRETED_STEPS", 50)
    lines = random_operations(random.Random(7), 1_500, 12, 0.01, 5, broken=False)
    verdict = check_linearizable(lines, model_by_name("cas-register", 0), budget=Budget(configurations=500))
    assert verdict.valid == "unknown"
    assert "reached its limit of 500 steps. It stopped at history index" in verdict.cause


def test_a_slow_model_is_not_explored_for_ever():
    """An object of endless states is given up by size or by time, and the search calls the model instead."""
    lines = [
        Op(n, 0, n // 2, kind, "append", None, value)
        for n, (kind, value) in enumerate((kind, value) for value in "ab" for kind in ("invoke", "ok"))
    ]
    problem = compile_problem(History.of(lines).operations, model_by_name("append-list"))
    assert explore(problem, cells_max=50) is None
    assert explore(problem, until_s=0) is None
    assert CompiledSearcher(problem, until_s=0).search(Meter(100, 1 << 20, float("inf"))).valid is True
