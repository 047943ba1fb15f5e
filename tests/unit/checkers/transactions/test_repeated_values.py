"""Flags and balances repeat, so a read does not identify its writer. Such histories are decided all the same."""

from pathlib import Path

import pytest

from splitbrain import check
from splitbrain.checkers import Budget, History, Op, read_history
from splitbrain.checkers.plugins.own_code import module_from_file
from splitbrain.checkers.transactions import transactions_of
from splitbrain.checkers.transactions.invariants import broken_invariant
from splitbrain.checkers.transactions.isolation import forbids
from splitbrain.checkers.transactions.labels import LabelledHistory
from splitbrain.checkers.transactions.value_order import ordered_views

pytestmark = pytest.mark.filterwarnings("ignore:weak pass")
BENCHMARKS = Path(__file__).parents[4] / "benchmarks"
#: Too little for a search over the writers of each read.
NO_SEARCH = Budget(configurations=1)


def txn(reads, writes=None, status="ok"):
    steps = [["r", key, value] for key, value in reads.items()]
    steps += [["w", key, value] for key, value in (writes or {}).items()]
    return status, steps


def serial(transactions, initial=None):
    """Return a history in which the transactions follow each other, each in its own process."""
    ops = []
    for process, (status, steps) in enumerate(transactions):
        for kind in ("invoke", status):
            ops.append(Op(len(ops), len(ops) + 1, process, kind, "txn", value=steps))
    history = History.of(ops)
    history.initial = initial
    return history


BOTH = {"a": 1, "b": 1}
SHIFTS = 10 * [
    txn(BOTH, {"a": 0}),
    txn({"a": 0, "b": 1}, {"a": 1}),
    txn(BOTH, {"b": 0}),
    txn({"a": 1, "b": 0}, {"b": 1}),
]
TRANSFERS = 10 * [txn({"a": 5, "b": 5}, {"a": 4, "b": 6}), txn({"a": 4, "b": 6}, {"a": 5, "b": 5})]


@pytest.mark.parametrize("model", ["serializable", "repeatable-read"])
def test_write_skew_on_flags_leaves_a_state_too_often(model):
    history = serial([*SHIFTS, txn(BOTH, {"a": 0}), txn(BOTH, {"b": 0})], BOTH)
    verdict = check(history, model, budget=NO_SEARCH)
    assert verdict.valid == "invalid"
    assert verdict.reason.startswith("22 transactions read key a as 1 and key b as 1")


def test_snapshot_isolation_permits_write_skew_on_flags():
    history = serial([*SHIFTS, txn(BOTH, {"a": 0}), txn(BOTH, {"b": 0}), txn({"a": 0, "b": 0})], BOTH)
    assert broken_invariant(transactions_of(history), 1, forbids("snapshot-isolation")) is None
    assert check(history, "snapshot-isolation", budget=NO_SEARCH).valid == "valid"


def test_a_read_of_a_state_that_no_order_produces():
    verdict = check(serial([*SHIFTS, txn({"a": 0, "b": 0})], BOTH), "serializable", budget=NO_SEARCH)
    assert verdict.valid == "invalid"
    assert "no order of the transactions produces that state" in verdict.reason


def test_a_transaction_of_unknown_outcome_may_produce_the_state():
    history = serial([*SHIFTS, txn({}, {"b": 0}, "info"), txn(BOTH, {"a": 0}), txn({"a": 0, "b": 0})], BOTH)
    assert broken_invariant(transactions_of(history), 1, forbids("serializable")) is None


def test_a_lost_update_of_a_balance_that_repeats():
    history = serial([*TRANSFERS, *2 * [txn({"a": 5}, {"a": 4})]], {"a": 5, "b": 5})
    assert check(history, "cursor-stability", budget=NO_SEARCH).anomalies == {"lost-update": 1}
    assert check(history, "read-committed", budget=NO_SEARCH).valid == "valid"


@pytest.mark.parametrize("setup", [[txn({}, {"a": 5, "b": 5})], [txn({}, {"a": 5}), txn({}, {"b": 5})]])
def test_an_audit_with_another_sum(setup):
    history = serial([*setup, *TRANSFERS, txn({"a": 4, "b": 5})])
    verdict = check(history, "snapshot-isolation", budget=NO_SEARCH)
    assert verdict.valid == "invalid"
    assert "add up to 9" in verdict.reason


@pytest.mark.parametrize("deposit", [txn({"b": 6}, {"b": 5}), txn({}, {"b": 5})])
def test_a_sum_that_a_transaction_changes_is_no_invariant(deposit):
    history = serial([txn({}, {"a": 5, "b": 5}), *TRANSFERS[:-1], deposit, txn({"a": 4, "b": 5})])
    assert broken_invariant(transactions_of(history), None, forbids("serializable")) is None


