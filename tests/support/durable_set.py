"""The adapter for the servers of `durability.py`."""

import json
import socket
from pathlib import Path

import splitbrain


class DurableSet(splitbrain.System):
    port, node_count, failover_s, restart_s = 7878, 1, 0.0, 0.5
    programs = (Path(__file__).with_name("durability.py"),)
    store = "Fsync"

    def start(self, node):
        return ["durability.py", node.address, self.store]

    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port), timeout_s).makefile("rw")

    def leads(self, node):
        with self.connect(node, 1) as db:
            return self.elements(db, "none") == []

    def add(self, db, key, element):
        self._request(db, key, element)

    def elements(self, db, key):
        return self._request(db, key)

    def _request(self, db, *request):
        print(json.dumps(request), file=db, flush=True)
        if not (line := db.readline()):
            raise ConnectionResetError("the server closed the connection")
        return json.loads(line)
