"""A primary with standbys, and adapters whose servers lack what a run or a step of `verify` builds on."""

import json
import socket
import zlib

import splitbrain

SERVER = """
import json, socket, sys, time, zlib, _thread
mode, address, primary, *others = sys.argv[1:]
mode, _, limit = mode.partition(", ")
data, lock, commits, closed_at = {}, _thread.allocate_lock(), [], None

def message_for(key, value):
    commits.append(f"commit index {len(commits)}")
    if mode == "notices":
        return ["copy", "latest", commits[-1]]
    if mode == "invalidations":
        return ["copy", key, None]
    return ["copy", key, value]

def is_over_limit(key):
    global closed_at
    if limit.startswith("closes"):  # for so many seconds, from the first write of a key that the load does not use
        closed_at = closed_at or (None if key.startswith("k") else time.monotonic())
        return closed_at and time.monotonic() < closed_at + float(limit.split()[1])
    if limit == "known keys":
        return not key.startswith("k")
    return limit and len(key) > int(limit)

def encode(message):
    line = json.dumps(message).encode() + bytes([10])
    return zlib.compress(line, 9).replace(bytes([10]), b" ") if mode == "compresses" else line

def answer(f, key, value=None):
    if f == "dump":
        return [{"right": data, "commits": commits}.get(key, "wrong password" * 20)]
    if f == "copy":
        data[key] = value
    elif f == "retire":
        others.remove(key)
    elif mode.endswith("shards"):  # with "two shards", the last node owns no key
        owners = [primary, *others][: 2 if mode == "two shards" else None]
        if address != owners[sum(key[-1 if mode == "numbered shards" else 0 :].encode()) % len(owners)]:
            return "moved"
        data[key] = value if f == "write" else data.get(key)
    elif address != primary and mode not in ("readable", "independent"):
        return "standby"
    elif f == "write":
        if address != primary and mode != "independent":
            return "read-only"
        if is_over_limit(key):
            return "over the limit"
        data[key] = value
        message = encode(message_for(key, value))
        pushes = mode in ("standby", "readable", "resets", "wrong port", "notices", "invalidations", "compresses")
        for other in others if pushes else ():
            try:
                with socket.create_connection((other, 7000 + (mode == "wrong port")), 0.1) as peer:
                    peer.sendall(message)
                    if mode != "compresses":
                        peer.recv(99)
                    if mode == "resets":
                        peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, bytes([1]) + bytes(7))
            except OSError:
                pass
    return [data.get(key)]

def serve(stream):
    if mode == "compresses" and address != primary and stream.buffer.peek(1)[:1] != b"[":
        return stream.buffer.read()
    for line in stream:
        with lock:
            response = answer(*json.loads(line))
        stream.write(json.dumps(response) + chr(10))
        stream.flush()

while mode == "idle" and address != primary and (link := socket.socket()).connect_ex((primary, 7000)):
    time.sleep(0.1)
while mode == "copies at its start" and address != primary:
    with socket.socket() as link:
        if not link.connect_ex((primary, 7000)):
            link.sendall(b'["read", "all"]' + bytes([10]))
            link.recv(99)
            break
    time.sleep(0.05)
def copy_again_and_again(password, period_s, jitter_s):
    while True:
        time.sleep(float(period_s) + float(jitter_s) * random.random())
        with socket.socket() as link:
            if not link.connect_ex((primary, 7000)):
                link.sendall(json.dumps(["dump", password]).encode() + bytes([10]))
                link.makefile().readline()

if mode.startswith("dumps") and address != primary:
    import random
    _thread.start_new_thread(copy_again_and_again, tuple(mode.split()[1:]))
listener = socket.create_server(("", 7000))
while True:
    _thread.start_new_thread(serve, (listener.accept()[0].makefile("rw"),))
"""


class Standbys(splitbrain.System):
    """The standbys get each write, and refuse all clients."""

    port, persists_data, failover_s, restart_s, ready_timeout_s = 7000, False, 0, 0.5, 20
    mode = "standby"

    def start(self, node):
        return [node.python, "-S", "-c", SERVER, self.mode, node.address, *node.nodes.values()]

    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port), timeout_s)

    def ask(self, db, *request):
        db.sendall(json.dumps(request).encode() + b"\n")
        if isinstance(response := json.loads(db.recv(4096)), str):
            raise splitbrain.Refused(response)
        return response[0]

    def read(self, db, key):
        return self.ask(db, "read", key)

    def write(self, db, key, value):
        self.ask(db, "write", key, value)


class Detached(Standbys):
    mode = "detached"


class Readable(Standbys):
    mode = "readable"


class WrongLogin(Standbys):
    def connect(self, node, timeout_s):
        if node.number > 1:
            raise PermissionError("access denied")
        return super().connect(node, timeout_s)


class DetachedIds(WrongLogin):
    """Its only workload has no read."""

    mode, read, write, ids = "detached", None, None, iter(range(10**6))

    def next_id(self, db, key):
        return next(self.ids)


class AlwaysPrimary(Standbys):
    def connect(self, node, timeout_s):
        return socket.create_connection((node.first, self.port), timeout_s)


class DetachedBehindDriver(AlwaysPrimary):
    mode = "detached"


class WrongPort(Standbys):
    """The kernels of the standbys refuse each connection of the primary."""

    mode = "wrong port"


class WrongPortBehindDriver(AlwaysPrimary):
    mode = "wrong port"


class Retires(AlwaysPrimary):
    """Its fault ends the replication to a node for good."""

    @splitbrain.fault(aim="one", removes=True)
    def retire(self, node):
        with self.connect(node, 1) as db:
            self.ask(db, "retire", node.address)


