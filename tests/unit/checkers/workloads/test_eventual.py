"""Sets and counters that agree in the end: judged as by trying all outcomes, and not without having been tested."""

import itertools
import random

import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.judge.catalogue import run_checker
from splitbrain.checkers.workloads import convergence
from tests.mutants import mutant


def history(*rows):
    """Rows ``f, argument, kind, result``, one after the other."""
    lines = []
    for process, (f, argument, kind, result) in enumerate(rows):
        for type_, value in (("invoke", argument), (kind, result)):
            lines.append(
                Op(len(lines), len(lines) * 1000, process, type_, f, value=value, node=f"n{process}")
            )
    return History.of(lines)


def add(value, kind="ok"):
    return ("add", value, kind, value)


def final(value, kind="ok"):
    return ("final-read", None, kind, value)


def read(value):
    return ("read", None, "ok", value)


def judge(name, *rows):
    return run_checker(CheckerCall(name), history(*rows))


@pytest.mark.parametrize(
    ("rows", "valid", "anomalies"),
    [
        ([add(1), read([]), final([1]), final([1])], "valid", []),
        ([add(1), read([1]), final([1]), final([])], "invalid", ["lost"]),
        ([add(1), add(2, "info"), final([1]), final([1])], "valid", []),
        ([add(1), add(2, "info"), final([1, 2]), final([1, 2])], "valid", []),
        ([add(1), add(2, "info"), read([2]), final([1, 2]), final([1])], "invalid", ["diverged"]),
        ([add(1), add(2, "fail"), final([1, 2])], "invalid", ["unexpected"]),
        ([add(1), read([2]), add(2), final([1, 2])], "invalid", ["unexpected"]),
        ([add(1), final([1, 1])], "valid", []),
        ([add(1), final([1]), final(None, "info")], "unknown", []),
        ([add(1), read([1])], "unknown", []),
        ([final([]), final([])], "unknown", []),
        ([add(1), ("final-read", None, "ok", "nothing")], "unknown", []),
    ],
)
def test_sets(rows, valid, anomalies):
    verdict = judge("eventual-set", *rows)
    assert (verdict.valid, list(verdict.anomalies)) == (valid, anomalies)


@pytest.mark.parametrize(
    ("rows", "valid"),
    [
        ([add(3), add(-1), read(9), final(2), final(2)], "valid"),
        ([add(3), add(-1), final(2), final(3)], "invalid"),
        ([add(3), add(4, "fail"), final(7)], "invalid"),
        ([add(3), ("subtract", 1, "ok", None), final(2)], "valid"),
        ([add(3), final(None, "fail")], "unknown"),
        ([add(3), final(3), final(None, "info")], "unknown"),
        ([final(0)], "unknown"),
        ([add(3), read(3)], "unknown"),
        ([add(3), final("3")], "unknown"),
        ([add(1 << 40, "info"), final(0)], "valid"),
        ([add(1 << 40, "info"), final(1 << 40)], "valid"),
        ([add(1 << 40, "info"), final(5)], "unknown"),
        ([add(1 << 40, "info"), final(-1)], "invalid"),
    ],
)
def test_counters(rows, valid):
    assert judge("eventual-counter", *rows).valid == valid


def test_the_sentence_says_what_the_counter_can_be():
    (line,) = judge("eventual-counter", add(3), add(5, "info"), final(4)).evidence
    assert "of process 2 on n2 returned 4" in line
    assert "1 addition of unknown outcome, the possible sums range from 3 to 8 (not every number" in line


def counter_by_trying(rows):
    """Whether each final read is one of the sums, which are all written down."""
    certain = sum(value for f, value, kind, _ in rows if f == "add" and kind == "ok")
    maybe = [value for f, value, kind, _ in rows if f == "add" and kind == "info"]
    chosen = itertools.chain.from_iterable(itertools.combinations(maybe, n) for n in range(len(maybe) + 1))
    sums = {certain + sum(some) for some in chosen}
    return all(result in sums for f, _, _, result in rows if f == "final-read")


