"""One role of a small application: `payments_server.py db|api|worker DB_ADDRESS MODE`; see `payments`."""

import json
import os
import select
import signal
import socket
import socketserver
import sys
import threading
import time
from pathlib import Path

role, db, mode = sys.argv[1:]
outbox, ledger, lock, journal = [], [], threading.Lock(), Path("journal")


def ask(*words):
    with socket.create_connection((db, 5000), 0.5) as link:
        link.sendall(json.dumps(words).encode() + b"\n")
        if mode == "resends" and not select.select([link], [], [], 5)[0]:
            return ask(*words)
        return json.loads(link.makefile().readline())


def apply(what, key=None, number=None):
    if what == "pay":
        outbox.append((key, number))
    if what == "settle":
        ledger.extend(outbox[mode == "loses" :])
        outbox.clear()
    return [one for own, one in ledger if own == key] if what == "ledger" else len(outbox)


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            if role == "db":
                with lock, journal.open("ab") as file:
                    file.write(line)
                    answer = apply(*json.loads(line))
            else:
                answer = ask(*json.loads(line))
            self.wfile.write(json.dumps(answer).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, request_queue_size, daemon_threads = True, 128, True

    def handle_error(self, *_):
        pass


def drain(*_):
    time.sleep(4 if mode == "drains" else 0)
    os.write(1, b"drained\n")
    os._exit(0)


signal.signal(signal.SIGTERM, drain)
if role == "db":
    journal.touch()
    for entry in journal.read_bytes().splitlines():
        apply(*json.loads(entry))
    Path("control").unlink(missing_ok=True)
    control = socketserver.UnixStreamServer("control", Handler)
    threading.Thread(target=control.serve_forever, args=(3600,), daemon=True).start()
if role != "worker":
    Server(("", 5000 if role == "db" else 8080), Handler).serve_forever()
for _ in range(20 if mode == "crashes" else sys.maxsize):
    time.sleep(0.5)
    try:
        ask("backlog" if mode == "stuck" else "settle")
    except (OSError, ValueError):
        if mode == "exits":
            break
        time.sleep(15 if mode == "backoff" else 0)
sys.exit("the worker gives up")
