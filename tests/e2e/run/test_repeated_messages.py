"""Nodes that repeat the same messages may still be making progress, so the wait for a recovery leaves them alone."""

import sys

import pytest

from tests.support import synced_server

#: After the load, the nodes exchange one message without a pause. They accept writes again after 7,000 round trips.
SERVER = """
import runpy, socket, sys, threading, time
listen, peer = sys.argv[1:]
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
        link.sendto(link.recv(99), (peer, 9000))
        trips += 1

def put(self, store=server["Handler"].do_PUT):
    if time.monotonic() - started < 0.6 or trips > 7000:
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

    def start(self, node):
        peer = node.nodes["n2" if node.name == "n1" else "n1"]
        return [{python!r}, "-S", {server!r}, f"--listen={{node.address}}:8080", peer]

    def connect(self, node, timeout_s):
        return splitbrain.adapters.Http(node.first, self.port, timeout_s)

    def read(self, db, key):
        return db.find(f"/kv/{{key}}")

    def write(self, db, key, value):
        db.ask("PUT", f"/kv/{{key}}", value)
"""


@pytest.mark.integration
@pytest.mark.usefixtures("host_tracer")
def test_a_recovery_may_need_many_equal_messages(cli, tmp_path):
    (tmp_path / "server.py").write_text(SERVER.format(server=synced_server.__file__))
    (tmp_path / "db.py").write_text(ADAPTER.format(python=sys.executable, server=str(tmp_path / "server.py")))
    options = (
        "--cluster virtual --system db.py:Db --nodes 2 --fault none --time-limit 1 --rate 40 --seed 1 --json"
    )

    done = cli("run", *options.split(), cwd=tmp_path)

    assert done.returncode == 0, done.stderr
