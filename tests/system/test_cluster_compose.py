"""`--cluster compose`: etcd as somebody deploys it, as a copy of its compose file and as containers that run."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from splitbrain.harness.addons.compose.project import LABEL, PREFIX, compose_command
from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.engine import connect_engine
from splitbrain.harness.errors import SetupError

pytestmark = [pytest.mark.system, pytest.mark.timeout(300)]

PEERS = ",".join(f"db{i}=http://db{i}:2380" for i in (1, 2, 3))
START = (
    f"exec etcd --name=$$HOSTNAME --data-dir=/data --initial-cluster={PEERS} --listen-peer-urls=http://0.0.0.0:2380 "
    "--initial-advertise-peer-urls=http://$$HOSTNAME:2380 --listen-client-urls=http://0.0.0.0:2379 "
    "--advertise-client-urls=http://$$HOSTNAME:2379"
)


@pytest.fixture
def file(tmp_path):
    """A compose file; its containers run as the project `mine` too."""
    if shutil.which("etcd") is None or os.geteuid() != 0:
        pytest.skip("not root, or no etcd; on Debian: apt-get install etcd-server")
    try:
        compose_command()
        with closing(connect_engine()) as client:
            if images.why_unusable(client, images.BASE):
                pytest.skip("no base image; make it with docker/make-base")
    except SetupError as error:
        pytest.skip(str(error))
    shutil.copy(shutil.which("etcd"), tmp_path)
    (tmp_path / "Dockerfile").write_text(f"FROM {images.BASE}\nCOPY etcd /usr/local/bin/\n")
    image = f"splitbrain-test-etcd:{os.getpid()}"
    subprocess.run(["docker", "build", "--tag", image, str(tmp_path)], check=True, capture_output=True)
    service = {"image": image, "restart": "always", "entrypoint": ["sh", "-c", START]}
    services = {f"db{i}": {**service, "hostname": f"db{i}"} for i in (1, 2, 3)}
    path = tmp_path / "compose.yaml"
    path.write_text(json.dumps({"version": "3.8", "services": services}))
    project = [*compose_command(), "--file", str(path), "--project-name", f"mine{os.getpid()}"]
    subprocess.run([*project, "up", "--detach"], check=True, capture_output=True)
    yield path
    subprocess.run([*project, "down", "--volumes", "--timeout", "0"], check=True, capture_output=True)
    subprocess.run(["docker", "image", "rm", image], check=True, capture_output=True)


def deployed():
    """Containers by name: identity, and whether each runs; and all projects of ours."""
    with closing(connect_engine()) as client:
        there = client.containers.list(all=True, filters={"label": LABEL}, ignore_removed=True)
        networks = client.networks.list(filters={"label": LABEL})
    projects = {one.labels[LABEL] for one in there} | {one.attrs["Labels"][LABEL] for one in networks}
    mine = {one.name: (one.id, one.status) for one in there if one.labels[LABEL] == f"mine{os.getpid()}"}
    return mine, {name for name in projects if name.startswith(f"{PREFIX}-")}


def begin(cluster, nodes, place):
    """Start a run in which the first node is killed, and then the second is cut off."""
    first, second, third = nodes
    grudge = {first: [second], second: [first, third], third: [second]}
    faults = [
        {
            "id": "kill",
            "start_ms": 500,
            "stop_ms": 1500,
            "fault": {"fault": "kill", "aim": "one", "nodes": [first]},
        },
        {
            "id": "cut",
            "start_ms": 2500,
            "stop_ms": 4000,
            "fault": {"fault": "partition", "topology": "custom", "grudge": grudge},
        },
    ]
    place.mkdir(exist_ok=True)
    (place / "faults.json").write_text(json.dumps(faults))
    options = [
        "--system",
        "etcd",
        "--time-limit",
        "5",
        "--rate",
        "50",
        "--op-timeout",
        "2000",
        "--store",
        str(place),
    ]
    options += ["--fault-plan", str(place / "faults.json"), "--json", "--cluster", "compose", *cluster]
    command = [sys.executable, "-m", "splitbrain", "run", *options]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def test_what_is_deployed_is_broken_and_left_as_it_was(file, tmp_path, until_all_was_seen):
    before, _ = deployed()
    assert len(before) == 3

    def once():
        named = [word for name in sorted(before) for word in ("--node", name)]
        runs = [
            begin(["--file", str(file)], ("db1", "db2", "db3"), tmp_path / "copy"),
            begin(named, sorted(before), tmp_path / "named"),
        ]
        said = [run.communicate(timeout=200) for run in runs]
        assert all(out for out, _ in said), said
        after, projects = deployed()
        assert after == before
        assert not [name for name in projects if f"-{runs[0].pid}-" in name]
        return [json.loads(out.splitlines()[-1]) for out, _ in said]

    def seen(summaries):
        results = [json.loads((Path(one["run_dir"]) / "results.json").read_text()) for one in summaries]
        assert all(one["valid"] in (True, "unknown") for one in results), results
        return {
            one["run_dir"]: one["ok"] > 20
            and [event["proof"] for event in one["fault_events"]] == ["proved"] * 2
            for one in results
        }

    until_all_was_seen(
        once, seen, random="etcd draws its election timeouts, which decide how long it is unavailable"
    )


def test_a_failed_assertion_of_a_service_fails_the_run(file, tmp_path):
    """The service has an ordinary user and a read-only root, and fails only before it is killed."""
    failure = {"antithesis_assert": {"message": "books balance", "assert_type": "always", "condition": False}}
    document = json.loads(file.read_text())
    output = "$$ANTITHESIS_SDK_LOCAL_OUTPUT"
    start = f"[ -e {output} ] && echo > {output} || echo '{json.dumps(failure)}' > {output}; {START}"
    document["services"]["db1"] |= {
        "user": "1234",
        "read_only": True,
        "entrypoint": ["sh", "-c", start.replace("=/data", f"={output}.data")],
    }
    (copy := tmp_path / "asserting.yaml").write_text(json.dumps(document))
    run = begin(["--file", str(copy), "--keep-going"], ("db1", "db2", "db3"), tmp_path / "copy")
    out, errors = run.communicate(timeout=200)
    assert run.returncode == 1, errors
    assert "books balance" in (Path(json.loads(out.splitlines()[-1])["run_dir"]) / "report.txt").read_text()
