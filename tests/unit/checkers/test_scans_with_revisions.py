"""Scans under the models of revisions, against brute force."""

from __future__ import annotations

from collections import Counter
from functools import cache
from random import Random
from typing import Any, NamedTuple

import pytest

from splitbrain.checkers import History, HistoryError, Op, model_by_name
from splitbrain.checkers.check import check
from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.scans import ATOMIC, NON_ATOMIC
from splitbrain.checkers.linear import check_linearizable
from splitbrain.checkers.linear.linearization import linearizations
from splitbrain.checkers.models.effects import Inconsistent
from splitbrain.checkers.workloads.sequential import check_sequential
from splitbrain.harness.run.checks.history.linearizable import check_model
from splitbrain.harness.run.prefix_checker import check_prefix

REGISTER, STORE = "revision-register", "revision-kv"
CHECKS = [(REGISTER, ATOMIC), (STORE, ATOMIC), (STORE, NON_ATOMIC)]


class Call(NamedTuple):
    process: int
    start: float
    end: float
    f: str
    key: str
    argument: Any = None
    result: Any = None
    status: str = "ok"
    revision: int | None = None


class Store:
    """A correct store with one counter, or with one for each key."""

    def __init__(self, *, is_shared: bool) -> None:
        self.values: dict[str, int] = {}
        self._changed: dict[str, int] = {}
        self._counters, self._is_shared = Counter[str](), is_shared

    def apply(self, call: Call) -> Call:
        key, value = call.key, self.values.get(call.key)
        counter = "" if self._is_shared else key
        if call.f == "read":
            return call._replace(result=value, revision=0 if value is None else self._changed[key])
        if call.f == "cas" and value != call.argument[0]:
            return call._replace(status="mismatch", revision=self._counters[counter])
        if call.f != "delete" or value is not None:
            self._counters[counter] += 1
            self._changed[key] = self._counters[counter]
        if call.f == "delete":
            self.values.pop(key, None)
        else:
            self.values[key] = call.argument[1] if call.f == "cas" else call.argument
        return call._replace(revision=self._counters[counter])


def simulated(
    rng: Random,
    count: int,
    *,
    is_shared: bool,
    keys: str = "ab",
    clients: int = 4,
    values: int = 4,
    timeout_share: float = 0.15,
    scan_weight: float = 6,
) -> list[Call]:
    clocks, processes, planned = [rng.random() for _ in range(clients)], list(range(clients)), []
    for _ in range(count):
        client = clocks.index(min(clocks))
        f = rng.choices(("scan", "write", "delete", "cas", "read"), (scan_weight, 6, 2, 2, 2))[0]
        start = clocks[client] + rng.random()
        clocks[client] = end = start + rng.uniform(1, 9)
        value = rng.randint(1, values)
        argument = {"write": value, "cas": (rng.choice((None, 1)), value)}.get(f)
        is_lost = f not in {"scan", "read"} and rng.random() < timeout_share
        call = Call(processes[client], start, end, f, "" if f == "scan" else rng.choice(keys), argument)
        processes[client] += clients * is_lost
        planned.append((rng.uniform(start, end + 10 * is_lost), call, is_lost))
    store, calls = Store(is_shared=is_shared), []
    for _, call, is_lost in sorted(planned):
        if call.f == "scan":
            calls.append(call._replace(result=dict(store.values)))
        elif not is_lost:
            calls.append(store.apply(call))
        else:
            if rng.random() < 0.5:
                store.apply(call)
            calls.append(call._replace(status="info"))
    return calls


def with_swapped_revisions(rng: Random, calls: list[Call]) -> list[Call]:
    """Swap the revisions of two updates that overlap, so that the values alone stay linearizable."""
    updates = [
        n for n, call in enumerate(calls) if call.f != "read" and call.status == "ok" and call.revision
    ]
    pairs = [(m, n) for m in updates for n in updates if calls[m].start < calls[n].start < calls[m].end]
    if not pairs:
        return calls
    first, second = (calls[n].revision for n in rng.choice(pairs))
    swap = {first: second, second: first}
    return [call._replace(revision=swap.get(call.revision, call.revision)) for call in calls]


def history_of(calls: list[Call], declaration: str = ATOMIC) -> History:
    events = []
    for call in calls:
        argument = list(call.argument) if call.f == "cas" else call.argument
        result = call.result if call.f in {"scan", "read"} else argument
        outcome, error = ("fail", "mismatch") if call.status == "mismatch" else (call.status, None)
        events.append((int(call.start * 1e6) + 1, call.process, "invoke", call.f, call.key, argument))
        ending = (outcome, call.f, call.key, result, error, None, call.revision)
        events.append((int(call.end * 1e6) + 1, call.process, *ending))
    history = History.of(Op(n, *event) for n, event in enumerate(sorted(events, key=lambda event: event[0])))
    history.ignored = frozenset({declaration})
    return history


