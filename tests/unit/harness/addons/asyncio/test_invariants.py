"""The invariants of the protocol are watched in every simulated run, at both depths."""

import pytest

from splitbrain.harness.clusters import make_cluster
from splitbrain.harness.definition import drivers
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.run import runner
from splitbrain.harness.run.checks.nodes.completion import check_harness
from splitbrain.harness.run.checks.nodes.invariants import check_invariants
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.store.ending import Reason
from splitbrain.harness.store.recorder import MemoryRecorder


def performed(plan, *, is_watched=True):
    system = drivers.by_name("raft")
    cluster = make_cluster(plan, system)
    if not is_watched:
        cluster.watch_nothing()
    recorder = MemoryRecorder(cluster.now_ns)
    record = runner.run(plan, cluster, resolve(plan.config), recorder, QuietProgress())
    return record, recorder.ops, cluster


def run(seed, **settings):
    record, _, _ = performed(plans.draw(Config(time_limit_s=10.0, **settings), seed))
    (check,) = check_invariants(record)
    return check


@pytest.mark.integration
@pytest.mark.parametrize("depth", ["fast", "whole"])
def test_a_second_vote_in_a_term_is_seen_where_it_is_given(depth):
    """A defect that clients may take long to notice."""
    for seed in range(10):
        check = run(seed, bug="vote-twice", depth=depth, rate_hz=5.0, concurrency=2)
        if check.valid == "invalid":
            assert check.findings[0].invariant == "Monotonic Vote"
            assert check.findings[0].detected_s > 0
            return
    pytest.fail("no seed showed it")


@pytest.mark.integration
@pytest.mark.parametrize("depth", ["fast", "whole"])
def test_a_right_protocol_keeps_them(depth):
    assert run(1, depth=depth, rate_hz=20.0, nodes=3).valid == "valid"


@pytest.mark.parametrize("depth", ["fast", "whole"])
def test_a_broken_one_stops_the_run_where_that_is_asked_for(depth):
    """The history ends at that moment, and the run is invalid, not interrupted."""
    for seed in range(10):
        plan = plans.draw(
            Config(
                time_limit_s=10.0,
                bug="vote-twice",
                depth=depth,
                rate_hz=5.0,
                concurrency=2,
                stop_when_broken=True,
            ),
            seed,
        )
        record, ops, cluster = performed(plan)
        if record.violations:
            assert record.ended_by(Reason.INVARIANT)
            assert record.end_ns == cluster.violated_ns()
            assert all(op.time_ns <= record.end_ns for op in ops)
            (check,) = check_invariants(record)
            assert check.valid == "invalid"
            assert "the run was stopped at this violation" in check.lines[1]
            assert check_harness(record).valid == "valid"
            return
        assert record.ending is None
    pytest.fail("no seed showed it")


@pytest.mark.parametrize("depth", ["fast", "whole"])
@pytest.mark.long
def test_who_looks_into_nodes_changes_nothing(depth):
    """Without that a run is faster, and its clients see the same."""
    for seed in range(2):
        plan = plans.draw(Config(time_limit_s=5.0, bug="vote-not-persisted", depth=depth), seed)
        _, seen, cluster = performed(plan)
        assert cluster.violations()
        _, unseen, cluster = performed(plan, is_watched=False)
        assert not cluster.violations()
        assert unseen == seen
