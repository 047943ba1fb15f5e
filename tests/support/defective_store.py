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


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, request_queue_size = True, 64

    def __init__(self, address, is_leader, defect):
        journal = Path("journal")
        self.defect = defect if journal.exists() else ""  # each shows only after a restart
        self.journal = journal.open("a", buffering=1)
        self.values = dict(map(json.loads, journal.read_text().splitlines()))
        self.is_leader, self.lock, self.started_s = is_leader, threading.Lock(), time.monotonic()
        if self.defect == "hangs":
            threading.Event().wait()
        if self.defect == "panics":
            print("panic: the journal is out of order", flush=True)
        super().__init__((address, PORT), Handler)

    def service_actions(self):
        os.fsync(self.journal)
        if self.defect == "exits" and time.monotonic() > self.started_s + 0.1:
            os._exit(3)

    def respond(self, command, key=None, value=None):
        if command == "term":
            return 7 if self.is_leader or self.defect == "second-leader" else False
        if command == "digest":
            return self.defect == "diverges"
        if command == "write":
            if self.defect == "read-only":
                return "rejected"
            print(json.dumps([key, value]), file=self.journal)
            self.values[key] = value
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
