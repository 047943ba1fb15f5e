"""The store's limits at their real sizes, against a server with 1 GB of address space and a cap on its CPU time.

Every request has the client's timeout of ten seconds.
"""

import json
import socket
from contextlib import ExitStack, closing, suppress

import pytest

from splitbrain.raft import http1, limits, open_files
from splitbrain.raft.api import Put, Request, Txn
from splitbrain.raft.core import Entry, EntryKind, SaveEntries, SaveHardState
from splitbrain.raft.disk import FileDisk
from splitbrain.raft.kv import encode_command
from splitbrain.raft.wal import Wal
from tests.support.raft_processes import Processes

pytestmark = [pytest.mark.system, pytest.mark.exclusive]
MIB = 1 << 20
CAPPED = ("sh", "-c", 'ulimit -v 1000000 && ulimit -t 150 && exec "$@"', "sh")


class Server(Processes):
    def restart(self):
        if self.running:
            self.kill("n1")
        self.start("n1")
        self.found()
        self.leader()

    def ask(self, method, path, body=None, **headers):
        return self.call("n1", method, path, body, headers)

    def txn(self, body, **headers):
        return self.ask("POST", "/v1/txn", body, **headers)

    def value(self, key):
        return self.ask("GET", f"/v1/keys/{key}").body["value"]

    def connect(self):
        return closing(socket.create_connection(("127.0.0.1", self.clients["n1"]), timeout=10))


@pytest.fixture
def server(tmp_path):
    server = Server(tmp_path, 1, ["--request-timeout-ms", "10000"])
    server.launcher = CAPPED
    yield server
    if server.running:
        ended = server.running["n1"].poll()
        server.kill("n1")
        assert ended is None, server.log_file("n1").read_text()


def reads(count):
    return {"then": [{"put": {"key": "count", "value": count}}, *[{"get": {"key": "x"}}] * count]}


def test_a_transaction_at_and_beyond_the_limit_on_reads(server):
    server.restart()
    server.ask("PUT", "/v1/keys/x", "a" * (MIB - 3))
    assert [server.txn(reads(count)).status for count in (16, 17, 3_000)] == [200, 413, 413]
    server.restart()
    assert server.value("count") == 16


def test_replicas_with_different_quotas_follow_the_leader(tmp_path):
    cluster = Processes(tmp_path, 3, ["--election-timeout-ms-min=1000", "--election-timeout-ms-max=1500"])
    with ExitStack() as stack:
        for name, quota in zip(cluster.names, (1_000, 2_000, 3_000), strict=True):
            cluster.start(name, f"--state-bytes-max={quota}")
            stack.callback(cluster.kill, name)
        cluster.found()
        leader = cluster.leader()
        statuses = [cluster.call(leader, "PUT", f"/v1/keys/{key}", "a" * 700).status for key in "abcd"]
        accepted = int(leader[1])
        assert statuses == [200] * accepted + [413] * (4 - accepted)
        revision = cluster.call(leader, "DELETE", "/v1/keys/a").body["revision"]
        digests = []
        for name in cluster.names:
            assert cluster.call(name, "GET", f"/v1/watch?key=a&after={revision - 1}&wait_ms=9000").body[
                "events"
            ]
            digests.append(cluster.call(name, "GET", "/digest").body)
        assert digests == [digests[0]] * 3


def test_a_log_of_an_earlier_version_with_costly_entries_starts(server):
    commands = [
        Put("x", ["a" * MIB]),
        Txn((*[("r", "x", None)] * 3_000, ("w", "y", 1))),
        Txn((("append", "x", 1), ("r", "x", None)) * 5_000),
    ]
    entries = [
        Entry(index, 1, EntryKind.COMMAND, encode_command(Request("c", index, command)))
        for index, command in enumerate(commands, 1)
    ]
    with closing(FileDisk(server.directory / "n1")) as disk:
        wal = Wal(disk)
        wal.load()
        wal.commit([SaveHardState(1, "n1"), SaveEntries(tuple(entries))])
    server.restart()
    assert (server.value("y"), server.value("x")[1:]) == (1, [1] * 5_000)


@pytest.mark.long
def test_a_full_store_with_full_caches_serves_and_restarts(server):
    server.restart()
    value = "a" * (http1.BODY_BYTES_MAX - 200)
    statuses = [server.ask("PUT", f"/v1/keys/k{number}", value).status for number in range(22)]
    assert statuses == [200] * 20 + [413] * 2  # a twelfth of the memory
    for number in range(120):  # several snapshots, and more cached replies than fit
        body = {"ops": [["w", f"k{number % 20}", value], ["r", "k0", None], ["r", "k1", None]]}
        assert server.txn(body, Client=f"c{number}", Seq="1").status == 200
    assert [server.txn(body, Client=name, Seq="1").status for name in ("c0", "c119")] == [504, 200]
    assert server.ask("POST", "/v1/request", ["c", 1, ["range"]]).body[0] == "over-limit"
    assert len(server.ask("GET", "/v1/watch?prefix=&after=130&wait_ms=1").body["events"]) == 1
    assert server.ask("GET", "/v1/log").status == server.ask("GET", "/digest").status == 200
    server.restart()
    assert server.ask("DELETE", "/v1/keys?prefix=k").body["deleted"] == 20


