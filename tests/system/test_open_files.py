"""Our processes raise their soft limit on open files, and nodes do not inherit that."""

import json
import re
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from splitbrain.harness.clusters.docker import images
from splitbrain.harness.definition.config.availability import why_unavailable
from tests.support import file_store

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]

LOW_LIMIT, CLIENTS = 100, 120
ECHO = Path(__file__).parents[2] / "examples/maelstrom/echo.py"
SAY_LIMIT = 'echo "soft limit $(ulimit -Sn)" >&2'
ADAPTER = f"""
from file_store import FileStore

class Limited(FileStore):
    def start(self, node):
        return ["sh", "-c", {SAY_LIMIT!r} + '; exec "$@"', "sh", *super().start(node)]

    def leads(self, node):
        with open("commands.log", "a") as log:
            log.write(node.run("sh", "-c", 'echo "soft limit $(ulimit -Sn)"'))
        return super().leads(node)

class Roomy(FileStore):
    def start(self, node):
        return ["sh", "-c", 'ulimit -Sn 1000; exec "$@"', "sh", *super().start(node)]
"""
ONE_NODE = ("--system", "db.py:Limited", "--nodes", 1)


def under_low_limit(folder, *arguments):
    """Run a command of splitbrain, and return the directory of its valid run."""
    command = ["sh", "-c", f'ulimit -Sn {LOW_LIMIT} && exec "$@"', "sh", sys.executable, "-m", "splitbrain"]
    done = subprocess.run(
        [*command, *map(str, arguments)], cwd=folder, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return folder / "store/latest"


@pytest.fixture
def run(tmp_path):
    shutil.copy(file_store.__file__, tmp_path)
    (tmp_path / "db.py").write_text(ADAPTER)
    return partial(
        under_low_limit, tmp_path, "run", "--fault", "none", "--time-limit", 3, "--op-timeout", 10_000
    )


@pytest.fixture
def _local():
    if why := why_unavailable("local"):
        pytest.skip(why)


def limits_in(*logs):
    return {int(limit) for log in logs for limit in re.findall(r"soft limit (\d+)", log.read_text())}


def limits_of_nodes(run_dir):
    return limits_in(*run_dir.glob("nodes/*.log"))


@pytest.mark.usefixtures("_local")
@pytest.mark.parametrize("system", ["raft", "db.py:Roomy"], ids=["the harness", "the clients' process"])
def test_more_clients_than_the_limit_allows_files(run, system):
    run_dir = run(
        "--cluster", "local", "--system", system, "--nodes", 1, "--concurrency", CLIENTS, "--rate", 200
    )

    events = [json.loads(line) for line in (run_dir / "history.jsonl").read_text().splitlines()]
    assert len({event["process"] for event in events if event.get("type") == "ok"}) > LOW_LIMIT
    assert {event.get("error") for event in events} <= {None, "mismatch"}


@pytest.mark.usefixtures("_local")
def test_a_local_node_and_its_commands_have_the_limit_of_the_shell(run, tmp_path):
    assert limits_of_nodes(run("--cluster", "local", *ONE_NODE)) == {LOW_LIMIT}
    assert limits_in(tmp_path / "commands.log") == {LOW_LIMIT}


@pytest.mark.usefixtures("host_tracer")
def test_a_virtual_node_has_the_limit_of_the_tracer(run):
    assert limits_of_nodes(run("--cluster", "virtual", *ONE_NODE)) == {16_384}


def test_a_node_in_docker_has_the_limit_of_the_engine(run, engine):
    run_dir = run("--cluster", "docker", *ONE_NODE)

    expected = engine.containers.run(images.node_image(), ["-c", "ulimit -Sn"], entrypoint="sh", remove=True)
    assert limits_of_nodes(run_dir) == {int(expected)}


@pytest.mark.usefixtures("engine")
def test_a_service_has_the_limit_of_its_compose_file(run, tmp_path):
    service = {
        "image": images.node_image(),
        "ulimits": {"nofile": {"soft": 200, "hard": 400}},
        "command": ["sh", "-c", SAY_LIMIT.replace("$", "$$") + '; exec python3 -c "$$SERVER" 0.0.0.0 False'],
        "environment": {"SERVER": (tmp_path / "file_store.py").read_text()},
        "working_dir": "/tmp",
    }
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": {"db": service}}))

    run_dir = run("--cluster", "compose", "--file", "compose.yaml", "--system", "file_store.py:FileStore")

    assert limits_of_nodes(run_dir) == {200}


def test_a_maelstrom_node_has_the_limit_of_the_shell(tmp_path):
    program = tmp_path / "node"
    program.write_text(f"#!/bin/sh\n{SAY_LIMIT}\nexec {sys.executable} {ECHO}\n")
    program.chmod(0o755)

    run_dir = under_low_limit(
        tmp_path, "maelstrom", "test", "-w", "echo", "--bin", program, "--time-limit", 1
    )

    assert limits_of_nodes(run_dir) == {LOW_LIMIT}


@pytest.mark.long
def test_a_node_on_a_host_has_the_limit_of_its_login(run, ssh_hosts):
    hosts, (key, known_hosts), pool = ssh_hosts
    login = ("--node", hosts["n1"], "--ssh-key", key, "--ssh-known-hosts", known_hosts)

    run_dir = run("--cluster", "ssh", *login, *ONE_NODE)

    assert limits_of_nodes(run_dir) == {int(pool.run("n1", "ulimit -Sn"))}
