"""Atomic scans, and scans with bounds, against brute force."""

from __future__ import annotations

import dataclasses
from collections import Counter
from functools import cache
from random import Random
from typing import Any, NamedTuple

import pytest

from splitbrain.checkers import History, Op, Verdict
from splitbrain.checkers.linear import check_linearizable, scans
from splitbrain.checkers.linear.atomic_scan_accesses import accesses_of
from splitbrain.checkers.linear.atomic_scan_excerpts import excerpt_between
from splitbrain.checkers.linear.atomic_scan_search import AtomicScanSearch, ThriftySearch
from splitbrain.checkers.linear.linearization import linearizations
from splitbrain.checkers.linear.problem import Meter
from splitbrain.checkers.models import Register, model_by_name
from splitbrain.checkers.workloads.sequential import check_sequential
from splitbrain.harness.run.checks.failures import find_violations
from splitbrain.harness.run.checks.history.linearizable import check_model

KV = model_by_name("kv")
assert isinstance(KV, Register)
ATOMIC = dataclasses.replace(KV, atomic_scans=True)
KEYS = "abc"


class Call(NamedTuple):
    process: int
    start: int
    end: int
    f: str
    key: str
    argument: Any
    result: Any = None
    outcome: str = "ok"


def listing(state: dict[str, int], bounds: dict[str, Any]) -> dict[str, int]:
    keys = [
        key
        for key in sorted(state, reverse=bounds.get("reverse", False))
        if bounds.get("start", "") <= key < bounds.get("end", "z") and key in bounds.get("keys", KEYS)
    ]
    return {key: state[key] for key in keys[: bounds.get("limit")]}


def after(state: dict[str, int], call: Call) -> dict[str, int] | None:
    """Return the next state, or None if the call is impossible."""
    if call.f == "scan":
        listed = listing(state, call.argument)
        return state if call.result in (listed, sorted(listed)) else None
    if call.f == "read":
        return state if state.get(call.key) == call.result else None
    if call.f == "delete":
        return {key: value for key, value in state.items() if key != call.key}
    if call.f == "write":
        return state | {call.key: call.argument}
    matches = state.get(call.key) == call.argument[0]
    if call.outcome == "fail":
        return None if matches else state
    return state | {call.key: call.argument[1]} if matches else None


def by_brute_force(calls: list[Call], *, real_time: bool = True) -> bool:
    def precedes(one: Call, other: Call) -> bool:
        is_own = one.process == other.process and one.start < other.start
        return one.outcome != "info" and (is_own or (real_time and one.end < other.start))

    @cache
    def completes(left: frozenset[int], state: frozenset[tuple[str, int]]) -> bool:
        if all(calls[number].outcome == "info" for number in left):
            return True
        ready = (n for n in left if not any(precedes(calls[other], calls[n]) for other in left))
        steps = ((n, after(dict(state), calls[n])) for n in ready)
        return any(new is not None and completes(left - {n}, frozenset(new.items())) for n, new in steps)

    return completes(frozenset(range(len(calls))), frozenset())


