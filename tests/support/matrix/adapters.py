"""The adapters of store.py: one class for each family of workloads, and one for each way to find the primary."""

import json
import socket
from pathlib import Path

import splitbrain

SERVER = Path(__file__).with_name("store.py")


class Base(splitbrain.System):
    port, failover_s, restart_s = 7000, 0, 0.3
    bugs = "none"

    def start(self, node):
        return [node.python, "-S", str(SERVER), self.bugs, node.address, *node.nodes.values()]

    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port), timeout_s)

    def ask(self, db, *request):
        db.sendall(json.dumps(request).encode())
        received = db.recv(1 << 20)
        if not received:
            raise ConnectionResetError
        response = json.loads(received)
        if isinstance(response, str):
            raise splitbrain.Refused(response)
        return response[0]


class Registers(Base):
    def read(self, db, key):
        return self.ask(db, "read", key)

    def write(self, db, key, value):
        self.ask(db, "write", key, value)


class Objects(Base):
    def add(self, db, key, element):
        self.ask(db, "add", key, element)

    def elements(self, db, key):
        elements = self.ask(db, "read", key) or []
        return elements if isinstance(elements, list) else [elements]

    def increase(self, db, key, number):
        self.ask(db, "increase", key, number)

    def count(self, db, key):
        return self.ask(db, "read", key) or 0


class Queues(Base):
    def enqueue(self, db, key, element):
        self.ask(db, "enqueue", key, element)

    def dequeue(self, db, key):
        return self.ask(db, "dequeue", key)


class AsksItsNode(Base):
    """A client moves on when a standby refuses it."""


class KnowsPrimary(Base):
    def connect(self, node, timeout_s):
        return socket.create_connection((node.first, self.port), timeout_s)


class DiscoversPrimary(Base):
    """Like a driver that is given all hosts. The harness also polls each node for its role."""

    def leads(self, node):
        with socket.create_connection((node.address, self.port), self.status_timeout_s) as db:
            return self.is_primary(db)

    def connect(self, node, timeout_s):
        db = socket.create_connection((node.address, self.port), timeout_s)
        if self.is_primary(db):
            return db
        db.close()
        return socket.create_connection((node.first, self.port), timeout_s)

    def is_primary(self, db):
        try:
            self.ask(db, "read", "role")
        except splitbrain.Refused:
            return False
        return True


class HasClientRoles(Base):
    roles, client_roles = ("primary", "standby", "standby"), ("primary",)


class NeedsPeer(Registers):
    """It does not declare that a total outage needs an operator, so its user spares a node."""

    bugs, restart_s = "needs-peer", None
