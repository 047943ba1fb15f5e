"""A primary with a write-ahead log, and standbys that get each update and refuse all clients.

    python store.py BUG+BUG ADDRESS PRIMARY STANDBY...

None of its bugs needs luck:

    ageing      once an update arrives when the data is `AGE_S` old, reads return a value that no client wrote
    detached    no node ever talks to another
    late-sync   the sync of an update follows its response
    stale       for a moment after an update, every second read of that key returns the previous value
    freeze      after the first few, updates are acknowledged and dropped

The switch `needs-peer` is no bug: a node refuses to restart while no other is up, since it may lack the newest data.
"""

import contextlib
import json
import os
import select
import socket
import sys
import time

PORT = 7000
AGE_S = 4.0
STALE_S = 0.3
UPDATES_BEFORE_FREEZE = 25
GARBAGE = 10**6


class Store:
    def __init__(self, bugs, standbys):
        self.bugs, self.standbys = bugs, standbys
        self.values, self.previous, self.changed_s = {}, {}, {}
        self.updates = self.reads = 0
        self.wal = os.open("wal", os.O_RDWR | os.O_APPEND | os.O_CREAT)
        self.born_s = None
        self.is_spoiled = False
        self.recover()

    def recover(self):
        lines, newline, _torn = os.pread(self.wal, 1 << 24, 0).rpartition(b"\n")
        os.ftruncate(self.wal, len(lines + newline))
        os.fsync(self.wal)
        os.fsync(os.open(".", os.O_RDONLY))
        for line in lines.splitlines():
            self.apply(*json.loads(line))
        self.changed_s.clear()

    def apply(self, f, key, value, at_s):
        old = self.previous[key] = self.values.get(key)
        self.changed_s[key] = time.monotonic()
        if f == "write":
            self.values[key] = value
        elif f == "increase":
            self.values[key] = (old or 0) + value
        elif f == "dequeue":
            self.values[key] = (old or [])[1:]
        else:
            self.values[key] = [*(old or []), value]
        self.updates += 1
        self.born_s = self.born_s or at_s
        self.is_spoiled = "ageing" in self.bugs and at_s > self.born_s + AGE_S

    def read(self, key):
        value = self.values.get(key)
        if self.is_spoiled:
            return [*value, GARBAGE] if isinstance(value, list) else GARBAGE
        self.reads += 1
        is_recent = key in self.changed_s and time.monotonic() < self.changed_s[key] + STALE_S
        if "stale" in self.bugs and is_recent and self.reads % 2:
            return self.previous[key]
        return value

    def update(self, f, key, value):
        if "freeze" in self.bugs and self.updates >= UPDATES_BEFORE_FREEZE:
            return None
        head = (self.values.get(key) or [None])[0] if f == "dequeue" else None
        entry = [f, key, value, time.time()]
        os.write(self.wal, json.dumps(entry).encode() + b"\n")
        if "late-sync" not in self.bugs:
            os.fsync(self.wal)
        self.apply(*entry)
        if "detached" not in self.bugs:
            self.replicate(entry)
        return GARBAGE if f == "dequeue" and self.is_spoiled else head

    def replicate(self, entry):
        for standby in self.standbys:
            with contextlib.suppress(OSError), socket.create_connection((standby, PORT), 0.05) as peer:
                peer.sendall(json.dumps(["copy", entry]).encode() + b"\n")

    def serve(self, client, *, is_primary):
        f, key, *value = json.loads(client.recv(65536))
        if not is_primary:
            response = "standby"
        elif f == "read":
            response = [self.read(key)]
        else:
            response = [self.update(f, key, *value or [None])]
        client.sendall(json.dumps(response).encode())
        if "late-sync" in self.bugs and f != "read":
            os.fsync(self.wal)


def is_up(node):
    with socket.socket() as peer:
        peer.settimeout(0.3)
        return peer.connect_ex((node, PORT)) == 0


def main(bugs, address, primary, *standbys):
    peers = [node for node in (primary, *standbys) if node != address]
    if "needs-peer" in bugs and os.access("wal", os.F_OK) and not any(map(is_up, peers)):
        sys.exit("no other node is up; an operator must choose the node that starts first")
    store = Store(bugs.split("+"), standbys)
    listener = socket.create_server(("", PORT))
    clients = []
    while True:
        for ready in select.select([listener, *clients], [], [])[0]:
            if ready is listener:
                clients.append(listener.accept()[0])
                continue
            try:
                store.serve(ready, is_primary=address == primary)
            except (OSError, ValueError):
                clients.remove(ready)
                ready.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