def test_two_reads_of_a_flag_that_differ():
    history = serial([*SHIFTS, ("ok", [["r", "a", 1], ["r", "a", 0]])], BOTH)
    assert check(history, "snapshot-isolation", budget=NO_SEARCH).anomalies == {"internal": 1}
    assert check(history, "read-committed", budget=NO_SEARCH).valid == "valid"


@pytest.mark.parametrize(("model", "count"), [("strict-serializable", 1), ("serializable", 2), ("PL-1", 3)])
def test_a_read_has_only_the_labels_that_its_model_permits(model, count):
    writes = [txn({}, {"a": 1}), txn({}, {"a": 1}), txn({}, {"a": 1}, "fail")]
    labelled = LabelledHistory(serial([*writes, txn({"a": 1})]), forbids(model))
    assert len(set(labelled.labels(0))) == count


def test_a_stale_read_of_a_flag():
    history = serial([*SHIFTS, txn({"a": 0, "b": 1}), *SHIFTS], BOTH)
    assert check(history, "strict-serializable", budget=NO_SEARCH).valid == "invalid"
    assert check(history, "serializable", budget=NO_SEARCH).valid == "valid"


@pytest.mark.parametrize(("setup_keys", "expected"), [((0, 1, 2), "invalid"), ((0, 1), "valid")])
def test_a_first_transaction_that_spells_the_initial_state_of_plume(tmp_path, setup_keys, expected):
    """As an ordinary transaction, it can reset the keys between the two others."""
    setup = [f"w({key},0,0,0)" for key in setup_keys]
    write_skew = ["r(0,0,1,1)", "w(1,1,1,1)", "r(1,0,2,2)", "w(0,1,2,2)", "w(2,1,3,3)"]
    path = tmp_path / "history.txt"
    path.write_text("\n".join([*setup, *write_skew]) + "\n")
    assert check(read_history(path), "serializable").valid == expected


@pytest.mark.integration
@pytest.mark.parametrize("store", ["serializable", "snapshot", "committed"])
def test_a_correct_store_with_three_values_passes(store):
    benchmark = module_from_file(BENCHMARKS / "transactions.py")
    shape = benchmark.Shape(clients=6, keys=10, steps=3, timeouts=0.01, retires_keys=False, values=3)
    history = benchmark.make(300, lists=False, store=store, shape=shape)
    model = benchmark.LEVELS[store].removeprefix("strict-").removeprefix("strong-")
    assert check(history, model, budget=NO_SEARCH).valid == "valid"


@pytest.mark.integration
def test_a_store_that_lags_passes_without_real_time():
    benchmark = module_from_file(BENCHMARKS / "transactions.py")
    shape = benchmark.Shape(clients=8, keys=6, steps=3, timeouts=0.01, retires_keys=False, values=2)
    history = benchmark.make(100, lists=False, store="lagging", seed=100, shape=shape)
    assert check(history, "strict-serializable", budget=NO_SEARCH).valid == "invalid"
    assert check(history, "strong-session-serializable", budget=NO_SEARCH).valid == "valid"


@pytest.mark.integration
@pytest.mark.parametrize("has_snapshots", [False, True])
def test_the_search_finds_an_order_whenever_there_is_one(has_snapshots):
    """It must try every write of a value, also after it has retracted others."""
    benchmark = module_from_file(BENCHMARKS / "transactions.py")
    shape = benchmark.Shape(clients=12, keys=4, steps=4, timeouts=0.05, retires_keys=False, values=3)
    store = "snapshot" if has_snapshots else "serializable"
    for seed in range(10):
        transactions = transactions_of(benchmark.make(40, lists=False, store=store, seed=seed, shape=shape))
        views = ordered_views(
            transactions, lambda _: None, "strict-serializable", has_snapshots=has_snapshots
        )
        assert views is not None, seed


@pytest.mark.integration
@pytest.mark.parametrize("seeds", [range(60), pytest.param(range(60, 2000), marks=pytest.mark.long)])
def test_all_models_agree_with_brute_force(seeds):
    fuzz = module_from_file(BENCHMARKS / "transactions_fuzz.py")
    verdicts = set()
    for seed in seeds:
        wrong, told = fuzz.disagreements_with_repeats(seed)
        assert not wrong, (seed, wrong[0][0], wrong[0][2].lines())
        verdicts.update(told)
    assert verdicts == {"valid", "invalid"}


def test_a_failed_order_does_not_spoil_the_start_of_the_search():
    """The history is from a correct store. Neither guess fits it, but that of the replay is close."""
    history = read_history(Path(__file__).with_name("blind_deletes.jsonl"))
    assert check(history, "causal", budget=Budget(configurations=100_000)).valid == "valid"
