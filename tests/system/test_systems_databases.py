"""PostgreSQL and Redis as they are: what holds for 20 s of faults, and the anomalies that their manuals tell of."""

import json
import shutil
from pathlib import Path

import pytest

from splitbrain.harness.systems import by_name
from splitbrain.nemesis.linux.netns import Netns, NetnsError
from tests.system.test_systems_etcd import left_by, run

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]

LOAD = ("--cluster", "local", "--op-timeout", "2000")


def results(summary):
    return json.loads((Path(summary["run_dir"]) / "results.json").read_text())


def judged(tmp_path, system, *options):
    """What one run gave, of which nothing is left; skipped where the server is missing."""
    found = by_name(system)
    for program in found.commands(("n1", "n2")):
        if shutil.which(program, path=found.system.environment.get("PATH")) is None:
            pytest.skip(f"no {program}; on Debian: apt-get install {' '.join(found.system.packages)}")
    try:
        Netns(("n1",)).close()
    except NetnsError as error:
        pytest.skip(str(error))
    code, summary, said, pid = run(tmp_path / "store", *LOAD, *options, system=system)
    assert code in (0, 1, 2), said
    assert left_by(pid) == []
    return summary


def test_postgresql_with_standbys_is_strictly_serializable(tmp_path, until_all_was_seen):
    def once():
        load = ("--workload", "append", "--time-limit", "20", "--rate", "50", "--fault-interval", "6")
        summary = judged(tmp_path, "postgresql", *load)
        assert summary["valid"] is not False, results(summary)
        return summary

    def seen(summary):
        proved = {event["kind"] for event in results(summary)["fault_events"] if event["proof"] == "proved"}
        return {
            "valid": summary["valid"] is True,
            "operations": summary["ok"] > 100,
            "faults": {"partition", "kill", "pause"} <= proved,
        }

    until_all_was_seen(once, seen, random="the seed, and which node is the primary when a fault begins")


@pytest.mark.long
def test_postgresql_reads_committed_and_no_more(tmp_path, until_all_was_seen):
    def once():
        load = ("--workload", "bank", "--time-limit", "8", "--rate", "100", "--keys", "1", "--fault", "none")
        return judged(tmp_path, "postgresql:ReadCommitted", *load, "--nodes", "1")

    until_all_was_seen(
        once,
        lambda summary: {"a wrong total": "wrong-total" in json.dumps(results(summary))},
        random="whether two transactions interleave",
    )


@pytest.mark.long
def test_redis_forgets_what_it_acknowledged(tmp_path, until_all_was_seen):
    """n1 is cut off until the others have made a primary of their own; some 10 s after it is back, it follows that."""
    cut = {
        "fault": "partition",
        "topology": "custom",
        "grudge": {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]},
    }
    plan = tmp_path / "faults.json"
    plan.write_text(json.dumps([{"id": "cut-off", "start_ms": 2000, "stop_ms": 9000, "fault": cut}]))

    def once():
        return judged(tmp_path, "redis", "--time-limit", "20", "--rate", "50", "--fault-plan", str(plan))

    until_all_was_seen(
        once,
        lambda summary: {"a lost write": summary["valid"] is False},
        random="Sentinel delays its failover at random",
    )


@pytest.mark.long
def test_clients_of_cockroachdb_on_postgresql(tmp_path):
    """Its server is not to be had here; it speaks the same protocol."""
    file = tmp_path / "stand_in.py"
    file.write_text(
        "from splitbrain.harness.systems.adapters.cockroachdb import CockroachDB\n"
        "from splitbrain.harness.systems.adapters.postgresql import PostgreSQL\n"
        "class StandIn(PostgreSQL):\n"
        "    role, refusals = 'postgres', CockroachDB.refusals\n"
        "    form, leads, connect = CockroachDB.form, CockroachDB.leads, CockroachDB.connect\n"
    )
    load = ("--workload", "append", "--time-limit", "3", "--rate", "50", "--fault", "none", "--nodes", "1")
    summary = judged(tmp_path, f"{file}:StandIn", *load)
    assert (summary["valid"], summary["ok"] > 50) == (True, True), results(summary)
