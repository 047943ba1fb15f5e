"""etcd in a scratch image with a client in Go, tested by a user who has only the Docker socket and no route."""

import json
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

from splitbrain.harness.clusters.docker.leftovers import OWNER_LABEL
from tests.system.verdicts import PLANNED, demand_valid, one_after_another, wait_for_answers

pytestmark = [pytest.mark.system, pytest.mark.timeout(400)]

EXAMPLE = Path(__file__).parents[2] / "examples/go_client"
DOCKERFILE = 'FROM scratch\nCOPY root /\nUSER 65532\nENTRYPOINT ["/app/server"]\n'
#: Another user with no capabilities and an empty network, who can still open our files and the engine's socket.
OUTSIDER = ("unshare", "--user", "--map-user=1000", "--map-group=1000", "--net")


@pytest.fixture(scope="module")
def image(engine, tmp_path_factory):
    if (etcd := shutil.which("etcd")) is None:
        pytest.skip("no etcd; on Debian: apt-get install etcd-server")
    context = tmp_path_factory.mktemp("image")
    libraries = re.findall(
        r"/\S+", subprocess.run(["ldd", etcd], capture_output=True, text=True, check=False).stdout
    )
    for target, source in {"/app/server": etcd, **dict(zip(libraries, libraries, strict=True))}.items():
        (context / f"root{target}").parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, context / f"root{target}")
    (context / "Dockerfile").write_text(DOCKERFILE)
    name = f"splitbrain-test-scratch:{os.getpid()}"
    engine.images.build(path=str(context), tag=name, rm=True)
    yield name
    engine.images.remove(name)


@pytest.fixture(scope="module")
def adapter(tmp_path_factory):
    if shutil.which("go") is None:
        pytest.skip("no Go; on Debian: apt-get install golang-go")
    folder = shutil.copytree(EXAMPLE, tmp_path_factory.mktemp("go") / "example")
    environment = os.environ | {"CGO_ENABLED": "0", "GOCACHE": str(folder / "cache")}
    subprocess.run(["go", "build", "-o", "etcd-client", "main.go"], cwd=folder, env=environment, check=True)
    return folder / "adapter.py"


@pytest.fixture
def start(tmp_path):
    def start(*words, user=OUTSIDER):
        argv = [*user, sys.executable, "-m", "splitbrain", *map(str, words), "--json"]
        return subprocess.Popen(argv, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    return start


def owned_by(engine, process):
    """The containers of a run, and then its network."""

    def is_owned(labels):
        return (labels or {}).get(OWNER_LABEL, "").startswith(f"{process.pid}:")

    containers = [
        one for one in engine.containers.list(all=True, ignore_removed=True) if is_owned(one.labels)
    ]
    return containers + [one for one in engine.networks.list() if is_owned(one.attrs["Labels"])]


@pytest.fixture
def valid_run(engine, start, tmp_path, until_all_was_seen):
    """Runs with one fault after another, each of which must be confirmed; returns the facts of the run."""

    def run(*options, faults=PLANNED, **how):
        def once():
            with start("run", *options, *one_after_another(tmp_path, faults), **how) as process:
                output, errors = process.communicate(timeout=300)
            assert output, errors
            summary = json.loads(output.splitlines()[-1])
            summary["run_dir"] = tmp_path / summary["run_dir"]
            demand_valid(process.returncode, summary, errors)
            assert owned_by(engine, process) == []
            return json.loads((summary["run_dir"] / "results.json").read_text())

        def seen(results):
            return {event["kind"]: event["proof"] == "proved" for event in results["fault_events"]}

        return until_all_was_seen(once, seen, random="elections, during which faults are postponed")["facts"]

    return run


@pytest.mark.long
def test_a_scratch_image_is_valid_with_every_fault_confirmed(image, adapter, valid_run):
    facts = valid_run("--system", f"{adapter}:GoClient", "--cluster", "docker", "--image", image)
    assert (facts["network_reached_by"], facts["clients_dial"]) == ("docker exec", "from a container")


@pytest.mark.long
def test_stale_reads_are_found_with_default_settings(image, adapter, start):
    with start(
        "run", "--system", f"{adapter}:StaleReads", "--cluster", "docker", "--image", image
    ) as process:
        output, errors = process.communicate(timeout=380)
    assert process.returncode == 1, errors
    assert "not linearizable" in output


@pytest.mark.long
def test_the_same_image_in_a_compose_file(image, adapter, valid_run, tmp_path):
    names = ("n1", "n2", "n3")
    members = ",".join(f"{name}=http://{name}:2380" for name in names)
    command = (
        "--name={0} --data-dir=/data/etcd --initial-cluster={1} --listen-peer-urls=http://0.0.0.0:2380 "
        "--initial-advertise-peer-urls=http://{0}:2380 --listen-client-urls=http://0.0.0.0:2379 "
        "--advertise-client-urls=http://{0}:2379"
    )
    services = {
        name: {"image": image, "user": "0", "command": command.format(name, members)} for name in names
    }
    (tmp_path / "compose.yaml").write_text(json.dumps({"version": "2.4", "services": services}))
    facts = valid_run("--system", f"{adapter}:GoClient", "--cluster", "compose", "--file", "compose.yaml")
    assert facts["clients_dial"] == "from a container"


@pytest.mark.long
def test_the_raft_store_needs_no_route(valid_run):
    assert valid_run("--cluster", "docker")["clients_dial"] == "from a container"


@pytest.mark.long
def test_root_can_also_inject_clock_and_disk_faults(image, valid_run):
    target = {"aim": "one", "nodes": ["n1"]}
    faults = [{"fault": "clock", "offset_ms": 5000.0, **target}, {"fault": "power-loss", **target}]
    facts = valid_run("--system", "etcd", "--cluster", "docker", "--image", image, faults=faults, user=())
    assert facts["disk_backend"] == "fuse"


@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "message"),
    [("power-loss", "needs root on the Docker host"), ("replace-member", "needs the program sh")],
)
def test_a_fault_that_needs_more_is_rejected_before_the_run(image, start, tmp_path, fault, message):
    with start(
        "run", "--system", "etcd", "--cluster", "docker", "--image", image, "--fault", fault
    ) as process:
        assert message in process.communicate(timeout=300)[1]
    assert (process.returncode, (tmp_path / "store").exists()) == (254, False)


@pytest.mark.long
def test_nothing_is_left_after_sigkill(engine, image, adapter, start, tmp_path):
    options = (
        "--system",
        f"{adapter}:GoClient",
        "--cluster",
        "docker",
        "--image",
        image,
        *one_after_another(tmp_path),
    )
    with start("run", *options) as process:
        wait_for_answers(tmp_path / "store")
        owned = owned_by(engine, process)
        process.kill()
    assert len(owned) == 8, "three nodes, their helpers, the clients and a network"
    assert not any(one.attrs["HostConfig"]["Privileged"] for one in owned[:-1])
    volumes = {mount["Name"] for one in owned[:-1] for mount in one.attrs["Mounts"]}
    deadline_s = time.monotonic() + 90
    while left := owned_by(engine, process) or volumes & {one.name for one in engine.volumes.list()}:
        assert time.monotonic() < deadline_s, left
        time.sleep(0.5)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "wrong"), [("GoClient", []), ("StaleReads", ["an isolated node serves no stale reads"])]
)
def test_verify_tests_a_client_program(cli, adapter, name, wrong):
    findings = json.loads(cli("verify", f"{adapter}:{name}", "--json").stdout)["findings"]
    assert [one["what"] for one in findings if one["result"] != "ok"] == wrong, findings
