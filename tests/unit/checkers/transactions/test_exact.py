"""Transactions against brute force: every model of the lattice, histories of good and of bad stores.

The whole is ``python benchmarks/transactions_fuzz.py --histories 100000``; here runs a slice of it.
"""

import csv
import itertools
import random
from pathlib import Path

import pytest

from splitbrain.checkers import History, Op
from splitbrain.checkers.compiled import passes
from splitbrain.checkers.history import CheckerCall, HistoryError
from splitbrain.checkers.interpret.files import read_history
from splitbrain.checkers.judge.catalogue import run_checker
from splitbrain.checkers.plugins.own_code import module_from_file
from splitbrain.checkers.transactions import check, parts, shown, transactions_of, versions, violations
from splitbrain.checkers.transactions.columns import columns_of
from splitbrain.checkers.transactions.events import from_events
from splitbrain.checkers.transactions.isolation import MODELS
from splitbrain.checkers.transactions.list_append import check_list_append
from splitbrain.checkers.transactions.rw_register import check_rw_register
from splitbrain.checkers.verdict.drawing import dot, svg
from tests.mutants import mutant
from tests.support.transaction_oracle import allowed, by_definition

BENCHMARKS = Path(__file__).parents[4] / "benchmarks"


def fuzz():
    return module_from_file(BENCHMARKS / "transactions_fuzz.py")


@pytest.mark.integration
@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
def test_all_models_agree_with_brute_force(lists):
    """No false valid and no false alarm; and on so few transactions nothing is left undecided."""
    module = fuzz()
    seen = dict.fromkeys(("valid", "invalid", "unknown"), 0)
    for seed in range(100):
        wrong, told = module.disagreements(seed, lists=lists)
        assert not wrong, (seed, wrong[0][0], wrong[0][2].lines())
        for name, count in told.items():
            seen[name] += count
    assert seen["unknown"] == 0
    assert min(seen["valid"], seen["invalid"]) > 60


@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
def test_brute_force_knows_what_stores_promise(lists):
    """The oracle is written from definitions; these stores are programs that keep them."""
    module = fuzz()
    for store, model in (
        ("serializable", "strong-serializable"),
        ("snapshot", "strong-snapshot-isolation"),
        ("committed", "strong-read-committed"),
    ):
        rng = random.Random(3)
        for _ in range(60):
            assert model in allowed(module.random_txns(rng, lists=lists, store=store), lists=lists)


MUTANTS = {
    "anti-dependencies close no circle": (
        violations,
        "find_order",
        parts,
        "return bool(kind >= CycleKind.VIEW and back)",
        "return False",
    ),
    "choices are made without looking ahead": (
        violations,
        "find_order",
        parts,
        "return any(self._closes(edge) for edge in edges)",
        "return False",
    ),
    "anti-dependencies may follow each other": (
        violations,
        "find_order",
        parts,
        "self._add_to_closure(2 * first, 2 * second + 1)",
        "pass",
    ),
    "whatever order is found counts as proved": (
        versions,
        "passes",
        passes,
        "            misplaced += 1",
        "            pass",
    ),
    "a second read is not compared with the first": (
        versions,
        "passes",
        passes,
        "if expected[key] != ABSENT and expected[key] != version:",
        "if False:",
    ),
}


SEEDS = {
    "anti-dependencies close no circle": (True, 9),
    "choices are made without looking ahead": (False, 0),
    "anti-dependencies may follow each other": (False, 0),
    "whatever order is found counts as proved": (False, 0),
    "a second read is not compared with the first": (False, 30),
}
"""Histories of `benchmarks/transactions_fuzz.py` that show the mutant: whether of lists, and the seed."""


@pytest.mark.integration
@pytest.mark.parametrize("name", MUTANTS)
def test_mutants_are_caught(name, monkeypatch):
    """By a wrong answer, or none: what a broken search lets pass is looked at once more."""
    lists, seed = SEEDS[name]
    module = fuzz()
    assert not caught(module, seed, lists=lists)
    where, attribute, original, text, replacement = MUTANTS[name]
    broken = mutant(original, text, replacement)
    monkeypatch.setattr(where, attribute, broken if attribute == "passes" else getattr(broken, attribute))
    assert caught(module, seed, lists=lists)


def caught(module, seed, *, lists):
    wrong, told = module.disagreements(seed, lists=lists)
    return bool(wrong or told["unknown"])


