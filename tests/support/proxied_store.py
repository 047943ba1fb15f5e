"""A store whose first node keeps the values while the others forward to it, with a correct and a broken restart."""

import socket

import splitbrain
from splitbrain.harness.systems.adapters.words import Registers

SERVER = """
import pathlib, socket, socketserver, sys, threading
own, first, forgets = sys.argv[1:]
journal, lock = pathlib.Path("journal"), threading.Lock()
has_forgotten = forgets == "True" and journal.exists()
journal.touch()
values = dict(line.split() for line in journal.read_text().splitlines())

def answer(line):
    f, key, *rest = line.split()
    if has_forgotten and f == "read":
        return "ok null"
    if own != first:
        with socket.create_connection((first, 8000)) as link:
            link.sendall(line.encode())
            return link.makefile().readline().strip()
    with lock:
        held = values.get(key, "null")
        if f == "cas" and held != rest[0]:
            return "mismatch"
        if rest:
            with journal.open("a") as file:
                file.write(f"{key} {rest[-1]}\\n")
            values[key] = rest[-1]
        return "ok " + held

class Lines(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            self.wfile.write(answer(line.decode()).encode() + b"\\n")

class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, request_queue_size = True, 64

Server((own, 8000), Lines).serve_forever()
"""


class Durable(Registers, splitbrain.System):
    ready_timeout_s = 5.0
    forgets = False

    def files(self, node):
        return {"server.py": SERVER}

    def start(self, node):
        return [node.python, "server.py", node.address, node.first, str(self.forgets)]

    def leads(self, node):
        socket.create_connection((node.address, self.port), 1).close()
        return node.address == node.first

    def server_version(self, node):
        return "forgetful" if self.forgets else "durable"
