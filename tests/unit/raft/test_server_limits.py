"""Limits of the server's HTTP side, peer connections and recovery, on bytes in memory."""

import asyncio
import json
import logging

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.raft import api, http1, http_admin, http_calls, limits, logs, memory, peers
from splitbrain.raft import settings as server_settings
from splitbrain.raft.core import Config, Entry, EntryKind, SaveEntries, SaveHardState, SaveSnapshot, Snapshot
from splitbrain.raft.framing import frame
from splitbrain.raft.wal import CorruptLog, Wal
from tests.support.raft_in_memory import MemoryDisk, MemoryTransport, serving

SEGMENT = "wal-0000000000000001"
pack = msgspec.msgpack.encode


def request(line, body=b"", *headers):
    body = body if isinstance(body, bytes) else json.dumps(body).encode()
    return "\r\n".join([f"{line} HTTP/1.1", f"Content-Length: {len(body)}", *headers, "", ""]).encode() + body


def responses(*requests, disk=None):
    """Send each request to one server, which must survive them; return the statuses and bodies."""

    async def exchange():
        async with serving(disk) as server:
            return [await server.exchange(one) for one in requests]

    return [(int(one[9:12] or 0), one.partition(b"\r\n\r\n")[2].decode()) for one in asyncio.run(exchange())]


def padded_head(size):
    return request("GET /health", b"", "X: " + "a" * (size - len(request("GET /health", b"", "X: "))))


@pytest.mark.parametrize(
    ("limit", "make", "status"),
    [
        (http1.HEAD_BYTES_MAX, padded_head, 413),
        (http1.HEADERS_MAX, lambda n: request("GET /health", b"", *["X: 1"] * (n - 1)), 413),
        (http1.BODY_BYTES_MAX, lambda n: request("PUT /v1/keys/x", b"1".ljust(n)), 413),
        (
            http_admin.ADMIN_BODY_BYTES_MAX,
            lambda n: request("POST /members", b'{"voters":["n1"]}'.ljust(n)),
            413,
        ),
        (http_calls.DEPTH_MAX, lambda n: request("PUT /v1/keys/x", b"[" * n + b'"\\"[\\\\"' + b"]" * n), 400),
        (limits.OPERATIONS_MAX, lambda n: request("POST /v1/txn", {"then": [{"txn": {}}] * n}), 413),
        (limits.KEY_BYTES_MAX, lambda n: request("POST /v1/txn", {"ops": [["w", "k" * n, 1]]}), 413),
        (limits.NAME_BYTES_MAX, lambda n: request("POST /v1/leases", {"ttl_ms": 1, "lease": "l" * n}), 413),
        (limits.NAME_BYTES_MAX, lambda n: request("POST /v1/request", ["c" * n, 1, ["put", "x", 1]]), 413),
        (api.TTL_MS_MAX, lambda n: request("POST /v1/leases", {"ttl_ms": n}), 400),
        (api.TTL_MS_MAX, lambda n: request("POST /v1/sessions", {"ttl_ms": n}), 400),
        (limits.SEQ_MAX, lambda n: request("POST /v1/request", ["c", n, ["put", "x", 1]]), 413),
    ],
)
def test_a_request_at_a_limit_is_served_and_the_next_larger_one_is_told_the_limit(limit, make, status):
    at, beyond = responses(make(limit), make(limit + 1))
    assert at[0] in (200, 202), at
    assert beyond[0] == status
    assert str(limit) in beyond[1]


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (b"PUT /v1/keys/x HTTP/1.1\r\nContent-Length: " + b"9" * 5_000 + b"\r\n\r\n", 413),
        (request("GET /v1/keys/x\nSet-Cookie:a"), 400),
        (request("GET /health", b"", "X: a\nContent-Length: 1"), 400),
        (request("PUT /v1/keys/x", b"[]" * 101 + b'\\"' * 500_000), 400),  # a backtracking pattern took hours
        (request("POST /v1/request", ["c", 1, ["watch", "x", None, None, 10**400]]), 0),
    ],
    ids=["length", "newline in path", "newline in header", "open string", "endless watch"],
)
def test_requests_that_broke_the_parser(data, status):
    assert [status for status, _ in responses(data, request("GET /health"))] == [status, 200]


def test_a_sequence_number_that_is_reused_for_another_kind_of_request_does_not_stop_the_server():
    session = ("Client: c", "Seq: 1")
    first, second = responses(
        request("POST /v1/txn", {"ops": [["w", "x", 1]]}, *session), request("POST /v1/txn", {}, *session)
    )
    assert (first[0], second[0]) == (200, 400)
    assert "higher Seq" in second[1]


