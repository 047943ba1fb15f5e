"""In every workload, a wrong final state has another signature than a wrong read during the load."""

from types import SimpleNamespace

import pytest

from splitbrain.checkers import Op
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.judge.catalogue import CHECKERS
from splitbrain.checkers.models import model_by_name
from splitbrain.harness.definition.config import Config
from splitbrain.harness.run.checks.failures import violations_of
from splitbrain.harness.run.checks.history.final_state import AMBIGUOUS
from splitbrain.harness.run.checks.history.workload import check_workload
from splitbrain.harness.run.checks.signature import Signature, signatures

CONFIG = Config(time_limit_s=10, recovery_s=1)


def read(value, key="k"):
    return "read", key, None, value


def txn(*steps):
    invoked = [[f, key, None if f == "r" else value] for f, key, value in steps]
    return "txn", None, invoked, [list(step) for step in steps]


def update(f, value, key="k"):
    return f, key, value, value


def group(*steps):
    f, _, invoked, completed = txn(*steps)
    return f, "k", invoked, completed


#: For each check: two updates, and a function from the number of updates that a read has seen to that read.
CASES = {
    "counter": ([update("add", 1), update("add", 2)], lambda seen: read([0, 1, 3][seen])),
    "bank": (
        [update("transfer", {"from": 0, "to": 1, "amount": 1})] * 2,
        lambda seen: read([48, 50 + seen]),
    ),
    "session": ([update("append", 1), update("append", 2)], lambda seen: read([1, 2][:seen])),
    "causal": ([update("write", 1), update("write", 2)], lambda seen: read([None, 1, 2][seen])),
    "causal-reverse": ([update("write", 1), update("write", 2)], lambda seen: read([1, 2][2 - seen :])),
    "list-append": (
        [txn(("append", "x", 1)), txn(("append", "x", 2))],
        lambda seen: txn(("r", "x", [1, 2][:seen])),
    ),
    "rw-register": ([txn(("w", "x", 1)), txn(("w", "x", 2))], lambda seen: txn(("r", "x", seen))),
    "multi-register": ([group(("w", "x", 1)), group(("w", "x", 2))], lambda seen: group(("r", "x", seen))),
    "linearizable": ([update("add", 1), update("add", 2)], lambda seen: read([0, 1, 3][seen])),
}

STRICT = {"model": "strict-serializable"}
OPTIONS = {"bank": {"total": 100}, "list-append": STRICT, "rw-register": STRICT}


def history(load, final):
    """One process performs the load at once, and the final reads after the time limit."""
    ops = []
    for start_ns, steps in ((0, load), (12 * 10**9, final)):
        for f, key, argument, result in steps:
            for kind, value in (("invoke", argument), ("ok", result)):
                index = len(ops)
                ops.append(
                    Op(index=index, time_ns=start_ns + index, process=0, type=kind, f=f, key=key, value=value)
                )
    return ops


def signatures_of(name, load, final):
    is_model = name == "linearizable"
    call = CheckerCall(name, OPTIONS.get(name, {}))
    components = SimpleNamespace(
        config=CONFIG,
        declarations=(),
        model=model_by_name("counter") if is_model else None,
        checkers=() if is_model else (call,),
        requested=(name,),
    )
    return set(signatures(check_workload(history(load, final), components), "db"))


@pytest.mark.parametrize("name", CASES)
def test_accepting_a_wrong_read_hides_no_wrong_final_state(name):
    updates, read_of = CASES[name]
    assert signatures_of(name, [*updates, read_of(2)], [read_of(2)]) == set()
    passing = signatures_of(name, [*updates, read_of(1)], [read_of(2)])
    lasting = signatures_of(name, updates, [read_of(1)])
    both = signatures_of(name, [*updates, read_of(1)], [read_of(1)])
    assert passing
    assert all(" during the load" in signature for signature in passing)
    assert lasting
    assert all(" in the final state" in signature for signature in lasting)
    assert both == passing | lasting


def test_a_final_read_may_contradict_only_a_correct_read_of_the_load():
    writes = [update("write", member) for member in (1, 2, 3)]
    load = [*writes, read([1]), read([2]), read([1, 2])]
    assert signatures_of("long-fork", load, [read([1, 2, 3])]) == {
        "long-fork: long-fork during the load (db)"
    }
    assert "long-fork: long-fork in the final state (db)" in signatures_of("long-fork", load, [read([1, 3])])


def test_the_signature_of_an_earlier_release_covers_both_phases():
    wide, during, final = (
        Signature("counter", f"out-of-bounds{phase}", "db")
        for phase in ("", " during the load", " in the final state")
    )
    assert wide.covers(during)
    assert wide.covers(final)
    assert not during.covers(final)
    assert not final.covers(during)


def test_a_shrinker_keeps_the_phase_that_it_was_asked_for():
    updates, read_of = CASES["counter"]
    config = Config(workload="counter", time_limit_s=10, recovery_s=1)
    ops = history([*updates, read_of(1)], [read_of(1)])
    (failure,) = violations_of(ops, config, anomaly="out-of-bounds in the final state")
    assert failure.anomaly == "out-of-bounds in the final state"
    assert failure.index == len(ops) - 1


def test_the_table_names_only_checkers_that_exist():
    assert AMBIGUOUS.keys() <= CHECKERS.keys()
