"""All keys in one call of compiled code: against brute force, and whatever is unusual is left to the general way."""

import collections
import random
from pathlib import Path

import pytest

from splitbrain.checkers import History, Op, check_linearizable, model_by_name
from splitbrain.checkers.compiled import jit
from splitbrain.checkers.linear import oracle
from splitbrain.checkers.own_code import module_from_file

pytestmark = pytest.mark.skipif(not jit.installed(), reason="needs numpy and numba")

FUZZ = module_from_file(Path(__file__).parents[4] / "benchmarks" / "linearizability_fuzz.py")
KNOWN = ("register", "cas-register", "etcd-register", "kv", "string-kv", "counter")


@pytest.fixture(scope="module")
def tables():
    """The module, with everything compiled."""
    jit.prepare("keys")
    from splitbrain.checkers.linear import table  # noqa: PLC0415  (imports numba)

    return table


@pytest.mark.parametrize("name", KNOWN)
def test_it_says_what_brute_force_says(tables, name):
    """For each model, with lost and refused operations, equal times and changed answers; and it decides nearly all."""
    found = collections.Counter()
    for seed in range(400):
        history, model = FUZZ.random_history(random.Random(f"table {name} {seed}"), name)
        table = tables.check(history, model)
        if table is None:
            found["left"] += 1
            continue
        status = table.status
        wanted = oracle.is_linearizable(history.operations, model)
        assert (tables.NO not in status) is wanted, seed
        found[wanted] += 1
    assert found[True] > 100
    assert found[False] > 10
    assert found["left"] < 80


@pytest.mark.parametrize("name", KNOWN)
def test_its_operations_are_those_of_the_history(tables, name):
    """Pairing, order numbers and keys are the same as `History.operations` has them."""
    for seed in range(200):
        history, model = FUZZ.random_history(random.Random(f"pairs {name} {seed}"), name)
        table = tables.check(history, model)
        if table is None:
            continue
        counted = [
            o for o in history.operations if o.status != "mismatch" or getattr(model, "uses_mismatch", False)
        ]
        rows = table.ops[:, : table.count].T.tolist()
        assert [table.names[row[tables.pairs.KEY_OF]] for row in rows] == [o.key for o in counted]
        assert [table.lines[row[tables.pairs.CALL_LINE]].index for row in rows] == [
            o.invoke_index for o in counted
        ]
        order = [row[at] for row in rows for at in (tables.pairs.CALL, tables.pairs.RET)]
        wanted = [tables.pairs.NEVER if n is None else n for o in counted for n in (o.call, o.ret)]
        ranks = {number: rank for rank, number in enumerate(sorted(set(order)))}
        assert [ranks[number] for number in order] == [sorted(set(wanted)).index(number) for number in wanted]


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
        lines_of((0, "invoke", "write", None, True), (0, "ok", "write", None, True)),
        lines_of((0, "invoke", "jump", None, 1), (0, "ok", "jump", None, 1)),
        lines_of((0, "invoke", "cas", None, [1, 2]), (0, "ok", "cas", None, [1, 2])),
        lines_of((0, "invoke", "write", None, 1 << 70), (0, "ok", "write", None, 1 << 70)),
        History([Op(0, 5, *WRITE[0]), Op(1, 4, *WRITE[1])], timed=True),
        History([Op(0, 5, *WRITE[0]), Op(0, 6, *WRITE[1])], timed=True),
    ],
)
def test_what_is_unusual_is_left_to_the_general_way(tables, history):
    """Lines that do not pair, values that are no scalars, operations of another model, times that run backwards."""
    assert tables.check(history, model_by_name("register")) is None


def test_notes_are_left_out(tables):
    """Whatever they hold."""
    history = lines_of(
        ("nemesis", "invoke", "start", None, {"nodes": ["a", 1.5, None]}),
        *WRITE,
        ("nemesis", "info", "start"),
    )
    table = tables.check(history, model_by_name("register"))
    assert table.count == 1
    assert table.status == [tables.YES]


def long_history(keys, wrong):
    """Each key is written and read some times; the last read of the wrong ones is stale."""
    rows = []
    for key in range(keys):
        for value in range(4):
            rows += [(0, "invoke", "write", key, value), (0, "ok", "write", key, value)]
        seen = 1 if key in wrong else 3
        rows += [(1, "invoke", "read", key), (1, "ok", "read", key, seen)]
    return lines_of(*rows)


def test_only_the_wrong_keys_are_looked_at_again(tables):
    """The verdict counts all of them, and tells the counterexample of the wrong one as ever."""
    assert tables.NAME == "wgl-dfs-numba"
    verdict = check_linearizable(long_history(9, {4, 7}), "register")
    assert (verdict.valid, verdict.keys, verdict.operations) == ("invalid", 9, 45)
    assert verdict.failing_keys == ("4", "7")
    assert "key 4" in "\n".join(verdict.evidence)
    short = check_linearizable(long_history(9, {4, 7}), "register", explain=False)
    assert (short.valid, short.failing_keys, short.evidence) == ("invalid", ("4", "7"), ())
    assert check_linearizable(long_history(9, ()), "register").valid == "valid"


def at_once(tables, history, name, order, status=(0,)):
    """Whether the order of operations is accepted as a proof of the history."""
    given = tables._arguments(history, model_by_name(name))
    ops, count, _, keys = tables.pairs.pair(*given)
    np = tables.np
    texts = ops[1:3, :count].copy() if name == "string-kv" else np.empty((2, 0), np.int64)
    initial = np.zeros(len(keys), np.int64)
    return tables.whole.holds(given[0], ops, count, texts, np.array(order), np.array(status), initial, 0, 0)


def test_an_order_that_does_not_hold_is_an_error(tables, monkeypatch):
    """Whatever the search says, a yes is verified on its own."""
    history = lines_of(
        (0, "invoke", "write", None, 1),
        (0, "ok", "write", None, 1),
        (1, "invoke", "read"),
        (1, "ok", "read", None, 1),
    )
    assert at_once(tables, history, "register", [0, 1])
    assert not at_once(tables, history, "register", [1, 0])  # in real time, and by its answer
    assert not at_once(tables, history, "register", [0])  # the read has returned
    monkeypatch.setattr(tables.whole, "check", lambda *_: (None, tables.whole.WRONG, None, None, 0))
    with pytest.raises(tables.OrderError):
        tables.check(history, model_by_name("register"))


def test_texts_are_verified_themselves(tables):
    """Two appends at once have two orders, of which a read allows one."""
    history = lines_of(
        (0, "invoke", "append", None, "ä"),
        (1, "invoke", "append", None, "b"),
        (0, "ok", "append", None, "ä"),
        (1, "ok", "append", None, "b"),
        (2, "invoke", "get"),
        (2, "ok", "get", None, "bä"),
    )
    assert tables.check(history, model_by_name("string-kv")).status == [tables.YES]
    assert at_once(tables, history, "string-kv", [1, 0, 2])
    assert not at_once(tables, history, "string-kv", [0, 1, 2])


@pytest.mark.parametrize("pieces", [("a",), ("a", "aa"), ("ab", "b", "cab"), ("x" * 300, "x")])
def test_texts_that_overlap(tables, pieces):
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
        assert tables.check(history, model_by_name("string-kv")).status == [not wanted], seed
        found[wanted] += 1
    assert min(found[True], found[False]) > 5
