"""The quick search on columns: against brute force, and whatever is unusual is left to the objects."""

import collections
import math
import random
import tracemalloc
from array import array
from pathlib import Path

import pytest

from splitbrain.checkers import History, Op, check_linearizable, model_by_name
from splitbrain.checkers.compiled import arrays, fast, quick_search
from splitbrain.checkers.compiled.pairing import NEVER
from splitbrain.checkers.linear import easy_keys
from splitbrain.checkers.linear.columns import from_events
from splitbrain.checkers.linear.problem import Meter, groups_of
from splitbrain.checkers.linear.registers import OrderError
from splitbrain.checkers.plugins.own_code import module_from_file
from tests.mutants import interpreted, mutant
from tests.support import linear_oracle as oracle

FUZZ = module_from_file(Path(__file__).parents[4] / "benchmarks" / "linearizability_fuzz.py")
KNOWN = ("register", "cas-register", "etcd-register", "kv", "string-kv", "counter")


def decide(history, model):
    """Whether each key is linearizable; None if the history has no columns."""
    columns = from_events(history, model)
    if columns is None or not columns.keys:
        return None
    decided, _ = easy_keys.decide(columns, columns.keys, Meter(10**6, 1 << 28, math.inf))
    assert list(decided) == columns.keys
    return list(decided.values())


def compare(name, seeds):
    found = collections.Counter()
    for seed in range(seeds):
        history, model = FUZZ.random_history(random.Random(f"table {name} {seed}"), name)
        decided = decide(history, model)
        wanted = None if decided is None else oracle.is_linearizable(history.operations, model)
        assert decided is None or all(decided) is wanted, seed
        found[wanted] += 1
    return found


@pytest.mark.integration
@pytest.mark.parametrize("name", KNOWN)
def test_it_says_what_brute_force_says(name):
    """For each model, with indeterminate and failed operations, equal times and changed results."""
    found = compare(name, 400)
    assert found[True] > 100
    assert found[False] > 10
    assert found[None] < 100


@pytest.mark.integration
@pytest.mark.parametrize("name", KNOWN)
def test_segments_change_no_verdict(monkeypatch, name):
    """Segments this short often end in a dead end."""
    monkeypatch.setattr(easy_keys, "SEGMENT", 2)
    assert compare(name, 150)[True] > 30


@pytest.mark.skipif(not fast.installed(), reason="takes seconds when interpreted")
def test_a_long_key_needs_no_search_as_a_whole(monkeypatch):
    made = module_from_file(Path(FUZZ.__file__).with_name("linearizability.py"))
    history = History.of(made.register_lines(4_000, 5, values=5, cas=0.3))
    columns = from_events(history, model_by_name("cas-register", 0))
    peaks = []
    for segment in (512, 4_000):
        monkeypatch.setattr(easy_keys, "SEGMENT", segment)
        tracemalloc.start()
        try:
            decided, _ = easy_keys.decide(columns, columns.keys, Meter(10**6, 1 << 28, math.inf))
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()
        assert decided == {0: True}
    assert 2 * peaks[0] < peaks[1]


