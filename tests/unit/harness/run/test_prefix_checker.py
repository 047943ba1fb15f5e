"""Checks during a run find violations, and never stop a correct system."""

import contextlib
import os
import time

import pytest

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition import workloads
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers import by_name
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.run.checks.base import merged
from splitbrain.harness.run.checks.nodes.election_safety import violations_so_far
from splitbrain.harness.run.in_memory import run_in_memory
from splitbrain.harness.run.prefix_checker import PrefixChecker, check_prefix, judges_prefixes
from splitbrain.harness.store.ending import Ending, Reason
from splitbrain.harness.store.node_events import NodeEvent
from splitbrain.harness.store.recorder import Recorder

SERVED = [name for name in workloads.WORKLOADS if workloads.contract_of(name) in by_name("raft").contracts]


@pytest.mark.parametrize(("seconds", "seeds"), [(1, 1), pytest.param(8, 3, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    ("workload", "options"), [*((name, {}) for name in SERVED), ("register", {"scan": True, "delete": True})]
)
def test_no_prefix_of_a_correct_history_is_a_violation(workload, options, seconds, seeds):
    config = Config(
        workload=workload, workload_options=options, nodes=3, time_limit_s=seconds, rate_hz=40, recovery_s=0
    )
    components = resolve(config)
    checkers = [*filter(judges_prefixes, components.checkers)]
    for seed in range(seeds):
        ops = run_in_memory(plans.draw(config, seed)).recorder.ops
        for end in range(7, len(ops), 7):
            assert check_prefix(ops[:end], components.model, checkers) is None


@pytest.mark.integration
@pytest.mark.parametrize(
    ("model", "checkers", "f"), [("etcd-register", [], "write"), ("", [CheckerCall("counter")], "add")]
)
def test_the_process_reports_a_violation_in_a_growing_file(tmp_path, model, checkers, f):
    recorder = Recorder(tmp_path / "history.jsonl", model=model, now_ns=int)
    checker = PrefixChecker(tmp_path / "history.jsonl", model, checkers)
    with contextlib.closing(recorder), contextlib.closing(checker):
        assert os.getsid(checker._process.pid) == os.getsid(0), (
            "Linux compares niceness only within a session"
        )
        for kind, name, value in (
            ("invoke", f, 1),
            ("ok", f, 1),
            ("invoke", "read", None),
            ("ok", "read", 5),
        ):
            assert not checker.poll()
            recorder.record(0, kind, name, "k", value)
        polls = (checker.poll() or time.sleep(0.05) for _ in range(1200))
        assert (model or "counter") in next(filter(None, polls))


def test_a_stop_that_no_final_check_confirms_is_not_a_pass():
    run = run_in_memory(plans.draw(Config(time_limit_s=1, faults=()), 1))
    assert merged(run.checks()) == "valid"
    run.record.ending = Ending(Reason.VIOLATION, 500, "not linearizable")
    assert merged(run.checks()) == "unknown"


def test_a_polled_second_leader_counts_once_a_higher_term_cannot_excuse_it():
    events = [
        NodeEvent(at_s, node, event, {"term": 7, "is_polled": True})
        for at_s, node in ((0, "n1"), (5, "n2"))
        for event in ("leader", "still-leader")
    ]
    assert not violations_so_far(events, 5.5)
    assert violations_so_far(events, 6.5)


def test_a_stop_is_the_reason_why_later_faults_had_no_effect():
    run = run_in_memory(plans.draw(Config(time_limit_s=1, faults=("kill",)), 1))
    run.record.ending, run.record.faults = Ending(Reason.VIOLATION, 1, "not linearizable"), []
    (faults,) = (check for check in run.checks() if check.name == "faults")
    assert "stopped at a violation" in faults.details["without_effect"]["kill"]
