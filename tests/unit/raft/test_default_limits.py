"""The store's limits on counts and sizes at their default values: the last that is accepted, and the next."""

import msgspec
import pytest

from splitbrain.raft import framing, http1, keys, kv, limits, peers, sessions
from splitbrain.raft.api import (
    Compacted,
    Done,
    Get,
    Grant,
    OpenSession,
    OverLimit,
    Put,
    Range,
    Refused,
    Request,
    Txn,
    Unknown,
    Watch,
)
from splitbrain.raft.core import Options, VoteReply
from splitbrain.raft.kv import KeyValue, encode_command
from splitbrain.raft.settings import options_of
from tests.support.raft_in_memory import MemoryTransport
from tests.support.raft_world import World

DEFAULTS = Options()
MIB = 1 << 20


def apply(store, command, client):
    return store.apply(encode_command(Request(str(client), 1, command), 1, DEFAULTS.state_bytes_max))


def text(size):
    """A value whose JSON has this size."""
    return "a" * (size - 2)


@pytest.mark.parametrize(
    ("limit", "command"), [(DEFAULTS.leases_max, Grant(60_000)), (DEFAULTS.sessions_max, OpenSession(60_000))]
)
def test_leases_and_opened_sessions(limit, command):
    store = KeyValue()
    assert [type(apply(store, command, client)) for client in range(limit + 1)] == [Done] * limit + [Refused]


