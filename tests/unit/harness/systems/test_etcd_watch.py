"""A watch of etcd whose member dies while it answers: an answer that ended too soon would be told as a gap."""

import http.server
import json
import threading

import pytest

from splitbrain.harness.definition.drivers.contract import Aborted, Node, client_state
from splitbrain.harness.systems.adapters.etcd import Etcd
from splitbrain.harness.systems.adapters.etcd_gateway import json_base64

HEADER = {"revision": "3"}


def change(revision):
    return {
        "kv": {"key": json_base64("watched/k"), "value": json_base64(revision), "mod_revision": str(revision)}
    }


@pytest.fixture
def member():
    """A member with two changes, of which the watch tells so many before its connection ends."""

    class Gateway(http.server.BaseHTTPRequestHandler):
        told = 2
        oldest_revision = 0

        def do_POST(self):
            request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(200)
            self.end_headers()
            if self.path == "/v3/kv/range":
                said = [{"header": HEADER, "kvs": [change(3)["kv"]]}]
            elif request["create_request"]["start_revision"] < self.oldest_revision:
                said = [{"result": {"canceled": True, "compact_revision": str(self.oldest_revision)}}]
            else:
                said = [{"result": {"created": True}}]
                said += [{"result": {"events": [change(at)]}} for at in (2, 3)[: self.told]]
            self.wfile.write(b"".join(json.dumps(one).encode() + b"\n" for one in said))

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Gateway) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield Gateway, server.server_port
        server.shutdown()


def watched(port, from_start=True):
    system = Etcd()
    gateway = system.connect(Node("n1", "127.0.0.1", "", {"n1": "127.0.0.1"}), 5)
    gateway._connection.port = port
    try:
        return system.changes(gateway, None, from_start, 0)
    finally:
        gateway.close()


def test_a_watch_tells_all_changes(member):
    assert watched(member[1]) == {
        "from": 0,
        "to": 3,
        "events": [[2, "watched/k", 2], [3, "watched/k", 3]],
    }


@pytest.mark.integration
@pytest.mark.parametrize("told", [0, 1])
def test_a_watch_that_ends_too_soon_is_no_answer(member, told):
    member[0].told = told
    with pytest.raises(ConnectionError, match="before its last change"):
        watched(member[1])


def test_a_watch_goes_on_at_the_revision_of_a_compaction(member, monkeypatch):
    member[0].oldest_revision = 2
    monkeypatch.setitem(client_state(), "upto", 0)
    with pytest.raises(Aborted, match="compacted"):
        watched(member[1], from_start=False)
    assert [watched(member[1], from_start)["from"] for from_start in (False, True)] == [1, 1]
