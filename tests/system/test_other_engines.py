"""Everything works through the Docker API alone: as a Mac, with an engine that sees none of our files or processes."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.clusters.docker import images
from splitbrain.harness.commands.doctor import _needs_of
from splitbrain.nemesis.plan.kinds import FAULTS
from tests.system.second_engine import TLS_ADDRESS, SecondEngine

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]

ROOT = Path(__file__).parents[2]
SHORT = ("--time-limit", "6", "--rate", "20", "--failover", "1", "--restart", "1", "--seed", "1")
KV = ("run", "--system", "kv.py:Kv", "--nodes", "1", "--cluster", "docker", *SHORT)
SERVER = """
import json, os, socket, sys, time
from settings import PORT
log = open("log", "a+")
log.seek(0)
data = dict(json.loads(line) for line in log if line.endswith("]\\n"))
listener = socket.create_server(("", PORT))
while True:
    with listener.accept()[0] as client:
        key, *value = json.loads(client.recv(999) or "[0]")
        time.time()
        if value:
            print("\\n" + json.dumps([key, *value]), file=log, flush=True)
            if "True" in sys.argv:
                os.fsync(log)
            data[key] = value[0]
        client.send(json.dumps(data.get(key)).encode())
"""
ADAPTER = """
import json, pathlib, socket, sys
import splitbrain

class Kv(splitbrain.System):
    port, syncs, program = 7000, True, ""

    def start(self, node):
        return [self.program or sys.executable, str(pathlib.Path(__file__).with_name("server.py")), str(self.syncs)]

    def connect(self, node, timeout_s):
        socket.create_connection((node.address, self.port), timeout_s).close()
        return (node.address, self.port), timeout_s

    def read(self, db, *request):
        with socket.create_connection(*db) as server:
            server.send(json.dumps(request).encode())
            return json.loads(server.recv(999))

    def write(self, db, key, value):
        self.read(db, key, value)

    @splitbrain.fault()
    def note(self, node):
        assert node.run("echo", "hello").strip() == "hello"
"""
COMPOSE = f"""
services:
  store:
    image: {images.BASE}
    command: [python3, /code/server.py]
    environment: {{PYTHONPATH: /run/secrets}}
    expose: ["7000"]
    working_dir: /data
    volumes: ["./server.py:/code/server.py:ro", "./data:/data"]
    secrets: [settings.py]
secrets:
  settings.py: {{file: settings.py}}
