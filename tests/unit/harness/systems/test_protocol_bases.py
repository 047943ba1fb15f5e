"""The base classes for HTTP, the Redis protocol, SQL and command-line clients, and what else an adapter can omit."""

import contextlib
import http.server
import os
import socket
import sqlite3
import subprocess
import sys
import threading
import time
import types
from pathlib import Path
from typing import Any

import fakeredis
import pytest
import redis

from splitbrain import Node, Refused, System
from splitbrain.adapters import (
    Aborted,
    CommandFailed,
    CommandSystem,
    HttpSystem,
    NotConnected,
    OneKey,
    RedisSystem,
    SqlSystem,
    SqlTable,
)
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.drivers.adapter_driver import ExternalDriver
from splitbrain.harness.definition.drivers.capabilities import capability
from splitbrain.harness.definition.drivers.tuning import tuned
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.systems.adapters import db_api
from splitbrain.nemesis.linux import programs
from splitbrain.nemesis.linux.programs import GO_MARK, bypasses_libc

NODE = Node("n2", "127.0.0.1", "/data", {"n1": "10.0.0.1", "n2": "127.0.0.1"})
EXAMPLES = sorted((Path(__file__).parents[4] / "examples/protocols").glob("*.py"))
DERIVED = {"register", "set", "queue", "total-queue", "counter", "unique-ids"}


def adapter(*bases: type, **members: Any) -> Any:
    return type("Mine", bases, members | {"__module__": __name__})()


def driver(system):
    return ExternalDriver(system, "mine.py:Mine")


def assert_is_a_store(system, db):
    assert system.read(db, "k") is None
    assert [system.cas(db, "k", *step) for step in ((None, 1), (None, 2), (7, 3), (1, 1), (1, 4))] == [
        True, False, False, True, True,
    ]  # fmt: skip
    assert system.read(db, "k") == 4
    system.write(db, "k", "18")
    assert system.read(db, "k") == "18"
    for _ in range(2):
        system.delete(db, "k")
    assert system.read(db, "k") is None
    for element in (1, 2):
        system.add(db, "s", element)
    assert system.elements(db, "s") == [1, 2]


# -- HTTP


class Store(http.server.BaseHTTPRequestHandler):
    """Keeps bodies by path, with ETags. The path /kv/lost gets no response."""

    def respond(self):
        data, requests = self.server.data, self.server.requests
        requests.append(self.headers)
        body, tag = data.get(self.path, (b"", None))
        sent = self.rfile.read(int(self.headers["Content-Length"] or 0))
        status = 200 if tag or self.command == "PUT" else 404
        if self.path == "/kv/lost":
            return
        if self.path == "/kv/follower":
            status, body = 503, b"no leader"
        elif self.headers.get("If-Match", tag) != tag or (tag and self.headers["If-None-Match"]):
            status = 412
        elif self.command == "PUT":
            data[self.path] = sent, str(len(requests))
        elif self.command == "DELETE":
            data.pop(self.path, None)
        self.send_response(status)
        self.send_header("ETag", tag)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_DELETE = respond  # noqa: N815

    def log_message(self, *_):
        pass


@pytest.fixture
def server():
    with http.server.HTTPServer(("127.0.0.1", 0), Store) as server:
        server.data, server.requests = {}, []
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def put_at(_self, db, key, value, version):
    return db.done("PUT", f"/kv/{key}", value, {"If-Match": version} if version else {"If-None-Match": "*"})


def test_http_with_a_path_and_a_conditional_write(server):
    system = adapter(HttpSystem, port=server.server_port, key_path="/kv/{key}", put_at=put_at, http_user="a")
    db = system.connect(NODE, 5)
    assert_is_a_store(system, db)
    assert not system.put_at(db, "s", 0, "old")
    assert server.requests[0]["Authorization"] == "Basic YTo="
    assert set(driver(system).contracts) > DERIVED
    assert capability(system, "delete").is_on


def test_http_offers_only_what_the_subclass_makes_possible():
    plain = driver(adapter(HttpSystem, key_path="/kv/{key}"))
    assert (list(plain.contracts), plain.workload_defaults) == (["register"], {"register": {"cas": False}})
    assert not driver(adapter(HttpSystem)).contracts
    assert not capability(adapter(HttpSystem, put_at=put_at), "delete").is_on


