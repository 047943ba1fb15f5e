"""What tests on real clusters share."""

import json
import os
import shutil
import subprocess
import time
import warnings
from contextlib import closing, suppress
from pathlib import Path

import pytest

from splitbrain.harness.clusters import leftovers
from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.engine import connect_engine
from splitbrain.harness.errors import SetupError
from tests.support.external.servers import etcd, mysql, postgresql, replicated_redis, servers, single_redis  # noqa: F401 - fixtures
from tests.system.ssh_hosts import ssh_hosts  # noqa: F401 - a fixture
from tests.system.verdicts import Repeated, TestedTooLittle

RUNS_MAX = 3
CLEANUP_WAIT_S = 60
UML_MODULES = Path("/usr/lib/uml/modules")


def why_no_guest():
    """Why no guest with a kernel that has netem can be had; "" where it can."""
    if shutil.which("linux.uml") is None or not UML_MODULES.is_dir():
        return "no user-mode-linux; on Debian: apt-get install user-mode-linux"
    if shutil.which("modprobe", path=f"{os.environ['PATH']}:/usr/sbin:/sbin") is None:
        return "no modprobe, which the guest needs; on Debian: apt-get install kmod"
    return ""


@pytest.fixture(scope="session")
def no_guest():
    """See `why_no_guest`."""
    return why_no_guest()


def has_netem():
    """Whether this kernel has netem, or cannot be asked."""
    apart = ["unshare", *(["-r"] if os.geteuid() else []), "-n"]
    try:
        said = subprocess.run(
            [*apart, "tc", "qdisc", "add", "dev", "lo", "root", "netem", "delay", "1ms"],
            capture_output=True, text=True, check=False, timeout=30,
        )  # fmt: skip
    except OSError:
        return True
    return "qdisc kind is unknown" not in said.stderr


def pytest_itemcollected(item):
    """Only the system tiers collect this folder, so a test without the marker would never run."""
    item.add_marker(pytest.mark.system)


def pytest_collection_modifyitems(config, items):
    """Tests of netem that run in the guest (test_nemesis_uml.py) are left out where this kernel has none."""
    netem = [item for item in items if "[tc and netem" in item.name]
    if not netem or why_no_guest() or has_netem():
        return
    config.hook.pytest_deselected(items=netem)
    items[:] = [item for item in items if item not in netem]


@pytest.fixture(scope="module")
def engine():
    """The Docker engine, where it has an image for nodes."""
    try:
        client = connect_engine()
        if (why := images.why_unusable(client)) is not None:
            pytest.skip(why)
    except SetupError as error:
        pytest.skip(str(error))
    with closing(client):
        yield client


def cleanup_processes():
    """The watchers of killed runs that are removing leftovers now; one that only waits is still a shell."""
    found = []
    for command_line in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):  # it has ended meanwhile
            if command_line.read_bytes().split(b"\0")[1:3] == [b"-m", leftovers.__name__.encode()]:
                found.append(command_line.parent.name)
    return found


@pytest.fixture
def no_other_cleanup():
    """For a test that makes leftovers: the watcher of an earlier test's killed run would remove them first."""
    deadline = time.monotonic() + CLEANUP_WAIT_S
    while running := cleanup_processes():
        assert time.monotonic() < deadline, f"processes {running} are still removing leftovers"
        time.sleep(0.1)


@pytest.fixture
def until_all_was_seen():
    """Repeats a run whose subject is random, until it shows all that `seen` asks for; `random` says what is random.

    Only coverage is retried: `once` asserts what must hold in every run, and a wrong verdict fails at once.
    """

    def run(once, seen, *, random):
        for _ in range(RUNS_MAX):
            try:
                outcome = once()
            except TestedTooLittle as error:
                found = error
                warnings.warn(Repeated(f"{found}; random: {random}"), stacklevel=2)
                continue
            found = seen(outcome)
            if all(found.values()):
                return outcome
            warnings.warn(Repeated(f"{found}; random: {random}"), stacklevel=2)
        pytest.fail(f"not in {RUNS_MAX} runs: {found}")

    return run


@pytest.fixture
def run_with_faults_from_inside(until_all_was_seen):
    """A run, given its command for options, with faults on members, disks, at crash points and in reaction to events.

    Checks that each kind did what it is for; returns the process that ended.
    """

    def once(command, seed):
        kinds = ("membership", "crash", "isolate-new-leader", "bit-flip")
        options = [option for kind in kinds for option in ("--fault", kind)]
        options += ["--time-limit", "25", "--rate", "40", "--seed", seed, "--fault-interval", "3", "--json"]
        options += ["--damaged-nodes", "1"]  # with two of five dead, the store lets no other one leave
        done = subprocess.run(command(*options), capture_output=True, text=True, check=False, timeout=280)
        assert done.returncode in (0, 2), "a damaged disk may leave nobody who can go on; " + done.stderr
        summary = json.loads(done.stdout.splitlines()[-1])
        assert summary["valid"] in (True, "unknown"), done.stdout
        events = json.loads((Path(summary["run_dir"]) / "results.json").read_text())["fault_events"]
        assert not [event for event in events if event["proof"] == "refuted"]
        return done, events

    def seen(outcome):
        _, events = outcome
        lines = [line for event in events if event["proof"] == "proved" for line in event["evidence"]]
        return {
            "bits were flipped": any("of byte" in line for line in lines),
            "a node died at its crash point": any("from the injected crash" in line for line in lines),
            "logs are followed while they are written": any(event.get("set_off") for event in events),
            "members changed": any("joint" in event["caused"] for event in events),
        }

    random = "whether a node reaches its crash point, and who leads when the members change"
    return lambda command, seed: until_all_was_seen(lambda: once(command, seed), seen, random=random)[0]
