"""Commands leave the user's stopped development stack as it was, and test the code that is on disk now."""

import json
import os
import signal
import subprocess
import sys
import time
import uuid
from pathlib import Path

import pytest

from splitbrain.harness.addons.compose.project import LABEL, compose_command
from splitbrain.harness.clusters.docker import images
from tests.support.image_archives import entry, programs, write_archive

pytestmark = [pytest.mark.system, pytest.mark.timeout(600), pytest.mark.usefixtures("host_tracer")]

SERVER = """
#include <netinet/in.h>
#include <unistd.h>
int main(void) {
  int listener = socket(AF_INET, SOCK_STREAM, 0);
  struct sockaddr_in address = {AF_INET, htons(7000)};
  if (bind(listener, (void *)&address, sizeof address) || listen(listener, 64)) return 1;
  for (;;) close(accept(listener, 0, 0));
}
"""
TEST = """
import socket, splitbrain
from splitbrain.generators import ask

class App(splitbrain.System):
    port, is_application = 7000, True
    failover_s, restart_s, settle_s = 0, 1, 0
    def connect(self, node, timeout_s):
        return node.address
    def ping(self, address, key):
        socket.create_connection((address, self.port), 1).close()

class Pings(splitbrain.Workload):
    def operations(self, settings, random):
        while True:
            yield ask("ping", "x")

class Anything:
    def check(self, history):
        return []
"""
SETTINGS = """
system = "shop.py:App"
workload = "shop.py:Pings"
checkers = ["shop.py:Anything"]
cluster = "virtual"
compose_file = ["compose.yaml", "mounts.yaml"]
faults = []
time_limit = 1
recovery = 0
rate = 10
"""
DEVELOP = "echo mine > /data/file"
#: It starts only if it has a new volume, and the user's files in its bind mount.
CORRECT = (
    "test ! -e /data/file; test -s /bound/file; echo test > /data/file; echo test > /bound/file; exec serve"
)
BUGGY = CORRECT.replace("exec", "echo panic: new bug; exec")


class Stack:
    """A project that was started once with Compose, wrote its data, and stopped."""

    def __init__(self, engine, folder):
        self.engine, self.folder, self.name = engine, folder, f"shop{uuid.uuid4().hex[:8]}"

    def create(self):
        name, folder = self.name, self.folder
        service = {
            "build": "app",
            "image": f"{name}:dev",
            "container_name": name,
            "init": True,
            "dns": "127.0.0.1",
        }
        mounts = {"services": {name: {"volumes": ["data:/data", "./bound:/bound", "./missing:/missing"]}}}
        self.write({
            "compose.yaml": json.dumps({"services": {name: service}, "networks": {"default": {"name": name}}}),
            "mounts.yaml": json.dumps(mounts | {"volumes": {"data": {"name": name}}}),
            "app/Dockerfile": f"FROM {name}:base\nCOPY main.sh /\n",
            "app/main.sh": DEVELOP,
            "bound/file": "mine\n",
            "shop.py": TEST,
            "run.toml": SETTINGS,
            "splitbrain.toml": f"runs = 1\n[suites.shop]{SETTINGS}",
        })  # fmt: skip
        subprocess.run(["cc", "-xc", "-", "-o", folder / "serve"], input=SERVER, text=True, check=True)
        files = programs("sh", folder / "serve")
        write_archive(folder / "base.tar", files, tag=f"{name}:base", Cmd=["sh", "-e", "/main.sh"])
        self.engine.images.load((folder / "base.tar").read_bytes())
        self.compose("up")
        (folder / "missing").rmdir()

    def write(self, files):
        for name, text in files.items():
            (self.folder / name).parent.mkdir(exist_ok=True)
            (self.folder / name).write_text(text)

    def compose(self, *arguments):
        command = [*compose_command(), "-p", self.name, "-f", "compose.yaml", "-f", "mounts.yaml", *arguments]
        subprocess.run(command, cwd=self.folder, check=True, capture_output=True)

    def in_engine(self):
        container, volume = self.engine.containers.get(self.name), self.engine.volumes.get(self.name)
        return {
            "container": (container.id, container.attrs["State"]),
            "volume": (volume.attrs, Path(volume.attrs["Mountpoint"], "file").read_text()),
            "network": self.engine.networks.get(self.name).id,
            "tags": {image.id: image.tags for image in self.engine.images.list(self.name)},
        }

    def on_disk(self):
        return (self.folder / "bound/file").read_text(), (self.folder / "missing").exists()

    def resources_of(self, pid):
        listings = (self.engine.networks.list, self.engine.volumes.list)
        found = [resource for listing in listings for resource in listing(filters={"label": LABEL})]
        found += self.engine.containers.list(all=True, filters={"label": LABEL}, ignore_removed=True)
        return [resource.name for resource in found if f"-{pid}-" in resource.name]

    def remove(self):
        self.compose("down", "--volumes")
        for tag in (tag for image in self.engine.images.list(f"*{self.name}") for tag in image.tags):
            self.engine.images.remove(tag)


