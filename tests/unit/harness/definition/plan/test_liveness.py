"""Liveness: a healthy majority must answer; a system that needs everybody is caught, and only there."""

import msgspec
import pytest

from splitbrain.harness.clusters import make_cluster
from splitbrain.harness.definition import drivers
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config, load
from splitbrain.harness.definition.drivers.raft import simulated
from splitbrain.harness.definition.plan import liveness
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run import runner
from splitbrain.harness.run.checks import judge
from splitbrain.harness.run.checks.base import merged
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.store.recorder import MemoryRecorder
from splitbrain.nemesis.plan.grudges import majority
from tests.support.needs_everybody import NeedsEverybodyNode

LIVE = Config(time_limit_s=3.0, rate_hz=40.0, recovery_s=0.5, liveness=True)


def run(plan):
    system = drivers.by_name("raft")
    cluster = make_cluster(plan, system)
    recorder = MemoryRecorder(cluster.now_ns)
    record = runner.run(plan, cluster, resolve(plan.config), recorder, QuietProgress())
    return record, judge.check_run(recorder.ops, resolve(plan.config), recorder, record).checks


@pytest.fixture
def needs_everybody(monkeypatch):
    monkeypatch.setattr(simulated, "_node_class", lambda *_: NeedsEverybodyNode)


def verdicts(checks):
    return {check.name: check.valid for check in checks}


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(4))
def test_the_correct_system_makes_progress_in_time(seed):
    record, checks = run(plans.draw(LIVE, seed=seed))
    assert set(verdicts(checks).values()) == {"valid"}, checks
    assert 0 <= record.liveness.recovered_ns < 5e9
    assert min(record.liveness.answered.values()) == record.liveness.plan.needed


@pytest.mark.integration
def test_a_system_that_needs_all_nodes_is_safe_and_not_live(needs_everybody):
    # Its leader of the moment may be in the core and stay: the first seed in which it has to elect another.
    for seed in range(10):
        record, checks = run(plans.draw(LIVE, seed=seed))
        if verdicts(checks)["liveness"] == "invalid":
            break
    assert verdicts(checks)["linearizable"] == "valid"
    assert verdicts(checks)["liveness"] == "invalid"
    assert merged(checks) == "invalid"
    (check,) = [check for check in checks if check.name == "liveness"]
    assert "no progress" in check.lines[0]
    assert all(node in check.lines[1] for node in record.liveness.plan.core)
    assert check.details["recovered_ms"] is None
    safe = msgspec.structs.replace(LIVE, liveness=False)
    _, checks = run(plans.draw(safe, seed=seed))
    assert "liveness" not in verdicts(checks)
    assert merged(checks) != "invalid"


def test_the_core_is_a_majority_and_everybody_else_has_a_trouble():
    for seed in range(20):
        plan = plans.draw(msgspec.structs.replace(LIVE, nodes=3 + seed % 5), seed=seed)
        core, hit = set(plan.liveness.core), {event.fault.nodes[0] for event in plan.liveness.outside}
        assert len(core) == majority(len(plan.nodes))
        assert core | hit == set(plan.nodes)
        assert not core & hit
        homes = {plan.nodes[op.worker % len(plan.nodes)] for op in plan.liveness.ops}
        assert homes <= core
        assert homes


def test_one_client_is_always_of_the_core():
    plan = plans.draw(msgspec.structs.replace(LIVE, concurrency=1), seed=3)
    assert plan.nodes[0] in plan.liveness.core
    assert {op.worker for op in plan.liveness.ops} == {0}


def test_faults_are_in_force_up_to_the_end_of_the_load():
    lengths = [max(event.stop_ms for event in plans.draw(LIVE, seed=seed).faults) for seed in range(10)]
    assert max(lengths) == 3000
    assert sum(length == 3000 for length in lengths) >= 5


def test_a_plan_with_liveness_is_stored_and_read_again_and_one_without_says_nothing_of_it(tmp_path):
    path = tmp_path / "plan.json"
    plan = plans.draw(LIVE, seed=1)
    path.write_bytes(plans.encode(plan))
    assert plans.read(path) == plan
    without = plans.draw(msgspec.structs.replace(LIVE, liveness=False), seed=1)
    assert without.ops == plan.ops
    assert b'"core"' not in plans.encode(without)


