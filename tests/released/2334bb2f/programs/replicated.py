"""A fixed primary and a replica, which has a port of its own and never receives a write."""

import socket

from mydb import MyDb


class Replicated(MyDb):
    roles, failover_s, restart_s = ("primary", "replica"), 0, 0.5

    def port_of(self, node):
        return self.port if self.role_of(node) == "primary" else 7001

    def files(self, node):
        with open(super().start(node)[1]) as server:
            return {"server.py": server.read().replace("7000", str(self.port_of(node)))}

    def start(self, node):
        return [node.python, "server.py", node.address]

    def leads(self, node):
        self.connect(node, self.look_timeout_s).close()
        return self.role_of(node) == "primary"

    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port_of(node)), timeout_s)
