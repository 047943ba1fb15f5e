"""`--cluster docker`: nodes in containers, broken for real, and gone afterwards."""

import asyncio
import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from functools import partial
from pathlib import Path, PurePosixPath

import pytest

from splitbrain.harness.clusters.base import RefusedError
from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker import provider as docker
from splitbrain.harness.clusters.docker.engine import connect_engine
from splitbrain.harness.clusters.docker.leftovers import OWNER_LABEL, networks_and_volumes
from splitbrain.harness.definition import config, plan
from splitbrain.harness.definition.drivers.raft.driver import RaftDriver
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.node_exits import unexcused
from splitbrain.nemesis.target import (
    BYTES_LOST,
    HEALTHY,
    HEALTHY_DISK,
    POWER_LOSSES,
    Damage,
    DiskRule,
    LinkRule,
    Ruleset,
)
from tests import manual
from tests.support.passes import whole_output
from tests.system.schedules import double_vote_options
from tests.system.verdicts import demand_valid, one_after_another, wait_for_answers
from tests.tiers import found_within

pytestmark = [pytest.mark.system, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def engine():
    try:
        docker.probe()
        client = connect_engine()
    except SetupError as error:
        pytest.skip(str(error))
    yield client
    client.close()


def command(store, *options):
    return [
        sys.executable,
        "-m",
        "splitbrain",
        "run",
        "--cluster",
        "docker",
        "--store",
        str(store),
        *options,
    ]


def left_by(engine, pid):
    """Containers and networks that name this process as their owner."""
    of_ours = {"label": OWNER_LABEL}
    containers = engine.containers.list(all=True, filters=of_ours, ignore_removed=True)
    labels = [(one.name, one.labels) for one in containers]
    labels += [(one.name, one.attrs["Labels"]) for one in networks_and_volumes(engine, OWNER_LABEL)]
    return [name for name, found in labels if found[OWNER_LABEL].startswith(f"{pid}:")]


def results_of(summary):
    return json.loads((Path(summary["run_dir"]) / "results.json").read_text())


@pytest.mark.long
def test_faults_bite_and_the_verdict_is_valid(engine, tmp_path):
    options = [*one_after_another(tmp_path), "--json"]

    def once():
        with subprocess.Popen(
            command(tmp_path / "store", *options), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        ) as process:
            said, errors = process.communicate(timeout=280)
        summary = json.loads(said.splitlines()[-1])
        demand_valid(process.returncode, summary, errors)
        assert left_by(engine, process.pid) == []
        assert summary["ok"] > 50
        return summary

    def seen(summary):
        facts = results_of(summary)["facts"]
        return {
            "packets met": facts["packets_met_by_faults"] > 0,
            "nodes started again": facts["processes_started"] > 3,
        }

    outcome = once()
    assert all(seen(outcome).values()), seen(outcome)
    run_dir = Path(outcome["run_dir"])
    assert all((run_dir / "nodes" / f"n{number}.log").stat().st_size for number in (1, 2, 3))


def make_docker(directory, *options):
    """Runs the command of `make docker`, for a shorter time."""
    recipe = re.search(
        r"^docker:.*\n\t\S+ (.*) \$\(ARGS\)$",
        (Path(__file__).parents[2] / "Makefile").read_text(),
        re.MULTILINE,
    )
    argv = [sys.executable, "-m", "splitbrain", *recipe[1].split(), "--time-limit", "10", *options]
    return subprocess.run(argv, cwd=directory, capture_output=True, text=True, check=False, timeout=280)


@pytest.mark.exclusive
def test_make_docker_proves_its_faults_and_confirms_its_verdict(engine, tmp_path, golden):
    # Each fault of this seed lasts about half a second or more. One of 100 ms may end before a packet meets it.
    done = make_docker(tmp_path, "--seed", "229")
    assert done.returncode == 0, done.stdout + done.stderr
    golden("tests/golden/pass-docker.txt", whole_output(done.stdout))
    assert "a second checker agrees;" in done.stdout
    assert re.search(
        r"injected: latency, partition.*; a probe confirmed all\n +partitions are injected with tc",
        done.stdout,
    )
    for page in ("README.md", "docs/how-a-test-works.md", "docs/docker.md"):
        (transcript,) = (one for one in manual.transcripts(page) if "docker" in one.command)
        transcript.assert_matches(done.stdout, any_numbers=True)


def test_make_docker_finds_a_stale_read_within_three_seeds(engine, tmp_path):
    done = found_within(
        3,
        lambda seed: make_docker(tmp_path, "--bug", "stale-read", "--seed", str(seed + 1), "--verbose"),
        until=lambda done: done.returncode == 1,
    )
    assert "and confirmed the counterexample" in done.stdout


@pytest.mark.long
def test_a_correct_store_elects_one_leader_per_term_under_the_double_vote_schedule(engine, tmp_path):
    options = double_vote_options(tmp_path)
    done = subprocess.run(
        command(tmp_path, *options), capture_output=True, text=True, check=False, timeout=280
    )
    checks = results_of(json.loads(done.stdout.splitlines()[-1]))["checks"]
    assert (checks["invariants"]["valid"], checks["linearizable"]["valid"]) == (True, True), done.stderr


@pytest.mark.long
@pytest.mark.exclusive
def test_votes_that_are_forgotten_are_found_by_what_nodes_say_of_themselves(engine, tmp_path):
    """Clients seldom see two leaders of one term, but each says that it leads.

    Whether the bug shows depends on real timers: a node that returns while another leads does write the term, and
    the next election is then for a new term. Only a run with one leader per term is repeated.
    """
    options = ["--bug", "vote-not-persisted", *double_vote_options(tmp_path)]

    def has_two_leaders_of_a_term(done):
        run_dir = Path(json.loads(done.stdout.splitlines()[-1])["run_dir"])
        events = map(json.loads, (run_dir / "nodes" / "events.jsonl").read_text().splitlines())
        leaders = {(event["term"], event["node"]) for event in events if event["event"] == "leader"}
        return len(leaders) > len({term for term, _ in leaders})

    done = found_within(
        5,
        lambda _: subprocess.run(
            command(tmp_path, *options), capture_output=True, text=True, check=False, timeout=170
        ),
        until=has_two_leaders_of_a_term,
    )
    summary = json.loads(done.stdout.splitlines()[-1])
    assert (done.returncode, summary["valid"]) == (1, False), done.stdout
    assert any('"Election Safety" violated: term' in line for line in summary["explanation"]), summary


BY_EXEC = """
import sys
from splitbrain.harness.clusters.docker.run_containers import RunContainers
RunContainers.has_direct_access = property(lambda self: False)
from splitbrain.harness.cli import main
sys.exit(main(sys.argv[1:]))
"""


@pytest.mark.long
def test_without_root_and_nsenter_everything_goes_by_docker_exec(engine, tmp_path):
    """One fault after another: each way in takes a second there on a busy machine."""
    options = [*one_after_another(tmp_path), "--json"]
    argv = command(tmp_path / "store", *options)
    argv[1:3] = ["-c", BY_EXEC]

    def once():
        done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=280)
        summary = json.loads(done.stdout.splitlines()[-1])
        demand_valid(done.returncode, summary, done.stderr)
        results = results_of(summary)
        assert results["facts"]["network_reached_by"] == "docker exec"
        assert "refuted" not in [event["proof"] for event in results["fault_events"]]
        return results

    def seen(results):
        proofs = [event["proof"] for event in results["fault_events"]]
        return {
            "packets met": results["facts"]["packets_met_by_faults"] > 0,
            "four proved": proofs.count("proved") >= 4,
        }

    outcome = once()
    assert all(seen(outcome).values()), seen(outcome)


