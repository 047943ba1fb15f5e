"""A store on one node whose bugs need a certain time to show; as a script, the server."""

import json
import socket
import sys
import time

PORT = 7000
LEASE_S = 6.0


class State:
    """Each key has a list of the values that were added to it."""

    def __init__(self, forgets_at_s, stalls_at_s, has_lease, drops_after_s):
        self.values, self.started_s, self.renewed_s = {}, time.monotonic(), time.monotonic()
        self.forgets_at_s, self.stalls_at_s, self.has_lease = forgets_at_s, stalls_at_s, has_lease
        self.drops_after_s, self.drops_until_s = drops_after_s, 0.0

    def respond(self, command, key, value=None):
        now_s = time.monotonic()
        if self.has_lease and now_s > self.renewed_s + LEASE_S:
            self.values = {key: [-999]}  # a loss would hide behind the updates that have timed out meanwhile
        if self.drops_after_s and now_s > self.renewed_s + self.drops_after_s:
            self.drops_until_s = now_s + 1
        self.renewed_s = now_s
        if now_s < self.drops_until_s and command == "add":
            return None
        if self.forgets_at_s and now_s > self.started_s + self.forgets_at_s:
            self.values, self.forgets_at_s = {}, 0
        if command == "get":
            return self.values.get(key, [])
        if self.stalls_at_s and 0 < now_s - self.started_s - self.stalls_at_s < 20:
            return "rejected"
        self.values.setdefault(key, []).append(value)
        return None


def serve(address, state):
    listener = socket.create_server((address, PORT))
    while True:
        connection, _ = listener.accept()
        with connection:
            try:
                if request := connection.recv(999):
                    connection.sendall(json.dumps(state.respond(*json.loads(request))).encode())
            except OSError:  # the client has given up
                pass


if __name__ == "__main__":
    serve(sys.argv[1], State(*map(float, sys.argv[2:])))

import splitbrain  # noqa: E402 - a node needs only the lines above


class Store(splitbrain.System):
    port, node_count, failover_s, restart_s = PORT, 1, 0.0, 0.1
    forgets_at_s, stalls_at_s, has_lease, drops_after_s = 0.0, 0.0, 0, 0.0

    def start(self, node):
        return [
            node.python,
            "-S",
            __file__,
            node.address,
            self.forgets_at_s,
            self.stalls_at_s,
            self.has_lease,
            self.drops_after_s,
        ]

    def connect(self, node, timeout_s):
        socket.create_connection((node.address, PORT), timeout_s).close()
        return node.address, timeout_s

    def call(self, db, *request):
        address, timeout_s = db
        with socket.create_connection((address, PORT), timeout_s) as connection:
            connection.sendall(json.dumps(request).encode())
            response = json.loads(connection.recv(9999))
        if response == "rejected":
            raise splitbrain.Refused(response)
        return response

    def add(self, db, key, value):
        self.call(db, "add", key, value)

    def elements(self, db, key):
        return self.call(db, "get", key)

    increase = add

    def count(self, db, key):
        return sum(self.elements(db, key))


class Stalling(Store):
    stalls_at_s, stall_bound_s = 2.0, 8.0