MUTANTS = {
    "a cas ignores the state": (
        "return self._b[x] if state == a else _ILLEGAL",
        "return self._b[x]",
        "cas-register",
    ),
    "indeterminate writes are dropped": (
        "if is_info and not self._keeps_all and",
        "if is_info or not self._keeps_all and",
        "kv",
    ),
    "an early addition is never tried": ("== ADD and not has_observer:", "== ADD:", "counter"),
    "a dead string always fails": ("and self._has_failed())", ")", "string-kv"),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_mutants_are_caught(monkeypatch, name):
    text, replacement, model = MUTANTS[name]
    broken = mutant(quick_search, text, replacement)
    broken.Vector = interpreted(arrays).Vector  # the compiled one does not show its items to Python
    monkeypatch.setattr(easy_keys, "QuickSearch", broken.QuickSearch)
    with pytest.raises((AssertionError, OrderError)):
        compare(model, 2_000)


@pytest.mark.integration
@pytest.mark.parametrize("name", KNOWN)
def test_its_operations_are_those_of_the_history(name):
    """Pairing, order numbers and keys are the same as `History.operations` has them."""
    compared = 0
    for seed in range(200):
        history, model = FUZZ.random_history(random.Random(f"pairs {name} {seed}"), name)
        columns = from_events(history, model)
        if columns is None:
            continue
        found = {
            key: [(columns.call[place], columns.ret[place]) for place in columns.operations_of(key)]
            for key in columns.keys
        }
        assert found == {
            key: [(o.call, NEVER if o.ret is None else o.ret) for o in operations]
            for key, operations in groups_of(history, model).items()
        }
        compared += 1
    assert compared > 150


def lines_of(*rows):
    return History.of([Op(n, n + 1, *row) for n, row in enumerate(rows)])


WRITE = ((0, "invoke", "write", None, 1), (0, "ok", "write", None, 1))


@pytest.mark.parametrize(
    "history",
    [
        lines_of((0, "invoke", "write", None, 1), (0, "invoke", "write", None, 2)),
        lines_of((0, "ok", "write", None, 1)),
        lines_of((0, "invoke", "write", None, 1), (0, "ok", "read", None, 1)),
        lines_of((0, "invoke", "write", "x", 1), (0, "ok", "write", "y", 1)),
        lines_of((0, "invoke", "write", None, 1.5), (0, "ok", "write", None, 1.5)),
        lines_of((0, "invoke", "write", None, {"a": 1}), (0, "ok", "write", None, {"a": 1})),
        lines_of((0, "invoke", "jump", None, 1), (0, "ok", "jump", None, 1)),
        lines_of((0, "invoke", "cas", None, [1, 2]), (0, "ok", "cas", None, [1, 2])),
        lines_of((0, "invoke", "write", None, 1 << 70), (0, "ok", "write", None, 1 << 70)),
        History([Op(0, 5, *WRITE[0]), Op(1, 4, *WRITE[1])], timed=True),
        History([Op(0, 5 + n, *row) for n, row in enumerate(WRITE * 2)], timed=True),
    ],
)
def test_what_is_unusual_is_left_to_the_general_way(history):
    """Lines that do not pair, values that are no scalars, operations of another model, times that run backwards."""
    assert from_events(history, model_by_name("register")) is None


def test_notes_are_left_out():
    """Whatever they hold."""
    history = lines_of(
        ("nemesis", "invoke", "start", None, {"nodes": ["a", 1.5, None]}),
        *WRITE,
        ("nemesis", "info", "start"),
    )
    assert len(from_events(history, model_by_name("register")).f) == 1


def long_history(keys, wrong):
    """Each key is written and read some times; the last read of the wrong ones is stale."""
    rows = []
    for key in range(keys):
        for value in range(4):
            rows += [(0, "invoke", "write", key, value), (0, "ok", "write", key, value)]
        seen = 1 if key in wrong else 3
        rows += [(1, "invoke", "read", key), (1, "ok", "read", key, seen)]
    return lines_of(*rows)


def test_only_the_wrong_keys_are_looked_at_again():
    """The verdict counts all of them, and tells the counterexample of the wrong one as ever."""
    verdict = check_linearizable(long_history(9, {4, 7}), "register")
    assert (verdict.valid, verdict.keys, verdict.operations) == ("invalid", 9, 45)
    assert verdict.failing_keys == ("4", "7")
    assert "key 4" in "\n".join(verdict.evidence)
    short = check_linearizable(long_history(9, {4, 7}), "register", explain=False)
    assert (short.valid, short.failing_keys, short.evidence) == ("invalid", ("4", "7"), ())
    assert check_linearizable(long_history(9, ()), "register").valid == "valid"


def claiming(monkeypatch, order):
    """Make the search claim that this order linearizes every key."""

    class Search:
        configurations = 0

        def __init__(self, *_):
            self.order = self

        def decide(self, *_):
            return quick_search.LINEARIZABLE

        def column(self):
            return array("q", order)

    monkeypatch.setattr(easy_keys, "QuickSearch", Search)


WRITE_THEN_READ = lines_of(*WRITE, (1, "invoke", "read"), (1, "ok", "read", None, 1))
TWO_APPENDS = lines_of(
    (0, "invoke", "append", None, "ä"),
    (1, "invoke", "append", None, "b"),
    (0, "ok", "append", None, "ä"),
    (1, "ok", "append", None, "b"),
    (2, "invoke", "get"),
    (2, "ok", "get", None, "bä"),
)


@pytest.mark.parametrize(
    ("history", "name", "right", "wrong"),
    [
        (WRITE_THEN_READ, "register", [0, 1], [[1, 0], [0], [0, 0, 1]]),
        (TWO_APPENDS, "string-kv", [1, 0, 2], [[0, 1, 2], [1, 0], [1, 2, 0]]),
    ],
)
def test_an_order_that_does_not_hold_is_an_error(monkeypatch, history, name, right, wrong):
    """Whatever the search says, its order is verified."""
    claiming(monkeypatch, right)
    assert decide(history, model_by_name(name)) == [True]
    for order in wrong:
        claiming(monkeypatch, order)
        with pytest.raises(OrderError):
            decide(history, model_by_name(name))


@pytest.mark.parametrize("pieces", [("a",), ("a", "aa"), ("ab", "b", "cab"), ("x" * 300, "x")])
def test_texts_that_overlap(pieces):
    """Pieces that are ends of each other, two appends at a time, in orders that brute force tries as well."""
    found = collections.Counter()
    for seed in range(40):
        rng = random.Random(f"{pieces} {seed}")
        rows, held = [], ""
        for process in range(0, 6, 2):
            two = rng.choice(pieces), rng.choice(pieces)
            both = [(process + n, kind, "append", None, two[n]) for kind in ("invoke", "ok") for n in (0, 1)]
            held += "".join(two if rng.random() < 0.5 else two[::-1])
            told = held[1:] if rng.random() < 0.3 else held
            rows += [*both, (9, "invoke", "get"), (9, "ok", "get", None, told)]
        history = lines_of(*rows)
        wanted = oracle.is_linearizable(history.operations, model_by_name("string-kv"))
        assert decide(history, model_by_name("string-kv")) == [wanted], seed
        found[wanted] += 1
    assert min(found[True], found[False]) > 5
