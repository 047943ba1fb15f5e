"""The server of the released adapters: registers in a journal. With the argument `lossy`, it drops writes of 1."""

import json
import socketserver
import sys
import threading

journal, lock = open("journal", "a+", buffering=1), threading.Lock()
journal.seek(0)
values = dict(map(json.loads, journal))


def respond(f, key, *arguments):
    if f == "read":
        return values.get(key)
    if f == "cas" and values.get(key) != arguments[0]:
        return False
    if arguments[-1] != 1 or "lossy" not in sys.argv:
        print(json.dumps([key, arguments[-1]]), file=journal)
        values[key] = arguments[-1]
    return True


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            with lock:
                response = respond(*json.loads(line))
            self.wfile.write(json.dumps(response).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, request_queue_size = True, 64


Server((sys.argv[1], 7000), Handler).serve_forever()
