"""A run that has failed costs little more."""

import sys
from pathlib import Path

import pytest

from splitbrain.harness.definition.config import Config, Resolved
from splitbrain.harness.run import work_limit
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.harness.store.results import read_results

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]

SERVER = """
import socket, sys, threading, time

def reconnect():
    time.sleep(3 if sys.argv[2] == "retries" else 1)
    print("panic: lost a peer", flush=True)
    while sys.argv[2] != "rests":
        socket.socket().connect_ex((sys.argv[1], 7001))
        if sys.argv[2] == "retries":
            time.sleep(0.02)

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


@pytest.fixture
def run_until_panic(tmp_path, monkeypatch):
    monkeypatch.setattr(work_limit, "WORK_MIN", 2_000)
    (tmp_path / "db.py").write_text(ADAPTER.format(python=sys.executable, server=SERVER))

    def run(afterwards, **settings):
        settings |= {"cluster": "virtual", "faults": (), "rate_hz": 10.0}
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
        return result

    return run


@pytest.mark.parametrize(
    ("afterwards", "keep_going"),
    [("loops", False), pytest.param("loops", True, marks=pytest.mark.long), ("rests", True)],
)
def test_a_run_ends_if_its_server_loops_after_a_panic(run_until_panic, afterwards, keep_going):
    result = run_until_panic(afterwards, time_limit_s=4.0, keep_going=keep_going)
    assert (result.totals.sim_seconds < 2, result.is_cut_short) == (afterwards == "loops",) * 2


def test_a_panic_after_the_load_ends_a_run_that_has_no_burst_of_work(run_until_panic):
    result = run_until_panic("retries", time_limit_s=2.0, recovery_s=30.0)
    assert result.is_cut_short
    assert result.totals.sim_seconds < 20
