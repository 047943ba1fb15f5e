"""Shrinking where runs do not repeat themselves: real nodes are stood for by simulated ones with another seed a run."""

import dataclasses
import itertools
import types
from unittest import mock

import msgspec
import pytest

import splitbrain
from splitbrain.checkers import Op, read_history
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.raft import simulated
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.run.rerun import stored_rerun
from splitbrain.harness.search.shrink import counterexample, real_nodes
from splitbrain.harness.search.shrink.attempt import attempt
from splitbrain.harness.search.shrink.driver import Budget
from splitbrain.harness.store import files, store
from splitbrain.harness.store.failure import CRASH, Failure
from splitbrain.harness.store.recorder import MemoryRecorder
from splitbrain.nemesis.plan.faults import Pause
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.raft.node import Node
from tests.support.execution import execute
from tests.support.made_up_runs import CASES, sealed_run

CONFIG = Config(time_limit_s=5.0, rate_hz=20.0, bug="stale-read")


@pytest.fixture(scope="module")
def failing(tmp_path_factory):
    """A run that went wrong: its plan, and what was recorded."""
    directory = tmp_path_factory.mktemp("again")
    drawn = (plans.draw(CONFIG, seed=seed) for seed in range(10, 40))
    plan = next(plan for plan in drawn if attempt(plan).violations)
    execution = execute(plan, store.create(directory, plan), QuietProgress())
    lines = read_history(execution.run_dir / files.HISTORY).lines
    return plan, real_nodes.FailingRun.find(plan, lines, execution.results)


def search(failing, tmp_path, monkeypatch, tries=3, run=execute, reruns=None):
    """Shrink with another seed for each run; return the result and the steps that were reported."""
    steps, seeds = [], itertools.count(1000)

    def another(plan, _components, run_dir, progress):
        return run(msgspec.structs.replace(plan, seed=next(seeds)), run_dir, progress)

    monkeypatch.setattr("splitbrain.harness.run.rerun.execute", another)
    plan, original = failing
    shrinker = real_nodes.RealNodeShrinker(
        plan,
        Budget(seconds=1e9, attempts=300),
        steps.append,
        original=original,
        directory=tmp_path,
        tries=tries,
        reruns=reruns,
    )
    return shrinker.shrink(), steps


def three_at_a_time(plans, directory):
    """The last of each three ends first."""
    numbered = enumerate(plans)
    while batch := list(itertools.islice(numbered, 3)):
        yield from ((number, stored_rerun(plan, directory)) for number, plan in reversed(batch))


@pytest.mark.integration
@pytest.mark.parametrize("reruns", [None, three_at_a_time])
def test_a_run_comes_down_to_a_small_one_that_is_stored_and_invalid(failing, tmp_path, monkeypatch, reruns):
    plan, original = failing
    shrunk, steps = search(failing, tmp_path, monkeypatch, reruns=reruns)
    assert shrunk.run.execution.plan.ops == shrunk.case.ops
    assert shrunk.cases, steps
    assert len(shrunk.case.ops) + len(shrunk.case.final) <= len(plan.ops) // 4
    assert shrunk.run.execution.results.valid is False
    assert shrunk.run.violation.is_like(original.violation)
    assert 1 <= shrunk.tries <= 3
    assert [step.number for step in steps] == list(range(1, shrunk.attempts + 1))
    # Nothing is left of the other runs.
    assert [path for path in tmp_path.iterdir() if not path.is_symlink()] == [shrunk.run.execution.run_dir]


@pytest.mark.integration
def test_what_never_fails_again_is_tried_so_often_and_no_more(failing, tmp_path, monkeypatch):
    def healthy(plan, run_dir, progress):
        config = msgspec.structs.replace(plan.config, bug=None)
        return execute(msgspec.structs.replace(plan, config=config), run_dir, progress)

    shrunk, steps = search(failing, tmp_path, monkeypatch, tries=2, run=healthy)
    assert (shrunk.cases, shrunk.is_complete) == ((), False)
    assert sum(step.stage == "original plan" for step in steps) == 2
    assert list(tmp_path.iterdir()) == []


def test_the_time_after_the_last_operation_goes_before_any_fault_is_removed(failing, tmp_path, monkeypatch):
    plan, original = failing
    longer = msgspec.structs.replace(plan, config=msgspec.structs.replace(plan.config, time_limit_s=60.0))
    late = dataclasses.replace(
        original, violation=Failure(None, 0, 63 * 10**9, "set"), execution=mock.Mock(run_dir=tmp_path / "run")
    )
    monkeypatch.setattr(counterexample, "candidates", lambda *_: ())
    monkeypatch.setattr(real_nodes.RealNodeShrinker, "reproduce", lambda *_: late)
    shrinker = real_nodes.RealNodeShrinker(
        longer, Budget(attempts=1), original=late, directory=tmp_path, tries=1
    )
    shrunk = shrinker.shrink().case
    assert (shrunk.ops, shrunk.faults, round(shrunk.config.time_limit_s)) == (plan.ops, plan.faults, 7)