"""


@pytest.fixture(scope="module")
def other(engine):
    if os.geteuid() or not shutil.which("dockerd") or images.why_unusable(engine, images.BASE):
        pytest.skip("a second engine needs root, dockerd and `.ci/prepare images`")
    with SecondEngine() as second:
        second.start()
        second.client.images.load(engine.api.get_image(images.BASE))
        yield second


@pytest.fixture
def mac(other, tmp_path):
    """Run a command in a small project, require its exit code, and return its output."""
    files = {"kv.py": ADAPTER, "server.py": SERVER, "settings.py": "PORT = 7000", "compose.yaml": COMPOSE}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "data").mkdir()
    machine = {"DOCKER_HOST": other.address, "PYTHONPATH": str(Path(__file__).with_name("as_mac"))}

    def run(*arguments, codes=(0,), prefix=(), **variables):
        done = subprocess.run(
            [*prefix, sys.executable, "-m", "splitbrain", *arguments], cwd=tmp_path, text=True, check=False,
            env=os.environ | machine | variables, capture_output=True, timeout=800,
        )  # fmt: skip
        output = done.stderr + done.stdout
        assert done.returncode in codes, output
        assert "PYTHONPATH" in variables or not re.search(
            "apt-get|(give|use|with) --cluster (virtual|local)", output
        )
        assert other.resources() == []
        return output

    if images.why_unusable(other.client):
        run("images", "build")
    return run


def fault_events(project):
    return json.loads((project / "store/latest/results.json").read_text())["fault_events"]


def confirmed(project):
    return {event["kind"] for event in fault_events(project) if event["proof"] == "proved"}


def test_the_command_of_make_docker_is_valid(mac, tmp_path):
    command = re.search(r"splitbrain (run --cluster docker .*) \$", (ROOT / "Makefile").read_text())[1]
    mac(*command.split(), "--seed", "1", "--time-limit", "12")
    assert confirmed(tmp_path) >= {"partition", "latency"}


def test_a_store_that_never_syncs_fails_under_power_losses(mac, tmp_path):
    """Half of the lost keys are overwritten before a client reads them, so many must be written before the loss."""
    loss = {"fault": "power-loss", "aim": "all", "nodes": ["n1"]}
    (tmp_path / "loss.json").write_text(json.dumps([{"start_ms": 2000, "stop_ms": 2500, "fault": loss}]))
    options = ("--fault", "none", "--fault-plan", "loss.json", "--keys", "40", "--rate", "100")
    output = mac(*KV, *options, "--system-option", "syncs=false", codes=[1])
    assert re.search("the power loss of n1 at .* discarded", output)


def test_a_store_that_syncs_passes_with_programs_of_this_machine(mac, tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/serve").write_text('#!/bin/sh\nexec python3 "$@"\n')
    (tmp_path / "bin/serve").chmod(0o700)
    programs = ("--binaries", "bin", "--system-option", "program=serve")
    mac(*KV, *programs, "--fault", "power-loss", "--fault", "clock", "--time-limit", "12")
    assert confirmed(tmp_path) == {"power-loss", "clock"}


def test_a_gitlab_job_has_tls_and_no_docker_command(mac, other, tmp_path):
    (tmp_path / "data/sh").symlink_to("/bin/sh")
    mac(
        *KV, "--fault", "note", prefix=other.in_its_network, PYTHONPATH="", PATH=str(tmp_path / "data"),
        DOCKER_HOST=TLS_ADDRESS, DOCKER_TLS_VERIFY="1", DOCKER_CERT_PATH=str(other.folder),
        REQUESTS_CA_BUNDLE="/etc/ssl/certs/ca-certificates.crt",
    )  # fmt: skip


def test_compose_copies_the_mounts_that_the_engine_does_not_see(mac, other, tmp_path):
    # The user's own `compose up` has left an empty directory on the engine's machine.
    other.client.containers.run(images.BASE, ["true"], volumes=[f"{tmp_path}/server.py:/mnt"], remove=True)
    output = mac(
        "run",
        "--system",
        "kv.py:Kv",
        "--cluster",
        "compose",
        "--file",
        "compose.yaml",
        *SHORT,
        "--fault",
        "note",
    )
    assert "\nVALID" in output


@pytest.mark.long
def test_the_night_that_init_writes_for_compose_leaves_nothing(mac):
    mac("init", "--compose", "compose.yaml")
    mac("nightly", "deployment.toml", "--budget", "90s")
    assert "nothing was left behind" in mac("doctor", "--heal")


@pytest.mark.long
def test_the_tutorial_leads_to_its_failure(mac, tmp_path):
    shutil.copy(ROOT / "examples/tinyraft/tinyraft.py", tmp_path)
    next_step = mac("init", "tiny").rpartition("run: splitbrain ")[2].split()
    adapter = re.search(r"```python\n(.*?)```", (ROOT / "docs/tutorial.md").read_text(), re.DOTALL)[1]
    (tmp_path / "tiny.py").write_text(adapter)
    sweep = ("sweep", "--system", "tiny.py:Tiny", "--nodes", "3", "--fail-fast", "--cluster")
    assert "use --cluster docker" in mac(*sweep, "virtual", codes=[255])
    mac(*next_step)
    assert "stale read" in mac(*sweep, "docker", codes=[1])


@pytest.mark.long
def test_each_mechanism_of_a_fault_is_confirmed_or_refused(mac, tmp_path):
    """Kinds that need the same capabilities differ only in their plans, so one of them stands for all."""
    faults = json.loads(mac("doctor", "--cluster", "docker", "--json"))["clusters"]["docker"]["faults"]
    refused = [kind for kind in FAULTS if not faults[kind]["can"]]
    assert refused == ["timer-drift", "misdirected-write"]  # as with a local engine
    for kind in refused:
        assert "does not support" in mac("run", "--cluster", "docker", "--fault", kind, codes=[254])
    pending = [*{_needs_of(kind): kind for kind in reversed(FAULTS) if faults[kind]["can"]}.values()][::-1]
    for seed in range(12):
        if kinds := pending[:7]:
            options = [f"--fault={kind}" for kind in kinds]
            # A damaged or lying disk may well break the store.
            mac(
                "run",
                "--cluster=docker",
                "--nodes=3",
                "--rate=20",
                "--time-limit=20",
                f"--seed={seed}",
                *options,
                codes=[0, 1, 2],
            )
            assert not [event for event in fault_events(tmp_path) if event["proof"] == "refuted"]
            pending = pending[7:] + [kind for kind in kinds if kind not in confirmed(tmp_path)]
    assert pending == []
