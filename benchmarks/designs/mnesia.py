"""Mnesia with its default tick time, from Debian's erlang-base and erlang-mnesia."""

import json
import socket
from pathlib import Path

import splitbrain

FORM_TIMEOUT_S = 30
#: One scheduler of each kind, none of which spins while it waits, and a fixed port in place of the port mapper.
FLAGS = "+S 1 +SDcpu 1 +SDio 1 +sbwt none +sbwtdcpu none +sbwtdio none -start_epmd false -erl_epmd_port 4370"


def request(db, line):
    db.sendall(f"{line}\n".encode())
    with db.makefile() as responses:
        outcome, _, result = responses.readline().partition(" ")
    if outcome != "atomic":
        raise OSError(result)
    return result


class Mnesia(splitbrain.System):
    port = 7000
    packages = ("erlang-base", "erlang-mnesia")
    persists_data = False
    restart_s = 0

    def files(self, _node):
        return {"mnesia_kv.erl": Path(__file__).with_name("mnesia_kv.erl").read_text()}

    def prepare(self, _node):
        return [["erl", *FLAGS.split(), "-noinput", "-compile", "mnesia_kv"]]

    def start(self, node):
        names = [f"kv@{address}" for address in node.nodes.values()]
        identity = ["-name", f"kv@{node.address}", "-setcookie", "test"]
        return ["erl", *FLAGS.split(), *identity, "-noinput", "-s", "mnesia_kv", "main", *names]

    def form(self, node):
        with self.connect(node, FORM_TIMEOUT_S) as db:
            request(db, "form")

    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port), timeout_s)

    def read(self, db, key):
        return next(iter(json.loads(request(db, f"read {key}"))), None)

    def write(self, db, key, value):
        request(db, f"write {key} {value}")