def simulated(rng: Random, count: int, *, torn_share: float, timeout_share: float = 0.15) -> list[Call]:
    """Simulate a store in which some scans read each key at another moment. Clients have ties."""
    clocks, processes, calls, moments = [0, 0, 0], [0, 1, 2], [], []
    for number in range(count):
        client = clocks.index(min(clocks))
        f = rng.choices(("scan", "write", "delete", "cas", "read"), (3 if client else 9, 6, 2, 2, 1))[0]
        start = clocks[client] + rng.randrange(2)
        clocks[client] = end = start + rng.randint(1, 12 if f == "scan" else 2)
        bounds = [{}, {}, {}, {"start": "b"}, {"end": "c"}, {"limit": 2}, {"keys": ["a", "c"]}]
        argument = {
            "scan": rng.choice([*bounds, {"limit": 2, "reverse": True}]),
            "write": rng.randint(1, 4),
            "cas": [rng.choice((None, 1, 2)), rng.randint(1, 4)],
        }.get(f)
        is_lost = f not in {"scan", "read"} and rng.random() < timeout_share
        key = "" if f == "scan" else rng.choice(KEYS)
        calls.append(Call(processes[client], start, end, f, key, argument, None, "info" if is_lost else "ok"))
        processes[client] += 3 * is_lost
        moment, is_torn = rng.uniform(start, end + 20 * is_lost), rng.random() < torn_share
        keys = KEYS if f == "scan" else key
        moments += [
            (rng.uniform(start, end) if is_torn and f == "scan" else moment, number, one) for one in keys
        ]
    state: dict[str, int] = {}
    seen: dict[int, dict[str, int]] = {number: {} for number in range(count)}
    for _, number, key in sorted(moments):
        call = calls[number]
        seen[number] |= {key: state[key]} if key in state else {}
        if call.f not in {"scan", "read"}:
            new = after(state, call)
            state = state if new is None else new
            calls[number] = call._replace(outcome="fail") if new is None and call.outcome == "ok" else call
    for number, call in enumerate(calls):
        if call.f == "scan":
            listed = listing(seen[number], call.argument)
            has_names = "keys" not in call.argument and rng.random() < 0.2
            calls[number] = call._replace(result=sorted(listed) if has_names else listed)
        elif call.f == "read":
            calls[number] = call._replace(result=seen[number].get(call.key))
    return calls


def history_of(calls: list[Call]) -> History:
    events = []
    for call in calls:
        result = call.result if call.f in {"scan", "read"} else call.argument
        error = "mismatch" if call.outcome == "fail" else None
        events.append((call.start + 1, call.process, "invoke", call.f, call.key, call.argument))
        events.append((call.end + 1, call.process, call.outcome, call.f, call.key, result, error))
    return History.of(
        Op(index, *event) for index, event in enumerate(sorted(events, key=lambda event: event[0]))
    )  # type: ignore[arg-type]


def is_torn(verdict: Verdict) -> bool:
    return verdict.anomaly_names == (scans.TORN_SCAN,)


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(200), marks=pytest.mark.integration),
        pytest.param(range(200, 3_000), marks=pytest.mark.long),
    ],
)
def test_both_checkers_agree_with_brute_force(seeds: range) -> None:
    outcomes: Counter[str] = Counter()
    for seed in seeds:
        calls = simulated(Random(seed), 16, torn_share=1.0)
        history, expected = history_of(calls), "valid" if by_brute_force(calls) else "invalid"
        verdict = check_linearizable(history, ATOMIC, confirm="counterexample")
        assert verdict.valid == expected, seed
        assert check_linearizable(history, ATOMIC, algorithm="graph", explain=False).valid == expected, seed
        if is_torn(verdict):
            assert verdict.confirmation is not None
            assert verdict.confirmation.counterexample, seed
        outcomes["torn" if is_torn(verdict) else verdict.valid] += 1
    assert min(outcomes["torn"], outcomes["valid"]) >= 3


@pytest.mark.integration
def test_sequential_consistency_agrees_with_brute_force() -> None:
    verdicts = set()
    for seed in range(60):
        rng = Random(seed)
        calls = simulated(rng, 8, torn_share=1.0)
        calls = [
            call._replace(result={key: value for key, value in call.result.items() if rng.random() < 0.7})
            if isinstance(call.result, dict)
            else call
            for call in calls
        ]
        verdict = check_sequential(history_of(calls), model="kv", explain=False)
        assert (verdict.valid == "valid") == by_brute_force(calls, real_time=False), seed
        verdicts.add(verdict.valid)
    assert verdicts == {"valid", "invalid"}