def test_no_run_begins_that_would_end_after_the_budget(failing, tmp_path, monkeypatch):
    now_s = [0.0]

    def slow_pass(plan, _components, run_dir, _progress):
        now_s[0] += 10
        return mock.Mock(
            run_dir=run_dir, results=mock.Mock(valid=True, interrupted=False, wall_seconds=10, failures=())
        )

    monkeypatch.setattr("splitbrain.harness.run.rerun.execute", slow_pass)
    plan, original = failing
    plan = msgspec.structs.replace(plan, config=msgspec.structs.replace(plan.config, cluster="local"))
    budget = Budget(35, clock=lambda: now_s[0])
    shrunk = real_nodes.RealNodeShrinker(
        plan, budget, original=original, directory=tmp_path, tries=9
    ).shrink()
    assert (shrunk.seconds, shrunk.is_out_of_budget) == (30, True)


def test_ctrl_c_ends_the_search_and_not_only_a_run(failing, tmp_path, monkeypatch):
    def interrupted(plan, run_dir, progress):
        execution = execute(plan, run_dir, progress)
        execution.results.interrupted = True
        return execution

    shrunk, steps = search(failing, tmp_path, monkeypatch, run=interrupted)
    assert (shrunk.cases, shrunk.is_interrupted, steps, list(tmp_path.iterdir())) == ((), True, [], [])


def test_a_crash_is_shrunk_to_a_run_with_the_same_crash(tmp_path, monkeypatch):
    """Reads crash the node too, with another message, and a plan of one read is as small as one of one write."""

    class Crashing(Node):
        def on_request(self, request, reply):
            raise ValueError(type(request.command).__name__)

    monkeypatch.setattr(simulated, "_node_class", lambda *_: Crashing)
    plan = plans.draw(Config(nodes=1, time_limit_s=0.5, rate_hz=40.0, faults=(), recovery_s=0.0), 3)
    first = execute(plan, store.create(tmp_path / "first", plan), QuietProgress())
    lines = read_history(first.run_dir / files.HISTORY).lines
    original = real_nodes.FailingRun.find(plan, lines, first.results)
    shrunk, _ = search((plan, original), tmp_path, monkeypatch, tries=1)
    assert len(shrunk.case.ops) + len(shrunk.case.final) == 1
    assert shrunk.run.execution.results.signature == first.results.signature


def test_a_crash_is_also_tried_with_the_whole_load_around_its_last_faults():
    pauses = tuple(
        FaultEvent(
            id=str(at_s),
            start_ms=1000 * at_s,
            stop_ms=1000 * at_s + 500,
            fault=Pause(aim="named", nodes=("n1",)),
        )
        for at_s in (5, 40, 42)
    )
    plan = plans.draw(Config(time_limit_s=60, rate_hz=20.0, faults=()), 1)
    crash = Failure(None, 0, 44 * 10**9, CRASH)
    found = dict(counterexample.candidates(msgspec.structs.replace(plan, faults=pauses), (), None, crash))
    short = found["keep the last faults and their load"]
    assert ([event.id for event in short.faults], short.config.time_limit_s) == (["40", "42"], 6)
    assert len(short.ops) == sum(39e6 <= op.at_us < 45e6 for op in plan.ops)


def test_the_first_guess_is_what_the_report_names_with_the_first_operation_of_its_clients(failing):
    plan, run = failing
    (what, small), *_ = counterexample.candidates(plan, run.ops, run.results, run.violation)
    assert "only the counterexample" in what
    named = counterexample.contradicting(run.results)
    done = counterexample.planned_by_index(plan, run.ops)
    assert named
    wanted = {(op.at_us, op.worker) for at in named if (op := done[at]) in plan.ops}
    kept = {(op.at_us, op.worker) for op in small.ops}
    assert wanted <= kept
    assert len(kept) <= 2 * len(wanted) + 2
    assert {op.f for op in small.ops} <= {"read", "write"}


def test_keys_of_transactions_are_those_of_their_parts():
    txn = PlannedOp(0, 0, "txn", None, [["r", "a", None], ["append", "b", 1]])
    assert counterexample.keys_of(txn) == {"a", "b"}
    assert counterexample.keys_of(PlannedOp(0, 0, "read", "x")) == {"x"}
    assert counterexample.keys_of(PlannedOp(0, 0, "drain", None, 5)) == frozenset()


def test_who_added_what_a_wrong_read_lacks_is_in_the_first_guess():
    """Ten elements were added, and the final read lacks one of another client."""
    plan = plans.draw(Config(workload="set", time_limit_s=5.0, rate_hz=20.0, concurrency=5), seed=1)
    adds = [op for op in plan.ops if op.f == "add"][:10]
    read = next(op for op in plan.final if op.f == "read")
    plan = msgspec.structs.replace(plan, ops=tuple(adds), final=(read,))
    lines = []
    for op in adds:
        for kind in ("invoke", "ok"):
            lines.append(Op(len(lines), op.at_us * 1000, op.worker, kind, "add", read.key, op.value))
    lost = next(op for op in adds if op.worker != read.worker)
    seen = [op.value for op in adds if op is not lost]
    lines.append(Op(len(lines), 6 * 10**9, read.worker, "invoke", "read", read.key))
    lines.append(Op(len(lines), 6 * 10**9 + 1, read.worker, "ok", "read", read.key, seen))
    violation = Failure(read.key, lines[-1].index, lines[-1].time_ns, "set")
    (_, small), *_ = counterexample.candidates(plan, lines, None, violation)
    assert lost in small.ops
    assert len(small.ops) < len(adds)


