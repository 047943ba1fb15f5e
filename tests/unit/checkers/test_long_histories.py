"""The shortcuts for long histories give the results of the long way."""

import collections
import random
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec.structs import replace as replace_op

from splitbrain.checkers import (
    History,
    Op,
    check_linearizable,
    encode_op,
    events,
    fast,
    model_by_name,
    parse_history,
)
from splitbrain.checkers.check import check
from splitbrain.checkers.drawing import Box, Figure
from splitbrain.checkers.hints import hints
from splitbrain.checkers.linear import confirmation
from splitbrain.checkers.own_code import module_from_file
from splitbrain.checkers.transactions import causal
from splitbrain.checkers.transactions import check as transactions
from splitbrain.checkers.transactions.rw_register import check_rw_register
from splitbrain.checkers.verdict import Verdict
from tests.tiers import cases

BENCHMARKS = Path(__file__).parents[3] / "benchmarks"
MADE = module_from_file(BENCHMARKS / "linearizability.py")


@pytest.mark.skipif(not fast.installed(), reason="the kernels are not compiled")
@pytest.mark.parametrize("keys", [1, 20])
def test_a_violation_is_confirmed_without_decoding_the_history(keys):
    lines = MADE.with_stale_read(MADE.register_lines(5_000, 5, keys=keys))
    history = parse_history(b"".join(map(encode_op, lines)))
    verdict = check_linearizable(history, model_by_name("register", 0), confirm="counterexample")
    assert (verdict.valid, verdict.confirmation.counterexample) == ("invalid", True)
    assert history.lines._decoded is None


@pytest.mark.parametrize("seeds", cases([300, 10_000], default=[300]))
def test_no_excerpt_refutes_a_linearizable_history(monkeypatch, seeds):
    """Whatever the claimed counterexample is; with equal times, and indeterminate writes from before the excerpt."""
    monkeypatch.setattr(confirmation, "PART_FROM", 0)
    model = model_by_name("cas-register", 0)
    for seed in range(seeds):
        rng = random.Random(seed)
        monkeypatch.setattr(confirmation, "EXCERPT_OPERATIONS", rng.randrange(1, 8))
        lines = MADE.register_lines(25, 4, seed=seed, values=3, cas=0.3, info=0.1)
        history = History.of(replace_op(op, time_ns=1 + op.index // 3) for op in lines)
        shown = {op.index for op in rng.sample([op for op in lines if op.type == "invoke"], 2)}
        claim = Verdict(valid="invalid", failing_keys=("0",))
        assert not confirmation._is_refuted_by_an_excerpt(claim, history, model, shown), seed


def test_a_wrong_verdict_on_a_long_history_is_a_disagreement():
    history = History.of(MADE.register_lines(events.PART_FROM, 2, keys=10))
    last = next(op for op in reversed(history.lines) if op.type == "invoke")
    figure = Figure("", "", (Box(last.index, "0", "", "ok", 0, 1),))
    claim = replace(check_linearizable(history, model_by_name("register", 0)), valid="invalid", figure=figure)
    claim = replace(claim, failing_keys=(str(last.key),))
    assert confirmation.confirmed(
        claim, history, model_by_name("register", 0), "counterexample"
    ).has_disagreement


def test_a_part_has_the_failed_operations_of_its_keys():
    lines = MADE.register_lines(events.PART_FROM, 5, keys=10)
    rows = [
        ("invoke", "write", "x", 7),
        ("fail", "write", "x", 7),
        ("invoke", "read", "x"),
        ("ok", "read", "x", 7),
    ]
    tail = [Op(len(lines) + n, lines[-1].time_ns + n + 1, 0, *row) for n, row in enumerate(rows)]
    history = History.of(lines + tail, initial=0)
    assert events.part_with_keys(history, ['"x"']).lines == tail
    verdict = check(history, "register")
    assert verdict.anomaly_names == ("read of a failed write",)
    assert "recorded as fail" in hints(history, model_by_name("register", 0), verdict.failing_keys)[0]


@pytest.mark.parametrize("seeds", cases([300, 20_000], default=[300]))
def test_transactions_without_real_time_are_decided_as_by_the_search(seeds):
    """The order from reads against a serial one, and causal consistency on columns against that on objects."""
    fuzz, seen = module_from_file(BENCHMARKS / "reader_fuzz.py"), collections.Counter()
    for seed in range(seeds):
        history = parse_history(fuzz.as_plume(random.Random(seed)).encode(), "plume")
        for model in ("read-committed", "monotonic-atomic-view", "strong-session-read-atomic", "causal"):
            quick = check_rw_register(history, model=model).valid
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(transactions, "is_weak", lambda _: False)
                patch.setattr("splitbrain.checkers.transactions.violations.is_weak", lambda _: False)
                patch.setattr(causal, "is_consistent", lambda _: False)
                assert check_rw_register(history, model=model).valid == quick, (seed, model)
            seen[model, quick] += 1
    assert all(seen[model, valid] > seeds // 20 for model, _ in list(seen) for valid in ("valid", "invalid"))