def test_a_pause_from_outside_is_not_blamed_on_the_system(engine, tmp_path):
    argv = command(tmp_path, "--nodes", "3", "--fault", "none", "--time-limit", "8", "--rate", "20")
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        wait_for_answers(tmp_path)
        owner = f"{process.pid}:"
        container = next(
            one for one in engine.containers.list() if one.labels.get(OWNER_LABEL, "").startswith(owner)
        )
        container.pause()
        said, _ = process.communicate(timeout=180)
    assert (process.returncode, container.name in said, "paused from outside" in said) == (2, True, True), (
        said
    )
    assert left_by(engine, process.pid) == []


def test_a_second_interrupt_leaves_no_network(engine, tmp_path):
    argv = command(tmp_path, "--nodes", "3", "--fault", "none", "--time-limit", "60", "--rate", "20")
    with subprocess.Popen(argv, preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL)) as process:  # noqa: PLW1509
        wait_for_answers(tmp_path)
        process.send_signal(signal.SIGINT)
        while (
            process.poll() is None and len(left_by(engine, process.pid)) == 4
        ):  # until the cleanup has begun
            pass
        process.send_signal(signal.SIGINT)
    deadline = time.monotonic() + 60
    while left_by(engine, process.pid) and time.monotonic() < deadline:
        time.sleep(0.5)
    assert left_by(engine, process.pid) == []


