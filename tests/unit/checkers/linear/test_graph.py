"""The graph checker: it agrees with brute force, confirms fast verdicts, and offers counterexamples as graphs."""

import random
from dataclasses import replace
from itertools import chain, pairwise
from pathlib import Path

import networkx as nx
import pytest

import splitbrain
from splitbrain.checkers import Budget, History, Op, check_linearizable, model_by_name
from splitbrain.checkers.linear import confirmation, graph
from splitbrain.checkers.linear.check import Check
from splitbrain.checkers.models.effects import Inconsistent
from splitbrain.checkers.plugins.own_code import module_from_file
from splitbrain.checkers.verdict import digraphs, drawing, merge
from tests.mutants import mutant
from tests.support import linear_oracle as oracle

UNBOUNDED = {"steps_max": 10**9, "bytes_max": 1 << 40}


@pytest.fixture(scope="module")
def fuzz():
    return module_from_file(Path(__file__).parents[4] / "benchmarks" / "linearizability_fuzz.py")


def random_histories(fuzz, count, models=None):
    for seed in range(count):
        rng = random.Random(f"graph {seed}")
        yield seed, *fuzz.random_history(rng, rng.choice(models or sorted(fuzz.OPERATIONS)))


def sequential(*rows):
    """One operation after another; a row is (f, key, argument, result)."""
    lines = []
    for process, (f, key, argument, result) in enumerate(rows):
        lines.append(Op(len(lines), len(lines), process, "invoke", f, key, argument))
        lines.append(Op(len(lines), len(lines), process, "ok", f, key, result))
    return History.of(lines)


def stale_read(key="x"):
    return [("write", key, 1, 1), ("write", key, 2, 2), ("read", key, None, 1)]


def concurrent_rounds(rounds, clients, last_read):
    """In each round all clients write at once; then one read."""
    lines = []
    for first in range(0, rounds * clients, clients):
        for kind in ("invoke", "ok"):
            lines += [
                Op(len(lines) + client, len(lines) + client, client, kind, "write", value=1 + first + client)
                for client in range(clients)
            ]
    end = len(lines)
    return History.of(
        [*lines, Op(end, end, 0, "invoke", "read"), Op(end + 1, end + 1, 0, "ok", "read", value=last_read)]
    )


def indeterminate_write_needed_last():
    """The first order that the search tries spends the indeterminate write on the first read; the second needs it."""
    rows = [
        (0, "invoke", "write", 1), (1, "invoke", "write", 1), (2, "invoke", "write", 2), (1, "ok", "write", 1),
        (2, "ok", "write", 2), (1, "invoke", "read", None), (1, "ok", "read", 1), (1, "invoke", "write", 3),
        (1, "ok", "write", 3), (1, "invoke", "read", None), (1, "ok", "read", 1),
    ]  # fmt: skip
    return History.of(
        Op(n, n, process, kind, f, None, value) for n, (process, kind, f, value) in enumerate(rows)
    )


def test_an_indeterminate_operation_is_available_again_after_backtracking():
    assert (
        check_linearizable(indeterminate_write_needed_last(), "register", algorithm="graph").valid == "valid"
    )


@pytest.mark.integration
@pytest.mark.parametrize("count", [600, pytest.param(40_000, marks=pytest.mark.long)])
def test_it_agrees_with_brute_force_on_every_model(fuzz, count):
    seen = set()
    for seed, history, model in random_histories(fuzz, count):
        expected = oracle.is_linearizable(history.operations, model)
        verdict = check_linearizable(history, model, algorithm="graph", explain=False)
        assert verdict.valid == ("valid" if expected else "invalid"), (seed, model.name)
        seen.add((model.name, expected))
    assert len(seen) > 1.5 * len(fuzz.OPERATIONS)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("text", "replacement"),
    [
        ("optional & target.optional == optional", "True"),
        ("if self._is_pure[index] and self._step(", "if self._step("),
        ("operation.call > next_return", "True"),
        ("uncalled and required[uncalled[-1]].call < _return_of(operation)", "uncalled"),
        ("(op.f, op.key, op.argument, op.result, op.status, op.revision)", "op.f"),
    ],
)
def test_the_comparison_with_brute_force_catches_a_broken_reduction(fuzz, text, replacement):
    broken = mutant(graph, text, replacement)
    directed = None, indeterminate_write_needed_last(), model_by_name("register")
    assert any(
        oracle.is_linearizable(operations, model)
        != broken.search(
            broken.Window.whole(operations, model), model, steps_max=10_000, bytes_max=1 << 30
        ).is_linearizable
        for _, history, model in chain(
            [directed], random_histories(fuzz, 5_000, ["etcd-register", "counter"])
        )
        for operations in confirmation.operations_by_key(history, model).values()
    )


