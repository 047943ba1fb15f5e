"""A node that forgets its data on restart is found, because clients return to it and the final reads ask it."""

import json
from pathlib import Path

import pytest

from tests.system.test_systems_etcd import run

pytestmark = [pytest.mark.system, pytest.mark.timeout(300)]

STORE = f"{Path(__file__).parents[1] / 'support' / 'proxied_store.py'}:Durable"
LOAD = ("--cluster", "local", "--time-limit", "4", "--recovery", "0", "--seed", "1")


def kill_of_n3(folder, start_ms, stop_ms):
    fault = {"fault": "kill", "aim": "named", "nodes": ["n3"]}
    file = folder / "kill.json"
    file.write_text(json.dumps([{"id": "down", "start_ms": start_ms, "stop_ms": stop_ms, "fault": fault}]))
    return "--fault-plan", str(file)


def answers_of_n3(summary):
    """The times, in seconds, at which it answered."""
    events = map(json.loads, (Path(summary["run_dir"]) / "history.jsonl").read_text().splitlines())
    return [
        event["time_ns"] / 1e9 for event in events if (event.get("type"), event.get("node")) == ("ok", "n3")
    ]


def test_clients_return_to_a_restarted_node(tmp_path):
    code, summary, said, _ = run(tmp_path, *LOAD, *kill_of_n3(tmp_path, 300, 600), "--verbose", system=STORE)
    assert code == 0, said
    assert any(1 < at_s < 4 for at_s in answers_of_n3(summary))
    assert (
        "server version: durable\nrun statistics: 0 leader changes, 1 restart; responses by node: n1=" in said
    )


def test_the_final_reads_find_a_node_that_no_client_asked_after_its_restart(tmp_path):
    options = ("--system-option", "forgets=true", "--concurrency", "2", *kill_of_n3(tmp_path, 300, 600))
    code, summary, said, _ = run(tmp_path, *LOAD, *options, "--verbose", system=STORE)
    assert (code, "server version: forgetful" in said) == (1, True), said
    assert min(answers_of_n3(summary)) > 3.5


@pytest.mark.long
@pytest.mark.parametrize(("forgets", "code"), [("true", 1), ("false", 0)])
def test_default_faults_tell_the_two_apart(tmp_path, monkeypatch, forgets, code):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    found, _, said, _ = run(
        tmp_path,
        "--cluster",
        "local",
        "--failover",
        "0",
        "--system-option",
        f"forgets={forgets}",
        "--verbose",
        system=STORE,
    )
    assert found == code, said
    assert "faults are timed for no failover" in said
