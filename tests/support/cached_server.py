"""Two services that speak JSON lines.

`cached_server.py ADDRESS` stores values. `cached_server.py ADDRESS DB` is an API that keeps its first reads for ever.
"""

import json
import socket
import socketserver
import sys

ADDRESS, *DB = sys.argv[1:]
values = {}


def ask_db(request):
    with socket.create_connection((DB[0], 7000), 5) as db:
        db.sendall(json.dumps(request).encode() + b" \x1b[2J<i>\n")
        return json.loads(db.recv(9999))


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            verb, key, value = request = json.loads(line.partition(b" \x1b")[0])
            if verb == "write" and DB:
                print("writing \x1b]0;title\x07", flush=True)
                ask_db(request)
            elif verb == "write":
                values[key] = value
            elif DB and key not in values:
                values[key] = ask_db(request)
            self.wfile.write(json.dumps(values.get(key)).encode() + b"\n")


print("ERROR: no statistics file yet", flush=True)
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer.request_queue_size = 64
socketserver.ThreadingTCPServer((ADDRESS, 7000), Handler).serve_forever()
