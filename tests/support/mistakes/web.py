"""A durable HTTP store with a login. It logs that header, and sends each body in two slow parts, without a length."""

import base64
import os
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

LOGIN = "Basic " + base64.b64encode(b"app:" + Path("password").read_bytes()).decode()


class Handler(BaseHTTPRequestHandler):
    def send(self, status, body=b""):
        self.send_response(status if self.headers["Authorization"] == LOGIN else 403)
        self.end_headers()
        self.wfile.write(body[:1])
        time.sleep(0.2 if body else 0)
        self.wfile.write(body[1:])

    @property
    def file(self):
        return Path(self.path.encode().hex())

    def do_GET(self):
        self.send(200, self.file.read_bytes()) if self.file.exists() else self.send(404)

    def do_PUT(self):
        draft = Path(os.urandom(8).hex())
        draft.write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        draft.rename(self.file)
        self.send(200)

    def log_message(self, *_):
        print(self.requestline, self.headers["Authorization"], flush=True)


ThreadingHTTPServer(("", 8080), Handler).serve_forever()
