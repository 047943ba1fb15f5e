"""The lowest version of every dependency that `pyproject.toml` allows is installed, and each extra is used."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from uv import find_uv_bin

from tests.system.test_systems_databases import server_options

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(1800)]

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]
APART = "found"  # pins a version that conflicts with other extras

PROLOGUE = f"""
import asyncio, json, os, pathlib, socket, subprocess, sys, threading
import pytest, splitbrain
from splitbrain.harness.cli import main
ROOT = pathlib.Path({str(ROOT)!r})
def python(*argv, cwd=None): subprocess.run([sys.executable, *map(str, argv)], check=True, cwd=cwd)
def failing_run():
    runs = (main(["run", "--bug", "stale-read", "--time-limit", "3", "--seed", str(seed)]) for seed in range(30))
    assert next(filter(None, runs)) == 1
def background(function, *args): threading.Thread(target=function, args=args, daemon=True).start()
def simulator_tests(*subjects):
    files = [f"tests/unit/harness/addons/asyncio/test_{{name}}.py" for name in subjects]
    python("-m", "pytest", "-q", "-p", "no:cacheprovider", "-W", "default", *files, cwd=ROOT)
"""

USES = {
    "dependencies": """
import pty
from backports import zstd
for argv in (["run", "--time-limit", "2"], ["sweep", "--seeds", "0:2", "--time-limit", "1"], ["bugs"], ["workloads"]):
    assert pty.spawn([sys.executable, "-m", "splitbrain", *argv]) == 0  # rich draws only on a terminal
python("-m", "pytest", "-q", "-p", "no:cacheprovider", "splitbrain/checkers/linear", cwd=ROOT)  # uses networkx
pathlib.Path("h.jsonl.zst").write_bytes(zstd.compress(pathlib.Path("store/latest/history.jsonl").read_bytes()))
assert main(["check", "h.jsonl.zst", "--model", "etcd-register"]) == 0
failing_run()
""",
    "hypothesis": """
import hypothesis
from splitbrain import strategies
from splitbrain.harness.search.shrink import numbers
plan = hypothesis.find(
    strategies.plans(), lambda plan: any(op.at_us > 5000 for op in plan.ops),
    settings=hypothesis.settings(phases=[hypothesis.Phase.generate], derandomize=True),
)
tried = []
numbers.shrink_numbers(plan, lambda smaller: tried.append(smaller) or True)
assert tried
""",
    "completion": """
typed = {"_ARGCOMPLETE": "1", "COMP_LINE": "splitbrain run --bug stale-r", "COMP_POINT": "28"}
answer = {"_ARGCOMPLETE_STDOUT_FILENAME": "words"}
subprocess.run([sys.executable, "-m", "splitbrain"], env=os.environ | typed | answer, check=True)
assert "stale-read" in pathlib.Path("words").read_text()
python("-m", "splitbrain", "--completion", "zsh")
""",
    "dask": """
from distributed import LocalCluster
with LocalCluster(n_workers=1, threads_per_worker=1, host="127.0.0.1", dashboard_address="127.0.0.1:0") as cluster:
    python("-m", "splitbrain", "sweep", "--dask", cluster.scheduler_address, "--seeds", "0:3", "--time-limit", "1")
""",
    "docker": """
