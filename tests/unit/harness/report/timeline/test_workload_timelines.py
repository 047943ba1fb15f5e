"""For each kind of workload, the short timeline of a seeded bug has an update, a fault and the observation."""

import pytest

from splitbrain import Config, draw_plan
from splitbrain.harness.report.timeline import excerpt
from splitbrain.harness.report.timeline.operations import VIOLATION_MARK
from splitbrain.harness.run.checks.failures import failures_of
from splitbrain.harness.run.checks.history.workload import check_workload
from splitbrain.harness.run.in_memory import run_in_memory
from splitbrain.harness.store.events import NEMESIS
from tests.tiers import cases, found_within

STALE = ("stale-read", "partition-leader")
LOST = ("ack-before-majority", "partition-leader")
REPEATED = ("retry-not-deduped", "pause")
#: For each workload: the bug, the fault that reveals it, and the names of its updates.
BUGS = {
    "register": (*STALE, "write cas"),
    "set": (*REPEATED, "add"),
    "set-full": (*REPEATED, "add"),
    "counter": (*REPEATED, "add"),
    "append": (*LOST, "txn"),
    "wr": (*LOST, "txn"),
    "multi-register": (*LOST, "txn"),
    "bank": ("txn-in-two-parts", "partition-leader", "transfer"),
    "unique-ids": (*LOST, "generate"),
    "queue": (*LOST, "enqueue"),
    "total-queue": (*LOST, "enqueue"),
    "log": (*LOST, "send"),
    "lock": (*LOST, "acquire"),
    "lock-set": (*LOST, "add"),
    "lease": (*LOST, "hold"),
    "watch": (*LOST, "write"),
    "session": (*LOST, "append"),
    "causal": (*LOST, "write"),
    "causal-reverse": (*LOST, "write"),
    "long-fork": (*LOST, "write"),
    "g2": (*LOST, "insert"),
}


@pytest.mark.integration
@pytest.mark.parametrize("workload", cases(BUGS, default=["set", "counter"]))
def test_the_short_timeline_has_the_update_the_fault_and_the_observation(workload):
    bug, fault, updates = BUGS[workload]
    config = Config(workload=workload, bug=bug, faults=(fault,), nodes=3, time_limit_s=5, fault_interval_s=1)

    def run_seed(seed):
        run = run_in_memory(draw_plan(config, seed))
        ops = run.recorder.ops
        first_fault_ns = next((op.time_ns for op in ops if op.process == "nemesis"), run.record.end_ns)
        failures = failures_of(check_workload(ops, run.components)[:1], ops, run.record)
        return ops, [failure for failure in failures if failure.time_ns > first_fault_ns]

    ops, (failure, *_) = found_within(20, run_seed, until=lambda result: result[1])
    timeline = excerpt.select(failure, ops, ())
    rows = timeline.lines()
    spans = [f"[{index}.." for index in failure.operations if ops[index].f in updates.split()]
    assert any(span in row and VIOLATION_MARK not in row for span in spans for row in rows), "\n".join(rows)
    assert any(NEMESIS in row for row in rows), rows
    assert any(VIOLATION_MARK in row for row in rows), rows
