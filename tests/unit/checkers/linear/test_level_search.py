"""The compiled search for hard keys: against brute force, and at its limits."""

import random
import time
from dataclasses import replace

import pytest

from splitbrain.checkers import History, Op, check_linearizable, model_by_name
from splitbrain.checkers.compiled import fast
from splitbrain.checkers.linear import compiled_search
from splitbrain.checkers.linear.compiled_search import CompiledSearcher
from splitbrain.checkers.linear.problem import Levels, Meter, compile_exact, compile_problem, groups_of
from splitbrain.checkers.linear.witness import replay, verify
from tests.support.linear_oracle import is_linearizable
from tests.tiers import cases

_TWICE = ("invoke", "invoke", "ok", "ok")


def random_lines(rng, count, clients, values, silent=0.0):
    """Lines of a register that repeats its values, with lost and refused operations; perhaps one answer is changed."""
    state, lines, open_, process = 0, [], {}, 0
    while count or open_:
        if count and len(open_) < clients and (not open_ or rng.random() < 0.6):
            f = rng.choice(("read", "write", "cas"))
            two = [rng.randrange(values), rng.randrange(values)]
            open_[process] = (f, {"read": None, "write": two[0], "cas": two}[f])
            lines.append(Op(len(lines), len(lines) // 2 + 1, process, "invoke", f, None, open_[process][1]))
            process, count = process + 1, count - 1
            continue
        who = rng.choice(sorted(open_))
        f, value = open_.pop(who)
        kind, result = "ok", value
        if f == "read":
            result = state if rng.random() < 0.95 else rng.randrange(values)
            result = None if silent and rng.random() < silent else result
        elif rng.random() < 0.2:
            kind = "info"
        if f == "write" and (kind == "ok" or rng.random() < 0.5):
            state = value
        elif f == "cas" and state == value[0]:
            state = value[1] if kind == "ok" or rng.random() < 0.5 else state
        elif f == "cas" and kind == "ok":
            kind = "fail"
        error = {"info": "timeout", "fail": "mismatch"}.get(kind)
        lines.append(Op(len(lines), len(lines) // 2 + 1, who, kind, f, None, result, error))
    return lines


def meter(bytes_max=1 << 28, seconds=1000):
    return Meter(10**6, bytes_max, time.process_time() + seconds)


def decide(history, model, orders):
    """The verdict of the search; a linearization is verified."""
    operations = groups_of(history, model).get(None, [])
    problem = compile_problem(operations, model)
    outcome = CompiledSearcher(problem).search(meter(), orders)
    if outcome.valid:
        verify(replay(problem, Levels(problem), outcome.trail), operations, model)
    return outcome.valid


@pytest.mark.integration
@pytest.mark.parametrize("seeds", cases([200, 3_000], default=[200]))
def test_what_fails_from_all_states_fails(monkeypatch, seeds):
    """If no state can pass a window, no order exists; for a register, and through a table."""
    monkeypatch.setattr(compiled_search, "_WINDOW_LEVELS", (1, 2, 4))
    failed, passed = 0, 0
    for seed in range(seeds):
        rng = random.Random(f"window {seed}")
        model = model_by_name(rng.choice(("cas-register", "etcd-register")), 0)
        history = History.of(random_lines(rng, rng.randint(6, 11), rng.randint(2, 5), rng.randint(2, 4)))
        linearizable = is_linearizable(history.operations, model)
        for make_problem in (compile_problem, compile_exact):
            searcher = CompiledSearcher(make_problem(groups_of(history, model).get(None, []), model))
            fails = any(searcher.refute_window(level, meter()) for level in range(searcher.task.levels))
            assert not (fails and linearizable), seed
            failed += fails
            passed += not fails and not linearizable
    assert failed > passed


@pytest.mark.skipif(not fast.installed(), reason="the kernels are not compiled")
def test_a_window_decides_a_long_history_and_is_told(monkeypatch):
    """Two values are seen in two orders at the end; deep first is stopped where it got stuck."""
    lines = []
    for n in range(300):
        lines += [
            Op(4 * n + at, 4 * n + at, at % 2, kind, "write", None, n % 5) for at, kind in enumerate(_TWICE)
        ]
    rows = [(0, "invoke", "write", 8), (1, "invoke", "write", 9)]
    for first, second in ((8, 9), (9, 8)):
        rows += [(2, "invoke", "read", None), (3, "invoke", "read", None)]
        rows += [(2, "ok", "read", first), (3, "ok", "read", second)]
    rows += [(0, "ok", "write", 8), (1, "ok", "write", 9)]
    for who, kind, f, value in rows:
        lines.append(Op(len(lines), len(lines), who, kind, f, None, value))
    history, model = History.of(lines), model_by_name("cas-register", 0)
    turn = CompiledSearcher.run
    monkeypatch.setattr(
        CompiledSearcher,
        "run",
        lambda *arguments: replace(turn(*arguments), valid=None, cause="configurations"),
    )
    monkeypatch.setattr("splitbrain.checkers.linear.check._INTERPRETED_STEPS", 10)
    verdict = check_linearizable(history, model, algorithm="search")
    assert (verdict.valid, verdict.algorithm) == ("invalid", "window")
    assert sum("read -> " in line and ".." in line for line in verdict.evidence) == 4, verdict.evidence
    assert not any("write 3" in line for line in verdict.evidence)


@pytest.mark.parametrize("order", ["dfs", "bfs"])
@pytest.mark.parametrize(("limits", "cause"), [({"bytes_max": 100}, "bytes"), ({"seconds": -1}, "seconds")])
def test_a_search_that_was_stopped_inside_a_level_never_answers(order, limits, cause):
    """The rest of a level that was given up refutes nothing."""
    lines = [Op(n, 0, 0, ("invoke", "ok")[n % 2], "write", None, n // 2) for n in range(4_000)]
    searcher = CompiledSearcher(compile_problem(History.of(lines).operations, model_by_name("register")))
    for _ in range(5):
        outcome = searcher.run(order, meter(**limits), 10**5)
        assert (outcome.valid, outcome.cause) == (None, cause)


@pytest.mark.integration
def test_it_agrees_with_brute_force():
    """Both orders and the race of them; every yes was verified on the way."""
    verdicts = set()
    for seed in range(1_500):
        rng = random.Random(f"register columns {seed}")
        model = model_by_name(rng.choice(("cas-register", "etcd-register")), 0)
        silent = 0.2 if model.name == "cas-register" else 0.0
        history = History.of(
            random_lines(rng, rng.randint(1, 11), rng.randint(1, 5), rng.randint(1, 4), silent)
        )
        orders = rng.choice((("dfs",), ("bfs",), ("dfs", "bfs")))
        wanted = is_linearizable(history.operations, model)
        assert decide(history, model, orders) is wanted, (seed, orders)
        verdicts.add((model.name, orders, wanted))
    assert len(verdicts) == 12


def test_many_slots_take_several_words():
    """More than 64 operations at once, in both orders, still agree with each other."""
    for seed in range(3):
        history = History.of(random_lines(random.Random(seed), 150, 90, 3))
        model = model_by_name("cas-register", 0)
        assert decide(history, model, ("dfs",)) is decide(history, model, ("bfs",))
