"""A one-node store that keeps its registers in a mapped file; as a script, the server of that store."""

import json
import mmap
import os
import socket
import socketserver
import sys
import threading
from pathlib import Path

PORT, FILE_BYTES = 7000, 4096


def serve(address, syncs):
    descriptor = os.open("data", os.O_RDWR | os.O_CREAT)
    if not os.fstat(descriptor).st_size:
        os.write(descriptor, b"{}".ljust(FILE_BYTES))
        os.fsync(descriptor)
    if os.environ.get("VERSION") == "forgetful":
        os.pwrite(descriptor, b"{}".ljust(FILE_BYTES), 0)
    pages, lock = mmap.mmap(descriptor, FILE_BYTES), threading.Lock()

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                f, key, *arguments = json.loads(line)
                with lock:
                    values = json.loads(pages[:])
                    held = values.get(key)
                    if f == "write" or (f == "cas" and held == arguments[0]):
                        pages[:] = json.dumps(values | {key: arguments[-1]}).encode().ljust(FILE_BYTES)
                    elif f == "compact":
                        pages[:] = json.dumps({} if arguments[0] else values).encode().ljust(FILE_BYTES)
                    elif f == "version":
                        held = os.environ.get("VERSION")
                    elif f == "say":
                        print(*arguments, flush=True)
                    if syncs:
                        pages.flush()
                self.wfile.write(json.dumps(held).encode() + b"\n")

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address, request_queue_size = True, 64

    Server((address, PORT), Handler).serve_forever()


if __name__ == "__main__":
    serve(sys.argv[1], sys.argv[2] == "True")

import splitbrain  # noqa: E402 - a node needs only the lines above


class FileStore(splitbrain.System):
    port, node_count, failover_s, restart_s = PORT, 1, 0.0, 0.5
    syncs = True
    label = ""  # by which a test finds the node's process

    @property
    def environment(self):
        return {"LABEL": self.label}

    def files(self, node):
        return {"server.py": Path(__file__).read_text()}

    def start(self, node):
        return [node.python, "-S", "server.py", node.address, str(self.syncs)]

    def leads(self, node):
        self.connect(node, 1).close()
        return True

    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port), timeout_s)

    def ask(self, db, *words):
        db.sendall(json.dumps(words).encode() + b"\n")
        return json.loads(db.recv(999))

    def read(self, db, key):
        return self.ask(db, "read", key)

    def write(self, db, key, value):
        self.ask(db, "write", key, value)

    def cas(self, db, key, old, new):
        return self.ask(db, "cas", key, old, new) == old


class Maintained(FileStore):
    """With faults of its own. The bugs: compaction drops all keys, or a checkpoint logs a panic and goes on."""

    drops_keys = panics = False

    @splitbrain.fault
    def compact(self, node):
        """The file is rewritten."""
        with self.connect(node, 5) as db:
            self.ask(db, "compact", "", self.drops_keys)

    @splitbrain.fault(choices={"level": (1, 2)})
    def checkpoint(self, node, level):
        with self.connect(node, 5) as db:
            self.ask(
                db, "say", "", f"panic: checkpoint {level} is corrupt\nin write_page" if self.panics else "ok"
            )


class Versioned(FileStore):
    """Its program `file-store` is a script that sets VERSION and runs its arguments."""

    def start(self, node):
        return ["file-store", *super().start(node)]

    def server_version(self, node):
        with self.connect(node, 1) as db:
            return self.ask(db, "version", "")
