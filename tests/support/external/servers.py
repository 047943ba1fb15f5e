"""Fixtures that start servers on loopback, with data that no run may touch."""

import contextlib
import os
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from pathlib import Path

import psycopg
import pymysql
import pytest
import redis

from splitbrain.harness.definition.config import addresses
from splitbrain.harness.systems.adapters.etcd_gateway import Gateway, all_keys, json_base64
from splitbrain.harness.systems.adapters.postgresql import DEBIAN_BIN_DIRECTORIES
from tests.support.external import members

ADAPTERS = members.__file__
PASSWORD = "b7Qx2mVt9LpZ4wKe"
LOCAL = "127.0.0.1"
ROOT = Path(__file__).parents[3]


def wait_for(condition, timeout_s=30):
    deadline_s = time.monotonic() + timeout_s
    while time.monotonic() < deadline_s:
        with contextlib.suppress(Exception):
            if result := condition():
                return result
        time.sleep(0.05)
    result = condition()
    assert result
    return result


def free_ports(count):
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server((LOCAL, 0))).getsockname()[1] for _ in range(count)]


class Servers:
    """`data()` returns all that the servers hold under names without a run's prefix."""

    def __init__(self, directory):
        self.directory, self.ports, self.host = directory, [], LOCAL

    def start(self, port, script, files=None):
        (self.directory / str(port)).mkdir(exist_ok=True)
        for name, text in {"start": f"exec {script}", **(files or {})}.items():
            (self.directory / str(port) / name).write_text(text)
        self.ports.append(port)
        members.start_server(self.directory / str(port))

    @property
    def nodes(self):
        return [word for port in self.ports for word in ("--node", f"{self.host}:{port}")]

    def run(self, system, *flags):
        return [
            "run",
            "--cluster",
            "external",
            "--system",
            system,
            *self.nodes,
            "--seed",
            "1",
            "--recovery",
            "0.3",
            *flags,
        ]


@pytest.fixture
def servers(monkeypatch):
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        Path(name).chmod(0o755)
        monkeypatch.setenv("SERVERS", name)
        monkeypatch.setattr(addresses, "_named", set())
        yield Servers(Path(name))
        for file in Path(name).glob("*/pid"):
            with contextlib.suppress(ProcessLookupError):
                os.killpg(os.getpgid(int(file.read_text())), signal.SIGKILL)


def program(name, path=None):
    path = path or ":".join([os.environ["PATH"], *map(str, ROOT.glob("build/servers/*/bin")), "/usr/sbin"])
    return shutil.which(name, path=path) or pytest.skip(f"{name} is not installed")


@pytest.fixture
def etcd(servers):
    ports = free_ports(6)
    peers = {port: f"http://{LOCAL}:{peer}" for port, peer in zip(ports[:3], ports[3:], strict=True)}
    cluster = ",".join(f"m{port}={url}" for port, url in peers.items())
    for port, url in peers.items():
        servers.start(
            port,
            f"{program('etcd')} --name=m{port} --initial-cluster={cluster} --listen-peer-urls={url} "
            f"--initial-advertise-peer-urls={url} --listen-client-urls=http://{LOCAL}:{port} "
            f"--advertise-client-urls=http://{LOCAL}:{port} --heartbeat-interval=50 --election-timeout=500",
        )

    def connect():
        return contextlib.closing(Gateway(LOCAL, ports[0], 2))

    def put(key):
        with connect() as db:
            return db.call("kv/put", key=json_base64(key), value=json_base64("mine"))

    def data():
        with connect() as db:
            return {key: kv for key, kv in all_keys(db)[1].items() if not key.startswith("splitbrain_")}

    for key in ("k0", "k1", "0"):
        wait_for(lambda key=key: put(key))
    servers.data, servers.system = data, f"{ADAPTERS}:MyEtcd"
    return servers


@pytest.fixture
def replicated_redis(servers):
    """The replica takes its data once, and then follows a port that never answers, so its reads are stale."""
    with socket.create_server((LOCAL, 0)) as silent:
        primary, replica = free_ports(2)
        server = f"{program('redis-server')} --bind {LOCAL} --save '' --repl-diskless-sync-delay 0"
        servers.start(primary, f"{server} --port {primary}")
        with redis.Redis(LOCAL, primary) as db, redis.Redis(LOCAL, replica) as copy:
            wait_for(lambda: db.mset({"k0": "mine", "k1": "mine", "0": "mine"}))
            servers.start(replica, f"{server} --port {replica} --replicaof {LOCAL} {primary}")
            wait_for(lambda: copy.get("k0"))
            copy.replicaof(LOCAL, silent.getsockname()[1])
            servers.data = lambda: {
                key: db.dump(key) for key in db.scan_iter() if not key.startswith(b"splitbrain_")
            }
            servers.system = f"{ADAPTERS}:ReplicaReads"
            yield servers


@pytest.fixture
def postgresql(servers, monkeypatch):
    (port,) = free_ports(1)
    binaries = Path(program("initdb", ":".join(DEBIAN_BIN_DIRECTORIES))).parent
    directory = servers.directory / str(port)
    directory.mkdir()
    directory.chmod(0o777)
    (directory / "password").write_text(PASSWORD)
    user = "setpriv --reuid=nobody --regid=nogroup --clear-groups " if os.geteuid() == 0 else ""
    initdb = f"{user}{binaries}/initdb -D db -U app --pwfile=password --auth=scram-sha-256 --no-sync"
    subprocess.run(shlex.split(initdb), cwd=directory, check=True, capture_output=True)
    servers.start(port, f"{user}{binaries}/postgres -D db -p {port} -h {LOCAL} -k '' -F")
    monkeypatch.setenv("PGPASSWORD", PASSWORD)

    def query(statement):
        with psycopg.connect(host=LOCAL, port=port, user="app", dbname="postgres", connect_timeout=2) as db:
            cursor = db.execute(statement)
            return cursor.fetchall() if cursor.description else True

    wait_for(
        lambda: query("create table kv (key text primary key, value jsonb); insert into kv values ('0', '7')")
    )
    servers.data, servers.system = lambda: query("select * from kv"), f"{ADAPTERS}:MyPostgreSQL"
    servers.query = query
    return servers


@pytest.fixture
def single_redis(servers):
    (port,) = free_ports(1)
    servers.start(port, f"{program('redis-server')} --bind {LOCAL} --port {port} --save ''")
    with redis.Redis(LOCAL, port) as servers.db:
        wait_for(servers.db.ping)
        yield servers


@pytest.fixture
def mysql(servers):
    (port,) = free_ports(1)
    server = f"{program('mysqld')} --no-defaults --user=root --datadir={servers.directory}/db"
    subprocess.run([*server.split(), "--initialize-insecure"], check=True, capture_output=True)
    servers.start(port, f"{server} --bind-address={LOCAL} --port={port} --socket=socket --mysqlx=OFF")
    with wait_for(lambda: pymysql.connect(host=LOCAL, port=port, user="root"), 60) as db:
        db.cursor().execute("create database app")
    return servers
