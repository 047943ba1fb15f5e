"""The search for the order that a store had, the replay that confirms it, and the work that follows a verdict."""

import random
from array import array
from collections import Counter
from pathlib import Path

import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.compiled.ordering import OrderSearch
from splitbrain.checkers.compiled.passes import NO_TIME_ORDER, PROCESS_ORDER, REAL_TIME_ORDER
from splitbrain.checkers.plugins.own_code import module_from_file
from splitbrain.checkers.transactions import causal, check, versions, violations
from splitbrain.checkers.transactions.list_append import check_list_append
from splitbrain.checkers.transactions.parts import CycleKind, Meter
from splitbrain.checkers.transactions.rw_register import check_rw_register
from splitbrain.checkers.transactions.violations import Level, violation_among
from tests.tiers import cases

stores = module_from_file(Path(__file__).parents[4] / "benchmarks" / "transactions.py")
CUT_SHORT = "the list of anomalies may be incomplete, because the search for further ones was cut short"


def busy_history(store, *, count=400, clients=50, keys=100, steps=4, seed=1, lists=False):
    shape = stores.Shape(clients, keys, steps, timeouts=0.01, retires_keys=False)
    return stores.make(count, lists=lists, store=store, seed=seed, shape=shape)


def versions_of(history, write="w"):
    _, loaded = check._load(history, write)
    return loaded


def history_of(*transactions):
    """Each transaction is its time of call, its time of completion, and its steps."""
    events = []
    for process, (call, completion, steps) in enumerate(transactions):
        events.append((call, process, "invoke", steps))
        events.append((completion, process, "ok", steps))
    return History.of(
        Op(index, time_ns, process, kind, "txn", value=steps)
        for index, (time_ns, process, kind, steps) in enumerate(sorted(events))
    )


def test_the_example_of_the_module():
    loaded = versions_of(
        history_of(
            (0, 10, [["w", "x", 1]]),
            (1, 11, [["w", "x", 2], ["w", "y", 2]]),
            (2, 12, [["r", "x", 1], ["r", "y", 2]]),
        )
    )
    loaded.guess_order()
    assert loaded.rank.tolist() == [1, 0, 2]


@pytest.mark.parametrize(
    ("store", "model", "shape"),
    [
        ("serializable", "strict-serializable", {}),
        ("serializable", "strict-serializable", {"keys": 1000, "steps": 15}),
        ("serializable", "strict-serializable", {"keys": 10, "steps": 2}),
        ("snapshot", "strong-snapshot-isolation", {"keys": 1000, "steps": 8}),
        ("snapshot", "parallel-snapshot-isolation", {"keys": 1000, "steps": 8}),
        ("lagging", "strong-session-serializable", {"steps": 2}),
        ("lagging", "serializable", {}),
    ],
)
def test_a_correct_store_passes_without_the_dependency_graph(monkeypatch, store, model, shape):
    monkeypatch.delattr(violations, "_refine_and_decide")
    assert check_rw_register(busy_history(store, **shape), model=model).valid == "valid"


@pytest.mark.integration
@pytest.mark.parametrize(
    ("count", "seed", "shape"),
    [
        (3000, 0, {"clients": 4, "keys": 1000, "steps": 3, "timeouts": 0.01, "lag_max": 50_000}),
        (6000, 11, {"clients": 24, "keys": 500, "steps": 6, "lag_max": 20_000}),
    ],
)
def test_old_snapshots_need_few_steps(monkeypatch, count, seed, shape):
    monkeypatch.setattr(versions, "_ORDER_STEPS", 0)
    monkeypatch.setattr(versions, "_ORDER_STEPS_EACH", 0)
    monkeypatch.delattr(violations, "_refine_and_decide")
    shape = stores.Shape(retires_keys=False, **shape)
    history = stores.make(count, lists=False, store="replica", seed=seed, shape=shape)
    assert check_rw_register(history, model="snapshot-isolation").valid == "valid"


@pytest.mark.parametrize("model", ["strict-serializable", "serializable", "snapshot-isolation"])
def test_one_anomaly_in_a_busy_history_is_found(model):
    lines = list(busy_history("serializable", keys=1000, steps=8).lines)
    middle = len(lines) // 2
    lines[middle:middle] = [
        Op(0, lines[middle].time_ns, 1000 + value, kind, "txn", value=[["r", "x", None], ["w", "x", value]])
        for kind in ("invoke", "ok")
        for value in (1, 2)
    ]
    renumbered = [Op(n, op.time_ns, op.process, op.type, op.f, value=op.value) for n, op in enumerate(lines)]
    verdict = check_rw_register(History(renumbered, timed=True), model=model)
    assert verdict.valid == "invalid"
    assert verdict.anomalies == {"G-single": 1, "lost-update": 1}
    assert CUT_SHORT not in verdict.notes


