"""The recorder judges the error that its caller saw, and keeps apart the values that the caller does."""

import http.client
import json
import re
import shlex
import socket
import threading
from contextlib import closing, suppress
from dataclasses import field, make_dataclass
from pathlib import Path

import httpx
import pytest
import requests

from splitbrain import HistoryError, Recorder


class StoreError(Exception):
    pass


@pytest.fixture
def new_recorder(tmp_path):
    def create(model="kv", value=1, **options):
        recorder = Recorder(tmp_path / "history.jsonl", model, **options)
        with recorder.operation("add" if model == "set" else "write", key="x", value=value):
            pass
        with recorder.operation("read", key="x") as read:
            read.result = [value] if model == "set" else value
        return recorder

    return create


def outcome(recorder):
    try:
        return recorder.check().valid
    except HistoryError:
        return "refused"


def failing(recorder, f, error, key="y", value=None):
    with suppress(type(error)), recorder.operation(f, key=key, value=value):
        raise error
    return recorder


@pytest.mark.parametrize(
    "key", ["config.json", "json", "panic", "logs/TypeError", "syntax error", "KeyError", "missing"]
)
@pytest.mark.parametrize("text", ["get {}: busy", "{}: busy", "busy with {!r}"])
def test_words_in_a_key_do_not_count(new_recorder, key, text):
    assert outcome(failing(new_recorder(), "read", StoreError(text.format(key)), key)) == "valid"
    assert outcome(failing(new_recorder(), "read", TypeError(text.format(key)), key)) == "refused"


@pytest.mark.parametrize(
    ("text", "expected"), [("503: no leader", "valid"), ("bad row of leader", "refused")]
)
def test_a_wrapper_of_a_decoding_error_passes_only_as_an_outage(new_recorder, text, expected):
    recorder = new_recorder()
    with suppress(StoreError), recorder.operation("read", key="leader"):
        try:
            json.loads("{")
        except ValueError:
            raise StoreError(text)  # noqa: B904
    assert outcome(recorder) == expected


@pytest.mark.parametrize(
    ("f", "error", "definite", "expected"),
    [
        ("delete", KeyError("y"), KeyError, "valid"),
        ("delete", KeyError("y"), LookupError, "valid"),
        ("delete", TypeError(), Exception, "refused"),
        ("read", NotImplementedError(), NotImplementedError, "valid"),
        ("read", json.JSONDecodeError("cut", "", 0), json.JSONDecodeError, "refused"),
    ],
)
def test_a_declaration_wins_unless_a_read_cannot_decode(new_recorder, f, error, definite, expected):
    assert outcome(failing(new_recorder(definite=definite), f, error)) == expected


@pytest.mark.parametrize(
    ("model", "f", "value", "error"),
    [
        ("kv", "read", None, KeyError("y")),
        ("kv", "read", None, OSError(99, "no such key")),
        ("kv", "delete", None, KeyError("y")),
        ("revision-kv", "delete", None, IndexError()),
        ("kv", "cas", [1, 2], AssertionError()),
        ("set", "remove", 1, KeyError(1)),
    ],
)
def test_each_advised_declaration_works(new_recorder, model, f, value, error):
    with pytest.raises(HistoryError, match="--assume harmless-errors") as refusal:
        failing(new_recorder(model), f, error, value=value).check()
    meaning = shlex.split(re.search(r"--field ('[^']*'|\S+)", str(refusal.value))[1])
    for fields in meaning, ["assume=harmless-errors"]:
        assert outcome(failing(new_recorder(model, fields=fields), f, error, value=value)) == "valid"
    assert outcome(failing(new_recorder(model, fields=meaning), f, error, "x", value)) != "valid"


def with_http_client(port):
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request("GET", "/x.json")
        with connection.getresponse() as response:
            return response.headers, response.read()


def with_requests(port):
    with requests.Session() as session:
        session.trust_env = False
        response = session.get(f"http://127.0.0.1:{port}/x.json", timeout=30)
        return response.headers, response.content


def with_httpx(port):
    response = httpx.get(f"http://127.0.0.1:{port}/x.json", timeout=30, trust_env=False, verify=False)
    return response.headers, response.content


def serve(server, replies):
    for reply in replies:
        with server.accept()[0] as connection, connection.makefile("rb") as request:
            while request.readline().strip():
                pass
            connection.sendall(reply)


@pytest.mark.integration
@pytest.mark.parametrize("get", [with_http_client, with_requests, with_httpx])
@pytest.mark.parametrize(
    "rest",
    [
        b'Content-Length: 12\r\n\r\n{"value": 1}',
        b'Transfer-Encoding: chunked\r\n\r\n2\r\n{"\r\na\r\nvalue": 1}\r\n0\r\n\r\n',
    ],
    ids=["sized", "chunked"],
)
def test_a_server_may_die_at_each_byte_of_its_reply(new_recorder, get, rest):
    manual, names = (Path(__file__).parents[4] / "docs/recording.md").read_text(), {}
    exec(re.search(r"def expect_whole_reply[^`]*", manual)[0], names)
    recorder, reply = new_recorder(), b"HTTP/1.1 200 OK\r\n" + rest
    replies = [reply[:length] for length in range(len(reply) + 1)]

    def read():
        with suppress(Exception), recorder.operation("read", key="x") as operation:
            headers, body = get(server.getsockname()[1])
            names["expect_whole_reply"](headers)
            operation.result = json.loads(body)["value"]

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(
            target=serve, args=(server, [*replies, reply.replace(b"}", b"?")]), daemon=True
        ).start()
        for _ in replies:
            read()
        recorder.assert_valid()
        assert recorder.history().lines[-1].type == "ok"
        read()
    assert outcome(recorder) == "refused"


def test_a_thread_keeps_its_lock_after_an_error(tmp_path):
    recorder = Recorder(tmp_path / "history.jsonl", "reentrant-mutex")
    for f in "acquire", "acquire", "release", "release":
        with recorder.operation(f, key="x"):
            pass
        failing(recorder, "acquire", TimeoutError())
    assert outcome(recorder) == "valid"


Row = make_dataclass("Row", ["cell", ("fetched_at", int, field(compare=False))])


@pytest.mark.parametrize(
    ("written", "result"),
    [
        (b"\xff\xfe", rb"\xff\xfe"),
        (b"\xff", b"\xfe"),
        (b"\xff", b"\xff"),
        (Row(1, 1), Row(1, 2)),
        (Row(1, 1), Row(2, 1)),
    ],
)
def test_recorded_values_are_equal_if_the_originals_are(new_recorder, written, result):
    recorder = new_recorder(value=written)
    with recorder.operation("read", key="x") as read:
        read.result = result
    assert outcome(recorder) == ("valid" if written == result else "invalid")
