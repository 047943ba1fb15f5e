"""The adapter of `cached_server.py`."""

import json
import socket
from pathlib import Path

import splitbrain


class Cached(splitbrain.System):
    port, roles, persists_data = 7000, ("api", "db"), False
    client_roles = ("api",)
    failover_s, restart_s = 0, 0.2
    programs = (Path(__file__).with_name("cached_server.py"),)
    password = ""

    def start(self, node):
        db = self.addresses_of("db", node) if self.role_of(node) == "api" else ()
        return [node.python, "-S", "cached_server.py", node.address, *db]

    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port), timeout_s)

    def read(self, api, key):
        return self._ask(api, "read", key, None)

    def write(self, api, key, value):
        self._ask(api, "write", key, value)

    def _ask(self, api, *request):
        api.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(api.recv(9999))
