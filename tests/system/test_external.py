"""`--cluster external`, on servers that these tests start on loopback and that hold other data."""

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import psycopg
import pymysql
import pytest
import redis

from splitbrain.harness.config import addresses
from splitbrain.harness.systems.adapters.etcd_gateway import Gateway, all_keys, json_base64
from splitbrain.harness.systems.adapters.postgresql import DEBIAN_BIN_DIRECTORIES
from splitbrain.nemesis.live import custom
from tests import manual
from tests.support.external import members

pytestmark = [pytest.mark.system, pytest.mark.timeout(180)]

ADAPTERS = members.__file__
PASSWORD = "b7Qx2mVt9LpZ4wKe"
LOCAL = "127.0.0.1"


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
        self.directory, self.ports = directory, []

    def start(self, port, script):
        (self.directory / str(port)).mkdir(exist_ok=True)
        (self.directory / str(port) / "start").write_text(f"exec {script}")
        self.ports.append(port)
        members.start_server(self.directory / str(port))

    @property
    def nodes(self):
        return [word for port in self.ports for word in ("--node", f"{LOCAL}:{port}")]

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
            return {key: kv for key, kv in all_keys(db)[1].items() if not key.startswith('"splitbrain_')}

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


@pytest.mark.long
def test_etcd_is_valid_while_a_member_is_killed_and_restarted(etcd, cli, tmp_path):
    before = etcd.data()
    flags = (
        "--fault",
        "kill-member",
        "--fault-interval",
        "2",
        "--time-limit",
        "6",
        "--rate",
        "40",
        "--no-require-failover",
    )
    result = cli(
        *etcd.run(etcd.system, *flags, "--option", "scan=true", "--option", "delete=true"), cwd=tmp_path
    )
    assert result.returncode == 0, result
    assert any(file.read_text().count("etcd Version") > 1 for file in etcd.directory.glob("*/log"))
    assert wait_for(etcd.data) == before
    assert not (etcd.directory / "forbidden").exists()


def test_postgresql_passes_append_with_a_password_that_is_not_stored(postgresql, cli, tmp_path):
    (transcript,) = manual.transcripts("docs/external.md")
    command = transcript.command.replace(":5432", f":{postgresql.ports[0]}")
    result = cli(*shlex.split(command)[1:], cwd=tmp_path)
    assert result.returncode == 0, result
    headline, _, rest = result.stdout.partition("\n")
    transcript.assert_matches(f"{headline}\n{result.stderr}{rest}", any_numbers=True)
    stored = tmp_path / "store" / "latest"
    assert json.loads((stored / "plan.json").read_text())["config"]["rate_hz"] == 10
    prefix = json.loads((stored / "results.json").read_text())["facts"]["key_prefix"]
    assert f"the table {prefix}kv" in result.stderr
    assert postgresql.query(f"select * from {prefix}kv")
    assert postgresql.data() == [("0", 7)]
    assert PASSWORD not in result.stdout + result.stderr
    assert not [
        file for file in tmp_path.rglob("*") if file.is_file() and PASSWORD.encode() in file.read_bytes()
    ]


def test_a_stored_failure_replays_only_on_nodes_that_are_named_again(replicated_redis, cli, tmp_path):
    servers, before = replicated_redis, replicated_redis.data()
    result = cli(*servers.run(servers.system, "--time-limit", "1", "--rate", "100"), cwd=tmp_path)
    assert result.returncode == 1, result
    addresses._named.clear()
    for command in ("replay", "shrink"):
        refused = cli(command, "store/latest", cwd=tmp_path)
        assert (refused.returncode, " ".join(servers.nodes) in refused.stderr) == (254, True), refused
    assert cli("replay", "store/latest", *servers.nodes, cwd=tmp_path).returncode == 1
    assert servers.data() == before