@pytest.mark.parametrize("count", [300, pytest.param(20_000, marks=pytest.mark.long)])
def test_no_window_refutes_a_linearizable_history(fuzz, count):
    """Whichever operation a wrong counterexample points to."""
    windows = 0
    for seed, history, model in random_histories(fuzz, count, ["etcd-register", "kv", "string-kv"]):
        for operations in confirmation.operations_by_key(history, model).values():
            for shown in operations if oracle.is_linearizable(operations, model) else ():
                for window in confirmation._windows(operations, model, {shown.invoke_index}):
                    windows += 1
                    assert graph.search(window, model, **UNBOUNDED).is_linearizable, seed
    assert windows > count


@pytest.mark.parametrize(
    ("budget", "named"),
    [
        (Budget(configurations=50), "50 steps"),
        (Budget(bytes_max=1 << 20), "1 MiB"),
        (Budget(seconds=1e-9), "1e-09 s"),
    ],
)
def test_past_its_budget_it_answers_unknown(budget, named):
    verdict = check_linearizable(concurrent_rounds(1, 14, 99), "register", algorithm="graph", budget=budget)
    assert verdict.valid == "unknown"
    assert named in verdict.cause


def test_its_own_verdict_has_a_counterexample():
    verdict = check_linearizable(sequential(*stale_read()), "register", algorithm="graph")
    assert (verdict.valid, verdict.algorithm, verdict.failing_keys) == ("invalid", "graph", ('"x"',))
    assert set(verdict.digraph()) == {0, 2, 4}


class OwnedLock:
    """Reads the process of an operation, so indeterminate operations of two processes differ."""

    name = "owned-lock"

    def initial(self):
        return -1

    def step(self, state, operation):
        if operation.f == "acquire":
            return operation.process if state == -1 else Inconsistent("is held")
        return state if operation.result == state else Inconsistent(f"the owner is {state}")


@pytest.mark.parametrize(("owner", "valid"), [(0, "valid"), (1, "valid"), (2, "invalid")])
def test_it_works_with_a_user_defined_model(owner, valid):
    lines = [Op(process, process, process, "invoke", "acquire") for process in (0, 1)]
    lines += [Op(2, 2, 2, "invoke", "owner"), Op(3, 3, 2, "ok", "owner", value=owner)]
    assert check_linearizable(lines, OwnedLock(), algorithm="graph").valid == valid


def test_each_scope_confirms_its_keys():
    history = sequential(*stale_read("x"), ("write", "y", 1, 1), *stale_read("z"))
    lines = {
        scope: check_linearizable(history, "register", confirm=scope).lines()[-1].strip()
        for scope in ("none", "counterexample", "all")
    }
    assert "independent checker" not in lines["none"]
    assert lines["counterexample"].endswith("on 2 of 2 failing keys, and confirmed the counterexample")
    assert (
        lines["all"]
        == "a second, independent checker reached the same verdict on 3 of 3 keys, and confirmed the counterexample"
    )


@pytest.mark.integration
def test_the_counterexample_of_a_long_history_is_confirmed_in_a_window(monkeypatch):
    monkeypatch.setattr(confirmation, "SHARED_STEPS", 0)
    monkeypatch.setattr(confirmation, "COUNTEREXAMPLE_STEPS", 5_000)
    history, model = concurrent_rounds(300, 7, last_read=1), model_by_name("register")
    bound = 5_000 + confirmation.STEPS_PER_OPERATION * len(history.operations)
    whole = graph.search(
        graph.Window.whole(history.operations, model), model, steps_max=bound, bytes_max=1 << 30
    )
    assert whole.is_linearizable is None
    assert splitbrain.check(history, "register").confirmation.counterexample is True


def test_at_the_bound_the_fast_verdict_stands_and_says_how_much_was_confirmed(monkeypatch):
    monkeypatch.setattr(confirmation, "SHARED_STEPS", 0)
    hard = concurrent_rounds(1, 12, last_read=1).lines
    easy = [Op(90, 90, 0, "invoke", "write", "y", 1), Op(91, 91, 0, "ok", "write", "y", 1)]
    verdict = check_linearizable([*hard, *easy], "register", confirm="all")
    assert verdict.valid == "valid"
    assert verdict.lines()[-1].strip() == (
        "a second, independent checker reached the same verdict on 1 of 2 keys; "
        "on the other keys its search reached its limit"
    )
    assert "could not confirm the verdict" in check_linearizable(hard, "register", confirm="all").lines()[-1]


