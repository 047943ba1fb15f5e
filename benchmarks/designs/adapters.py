"""Four small servers that do not use Raft. Each is correct with `bugs=none`; its source explains the switches."""

import json
import os
import socket
import sys
from pathlib import Path

import splitbrain


def request(db, op, **fields):
    name = os.urandom(6).hex()
    db.send(json.dumps({"op": op, "id": name, **fields}).encode())
    while (response := json.loads(db.recv(65535)))["id"] != name:
        pass
    if "refused" in response:
        raise splitbrain.Refused(response["refused"])
    if "unknown" in response:
        raise TimeoutError(response["unknown"])
    return response


class Base(splitbrain.System):
    port = 7000
    bugs = "none"
    period_s = 1.0  # of the lease, or of anti-entropy

    def start(self, node):
        server = Path(__file__).with_name(self.server)
        return [
            sys.executable,
            "-SB",
            str(server),
            node.address,
            ",".join(node.nodes.values()),
            self.bugs,
            str(self.period_s),
        ]

    def connect(self, node, timeout_s):
        db = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        db.settimeout(timeout_s)
        db.connect((node.address, self.port))
        return db

    def status(self, node):
        with self.connect(node, self.status_timeout_s) as db:
            return request(db, "status")


class Abd(Base):
    server = "abd.py"
    serves_with_majority = True

    def read(self, db, key):
        return request(db, "read", key=key)["value"]

    def write(self, db, key, value):
        request(db, "write", key=key, value=value)


class Paxos(Abd):
    server = "paxos.py"

    def cas(self, db, key, old, new):
        return request(db, "cas", key=key, old=old, value=new)["changed"]


class Lease(Paxos):
    server = "lease.py"

    def leads(self, node):
        return self.status(node)["leads"]


class LeaseAnyClock(Lease):
    survives = ("clock",)


class Crdt(Base):
    is_eventually_consistent = True
    server = "crdt.py"

    def add(self, db, key, element):
        request(db, "update", key=key, value=element)

    def elements(self, db, key):
        return request(db, "list", key=key)["value"]

    increase = write = add

    def read(self, db, key):
        return (self.elements(db, key) or [None])[-1]

    def count(self, db, key):
        return sum(self.elements(db, key))
