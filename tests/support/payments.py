"""An application for tests: two API replicas, a database, and a worker that moves payments to a ledger.

The modes `healthy`, `backoff`, `drains` and `exits` are correct; `loses`, `resends`, `stuck` and `crashes` are not.
"""

import itertools
import json
import socket
import time
from collections import Counter
from pathlib import Path

import splitbrain
from splitbrain.adapters import CommandFailed
from splitbrain.generators import ask

SERVER = Path(__file__).with_name("payments_server.py")
CONTROL = (
    "import socket; s = socket.socket(socket.AF_UNIX); s.connect('control'); "
    """s.send(b'["ledger", "none"]\\n'); print(s.recv(2).decode())"""
)


def call(link, *words):
    link.sendall(json.dumps(words).encode() + b"\n")
    if not (line := link.makefile().readline()):  # as an API replica does if its database is down
        raise ConnectionError("closed without a response")
    return json.loads(line)


class Shop(splitbrain.System):
    port, restart_s, mode = 8080, 1, "healthy"
    roles = ("api", "api", "db", "worker")

    def files(self, _node):
        return {"server.py": SERVER.read_text()}

    def start(self, node):
        return [node.python, "-S", "server.py", self.role_of(node), *self.addresses_of("db", node), self.mode]

    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port), timeout_s)

    def add(self, link, key, number):
        call(link, "pay", key, number)

    def elements(self, link, key):
        return call(link, "ledger", key)

    @splitbrain.fault(aim="one", timeout_s=60)
    def inspect(self, node):
        assert "settle" in node.run("cat", "journal")
        assert node.run("/usr/bin/python3", "-Sc", CONTROL) == "[]\n"
        for argv, timeout_s, why in (
            (["cat", "absent"], 20, "exit code 1: cat: absent"),
            (["sleep", 9], 2, "within 2 s"),
            (["yes"], 20, "wrote more"),
            (["sh", "-c", "yes >&2"], 20, "wrote more"),
        ):
            failure = failure_of(node, argv, timeout_s)
            assert why in failure, failure


def failure_of(node, argv, timeout_s):
    try:
        node.run(*argv, timeout_s=timeout_s)
    except CommandFailed as error:
        return str(error)
    return ""


class Declared(Shop):
    def is_settled(self, link):
        return not call(link, "backlog")


class Supervised(Declared):
    supervised_roles = ("worker",)


class Prompt(Shop):
    ready_timeout_s = 60


class ThreeNodes(Declared):
    roles = ("api", "db", "worker")


class Deployed(Declared):
    roles = ()


class LateStandby(Declared):
    """n2 takes over from a silent n1, but only once it has followed n1 for four seconds."""

    is_application, client_roles, ready_timeout_s = False, ("api",), 10
    _first_s = _last_s = 0

    def leads(self, node):
        if node.name == "n1":
            with self.connect(node, 0.5) as link:
                call(link, "backlog")
            now_s = time.monotonic()
            self._first_s, self._last_s = now_s if now_s - self._last_s > 3 else self._first_s, now_s
            return 1
        is_standby = node.name == "n2" and self._last_s - self._first_s > 4
        return is_standby and time.monotonic() - self._last_s > 2 and 2


class Database(Shop):
    """Roles and a failover, as adapters for sharded databases have had since version 0.4.0."""

    failover_s = 2

    def leads(self, node):
        return node.number == 1


class FixedPrimary(Database):
    failover_s = 0


class WithoutRoles(Database):
    roles, node_count = (), 4


class Payments(splitbrain.Workload):
    final = "elements"

    def operations(self, _settings, random):
        for number in itertools.count():
            yield ask("add", f"account{random.randrange(3)}", number)


class ExactlyOnce:
    def check(self, history):
        done = [op for op in history.operations if op.status == "ok"]
        seen = Counter(number for op in done if op.f == "elements" for number in op.result)
        lost = [f"{op.argument} was lost" for op in done if op.f == "add" and op.argument not in seen]
        return lost + [f"{number} was paid twice" for number, count in seen.items() if count > 1]