def test_http_never_retries_and_refuses_only_what_is_listed(server):
    system = adapter(HttpSystem, port=server.server_port, key_path="/kv/{key}", refusal_patterns=["^503 no"])
    for key, is_refusal in (("lost", False), ("follower", True)):
        with pytest.raises(Exception, match=r"closed|no leader") as raised:
            system.write(system.connect(NODE, 5), key, 1)
        assert system.is_refusal(raised.value) == is_refusal
    assert len(server.requests) == 2
    assert system.is_refusal(NotConnected())


@pytest.mark.parametrize("patterns", ["no leader", [""], ["("]])
def test_bad_refusal_patterns_are_rejected(patterns):
    with pytest.raises(ConfigError, match="refusal_patterns"):
        driver(adapter(System, refusal_patterns=patterns))


def test_a_token_in_a_header_is_masked():
    driver(adapter(HttpSystem, request_headers={"X-Token": "hvs.0123456789"}))
    assert "0123456789" not in mask("hvs.0123456789")


# -- command-line clients

CLIENT = """
cd "$0"
case $1 in
  get) cat "$2";;
  put) echo "$3" > "$2";;
  del) rm -f "$2";;
  swap) [ "$(cat "$2" 2>/dev/null)" != "$3" ] || { cat > "$2"; echo done; };;
  hang) (sleep 0.3; touch late) & wait;;
esac
"""


@pytest.fixture
def commands(tmp_path):
    return adapter(
        CommandSystem,
        client=lambda _self, _node: ["sh", "-c", CLIENT, tmp_path],
        read_arguments=("get", "{key}"),
        write_arguments=("put", "{key}", "{value}"),
        delete_arguments=("del", "{key}"),
        absent_pattern="No such file",
        put_at=lambda _self, db, key, value, old: bool(db.run("swap", key, old or "", stdin=str(value))),
    )


def test_a_command_line_client(commands):
    assert_is_a_store(commands, commands.connect(NODE, 5))
    assert set(driver(commands).contracts) > DERIVED
    commands.absent_pattern = ""
    with pytest.raises(CommandFailed, match="exit code 1: cat"):
        commands.read(commands.connect(NODE, 5), "absent")


@pytest.mark.integration
def test_a_client_that_times_out_is_killed_with_its_children(commands, tmp_path):
    with pytest.raises(TimeoutError):
        commands.connect(NODE, 0.05).run("hang")
    time.sleep(0.4)
    assert not (tmp_path / "late").exists()


def test_a_missing_client_has_no_effect(commands):
    commands.client = lambda _node: ["no-such-client"]
    with pytest.raises(Refused, match="install it where the clients run"):
        commands.write(commands.connect(NODE, 1), "k", 1)


# -- Redis


def test_the_redis_protocol():
    system, db = adapter(RedisSystem), fakeredis.FakeRedis()
    assert_is_a_store(system, db)
    system.enqueue(db, "s", 3)
    assert (system.dequeue(db, "s"), system.drain(db, "s"), system.dequeue(db, "s")) == (1, [2, 3], None)
    system.increase(db, "c", 5)
    assert (system.count(db, "c"), system.next_id(db, "c"), system.next_id(db, "c")) == (5, 1, 2)
    assert system.is_refusal(redis.ReadOnlyError())
    assert not adapter(RedisSystem, refusals=()).is_refusal(redis.ReadOnlyError())


def test_only_a_redis_adapter_needs_its_driver(monkeypatch):
    monkeypatch.setitem(sys.modules, "redis", None)
    monkeypatch.delitem(sys.modules, "splitbrain.harness.systems.adapters.redis_client", raising=False)
    with pytest.raises(SetupError, match="needs the package redis"):
        adapter(RedisSystem)


# -- SQL


