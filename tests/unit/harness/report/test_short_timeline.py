"""The short timeline keeps the cause of a failure, however many other faults surround it."""

from types import SimpleNamespace

import msgspec
import pytest

from splitbrain.checkers import Op
from splitbrain.checkers.models import Register
from splitbrain.harness.report.timeline import excerpt
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.failures import failures_of
from splitbrain.harness.run.checks.findings import ReplicasDiffer
from splitbrain.harness.run.checks.history.linearizable import check_model
from splitbrain.harness.run.checks.progress import recovery
from splitbrain.harness.store.facts import FaultRecord, Recovery, RunRecord
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.node_events import NodeEvent
from splitbrain.harness.store.node_logs import LogLine
from splitbrain.nemesis.plan.faults import Kill
from splitbrain.nemesis.plan.schedule import FaultEvent


def test_the_kill_between_two_reads_outranks_the_faults_during_them():
    ops = []

    def add(process, kind, f, value):
        ops.append(Op(len(ops), 1_000_000 * len(ops), process, kind, f, None, value))
        return ops[-1]

    def inject(fault, name):
        add("nemesis", "info", f"start-{fault}", {"fault": fault, "aim": "named", "nodes": ["n1"]})
        add("nemesis", "info", f"start-{fault}", {"event": name, "description": fault, "hit": ["n1"]})

    first = add(0, "invoke", "read", None)
    add(0, "ok", "read", 1)
    inject("kill", "kill")
    add("nemesis", "info", "stop-kill", {"event": "kill", "description": "healed"})
    for number in range(2 * excerpt.ROWS_MAX):
        inject("pause", str(number))
    second = add(0, "invoke", "read", None)
    symptom = add(0, "ok", "read", None)
    failure = Failure(
        None, symptom.index, symptom.time_ns, operations=(first.index, second.index), cause_ns=0
    )
    assert any("n1 is killed" in event.text for event in excerpt.select(failure, ops, ()).events)