@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
def test_columns_from_events_are_those_from_objects(lists):
    """The same columns, and the same verdict with its words."""
    module, write = fuzz(), "append" if lists else "w"
    seen = set()
    for seed in range(60):
        txns = module.random_txns(random.Random(seed), lists=lists)
        history = module.history_of(txns, lists=lists)
        everyone, packed = from_events(history, write)
        plain = columns_of(transactions_of(history), write)
        for name in (
            "status",
            "call",
            "ret",
            "process",
            "op_start",
            "op_kind",
            "op_key",
            "op_at",
            "writer_of",
            "key_of",
            "is_last_write",
        ):
            assert getattr(packed, name).tolist() == list(getattr(plain, name)), (seed, name)
        assert (packed.elements.tolist() if lists else []) == plain.elements.tolist()
        assert [str(key) for key in packed.keys] == [str(key) for key in plain.keys]
        assert [shown(one) for one in everyone] == [shown(one) for one in transactions_of(history)]
        expected = (check_list_append if lists else check_rw_register)(history)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(check, "from_events", lambda *_: None)
            verdict = (check_list_append if lists else check_rw_register)(history)
        assert verdict.to_json() == expected.to_json()
        seen.add(verdict.valid)
    assert {"valid", "invalid"} <= seen


@pytest.mark.parametrize("odd", [1.0, True, None, [1], {"a": 1}, 1 << 70, "w" * 300])
def test_unusual_values_are_read_in_the_other_way(odd):
    """What compiled code does not take is not misread."""
    values = [["append", "x", odd]], [["r", "x", [odd]]]
    lines = [
        Op(n, n, 0, kind, "txn", value=value)
        for n, (kind, value) in enumerate(
            [("invoke", values[0]), ("ok", values[0]), ("invoke", [["r", "x", None]]), ("ok", values[1])]
        )
    ]
    assert check_list_append(History.of(lines)).valid == "valid"


def ring(length):
    """One circle through all transactions: each sees what the next one has appended, the first one not the last."""
    txns = [[["append", n, 1], ["r", n + 1, [1]]] for n in range(length - 1)]
    txns[0].append(["r", length - 1, []])
    txns.append([["append", length - 1, 1]])
    lines = [
        Op(0, 0, n, "invoke", "txn", value=[[f, key, None if f == "r" else value] for f, key, value in ops])
        for n, ops in enumerate(txns)
    ]
    lines += [Op(0, 0, n, "ok", "txn", value=ops) for n, ops in enumerate(txns)]
    return History.of(Op(n, n, op.process, op.type, op.f, value=op.value) for n, op in enumerate(lines))


@pytest.mark.parametrize("length", [3, 60, pytest.param(2697, marks=pytest.mark.long)])
def test_a_long_circle_is_found_in_every_model_that_forbids_it(length):
    """No search is cut off and then counts as a pass."""
    history, step = ring(length), 3 if length > 1000 else 1
    for model in ("snapshot-isolation", "parallel-snapshot-isolation", "consistent-view", "serializable")[
        ::step
    ]:
        verdict = check_list_append(history, model=model)
        assert (verdict.valid, list(verdict.anomalies)) == ("invalid", ["G-single"])
    for model in ("read-committed", "cursor-stability", "read-atomic")[::step]:
        assert check_list_append(history, model=model).valid == "valid"


def test_a_long_circle_of_writes_is_found():
    """Each list has first what one transaction has appended, and then what the one before it has."""
    for length in (4, 90):
        txns = [[["append", n, 1], ["append", (n - 1) % length, 2]] for n in range(length)]
        history = rows([["append", "x", 1]], *txns, [["r", n, [1, 2]] for n in range(length)])
        verdict = check_list_append(history, model="read-uncommitted")
        assert (verdict.valid, list(verdict.anomalies)) == ("invalid", ["G0"])


def test_an_order_that_fits_is_found_at_once_where_all_is_open():
    """As many transactions write the same key, and nobody reads it."""
    pairs = {pair: [0] for pair in itertools.combinations(range(60), 2)}
    answer = parts.find_order(parts.Part(60, choices=pairs), parts.CycleKind.SERIAL, parts.Meter(100_000))
    assert sorted(answer.order) == list(range(60))


@pytest.mark.integration
@pytest.mark.parametrize("model", ["read-atomic", "snapshot-isolation", "serializable"])
def test_a_long_circle_that_rests_on_the_order_of_registers_is_found(model):
    """Who reads the last values of all registers was after the writers of them, each of whom wrote over another one."""
    txns = [[["w", n, 1], ["w", (n - 1) % 200, 2]] for n in range(200)]
    history = rows([["w", "x", 1]], *txns, [["r", n, 2] for n in range(200)])
    assert check_rw_register(history, model=model).valid == "invalid"


@pytest.mark.integration
@pytest.mark.parametrize("lists", [True, False], ids=["lists", "registers"])
@pytest.mark.parametrize(("part", "steps"), [(2, None), (3, None), (150, 60)])
def test_what_is_too_large_to_be_tried_is_never_answered_wrongly(part, steps, lists, monkeypatch):
    """Bounds as low as these make a large history of each small one."""
    for module in (check, violations):
        monkeypatch.setattr(module, "PART_MAX", part)
    monkeypatch.setattr(violations, "TRIED_MAX", part)
    if steps is not None:
        monkeypatch.setattr(check, "STEPS_MAX", steps)
    module = fuzz()
    for seed in range(50_000, 50_640, 16):
        wrong, _ = module.disagreements(seed, lists=lists)
        assert not wrong, (seed, wrong[0][0], wrong[0][2].lines())


