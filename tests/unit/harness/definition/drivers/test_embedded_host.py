"""The host of an embedded store classifies the exceptions of operations, and gives each its client's context."""

import contextlib
import contextvars
import json
import os
import socket
import sys
import threading
import time

import pytest

import splitbrain
from splitbrain.adapters import Aborted, client_state, time_left_s
from splitbrain.harness.definition.drivers.contract import ClientContext, current_client
from splitbrain.harness.definition.drivers.embedded import host
from splitbrain.harness.definition.drivers.embedded.connection import HostConnection


@pytest.mark.parametrize(
    ("declared", "error", "outcome"),
    [
        ({}, KeyError, "StoreError"),
        ({}, BaseException, "exit"),
        ({"fatal_errors": (Exception,)}, OSError, "exit"),
        ({"fatal_errors": (Exception,)}, KeyError, "StoreError"),
        ({"refusals": (Exception,)}, NameError, "StoreError"),
        ({"fatal_errors": (Exception,)}, Aborted, "Aborted"),
        ({"fatal_errors": (Exception,)}, splitbrain.Refused, "Refused"),
        ({"fatal_errors": (Exception,), "aborts": (LookupError,)}, KeyError, "Aborted"),
        ({"fatal_errors": (Exception,), "refusals": (KeyError,)}, KeyError, "Refused"),
        ({"fatal_errors": (KeyError,), "aborts": (LookupError,)}, KeyError, "exit"),
    ],
)
def test_the_most_specific_declaration_decides(monkeypatch, declared, error, outcome):
    def write(*_):
        raise error("no")

    monkeypatch.setattr(os, "_exit", sys.exit)
    system = type("Store", (splitbrain.Embedded,), declared | {"write": write})()
    try:
        seen = json.loads(host._Session(system, None)._respond("write", "x", 1))[0]
    except SystemExit:
        seen = "exit"
    assert seen == outcome


def look_up(key):
    return {}[key]


class Mistaken(splitbrain.Embedded):
    fatal_errors = (Exception,)

    def open(self, directory):
        return directory.nmae

    def read(self, _db, key):
        return look_up(key)


def test_an_error_inside_the_library_is_no_mistake_of_the_adapter(monkeypatch):
    monkeypatch.setattr(os, "_exit", sys.exit)
    with pytest.raises(SystemExit):
        host._Session(Mistaken(), None)._respond("read", "x")


def test_a_mistake_in_open_ends_the_first_start_but_no_restart(monkeypatch, tmp_path):
    class Started(Exception):
        pass

    def create_server(_address):
        raise Started

    monkeypatch.setattr(os, "_exit", sys.exit)
    monkeypatch.setattr(host, "load_adapter", lambda *_: Mistaken())
    monkeypatch.setattr(socket, "create_server", create_server)
    for ending in (SystemExit, Started):
        monkeypatch.chdir(tmp_path)
        with pytest.raises(ending):
            host.main("", "127.0.0.1", 0)


class Counting(splitbrain.Embedded):
    def read(self, _db):
        state = client_state()
        state.setdefault("seen", {(1, b"x"): []})[1, b"x"].append("é\n")
        state.setdefault("cursors", []).append(object())
        return len(state["seen"][1, b"x"]), len(state["cursors"]), 0 < time_left_s() <= 1000


def test_a_client_keeps_its_state_and_deadline_across_sessions():
    def read_twice(client):
        client.deadline_s = time.monotonic() + 1000
        current_client.set(client)
        with (
            socket.create_server(("127.0.0.1", 0)) as server,
            contextlib.closing(HostConnection(*server.getsockname(), 60)) as connection,
        ):
            thread = threading.Thread(target=host._Session(Counting(), None).serve, args=[server.accept()[0]])
            thread.start()
            results = [connection.call("read") for _ in range(2)]
        thread.join()
        return results[-1]

    first, second = ClientContext(), ClientContext()
    results = [contextvars.Context().run(read_twice, client) for client in (first, second, first)]
    assert results == [[2, 2, True], [2, 2, True], [4, 2, True]]