def test_a_bound_of_nothing_is_refused():
    with pytest.raises(ConfigError, match="liveness bound is 0"):
        load(None, {"liveness_bound_s": 0.0})


def test_the_phase_repeats_itself():
    plan = plans.draw(LIVE, seed=2)
    first, second = run(plan)[0], run(plan)[0]
    assert first.liveness == second.liveness
    assert first.end_ns == second.end_ns


def test_the_core_is_a_majority_of_the_members_in_force():
    """With members that come and go it was a majority of all nodes, and a correct system was called stuck."""
    plan = plans.draw(LIVE, seed=1)
    wanted, homes = plan.liveness, list(plan.nodes)
    members = {*wanted.core[:1], *(event.fault.nodes[0] for event in wanted.outside)}
    moved = liveness.among_members(wanted, plan.nodes, members, homes)
    assert set(moved.core) == members
    assert {event.fault.nodes[0] for event in moved.outside} == set(plan.nodes) - members
    assert {homes[op.worker] for op in moved.ops} == members
    assert liveness.among_members(wanted, plan.nodes, plan.nodes, homes) is wanted


def test_where_too_few_are_certain_to_be_members_all_nodes_are_healed():
    """With an open change from n1 n2 to n2 n3 no two nodes are a majority before and after it."""
    plan = plans.draw(msgspec.structs.replace(LIVE, nodes=3), seed=1)
    homes = list(plan.nodes)
    moved = liveness.among_members(plan.liveness, plan.nodes, {plan.liveness.core[0]}, homes)
    assert (moved.core, moved.outside) == (plan.nodes, ())
    assert {homes[op.worker] for op in moved.ops} == {*plan.nodes}
    assert len(moved.ops) == len(plan.liveness.ops)


def test_who_has_a_key_of_its_own_keeps_to_it():
    """Another worker's `drop` ended a lease that the checker saw under another key: a correct store was invalid."""
    plan = plans.draw(msgspec.structs.replace(LIVE, workload="lease"), seed=1)
    members = {*plan.liveness.core[:1], *(event.fault.nodes[0] for event in plan.liveness.outside)}
    moved = liveness.among_members(plan.liveness, plan.nodes, members, list(plan.nodes))
    for op in (*plan.ops, *plan.liveness.ops, *moved.ops):
        assert op.f == "look" or op.key == f"w{op.worker}"


def test_keys_that_are_first_used_here_are_looked_at_in_the_end():
    """A queue that nobody emptied made the run unknown."""
    live = msgspec.structs.replace(LIVE, workload="total-queue", ops_per_key=10)
    for seed in range(5):
        plan = plans.draw(live, seed=seed)
        drained = [op.key for op in plan.final]
        assert {op.key for op in (*plan.ops, *plan.liveness.ops)} <= {*drained}
        assert len(drained) == len({*drained})


def test_members_that_come_and_go_are_no_false_alarm():
    config = msgspec.structs.replace(
        LIVE, time_limit_s=4.0, rate_hz=60.0, faults=("membership",), recovery_s=3.0, liveness_bound_s=10.0
    )
    _, checks = run(plans.draw(config, seed=10))
    assert verdicts(checks)["liveness"] == "valid", checks


@pytest.mark.parametrize("concurrency", [1, 5])
def test_a_node_with_damaged_files_is_not_healthy(concurrency):
    """It may refuse to start."""
    config = msgspec.structs.replace(LIVE, nodes=3, faults=("bit-flip",), concurrency=concurrency)
    drawn = (plans.draw(config, seed) for seed in range(99))
    plan = next(
        one for one in drawn if one.faults and one.faults[0].fault.nodes == ("n1",) == one.liveness.core[:1]
    )
    record, checks = run(plan)
    assert record.liveness.plan.core == ("n2", "n3")
    assert [check.valid for check in checks if check.name == "liveness"] == ["valid"]