@pytest.mark.parametrize("number", [signal.SIGTERM])
def test_nothing_is_left_when_it_is_stopped(engine, tmp_path, number):
    options = (
        "--nodes",
        "3",
        "--fault",
        "pause",
        "--fault",
        "partition",
        "--time-limit",
        "60",
        "--rate",
        "20",
    )
    with subprocess.Popen(
        command(tmp_path, *options), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True
    ) as process:
        wait_for_answers(tmp_path)
        assert len(left_by(engine, process.pid)) == 4, "three containers and a network"
        (os.killpg if number == signal.SIGINT else os.kill)(process.pid, number)
        process.communicate(timeout=60)
    assert process.returncode == 2
    assert left_by(engine, process.pid) == []


@pytest.mark.long
def test_clocks_and_disks_are_broken_behind_the_load_balancer(engine, tmp_path, until_all_was_seen):
    options = ["--nodes", "3", "--time-limit", "12", "--rate", "50", "--seed", "4", "--json", "--via", "lb"]
    options += [option for name in ("clock", "disk", "kill") for option in ("--fault", name)]

    def once():
        done = subprocess.run(
            command(tmp_path, *options), capture_output=True, text=True, check=False, timeout=280
        )
        summary = json.loads(done.stdout.splitlines()[-1])
        demand_valid(done.returncode, summary, done.stderr)
        assert summary["ok"] > 30
        nodes = Path(summary["run_dir"]) / "nodes"
        assert "is UP" in (nodes / "lb.log").read_text()
        return nodes

    def seen(nodes):
        leaders = {
            (sample["node"], sample["status"]["term"])
            for sample in map(json.loads, (nodes / "status.jsonl").read_text().splitlines())
            if sample["status"] and sample["status"]["role"] == "leader"
        }
        return {"the leader changed under load, and nothing that was acknowledged was lost": len(leaders) > 1}

    until_all_was_seen(
        once, seen, random="election timeouts decide which node leads when a drawn fault begins"
    )


@pytest.mark.long
def test_members_disks_and_crash_points_too_and_what_reacts(engine, tmp_path, run_with_faults_from_inside):
    run_with_faults_from_inside(partial(command, tmp_path), "5")


