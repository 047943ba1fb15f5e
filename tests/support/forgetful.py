"""A durable store over UDP, with defects that only some requests show; as a script, the server.

Its nodes know nothing of each other. Clients write to all of them, and read from one.
"""

import json
import os
import socket
import sys
from pathlib import Path

PORT = 7000


def changes_of(f, key, value, values):
    """Return the new values of a request. The reads of a transaction are filled in."""
    if f == "txn":  # `value` has its steps, and `key` names a group of registers or is None
        changes = {}
        for step in value:
            name = f"{key}/{step[1]}"
            if step[0] == "w":
                changes[name] = step[2]
            else:
                step[2] = changes.get(name, values.get(name))
        return changes
    if f == "add":
        return {key: values.get(key, 0) + value}
    if f in ("write", "delete"):
        return {key: value}
    return {}


def serve(defect):
    log = Path("log")
    log.touch()
    os.fsync(os.open(".", os.O_RDONLY))
    records = [json.loads(line) for line in log.read_text().splitlines()]
    if defect == "drops-last":  # only in memory, so the next restart brings the record back
        records = records[:-1]
    values = {}
    for changes in records:
        values.update(changes)

    with log.open("a", buffering=1) as file, socket.socket(type=socket.SOCK_DGRAM) as wire:
        wire.bind(("", PORT))
        while True:
            message, sender = wire.recvfrom(1024)
            f, key, value = json.loads(message)
            if f == "exit":
                return
            is_ignored = f == "delete" and defect == "ignores-deletes"
            changes = changes_of(f, key, value, values)
            if changes and not is_ignored:
                if defect == "syncs-early":  # so a power loss takes the newest record
                    os.fsync(file.fileno())
                    print(json.dumps(changes), file=file)
                else:
                    print(json.dumps(changes), file=file)
                    os.fsync(file.fileno())
                values.update(changes)
            response = value if f == "txn" else values.get(key)
            wire.sendto(json.dumps(response).encode(), sender)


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


class FixedKeys(Store):
    """It has registers for `key_count` keys."""

    key_count = 100

    def read(self, node, key):
        return super().read(node, self._register(key))

    def write(self, node, key, value):
        super().write(node, self._register(key), value)

    def _register(self, key):
        return [f"r{number}" for number in range(self.key_count)][int(key[1:])]


class Transacting(Store):
    """Transactions and counters, for a single node."""

    def txn(self, node, key, steps):
        return request(node.address, "txn", key, steps)

    group_txn = txn

    def increase(self, node, key, number):
        request(node.address, "add", key, number)

    count = Store.read


class Deleting(Store):
    def delete(self, node, key):
        self._update(node, "delete", key, None)
