"""The shortcuts for long histories give the results of the long way."""

import collections
import random
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec.structs import replace as replace_op

from splitbrain.checkers import History, Op, check_linearizable, encode_op, model_by_name, parse_history
from splitbrain.checkers.check import check
from splitbrain.checkers.compiled import fast
from splitbrain.checkers.history import events
from splitbrain.checkers.judge.hints import hints
from splitbrain.checkers.linear import confirmation
from splitbrain.checkers.plugins.own_code import module_from_file
from splitbrain.checkers.transactions import causal
from splitbrain.checkers.transactions import check as transactions
from splitbrain.checkers.transactions.rw_register import check_rw_register
from splitbrain.checkers.verdict import Verdict, excerpts
from splitbrain.checkers.verdict.figures import Box, Figure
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
    assert "recorded as `fail`" in hints(history, model_by_name("register", 0), verdict.failing_keys)[0]


def serial(*operations):
    """One operation after another, each given as f, argument, outcome and result."""
    rows = (
        row
        for f, argument, outcome, result in operations
        for row in ((f, "invoke", argument), (f, outcome, result))
    )
    return [Op(n, n + 1, 0, kind, f, None, value) for n, (f, kind, value) in enumerate(rows)]


def write(value, outcome="ok"):
    return "write", value, outcome, value


def read(value):
    return "read", None, "ok", value


def txn(*steps, outcome="ok"):
    return "txn", list(steps), outcome, list(steps)


FILLER = [operation for value in range(100, 140) for operation in (write(value), read(value))]
REPEATS = [write(100), *FILLER]
EXCERPTS = {
    "stale": ([write(1), *FILLER, read(1), write(2)], "stale read", ""),
    "stale, values repeat": ([write(1, "fail"), write(1), *REPEATS, read(1), write(2)], "stale read", ""),
    "stale, after a cas": ([write(0), ("cas", [0, 1], "ok", [0, 1]), *REPEATS, read(1)], "stale read", ""),
    "lost by a cas": ([write(1), *REPEATS, ("cas", [1, 2], "ok", [1, 2])], "lost write", ""),
    "lost at the end": ([*FILLER, read(None)], "lost write", ""),
    "missing for a time": ([*FILLER, read(None), *FILLER[:2], write(2)], "stale read", ""),
    "failed": ([write(1, "fail"), *FILLER, read(1)], "read of a failed write", "recorded as `fail`"),
    "other initial": ([read(7), *FILLER], "value never written", "--initial 7"),
}


@pytest.fixture
def _all_are_long(monkeypatch):
    monkeypatch.setattr(excerpts, "WHOLE_EVENTS", 0)
    monkeypatch.setattr(excerpts, "EVENTS_MAX", 0)


@pytest.mark.usefixtures("_all_are_long")
@pytest.mark.parametrize("case", EXCERPTS)
def test_the_counterexample_gives_the_name_and_the_hints(case):
    operations, name, hint = EXCERPTS[case]
    history = History.of(serial(*operations))
    verdict = check(history, "etcd-register")
    found = hints(history, model_by_name("etcd-register"), (), verdict)
    assert verdict.anomaly_names == (name,)
    assert [hint in text for text in found] == [True] * bool(hint)
    assert len(excerpts.excerpt_of(history, (), verdict).history) < 20


@pytest.mark.usefixtures("_all_are_long")
@pytest.mark.parametrize(
    ("first", "hint"),
    [(txn(["w", "x", 7], outcome="fail"), "recorded as `fail`"), (txn(["w", "y", 8]), "--initial 7")],
)
def test_the_counterexample_gives_the_hints_on_transactions(first, hint):
    history = History.of(serial(first, *(txn(["w", "z", n]) for n in range(10, 30)), txn(["r", "x", 7])))
    (found,) = hints(history, None, (), check(history, checkers="rw-register"))
    assert hint in found


@pytest.mark.parametrize(("events_max", "names"), [(0, ()), (1000, ("stale read",))])
def test_a_writer_without_a_code_is_not_overlooked(monkeypatch, events_max, names):
    monkeypatch.setattr(excerpts, "WHOLE_EVENTS", 0)
    monkeypatch.setattr(excerpts, "EVENTS_MAX", events_max)
    assert check(serial(write(1.0), *REPEATS, read(1), write(2)), "register").anomaly_names == names


@pytest.mark.integration
@pytest.mark.parametrize("seeds", cases([120, 20_000], default=[120]))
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


@pytest.mark.parametrize("seeds", cases([150, 20_000], default=[150]))
def test_guessed_times_change_no_verdict(seeds):
    """Plume's format against the same events taken as real time, which session models ignore."""
    fuzz = module_from_file(BENCHMARKS / "reader_fuzz.py")
    for seed in range(seeds):
        history = parse_history(fuzz.as_plume(random.Random(seed)).encode(), "plume")
        timed = History(history.lines, initial=0)
        for model in ("strong-session-serializable", "strong-session-snapshot-isolation", "serializable"):
            assert (
                check_rw_register(history, model=model).valid == check_rw_register(timed, model=model).valid
            ), seed