def test_a_node_forgets_its_disk_and_joins_again_and_another_dies_in_the_change(engine, tmp_path):
    asked = {"cluster": "docker", "nodes": 3, "faults": [], "time_limit_s": 5.0}
    cluster = docker.create(plan.draw(config.load(None, asked), 1), RaftDriver(), tmp_path)

    async def until(look):
        for _ in range(600):
            if (found := await look()) is not None:
                return found
            await asyncio.sleep(0.1)
        raise AssertionError("it did not come to that")

    async def change(voters, learners=()):
        async def is_let():
            with contextlib.suppress(RefusedError):  # nobody leads just now, or it has not caught up
                await cluster.change_members(sorted(voters), learners)
                return True

        async def is_done():
            view = await cluster.members()
            return True if view and view.is_settled and view.voters == tuple(sorted(voters)) else None

        assert await until(is_let)
        assert await until(is_done)

    async def main():
        await cluster.open()
        leader = await cluster.leader()
        out, other = [node for node in cluster.nodes if node != leader]
        await cluster.set_crash_point(other, "membership")
        await cluster.change_members(sorted({leader, other}))

        async def is_down():
            return True if await cluster.probe_process(other) == "down" else None

        assert await until(is_down)
        await cluster.set_crash_point(other, None)
        await cluster.start(other)
        await change({leader, other})
        await cluster.kill(out)
        await cluster.wipe(out)
        with pytest.raises(SetupError, match="no non-empty file"):
            await cluster.damage_disk(out, Damage("truncate", 5))
        await cluster.start(out)
        await change({leader, other}, [out])
        await change(set(cluster.nodes))
        await cluster.close()

    cluster.run(main)
    assert unexcused(cluster.exits()) == []
    assert left_by(engine, os.getpid()) == []


