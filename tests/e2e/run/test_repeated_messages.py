"""On virtual time, nodes that repeat the same messages are slowed down while a run waits for their recovery."""

import re
import sys

import pytest

from splitbrain.harness.addons.virtual.net.repeats import Repeats
from tests.support import synced_server

#: After the load, the nodes exchange numbers without a pause. They accept writes again once `has_recovered`.
SERVER = """
import runpy, socket, sys, threading, time
listen, peer, step, has_recovered = sys.argv[1:]
server, started, trips = runpy.run_path({server!r}), time.monotonic(), 0

def talk():
    global trips
    time.sleep(1.5)
    link = socket.socket(type=socket.SOCK_DGRAM)
    link.bind(("", 9000))
    time.sleep(0.1)
    if listen.endswith(".1:8080"):
        link.sendto(b"0", (peer, 9000))
    while True:
        link.sendto(b"%d" % (int(link.recv(99)) + int(step)), (peer, 9000))
        trips += 1
        if trips % 100 == 0:
            print("trips", trips, flush=True)

def put(self, store=server["Handler"].do_PUT):
    seconds = time.monotonic() - started
    if seconds < 0.6 or eval(has_recovered):
        return store(self)
    self.close_connection = True
    self.respond(503)

server["Handler"].do_PUT = put
threading.Thread(target=talk, daemon=True).start()
server["main"](listen)
"""
ADAPTER = """
import splitbrain.adapters

class Db(splitbrain.System):
    port, ready_timeout_s, failover_s, restart_s = 8080, 12.0, 0, 1
    holds_no_data = ("n2",)
    step = has_recovered = ""

    def start(self, node):
        peer = node.nodes["n2" if node.name == "n1" else "n1"]
        return [{python!r}, "-S", {server!r}, f"--listen={{node.address}}:8080", peer, self.step, self.has_recovered]

    def connect(self, node, timeout_s):
        return splitbrain.adapters.Http(node.first, self.port, timeout_s)

    def read(self, db, key):
        return db.find(f"/kv/{{key}}")

    def write(self, db, key, value):
        db.ask("PUT", f"/kv/{{key}}", value)
"""


@pytest.mark.integration
@pytest.mark.usefixtures("host_tracer")
@pytest.mark.parametrize(
    ("step", "has_recovered", "code", "trips_max"),
    [
        ("0", "seconds<0", 1, 5_000),  # 15,000 at full speed
        ("0", "seconds>10", 0, 5_000),
        ("1", "trips>7000", 0, 12_000),
    ],
    ids=["stuck", "waits-for-a-timer", "needs-round-trips"],
)
def test_the_wait_is_cheap_and_not_shorter(cli, tmp_path, step, has_recovered, code, trips_max):
    (tmp_path / "server.py").write_text(SERVER.format(server=synced_server.__file__))
    (tmp_path / "db.py").write_text(ADAPTER.format(python=sys.executable, server=str(tmp_path / "server.py")))
    options = (
        "--cluster virtual --system db.py:Db --nodes 2 --fault none --time-limit 1 --rate 40 --seed 1 --json"
    )
    choices = ("--system-option", f"step={step}", "--system-option", f"has_recovered={has_recovered}")

    done = cli("run", *options.split(), *choices, cwd=tmp_path)

    assert done.returncode == code, done.stderr
    log = (tmp_path / done.json["run_dir"] / "nodes" / "n1.log").read_text()
    assert int(re.findall(r"trips (\d+)", log)[-1]) < trips_max


def test_heartbeats_are_not_delayed():
    repeats = Repeats(from_us=0)
    for now_us in range(0, 1_000_000, 10_000):
        assert repeats.delay_us("n1", "n2", b"beat", now_us) == 0
        assert repeats.delay_us("n2", "n1", b"here", now_us + 500) == 0