def test_the_leader_stamps_the_quota_only_near_a_limit_and_a_restart_repeats_the_rejection():
    disk = MemoryDisk()
    costly = {"ops": [["w", "y", 1], *[["r", "x", None]] * 3_000]}
    _, rejected = responses(
        request("PUT /v1/keys/x", "a" * 10_000), request("POST /v1/txn", costly), disk=disk
    )
    assert rejected[0] == 413
    read, log = responses(request("GET /v1/keys/y"), request("GET /v1/log"), disk=disk)
    assert json.loads(read[1])["value"] is None
    put, txn = [entry["request"] for entry in json.loads(log[1])["entries"] if entry["request"]]
    assert put[4] == 0
    assert txn[4] == 512 << 20


def connect(server, **options):
    connection, transport = server.connection(), MemoryTransport(**options)
    connection.connection_made(transport)
    return connection, transport


def front(handle):
    return http1.Http1(handle, lambda refusal: http1.Answer(refusal.status, str(refusal).encode()))


def test_a_client_that_does_not_read_gets_no_further_responses_and_the_slowest_is_dropped(monkeypatch):
    monkeypatch.setattr(http1, "RESPONSES_BYTES_MAX", 2_500)
    server = front(lambda _, respond: respond(http1.Answer(200, b"a" * 1_000)))
    clients = [connect(server, stalled=True) for _ in range(3)]
    for connection, transport in clients:
        write = transport.write
        transport.write = lambda data, write=write, connection=connection: (
            write(data),
            connection.pause_writing(),
        )
        assert not any(transport.closed for _, transport in clients)
        connection.data_received(request("GET /") * 50)
    assert [(transport.closed, transport.written.count(b"200 OK")) for _, transport in clients] == [
        (True, 0), (False, 1), (False, 1),
    ]  # fmt: skip
    connection, transport = clients[1]
    del transport.write
    assert connection.eof_received()
    connection.resume_writing()
    assert (transport.written.count(b"200 OK"), transport.closed) == (50, True)


def test_large_requests_share_a_budget_until_they_are_answered(monkeypatch):
    large = request("PUT /", b"a" * 10_000)
    monkeypatch.setattr(http1, "REQUESTS_BYTES_MAX", 2 * len(large))
    pending = []
    server = front(lambda _, respond: pending.append(respond))
    clients = [connect(server) for _ in range(4)]
    for (connection, _), data in zip(clients, (large, large, large, request("GET /")), strict=True):
        connection.data_received(data)
    assert [bytes(transport.written[9:12]) for _, transport in clients] == [b"", b"", b"503", b""]
    clients[0][1].close()
    clients[0][0].connection_lost(None)
    assert server.requests_bytes > 2 * len(large)  # the node still holds the request of the client that left
    for respond in pending:
        respond(http1.Answer(200, b""))
    assert server.requests_bytes == 0


JSON = st.recursive(
    st.none()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.sampled_from(["", "x", "\0"]),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(["key", "value"]), inner, max_size=1)
    ),
    max_leaves=4,
)
OPERATION = st.dictionaries(st.sampled_from(["put", "get", "delete", "range", "txn"]), JSON, max_size=1)
TAGS = st.sampled_from(
    ["get", "put", "cas", "delete", "range", "txn", "if", "watch", "grant", "revoke", "lease"]
)
REQUESTS = st.builds(
    lambda call, seq: request(*call, "Client: c", f"Seq: {seq}"),
    st.one_of(
        st.tuples(st.sampled_from(["PUT /v1/keys/x", "DELETE /v1/keys?prefix=", "GET /v1/keys/x"]), JSON),
        st.tuples(st.just("POST /v1/txn"), st.fixed_dictionaries({"then": st.lists(OPERATION, max_size=2)})),
        st.tuples(st.just("POST /v1/txn"), JSON.map(lambda value: {"ops": [["append", "x", value]]})),
        st.tuples(st.just("POST /v1/keys/x"), st.fixed_dictionaries({"expected": JSON, "new": JSON})),
        st.tuples(
            st.sampled_from(["POST /v1/leases", "POST /v1/sessions"]), JSON.map(lambda ttl: {"ttl_ms": ttl})
        ),
        st.tuples(
            st.just("POST /v1/request"), st.builds(lambda *command: ["c", 1, command], TAGS, JSON, JSON)
        ),
    ),
    st.integers(1, 3),
)


