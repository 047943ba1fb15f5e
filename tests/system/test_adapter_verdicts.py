"""A user's cluster is judged by the same rules as the built-in store."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

import splitbrain
from splitbrain.harness.definition.drivers.raft.service import RaftService
from splitbrain.harness.search.shrink.real_nodes import FailingRun
from splitbrain.harness.store.node_events import NodeEvent, leaderships, merge, read
from splitbrain.harness.store.results import read_results
from tests.system.schedules import double_vote_options

pytestmark = pytest.mark.system

SUPPORT = Path(__file__).parents[1] / "support"
RAFT = ("--system", f"{SUPPORT}/raft_adapter.py:Raft")


def run(folder, *options):
    command = [
        sys.executable,
        "-m",
        "splitbrain",
        "run",
        "--cluster",
        "local",
        "--recovery",
        "0",
    ]
    done = subprocess.run(
        [*command, *options], cwd=folder, capture_output=True, text=True, check=False, timeout=280
    )
    assert done.returncode in (0, 1, 2), done.stderr
    return done.returncode, json.loads((folder / "store/latest/results.json").read_text())


@pytest.mark.parametrize(
    ("defect", "node", "code", "check"),
    [
        ("none", "n1", 0, None),
        ("exits", "n2", 2, "harness"),
        ("second-leader", "n2", 1, "invariants"),
        ("hangs", "n2", 1, "recovery"),
        pytest.param("read-only", "n1", 1, "recovery", marks=pytest.mark.long),
        pytest.param("diverges", "n2", 1, "replicas", marks=pytest.mark.long),
        pytest.param("panics", "n2", 1, "logs", marks=pytest.mark.long),
    ],
)
def test_a_defect_after_an_injected_crash_is_reported(cli, tmp_path, defect, node, code, check):
    crash = {"fault": "crash", "point": "after-sync", "aim": "named", "nodes": [node]}
    (tmp_path / "faults.json").write_text(
        json.dumps([{"id": "a", "start_ms": 400, "stop_ms": 800, "fault": crash}])
    )
    system = ["--system", f"{SUPPORT}/defective_store.py:Store", "--system-option", f"defect={defect}"]
    found, results = run(
        tmp_path, *system, "--fault-plan", "faults.json", "--time-limit", "2.5", "--seed", "1"
    )
    failing = [name for name, result in results["checks"].items() if result["valid"] is not True]
    assert (found, failing) == (code, [check] if check else [])
    assert results["checks"]["exercised"]["excused_exits"] == 1
    assert cli("check", "store/latest", cwd=tmp_path).returncode == code
    run_dir = tmp_path / "store/latest"
    plan, ops = (
        splitbrain.read_plan(run_dir / "plan.json"),
        splitbrain.read_history(run_dir / "history.jsonl").lines,
    )
    assert (FailingRun.find(plan, ops, read_results(run_dir)) is not None) == bool(code), (
        "every failure can be shrunk"
    )


@pytest.mark.long
def test_an_adapter_sees_the_leaders_that_the_built_in_driver_reads_from_the_logs(tmp_path):
    _, results = run(tmp_path, *RAFT, *double_vote_options(tmp_path))
    nodes = tmp_path / "store/latest/nodes"
    logged = merge(
        NodeEvent(at_ns / 1e9, log.stem, event, fields)
        for log in nodes.glob("n?.log")
        for at_ns, event, fields in filter(None, map(RaftService().event, log.read_text().splitlines()))
    )
    lanes = [
        [(period.node, period.term) for period in leaderships(events)]
        for events in (read(nodes / "events.jsonl"), logged)
    ]
    assert lanes[0] == lanes[1]
    assert len(lanes[0]) >= 4
    assert results["checks"]["invariants"]["valid"] is True


@pytest.mark.long
@pytest.mark.parametrize(
    "system",
    [("--bug", "quorum-of-answers"), (*RAFT, "--system-option", "bug=quorum-of-answers")],
    ids=["built-in", "adapter"],
)
def test_isolated_nodes_that_elect_themselves_violate_election_safety(tmp_path, system):
    nodes = ("n1", "n2", "n3")
    grudge = {node: [other for other in nodes if other != node] for node in nodes}
    fault = {"fault": "partition", "topology": "custom", "grudge": grudge}
    (tmp_path / "faults.json").write_text(
        json.dumps([{"id": "a", "start_ms": 1000, "stop_ms": 4500, "fault": fault}])
    )
    code, results = run(tmp_path, *system, "--nodes", "3", "--time-limit", "6", "--fault-plan", "faults.json")
    assert (code, results["checks"]["invariants"]["valid"]) == (1, False)
    assert "Election Safety" in json.dumps(results["checks"]["invariants"])