@pytest.fixture(params=["qmark", "format", "numeric", "named"])
def connect(request, tmp_path, monkeypatch):
    """A driver that offers only what DB-API requires: no autocommit, no `execute` on a connection, no idle fetch."""

    class Cursor(sqlite3.Cursor):
        def execute(self, statement, values=()):
            assert ("?" in statement) == (request.param == "qmark" and bool(values))
            if request.param == "numeric":
                values = {str(number): value for number, value in enumerate(values, 1)}
            return super().execute(statement.replace("%s", "?"), values)

        def fetchall(self):
            assert self.description, "the last operation produced no result"
            return super().fetchall()

    class Connection:
        __module__ = "strict_driver.connections"

        def __init__(self, *_):
            db = sqlite3.connect(tmp_path / "db", timeout=0)
            db.execute("PRAGMA synchronous = OFF")
            self.commit, self.rollback, self.close = db.commit, db.rollback, db.close
            self.cursor = lambda: db.cursor(Cursor)
            request.addfinalizer(db.close)

    monkeypatch.setitem(sys.modules, "strict_driver", types.SimpleNamespace(paramstyle=request.param))
    return Connection


@pytest.mark.parametrize("begin", ["BEGIN", ""])
def test_sql_through_any_driver(connect, begin):
    system = adapter(SqlSystem, connect=staticmethod(connect), begin=begin)
    system.form(NODE)
    db = connect()
    assert_is_a_store(system, db)
    assert system.txn(db, None, [("append", "s", 3), ("r", "s", None)])[1] == ["r", "s", [1, 2, 3]]
    assert system.transfer(db, "b", 0, 1, 4, 10)
    system.write(db, "b/2", 0)
    assert system.scan(connect(), "b/") == {"b/0": 6, "b/1": 14, "b/2": 0}


@pytest.mark.parametrize("counts_rows", [True, False])
def test_sql_through_a_driver_with_the_gaps_of_tarantools(counts_rows):
    class Cursor(sqlite3.Cursor):
        @property
        def description(self):
            raise NotImplementedError

        @property
        def rowcount(self):
            return (counts_rows and super().rowcount) or -1

        def execute(self, *arguments):
            try:
                super().execute(*arguments)
            except sqlite3.IntegrityError:
                raise RuntimeError("Duplicate key exists in unique index") from None

        def fetchall(self):
            assert super().description, "No result set to fetch from"
            return super().fetchall()

    with contextlib.closing(sqlite3.connect(":memory:")) as real:
        db = types.SimpleNamespace(
            autocommit=True, cursor=lambda: real.cursor(Cursor), execute=lambda *_: "no cursor"
        )
        system = adapter(SqlSystem)
        with contextlib.nullcontext() if counts_rows else pytest.raises(RuntimeError, match="define `cas`"):
            assert_is_a_store(system, system.create_table(db))


def test_the_table_mixin_takes_any_driver(connect):
    system = adapter(SqlTable, System)
    assert_is_a_store(system, system.create_table(connect()))


def test_a_conflict_rolls_the_whole_transaction_back(connect):
    system = adapter(SqlSystem, is_conflict=lambda _self, error: "no such table" in str(error))
    db = system.create_table(connect())
    system.select_sql = "SELECT v FROM absent WHERE k = ?"
    with pytest.raises(Aborted):
        system.txn(db, None, [("w", "k", 1), ("r", "k", None)])
    assert system.scan(db, "k") == {}


def test_a_driver_without_a_timeout_is_cut_off():
    ours, theirs = socket.socketpair()
    ours.settimeout(5)
    with ours, theirs, pytest.raises(TimeoutError, match="statement"), db_api.cut_after(ours, 0.01):
        ours.recv(1)[0]


@pytest.mark.parametrize(
    "text",
    [
        "'?'",
        "'it''s ?'",
        r"'a\'",
        r"'it\'s ?'",
        r"E'it\'s ?'",
        '"a?"',
        "`a?`",
        "$$?$$",
        "$a$ ? $a$",
        "/* ? */",
        "-- it's ?\n",
    ],
)
def test_a_question_mark_in_a_text_is_no_placeholder(text):
    is_mysql = text == r"'it\'s ?'"
    statement, _values = db_api._in_style("numeric", f"select ?, {text}, ?, 'end'", (1, 2), is_mysql=is_mysql)
    assert statement == f"select :1, {text}, :2, 'end'"