def by_brute_force(calls: list[Call], name: str, declaration: str, *, real_time: bool = True) -> bool:
    """Try every order. A scan reads both keys, at one moment or at two."""
    model = model_by_name(name)

    def as_operations(call: Call) -> list[Operation]:
        if call.f == "scan":
            return [Operation(0, "read", key, None, call.result.get(key), "ok", 0, 0, 0) for key in "ab"]
        fields = (call.f, call.key, call.argument, call.result, call.status)
        return [Operation(0, *fields, 0, 0, 0, revision=call.revision)]

    steps = [(call, as_operations(call)) for call in calls]
    if declaration == NON_ATOMIC:
        steps = [(call, [operation]) for call, operations in steps for operation in operations]

    def after(states: tuple[Any, ...], operations: list[Operation]) -> tuple[Any, ...] | None:
        changed = list(states)
        for operation in operations:
            position = "ab".index(operation.key) if name == REGISTER else 0
            changed[position] = model.step(changed[position], operation)
            if isinstance(changed[position], Inconsistent):
                return None
        return tuple(changed)

    def precedes(one: Call, other: Call) -> bool:
        return one.status != "info" and one.end < other.start and (real_time or one.process == other.process)

    @cache
    def completes(left: frozenset[int], states: tuple[Any, ...]) -> bool:
        if all(steps[n][0].status == "info" for n in left):
            return True
        ready = (n for n in left if not any(precedes(steps[m][0], steps[n][0]) for m in left))
        moves = ((n, after(states, steps[n][1])) for n in ready)
        return any(new is not None and completes(left - {n}, new) for n, new in moves)

    return completes(frozenset(range(len(steps))), (model.initial(),) * 2)


@pytest.mark.parametrize(("model", "declaration"), CHECKS)
@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(250), marks=pytest.mark.integration),
        pytest.param(range(250, 3_000), marks=pytest.mark.long),
    ],
)
def test_both_checkers_agree_with_brute_force(seeds: range, model: str, declaration: str) -> None:
    outcomes: Counter[str] = Counter()
    for seed in seeds:
        rng = Random(seed)
        calls = with_swapped_revisions(rng, simulated(rng, 11, is_shared=model == STORE or seed % 2 == 0))
        history = history_of(calls, declaration)
        expected = "valid" if by_brute_force(calls, model, declaration) else "invalid"
        verdict = check_linearizable(history, model, confirm="counterexample")
        assert verdict.valid == expected, seed
        assert check_linearizable(history, model, algorithm="graph", explain=False).valid == expected, seed
        assert set(verdict.proof) <= {op.index for op in history.lines}, seed
        outcomes[expected] += 1
    assert min(outcomes["invalid"], outcomes["valid"]) >= 20


@pytest.mark.integration
@pytest.mark.parametrize("model", [REGISTER, STORE])
def test_sequential_consistency_agrees_with_brute_force(model: str) -> None:
    verdicts = set()
    for seed in range(60):
        rng = Random(seed)
        calls = with_swapped_revisions(rng, simulated(rng, 8, is_shared=True))
        verdict = check_sequential(history_of(calls), model=model)
        assert (verdict.valid == "valid") == by_brute_force(calls, model, ATOMIC, real_time=False), seed
        verdicts.add(verdict.valid)
    assert verdicts == {"valid", "invalid"}


def overlapping(
    puts: str, results: list[dict[str, int]], *, process: int = 0, start: float = 0
) -> list[Call]:
    """Return puts of the values -1, -2, ... to these keys, in the order of their revisions, and scans."""
    first = 1 + int(start)
    calls = [Call(0, 0, 0, "write", key, -1 - n, revision=first + n) for n, key in enumerate(puts)]
    calls += [Call(0, 0, 0, "scan", "", None, result) for result in results]
    return [
        call._replace(process=process + n, start=start + n, end=start + 9 + n) for n, call in enumerate(calls)
    ]


@pytest.mark.parametrize(
    ("model", "declaration", "puts", "results", "valid"),
    [
        (STORE, ATOMIC, "ab", [{"b": -2}], "invalid"),
        (STORE, ATOMIC, "ab", [{"a": -1}], "valid"),
        (STORE, NON_ATOMIC, "ab", [{"b": -2}], "valid"),
        (REGISTER, ATOMIC, "ab", [{"b": -2}], "valid"),
        (STORE, ATOMIC, "aab", [{"a": -2}, {"a": -1, "b": -3}], "invalid"),
        (REGISTER, ATOMIC, "aab", [{"a": -2}, {"a": -1, "b": -3}], "invalid"),
        (REGISTER, ATOMIC, "aab", [{"a": -1}, {"a": -2, "b": -3}], "valid"),
    ],
)
def test_scans_must_agree_with_the_order_of_revisions(model, declaration, puts, results, valid) -> None:
    verdict = check(history_of(overlapping(puts, results), declaration), model)
    assert verdict.valid == valid
    if valid == "invalid":
        evidence = "\n".join(verdict.evidence)
        assert "scan" in evidence
        assert "revision" in evidence.replace(model, "")
        assert verdict.confirmation.counterexample


