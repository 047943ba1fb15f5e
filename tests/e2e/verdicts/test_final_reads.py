"""The runner says where the final reads begin, so no setting of time renames what they show."""

import json
from random import Random

import pytest

import splitbrain
from splitbrain.harness.store.results import read_results
from tests.support.matrix import adapters
from tests.tiers import cases

pytestmark = pytest.mark.integration


@pytest.mark.usefixtures("host_tracer")
@pytest.mark.parametrize("seed", cases(range(10), default=[0, 1]))
def test_a_wrong_final_state_has_the_same_signatures_at_every_recovery(cli, tmp_path, seed):
    random = Random(seed)
    adapter, workload, anomaly = [
        ("Objects", "counter", "out-of-bounds in the final state"),
        ("Registers", "register", "lost write"),
    ][seed % 2]
    system = ("--system", f"{adapters.__file__}:{adapter}", "--system-option", "bugs=freeze", "--nodes", 1)
    load = ("--workload", workload, "--fault", "none", "--time-limit", 8, "--rate", random.choice([15, 20]))

    def anomalies(recovery_s):
        settings = ("--cluster", "virtual", "--keys", 1, "--seed", seed, "--recovery", recovery_s)
        cli("run", *system, *load, *settings, cwd=tmp_path)
        return [failure.anomaly for failure in read_results(tmp_path / "store/latest").failures]

    after_pause = anomalies(random.choice([0.01, 1, 3]))
    assert anomaly in after_pause
    assert anomalies(0) == after_pause


@pytest.mark.usefixtures("host_tracer")
def test_a_load_without_a_success_is_no_pass_although_the_final_reads_succeed(cli, tmp_path):
    pause = {"fault": "pause", "aim": "named", "nodes": ["n1"]}
    (tmp_path / "pause.json").write_text(
        json.dumps([{"id": "a", "start_ms": 0, "stop_ms": 3000, "fault": pause}])
    )
    system = ("--cluster", "virtual", "--system", f"{adapters.__file__}:Registers", "--nodes", 1)
    load = ("--option", "reads=100", "--time-limit", 1, "--rate", 10, "--seed", 1)
    done = cli("run", *system, *load, "--fault-plan", "pause.json", "--json", cwd=tmp_path)
    assert done.json["ok"] > 0
    assert done.json["code"] == "no-success"


@pytest.mark.parametrize("workload", ["register", "unique-ids"])
def test_requests_that_succeed_only_after_the_load_are_no_pass(cli, tmp_path, workload):
    latency = {"fault": "latency", "delay_ms": 200, "aim": "all", "nodes": ["n1", "n2", "n3", "n4", "n5"]}
    (tmp_path / "slow.json").write_text(
        json.dumps([{"id": "a", "start_ms": 0, "stop_ms": 5000, "fault": latency}])
    )
    load = ("--workload", workload, "--time-limit", 5, "--seed", 1)
    done = cli("run", *load, "--fault-plan", "slow.json", "--json", cwd=tmp_path)
    assert done.json["ok"] > 0
    assert done.json["code"] == "no-success"


def test_final_reads_alone_are_no_pass(tmp_path):
    config = splitbrain.Config(workload="bank", time_limit_s=0.01, rate_hz=1, faults=(), seed=1)
    run = splitbrain.run(config, store_in=tmp_path)
    assert not run.plan.ops
    assert run.code == "no-success"