@pytest.mark.long
def test_a_night_saves_a_stale_read_of_redis_and_it_replays(replicated_redis, cli, tmp_path):
    servers, before = replicated_redis, replicated_redis.data()
    suite = {
        "system": servers.system,
        "cluster": "external",
        "hosts": servers.nodes[1::2],
        "time_limit_s": 2,
        "recovery_s": 0.3,
    }
    lines = [
        "runs = 1",
        "[suites.cache]",
        *(f"{name} = {json.dumps(value)}" for name, value in suite.items()),
    ]
    (tmp_path / "splitbrain.toml").write_text("\n".join(lines))
    night = cli("nightly", "--jobs", "1", "--budget", "20s", cwd=tmp_path)
    assert night.returncode == 1, night
    (failure,) = tmp_path.glob("failures/*/failure.json")
    addresses._named.clear()
    replayed = cli("replay", failure.parent, cwd=tmp_path)
    assert replayed.returncode == 1, replayed
    (tmp_path / "splitbrain.toml").unlink()
    addresses._named.clear()
    assert cli("replay", failure.parent, cwd=tmp_path).returncode == 254
    assert servers.data() == before


@pytest.mark.long
def test_a_sweep_injects_no_fault_of_its_own(etcd, cli, tmp_path):
    before = etcd.data()
    flags = ("--system", "etcd", "--cluster", "external", "--time-limit", "3", "--recovery", "0.3")
    result = cli("sweep", *flags, *etcd.nodes, "--seeds", "2", "--jobs", "1", cwd=tmp_path)
    assert result.returncode == 0, result
    assert "concurrency only" in result.stdout + result.stderr
    with contextlib.closing(Gateway(LOCAL, etcd.ports[0], 2)) as db:
        assert db.call("kv/range", key=json_base64(""), revision=1), "nothing was compacted"
    assert etcd.data() == before


@pytest.mark.long
@pytest.mark.parametrize("name", ["etcd", "replicated_redis"])
def test_verify_skips_the_steps_that_need_a_built_in_fault(name, request, cli, tmp_path):
    servers = request.getfixturevalue(name)
    before, system = servers.data(), name.removeprefix("replicated_")
    result = cli("verify", system, "--cluster", "external", *servers.nodes, "--json", cwd=tmp_path)
    results = [finding["result"] for finding in json.loads(result.stdout.splitlines()[-1])["findings"]]
    assert (result.returncode, set(results[:-1]), results[-1]) == (2, {"ok"}, "unknown"), result
    assert servers.data() == before


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "workload"),
    [*(("etcd", name) for name in ("unique-ids", "bank", "watch", "wr")), ("replicated_redis", "unique-ids")],
)
def test_derived_keys_have_the_prefix(name, workload, request, cli, tmp_path):
    servers = request.getfixturevalue(name)
    before, flags = servers.data(), ("--workload", workload, "--time-limit", "2", "--rate", "30")
    result = cli(*servers.run(name.removeprefix("replicated_"), *flags), cwd=tmp_path)
    assert result.returncode == 0, result
    assert servers.data() == before


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "number"),
    [
        ("replicated_redis", signal.SIGTERM),
        ("replicated_redis", signal.SIGKILL),
        ("etcd", signal.SIGTERM),
        ("postgresql", signal.SIGTERM),
    ],
)
def test_a_signal_in_the_middle_of_a_fault_undoes_it(name, number, request, tmp_path):
    servers = request.getfixturevalue(name)
    before, frozen = servers.data(), servers.directory / "frozen"
    flags = [
        "--fault",
        "freeze",
        "--fault-interval",
        "1",
        "--fault-length",
        "4",
        "--time-limit",
        "60",
        "--keep-going",
    ]
    flags += ["--system-option", "role=app"] if name == "postgresql" else []
    command = [sys.executable, "-m", "splitbrain", *servers.run(servers.system, *flags)]
    with subprocess.Popen(command, cwd=tmp_path) as run:
        try:
            wait_for(lambda: frozen.exists() or run.poll() is not None, 50)
            assert run.poll() is None
        finally:
            run.send_signal(number)
    assert run.returncode != 0
    wait_for(lambda: not frozen.exists(), 15 if number == signal.SIGKILL else 0)
    assert servers.data() == before


@pytest.mark.long
def test_a_failed_undo_names_the_command_that_undoes_it(replicated_redis, cli, tmp_path, monkeypatch):
    servers = replicated_redis
    monkeypatch.setattr(custom, "SETTLE_S_MAX", 0.5)
    (servers.directory / "stuck").touch()
    flags = ("--fault", "freeze", "--fault-interval", "1", "--time-limit", "4", "--workload", "unique-ids")
    result = cli(*servers.run(servers.system, *flags, "--system-option", "ready_timeout_s=3"), cwd=tmp_path)
    assert result.returncode != 0, result
    command = re.search(r"undo it by hand: (.*)", (tmp_path / "store/latest/report.txt").read_text())[1]
    (servers.directory / "stuck").unlink()
    assert (servers.directory / "frozen").exists()
    subprocess.run(shlex.split(command), check=True)
    assert not (servers.directory / "frozen").exists()


