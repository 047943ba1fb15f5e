"""What intervals refute is impossible by brute force, and the three operations named say why."""

import random
import re
from pathlib import Path

import msgspec
import pytest

from splitbrain.checkers import History, check_linearizable, linear, model_by_name
from splitbrain.checkers.compiled import intervals as kernels
from splitbrain.checkers.compiled.arrays import full
from splitbrain.checkers.compiled.zones import NOT_UNIQUE
from splitbrain.checkers.linear import intervals
from splitbrain.checkers.linear.columns import columns_of
from splitbrain.checkers.plugins.own_code import module_from_file
from tests.mutants import mutant
from tests.support.linear_oracle import is_linearizable

MODELS = ("cas-register", "etcd-register")


@pytest.fixture(scope="module")
def random_lines():
    """The generator of the compiled search's tests."""
    return module_from_file(Path(__file__).with_name("test_level_search.py")).random_lines


def broken_lines(random_lines, rng):
    """Lines of a small history, of which one answer was exchanged."""
    lines = random_lines(rng, rng.randint(2, 9), rng.randint(1, 4), 3)
    reads = [n for n, op in enumerate(lines) if op.f == "read" and op.type == "ok"]
    if reads:
        n = rng.choice(reads)
        lines[n] = msgspec.structs.replace(lines[n], value=rng.randrange(4))
    return lines


def small_history(random_lines, seed):
    rng = random.Random(f"intervals {seed}")
    model = model_by_name(MODELS[seed % 2], 0)
    lines = broken_lines(random_lines, rng)
    return linear.problem.groups_of(History.of(lines), model).get(None, []), model


def refuted_by(module, operations, model):
    """The three operations; None where the module does not refute them."""
    columns = columns_of({None: operations}, model)
    # Where zones would know the answer it is asked all the same: that gives more cases.
    return module.refute(columns, full(1, NOT_UNIQUE)).get(0)


@pytest.mark.integration
def test_what_is_refuted_is_impossible(random_lines):
    """Nearly all of what is impossible in such histories is refuted, and nothing else."""
    refuted = impossible = 0
    for seed in range(4_000):
        operations, model = small_history(random_lines, seed)
        stale = refuted_by(intervals, operations, model)
        wanted = is_linearizable(operations, model)
        impossible += not wanted
        refuted += stale is not None
        assert stale is None or not wanted, f"seed {seed}"
        if stale is not None and stale.shown >= 0:
            seen, shown = operations[stale.seen], operations[stale.shown]
            assert shown.ret < seen.call
            assert stale.writer < 0 or operations[stale.writer].ret < shown.call
    assert impossible > 400
    assert 0.6 * impossible < refuted < impossible


MUTANTS = {
    "an operation shows its value before it returned": (
        "ret[by_ret[at]] < call[i]",
        "call[by_ret[at]] < call[i]",
    ),
    "a refused cas shows what it expected": ("if f[j] == DIFFERS or a[j] < 0:", "if a[j] < 0:"),
    "a writer counts only when it returned": ("call[at] < ret[i]", "ret[at] < ret[i]"),
    "the same value counts as another": ("(1 if shown_value[2 * key[i]] == a[i] else 0)", "0"),
    "cas write nothing": ("if f[at] == WRITE or f[at] == CAS:", "if f[at] == WRITE:"),
    "the initial value is nobody's": ("latest[value] = -1", "latest[value] = UNWRITTEN_SO_FAR"),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_mutants_are_caught(random_lines, name, monkeypatch):
    """Each refutes what is possible."""
    broken = intervals
    if "initial value" in name:
        broken = mutant(intervals, *MUTANTS[name])
    else:
        changed = mutant(kernels, *MUTANTS[name])
        monkeypatch.setattr(intervals, "shown_before", changed.shown_before)
        monkeypatch.setattr(intervals, "unseen", changed.unseen)
    cases = (small_history(random_lines, seed) for seed in range(4_000))
    assert any(refuted_by(broken, *case) is not None and is_linearizable(*case) for case in cases)


@pytest.mark.integration
def test_the_words(random_lines, monkeypatch):
    """Of a history too long to search the three operations are told."""
    from splitbrain.checkers.linear import check  # noqa: PLC0415

    monkeypatch.setattr(check, "SHORT_HISTORY_MAX", 0)
    sentences = set()
    for seed in range(300):
        rng = random.Random(f"intervals {seed}")
        lines = broken_lines(random_lines, rng)
        verdict = check_linearizable(History.of(lines), model_by_name("cas-register", 0))
        if verdict.algorithm == "intervals":
            assert verdict.valid == "invalid"
            assert 4 <= len(verdict.evidence) <= 7
            assert any("cannot have seen" in line for line in verdict.evidence)
            sentences.add(re.sub(r"\d+", "n", verdict.evidence[-2]))
    assert len(sentences) >= 2
