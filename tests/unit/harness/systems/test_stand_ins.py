"""Clients of databases whose servers are not to be had here, on what speaks their protocol."""

import http.server
import json
import threading
from types import SimpleNamespace

import pytest

from splitbrain.harness.systems.adapters import system_at
from splitbrain.harness.systems.contract import Node


@pytest.fixture
def nomad():
    """Its variables: read, written, and written where their index is still the one that was seen."""
    variables, index = {}, iter(range(10, 1000))

    class Variables(http.server.BaseHTTPRequestHandler):
        def answer(self, status, body):
            data = json.dumps(body).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)

        def do_GET(self):
            found = variables.get(self.path.removeprefix("/v1/var/"))
            self.answer(200 if found else 404, found or "variable not found")

        def do_PUT(self):
            path, _, cas = self.path.removeprefix("/v1/var/").partition("?cas=")
            asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            held = variables.get(path, {"ModifyIndex": 0})
            if cas and int(cas) != held["ModifyIndex"]:
                self.answer(409, held)
                return
            variables[path] = asked | {"ModifyIndex": next(index)}
            self.answer(200, variables[path])

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Variables) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


@pytest.fixture
def mongodb():
    """A primary that keeps one collection, as much as clients ask of it."""
    mockupdb = pytest.importorskip("mockupdb")
    server, values = mockupdb.MockupDB(auto_ismaster=False), {}

    def answer(request):
        name, asked = next(iter(request.doc)), request.doc
        said = {}
        if name in ("hello", "ismaster"):
            own = "{}:{}".format(*server.address)
            said = {
                "ismaster": True,
                "isWritablePrimary": True,
                "secondary": False,
                "setName": "rs",
                "me": own,
            }
            said |= {"hosts": [own], "maxWireVersion": 21, "minWireVersion": 0}
        elif name == "find":
            key = asked["filter"]["_id"]
            found = [{"_id": key, "v": values[key]}] if key in values else []
            said = {"cursor": {"id": 0, "ns": "splitbrain.keys", "firstBatch": found}}
        elif name == "insert":
            (new,) = asked["documents"]
            said = {"n": 1}
            if values.setdefault(new["_id"], new["v"]) != new["v"]:
                said = {"n": 0, "writeErrors": [{"index": 0, "code": 11000, "errmsg": "duplicate key"}]}
        elif name == "update":
            (one,) = asked["updates"]
            key, new = one["q"]["_id"], one["u"].get("$set", one["u"])["v"]
            does = one["upsert"] or (key in values and values[key] == one["q"].get("v", values[key]))
            values.update({key: new} if does else {})
            said = {"n": int(does)}
        return request.ok(said) or True

    server.autoresponds(answer)
    server.run()
    yield server.port
    server.stop()


@pytest.mark.parametrize("name", ["nomad", "mongodb"])
def test_registers_are_asked_as_the_contract_says(name, request):
    system = system_at(name)
    system.port = request.getfixturevalue(name)
    node = Node("n1", "localhost", "", {"n1": "localhost"})
    db = system.connect(node, 5)
    try:
        said = SimpleNamespace(
            read=lambda: system.read(db, "k"), cas=lambda old, new: system.cas(db, "k", old, new)
        )
        assert said.read() is None
        assert [said.cas(None, 1), said.cas(None, 2), said.read()] == [True, False, 1]
        assert [said.cas(1, 3), said.cas(1, 4), said.read()] == [True, False, 3]
        system.write(db, "k", 5)
        system.write(db, "other", 6)
        assert [said.read(), system.read(db, "other")] == [5, 6]
    finally:
        system.close(db)
