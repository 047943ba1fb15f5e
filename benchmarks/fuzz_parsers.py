"""Coverage-guided fuzzing of our own parsers with atheris, in one process and without a network.

    pip install atheris
    python benchmarks/fuzz_parsers.py TARGET CORPUS_DIR -max_total_time=600

Further arguments go to libFuzzer. A target accepts any bytes; an exception that leaves it is a finding. Formats with
checksums get their frames from the target, because a fuzzer cannot guess a checksum.
"""

import asyncio
import contextlib
import logging
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))  # for tests.support

import atheris
import msgspec

# Instrumenting a module takes long, so each target names what it runs.
MODULES = {
    "http": ["raft"],
    "peer": ["raft.peers", "raft.framing"],
    "log": ["raft.wal", "raft.framing", "raft.core.records"],
    "snapshot": ["raft.wal", "raft.framing", "raft.kv", "raft.keys", "raft.sessions", "raft.leases"],
    "edn": ["checkers"],
}
if len(sys.argv) < 3 or sys.argv[1] not in MODULES:
    sys.exit(f"usage: fuzz_parsers.py {'|'.join(MODULES)} CORPUS_DIR [libFuzzer options]")

ROOT = Path(__file__).parents[1]
FILES = [
    file.relative_to(ROOT) for package in ("raft", "checkers") for file in (ROOT / package).rglob("*.py")
]
NAMES = [".".join(file.with_suffix("").parts).removesuffix(".__init__") for file in FILES]
OTHERS = [f"splitbrain.{name}" for name in NAMES if not name.startswith(tuple(MODULES[sys.argv[1]]))]

with atheris.instrument_imports(include=["splitbrain"], exclude=OTHERS):
    from splitbrain.checkers import HistoryError
    from splitbrain.checkers.interpret.files import parse_history
    from splitbrain.raft import api, core
    from splitbrain.raft.framing import frame
    from splitbrain.raft.kv import KeyValue, encode_clock, encode_command
    from splitbrain.raft.peers import Hello, Inbound, InboundConnections
    from splitbrain.raft.wal import CorruptLog, Wal
    from tests.support.raft_in_memory import MemoryDisk, MemoryTransport, serving
    from tests.support.raft_snapshots import restore, snapshot_of

SEPARATOR = b"\xc1\xc1"  # between the frames of an input; msgpack never uses this byte
SEGMENT = "wal-0000000000000001"
CONFIG = core.Config(("a", "b"), (), ("c",), (("c", "1,2"),))
ENTRY = core.Entry(1, 1, core.EntryKind.COMMAND, b'["c",1,["put","x",1]]')
pack = msgspec.msgpack.encode


def framed(data):
    """The first byte chooses between raw bytes and bodies that get valid frames."""
    return data[1:] if data[:1] == b"r" else b"".join(map(frame, data[1:].split(SEPARATOR)))


def edn(data):
    with contextlib.suppress(HistoryError):
        _ = parse_history(data, "edn").operations


def peer(data):
    inbound = Inbound(
        "c", lambda messages: [pack(message) for message in messages], str, InboundConnections(), me="a"
    )
    transport = MemoryTransport()
    inbound.connection_made(transport)
    stream = framed(data)
    for at in range(0, len(stream), 97):
        if not transport.closed:
            inbound.data_received(stream[at : at + 97])


def log(data):
    magic = b"raft-chk 1\n" if data[:1] == b"c" else b"raft-wal 1\n"
    first, second_follows, second = data.partition(b"\xc1\xff")
    disk = MemoryDisk({SEGMENT: magic + framed(first)})
    if second_follows:
        disk.files["wal-0000000000000002"] = second[:11] + framed(second[11:])
    with contextlib.suppress(CorruptLog):
        saved = Wal(disk).load()
        assert Wal(disk).load() == saved, "recovery is not idempotent"


def snapshot(data):
    """The snapshot file, or with a first byte `s` the state inside it."""
    body = pack(core.Snapshot(1, 1, CONFIG, data[1:])) if data[:1] == b"s" else data[1:]
    disk = MemoryDisk()
    wal = Wal(disk)
    wal.load()
    wal.commit([core.SaveSnapshot(core.Snapshot(1, 1, CONFIG, b""))])
    name = next(name for name in disk.files if name.startswith("snapshot-"))
    disk.files[name] = b"raft-snapshot 1\n" + (body if data[:1] == b"r" else frame(body))
    store, copy = KeyValue(), KeyValue()
    try:
        restore(store, Wal(disk).load().snapshot.data)
    except (CorruptLog, api.BadSnapshot):
        return
    restore(copy, snapshot_of(store))
    assert snapshot_of(copy) == snapshot_of(store)
    store.apply(encode_clock(10**12))


async def exchange(data):
    async with serving() as server:
        # A fuzzer rarely gets Content-Length right, so a request may also be written as HEAD, SEPARATOR, BODY.
        for request in data.split(b"\xc1\xff"):
            head, has_body, body = request.partition(SEPARATOR)
            length = b"\r\nContent-Length: %d\r\n\r\n" % len(body) if has_body else b""
            written = await server.exchange(head + length + body)
            assert not written.startswith(b"HTTP/1.1 500"), written


