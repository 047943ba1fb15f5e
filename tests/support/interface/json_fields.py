"""The JSON that commands print, that runs store and that HTTP routes return, found by using them.

Each object in a document is described as `FIELD:TYPE ...`; a field that was always null has no type.
"""

from __future__ import annotations

import contextlib
import http.client
import importlib
import json
import re
import subprocess
import sys
import tarfile
import time
from collections import defaultdict
from pathlib import Path

from tests.support.raft_processes import free_ports

RELEASED = Path(__file__).parents[2] / "released"
SCENARIO = """
import asyncio

def passes(sim):
    sim.node("n1", lambda host: asyncio.Event().wait())
    return lambda: asyncio.sleep(1)

def fails(sim):
    passes(sim)
    async def test():
        raise AssertionError
    return test
"""
STALE_READ = [("invoke", "write", 1), ("ok", "write", 1), ("invoke", "read", None), ("ok", "read", 2)]
SUITE = 'budget = "5m"\nruns = 1\n[suites.one]\nworkload = "register"\ntime_limit_s = 2\nfaults = []\n'
#: Each runs with `--json`, in this order and in one folder.
COMMANDS = {
    "run": "run --seed 1 --time-limit 6 --rate 20 --fault kill --fault-interval 1",
    "check-run": "check store/latest",
    "check-file": "check histories/stale.jsonl --model register",
    "check-folder": "check histories --model register",
    "replay": "replay store/latest --store replays",
    "store-list": "store list",
    "replay-invalid": "replay failing --store replays",
    "hunt": "hunt --bug stale-read --jobs 1",
    "sweep": "sweep --seeds 1 --jobs 1 --time-limit 2 --workload register --fault none --store sweeps",
    "shrink": "shrink failing --budget-s 1 --store shrunk",
    "sim-valid": "sim run released_scenario.py:passes --seeds 1 --store scenarios",
    "sim-invalid": "sim run released_scenario.py:fails --seeds 1 --store scenarios",
    "bugs": "bugs",
    "faults": "faults",
    "systems": "systems",
    "workloads": "workloads",
    "nightly": "nightly --seed 1 --jobs 1",
}
CATALOGUES = ("faults", "systems", "workloads")
FILES = ("plan.json", "results.json", "version.json", "history.jsonl")
REQUESTS = (
    ("POST /v1/leases", {"ttl_ms": 600_000, "lease": "l"}),
    ("PUT /v1/keys/k?lease=l", 1),
    ("GET /v1/keys/k", None),
    ("GET /v1/keys/absent", None),
    ("POST /v1/keys/k", {"expected": 1, "new": 2}),
    ("POST /v1/keys/absent", {"expected": 1, "new": 2}),
    ("GET /v1/keys?prefix=k&limit=5", None),
    ("GET /v1/keys?start=a&end=z", None),
    ("POST /v1/txn", {"compare": [], "then": [{"put": {"key": "t", "value": 1}}, {"get": {"key": "t"}}]}),
    ("GET /v1/watch?key=k&after=0&wait_ms=1", None),
    ("GET /v1/leases", None),
    ("GET /v1/leases/l", None),
    ("POST /v1/leases/l", None),
    ("DELETE /v1/keys/k", None),
    ("DELETE /v1/keys?prefix=t", None),
    ("DELETE /v1/leases/l", None),
    ("POST /v1/sessions", {"ttl_ms": 600_000}),
    ("POST /v1/sessions/s", None),
    ("DELETE /v1/sessions/s", None),
    ("POST /v1/request", {}),
    *((f"GET /{path}", None) for path in ("health", "leader", "status", "metrics", "members", "digest")),
    ("GET /v1/log?after=0&limit=1", None),
    ("POST /transfer", {"to": "absent"}),
    ("POST /members", {"remove": "absent"}),
)
#: Objects whose keys are data, such as the names of nodes, instead of fields.
MAPS = re.compile(r"\.(answers|by_f|caused|digests|overlapped_by_outcome)$")
TYPES = {bool: ":bool", int: ":number", float: ":number", str: ":text", list: ":list", dict: ":object"}
TIMEOUT_S = 60