@pytest.mark.parametrize(
    ("rows", "wrong"),
    [
        (stale_read(), {"valid": "valid", "failing_keys": ()}),
        (stale_read()[:2], {"valid": "invalid", "failing_keys": ('"x"',)}),
        (stale_read()[:2], {"valid": "invalid", "failing_keys": ()}),
        (stale_read()[:2], {"valid": "invalid", "failing_keys": ('"absent"',)}),
        ([*stale_read("x"), *stale_read("y")], {"failing_keys": ('"x"',)}),
        ([*stale_read("x"), ("write", "y", 1, 1)], {"failing_keys": ('"x"', '"y"')}),
    ],
)
def test_a_wrong_fast_verdict_is_a_disagreement(monkeypatch, rows, wrong):
    run = Check.run
    monkeypatch.setattr(Check, "run", lambda self: replace(run(self), **wrong))
    verdict = check_linearizable(sequential(*rows), "register", confirm="all")
    assert (verdict.valid, verdict.has_disagreement) == ("unknown", True)
    assert merge([verdict, verdict]).has_disagreement
    assert "the checkers disagree" in verdict.cause


def test_long_keys_that_are_shown_alike_are_no_disagreement():
    good, bad = "k" * 60 + "a", "k" * 60 + "b"
    verdict = splitbrain.check(sequential(("write", good, 1, 1), *stale_read(bad)), "register")
    assert (verdict.valid, verdict.confirmation.counterexample) == ("invalid", True)


def test_groups_of_registers_are_confirmed_too():
    def txn(group, *steps):
        return (
            "txn",
            group,
            [[f, key, None if f == "r" else value] for f, key, value in steps],
            list(map(list, steps)),
        )

    history = sequential(
        txn(1, ("w", "x", 1)), txn(1, ("w", "x", 2)), txn(1, ("r", "x", 1)), txn(2, ("w", "x", 1))
    )
    verdict = splitbrain.check(history, checkers="multi-register")
    assert (verdict.valid, verdict.confirmation.counterexample) == ("invalid", True)


def ring_of_transactions(length):
    """Each transaction reads a key that the next one appends to, and misses the append."""
    lines = []
    for kind, seen in (("invoke", None), ("ok", [])):
        for n in range(length):
            value = [["r", (n + 1) % length, seen], ["append", n, 1]]
            lines.append(Op(len(lines), len(lines), n, kind, "txn", value=value))
    return lines


@pytest.mark.parametrize("length", [2, 40])
def test_a_cycle_of_transactions_is_whole_in_the_graph_and_abridged_in_the_picture(length):
    verdict = splitbrain.check(ring_of_transactions(length), checkers="list-append:model=serializable")
    counterexample = verdict.digraph()
    assert isinstance(counterexample, nx.DiGraph)
    assert [len(cycle) for cycle in nx.simple_cycles(counterexample)] == [length]
    assert {kind for _, _, kind in counterexample.edges(data="kind")} == {"missed"}
    assert len(drawing.abridged(verdict.figure).boxes) == min(length, drawing.BOXES_MAX)


def test_a_counterexample_without_a_cycle_has_the_edges_of_real_time():
    history = sequential(("enqueue", None, 1, 1), ("enqueue", None, 2, 2), ("dequeue", None, None, 2))
    counterexample = splitbrain.check(history, "fifo-queue").digraph()
    assert list(counterexample.edges(data="kind")) == [
        (*pair, "real time") for pair in pairwise(counterexample)
    ]
    assert {0, 4} <= set(counterexample)
    assert splitbrain.check(sequential(("enqueue", None, 1, 1)), "fifo-queue").digraph() is None


def test_graphml_holds_the_same_graph_whatever_the_text():
    verdict = splitbrain.check(sequential(*stale_read()), "register")
    figure = replace(verdict.figure, title="<&\x1b\ud800größe")
    parsed = nx.parse_graphml(digraphs.graphml(figure), node_type=int)
    assert nx.utils.edges_equal(parsed.edges(data=True), verdict.digraph().edges(data=True))
    assert parsed.graph["title"] == "<&\\u001b\\ud800größe"
