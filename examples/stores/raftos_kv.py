"""raftos: splitbrain sweep --cluster virtual --system raftos_kv.py:Raftos --nodes 3.

pip install --no-deps raftos==0.2.6 msgpack
"""

import json
import socket
from pathlib import Path

import splitbrain


def request(db, *message):
    db.sendall(json.dumps(message).encode() + b"\n")
    with db.makefile() as lines:
        line = lines.readline()
    if not line:
        raise ConnectionResetError
    response = json.loads(line)
    if "error" in response:
        raise splitbrain.Refused(response["error"])
    return response["value"]


class Raftos(splitbrain.System):
    port = 9000
    failover_s = restart_s = 1.5  # they cannot be measured, since raftos commits nothing after a restart
    ready_timeout_s = 10

    def files(self, node):
        return {"node.py": Path(__file__).with_name("raftos_node.py").read_text()}

    def start(self, node):
        return [node.python, "node.py", node.address, *node.nodes.values()]

    def leads(self, node):
        with self.connect(node, self.status_timeout_s) as db:
            return request(db, "status")

    def digests(self, node):
        with self.connect(node, self.status_timeout_s) as db:
            return dict(request(db, "checksums"))

    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port), timeout_s)

    def read(self, db, key):
        return request(db, "read", key)

    def write(self, db, key, value):
        request(db, "write", key, value)
