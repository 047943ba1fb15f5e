"""The adapter of journal.c, which must be compiled to `server` beside this file."""

import socket

import splitbrain


class Journal(splitbrain.System):
    port, node_count, programs = 7000, 1, ("server",)
    failover_s, restart_s = 0, 0.2

    def start(self, _node):
        return ["server"]

    def connect(self, node, _timeout_s):
        return node.address

    def request(self, address, text):
        with socket.create_connection((address, self.port), 1) as link:
            link.sendall(text.encode())
            if not (response := link.recv(64)):
                raise ConnectionError("closed")
            return int(response)

    def read(self, address, key):
        value = self.request(address, key[1:])
        return None if value < 0 else value

    def write(self, address, key, value):
        self.request(address, f"{key[1:]} {value}")
