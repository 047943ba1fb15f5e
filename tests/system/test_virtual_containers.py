"""Compose files and ordinary images on the virtual cluster. Docker is the oracle for what a container sees."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from splitbrain.harness.clusters.docker import images
from tests.support.image_archives import accounts, entry, programs, write_archive

pytestmark = [pytest.mark.system, pytest.mark.timeout(900), pytest.mark.usefixtures("host_tracer")]

ROOT = Path(__file__).parents[2]
POSTGRES = max(Path("/usr/lib/postgresql").glob("*"), default=None)
ADAPTER = """
import socket, splitbrain

class Probed(splitbrain.System):
    port = 7000
    def connect(self, node, timeout_s):
        return node.address
    def add(self, address, key, element):
        self.ask(address, element)
    def elements(self, address, key):
        return eval(self.ask(address, ""))
    def ask(self, address, text):
        with socket.create_connection((address, self.port), 1) as link:
            link.sendall(f"{text}\\n".encode())
            return link.makefile().readline() or 1 / 0
"""
PROBE = """
import os, socket, sys

def attempt(call, *arguments):
    try:
        return call(*arguments)
    except OSError as error:
        return type(error).__name__

def write(path):
    with open(path, "a") as file:
        return file.write("x")

def describe(path):
    status = os.stat(path)
    return status.st_uid, status.st_gid, oct(status.st_mode)

print("seen", sys.argv[1:], os.getcwd(), socket.gethostname(), os.getuid(), os.getgid(), sorted(os.getgroups()))
print("seen", [os.environ.get(name) for name in ("PRICE", "FROM_FILE", "UNSET", "HOME", "HOSTNAME")])
print("seen", {name: attempt(lambda: len({one[4][0] for one in socket.getaddrinfo(name, 1)})) for name in (
    "replica", "nickname", "probe-host", "hidden", "job", "outside", "NickName.", "replica.splitbrain-test-front")})
peer = socket.gethostbyname("single")
print("seen", socket.getfqdn(), "single" in socket.gethostbyaddr(peer)[0], os.listxattr("/etc/passwd"))
print("seen", attempt(socket.gethostbyname, "linked") == attempt(socket.gethostbyname, "single"))
print("seen", {path: attempt(write, path) for path in (
    "/etc/x", "/shared/x", "/shared/done", "/bound/file", "/fixed/file", "/scratch/x", "/dev/shm/x", "/filled/x")})
print("seen", [attempt(describe, path) for path in ("/shared/done", "/filled", "/scratch/x", "/etc/shadow", "/tmp")])
print("seen", open("/run/secrets/token").read(), attempt(open, "/etc/shadow"), flush=True)
listener, elements = socket.create_server(("", 7000)), []
while True:
    with listener.accept()[0] as link:
        elements += map(int, link.makefile().readline().split())
        attempt(link.sendall, f"{elements}\\n".encode())
"""
COMPOSE = """
x-base: &base {image: %s, init: true, dns: 127.0.0.1, command: sleep 999}
services:
  job:
    <<: *base
    command: sh -c 'sleep 1; touch /shared/done; chown 33:33 /shared/done'
    volumes: ["shared:/shared"]
  replica:
    <<: *base
    deploy: {replicas: 2}
    command: sh -c 'touch /tmp/up; exec sleep 999'
    healthcheck: {test: 'test -e /tmp/up && test -n "$$HOSTNAME"', interval: 1s}
    networks: {default: {aliases: [nickname]}}
  single: *base
  hidden:
    <<: *base
    networks: [other]
  probe:
    <<: *base
    entrypoint: python3 /probe.py
    command: "'two words' $$HOME"
    working_dir: /new/folder
    hostname: probe-host
    domainname: example.test
    security_opt: ["no-new-privileges:true"]
    cap_drop: [ALL]
    user: www-data
    group_add: ["50"]
    environment: ["PRICE=5$$", UNSET]
    env_file: variables.env
    extra_hosts: ["outside:127.0.0.5"]
    links: ["single:linked"]
    tmpfs: /scratch
    secrets: [token]
    volumes: ["./probe.py:/probe.py:ro", "shared:/shared", "./bound:/bound", "./bound:/fixed:ro", /filled]
    depends_on: {job: {condition: service_completed_successfully}, replica: {condition: service_healthy}}
networks: {other: {}, default: {name: splitbrain-test-front}}
volumes: {shared: {}}
secrets: {token: {file: token.txt}}
"""
POSTGRES_ENTRY_POINT = """#!/bin/sh -e
if [ "$(id -u)" = 0 ]; then
  mkdir -p "$PGDATA" /run/postgresql
  chown -R app "$PGDATA" /run/postgresql
  chmod 700 "$PGDATA"
  exec setpriv --reuid app --regid app --init-groups "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  initdb --username app --auth-local peer --auth-host trust --locale C --encoding UTF8
  echo "host all all all trust" >>"$PGDATA/pg_hba.conf"
  pg_ctl -w -o "-c listen_addresses= -k /run/postgresql" start
  psql -h /run/postgresql -d postgres -c "create role postgres superuser login"
  pg_ctl -w -m fast stop