def test_a_strict_check_names_the_revisions_that_scans_contradict() -> None:
    assert check(history_of(overlapping("aab", [{"a": -1}, {"a": -2, "b": -3}])), "kv", strict=True)
    with pytest.raises(HistoryError, match="--model revision-register"):
        check(history_of(overlapping("aab", [{"a": -2}, {"a": -1, "b": -3}])), "kv", strict=True)


def test_non_atomic_scans_must_agree_with_the_order_of_a_store() -> None:
    calls = overlapping("ab", [])
    calls += [Call(2, 2, 3, "scan", "b", None, {"b": -2}), Call(2, 4, 5, "scan", "a", None, {})]
    history = history_of(calls, NON_ATOMIC)
    assert check(history, REGISTER).valid == "valid"
    verdict = check(history, STORE)
    assert verdict.valid == "invalid"
    assert {2, 4} <= set(verdict.proof)


@pytest.mark.parametrize(("model", "declaration"), CHECKS)
def test_a_scan_may_list_only_names(model: str, declaration: str) -> None:
    for names, valid in ((["a"], "valid"), (["a", "c"], "invalid")):
        assert check(history_of(overlapping("ab", [names]), declaration), model).valid == valid


def test_later_scans_must_list_a_timed_out_write_that_fills_a_gap() -> None:
    calls = [
        Call(0, 0, 1, "write", "a", 1, revision=1),
        Call(1, 2, 3, "write", "b", 2, status="info"),
        Call(0, 4, 5, "scan", "", None, {"a": 1}),
        Call(0, 6, 7, "write", "a", 3, revision=3),
    ]
    for result, valid in (({"a": 3}, "invalid"), ({"a": 3, "b": 2}, "valid")):
        assert check(history_of([*calls, Call(0, 8, 9, "scan", "", None, result)]), STORE).valid == valid


@pytest.mark.integration
@pytest.mark.parametrize(
    ("model", "declaration", "is_shared"), [*((*one, True) for one in CHECKS), (REGISTER, ATOMIC, False)]
)
def test_a_long_correct_history_passes(model: str, declaration: str, is_shared: bool) -> None:
    calls = simulated(
        Random(1), 2_000, is_shared=is_shared, keys="abcde", values=10**9, timeout_share=0.02, scan_weight=1.5
    )
    assert check_linearizable(history_of(calls, declaration), model).valid == "valid"


@pytest.mark.integration
@pytest.mark.parametrize("model", [REGISTER, STORE])
def test_a_violation_after_a_long_history_has_a_short_proof(model: str) -> None:
    calls = simulated(Random(1), 1_000, is_shared=True, values=10**9, timeout_share=0)
    calls = [call._replace(start=call.start / 1e4, end=call.end / 1e4) for call in calls]
    last = max(call.revision or 0 for call in calls)
    ending = overlapping("xxy", [{"x": -2}, {"x": -1, "y": -3}], process=9_000, start=last)
    calls += [call._replace(argument={"start": "x"}) if call.f == "scan" else call for call in ending]
    verdict = check_linearizable(history_of(calls), model, confirm="counterexample")
    assert verdict.valid == "invalid"
    assert len(verdict.proof) <= 6
    assert verdict.confirmation.counterexample


def test_a_run_checks_the_keys_of_a_store_without_expecting_every_revision() -> None:
    store = model_by_name(STORE)
    assert check_prefix(history_of(overlapping("aba", [{"a": -1}])).lines, store, ()) is None
    ops = history_of(overlapping("aba", [{"a": -9}])).lines
    assert check_model(ops, store).failure.index == len(ops) - 1


@pytest.mark.parametrize(("model", "declaration"), CHECKS)
def test_the_shown_order_is_that_of_the_revisions(model: str, declaration: str) -> None:
    calls = overlapping("aab", [{"a": -2}])
    calls[:2] = calls[0]._replace(revision=2), calls[1]._replace(revision=1)
    (order,) = linearizations(history_of(calls, declaration), model).values()
    assert [operation.revision for operation in order if operation.key == "a" and operation.revision] == [
        1,
        2,
    ]
    assert any("scan" in (operation.description or "") for operation in order)
