"""A run that has failed costs little more."""

import sys
from pathlib import Path

import pytest

from splitbrain.harness.config import Config, Resolved
from splitbrain.harness.record.results import read_results
from splitbrain.harness.run import work_limit
from splitbrain.harness.subjects import run_task
from splitbrain.harness.subjects.base import Task
from splitbrain.harness.subjects.prepare import prepare

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]

SERVER = """
import socket, sys, threading, time

def reconnect():
    time.sleep(1)
    print("panic: lost a peer", flush=True)
    while sys.argv[2] == "loops":
        socket.socket().connect_ex((sys.argv[1], 7001))

threading.Thread(target=reconnect).start()
door = socket.create_server((sys.argv[1], 7000))
while True:
    door.accept()[0].close()
"""
ADAPTER = """
import splitbrain

class Db(splitbrain.System):
    port, node_count, afterwards, data = 7000, 1, "", {{}}
    def start(self, node):
        return ["{python}", "-S", "-c", {server!r}, node.address, self.afterwards]
    def connect(self, node, timeout_s): ...
    def read(self, db, key):
        return self.data.get(key)
    def write(self, db, key, value):
        self.data[key] = value
"""


@pytest.mark.parametrize(
    ("afterwards", "keep_going"),
    [("loops", False), pytest.param("loops", True, marks=pytest.mark.long), ("rests", True)],
)
def test_a_run_ends_if_its_server_loops_after_a_panic(tmp_path, monkeypatch, afterwards, keep_going):
    monkeypatch.setattr(work_limit, "WORK_MIN", 2_000)
    (tmp_path / "db.py").write_text(ADAPTER.format(python=sys.executable, server=SERVER))
    settings = {
        "cluster": "virtual",
        "faults": (),
        "rate_hz": 10.0,
        "time_limit_s": 4.0,
        "keep_going": keep_going,
    }
    config = Config(
        system=f"{tmp_path}/db.py:Db",
        system_options={"afterwards": afterwards},
        store=str(tmp_path),
        **settings,
    )
    result = run_task(Task(prepare(Resolved(config, tuple(settings)), "campaign"), 0))
    results = read_results(Path(result.run_dir))
    assert (result.valid, result.signatures) == ("invalid", ("logs: panic: lost a peer (Db)",))
    assert (results.facts.is_exact, results.interrupted) == (True, False)
    assert (results.sim_seconds < 2, result.is_cut_short) == (afterwards == "loops",) * 2
