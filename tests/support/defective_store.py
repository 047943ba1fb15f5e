"""A store that its first node serves from a journal, with selectable defects; as a script, the server."""

import json
import os
import socket
import socketserver
import sys
import threading
import time
from pathlib import Path

PORT = 7000
#: The check that must report each defect.
DEFECTS = {
    "hangs": "recovery",
    "read-only": "recovery",
    "unreadable": "recovery",
    "exits": "harness",
    "panics": "logs",
    "second-leader": "invariants",
    "diverges": "replicas",
    "forgets": "linearizable",
    "loses-tail": "linearizable",
    "replays-backwards": "linearizable",
    "corrupts": "linearizable",
    "stale-cache": "linearizable",
    "applies-rejected": "linearizable",
    "drops-on-stall": "linearizable",
}


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, request_queue_size = True, 64

    def __init__(self, address, is_leader, defect):
        journal = Path("journal")
        self.defect = (
            defect if journal.exists() or defect == "drops-on-stall" else ""
        )  # others need a restart
        self.journal = journal.open("a", buffering=1)
        self.values = dict(self.recovered([*map(json.loads, journal.read_text().splitlines())]))
        self.cache, self.awake_s = {}, time.monotonic()
        print(f"recovered {len(self.values)} keys from <journal>", flush=True)
        self.is_leader, self.lock, self.ready_s = is_leader, threading.Lock(), float("inf")
        if self.defect == "hangs":
            threading.Event().wait()
        if self.defect == "panics":
            print("panic: the journal is out of order", flush=True)
        super().__init__((address, PORT), Handler)

    def recovered(self, entries):
        return {
            "forgets": [],
            "loses-tail": entries[:-10],
            "replays-backwards": entries[::-1],
            "corrupts": [(key, value + 1000) for key, value in entries],
        }.get(self.defect, entries)

    def service_actions(self):
        if self.defect == "drops-on-stall" and time.monotonic() > self.awake_s + 0.5:
            self.values = {}
        self.awake_s = time.monotonic()
        os.fsync(self.journal)
        if self.defect == "exits" and time.monotonic() > self.ready_s + 0.1:
            os._exit(3)

    def respond(self, command, key=None, value=None):
        if command == "term":
            self.ready_s = min(self.ready_s, time.monotonic())
            return 7 if self.is_leader or self.defect == "second-leader" else False
        if command == "digest":
            return self.defect == "diverges"
        if (command, self.defect) in (("write", "read-only"), ("read", "unreadable")):
            return "rejected"
        if command == "write":
            print(json.dumps([key, value]), file=self.journal)
            self.values[key] = value
            return "rejected" if self.defect == "applies-rejected" and value % 3 == 0 else value
        if self.defect == "stale-cache":
            return self.cache.setdefault(key, self.values.get(key))
        return self.values.get(key)


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            with self.server.lock:
                response = self.server.respond(*json.loads(line))
            self.wfile.write(json.dumps(response).encode() + b"\n")


if __name__ == "__main__":
    Server(sys.argv[1], sys.argv[2] == "1", sys.argv[3]).serve_forever(0.02)

import splitbrain  # noqa: E402 - a node needs only the lines above


class Store(splitbrain.System):
    port, node_count, failover_s, restart_s, ready_timeout_s = PORT, 2, 0.0, 0.1, 5.0
    defect = "none"

    @property
    def holds_no_data(self):
        return ("n2",) if self.node_count > 1 else ()

    def start(self, node):
        return [node.python, __file__, node.address, node.number, self.defect]

    def call(self, connection, *request):
        connection.sendall(json.dumps(request).encode() + b"\n")
        if (response := json.loads(connection.recv(999))) == "rejected":
            raise splitbrain.Refused(response)
        return response

    def ask(self, node, command):
        with socket.create_connection((node.address, PORT), 1) as connection:
            return self.call(connection, command)

    def leads(self, node):
        return self.ask(node, "term")

    def digests(self, node):
        return {1: {"setting": self.ask(node, "digest")}}

    def connect(self, node, timeout_s):
        return socket.create_connection((node.first, PORT), timeout_s)

    def read(self, db, key):
        return self.call(db, "read", key)

    def write(self, db, key, value):
        self.call(db, "write", key, value)


class OneNode(Store):
    """For tests that do not need the idle second node, and the time that it takes to start."""

    node_count = 1


class Undeclared(Store):
    """Does not say that it has no failover."""

    failover_s, ready_timeout_s = None, 3.0


class Elects(Undeclared):
    """The term of its leader rises, but no other node ever takes over."""

    term = 0

    def leads(self, node):
        self.term += 1
        return self.ask(node, "term") and self.term


class TermsOfShards(Store):
    """Each node leads a shard in term 1; the second is elected a moment later."""

    elected_s = None

    def leads(self, node):
        if self.ask(node, "term"):
            return 1
        self.elected_s = self.elected_s or time.monotonic() + 0.5
        return time.monotonic() > self.elected_s and 1


class TwoLeaders(TermsOfShards):
    has_unique_terms, elected_s = True, -1


class Sharded(Undeclared):
    """The first node has one key of the workload, and the second all others; neither takes over from the other."""

    def leads(self, node):
        return self.ask(node, "term") is not None

    def connect(self, node, timeout_s):
        return [*node.nodes.values()], timeout_s

    def call(self, db, command, *arguments):
        if not arguments:
            return super().call(db, command)
        addresses, timeout_s = db
        with socket.create_connection((addresses[arguments[0] != "k3"], PORT), timeout_s) as connection:
            return super().call(connection, command, *arguments)


class RetriesAfterTimeout(Store):
    def write(self, db, key, value):
        try:
            super().write(db, key, value)
        except TimeoutError:
            super().write(db, key, value)