@pytest.mark.integration
@pytest.mark.parametrize("count", cases([40, 600], default=[40]))
def test_the_search_agrees_with_the_exact_search_of_parts(count):
    """These histories are too long for brute force, and long enough for decisions to be retracted."""
    outcomes = Counter()
    for seed in range(count):
        rng = random.Random(seed)
        lists = rng.random() < 0.2
        history = busy_history(
            rng.choice(list(stores.LEVELS)),
            count=rng.randint(10, 30),
            clients=rng.randint(3, 20),
            keys=rng.randint(3, 12),
            steps=rng.randint(2, 3),
            seed=seed,
            lists=lists,
        )
        loaded = versions_of(history, "append" if lists else "w")
        everyone = [t for t, took_effect in enumerate(loaded.took_effect) if took_effect]
        for kind in (CycleKind.SERIAL, CycleKind.SNAPSHOT):
            level = Level(kind, rng.choice((NO_TIME_ORDER, PROCESS_ORDER, REAL_TIME_ORDER)))
            loaded.guess_order(level.time_order, has_snapshots=kind == CycleKind.SNAPSHOT)
            has_order = loaded.misplaced_count + loaded.late_count == 0
            outcomes[has_order] += 1
            violation = violation_among(loaded, level, everyone, Meter(violations.STEPS_MAX))
            assert has_order == (violation is None), (seed, level)
            assert has_order == (not loaded.contradictions), (seed, level)
            for members in loaded.contradictions:
                assert violation_among(loaded, level, members, Meter(violations.STEPS_MAX)), (seed, level)
    assert outcomes[True] > count / 4
    assert outcomes[False] > count / 8


OVERLAPPING_WRITES = history_of((0, 10, [["w", "x", 1]]), (1, 11, [["w", "x", 2]]))
SUCCESSIVE_WRITES = history_of((0, 1, [["w", "x", 1]]), (2, 3, [["w", "y", 1]]))
WRITE_AND_READ = history_of((0, 10, [["w", "x", 1]]), (1, 11, [["r", "x", 1]]))


@pytest.mark.parametrize(
    ("history", "order", "misplaced", "late"),
    [
        pytest.param(OVERLAPPING_WRITES, [0, 1, 2, 3], 0, 0, id="right"),
        pytest.param(OVERLAPPING_WRITES, [0, 2, 1, 3], 1, 0, id="writers of a key overlap"),
        pytest.param(OVERLAPPING_WRITES, [0, 1], 1, 0, id="a transaction is missing"),
        pytest.param(OVERLAPPING_WRITES, [0, 1, 2, 3, 0, 1], 1, 0, id="a transaction runs twice"),
        pytest.param(SUCCESSIVE_WRITES, [1, 0, 2, 3], 1, 0, id="a commit precedes its start"),
        pytest.param(SUCCESSIVE_WRITES, [0, 2, 1, 3], 0, 1, id="against real time"),
        pytest.param(WRITE_AND_READ, [0, 2, 1, 3], 1, 0, id="a snapshot lacks what was read"),
    ],
)
def test_the_replay_does_not_trust_the_search(monkeypatch, history, order, misplaced, late):
    class WrongSearch:
        def __init__(self, *arguments):
            self._search = OrderSearch(*arguments)

        def __getattr__(self, name):
            return getattr(self._search, name)

        def order(self):
            return array("q", order)

    monkeypatch.setattr(versions, "OrderSearch", WrongSearch)
    loaded = versions_of(history)
    loaded.guess_order(has_snapshots=True)
    assert loaded.misplaced_count == misplaced
    assert loaded.late_count == late


def test_a_search_without_steps_changes_no_verdict(monkeypatch):
    monkeypatch.setattr(versions, "_ORDER_STEPS", 0)
    monkeypatch.setattr(versions, "_ORDER_STEPS_EACH", 0)
    monkeypatch.setattr(versions, "_OLD_SNAPSHOT_STEPS_EACH", 0)
    history = busy_history("snapshot", count=40, clients=8, keys=6)
    assert check_rw_register(history, model="snapshot-isolation").valid == "valid"
    assert check_rw_register(history, model="serializable").valid == "invalid"


def test_a_serial_order_proves_causal_consistency_without_vector_clocks(monkeypatch):
    monkeypatch.setattr(causal, "CLOCK_ENTRIES_MAX", 1)
    assert check_rw_register(busy_history("serializable"), model="causal").valid == "valid"


def write_skews(count, write):
    """Return a history with so many pairs of transactions, each of which misses the write of the other."""
    transactions = []
    for pair in range(count):
        for own, other in ((2 * pair, 2 * pair + 1), (2 * pair + 1, 2 * pair)):
            transactions.append((2 * pair, 2 * pair + 1, [["r", other, None], [write, own, 1]]))
    return history_of(*transactions)


@pytest.mark.parametrize(("model", "valid"), [("serializable", "invalid"), ("snapshot-isolation", "valid")])
def test_a_sample_of_many_anomalies_says_that_it_was_cut_short(model, valid):
    verdict = check_rw_register(write_skews(100, "w"), model=model)
    assert verdict.valid == valid
    assert verdict.anomalies == {"G2-item": 20}
    assert CUT_SHORT in verdict.notes


def test_further_violations_get_only_their_share_of_steps(monkeypatch):
    history = write_skews(10, "append")
    whole = check_list_append(history, model="serializable")
    assert whole.anomalies == {"G2-item": 10}
    assert CUT_SHORT not in whole.notes

    monkeypatch.setattr(violations, "FURTHER_STEPS", 0)
    partial = check_list_append(history, model="serializable")
    assert partial.valid == "invalid"
    assert partial.anomalies == {"G2-item": 1}
    assert CUT_SHORT in partial.notes


def test_further_explanations_get_only_their_share_of_steps(monkeypatch):
    monkeypatch.setattr(check, "FURTHER_STEPS", 0)
    verdict = check_list_append(write_skews(10, "append"), model="serializable")
    assert verdict.anomalies == {"G2-item": 10}
    assert len(verdict.at) == 1
    assert CUT_SHORT in verdict.notes