@pytest.mark.integration
def test_a_correct_history_passes_each_search_and_so_do_its_excerpts() -> None:
    for seed in range(20):
        history = history_of(simulated(Random(seed), 60, torn_share=0.0))
        assert check_linearizable(history, ATOMIC).valid == "valid", seed
        accesses = accesses_of(scans.ScanReads(history), ATOMIC)
        thrifty = ThriftySearch(accesses, KV, 5)
        assert thrifty.run(Meter(99_999, 1 << 28, 1e9)), seed
        thrifty.order()
        for begin in range(0, 120, 7):
            excerpt = excerpt_between(accesses, begin, begin + 25)
            assert AtomicScanSearch(excerpt.accesses, KV).run(Meter(9_999, 1 << 28, 1e9))


@pytest.mark.integration
def test_a_torn_scan_after_a_long_history_has_a_short_proof() -> None:
    calls = simulated(Random(1), 2_000, torn_share=0.0, timeout_share=0.02)
    now = max(call.end for call in calls) + 1
    updates = [("a", 11), ("b", 11), ("a", 12), ("b", 12)]
    calls += [Call(9_000, now + 4 * n, now + 4 * n + 1, "write", *update) for n, update in enumerate(updates)]
    calls.append(Call(9_001, now + 6, now + 20, "scan", "", {"end": "c"}, {"a": 11, "b": 12}))
    history = history_of(calls)
    assert check_linearizable(history, KV).valid == "valid"
    verdict = check_linearizable(history, ATOMIC, confirm="counterexample")
    assert (is_torn(verdict), verdict.failing_keys) == (True, ('"a"', '"b"'))
    assert len(verdict.proof) <= 6
    assert verdict.confirmation is not None
    assert verdict.confirmation.counterexample


def test_the_order_with_atomic_scans_is_legal() -> None:
    calls = simulated(Random(2), 30, torn_share=0.0)
    by_call = {(call.process, call.start + 1): call for call in calls}
    state: dict[str, int] | None = {}
    (order,) = linearizations(history_of(calls), ATOMIC).values()
    for operation in order:
        assert state is not None
        state = after(state, by_call[operation.process, operation.call_ns or 0])
    assert state is not None
    assert len(order) >= sum(call.outcome != "info" for call in calls)


def test_a_deleted_key_is_read_by_only_one_later_scan() -> None:
    steps = [
        step
        for number in range(100)
        for step in (("write", f"k{number}", 1), ("delete", f"k{number}", None), ("scan", "k", None))
    ]
    calls = [Call(0, 2 * n, 2 * n + 1, f, key, value, {}) for n, (f, key, value) in enumerate(steps)]
    reads = scans.ScanReads(history_of(calls))
    assert [list(seen) for _, seen in reads.scans.values()] == [[f"k{number}"] for number in range(100)]
    # A key is read again once it is written again.
    calls += [Call(0, 700, 701, "write", "k3", 2), Call(0, 702, 703, "scan", "k", None, {})]
    assert check_linearizable(history_of(calls), KV).failing_keys == ('"k3"',)


def test_a_scan_must_list_a_key_that_has_the_initial_value_of_the_model() -> None:
    calls = [Call(0, 0, 1, "scan", "", None, {}), Call(0, 2, 3, "write", "a", 1)]
    assert check_linearizable(history_of(calls), model_by_name("kv", 0)).valid == "invalid"


def test_a_run_names_a_torn_scan_as_its_failure() -> None:
    updates = [("a", 1), ("b", 1), ("a", 2), ("b", 2)]
    calls = [Call(0, 2 * n, 2 * n + 1, "write", *update) for n, update in enumerate(updates)]
    ops = history_of([*calls, Call(1, 0, 9, "scan", "", None, {"a": 1, "b": 2})]).lines
    failure = check_model(ops, ATOMIC).failure
    assert failure is not None
    assert (failure.anomaly, failure.index) == (scans.TORN_SCAN, len(ops) - 1)
    assert [(one.anomaly, one.index) for one in find_violations(ops, ATOMIC)] == [
        (scans.TORN_SCAN, failure.index)
    ]
