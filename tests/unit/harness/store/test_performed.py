"""The plan for the replay of a real run."""

from unittest import mock

import msgspec
import pytest
from msgspec.structs import replace

import splitbrain
from splitbrain.checkers import Op, encode_op
from splitbrain.harness.run.in_memory import run_in_memory
from splitbrain.harness.store import files, node_events, performed
from splitbrain.harness.store.cluster_facts import Facts
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.results import StoredFault
from splitbrain.nemesis.plan.faults import Partition
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.plan.trigger import Trigger

CUT = FaultEvent(id="cut", start_ms=1100, stop_ms=1200, fault=Partition(topology="one", nodes=("n1",)))


def test_the_prefix_has_an_operation_that_began_in_the_millisecond_of_the_stop(tmp_path, monkeypatch):
    plan = splitbrain.draw_plan(splitbrain.Config(cluster="local", faults=(), rate_hz=10.0), 1)
    stopped = performed.Performance({0: 0, 2: 20}, plan.ops[20].at_us // 1000)
    (tmp_path / files.PERFORMED).write_bytes(msgspec.json.encode(stopped))
    monkeypatch.setattr(performed, "read_results", lambda _: mock.Mock(fault_events=[], facts=Facts()))
    assert performed.performed(plan, tmp_path).ops == plan.ops[:21]


@pytest.mark.parametrize("when", [None, Trigger(on="leader", delay_ms=500, hold_ms=100)])
def test_an_overloaded_run_is_saved_as_it_happened_up_to_the_violation(tmp_path, monkeypatch, when):
    plan = splitbrain.draw_plan(splitbrain.Config(cluster="local", faults=(), time_limit_s=9), 1)
    plan = replace(plan, faults=(replace(CUT, when=when), replace(CUT, id="never")))
    history = [Op(index=n, time_ns=n * 2 * 10**9, process=n + 1, type="invoke", f="read") for n in range(4)]
    (tmp_path / files.HISTORY).write_bytes(b"".join(map(encode_op, history)))
    (tmp_path / files.PERFORMED).write_bytes(
        msgspec.json.encode(performed.Performance({n: n for n in range(4)}))
    )
    (tmp_path / "nodes").mkdir()
    (tmp_path / files.EVENTS).write_bytes(node_events.encode([node_events.NodeEvent(3.0, "n2", "leader")]))
    name = "cut.1" if when else "cut"
    faults = [
        StoredFault(id=name, kind="", start_s=2.2, stop_s=8, leader="n1", hit_leader=True),
        StoredFault(id="never", kind=""),
    ]
    results = mock.Mock(fault_events=faults, facts=Facts(), failures=[Failure("k", 2, 4 * 10**9)])
    monkeypatch.setattr(performed, "read_results", lambda _: results)
    recording = performed.performed(plan, tmp_path)
    assert [(op.at_us, op.worker) for op in recording.ops] == [(0, 1), (2 * 10**6, 2), (4 * 10**6, 3)]
    assert recording.faults == (
        replace(CUT, id=name, start_ms=2200, stop_ms=5000, leader="n1", failover_ms=800),
    )


@pytest.mark.parametrize("seed", range(3))
def test_a_recording_waits_for_a_slower_election_and_its_clients_follow_the_leader(seed):
    config = splitbrain.Config(nodes=3, faults=(), time_limit_s=1.3, via="own", bug="stale-read")
    plan = splitbrain.draw_plan(replace(config, system_options={"check_quorum": False}), seed)
    read = replace(plan.ops[0], at_us=1_190_000, worker=0, f="read", value=None)
    writes = [replace(read, at_us=1_150_000, worker=worker, f="write", value=1) for worker in (1, 2)]

    def is_stale(failover_ms):
        faults = (replace(CUT, leader="n1", failover_ms=failover_ms),)
        run = run_in_memory(
            replace(plan, ops=(*writes, read), faults=faults, is_replay=True, is_recording=True)
        )
        return any(check.name == "linearizable" and check.valid == "invalid" for check in run.checks())

    assert (is_stale(None), is_stale(10)) == (False, True)