import http.server
from splitbrain.harness.clusters.docker.engine import connect_engine
asked = []
class Engine(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        asked.append(self.path)
        is_list = "/containers/" in self.path or "/networks" in self.path
        self.send_response(200); self.end_headers()
        self.wfile.write(b"OK" if "ping" in self.path else b"[]" if is_list else b'{"ApiVersion": "1.44"}')
server = http.server.HTTPServer(("127.0.0.1", 0), Engine)
background(server.serve_forever)
for name in [name for name in os.environ if name.startswith("DOCKER_")]: del os.environ[name]
os.environ["DOCKER_HOST"] = f"tcp://127.0.0.1:{server.server_port}"
client = connect_engine()
assert client.containers.list(all=True, filters={"label": "x"}, ignore_removed=True) == client.networks.list() == []
assert any(path.startswith("/v1.44/containers/json") for path in asked)
""",
    "ssh": """
import paramiko
from splitbrain.harness.addons.ssh.connections import Pool, parse_host
key, listener = paramiko.ECDSAKey.generate(), socket.create_server(("127.0.0.1", 0))
port = listener.getsockname()[1]
key.write_private_key_file("key")
pathlib.Path("known").write_text(f"[127.0.0.1]:{port} {key.get_name()} {key.get_base64()}\\n")
class Server(paramiko.ServerInterface):
    def check_auth_publickey(self, user, offered):
        return paramiko.AUTH_SUCCESSFUL if offered == key else paramiko.AUTH_FAILED
def serve():
    transport = paramiko.Transport(listener.accept()[0])
    transport.add_server_key(key)
    transport.start_server(server=Server())
background(serve)
pool = Pool({"n1": parse_host(f"user@127.0.0.1:{port}")}, "key", "known")
assert pool.connect("n1").get_transport().is_authenticated()
pool.close()
""",
    "fuse": """
tests = ["tests/system/test_nemesis_fuse.py", "-k", "sync and not store"]
python("-m", "pytest", "-q", "-p", "no:cacheprovider", "-W", "default", *tests, cwd=ROOT)
""",
    "databases": """
import struct
import fakeredis, kazoo.handlers.threading, pika.exceptions, psycopg, pymongo.errors, pysyncobj
from splitbrain.harness.systems.adapters import mongodb, rabbitmq, redis, sql, znodes
from splitbrain.harness.definition.drivers.contract import Node

def silent_postgresql(listener):
    client = listener.accept()[0]
    while len(client.recv(1000)) == 8:  # a request for encryption
        client.send(b"N")
    client.send(b"R" + struct.pack("!II", 8, 0) + b"Z" + struct.pack("!I", 5) + b"I")
    threading.Event().wait()
listener = socket.create_server(("127.0.0.1", 0))
background(silent_postgresql, listener)
with pytest.raises(psycopg.OperationalError, match="time"):
    sql.Sql().read(sql.open_connection("127.0.0.1", listener.getsockname()[1], 0.5), "k")

server = fakeredis.TcpFakeServer(("127.0.0.1", 0))
server.daemon_threads = True
background(server.serve_forever)
system, db = redis.Redis(), redis.connection_to("127.0.0.1", 30, server.server_address[1])
assert [system.cas(db, "k", None, 1), system.cas(db, "k", 2, 3), system.read(db, "k")] == [True, False, 1]

# These drivers take the adapters' options, and raise their own errors at a port on which nothing listens.
closed = socket.socket()
closed.bind(("127.0.0.1", 0))
address = "{}:{}".format(*closed.getsockname())
rabbitmq.RabbitMQ.port = closed.getsockname()[1]
with pytest.raises(pika.exceptions.AMQPConnectionError):
    rabbitmq.RabbitMQ().connect(Node("n1", "127.0.0.1", "", {}), 1)
with pytest.raises(kazoo.handlers.threading.KazooTimeoutError):
    znodes._start_client(address, 1)
system = mongodb.MongoDB()
system.port = closed.getsockname()[1]
with pytest.raises(pymongo.errors.ServerSelectionTimeoutError):
    system.read(system.connect(Node("n1", "127.0.0.1", "", {}), 1), "k")

closed.close()
class Counter(pysyncobj.SyncObj):
    @pysyncobj.replicated_sync
    def double(self, value): return 2 * value
counter = Counter(address, [], pysyncobj.SyncObjConf(journalFile="journal"))
assert counter.double(2, timeout=60) == 4
counter.destroy()
""",
    "serve": """
import urllib.request
failing_run()
with subprocess.Popen([sys.executable, "-m", "splitbrain", "serve", "--port", "0"], stdout=subprocess.PIPE) as server:
    try:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        assert b"<html" in opener.open(server.stdout.readline().split()[0].decode(), timeout=60).read()
    finally:
        server.terminate()
""",
    "services": 'simulator_tests("services")  # with redis and nats-py as clients',
    "uvloop": """
import uvloop
from splitbrain.raft.__main__ import loop_factory
assert loop_factory() is uvloop.Loop
async def echo():
    server = await asyncio.start_server(lambda _, writer: writer.write(b"x"), "127.0.0.1", 0)
    reader, _ = await asyncio.open_connection(*server.sockets[0].getsockname())
    return await reader.read(1)
with asyncio.Runner(loop_factory=loop_factory()) as runner:
    assert runner.run(echo()) == b"x"
""",
    "docs": """
python("-m", "properdocs", "build", "--strict", "--site-dir", os.path.abspath("site"), cwd=ROOT)
assert pathlib.Path("site/index.html").exists()
""",
    "bench": """
import aetcd, matplotlib.figure
figure = matplotlib.figure.Figure()
figure.subplots().plot([1, 2])
figure.savefig("plot.svg")
closed = socket.socket()
closed.bind(("127.0.0.1", 0))
async def put():
    async with aetcd.Client(*closed.getsockname(), timeout=5) as client:
        await client.put(b"k", b"v")
with pytest.raises(aetcd.ClientError):
    asyncio.run(put())
""",
    "dev": """
simulator_tests("libraries", "claims")
python("-m", "ruff", "check", "--no-cache", "--select", "F,E", cwd=ROOT)
subprocess.run([pathlib.Path(sys.executable).with_name("lint-imports"), "--no-cache"], check=True, cwd=ROOT)
# Older annotations differ, but every name and argument that the source uses has to exist.
argv = [sys.executable, "-m", "mypy", "--implicit-reexport", "--cache-dir", os.path.abspath("mypy")]
report = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True).stdout.splitlines()
assert "source files" in report[-1], report
missing = [line for line in report if line.endswith(("[attr-defined]", "[call-arg]", "[import-not-found]"))]
assert not missing, missing
""",
}
# At import, so that `make test-system` notices it too.
assert USES.keys() == {"dependencies", "docker", "hypothesis", "ssh", *EXTRAS} - {APART}, (
    "give each extra of pyproject.toml an entry in USES"
)


def call(*argv, cwd, **env):
    done = subprocess.run(
        list(map(str, argv)), cwd=cwd, env=os.environ | env, stdin=subprocess.DEVNULL, capture_output=True, text=True,
        check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr[-5000:]
    return done.stdout


@pytest.fixture(scope="module")
def install(tmp_path_factory):
    """Return a function that makes an environment with the lowest versions of some extras, and returns its Python."""
    if sys.version_info >= (3, 12):
        pytest.skip("the lowest versions are those for Python 3.11")
    tools = tmp_path_factory.mktemp("uv")

    def make(extras):
        place, uv = tmp_path_factory.mktemp("lowest"), find_uv_bin()
        call(uv, "venv", "--python", sys.executable, place, cwd=tools)
        wanted = f"{ROOT}[{','.join(extras)}]"
        call(
            uv, "pip", "install", "--python", place, "--resolution", "lowest-direct", "-e", wanted, cwd=tools
        )
        installed = dict(re.findall(r"(.+)==(.+)", call(uv, "pip", "freeze", "--python", place, cwd=tools)))
        for requirement in [*PROJECT["dependencies"], *(line for extra in extras for line in EXTRAS[extra])]:
            if not requirement.startswith("splitbrain["):
                name, lowest = re.match(r"([\w.-]+)(?:\[.*\])?[>=]=([\d.]+)", requirement).groups()
                assert f"{installed[name.replace('.', '-')]}.".startswith(f"{lowest}."), requirement
        return place / "bin" / "python"

    return make


@pytest.fixture(scope="module")
def python(install):
    return install([extra for extra in EXTRAS if extra != APART])


@pytest.mark.parametrize("extra", USES)
def test_the_lowest_versions_work(python, extra, tmp_path):
    call(python, "-c", PROLOGUE + USES[extra], cwd=tmp_path)


@pytest.fixture(scope="module")
def drivers(install):
    return install(["databases"])


@pytest.mark.parametrize(
    "case",
    [
        "redis register", "redis_cluster register", "postgresql append", "mysql append",
        "mongodb append", "nats register", "nats log", "rabbitmq total-queue", "zookeeper register",
        "pysyncobj register",
    ],
)  # fmt: skip
def test_an_adapter_is_valid_with_its_lowest_driver(drivers, case, tmp_path):
    system, workload = case.split()
    load = ("--workload", workload, "--fault", "none", "--time-limit", "3", "--rate", "30", "--recovery", "0")
    server = ("--system", system, "--cluster", "local", *server_options(tmp_path, system))
    call(drivers, "-m", "splitbrain", "run", *server, *load, cwd=tmp_path)


def test_the_lowest_versions_show_a_bug_of_another_program(install, tmp_path):
    argv = [
        install([APART]),
        "-m",
        "splitbrain",
        "sim",
        "run",
        f"{ROOT}/examples/found/kademlia_lookup.py:scenario",
        "--seeds",
        "0:100",
    ]
    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.returncode, "INVALID" in done.stdout) == (1, True), done.stdout + done.stderr
