"""The adapter of tinyraft.py, a small Raft store. Choose its mistakes with --system-option bugs=NAME+NAME.

splitbrain sweep --cluster virtual --system examples/tinyraft/adapter.py:Tiny --system-option bugs=local-read
"""

import json
import socket
import sys
from pathlib import Path

import splitbrain

SERVER = Path(__file__).with_name("tinyraft.py")


def request(db, **message):
    db.send(json.dumps(message).encode())
    response = json.loads(db.recv(65535))
    if "error" in response:  # the node is not the leader, so the request has had no effect
        raise splitbrain.Refused(response["error"])
    return response


class Tiny(splitbrain.System):
    port = 7000
    bugs = "none"

    def start(self, node):
        return [sys.executable, "-S", str(SERVER), node.address, ",".join(node.nodes.values()), self.bugs]

    def leads(self, node):
        with self.connect(node, self.status_timeout_s) as db:
            return request(db, type="status")["leads"]

    def connect(self, node, timeout_s):
        db = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        db.settimeout(timeout_s)
        db.connect((node.address, self.port))
        return db

    def read(self, db, key):
        return request(db, type="client", command=["read", key])["value"]

    def write(self, db, key, value):
        request(db, type="client", command=["write", key, value])

    def delete(self, db, key):
        request(db, type="client", command=["delete", key])


class WithDigests(Tiny):
    """Also reports each node's position and state, so that replicas can be compared."""

    def digests(self, node):
        with self.connect(node, self.status_timeout_s) as db:
            status = request(db, type="status")
        return {status["applied"]: status["data"]}