def test_what_was_not_decided_is_unknown(monkeypatch):
    monkeypatch.setattr("splitbrain.checkers.transactions.check.STEPS_MAX", 5)
    verdict = check_list_append(ring(60), model="snapshot-isolation")
    assert verdict.valid == "unknown"
    assert "whether any order of the writes explains the history" in verdict.cause


@pytest.mark.corpus
def test_cases_written_down_by_others(corpus):
    """Test cases of Elle, dbcop, PolySI and others, with the answers that follow from the definitions."""
    wrong, seen = [], 0
    for row in csv.DictReader((corpus / "outside" / "CASES.tsv").read_text().splitlines(), delimiter="\t"):
        name, _, option = row["options"].removeprefix("--checker ").partition(":model=")
        if name not in ("list-append", "rw-register"):
            continue
        try:
            history = read_history(corpus / "outside" / row["file"])
        except HistoryError:  # the business of the readers
            continue
        call = CheckerCall(name, {"model": option} if option else {})
        verdict = run_checker(call, history)
        seen += 1
        if {"valid": "0", "invalid": "1", "unknown": "2"}[verdict.valid] != row["expected_exit"]:
            wrong.append((row["file"], row["options"], verdict.lines()))
    assert not wrong
    assert seen > 60


def rows(*txns):
    """A history of transactions that all overlap but the first, which comes before them."""
    lines = []
    for n, ops in enumerate(txns):
        lines.append(
            (2 if n else 0, n, "invoke", [[f, key, None if f == "r" else value] for f, key, value in ops])
        )
        lines.append((3 if n else 1, n, "ok", ops))
    lines.sort(key=lambda line: line[0])
    return History.of(
        Op(n, line[0] + 1, line[1], line[2], "txn", value=line[3]) for n, line in enumerate(lines)
    )


SKEW = rows([["w", "x", 1], ["w", "y", 1]], [["r", "x", 1], ["w", "y", 2]], [["r", "y", 1], ["w", "x", 2]])


def test_the_order_of_versions_follows_from_other_keys_and_is_explained():
    verdict = check_rw_register(SKEW, model="serializable")
    told = "\n".join(verdict.evidence)
    assert (verdict.valid, verdict.violated) == ("invalid", ("repeatable-read",))
    assert "G2-item: cycle T1 -[rw]-> T2 -[rw]-> T1" in told
    assert "T1 read key x as 1, and T2 overwrote it with 2" in told
    assert "T3 wrote key x before T2 did. The opposite order gives an alternative cycle: T" in told
    assert "T3 precedes T1: T3 wrote 1 to key x, which T1 read" in told
    assert check_rw_register(SKEW, model="snapshot-isolation").valid == "valid"


def test_a_circle_is_drawn():
    figure = check_rw_register(SKEW).figure
    assert figure is not None
    assert len(figure.arrows) == 2
    assert "did not see what the other wrote" in svg(figure)
    assert dot(figure).count("-> n") == 2


def test_a_transaction_sees_all_of_another_one_or_nothing():
    """Which read-atomic promises; monotonic-atomic-view only from the first read on, and read-committed not at all."""
    writes = [["w", "x", 1], ["w", "y", 1]]
    for reads, model, anomaly in (
        ([["r", "x", 1], ["r", "y", None]], "monotonic-atomic-view", "OTV"),
        ([["r", "y", None], ["r", "x", 1]], "read-atomic", "fractured-read"),
    ):
        for stronger in (model, "read-atomic"):
            verdict = check_rw_register(rows(writes, reads), model=stronger)
            assert (verdict.valid, model in verdict.violated, anomaly in verdict.anomalies) == (
                "invalid",
                True,
                True,
            )
        assert check_rw_register(rows(writes, reads), model="read-committed").valid == "valid"
    assert check_rw_register(rows(writes, reads), model="monotonic-atomic-view").valid == "valid"


def test_brute_force_may_take_what_is_strictly_serializable_for_a_history_of_every_model():
    module = fuzz()
    rng = random.Random(5)
    for _ in range(60):
        txns = module.random_txns(rng, lists=True, store="serializable")
        assert by_definition(txns, lists=True) == allowed(txns, lists=True) >= MODELS.keys()


def test_every_model_has_a_name_that_can_be_asked_for():
    for model in MODELS:
        forbids_write_skew = model.endswith(("repeatable-read", "serializable"))
        assert check_rw_register(SKEW, model=model).valid == ("invalid" if forbids_write_skew else "valid"), (
            model
        )