def test_shared_operations_are_mapped_whichever_worker_took_them():
    plan = splitbrain.draw_plan(splitbrain.Config(cluster="local", time_limit_s=1, faults=()), 1)
    recorder = MemoryRecorder(int)
    for op in plan.ops:
        recorder.record(0, "invoke", op.f, key=op.key, value=op.value)
    assert tuple(counterexample.planned_by_index(plan, recorder.ops).values()) == plan.ops


def test_recorded_positions_decide_and_give_the_real_worker():
    plan = splitbrain.draw_plan(splitbrain.Config(cluster="local", time_limit_s=1, faults=()), 1)
    op = plan.ops[7]
    done = counterexample.planned_by_index(plan, [Op(0, 5_000, 13, "invoke", op.f, op.key, op.value)], {0: 7})
    assert done == {0: msgspec.structs.replace(op, at_us=5, worker=3)}


@pytest.fixture(scope="module")
def late_write():
    """The candidates for a run in which a paused leader, n2, performs the add of 1 late and so overwrites 2."""
    calls = [  # start in s, worker, operation, its value, outcome, result
        (20, 1, "add", 1, "info", 1), (22, 4, "add", 9, "info", 9), (24, 0, "add", 2, "ok", 2),
        (26, 2, "read", None, "ok", [2]), (30, 2, "read", None, "ok", [1]), (58, 2, "read", None, "ok", [1]),
    ]  # fmt: skip
    faults = tuple(
        FaultEvent(
            id=name,
            start_ms=at_ms,
            stop_ms=at_ms + 7_000,
            fault=Pause(nodes=("n1",), aim="leader"),
            leader=node,
        )
        for name, at_ms, node in (("early", 1_000, "n1"), ("cause", 20_500, "n2"), ("late", 45_000, "n3"))
    )
    events = []
    for at_s, worker, f, value, outcome, result in calls:
        events.append((at_s * 10**9, worker, "invoke", f, "k", value))
        events.append(((at_s + 1) * 10**9, worker, outcome, f, "k", result))
    lines = [Op(index, *event) for index, event in enumerate(sorted(events))]
    plan = msgspec.structs.replace(
        plans.draw(Config(workload="lock-set", nodes=3, time_limit_s=60.0, rate_hz=1.0, faults=()), seed=1),
        ops=tuple(PlannedOp(at_s * 10**6, worker, f, "k", value) for at_s, worker, f, value, *_ in calls),
        faults=faults,
    )
    positions = dict(zip((line.index for line in lines if line.type == "invoke"), itertools.count()))
    results = types.SimpleNamespace(checks={}, fault_events=faults)
    violation = Failure("k", lines[-1].index, lines[-1].time_ns, "set-full", "lost")
    return [one for _, one in counterexample.candidates(plan, lines, results, violation, positions)]


def test_a_candidate_ends_soon_after_the_first_read_that_misses_a_lost_element(late_write):
    assert ([one.id for one in late_write[0].faults], late_write[0].config.time_limit_s) == (["cause"], 15)


def test_a_candidate_keeps_the_write_that_a_fault_interrupted(late_write):
    assert [op.value for op in late_write[0].ops if op.f == "add"] == [1, 2]


def test_the_clients_of_a_later_leader_move_to_the_first_leader(late_write):
    assert [late_write[0].nodes[op.worker % 3] for op in late_write[0].ops[:3]] == ["n1", "n2", "n3"]


def test_the_second_candidate_keeps_the_nodes_instead_of_their_roles(late_write):
    (event,), client = late_write[1].faults, late_write[1].ops[0].worker
    assert (event.fault, event.leader, client) == (Pause(nodes=("n2",), aim="named"), None, 1)


def test_on_real_time_the_first_attempt_with_another_failure_is_kept(failing, tmp_path):
    plan, original = failing
    plan = msgspec.structs.replace(plan, config=plan.config.replace(cluster="local"))
    shrinker = real_nodes.RealNodeShrinker(
        plan, Budget(seconds=1), original=original, directory=tmp_path, tries=1
    )
    stall = dataclasses.replace(CASES["liveness.phase"], settings={"cluster": "local"})
    first, second = (sealed_run(stall, tmp_path) for _ in range(2))

    assert shrinker._failing(first.plan, first) is None
    assert shrinker._failing(second.plan, second) is None

    assert shrinker.other_runs == [first]
    assert first.run_dir.exists()
    assert not second.run_dir.exists()
