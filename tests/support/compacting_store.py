"""A register whose third write needs 0.15 s of CPU time on one core, and an adapter that allows a stall of 2 s.

With `trouble = "starved"`, the server does that work at the lowest priority. It is correct, but stalls if something
else wants that core. With "livelock" it keeps its priority, and never finishes. Both end after `TROUBLE_S`.
"""

import contextlib
import os
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

WORK_S, TROUBLE_S = 0.15, 5.0
data, writes = {}, []


def set_nice(nice):
    os.setpriority(os.PRIO_PROCESS, 0, nice)
    with contextlib.suppress(FileNotFoundError):  # with autogroups, sessions compete, and not processes
        Path("/proc/self/autogroup").write_text(str(nice))


def compact(trouble, core):
    cores, until_s = os.sched_getaffinity(0), time.monotonic() + TROUBLE_S
    done_s = time.process_time() + WORK_S
    os.sched_setaffinity(0, [core])
    set_nice(19 if trouble == "starved" else 0)
    while time.monotonic() < until_s and (trouble == "livelock" or time.process_time() < done_s):
        pass
    set_nice(0)
    os.sched_setaffinity(0, cores)


class Handler(BaseHTTPRequestHandler):
    def answer(self, status, body=b""):
        with contextlib.suppress(ConnectionError):  # the client has timed out
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def do_GET(self):
        self.answer(200 if self.path in data else 404, data.get(self.path, b""))

    def do_PUT(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        writes.append(body)
        if len(writes) == 3:
            compact(sys.argv[1], int(sys.argv[2]))
        data[self.path] = body
        self.answer(200)

    def do_DELETE(self):
        data.pop(self.path, None)
        self.answer(200)

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    HTTPServer.request_queue_size = 256
    HTTPServer(("", 8080), Handler).serve_forever()
else:
    from splitbrain.adapters import HttpSystem

    class Compacting(HttpSystem):
        port, key_path = 8080, "/kv/{key}"
        node_count, failover_s, restart_s, stall_bound_s = 1, 0, 1, 2
        trouble, core = "starved", 0

        def start(self, node):
            return [node.python, "-S", __file__, self.trouble, str(self.core)]