@pytest.mark.integration
@settings(max_examples=60)
@given(st.lists(REQUESTS, min_size=3, max_size=6))
def test_generated_requests_never_break_the_server_or_its_restart(requests):
    disk, everything = MemoryDisk(), request("GET /v1/keys?prefix=")
    *answers, state = responses(*requests, everything, disk=disk)
    assert 500 not in [status for status, _ in answers]
    assert responses(everything, disk=disk) == [state]


@pytest.mark.parametrize(
    "stream",
    [
        frame(b"\x92\xa1c\xa1\xff"),
        frame(b"\x94\xa1c\xa1b\x02" + b"\x91" * 30_000 + b"\x00"),
        (1 << 20).to_bytes(4, "little") + bytes(4),
    ],
    ids=["not UTF-8", "deep", "long greeting"],
)
def test_a_peer_that_sends_garbage_is_disconnected(stream):
    inbound, transport = (
        peers.Inbound("c", print, print, peers.InboundConnections(), me="a"),
        MemoryTransport(),
    )
    inbound.connection_made(transport)
    inbound.data_received(stream)
    assert transport.closed


def log_of(*batches):
    return b"raft-wal 1\n" + b"".join(frame(pack(batch)) for batch in batches)


WHOLE = log_of([SaveHardState(1, None)])


@pytest.mark.parametrize(
    ("files", "discarded"),
    [
        ({SEGMENT: WHOLE + bytes(100)}, []),
        ({SEGMENT: WHOLE + frame(b"abcd")[:-1] + bytes(100)}, [(SEGMENT, len(WHOLE), 11)]),
        ({SEGMENT: WHOLE, "snapshot-1.tmp": b"abc"}, [("snapshot-1.tmp", 0, 3)]),
        ({SEGMENT: WHOLE, SEGMENT[:-1] + "2": b"raft-chk 1\nab"}, [(SEGMENT[:-1] + "2", 0, 13)]),
    ],
)
def test_recovery_reports_what_it_discards(files, discarded, caplog):
    assert Wal(MemoryDisk(files)).load().hard_state.term == 1
    warnings = [record.fields for record in caplog.records if record.levelno == logging.WARNING]
    assert [(fields["file"], fields["position"], fields["bytes"]) for fields in warnings] == discarded


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (log_of("no records"), "unreadable record at byte 11"),
        (b"raft-wal 1\n" + frame(b"\x91\x93\x01\x01\xa1\xff"), "unreadable record at byte 11"),
        (log_of([SaveEntries((Entry(5, 1, EntryKind.NOOP),))]), "the log has a gap"),
    ],
)
def test_a_log_with_valid_checksums_and_invalid_records_is_corrupt(data, message):
    with pytest.raises(CorruptLog, match=message):
        Wal(MemoryDisk({SEGMENT: data})).load()


@pytest.mark.parametrize("size", [10, 1 << 20])
def test_the_state_in_a_snapshot_file_is_checked(size):
    disk, snapshot = MemoryDisk(), Snapshot(1, 1, Config(("n1",)), b"a" * size)
    wal = Wal(disk)
    wal.load()
    wal.commit([SaveSnapshot(snapshot)])
    with pytest.raises(CorruptLog, match="holds no state of the store"):
        responses(disk=disk)


@pytest.mark.parametrize(
    ("flags", "quota"), [([], 10 << 20), (["--state-bytes-max", "99999999"], 99_999_999)]
)
def test_the_default_quota_follows_the_memory(flags, quota, monkeypatch):
    monkeypatch.setattr(memory.resource, "getrlimit", lambda _: (120 << 20, -1))
    given = server_settings.load(["--name", "n1", "--data-dir", "d", "--member", "n1=1,2", *flags], {})
    assert memory.with_quota_for_this_process(given).options.state_bytes_max == quota


def test_the_size_and_depth_of_the_settings_file(tmp_path):
    def load(text):
        (tmp_path / "s.toml").write_text(text)
        return server_settings.load(["--config", str(tmp_path / "s.toml"), "--member", "n1=1,2"], {})

    text = 'name = "n1"\ndata_dir = "d"\n'.ljust(server_settings.SETTINGS_BYTES_MAX)
    assert load(text).name == "n1"
    for bad, message in (
        (text + " ", "longer than 65536 bytes"),
        ("a = " + "[" * 5_000, "nested too deeply"),
        ("a" + ".a" * 30_000 + " = 1", "nested too deeply"),
    ):
        with pytest.raises(server_settings.SettingsError, match=message):
            load(bad)


def test_the_log_escapes_control_characters():
    record = logging.makeLogRecord({"msg": "event", "levelname": "INFO", "fields": {"peer": "a\x1b[2J\x9b"}})
    assert logs._TextFormatter("n1").format(record).endswith(r'event peer="a\u001b[2J\u009b"')
