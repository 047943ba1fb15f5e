"""The adapter of one_register.c, which must be compiled to `server` beside this file."""

import json
import socket
from pathlib import Path

import splitbrain


class OneRegister(splitbrain.System):
    port, node_count = 7000, 1
    failover_s, restart_s, ready_timeout_s = 0, 0.2, 2
    defect = "none"

    def start(self, node):
        return [str(Path(__file__).with_name("server")), self.defect]

    def connect(self, node, timeout_s):
        return node.address

    def request(self, address, text):
        with socket.create_connection((address, self.port), 1) as link:
            link.sendall(text.encode())
            if not (response := link.recv(64)):
                raise ConnectionError("closed")
            return json.loads(response)

    def leads(self, node):
        self.request(node.address, "?")
        return True

    def read(self, address, key):
        return self.request(address, "?")

    def write(self, address, key, value):
        self.request(address, json.dumps(value))