@pytest.fixture
def stack(engine, tmp_path):
    stack = Stack(engine, tmp_path)
    try:
        stack.create()
        yield stack
    finally:
        stack.remove()


def test_no_command_changes_a_stopped_development_stack(stack, cli):
    before = stack.in_engine()
    assert before["volume"][1] == "mine\n"

    def expect(code, *words):
        done = cli(*words, cwd=stack.folder)
        assert done.returncode == code, done.stdout + done.stderr
        assert done.stderr.count(f"building {stack.name}\n") == 1
        assert (stack.in_engine(), stack.on_disk()) == (before, ("mine\n", False))
        assert not stack.resources_of(os.getpid())
        return done

    stack.write({"app/main.sh": CORRECT})
    expect(0, "sweep", "--config", "run.toml", "--seeds", 2, "--jobs", 1)
    stack.write({"app/main.sh": BUGGY})
    expect(1, "run", "--config", "run.toml")
    expect(1, "shrink", "latest", "--budget", "2s")
    expect(1, "nightly", "--budget", "2m", "--jobs", 1, "--seed", 1)
    assert "also fails on the real cluster compose" in (stack.folder / "nightly/summary.md").read_text()

    on_compose = ("run", "--config", "run.toml", "--cluster", "compose")
    expect(1, *on_compose)

    stack.write({"app/main.sh": CORRECT})
    command = [sys.executable, "-m", "splitbrain", *on_compose, "--time-limit", "300"]
    latest = stack.folder / "store/latest"
    earlier = latest.resolve()

    def has_operations():
        return any('"invoke"' in file.read_text() for file in latest.glob("history.jsonl"))

    with subprocess.Popen(command, cwd=stack.folder) as killed:
        while (latest.resolve() == earlier or not has_operations()) and killed.poll() is None:
            time.sleep(0.1)
        was_deployed = bool(stack.resources_of(killed.pid))
        killed.kill()
    assert (was_deployed, killed.returncode) == (True, -signal.SIGKILL)
    for _ in range(30):  # the killed run's watcher is removing the same resources
        cli("doctor", "--heal", cwd=stack.folder)
        if not stack.resources_of(killed.pid):
            break
    assert (stack.resources_of(killed.pid), stack.in_engine()) == ([], before)


def test_loading_an_archive_moves_no_tag(stack):
    before = stack.in_engine()
    archive = write_archive(stack.folder / "old.tar", [entry("old", stack.name)], tag=f"{stack.name}:dev")
    (tag,) = images.get_or_pull(stack.engine, str(archive), print).tags
    stack.engine.images.remove(tag)
    assert stack.in_engine() == before


@pytest.mark.long
def test_a_failure_on_compose_gets_an_exact_form_that_changes_no_file(stack, cli):
    before, suite = stack.in_engine(), SETTINGS.replace('"virtual"', '"compose"')
    stack.write({"app/main.sh": BUGGY, "splitbrain.toml": f"runs = 1\n[suites.shop]{suite}"})
    (finding,) = cli("nightly", "--budget", "10s", "--json", cwd=stack.folder).json["findings"]
    assert finding["exact_form"] == "replays exactly on virtual"
    stack.write({"bound/file": "mine\n"})
    assert cli("replay", finding["directory"], "--cluster", "virtual", cwd=stack.folder).returncode == 1
    assert (stack.in_engine(), stack.on_disk()[0]) == (before, "mine\n")
