"""The transcript in docker/README.md: five nodes behind the load balancer, and the leader killed."""

import json
import os
import re
import shutil
import socket
import subprocess
import uuid
from contextlib import closing
from pathlib import Path

import pytest

from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.engine import connect_engine
from splitbrain.harness.errors import SetupError

pytestmark = [pytest.mark.system, pytest.mark.exclusive, pytest.mark.timeout(600)]

ROOT = Path(__file__).parents[2]
MARK = "<!-- tests/system/test_compose.py performs this and compares -->"
PORTS = range(8000, 8006)


def transcript():
    """Commands, each with what it is to print."""
    block = (ROOT / "docker" / "README.md").read_text().partition(MARK)[2].split("```")[1]
    steps = []
    for line in block.splitlines()[1:]:
        if line.startswith("$ "):
            steps.append((line[2:], []))
        else:
            steps[-1][1].append(line)
    return steps


@pytest.fixture
def environment():
    if shutil.which("docker-compose") is None or shutil.which("curl") is None:
        pytest.skip("no docker-compose or no curl; on Debian: apt-get install docker-compose curl")
    try:
        with closing(connect_engine()) as client:
            missing = [images.why_unusable(client, name) for name in (None, images.IMAGE, images.LB_IMAGE)]
    except SetupError as error:
        pytest.skip(str(error))
    if any(missing):
        pytest.skip("; ".join(filter(None, missing)))
    for port in PORTS:
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                pytest.skip(f"port {port} of this machine is in use")
    named = os.environ | {"COMPOSE_PROJECT_NAME": f"splitbrain{uuid.uuid4().hex[:8]}"}
    yield named
    subprocess.run(
        ["docker-compose", "-f", "docker/compose.yaml", "down", "-v", "-t", "0"],
        cwd=ROOT, env=named, check=False, capture_output=True,
    )  # fmt: skip


def performed(steps, environment):
    """What was printed otherwise than it stands there, with its command; and who led."""
    differences, leaders = [], []
    with subprocess.Popen(
        ["bash"], cwd=ROOT, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as shell:
        for command, expected in steps:
            if command.startswith("splitbrain images build"):
                continue  # they are there: the fixture has looked
            shell.stdin.write(f"{command} 2>/dev/null; echo; echo END\n")
            shell.stdin.flush()
            said = []
            while not (line := shell.stdout.readline()).startswith("END"):
                assert line, f"bash ended at {command}"
                said += [line.strip()] if line.strip() else []
            leaders += [line for line in said if re.fullmatch("n[1-5]", line)]
            unnamed = [[re.sub(r"^n[1-5]$", "nX", line) for line in lines] for lines in (said, expected)]
            if expected and unnamed[0] != unnamed[1]:
                differences.append((command, said))
    return differences, leaders


def test_the_transcript_of_the_readme(environment, until_all_was_seen):
    """On a busy machine nobody may lead just when it is asked; then it is performed once more."""
    steps = transcript()
    assert [command.split()[0] for command, _ in steps].count("curl") == 3

    def seen(outcome):
        differences, leaders = outcome
        print(differences)
        return {
            "as it stands there": not differences,
            "another one leads after the first was killed": len(set(leaders)) == 2,
        }

    until_all_was_seen(
        lambda: performed(steps, environment),
        seen,
        random="an election can be in progress at the instant at which the transcript asks for the leader",
    )


def test_others_whose_folder_has_the_same_name_do_not_remove_it(environment, tmp_path):
    """Compose calls a project by its folder if nothing else names it, and takes what it does not know for orphans."""
    ours, theirs = tmp_path / "docker", tmp_path / "other" / "docker"
    shutil.copytree(ROOT / "docker", ours)
    named, name = (ours / ".env").read_text(), environment.pop("COMPOSE_PROJECT_NAME")
    (ours / ".env").write_text(named.replace("=splitbrain", f"={name}"))
    theirs.mkdir(parents=True)
    (theirs / "docker-compose.yml").write_text("version: '3.7'\nservices: {web: {image: splitbrain-node}}\n")

    def compose(directory, *arguments):
        argv = ["docker-compose", *arguments]
        return subprocess.run(
            argv, cwd=directory, env=environment, check=True, capture_output=True, text=True
        )

    file = ("-f", "docker/compose.yaml")
    compose(tmp_path, *file, "up", "--no-start", "n1")
    try:
        compose(theirs, "down", "--remove-orphans")
        assert compose(tmp_path, *file, "ps", "-q", "n1").stdout.strip()
    finally:
        compose(tmp_path, *file, "down", "-v")


def started(environment):
    """Start the cluster, and return a function that requests the key k1 on a port until the response is no error."""

    def output_of(*argv):
        return subprocess.run(
            argv, cwd=ROOT, env=environment, check=True, capture_output=True, text=True
        ).stdout

    def request(port, *options):
        retries = ("--retry", "60", "--retry-delay", "1", "--retry-all-errors")
        return json.loads(output_of("curl", "-sf", *retries, *options, f"http://127.0.0.1:{port}/v1/keys/k1"))

    output_of("docker-compose", "-f", "docker/compose.yaml", "up", "-d")
    return request


def test_every_port_takes_a_write(environment):
    """The load balancer can pick a follower too. `curl -f` would take its redirect for a success."""
    request = started(environment)
    for port in PORTS:
        request(port, "-X", "PUT", "-d", str(port))
        assert request(8000)["value"] == port


def test_runs_on_running_containers_leave_other_keys_alone(environment, cli, tmp_path):
    request = started(environment)
    assert request(8000, "-X", "PUT", "-d", '"mine"')["ok"]
    nodes = [f"--node={environment['COMPOSE_PROJECT_NAME']}_n{number}_1" for number in range(1, 6)]
    for _ in range(2):
        options = ("--fault", "none", "--time-limit", 1, "--seed", 1)
        result = cli("run", "--cluster", "compose", *nodes, *options, cwd=tmp_path)
        assert result.returncode == 0, result
    assert request(8000)["value"] == "mine"