@pytest.mark.long
def test_values_that_are_large_when_parsed(server):
    server.restart()
    nested = json.loads("[" * 90 + "]" * 90)
    assert server.ask("PUT", "/v1/keys/x", [nested] * (http1.BODY_BYTES_MAX // 183)).status == 200
    for number in (1, 2, 3, 3):
        with server.connect() as client:  # the test does not parse the reply either
            body = json.dumps(reads(4)).encode()
            head = (
                f"POST /v1/txn HTTP/1.1\r\nClient: c{number}\r\nSeq: 1\r\nContent-Length: {len(body)}\r\n\r\n"
            )
            client.sendall(head.encode() + body)
            assert client.recv(12) == b"HTTP/1.1 200"
    server.restart()
    assert server.value("count") == 4


@pytest.mark.long
def test_the_most_keys_on_leases_and_in_a_range(server):
    server.restart()
    server.ask("POST", "/v1/leases", {"ttl_ms": 600_000, "lease": "l"})

    def fill(lease):
        for first in range(0, limits.KEYS_MAX, limits.OPERATIONS_MAX):
            numbers = range(first, first + limits.OPERATIONS_MAX)
            puts = [{"put": {"key": f"k{number:06}", "value": 1, "lease": lease}} for number in numbers]
            assert server.txn({"then": puts}).status == 200

    fill("l")
    assert server.ask("PUT", "/v1/keys/z?lease=l", 1).status == 413
    assert len(server.ask("GET", "/v1/leases/l").body["keys"]) == limits.KEYS_MAX
    assert server.ask("DELETE", "/v1/leases/l").body["deleted"] == limits.KEYS_MAX
    fill("")
    ranges = [{"range": {"prefix": "k", "limit": 10_000}}]
    assert [server.txn({"then": ranges * count}).status for count in (25, 26, 10_000)] == [200, 413, 413]
    server.ask("PUT", "/v1/keys/z", 1)
    assert server.ask("DELETE", "/v1/keys?prefix=").status == 413
    assert server.ask("DELETE", "/v1/keys?prefix=k").body["deleted"] == limits.KEYS_MAX


@pytest.mark.long
def test_clients_that_never_read_or_never_finish_sending(server):
    server.restart()
    server.ask("PUT", "/v1/keys/x", "a" * (http1.BODY_BYTES_MAX - 2))
    unfinished = b"PUT /v1/keys/y HTTP/1.1\r\nContent-Length: 4194304\r\n\r\n" + bytes(4 * MIB - 1)
    with ExitStack() as stack:
        for data in [b"GET /v1/keys/x HTTP/1.1\r\n\r\n" * 500, unfinished] * 300:
            with suppress(ConnectionError):  # rejected while it sends
                stack.enter_context(server.connect()).sendall(data)
        assert server.ask("PUT", "/v1/keys/small", 1).status == 200


@pytest.mark.long
def test_a_large_transaction_with_many_watches(server):
    server.restart()
    with ExitStack() as stack:
        watchers = [stack.enter_context(server.connect()) for _ in range(500)]
        for watcher in watchers:
            watcher.sendall(b"GET /v1/watch?prefix=&after=0&wait_ms=60000 HTTP/1.1\r\n\r\n")
        assert server.txn({"ops": [["w", f"k{number}", 1] for number in range(10_000)]}).status == 200
        assert server.value("k0") == 1
        for watcher in watchers:
            assert watcher.recv(12) == b"HTTP/1.1 200"
            watcher.close()


@pytest.mark.long
def test_the_most_connections(server):
    if open_files.for_connections(http1.CONNECTIONS_MAX) < http1.CONNECTIONS_MAX:
        pytest.skip("ulimit -n is too low")

    def is_served(client):
        with suppress(ConnectionError):
            client.sendall(b"GET /health HTTP/1.1\r\n\r\n")
            return client.recv(4096).startswith(b"HTTP/1.1 200")
        return False

    server.restart()
    with ExitStack() as stack:
        oldest = stack.enter_context(server.connect())
        for _ in range(http1.CONNECTIONS_MAX - 1):
            assert is_served(stack.enter_context(server.connect()))
        assert is_served(oldest)
        assert is_served(stack.enter_context(server.connect()))
        assert not is_served(oldest)


@pytest.mark.long
def test_pages_of_the_log(server):
    server.restart()
    for number in range(1_001):
        server.ask("PUT", "/v1/keys/x", number)
    assert len(server.ask("GET", "/v1/log?limit=1001").body["entries"]) == 1_000
    for size, count in ((2 * MIB - 100, 2), (2 * MIB, 1)):
        after = server.ask("GET", "/status").body["last_index"]
        for _ in range(2):
            server.ask("PUT", "/v1/keys/x", "a" * size)
        assert len(server.ask("GET", f"/v1/log?after={after}").body["entries"]) == count
