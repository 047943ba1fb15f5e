"""A fixed primary, as in docs/own-system.md. Later releases' adapters extend it."""

import json
import socket
from pathlib import Path

import splitbrain


class MyDb(splitbrain.System):
    port = 7000
    ready_timeout_s = 5
    mode = "safe"

    def start(self, node):
        return [node.python, str(Path(__file__).with_name("server.py")), node.address, self.mode]

    def leads(self, node):
        socket.create_connection((node.address, self.port), self.look_timeout_s).close()
        return node.address == node.first

    def connect(self, node, timeout_s):
        return socket.create_connection((node.first, self.port), timeout_s)

    def call(self, db, *request):
        db.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(db.recv(999))

    def read(self, db, key):
        return self.call(db, "read", key)

    def write(self, db, key, value):
        self.call(db, "write", key, value)

    def cas(self, db, key, old, new):
        return self.call(db, "cas", key, old, new)


class Lossy(MyDb):
    mode = "lossy"