class MayRetire(AlwaysPrimary):
    """Like `Retires`, but the fault does not declare that."""

    @splitbrain.fault(aim="one")
    def retire(self, node):
        with self.connect(node, 1) as db:
            self.ask(db, "retire", node.address)


class Rejected(Standbys):
    """Each standby asks the primary for its data twice a second, with a wrong password."""

    mode = "dumps wrong 0.5 0"


class RejectedAtOnce(Standbys):
    mode = "dumps wrong 0.005 0.01"


class RejectedAtRandom(Standbys):
    mode = "dumps wrong 0 3"


class RejectedBehindDriver(AlwaysPrimary):
    mode = Rejected.mode


class Copiers(Standbys):
    """Each standby copies all data twice a second."""

    mode = "dumps right 0.5 0"


class SlowCopiers(Standbys):
    mode = "dumps right 8 0"


class DeclaredSlowCopiers(SlowCopiers):
    settle_s = 9


class Notified(Standbys):
    """For each write, the standbys get a notice such as "commit index 17", and never the data."""

    mode = "notices"


class NotifiedOfKeys(Standbys):
    """The standbys get the key of each write, and never its value."""

    mode, takes_payloads = "invalidations", True


class CopiersOfNotices(Standbys):
    """Each standby copies the list of all notices twice a second, which grows with each write."""

    mode = "dumps commits 0.5 0"


class LargeValues(Standbys):
    takes_payloads = True


class CopiersOfLargeValues(Copiers):
    takes_payloads = True


class Compressed(Standbys):
    mode = "compresses"


class ShortKeys(Standbys):
    mode = "standby, 32"


class NotifiedWithShortKeys(Standbys):
    mode = "notices, 32"


class KnownKeys(LargeValues):
    """It accepts no new keys."""

    mode = "standby, known keys"


class NotifiedWithKnownKeys(LargeValues):
    mode = "notices, known keys"


class TinyKeys(Standbys):
    """It accepts no update that is much larger than those of the load."""

    mode = "standby, 16"


class DetachedWithTinyKeys(Standbys):
    mode = "detached, 16"


class HashedKeys(Standbys):
    """The client hashes each key, so all updates have the same size."""

    def ask(self, db, f, key, *value):
        return super().ask(db, f, f"{zlib.crc32(key.encode()):08x}", *value)


class Ids(Standbys):
    """Its workload `unique-ids` has no plain write."""

    ids = iter(range(10**6))

    def next_id(self, db, key):
        number = next(self.ids)
        self.write(db, "last", number)
        return number


class NotifiedIds(Ids):
    mode = "notices"


class ClosesForGood(Standbys):
    """After the final reads, the primary refuses all writes."""

    mode = "standby, closes 1000"


class ClosesBriefly(Standbys):
    mode = "standby, closes 1"


class Witnessed(Detached):
    holds_no_data = ("n2", "n3")


class HalfWitnessed(Detached):
    holds_no_data = ("n3",)


class IdleConnections(Standbys):
    """Each standby connects to the primary, and never gets any data."""

    mode = "idle"


class ResetConnections(Standbys):
    """The primary ends each connection to a standby with a reset, and no client is meant to connect to one."""

    mode = "resets"
    roles, client_roles, settle_s = ("primary", "standby", "standby"), ("primary",), 0


class WarmStandbys(ResetConnections):
    """Each standby asks the primary for its data before it listens, and never again."""

    mode = "copies at its start"


class ColdStandbys(WarmStandbys):
    mode = "detached"


class WarmBehindDriver(AlwaysPrimary):
    mode = "copies at its start"


class Shards(Standbys):
    """A node refuses the keys of the others, and nodes never talk to each other."""

    mode = "shards"


class UnusedShard(Standbys):
    mode = "two shards"


class DeclaredUnusedShard(UnusedShard):
    serves_with_majority, holds_no_data = False, ("n3",)


class NumberedShards(Standbys):
    """The last digit of a key chooses its shard."""

    mode, serves_with_majority = "numbered shards", False


class DeclaredDetached(Detached):
    serves_with_majority = False


class RoutedShards(Shards):
    """The client sends each key to its shard, whichever node it was opened for."""

    def connect(self, node, timeout_s):
        return [socket.create_connection((address, self.port), timeout_s) for address in node.nodes.values()]

    def ask(self, db, f, key, *value):
        return super().ask(db[sum(key.encode()) % len(db)], f, key, *value)


class WritesToAll(RoutedShards):
    """The client replicates: it reads from the first node, and writes to all."""

    mode = "independent"

    def ask(self, db, f, key, *value):
        links = db if f == "write" else db[:1]
        return [Standbys.ask(self, link, f, key, *value) for link in reversed(links)][-1]


class EventualAtPrimary(AlwaysPrimary):
    is_eventually_consistent, settle_s = True, 1


class AllLead(AlwaysPrimary):
    failover_s = None

    def leads(self, node):
        Standbys.connect(self, node, 1).close()
        return True


class Unimplemented(AlwaysPrimary):
    def delete(self, db, key):
        raise NotImplementedError

    def scan(self, db, prefix):
        raise NotImplementedError

    def cas(self, db, key, old, new):
        if self.read(db, key) != old:
            raise splitbrain.Refused("busy")
        self.write(db, key, new)
        return True


class StopsServing(Unimplemented):
    """Only the first key works, which is that of the first step."""

    first_key = None

    def ask(self, db, f, key, *value):
        self.first_key = self.first_key or key
        if key != self.first_key:
            raise splitbrain.Refused("the table is full")
        return super().ask(db, f, key, *value)
