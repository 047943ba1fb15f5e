"""A signature names the kind of anomaly and the system, and nothing of one run or machine."""

import pytest

from splitbrain import Config, Op, Verdict, draw_plan
from splitbrain.checkers.models import model_by_name
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.history import linearizable
from splitbrain.harness.run.checks.history.linearizable import check_model
from splitbrain.harness.run.checks.nodes.completion import check_harness
from splitbrain.harness.run.checks.signature import signature
from splitbrain.harness.run.in_memory import run_in_memory
from splitbrain.harness.store.facts import RunRecord
from splitbrain.nemesis.node_exits import NodeExit

LOAD_END_NS = 1000


def sequential(*steps):
    """A history of one client; a step is (f, argument, outcome, result), and "final" ends the load."""
    ops, time_ns = [], 0
    for step in steps:
        if step == "final":
            time_ns = LOAD_END_NS + 1
            continue
        f, argument, outcome, result, *key = step
        for type_, value in (("invoke", argument), (outcome, result)):
            time_ns += 1
            ops.append(Op(len(ops), time_ns, 0, type_, f, key[0] if key else "k", value))
    return ops


def write(value, outcome="ok", *key):
    return ("write", value, outcome, value, *key)


def read(value, *key):
    return ("read", None, "ok", value, *key)


def signature_of(ops, model="etcd-register", load_end_ns=LOAD_END_NS):
    return signature([check_model(ops, model_by_name(model), load_end_ns=load_end_ns)], "raft")


@pytest.mark.parametrize(
    ("steps", "anomaly"),
    [
        ([write(1), write(2), read(1)], "stale read"),
        ([write(1), read(None)], "stale read"),
        ([write(1), write(2), "final", read(1)], "lost write"),
        ([write(1), write(2), ("cas", [1, 3], "ok", [1, 3])], "lost write"),
        ([write(1), read(7)], "value never written"),
        ([write(1), read(7), write(7)], "value never written"),
        ([write(7, "fail"), read(7)], "read of a failed write"),
        ([write(7, "fail", "other"), read(7)], "value never written"),
        ([write(1), read(None), read(7, "other")], "value never written"),  # the more severe of two
    ],
)
def test_register_anomalies_are_distinguished(steps, anomaly):
    assert signature_of(sequential(*steps)) == f"linearizable: {anomaly} (raft)"


def test_without_final_reads_a_write_is_lost_if_the_key_ends_empty():
    assert "lost write" in signature_of(sequential(write(1), read(None)), load_end_ns=None)
    assert "stale read" in signature_of(sequential(write(1), read(None), read(1)), load_end_ns=None)
    assert "stale read" in signature_of(sequential(write(1), write(2), read(1)), load_end_ns=None)


def test_other_models_name_the_operation():
    ops = sequential(("acquire", None, "ok", None), ("acquire", None, "ok", None))
    assert signature_of(ops, "mutex") == "linearizable: impossible acquire (raft)"


def test_a_valid_run_has_none():
    assert signature_of(sequential(write(1), read(1))) == ""


def test_an_allowed_transaction_anomaly_is_not_the_signature():
    verdict = Verdict(
        valid="invalid",
        model="snapshot-isolation",
        anomalies={"G2-item": 9, "G-single": 1},
        evidence=("not consistent-view: G-single (1)", "G-single: a cycle of 2 transactions"),
    )
    details = linearizable.details(verdict)
    assert signature([Check("list-append", "invalid", (), details)], "pg") == "list-append: G-single (pg)"


def test_it_is_the_same_on_two_machines():
    def on(home, port):
        check = Check(
            f"{home}/checks.py:NoGaps", "invalid", (f"{home}/data/n{port}/wal has a gap at 0x{port}",)
        )
        return signature([check], f"{home}/db.py:MyDb")

    assert on("/home/a/project", 7001) == on("/builds/17", 8) == "NoGaps: wal has a gap at # (MyDb)"


def test_a_crash_comes_before_what_it_caused():
    output = "ready / assertion failed: log is corrupt"
    record = RunRecord(exits=[NodeExit("n1", 1, "status", "n1 ended", error=output)], problems=["n1 ended"])
    checks = [Check("stats", "unknown", ("no cas",)), check_harness(record)]
    assert signature(checks, "db.py:Toy") == "harness: crash: assertion failed: log is corrupt (Toy)"


def test_a_repeated_problem_does_not_hide_the_others():
    check = check_harness(RunRecord(problems=["n1 ended"] * 30 + ["n2 ended"]))
    assert check.lines == ("n1 ended", "n2 ended", "and 29 more such problems")


@pytest.mark.integration
def test_a_seeded_bug_is_named_by_its_anomaly():
    config = Config(bug="stale-read", faults=("partition-leader",), time_limit_s=10, nodes=3)
    found = (signature(run_in_memory(draw_plan(config, seed)).checks(), "raft") for seed in range(10))
    assert next(one for one in found if one.startswith("linearizable")) == "linearizable: stale read (raft)"