fi
[ -s "$PGDATA/postmaster.pid" ] || rm -f "$PGDATA/postmaster.pid"
exec "$@"
"""
POSTGRES_ADAPTER = """
import splitbrain
from splitbrain.harness.systems.adapters.postgresql import PostgreSQL

class InImage(PostgreSQL):
    start, prepare, user = splitbrain.System.start, splitbrain.System.prepare, ""
"""


@pytest.fixture
def run(cli, tmp_path):
    def run_with(*options):
        done = cli("run", "--seed", 1, *options, cwd=tmp_path)
        assert done.returncode < 3, done.stderr
        return json.loads((tmp_path / "store/latest/results.json").read_text()) | {"report": done.stdout}

    return run_with


@pytest.fixture
def probed(tmp_path):
    files = {"compose.yaml": COMPOSE % images.BASE, "probe.py": PROBE, "db.py": ADAPTER, "token.txt": "text"}
    (tmp_path / "bound").mkdir()
    for name, text in (files | {"variables.env": "FROM_FILE=yes\n", "bound/file": ""}).items():
        (tmp_path / name).write_text(text)
    (tmp_path / "bound/file").chmod(0o666)
    load = (
        "--workload",
        "set",
        "--keys",
        1,
        "--fault",
        "none",
        "--time-limit",
        1,
        "--recovery",
        0,
        "--settle",
        0,
    )
    return ("--system", "db.py:Probed", "--file", "compose.yaml", *load)


STANDBY_AND_TOOLBOX = """
x-base: &base {image: %(image)s, init: true, dns: 127.0.0.1, volumes: ["./store.py:/store.py:ro"], working_dir: /tmp}
services:
  primary: {<<: *base, command: python3 /store.py %(bugs)s primary primary standby}
  standby: {<<: *base, command: python3 /store.py %(bugs)s standby primary standby}
  toolbox: {<<: *base, command: sleep 999}
"""
TOLERANT_ADAPTER = """
from adapters import *

class Db(DiscoversPrimary, Registers):
    start, connect, restart_s = splitbrain.System.start, Base.connect, 1

    def leads(self, node):
        return node.name != "toolbox" and super().leads(node)