def set_by_trying(rows):
    """Whether there is a set that every node can have in the end, which all reads fit."""
    maybe = [value for f, value, kind, _ in rows if f == "add" and kind == "info"]
    certain = {value for f, value, kind, _ in rows if f == "add" and kind == "ok"}
    seen = set().union(*(result for f, _, _, result in rows if f == "read"))
    for n in range(len(maybe) + 1):
        for some in itertools.combinations(maybe, n):
            end = certain | set(some)
            if seen <= end and all(set(result) == end for f, _, _, result in rows if f == "final-read"):
                return True
    return False


def drawn_counter(rng):
    rows = [
        add(rng.randint(-4, 6), rng.choice(["ok", "ok", "info", "fail"])) for _ in range(rng.randint(1, 7))
    ]
    sure = sum(value for _, value, kind, _ in rows if kind == "ok")
    return [*rows, *(final(sure + rng.choice([0, 0, 1, -2, 5])) for _ in range(2))]


def drawn_set(rng):
    rows = [add(n, rng.choice(["ok", "ok", "info", "fail"])) for n in range(rng.randint(1, 5))]
    there = [
        value
        for _, value, kind, _ in rows
        if kind == "ok" or (rng.random() < (0.5 if kind == "info" else 0.05))
    ]
    rows.append(read([value for value in there if rng.random() < 0.5]))
    for _ in range(2):
        wrong = rng.random() < 0.2
        rows.append(final([value for value in there if not wrong or rng.random() < 0.7]))
    return rows


def disagreements(check, draw, by_trying, seeds=400):
    """How often the checker and trying differ; and how often each verdict was right."""
    wrong, found = 0, set()
    for seed in range(seeds):
        rows = draw(random.Random(seed))
        verdict = check(history(*rows)).valid
        expected = by_trying(rows)
        found.add(verdict)
        wrong += verdict != "unknown" and (verdict == "valid") is not expected
    assert {"valid", "invalid"} <= found
    return wrong


def test_the_checkers_agree_with_trying_all_outcomes():
    assert disagreements(convergence.check_eventual_counter, drawn_counter, counter_by_trying) == 0
    assert disagreements(convergence.check_eventual_set, drawn_set, set_by_trying) == 0


MUTANTS = {
    "an unknown addition certainly happened": ("self._bits |= self._bits <<", "self._bits <<="),
    "a subtraction is an addition": ("self.low += min(number, 0)", "self.low += 0"),
    "any sum between the bounds": ("bool(self._bits >> units & 1)", "True"),
    "what failed counts": ('if call.f in _COUNTER_UPDATES and call.status != "fail"', "if call.f in _COUNTER_UPDATES"),
    "what was lost is not looked for": ("lost.append(element)", "pass"),
    "who saw more is forgotten": ("diverged.append(element)", "pass"),
    "what nobody added is fine": ("if begun.get(element, _NEVER) > ended:", "if False:"),
}  # fmt: skip


@pytest.mark.integration
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mistake_in_a_checker_is_noticed(name):
    broken = mutant(convergence, *MUTANTS[name])
    assert disagreements(broken.check_eventual_counter, drawn_counter, counter_by_trying) or disagreements(
        broken.check_eventual_set, drawn_set, set_by_trying
    )


@pytest.mark.parametrize(
    ("outcome", "reads", "valid"),
    [
        ("ok", [read(None), final(1), final(1)], "valid"),
        ("info", [final(2), final(2)], "valid"),
        ("ok", [final(1), final(2)], "invalid"),
        ("ok", [final(None), final(None)], "invalid"),
        ("fail", [read(2), final(1)], "invalid"),
        ("ok", [final(2), final(None, "fail")], "unknown"),
    ],
)
def test_registers_end_with_one_written_value(outcome, reads, valid):
    assert judge("eventual-register", ("write", 1, "ok", 1), ("write", 2, outcome, 2), *reads).valid == valid
