"""A durable store over UDP, with defects that only some requests show; as a script, the server.

Its nodes know nothing of each other. Clients write to all of them, and read from one.
"""

import json
import socket
import sys
from pathlib import Path

PORT = 7000


def serve(defect):
    log = Path("log")
    log.touch()
    records = [json.loads(line) for line in log.read_text().splitlines()]
    if defect == "drops-last":  # only in memory, so the next restart brings the record back
        records = records[:-1]
    values = dict(records)

    with log.open("a", buffering=1) as file, socket.socket(type=socket.SOCK_DGRAM) as wire:
        wire.bind(("", PORT))
        while True:
            message, sender = wire.recvfrom(1024)
            f, key, value = json.loads(message)
            if f == "exit":
                return
            if f == "write" or (f == "delete" and defect != "ignores-deletes"):
                print(json.dumps([key, value]), file=file)
                values[key] = value
            wire.sendto(json.dumps(values.get(key)).encode(), sender)


if __name__ == "__main__":
    serve(sys.argv[1])
    sys.exit()

import splitbrain  # noqa: E402 - a node needs only the lines above


def request(address, f, key=None, value=None):
    with socket.socket(type=socket.SOCK_DGRAM) as wire:
        wire.settimeout(0.2)
        wire.connect((address, PORT))
        wire.send(json.dumps([f, key, value]).encode())
        return None if f == "exit" else json.loads(wire.recv(1024))


class Store(splitbrain.System):
    """Only the last node has the defect."""

    port, node_count, failover_s, restart_s = PORT, 1, 0, 0.3
    defect = "none"

    def start(self, node):
        return [node.python, "-S", __file__, self.defect if node.number == len(node.nodes) else "none"]

    def leads(self, node):
        request(node.address, "read")
        return node.number == 1

    def connect(self, node, timeout_s):
        return node

    def read(self, node, key):
        return request(node.address, "read", key)

    def write(self, node, key, value):
        self._update(node, "write", key, value)

    def _update(self, node, f, key, value):
        for address in reversed(node.nodes.values()):  # while the last node is down, no copy changes
            request(address, f, key, value)

    @splitbrain.fault(aim="one", stops=True)
    def bounce(self, node):
        request(node.address, "exit")


class Deleting(Store):
    def delete(self, node, key):
        self._update(node, "delete", key, None)