def describe(name, documents):
    fields = defaultdict(set)

    def visit(path, value):
        if isinstance(value, list):
            for item in value:
                visit(f"{path}[]", item)
        elif isinstance(value, dict) and not MAPS.search(path):
            for key, item in value.items():
                fields[path].add(key + TYPES.get(type(item), ""))
                visit(f"{path}.{key}", item)

    for document in documents:
        visit(f"{name} $", document)
    for found in fields.values():
        found.difference_update([field.partition(":")[0] for field in found if ":" in field])
    return {path: " ".join(sorted(found)) for path, found in fields.items()}


def parse(text):
    """Return one JSON document, or those that are lines of the text."""
    try:
        return [json.loads(text)]
    except ValueError:
        return [json.loads(line) for line in text.splitlines() if line.startswith(("{", "[{"))]


def of_commands(run, folder):
    """Describe the output of commands and the files of a run; `run(*args)` returns a command's output in the folder."""
    write_inputs(folder)
    described = {}
    for name, command in COMMANDS.items():
        if name == "nightly":
            (folder / "splitbrain.toml").write_text(SUITE)
        documents = parse(run(*command.split(), "--json"))
        described |= describe(name, documents)
        if name in CATALOGUES and documents:
            described[f"{name} names"] = " ".join(sorted(entry["name"] for entry in documents[0]))
    for name in FILES:
        with contextlib.suppress(FileNotFoundError):
            described |= describe(name, parse((folder / "store/latest" / name).read_text()))
    return described


def write_inputs(folder):
    (folder / "released_scenario.py").write_text(SCENARIO)
    (folder / "histories").mkdir()
    events = ({"process": 0, "type": kind, "f": f, "value": value} for kind, f, value in STALE_READ)
    (folder / "histories/stale.jsonl").write_text("".join(f"{json.dumps(event)}\n" for event in events))
    with tarfile.open(RELEASED / "5c7fc1b/runs.tar.gz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # new in Python 3.11.4
        archive.extractall(folder)
    max((folder / "runs").iterdir()).rename(folder / "failing")


def of_routes(prefix, folder):
    """Describe the responses of a one-node Raft store, and list the routes of `splitbrain serve`."""
    described = {}
    with raft_server(prefix, folder) as port:
        for line, body in REQUESTS:
            status, text = request(port, line, body)
            if f"there is no {line}" not in text:
                described[line] = " ".join([str(status), *sorted(re.findall(r"# TYPE (\w+)", text))])
                described |= describe(line, parse(text))
    with contextlib.suppress(ModuleNotFoundError):
        source = Path(importlib.import_module(f"{prefix}harness.serve.app").__file__).read_text()
        described["serve"] = " ".join(sorted(re.findall(r'Route\("(.*?)"', source)))
    return described


@contextlib.contextmanager
def raft_server(prefix, folder):
    peer_port, port = free_ports(2)
    member = f"--member=n1=127.0.0.1:{peer_port},127.0.0.1:{port}"
    command = [sys.executable, "-m", f"{prefix}raft", "--name=n1", "--data-dir=data", member]
    with subprocess.Popen(command, cwd=folder) as server:
        try:
            deadline_s = time.monotonic() + TIMEOUT_S
            while not is_serving(port):
                assert server.poll() is None, "the server has exited"
                assert time.monotonic() < deadline_s, "the server did not become leader"
                time.sleep(0.05)
            yield port
        finally:
            server.kill()


def is_serving(port):
    try:
        return request(port, "GET /v1/keys", None)[0] == 200
    except OSError:
        return False


def request(port, line, body):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request(*line.split(), None if body is None else json.dumps(body))
        response = connection.getresponse()
        return response.status, response.read().decode()


def breaks(old, new):
    """Yield the name and the problem of each object that lacks a released field, or has it with another type."""
    for name, description in old.items():
        if name not in new:
            yield name, "is gone"
            continue
        now = {form for field in new[name].split() for form in (field, field.partition(":")[0])}
        yield from ((name, f"lost {field}") for field in description.split() if field not in now)