def test_the_oldest_session_that_was_not_opened_is_forgotten():
    store, append = KeyValue(), Txn((("append", "l", 1),))
    apply(store, append, "oldest")
    for client in range(DEFAULTS.sessions_max - 1):
        apply(store, Put("x", 1), client)
    apply(store, append, "oldest")
    assert store.value_of("l") == [1]
    apply(store, Put("x", 1), "one more")
    apply(store, append, "oldest")
    assert store.value_of("l") == [1, 1]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("count", "key", "value_bytes"),
    [
        (DEFAULTS.watch_events_max, "x", 2),
        (DEFAULTS.watch_events_bytes_max // MIB, "x", MIB),
        (keys.EVENT_NAMES_BYTES_MAX // limits.KEY_BYTES_MAX, "x" * limits.KEY_BYTES_MAX, 2),
    ],
    ids=["changes", "values", "keys"],
)
def test_what_is_kept_for_watches(count, key, value_bytes):
    store, put = KeyValue(), Put(key, text(value_bytes))
    for client in range(count):
        apply(store, put, client)
    assert isinstance(store.events(Watch(key), 0), Done)
    apply(store, put, "one more")
    assert store.events(Watch(key), 0) == Compacted(1)


@pytest.mark.parametrize(("count", "record_bytes"), [(kv.RANGE_MAX, 8), (2, keys.PAGE_BYTES_MAX // 2)])
def test_a_page_of_a_range(count, record_bytes):
    store, everything = KeyValue(), Range("", limit=10**6, detail=True)
    apply(store, Txn(tuple(("w", f"{number:05}", text(record_bytes - 5)) for number in range(count))), 1)
    for more in (False, True):
        page = store.query(everything).value
        assert (len(page["records"]), page["more"]) == (count, more)
        apply(store, Put("z", 1), 2)


def test_cached_replies():
    store, read = KeyValue(), Txn((("w", "y", 1), ("r", "x", None)))
    apply(store, Put("x", text(MIB - 100)), "first")
    for client in range(sessions.REPLIES_BYTES_MAX // MIB):
        apply(store, read, client)
    assert isinstance(apply(store, read, 0), Done)
    apply(store, read, "one more")
    assert isinstance(apply(store, read, 0), Unknown)


@pytest.mark.long
def test_the_quota():
    store, value = KeyValue(), text(4 * MIB - limits.KEY_OVERHEAD_BYTES - 3)
    for number in range(DEFAULTS.state_bytes_max // (4 * MIB)):
        assert isinstance(apply(store, Put(f"{number:03}", value), number), Done)
    assert store.used_bytes == DEFAULTS.state_bytes_max
    assert isinstance(apply(store, Put("000", value + "a"), "one more"), OverLimit)


@pytest.mark.parametrize(
    ("limit", "command"),
    [
        (DEFAULTS.uncommitted_entries_max, Put("x", 1)),
        (DEFAULTS.uncommitted_bytes_max // MIB, Put("x", text(MIB))),
        (DEFAULTS.pending_reads_max, Get("x")),
        (DEFAULTS.watches_max, Watch("x", wait_ms=1_000)),
    ],
    ids=["writes", "bytes", "reads", "watches"],
)
def test_waiting_requests(limit, command):
    world, answers = World(3, 1), []
    world.run(ms=1_000)
    leader = world.nodes[world.leader()]
    for client in range(limit + 1):
        assert answers == []
        leader.on_request(Request(str(client), 1, command), lambda answer: answers.append(answer))  # noqa: PLW0108 - each watch needs its own
    assert [type(answer) for answer in answers] == [Refused]


def connect(guests, taken, name=None):
    inbound, transport = peers.Inbound("c", taken.extend, lambda _: None, guests, me="a"), MemoryTransport()
    inbound.connection_made(transport)
    if name:
        inbound.data_received(framing.frame(msgspec.msgpack.encode(peers.Hello("c", name))))
    return inbound, transport


def padded_frame(size, wrap):
    """Fields after the known ones are ignored, so one of them can make a frame as long as needed."""
    spare = size - len(msgspec.msgpack.encode(wrap(bytes(size // 2)))) + size // 2
    body = msgspec.msgpack.encode(wrap(bytes(spare)))
    assert len(body) == size
    return framing.frame(body)


@pytest.mark.parametrize("extra", [0, 1])
@pytest.mark.parametrize("is_first", [True, pytest.param(False, marks=pytest.mark.long)])
def test_frames_from_a_peer(is_first, extra):
    vote, taken = VoteReply("b", "a", 1, granted=True), []
    hello = peers.Hello("c", "b")
    inbound, transport = connect(peers.InboundConnections(), taken)
    sizes = (peers._HELLO_BYTES_MAX + extra, 1_000) if is_first else (1_000, peers._FRAME_BYTES_MAX + extra)
    stream = padded_frame(sizes[0], lambda padding: [*msgspec.to_builtins(hello), padding])
    inbound.data_received(
        stream + padded_frame(sizes[1], lambda padding: [[*msgspec.to_builtins(vote), padding]])
    )
    assert (taken, transport.closed) == (([], True) if extra else ([vote], False))


def test_messages_in_a_frame():
    taken, votes = [], [VoteReply("b", "a", 1, granted=True)] * peers._QUEUE_MESSAGES_MAX
    inbound, transport = connect(peers.InboundConnections(), taken, "b")
    for messages, closed in ((votes, False), (votes + votes[:1], True), (votes * 16, True)):
        transport.closed = False
        inbound.data_received(framing.frame(msgspec.msgpack.encode(messages)))
        assert (taken, transport.closed) == (votes, closed)


@pytest.mark.long
def test_unfinished_frames_of_all_peers():
    guests = peers.InboundConnections()
    unfinished = peers._FRAME_BYTES_MAX.to_bytes(4, "little").ljust(peers._UNFINISHED_BYTES_MAX // 4, b"\0")
    connections = [connect(guests, [], name) for name in ("idle", "b", "c", "d", "e")]
    for inbound, _ in connections[1:]:
        inbound.data_received(unfinished)
    assert not any(transport.closed for _, transport in connections)
    connections[-1][0].data_received(b"\0")
    assert [transport.closed for _, transport in connections] == [False, True, False, False, False]


@pytest.mark.parametrize("name", ["snapshot_chunk_bytes", "bytes_per_append_max"])
def test_no_setting_makes_a_message_too_long_for_a_frame(name):
    limit = peers._FRAME_BYTES_MAX // 2
    assert [getattr(options_of({name: size}), name) for size in (limit - 1, limit + 1)] == [limit - 1, limit]


def test_unanswered_requests_of_all_connections():
    server = http1.Http1(lambda *_: None, lambda refusal: http1.Answer(refusal.status, b""))
    head = b"PUT / HTTP/1.1\r\nContent-Length: %d\r\n\r\n"
    body_bytes = MIB - len(head % MIB)
    request, statuses = head % body_bytes + bytes(body_bytes), []
    for _ in range(http1.REQUESTS_BYTES_MAX // MIB + 1):
        connection, transport = server.connection(), MemoryTransport()
        connection.connection_made(transport)
        connection.data_received(request)
        statuses.append(bytes(transport.written[9:12]))
    assert statuses == [b""] * (http1.REQUESTS_BYTES_MAX // MIB) + [b"503"]


def test_unsent_responses_of_all_connections():
    server, first, second = http1.Http1(print, print), MemoryTransport(), MemoryTransport()
    server.note_unsent(first, http1.RESPONSES_BYTES_MAX - 1)
    for size, closed in ((1, False), (2, True)):
        server.note_unsent(second, size)
        assert (first.closed, second.closed) == (closed, False)