# -- what is derived


def test_a_write_is_derived_unless_a_later_base_has_one():
    versions = []
    members = {"find": lambda *_: (1, 7), "put_at": lambda *arguments: not versions.append(arguments[3:])}
    adapter(OneKey, System, **members).write(None, "k", 2)
    adapter(OneKey, type("Base", (System,), {"write": lambda *_: None}), **members).write(None, "k", 3)
    assert versions == [(2, 7)]


def test_peers():
    assert NODE.peers("{number}:{name}@{address}", " ") == "1:n1@10.0.0.1 2:n2@127.0.0.1"
    assert NODE.peers(with_self=False) == "10.0.0.1"


def test_a_shared_library_goes_beside_the_node_and_stays_executable(tmp_path, monkeypatch):
    files = [tmp_path / name for name in ("server", "module.so", "libx.so.1.2")]
    for file in files:
        file.touch(0o755)
    system = adapter(System, programs=files, start=lambda *_: ["server"])
    order = driver(system).service.order(NODE)
    assert order.copies == ["module.so", "libx.so.1.2"]
    (tmp_path / "node").mkdir()
    monkeypatch.chdir(tmp_path / "node")
    monkeypatch.setenv("PATH", str(tmp_path))
    programs._prepare(order)
    assert os.access("module.so", os.X_OK)


@pytest.mark.parametrize(
    ("command", "bypasses"),
    [
        (["env", "A=1", "go-server"], True),
        (["sh", "-c", "cd .; exec go-server"], True),
        (["wrapper"], True),
        (["sh", "-c", "go-server --version; exec sleep 9"], False),
    ],
)
def test_a_go_server_is_found_behind_its_wrapper(tmp_path, command, bypasses):
    (tmp_path / "go-server").write_bytes(b"\x7fELF" + GO_MARK)
    (tmp_path / "wrapper").write_text('#!/bin/sh\nexec "go-server" "$@"\n')
    for file in tmp_path.iterdir():
        file.chmod(0o755)
    system = adapter(System, search_path=[str(tmp_path)], start=lambda *_: command)
    assert any(map(bypasses_libc, driver(system).started_programs(["n1"]))) == bypasses


class Tunable(System):
    port, failover_s, persists_data, zone, flags = 1, 3, True, None, ("-v",)
    environment = {"A": "1"}  # noqa: RUF012

    def __init__(self):
        self.level = 1


@pytest.mark.parametrize(
    "options",
    [{"port": 2, "failover_s": 0.5, "persists_data": False}, {"zone": "a", "level": 2}, {"environment": {}}],
)
def test_an_option_sets_any_attribute_that_the_adapter_defines(options):
    assert vars(tuned(driver(Tunable()), options).adapter).items() >= options.items()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"restart_s": 1}, "has no option 'restart_s'"),
        ({"flags": "-q"}, "give a list"),
        ({"failover_s": "soon"}, "give a number"),
        ({"environment": {"DB_PASSWORD": "hunter2222"}}, "as environment=env:VARIABLE$"),
    ],
)
def test_a_bad_option_is_rejected(options, message):
    with pytest.raises(ConfigError, match=message):
        tuned(driver(Tunable()), options)


# -- the examples


@pytest.mark.parametrize("file", EXAMPLES, ids=lambda file: file.stem)
def test_an_example_has_at_most_twelve_lines_beside_its_command_line(file):
    blocks = ("class " + file.read_text().partition("\nclass ")[2]).split("\n\n")
    lines = [line for block in blocks if not block.startswith("    def start") for line in block.splitlines()]
    assert 1 < len(lines) <= 12


@pytest.mark.long
def test_the_examples_pass_a_strict_type_check():
    environment = os.environ | {"MYPYPATH": str(EXAMPLES[0].parents[2])}
    command = [sys.executable, "-m", "mypy", "--strict", *EXAMPLES]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout


def test_a_hidden_mixin_does_not_cost_redis_its_refusals():
    class Mixin:
        refusals = (KeyError,)

    class Mixed(RedisSystem, Mixin): ...

    class Plain(RedisSystem): ...

    assert Plain.refusals
    assert Mixed.refusals == Plain.refusals