def test_a_crash_shows_the_short_faults_during_a_long_one():
    kill = {"fault": "kill", "aim": "named", "nodes": ["n1"]}
    steps = [("start", "long"), ("start", "short"), ("stop", "short"), ("start", "last")]
    ops = []
    for second, (step, name) in enumerate(steps):
        values = [kill] * (step == "start") + [{"event": name, "description": name, "hit": ["n1"]}]
        ops += [
            Op(len(ops), second * 10**9, "nemesis", "info", f"{step}-kill", None, value) for value in values
        ]
    events = excerpt.select(Failure(None, len(ops), 4 * 10**9, cause_ns=3 * 10**9), ops, ()).events
    assert {event.time_ns // 10**9 for event in events} >= {0, 1, 3}


SECOND = 10**9


def faults(*steps):
    """The history of faults that are given as name, node, start and stop."""
    lines = []
    for number, (name, node, start_s, stop_s) in enumerate(steps):
        details = {"event": str(number), "description": name, "hit": [node]}
        site = {"node": node, "call": "rename(a, b)", "functions": ["save"], "held_ms": 0}
        lines += [
            (start_s, f"start-{name}", {"fault": name, "aim": "named", "nodes": [node]}),
            (start_s, f"start-{name}", details | {"site": site}),
            (stop_s, f"stop-{name}", details),
        ]
    lines.sort(key=lambda line: line[0])
    return [
        Op(index, round(at_s * SECOND), "nemesis", "info", f, None, value)
        for index, (at_s, f, value) in enumerate(lines)
    ]


def restarts(*times_s):
    return [
        NodeEvent(at_s + delay_s, "n2", event)
        for at_s in times_s
        for delay_s, event in ((0, "killed"), (0.5, "started"))
    ]


def log(*lines):
    return [LogLine(at_s, "n2", number, text) for number, (at_s, text) in enumerate(lines, 1)]


def texts(failure, ops, events, logs=()):
    return [event.text for event in excerpt.select(failure, ops, events, 4, logs).events]


def blame(**fields):
    return Failure(None, 999, 50 * SECOND, **{"what": "recovery", "reason": "why", "nodes": ("n2",)} | fields)


def test_a_stuck_node_shows_the_kill_that_broke_it_its_last_one_and_its_complaint():
    pauses = (("pause", "n1", second, second + 0.1) for second in range(10, 40))
    ops = faults(("kill", "n2", 1, 1.5), ("kill", "n2", 3, 3.5), ("kill", "n2", 5, 5.5), *pauses)
    noise = ((6 + second, f"{word} {second}") for second in range(20) for word in ("tick", "tock", "tack"))
    logs = log((2, "old error"), (5.5, "starting"), (5.6, "cannot read the state"), *noise)
    events = excerpt.select(blame(cause_ns=SECOND), ops, restarts(1, 3, 5), 4, logs).events
    kill = "inject: n2 is killed before rename(a, b), in save"
    assert [(event.time_ns / SECOND, event.text) for event in events] == [
        (1, kill), (3, f"{kill}; until 3.500 s"), (5, kill), (5.5, "restarts"),
        (5.6, "logs: cannot read the state"), (6, "logs: tock 0"), (6, "logs: tack 0"), (50, "why   <== violation"),
    ]  # fmt: skip


def test_a_panic_shows_the_lines_of_its_incarnation_before_it_and_no_held_thread_of_another_node():
    holds = (("hold", "n1", second, 60) for second in range(10, 40))
    ops = faults(("kill", "n2", 1, 1.5), *holds, ("hold", "n2", 45, 46))
    logs = log((0.5, "old"), (50, "truncated"), (50, "panic: gap"), (50, "goroutine 1"))
    shown = texts(blame(what="logs", cause_ns=45 * SECOND, log_line=3), ops, restarts(1), logs)
    assert [text.split(" before ")[0] for text in shown] == [
        "inject: n2 is killed", "restarts", "inject: a thread of n2 is held", "heal: the thread of n2 continues",
        "logs: truncated", "why   <== violation",
    ]  # fmt: skip


def test_a_restart_without_a_fault_shows_the_end_of_the_process():
    assert texts(blame(), [], restarts(1))[:2] == ["is killed", "restarts"]


def test_replicas_that_differ_show_the_last_update_of_the_key():
    steps = [("write", "k1", "7", "ok"), ("delete", "k1", None, "ok"), ("write", "k1", 8, "fail"),
             ("read", "k1", None, "ok"), ("write", "k11", 9, "ok")]  # fmt: skip
    ops = [
        Op(2 * number + step, number * SECOND, 0, kind, f, key, value)
        for number, (f, key, value, outcome) in enumerate(steps)
        for step, kind in enumerate(("invoke", outcome))
    ]
    check = Check.of(
        "replicas", "invalid", [ReplicasDiffer(("n2 (earlier)",), ("n2",), "7", 9.0, ("clock", "/db/k1"))]
    )
    (failure,) = failures_of([check], ops, RunRecord())
    assert (failure.nodes, failure.cause_ns, failure.time_ns) == (("n2",), SECOND, 9 * SECOND)
    assert texts(failure, ops, ())[0] == "[2..3] ok:   delete k1; the last update of that key"


@pytest.mark.parametrize(
    ("ready_restarts", "end_s", "is_slow"), [(0, 30, False), (0, 4, True), (1, 30, True)]
)
def test_more_time_is_advised_only_for_a_node_that_may_be_slow(ready_restarts, end_s, is_slow):
    kill = FaultRecord(
        FaultEvent(id="a", start_ms=1000, stop_ms=1500, fault=Kill(aim="named", nodes=("n2",))),
        started_ns=SECOND,
        killed=("n2",),
    )
    record = RunRecord(
        nodes=("n1", "n2", "n3"),
        faults=[kill, FaultRecord(kill.event, started_ns=2 * SECOND)],
        events=[NodeEvent(-1, "n2", "started"), *restarts(1)],
        stored_facts={"restarts_by_node": {"n2": ready_restarts}},
        recovery=Recovery(2, {"n2": "n2 is not ready"}),
        end_ns=end_s * SECOND,
    )
    (check,) = recovery.check_recovery(record)
    assert (recovery.REMEDY in check.lines) == is_slow
    assert failures_of([check], [], record)[0].cause_ns == (1 + ready_restarts) * SECOND


def test_a_stale_read_calls_a_delete_a_delete():
    steps = [("write", "7"), ("delete", None), ("read", "7")]
    ops = [
        Op(
            2 * number + step,
            2 * number + step,
            number,
            kind,
            f,
            "k1",
            value if f != "read" or step else None,
        )
        for number, (f, value) in enumerate(steps)
        for step, kind in enumerate(("invoke", "ok"))
    ]
    check = check_model(ops, Register("register", delete=True))
    assert "had already deleted the key" in check.failure.reason
    assert "wrote null" not in " ".join(check.lines)
    assert texts(check.failure, ops, ())[0] == '[0..1] ok:   write k1 = "7"'


def test_a_cluster_that_stopped_serving_shows_its_last_success_and_the_fault_that_followed():
    later = (("kill", "n1", second, second + 0.5) for second in range(10, 40))
    write = [Op(0, 0, 0, kind, "write", "k1", 7) for kind in ("invoke", "ok")]
    ops = [*write, *faults(("pause", "n3", 1, 2), *later)]
    ops = [msgspec.structs.replace(op, index=index) for index, op in enumerate(ops)]
    record = RunRecord(recovery=Recovery(2, {}, write_error="timed out"))
    (failure,) = failures_of(recovery.check_recovery(record), ops, record)
    first, second, *_, last = (event.text for event in excerpt.select(failure, ops, (), 6).events)
    assert first.endswith("the last update that succeeded")
    assert second.startswith("inject: n3 is paused")
    assert "timed out" in last


def elections(*times_s):
    return [NodeEvent(at_s, f"n{term}", "leader", {"term": term}) for term, at_s in enumerate(times_s, 1)]


def test_an_invariant_shows_the_fault_that_deposed_a_leader_with_its_end():
    later = (("pause", "n3", 2 + step / 20, 2.01 + step / 20) for step in range(15))
    ops = faults(("pause", "n1", 1.2, 1.8), *later)
    failure = Failure(None, len(ops), 3 * SECOND, "invariant Log Matching", cause_ns=2 * SECOND)
    first, *_ = (event.text for event in excerpt.select(failure, ops, elections(0, 1.5)).events)
    assert first.startswith("inject: n1 is paused")
    assert first.endswith("until 1.800 s")


@pytest.mark.parametrize(("election_s", "has_start"), [(2, True), (0.5, False)])
def test_an_operation_that_spans_an_election_shows_its_start(election_s, has_start):
    ops = [Op(0, SECOND, 0, "invoke", "read"), Op(1, 3 * SECOND, 0, "ok", "read")]
    failure = Failure(None, 1, 3 * SECOND, operations=(0,), cause_ns=SECOND)
    assert (
        "invoked at 1.000 s" in excerpt.select(failure, ops, elections(0, election_s)).events[-1].text
    ) == has_start


def test_a_key_that_cannot_be_read_shows_its_first_error_and_the_kill_before_it():
    ops = faults(*(("kill", "n1", second, second + 0.2) for second in range(20)))
    for at_s, f, error in (5.5, "read", "corrupt"), (30, "write", None), (31, "read", "corrupt"):
        invocation = Op(0, round(at_s * SECOND), 0, "invoke", f, "k1")
        ops += [invocation, msgspec.structs.replace(invocation, type="fail" if error else "ok", error=error)]
    ops = [
        msgspec.structs.replace(op, index=n) for n, op in enumerate(sorted(ops, key=lambda op: op.time_ns))
    ]
    last_kill = SimpleNamespace(started_ns=19 * SECOND, stopped_ns=20 * SECOND)
    record = RunRecord(recovery=Recovery(2, {}, read_error="corrupt"), faults=[last_kill])
    (failure,) = failures_of(recovery.check_recovery(record), ops, record)
    events = {event.time_ns / SECOND: event.text for event in excerpt.select(failure, ops, (), 6).events}
    assert "is killed" in events[5]
    assert "the first with this error" in events[5.5]
