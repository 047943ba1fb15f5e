"""multi-register without an initial value: the first read of a key settles it, and binds."""

from __future__ import annotations

import itertools
import random
from collections import Counter

import pytest

from splitbrain.checkers import Budget, History, Op, check_linearizable, model_by_name
from splitbrain.checkers.linear.transactions import decide
from splitbrain.checkers.models import MultiRegister
from splitbrain.checkers.models.registers import ANYTHING
from splitbrain.checkers.workloads.groups import check_multi_register
from tests.tiers import cases


def history(*results):
    """Reads of x by processes one after the other."""
    lines = []
    for i, value in enumerate(results):
        for type_, seen in (("invoke", None), ("ok", value)):
            lines.append(
                Op(len(lines), (len(lines) + 1) * 1000, i, type_, "txn", value=[["read", "x", seen]])
            )
    return lines


@pytest.mark.parametrize(
    ("results", "initial", "valid"),
    [
        ((5, 5), None, "valid"),
        ((5, 6), None, "invalid"),
        ((None, 5, None, 5), None, "valid"),
        ((5, 5), {"x": 5}, "valid"),
        ((5, 5), {"x": 4}, "invalid"),
    ],
)
def test_first_reads(results, initial, valid):
    """What nobody said may be anything, but only one thing."""
    verdict = check_linearizable(history(*results), model_by_name("multi-register", initial))
    assert verdict.valid == valid


def test_groups_whose_completions_leave_out_their_key():
    """They belong to what was invoked."""
    lines = []
    for key, type_, seen in (("g", "ok", 5), ("h", "fail", 0), ("g", "ok", 6)):
        steps = [["write", "x", seen]] if seen else []
        for kind in ("invoke", type_):
            lines.append(
                Op(len(lines), len(lines) + 1, 0, kind, "txn", key if kind == "invoke" else None, steps)
            )
    verdict = check_multi_register(History.of(lines))
    assert (verdict.valid, verdict.keys, verdict.operations) == ("valid", 2, 2)
    assert check_multi_register(History.of(lines[2:4])).valid == "valid"


def test_groups_are_apart_for_the_model_too():
    """The same name in two groups is two registers."""
    rows = [("g", ["write", "x", 1], None), ("h", ["write", "x", 2], None), ("g", ["read", "x", None], 1)]

    def verdict(seen):
        lines = []
        for key, (f, name, value), saw in [*rows, ("h", ["read", "x", None], seen)]:
            for kind in ("invoke", "ok"):
                step = [f, name, saw if kind == "ok" and f == "read" else value]
                lines.append(Op(len(lines), len(lines) + 1, 0, kind, "txn", key, [step]))
        return check_linearizable(lines, "multi-register")

    assert (verdict(2).valid, verdict(2).keys) == ("valid", 2)
    assert (verdict(1).valid, verdict(1).failing_keys) == ("invalid", ('"h"',))


def transactions(rng, clients, count, *, lost=0.1, wrong=0.0):
    """What clients of three registers see that take effect at a moment of each transaction; some never return."""
    lines, open_, registers, written = [], {}, dict.fromkeys("xyz"), itertools.count(1)

    def line(process, kind, steps):
        lines.append(Op(len(lines), len(lines) + 1, process, kind, "txn", "g", steps))

    names = list(range(clients))
    for _ in range(count):
        place = rng.randrange(clients)
        process = names[place]
        if process not in open_:
            f = rng.choice(["r", "w"])
            steps = [
                [f, key, next(written) if f == "w" else None] for key in rng.sample("xyz", rng.randint(1, 3))
            ]
            line(process, "invoke", steps)
            open_[process] = [steps, None]
        elif open_[process][1] is None:
            steps = open_[process][0]
            registers |= {key: value for f, key, value in steps if f == "w"}
            open_[process][1] = [[f, key, registers[key]] for f, key, _ in steps]
            if steps[0][0] == "r" and rng.random() < wrong:
                open_[process][1][0][2] = rng.choice([None, *range(1, 6)])
        elif rng.random() < lost:
            line(process, "info", open_.pop(process)[0])
            names[place] += clients
        else:
            line(process, "ok", open_.pop(process)[1])
    return History.of(lines)


@pytest.mark.integration
def test_dependencies_say_what_the_search_says():
    strict = MultiRegister(strict_nil=True)
    seen = Counter()
    for seed in range(400):
        history = transactions(random.Random(seed), 3, 40, wrong=0.05)
        expected = check_linearizable(history, strict, algorithm="search", explain=False).valid
        found = decide(history, strict)
        assert found.valid == expected, seed
        seen[expected] += 1
    assert min(seen["valid"], seen["invalid"]) > 40


@pytest.mark.integration
@pytest.mark.parametrize(("default", "strict_nil"), [(ANYTHING, False), (ANYTHING, True), (None, False)])
@pytest.mark.parametrize("histories", cases([80, 300], default=[80]))
def test_dependencies_agree_with_the_search_on_lenient_models(default, strict_nil, histories):
    model = MultiRegister(default=default, strict_nil=strict_nil)
    seen = Counter()
    for seed in range(histories):
        history = transactions(random.Random(seed), 3, 40, wrong=0.2)
        if (found := decide(history, model)) is not None:
            expected = check_linearizable(history, model, algorithm="search", explain=False)
            assert found.valid == expected.valid, seed
            seen[found.valid] += 1
    assert min(seen["valid"], seen["invalid"]) > histories / 10


@pytest.mark.long
def test_many_clients_that_never_heard_back_are_decided():
    """The search alone is lost in them."""
    history = transactions(random.Random(2), 12, 1200, lost=0.2)
    alone = check_linearizable(
        history, MultiRegister(strict_nil=True), algorithm="search", budget=Budget(configurations=50_000)
    )
    assert alone.valid == "unknown"
    assert check_multi_register(history).valid == "valid"
    assert check_linearizable(history, "multi-register").algorithm == "dependency graph"
    last = next(op for op in reversed(history.lines) if op.type == "ok" and op.value[0][0] == "r")
    last.value[0][2] = 1
    verdict = check_multi_register(history)
    assert (verdict.valid, verdict.failing_keys) == ("invalid", ('"g"',))
    assert verdict.evidence


@pytest.mark.parametrize("index_of", [lambda n: n, lambda n: 1 if n % 2 else n], ids=["unique", "repeated"])
@pytest.mark.parametrize("check", [check_linearizable, decide])
def test_completing_a_transaction_changes_no_other_with_its_index(check, index_of):
    write, read, stale = [["w", "x", 1]], [["r", "x", None]], [["r", "x", 7]]
    first = (write, []) if check is check_linearizable else ([*write, ["r", "y", None]],) * 2
    events = [
        Op(index_of(n), n, n // 2, "ok" if n % 2 else "invoke", "txn", value=value)
        for n, value in enumerate([*first, read, stale])
    ]
    assert check(History(events), MultiRegister(default=None)).valid == "invalid"