def http(data):
    asyncio.run(exchange(data))


def state():
    store = KeyValue()
    commands = (
        api.Grant(5, "l"),
        api.Put("x", {"a": [1.5]}, "l"),
        api.OpenSession(9),
        api.Txn((("append", "y", 1), ("r", "y", None))),
        api.Delete("y"),
    )
    for seq, command in enumerate(commands):
        store.apply(encode_command(api.Request(f"c{seq}", seq, command), 1))
    return store.snapshot()


def seeds(target):
    """Valid inputs to start from."""
    if target is edn:
        return [
            (
                b'{:process 0, :type :invoke, :f :write, :value [1 "a\\n" \\c 1.5M], :time 1, :index 0}\n'
                b"{:process 0, :type :ok, :f :write, :value #{1 ##Inf}, :time 2, :index 1} ; comment\n"
            ),
            b'[#jepsen.history.Op{:process :nemesis :type :info :f :kill :value #:a{:b #inst "2"}} #_ 1 ^:m {}]',
            b"[[0 :invoke :cas [1 2]] [0 :fail :cas [1 2] :timeout]]",
            (
                b"{:process 1 :type :invoke :f :txn :value [[:r 1 nil] [:append 2 3]]}\n"
                b"{:process 1 :type :ok :f :txn :value [[:r 1 [2]] [:append 2 3]]}\n"
            ),
            b'{:process 1 :f :read :value 1 :call 1 :return 2 :key "k"}',
        ]
    if target is peer:
        messages = [
            core.RequestVote("b", "a", 1, 1, 1),
            core.AppendEntries("b", "a", 1, 0, 0, 0, 0, (ENTRY,)),
            core.InstallSnapshot("b", "a", 1, 1, 1, CONFIG, 2, 0, b"{}", 0),
        ]
        bodies = b"f" + pack(Hello("c", "b")) + SEPARATOR + pack(messages)
        return [bodies, b"r" + framed(bodies)]
    if target is log:
        records = [core.SaveHardState(1, "a"), core.SaveEntries((ENTRY,))]
        bodies = pack(records) + SEPARATOR + pack([core.TruncateFrom(1)])
        second = b"\xc1\xffraft-chk 1\nf" + pack([[5, 1, 1, CONFIG]])
        return [b"f" + bodies, b"c" + bodies, b"r" + framed(b"f" + bodies), b"f" + bodies + second]
    if target is snapshot:
        body = pack(core.Snapshot(1, 1, CONFIG, state()))
        return [b"s" + state(), b"f" + body, b"r" + frame(body)]
    requests = [
        (b"PUT /v1/keys/x?lease=l", b'{"a":[1]}'),
        (b"POST /v1/keys/x", b'{"expected":null,"new":2}'),
        (b"GET /v1/keys?prefix=x&limit=2", b""),
        (b"DELETE /v1/keys?start=a&end=z", b""),
        (b"POST /v1/txn", b'{"ops":[["append","x",1],["r","x",null]],"guards":[["y",null]]}'),
        (
            b"POST /v1/txn",
            (
                b'{"compare":[{"key":"x","target":"mod","relation":"<","operand":1}],"then":[{"range":{"prefix":""}},'
                b'{"put":{"key":"x","value":1}},{"txn":{"else":[{"delete":{"key":"x"}},{"get":{"key":"x"}}]}}]}'
            ),
        ),
        (b"POST /v1/sessions", b'{"ttl_ms":1000}'),
        (b"GET /v1/watch?prefix=&after=0&wait_ms=1", b""),
        (b"GET /v1/watch?key=x", b""),
        (b"POST /v1/request", b'["c",1,["watch","x",null,0,1,1]]'),
        (b"POST /v1/request", b'["c",1,["if",[["x","value","=",1]],[["put","x",1]],[["range","","",1]]]]'),
        (b"POST /transfer", b'{"to":"n2"}'),
        (b"POST /members", b'{"promote":"n2"}'),
        *((b"GET /" + path, b"") for path in (b"v1/log?after=0", b"digest", b"status", b"metrics")),
    ]
    grant = b"POST /v1/leases HTTP/1.1" + SEPARATOR + b'{"ttl_ms":1000,"lease":"l"}\xc1\xff'
    return [
        b"HEAD http://a/health HTTP/1.0\r\nConnection: keep-alive\r\nExpect: x\r\nContent-Length: 1\r\n\r\n1",
        *(grant + line + b" HTTP/1.1\r\nClient: c\r\nSeq: 1" + SEPARATOR + body for line, body in requests),
    ]


def main():
    targets = {target.__name__: target for target in (http, peer, log, snapshot, edn)}
    target, corpus = targets[sys.argv[1]], Path(sys.argv[2])
    corpus.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(seeds(target)):
        (corpus / f"seed-{number}").write_bytes(seed)
    logging.disable()
    atheris.Setup(
        [sys.argv[0], "-timeout=20", "-print_final_stats=1", *sys.argv[2:]], atheris.instrument_func(target)
    )
    atheris.Fuzz()


if __name__ == "__main__":
    main()