@pytest.fixture
def certificate(servers):
    """Return the files of a self-signed certificate for loopback, and of its key."""
    file, key = servers.directory / "cert.pem", servers.directory / "key.pem"
    request = f"req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:{LOCAL}"
    subprocess.run(
        [program("openssl"), *request.split(), "-out", file, "-keyout", key], check=True, capture_output=True
    )
    return file, key


def assert_logs_in(servers, system, options, cli, tmp_path, monkeypatch):
    monkeypatch.setenv("LOGIN", PASSWORD)
    flags = [word for option in options for word in ("--system-option", option)]
    result = cli(*servers.run(system, *flags, "--time-limit", "3", "--rate", "30"), cwd=tmp_path)
    assert result.returncode == 0, result
    assert not [
        file for file in tmp_path.rglob("*") if file.is_file() and PASSWORD.encode() in file.read_bytes()
    ]


@pytest.mark.long
def test_redis_with_tls_and_a_password(servers, certificate, cli, tmp_path, monkeypatch):
    (port,), (file, key) = free_ports(1), certificate
    tls = f"--port 0 --tls-port {port} --tls-cert-file {file} --tls-key-file {key} --tls-auth-clients no"
    servers.start(port, f"{program('redis-server')} --bind {LOCAL} --save '' {tls} --requirepass {PASSWORD}")
    assert_logs_in(
        servers, "redis", ["password=env:LOGIN", f"tls_ca_file={file}"], cli, tmp_path, monkeypatch
    )


@pytest.mark.long
def test_etcd_with_tls_and_a_password(servers, certificate, cli, tmp_path, monkeypatch):
    (port, peer), (file, key) = free_ports(2), certificate
    url, peer_url = f"https://{LOCAL}:{port}", f"http://{LOCAL}:{peer}"
    servers.start(
        port,
        f"{program('etcd')} --listen-client-urls={url} --advertise-client-urls={url} --listen-peer-urls={peer_url} "
        f"--initial-advertise-peer-urls={peer_url} --initial-cluster=default={peer_url} --cert-file={file} "
        f"--key-file={key} --bcrypt-cost=4",
    )
    with contextlib.closing(Gateway(LOCAL, port, 5, tls=ssl.create_default_context(cafile=file))) as db:
        wait_for(lambda: db.ask("POST", "/v3/auth/user/add", {"name": "root", "password": PASSWORD}), 8)
        db.call("auth/user/grant", user="root", role="root")
        db.call("auth/enable")
    options = ["etcd_user=root", "etcd_password=env:LOGIN", f"tls_ca_file={file}"]
    assert_logs_in(servers, "etcd", options, cli, tmp_path, monkeypatch)


@pytest.mark.long
def test_mysql_with_tls_and_a_password_gets_its_own_table(servers, certificate, cli, tmp_path, monkeypatch):
    (port,), (file, key) = free_ports(1), certificate
    mysqld = program(
        "mysqld", f"{Path(__file__).parents[2]}/build/servers/mysql-server/bin:{os.environ['PATH']}"
    )
    server = f"{mysqld} --no-defaults --user=root --datadir={servers.directory}/db"
    subprocess.run([*server.split(), "--initialize-insecure"], check=True, capture_output=True)
    network = (
        f"--bind-address={LOCAL} --port={port} --socket=socket --mysqlx=OFF --ssl-cert={file} --ssl-key={key}"
    )
    servers.start(port, f"{server} {network}")
    with wait_for(lambda: pymysql.connect(host=LOCAL, port=port, user="root", autocommit=True), 60) as db:
        cursor = db.cursor()
        cursor.execute("create database app")
        cursor.execute("create user app identified by %s require ssl", [PASSWORD])
        cursor.execute("grant all on app.* to app")
        options = ["role=app", "password=env:LOGIN", "database=app", f"tls_ca_file={file}"]
        assert_logs_in(servers, "mysql", options, cli, tmp_path, monkeypatch)
        cursor.execute("show tables in app")
        ((table,),) = cursor.fetchall()
    assert re.fullmatch(r"splitbrain_\w+_kv", table)
