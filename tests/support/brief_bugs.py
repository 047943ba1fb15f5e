"""A store on one node that serves every workload, and has a bug only in its third second; as a script, the server.

Its `defect` is "drops", with which an update loses its first write, or "hides", with which every other key of a read
seems absent.
"""

import itertools
import json
import socket
import sys
import time
import uuid

PORT = 7000
BUG_FROM_S, BUG_UNTIL_S = 2.0, 3.0


class State:
    """Each key has a value and a version."""

    def __init__(self, defect):
        self.defect, self.entries, self.started_s = defect, {}, time.monotonic()
        self.turns = itertools.count()

    def has(self, defect):
        return self.defect == defect and BUG_FROM_S < time.monotonic() - self.started_s < BUG_UNTIL_S

    def look(self, keys):
        found = {key: self.entries.get(key, (None, 0)) for key in keys}
        if self.has("hides"):
            for key in sorted(keys)[next(self.turns) % 2 :: 2]:
                found[key] = None, found[key][1]
        return found

    def look_at_group(self, group):
        return self.look([key for key in self.entries if key.startswith(f"{group}/")])

    def put_if(self, writes, versions):
        if any(self.entries.get(key, (None, 0))[1] != version for key, version in versions.items()):
            return False
        for key, value in list(writes.items())[self.has("drops") :]:
            self.entries[key] = value, self.entries.get(key, (None, 0))[1] + 1
        return True


def serve(address, state):
    listener = socket.create_server((address, PORT))
    while True:
        connection, _ = listener.accept()
        with connection, connection.makefile("rw") as stream:
            if line := stream.readline():
                method, *arguments = json.loads(line)
                stream.write(json.dumps(getattr(state, method)(*arguments)))


if __name__ == "__main__":
    serve(sys.argv[1], State(sys.argv[2]))

import splitbrain  # noqa: E402 - a node needs only the lines above
from splitbrain.adapters import Guarded, client_state  # noqa: E402


class Connection:
    def __init__(self, address, timeout_s):
        self.address, self.timeout_s = (address, PORT), timeout_s

    def call(self, *request):
        with socket.create_connection(self.address, self.timeout_s) as connection:
            connection.sendall(json.dumps(request).encode() + b"\n")
            with connection.makefile() as stream:
                return json.load(stream)


class Store(Guarded, splitbrain.System):
    port, node_count, failover_s, restart_s, settle_s = PORT, 1, 0.0, 0.1, 0.0
    defect = "drops"

    def start(self, node):
        return [node.python, "-S", __file__, node.address, self.defect]

    def connect(self, node, timeout_s):
        socket.create_connection((node.address, PORT), timeout_s).close()
        return Connection(node.address, timeout_s)

    def look(self, db, keys):
        return db.call("look", keys)

    def put_if(self, db, writes, versions):
        return db.call("put_if", writes, versions)

    def add_locked(self, db, key, element, _ttl_ms, _fencing):
        self.add(db, key, element)

    # A group has a key for each member, so that a read can miss some.

    def put_member(self, db, group, member):
        self.write(db, f"{group}/{member}", 1)

    def members(self, db, group):
        found = db.call("look_at_group", group)
        return [int(key.rpartition("/")[2]) for key, (value, _) in found.items() if value]

    # A lease is a key with its name and its end.

    def hold(self, db, key, ttl_ms):
        name = uuid.uuid4().hex[:12]
        self.write(db, key, [name, time.time() + ttl_ms / 1000])
        db.lease = key, name, ttl_ms
        return name

    def holder(self, db, key):
        name, end_s = self.read(db, key) or (None, 0)
        return name if time.time() < end_s else None

    def renew(self, db, _key):
        key, name, ttl_ms = getattr(db, "lease", ("none", "", 0))
        return self._replace_lease(db, key, name, [name, time.time() + ttl_ms / 1000])

    def drop(self, db, _key):
        key, name, _ = vars(db).pop("lease", ("none", "", 0))
        self._replace_lease(db, key, name, None)
        return name or False

    def _replace_lease(self, db, key, name, new):
        def make(values):
            holder, end_s = values[key] or (None, 0)
            return ({key: new}, name) if holder == name and time.time() < end_s else (None, False)

        return self.change(db, [key], make)

    # A log is a list, and so are the changes that watches report.

    def send(self, db, key, value):
        def make(values):
            log = values[key] or []
            return {key: [*log, value]}, len(log)

        return self.change(db, [key], make)

    def assign(self, _db, _key, keys):
        if isinstance(keys, dict):
            client_state().update(assigned=keys["keys"], positions={})
        else:
            client_state()["assigned"] = keys

    def poll(self, db, _key, keys):
        positions, polled = client_state().setdefault("positions", {}), {}
        for key in client_state().setdefault("assigned", keys):
            log = self.elements(db, key)
            if messages := [[offset, log[offset]] for offset in range(positions.get(key, 0), len(log))]:
                polled[key], positions[key] = messages, len(log)
        return polled

    def write_watched(self, db, key, value):
        return 1 + self.send(db, "changes", [key, value])

    def changes(self, db, _key, from_start, _wait_ms):
        log = self.elements(db, "changes")
        after = 0 if from_start else client_state().get("upto", len(log))
        client_state()["upto"] = len(log)
        events = [[revision, *log[revision - 1]] for revision in range(after + 1, len(log) + 1)]
        return {"from": after, "to": len(log), "events": events}
