"""Runs of a server that answers with HTTP's 202 Accepted: it passes if it is done by then, and is never blamed."""

import hashlib
from pathlib import Path

import pytest

from splitbrain import Op
from splitbrain.checkers import read_history
from splitbrain.harness.store.acceptances import Acceptances
from splitbrain.harness.store.recorder import Recorder

ADAPTER = '''
from splitbrain.adapters import HttpSystem

SERVER = """
import http.server, itertools, sys, threading
values, mode, turns = {}, sys.argv[1], itertools.count()

class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        if self.path not in values:
            self.answer(404)
        elif mode == "pending-reads" and next(turns) % 3 == 2:
            self.answer(202, b'{"state": "pending"}')
        else:
            self.answer(202 if mode == "all-done" else 200, values[self.path])

    def do_PUT(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        is_accepted = next(turns) % 2 if mode.startswith("some-") else True
        if mode in ("later", "some-later") and is_accepted:
            threading.Timer(0.5, values.__setitem__, [self.path, body]).start()
        elif mode != "some-lost" or is_accepted:
            values[self.path] = body
        self.answer(202 if is_accepted else 200)

    def log_message(self, *_):
        pass

http.server.HTTPServer(("", 8080), Handler).serve_forever()
"""

class Web(HttpSystem):
    port, key_path, node_count, persists_data = 8080, "/kv/{key}", 1, False
    mode = ""

    def start(self, node):
        return [node.python, "-S", "-c", SERVER, self.mode]
'''


@pytest.mark.integration
@pytest.mark.usefixtures("host_tracer")
@pytest.mark.parametrize(
    ("mode", "code", "write_outcomes"),
    [
        ("writes-done", 0, {"ok"}),
        ("all-done", 0, {"ok"}),
        ("pending-reads", 0, {"ok"}),
        ("later", 2, {"info"}),
        ("some-later", 0, {"ok", "info"}),
        ("some-lost", 1, {"ok", "info"}),  # it drops the writes that it answers with 200
    ],
)
def test_the_verdict_of_a_run_and_of_its_stored_history(cli, tmp_path, mode, code, write_outcomes):
    (tmp_path / "web.py").write_text(ADAPTER)
    load = ("--fault", "none", "--time-limit", 2, "--rate", 20, "--keys", 2, "--seed", 1)
    system = ("--cluster", "virtual", "--system", "web.py:Web", "--system-option", f"mode={mode}")
    run = cli("run", *system, *load, "--json", cwd=tmp_path)
    assert run.returncode == code, run

    file = tmp_path / "store/latest/history.jsonl"
    completions = [op for op in read_history(file).lines if op.type != "invoke"]
    assert {op.type for op in completions if op.f == "write"} == write_outcomes
    assert run.json["ok"] == sum(op.type == "ok" for op in completions)
    assert run.json["history_sha256"] == hashlib.sha256(file.read_bytes()).hexdigest()
    assert (cli("check", file).returncode == 1) == (code == 1)


def test_the_file_of_a_run_that_was_killed_takes_a_202_as_indeterminate(tmp_path: Path):
    recorder = Recorder(tmp_path / "history.jsonl", model="register", now_ns=lambda: 0)
    recorder.acceptances = Acceptances(concurrency=10)
    recorder.acceptances.expect(recorder.record(3, "invoke", "write", value=1), is_read=False)
    recorder.record(3, "ok", "write", value=1)
    recorder.record(3, "invoke", "read")
    recorder.record(4, "invoke", "read")
    recorder.close()

    def outline(ops: list[Op]):
        return [(op.process, op.type) for op in ops]

    saved = list(read_history(tmp_path / "history.jsonl").lines)
    assert outline(saved) == [(3, "invoke"), (3, "info"), (13, "invoke"), (4, "invoke")]
    assert outline(recorder.ops) == [(3, "invoke"), (3, "ok"), (3, "invoke"), (4, "invoke")]