@pytest.mark.long
@pytest.mark.exclusive
def test_from_a_wheel_far_from_any_checkout(engine, tmp_path):
    """Builds the wheel, installs it aside, and lets it build its images and run by them."""
    root, site = Path(__file__).parents[2], tmp_path / "site"
    pip = [sys.executable, "-m", "pip", "--quiet", "install", "--no-deps", "--target", str(site), str(root)]
    built = subprocess.run(pip, capture_output=True, text=True, check=False, timeout=120)
    if "No matching distribution found for setuptools" in built.stderr:
        pytest.skip("building a wheel takes setuptools from a package index, and none can be reached")
    assert built.returncode == 0, built.stderr

    def splitbrain(*arguments):
        return subprocess.run(
            [sys.executable, "-m", "splitbrain", *arguments],
            cwd=tmp_path, env=os.environ | {"PYTHONPATH": str(site)},
            capture_output=True, text=True, check=False, timeout=200,
        )  # fmt: skip

    done = splitbrain("images", "build")
    assert done.returncode == 0, done.stderr
    tag = done.stdout.split()[1]
    try:
        done = splitbrain(
            "run", "--cluster", "docker", "--nodes", "3", "--time-limit", "3", "--seed", "1", "--json",
            "--fault", "none", "--recovery", "0",
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        summary = json.loads(done.stdout.splitlines()[-1])
        assert (summary["valid"], Path(summary["run_dir"]).parent) == (True, Path("store"))
        assert summary["ok"] > 50
    finally:
        if tag != images.node_image():
            engine.images.remove(tag)
            subprocess.run([sys.executable, "-m", "splitbrain", "images", "build"], check=True, timeout=200)


WRITE = """
import os
end = os.open("/data/file", os.O_CREAT | os.O_WRONLY)
os.write(end, b"synced"), os.fsync(end), os.pwrite(end, b"ABCD", 4)
"""


@pytest.mark.parametrize("way", ["nsenter", "docker exec"])
@pytest.mark.parametrize("torn", [0.0, 1.0])
def test_the_power_takes_what_was_not_synced(engine, tmp_path, way, torn):
    asked = {"cluster": "docker", "nodes": 1, "faults": ["power-loss"], "time_limit_s": 5.0}
    asked["disk_backend"] = "shim"
    cluster = docker.create(plan.draw(config.load(None, asked), 1), RaftDriver(), tmp_path)
    box = cluster.machines._containers
    if way == "docker exec":
        box._has_direct_access = False

    async def main():
        await cluster.open()
        code, said = box._containers["n1"].exec_run(["python3", "-c", WRITE])
        assert code == 0, said
        await cluster.set_disk("n1", DiskRule(lose_unsynced=True, torn_write=torn))
        await cluster.kill("n1")
        assert box.run("n1", "cat /data/file") == ("syncAB" if torn else "synced")
        troubles = await cluster.probe_troubles("n1")
        assert troubles[POWER_LOSSES] == 1
        assert troubles[BYTES_LOST] == (
            2 + 5 if torn else 4 + 9
        )  # the server's log ends with an unsynced seal
        await cluster.set_disk("n1", HEALTHY_DISK)
        await cluster.start("n1")
        await cluster.monitor.wait_until_ready()
        await cluster.close()

    cluster.run(main)
    assert unexcused(cluster.exits()) == []


CONNECT = """
import socket, sys, time
took = []
while len(took) < 15 or (min(took) > float(sys.argv[2]) and len(took) < 200):
    began = time.perf_counter()
    socket.create_connection((sys.argv[1], 8000), 20).close()
    took.append(1000 * (time.perf_counter() - began))
print(min(took))
"""


@pytest.mark.parametrize("way", ["nsenter", "docker exec"])
@pytest.mark.exclusive
def test_latency_is_what_was_asked_and_a_container_that_ended_gets_its_rules_again(engine, tmp_path, way):
    planned = plan.draw(
        config.load(None, {"cluster": "docker", "nodes": 3, "faults": [], "time_limit_s": 5.0}), 1
    )
    cluster = docker.create(planned, RaftDriver(), tmp_path)
    box = cluster.machines._containers
    if way == "docker exec":
        box._has_direct_access = False
    elif not box.has_direct_access and box._has_direct_access is False:
        pytest.skip("no nsenter, or not root")

    async def least_ms(src, dst, below_ms):
        """The least disturbed of some connections, of more on a machine so busy that none is below the bound."""
        argv = [box.python, "-c", CONNECT, cluster.machines._addresses[dst], str(below_ms)]
        return float(await run_on(src, argv))

    async def run_on(node, argv):
        """By the way that the rules go: another shell would stay in the namespace of a container that ended."""
        return await cluster.machines.network._reach.run(node, argv)

    async def client_ms(node):
        began = time.perf_counter()
        (await cluster.machines.dial(node)).drop()
        return 1000 * (time.perf_counter() - began)

    async def main():
        await cluster.open()
        await cluster.set_network(
            Ruleset({("n1", "n2"): LinkRule(delay_ms=50), ("n1", "n3"): LinkRule(blocked=True)})
        )
        assert 50 <= await least_ms("n1", "n2", 52) < 52
        assert await least_ms("n2", "n3", 5) < 5
        assert min([await client_ms("n1") for _ in range(50)]) < 5, "the clients' path is unaffected"
        first = box.pid("n1")
        box._containers["n1"].kill()
        await cluster.start("n1")
        assert box.pid("n1") != first, "it is another process in another namespace"
        assert "blackhole" in await run_on("n1", ["tc", "qdisc", "show"])
        assert 50 <= await least_ms("n1", "n2", 52) < 52
        await cluster.set_network(HEALTHY)
        assert await least_ms("n1", "n3", 5) < 5
        assert box.get("n1", PurePosixPath("/etc/hostname")), "files can be fetched"
        box.put("n1", PurePosixPath("/tmp/there"), b"said")
        assert b"said" in box.get("n1", PurePosixPath("/tmp/there"))
        await cluster.close()

    cluster.run(main)
    assert cluster.facts()["network_reached_by"] == way
    assert [words.partition(", last output")[0] for words in unexcused(cluster.exits())] == [
        "n1 ended with its container, exit code 137"
    ]
    assert left_by(engine, os.getpid()) == []
