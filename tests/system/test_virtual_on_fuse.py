"""Virtual hosts whose files are on FUSE, as in a container on fuse-overlayfs."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.hosts import run_on_hosts

pytestmark = pytest.mark.system

SLOW_FILE_SYSTEM = """
import stat, sys, time
import mfusepy

class Slow(mfusepy.Operations):
    use_ns = True

    def init(self, path):
        print("mounted", flush=True)

    def getattr(self, path, fh=None):
        time.sleep(0.3 * path.endswith("slow"))
        return {"st_mode": stat.S_IFDIR | 0o755, "st_nlink": 2}

mfusepy.FUSE(Slow(), sys.argv[1], foreground=True)
"""


@pytest.fixture
def slow_mount(tmp_path_factory):
    if not Path("/dev/fuse").exists():
        pytest.skip("this machine has no /dev/fuse")
    mount = tmp_path_factory.mktemp("mount")
    with subprocess.Popen([sys.executable, "-c", SLOW_FILE_SYSTEM, mount], stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout.readline() == b"mounted\n"
            yield mount
        finally:
            server.terminate()


def test_a_wait_for_a_file_system_takes_no_virtual_time(host_tracer, slow_mount, tmp_path):
    script = "import os, time; start = time.time(); os.{}('{}/{}-slow'); print(round(time.time() - start, 2))"
    calls = ("stat", "chdir")  # the tracer stops at the first, and does not see the second
    commands = [[sys.executable, "-uSc", script.format(call, slow_mount, call)] for call in calls]
    machines = run_on_hosts(host_tracer, tmp_path, commands)
    assert [machines.log_file(node).read_text() for node in machines.plan.nodes] == ["0.0\n"] * 2
