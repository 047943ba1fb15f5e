"""The load that follows acknowledgements, and the cut that does, on a Raft server."""

from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.checkers import read_history
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.store import files, store
from tests.support.execution import execute

pytestmark = pytest.mark.integration

CONFIG = Config(
    cluster="virtual",
    system=f"{Path(__file__).parents[3]}/benchmarks/raftkv/adapter.py:RaftKv",
    nodes=3,
    concurrency=15,
    via="own",
    faults=("partition-moving",),
    failover_s=0.5,
    rate_hz=20,
    time_limit_s=8,
    recovery_s=1,
    workload_options={"follow": True},
)


def run(plan, folder):
    return execute(plan, store.create(folder, plan), QuietProgress())


def test_reads_follow_updates_and_the_stored_plan_replays_without_choices(tmp_path, host_tracer):
    first = run(plans.draw(CONFIG, 1), tmp_path)
    assert first.results.valid is True
    assert first.results.faults > 3

    latest, asked, unread, overwritten = None, Counter(), set(), 0
    load = [op for op in read_history(first.run_dir / files.HISTORY).lines if op.time_ns < 8e9 and op.key]
    updated = set()
    for op in load:
        if op.f == "read":
            if op.type == "invoke":
                asked[op.key == latest] += 1
            elif op.type == "ok":
                unread.discard(op.key)
        elif op.type == "invoke":
            assert op.key not in unread
            overwritten += op.key in updated
            updated.add(op.key)
        elif op.type == "ok":
            latest = op.key
            unread.add(op.key)
    assert asked[True] > asked[False] > 0
    assert overwritten
    began_ns, slow_updates = {}, set()
    for op in load:
        if op.type == "invoke":
            began_ns[op.process] = op.time_ns
        elif op.f != "read" and op.time_ns - began_ns[op.process] > 0.2e9:
            slow_updates.add(op.key)
    assert unread | slow_updates <= {op.key for op in first.plan.final}

    stored = plans.read(first.run_dir / files.PLAN, allow_code=True)
    assert not stored.follows_acknowledgements
    assert run(stored, tmp_path).results.history_sha256 == first.results.history_sha256


@pytest.mark.parametrize(
    "changes", [{"cluster": "sim", "system": "raft"}, {"workload_options": {"follow": True, "readers": 20}}]
)
def test_the_option_is_refused_where_clients_are_not_interchangeable(changes):
    with pytest.raises(ConfigError, match="the option follow"):
        plans.draw(replace(CONFIG, faults=(), **changes), 1)
