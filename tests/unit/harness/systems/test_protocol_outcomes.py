"""The outcome that a run records for each response of HTTP (RFC 9110), a command's output, and SQL's levels."""

import gzip
import json
import socketserver
import threading
from unittest import mock

import pytest

from splitbrain.adapters import BadStatus, CommandSystem, HttpSystem
from splitbrain.harness.systems.isolation_check import compare_levels
from tests.support.external.outcomes import adapter, perform


def reply(status, body=b"", *headers):
    lines = [f"HTTP/1.1 {status} X", f"Content-Length: {len(body)}", *headers, "", ""]
    return "\r\n".join(lines).encode() + body


class Scripted(socketserver.BaseRequestHandler):
    def handle(self):
        while self.request.recv(1 << 16) and self.server.replies:
            self.request.sendall(sent := self.server.replies.pop(0))
            if b"Content-Length" not in sent:
                return


@pytest.fixture
def outcome():
    with socketserver.TCPServer(("127.0.0.1", 0), Scripted) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()

        def outcome(f, *replies, **members):
            server.replies = list(replies)
            system = adapter(HttpSystem, port=server.server_address[1], key_path="/{key}", **members)
            result = perform(system, f, "k", {"write": 1, "cas": [1, 2]}.get(f))
            if result.get("is_only_accepted"):
                return "accepted"
            return result["value"] if (f, result["type"]) == ("read", "ok") else result["type"]

        yield outcome
        server.shutdown()


@pytest.mark.parametrize(
    ("status", "read", "write", "delete"),
    [
        *((status, 7, "ok", "ok") for status in (200, 201, 203)),
        (204, None, "ok", "ok"),
        (206, "fail", "ok", "ok"),
        *((status, None, "info", "ok") for status in (404, 410)),
        (202, "accepted", "accepted", "accepted"),
        *((status, "fail", "info", "info") for status in (303, 304, 307, 408, 409, 500, 503, 504)),
    ],
)
def test_each_status(outcome, status, read, write, delete):
    response = reply(status, b"" if status in (204, 304) else b"7")
    assert [outcome(f, response) for f in ("read", "write", "delete")] == [read, write, delete]


def test_202_is_noticed_in_the_adapters_own_methods(outcome):
    members = {
        "put_at": lambda _, db, *_a: db.done("PUT", "/"),
        "write": lambda _, db, *_a: db.ask("POST", "/"),
        "read": lambda _, db, _key: db.find("/"),
    }
    assert outcome("cas", reply(200, b"1"), reply(202), **members) == "accepted"
    assert outcome("write", reply(202), **members) == "accepted"
    assert outcome("read", reply(202), settle_s=1, **members) == "accepted"


def test_no_update_is_derived_from_the_body_of_a_202(outcome):
    put_at = mock.Mock(return_value=True)
    assert outcome("cas", reply(202, b"1"), put_at=put_at) != "ok"
    put_at.assert_not_called()


@pytest.mark.parametrize("body", [b"", b"please wait"])
def test_a_read_fails_if_its_202_has_no_json(outcome, body):
    assert outcome("read", reply(202, body)) == "fail"


@pytest.mark.parametrize(
    "declaration",
    [
        {"refusal_patterns": ["^410 "]},
        {"refusal_patterns": ["no member"]},
        {"refusals": (BadStatus,)},
        {"is_refusal": lambda _, error: error.status == 410},
    ],
)
def test_a_declared_refusal_wins_over_410(outcome, declaration):
    gone = reply(410, b"no member")
    assert outcome("read", gone, **declaration) == "fail"
    assert outcome("read", gone, read=lambda _, db, _key: db.find("/"), **declaration) == "fail"
    assert outcome("delete", gone, **declaration) == "fail"
    assert outcome("read", reply(404, b"no member"), **declaration) is None


def test_a_410_that_no_refusal_matches_is_an_absent_key(outcome):
    members = {"refusal_patterns": ["no member"], "read": lambda _, db, _key: db.find("/")}
    assert outcome("read", reply(410, b"deleted"), **members) is None


def write_and_poll(_self, db, _key, value):
    db.ask("PUT", "/", value)
    db.ask("GET", "/job")


def test_202_counts_after_a_poll_or_with_a_declared_delay(outcome):
    assert outcome("write", reply(202), reply(200), write=write_and_poll) == "ok"
    assert outcome("write", reply(202), reply(202), write=write_and_poll) == "accepted"
    assert outcome("write", reply(202), settle_s=2) == "ok"


def test_a_refusal_does_not_take_back_an_earlier_request(outcome):
    members = {"write": write_and_poll, "refusal_patterns": ["^503"]}
    assert outcome("write", reply(503), **members) == "fail"
    assert outcome("write", reply(200), reply(503), **members) == "info"


def test_interim_responses_and_compression(outcome):
    assert outcome("read", b"HTTP/1.1 103 X\r\nLink: </>\r\n\r\n" + reply(200, b"7")) == 7
    assert outcome("read", reply(200, gzip.compress(b"7"), "Content-Encoding: gzip")) == 7


def test_a_response_that_a_kill_cuts_short_is_no_damaged_value(outcome):
    cut = b'HTTP/1.0 200 X\r\n\r\n"ab'
    assert outcome("read", cut) == "fail"
    assert outcome("read", cut, cut) == 'an undecodable value: "ab'


@pytest.mark.parametrize(("output", "value"), [('{"v": "7"}', 7), ('{"v": 0}', 0), ("{}", None), ("", None)])
def test_the_output_of_a_command_is_parsed(output, value):
    system = adapter(
        CommandSystem,
        client=lambda *_: ["sh", "-c", 'echo "$0"', output],
        read_arguments=["{key}"],
        parse_read_output=lambda _, text: json.loads(text).get("v"),
    )
    assert perform(system, "read", "k")["value"] == value


@pytest.mark.parametrize(
    ("requested", "reported", "result"),
    [
        ("serializable", [], "skipped"),
        ("read committed", ["serializable"] * 2, "ok"),
        ("serializable", ["read committed"] * 2, "wrong"),
        ("", ["serializable", "read committed"], "wrong"),
    ],
)
def test_only_a_weaker_isolation_level_fails_verify(requested, reported, result):
    assert compare_levels(requested, reported).result == result