"""


@pytest.mark.usefixtures("engine")
@pytest.mark.parametrize("cluster", ["virtual", pytest.param("compose", marks=pytest.mark.long)])
@pytest.mark.parametrize(("bugs", "valid"), [("none", True), ("detached", "unknown")])
def test_an_idle_service_is_named_and_only_a_dead_standby_costs_the_pass(run, tmp_path, cluster, bugs, valid):
    for name in ("store.py", "adapters.py"):
        shutil.copy(ROOT / "tests/support/matrix" / name, tmp_path)
    (tmp_path / "db.py").write_text(TOLERANT_ADAPTER)
    (tmp_path / "compose.yaml").write_text(STANDBY_AND_TOOLBOX % {"image": images.BASE, "bugs": bugs})
    load = ("--fault", "none", "--time-limit", 2, "--rate", 20)
    results = run("--system", "db.py:Db", "--file", "compose.yaml", "--cluster", cluster, *load)
    assert results["valid"] == valid, results["report"]
    assert "toolbox (" in results["report"]
    assert "with toolbox" not in results["report"]


@pytest.mark.usefixtures("engine")
def test_a_container_sees_what_it_would_under_docker(run, probed, tmp_path):
    seen = {}
    for cluster in ("virtual", "compose"):
        results = run(*probed, "--cluster", cluster)
        assert (results["valid"], (tmp_path / "bound/file").read_text()) == (True, ""), results["report"]
        log = (tmp_path / "store/latest/nodes/probe.log").read_text()
        seen[cluster] = (
            [line for line in log.splitlines() if line.startswith("seen")],
            results["facts"]["services"],
        )
    assert len(seen["compose"][0]) == 8
    assert seen["virtual"] == seen["compose"]


@pytest.mark.usefixtures("engine")
@pytest.mark.parametrize(
    ("old", "new", "code", "message"),
    [
        ("hostname: probe-host", "privileged: true", 254, "the service probe uses privileged"),
        ("{shared: {}}", "{shared: {external: true}}", 254, "external of the volume shared"),
        ("./bound:/bound", "/dev/null:/bound", 254, "neither a file nor a directory"),
        ("test -e /tmp/up", "false", 255, "waited for replica-1, but its health check failed"),
        ("touch /shared/done;", "echo broken; exit 3;", 255, "ended with exit code 3, last output: broken"),
    ],
)
def test_a_deployment_that_cannot_run_is_rejected_by_name(cli, probed, tmp_path, old, new, code, message):
    (tmp_path / "compose.yaml").write_text((COMPOSE % images.BASE).replace(old, new))
    done = cli("run", *probed, "--cluster", "virtual", cwd=tmp_path)
    assert (done.returncode, message in done.stderr) == (code, True), done


@pytest.mark.long
@pytest.mark.usefixtures("engine")
def test_the_example_restarts_its_worker_and_replays_exactly(run, cli, tmp_path, monkeypatch):
    monkeypatch.setenv("IMAGE", images.BASE)
    monkeypatch.setenv("BOOKING", "atomic")
    short = ("--time-limit", 6, "--rate", 5, "--recovery", 0, "--restart", 1, "--fault", "stop:db")
    results = run(
        "--config", ROOT / "examples/orders/orders.toml", "--cluster", "virtual", "--store", "store", *short
    )
    assert (results["valid"], list(results["facts"]["restarts_by_policy"])) == (True, ["worker"]), results[
        "report"
    ]
    assert "byte for byte the same" in cli("replay", "latest", cwd=tmp_path).stdout


@pytest.mark.long
@pytest.mark.usefixtures("engine")
def test_a_failure_moves_to_docker_and_back_with_its_image(run, cli, tmp_path, engine):
    shutil.copy(ROOT / "tests/support/one_register.py", tmp_path)
    subprocess.run(
        ["cc", "-static", "-o", tmp_path / "server", ROOT / "tests/support/one_register.c"], check=True
    )
    script = "#!/bin/sh\nrm -f state; exec /bin/server\n"  # it forgets its value at each start
    files = [entry("bin/server", (tmp_path / "server").read_bytes()), entry(f"{tmp_path}/server", script)]
    write_archive(
        tmp_path / "db.tar",
        [entry("tmp"), *files, *programs("sh", "rm")],
        tag=(tag := f"splitbrain-test-moved:{os.getpid()}"),
    )
    (tmp_path / "server").unlink()
    load = (
        "--keys",
        1,
        "--ops-per-key",
        9999,
        "--time-limit",
        6,
        "--rate",
        20,
        "--option",
        "reads=90",
        "--fault",
        "kill",
    )
    assert (
        run("--system", "one_register.py:OneRegister", "--cluster", "virtual", "--image", "db.tar", *load)[
            "valid"
        ]
        is False
    )
    try:
        for cluster in ("docker", "virtual"):
            done = cli("replay", "latest", "--cluster", cluster, cwd=tmp_path)
            assert (done.returncode, "the failure was reproduced" in done.stdout) == (1, True), done
    finally:
        for image in engine.images.list(tag):
            image.remove()


def test_a_musl_image_replays_exactly(run, cli, tmp_path):
    if shutil.which("musl-gcc") is None:
        pytest.skip("no musl; on Debian: apt-get install musl-tools")
    shutil.copy(ROOT / "tests/support/one_register.py", tmp_path)
    subprocess.run(["musl-gcc", "-o", tmp_path / "server", ROOT / "tests/support/one_register.c"], check=True)
    loader = "lib/ld-musl-x86_64.so.1"
    files = [
        entry(loader, Path("/", loader).read_bytes()),
        entry(f"{tmp_path}/server", (tmp_path / "server").read_bytes()),
    ]
    write_archive(tmp_path / "musl.tar", files)
    (tmp_path / "server").unlink()
    load = ("--keys", 1, "--ops-per-key", 9999, "--time-limit", 4, "--rate", 20, "--fault", "failpoint")
    results = run(
        "--system", "one_register.py:OneRegister", "--cluster", "virtual", "--image", "musl.tar", *load
    )
    assert results["valid"] is True, results["report"]
    assert "byte for byte the same" in cli("replay", "latest", cwd=tmp_path).stdout


@pytest.mark.long
def test_postgresql_survives_power_losses_behind_an_entry_point_that_drops_root(run, cli, tmp_path):
    if POSTGRES is None:
        pytest.skip("no PostgreSQL; on Debian: apt-get install postgresql")
    own = [POSTGRES / "bin" / name for name in ("postgres", "initdb", "pg_ctl", "psql")]
    own += [POSTGRES / "lib" / name for name in ("plpgsql.so", "dict_snowball.so")]
    own += filter(Path.is_file, Path("/usr/share/postgresql", POSTGRES.name).rglob("*"))
    tools = programs("sh", "id", "mkdir", "chown", "chmod", "rm", "setpriv", *map(str, own[:4]))
    files = [entry(str(file), file.read_bytes()) for file in own]
    files += [
        entry("start", POSTGRES_ENTRY_POINT),
        entry("usr/share/zoneinfo"),
        entry("var/run", link="/run"),
        *accounts(),
    ]
    write_archive(
        tmp_path / "postgres.tar", tools, files, Entrypoint=["/start"], Cmd=["postgres", "-c", "listen_addresses=*"],
        Env=[f"PATH={POSTGRES}/bin{os.pathsep}/bin", "PGDATA=/var/lib/data"], Volumes={"/var/lib/data": {}},
    )  # fmt: skip
    (tmp_path / "db.py").write_text(POSTGRES_ADAPTER)
    load = (
        "--nodes",
        1,
        "--time-limit",
        15,
        "--rate",
        10,
        "--restart",
        1,
        "--fault",
        "power-loss",
        "--fault",
        "kill",
    )
    results = run("--system", "db.py:InImage", "--cluster", "virtual", "--image", "postgres.tar", *load)
    assert (results["valid"], bool(results["checks"]["disk"]["losses"])) == (True, True), results["report"]
    assert "byte for byte the same" in cli("replay", "latest", cwd=tmp_path).stdout
