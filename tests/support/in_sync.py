"""A leader that waits for a silent follower before it writes without it, as Kafka does; and variants of it."""

import json
import socket
from types import MappingProxyType

import splitbrain

SERVER = """
import json, socket, sys, time, _thread
mode, patience_s, address, leader, *followers = sys.argv[1:]
data, silent_since, lock = {}, {}, _thread.allocate_lock()

def is_awaited(follower, key=0):
    if mode == "sulks" and time.monotonic() < silent_since.get(follower, -999) + float(patience_s):
        return True  # although it may be back
    try:
        with socket.create_connection((follower, 7000), 0.1) as peer:
            peer.sendall(json.dumps(["copy", key]).encode() + bytes([10]))
            peer.recv(99)
    except OSError:
        silent_s = time.monotonic() - silent_since.setdefault(follower, time.monotonic())
        return (mode != "late" or silent_s > 0.5) and silent_s < float(patience_s)
    silent_since.pop(follower, None)
    return False

def answer(f, key, value=None):
    if mode == "shards":  # the first two nodes each own half of the keys
        if address != [leader, *followers][sum(str(key).encode()) % 2]:
            return "not mine"
        if f == "write":
            is_awaited(followers[-1], key)  # the last node gets a copy
            data[key] = value
        return [data.get(key)]
    if address != leader:
        return "follower"
    if f == "read" and mode == "blocks reads" and any(map(is_awaited, followers)):
        return "not enough replicas"
    if f == "write":
        if time.monotonic() > data.get("last write", 0) + 8:  # it would have heard from its followers meanwhile
            silent_since.clear()
        data["last write"] = time.monotonic()
        if any(is_awaited(follower, key) for follower in followers):
            return "not enough replicas"
        data[key] = value
    return [data.get(key)]

def serve(stream):
    try:
        for line in stream:
            with lock:
                response = answer(*json.loads(line))
            stream.write(json.dumps(response) + chr(10))
            stream.flush()
    except OSError:
        pass

listener = socket.create_server(("", 7000))
while True:
    _thread.start_new_thread(serve, (listener.accept()[0].makefile("rw"),))
"""


class InSync(splitbrain.System):
    port, node_count, persists_data, restart_s, ready_timeout_s = 7000, 3, False, 0.5, 20
    mode, patience_s = "waits", 15

    def start(self, node):
        arguments = (self.mode, str(self.patience_s), node.address, *node.nodes.values())
        return [node.python, "-S", "-c", SERVER, *arguments]

    def leads(self, node):
        return node.number == 1

    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port), timeout_s)

    def ask(self, db, *request):
        db.sendall(json.dumps(request).encode() + b"\n")
        if isinstance(response := json.loads(db.recv(1000)), str):
            raise splitbrain.Refused(response)
        return response[0]

    def read(self, db, key):
        return self.ask(db, "read", key)

    def write(self, db, key, value):
        self.ask(db, "write", key, value)


class NoticesLate(InSync):
    """It goes on until a write has lacked an acknowledgement for half a second."""

    mode = "late"


class NeverGivesUp(InSync):
    patience_s = 10_000


class Sulks(InSync):
    """Once a follower was silent, it takes no write for that time."""

    mode = "sulks"


class BlocksReads(InSync):
    mode = "blocks reads"


class Unpausable(InSync):
    inapplicable_faults = MappingProxyType({"pause": "a watchdog kills a frozen process"})


class Restartable(Unpausable):
    persists_data = True  # the followers have none to lose


class Bounded(InSync):
    stall_bound_s = 8


class Promising(InSync):
    """It declares its design, and keeps that promise."""

    patience_s, failover_s, serves_with_majority = 0, 0.5, True
    claimants, term = 1, 0

    def leads(self, node):
        return node.number <= self.claimants and (self.term or True)


class NeedsAll(Promising):
    patience_s, ready_timeout_s = 10_000, 5


class Shards(InSync):
    mode, failover_s = "shards", 0.5

    def leads(self, node):
        return 1 if node.number <= 2 else False


class DeclaredShards(Shards):
    has_unique_terms = serves_with_majority = False


class PromisingShards(Shards):
    has_unique_terms, serves_with_majority = False, True


class PromisingShardsWithTerms(Shards):
    serves_with_majority = True


class SlowToRestart(Promising):
    """Only a measurement can show how long it needs."""

    persists_data, restart_s = True, None

    def start(self, node):
        return ["sh", "-c", '[ -e started ] && sleep 13; : > started; exec "$@"', "sh", *super().start(node)]


class Unmeasured(Promising):
    """No other node ever takes over, which only a measurement can show."""

    failover_s, ready_timeout_s = None, 3
