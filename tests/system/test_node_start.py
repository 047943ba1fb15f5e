"""How a server is started on each cluster, and that none of its output is lost."""

import json
import shutil

import pytest

from splitbrain.harness.clusters.docker import images
from splitbrain.harness.store.log_limit import LOG_BYTES_MAX
from tests.support import defective_store
from tests.tiers import cases

pytestmark = [pytest.mark.system, pytest.mark.timeout(400)]

SERVE = "exec python3 {} 0.0.0.0 1 none"
ADAPTER = f"""
import pathlib, store

class Db(store.Store):
    node_count, ready_timeout_s = 1, 60
    before = setup = "true"

    def files(self, node):
        return {{"store.py": pathlib.Path(store.__file__).read_text()}}

    def prepare(self, node):
        return [["sh", "-c", self.setup]]

    def start(self, node):
        return ["sh", "-c", self.before + "; {SERVE.format("store.py")}"]

class WithPidFile(Db):
    # A child of the node, which takes a while to die, must be gone when the node starts again.
    def start(self, node):
        refusal = "if [ -s pid ] && [ -e /proc/`cat pid` ]; then echo 'panic: already running'; exit 1; fi"
        child = "python3 -c 'import time; ballast = bytes([1]) * 2**29; time.sleep(999)' & echo $! >pid"
        return ["sh", "-c", refusal + "; " + child + "; {SERVE.format("store.py")}"]

class AsStranger(Db):
    user = "stranger"

class AsNobody(Db):
    user = "nobody"
"""
#: The panic is followed by more lines than the engine keeps.
FLOOD = (
    "yes `printf %0999d 0` | head -9000; echo 'panic: early'; yes `printf %0599d 0` | head -230000; echo last"
)
REFUSAL = "[ `whoami` != root ] || { echo 'panic: not as root' > /dev/stderr; exit 1; }"


@pytest.fixture
def run(cli, tmp_path):
    shutil.copy(defective_store.__file__, tmp_path / "store.py")
    (tmp_path / "db.py").write_text(ADAPTER)

    def run(cluster, *options):
        load = ("--fault", "none", "--time-limit", "1", "--recovery", "0", "--store", "runs")
        done = cli("run", "--system", "db.py:Db", "--cluster", cluster, *load, *options, cwd=tmp_path)
        assert done.returncode in (0, 1), done
        return done, (tmp_path / "runs/latest/nodes/n1.log").read_text()

    return run


@pytest.mark.usefixtures("engine")
@pytest.mark.parametrize("cluster", ["local", "virtual", "docker"])
def test_a_server_inherits_no_ignored_signal(run, cluster):
    _, log = run(cluster, "--system-option", "before=grep SigIgn /proc/self/status")
    assert int(log.partition("SigIgn:")[2].split()[0], 16) & 0x7FFFFFFF == 0


@pytest.mark.usefixtures("engine", "run")
@pytest.mark.parametrize("cluster", cases(["local", "docker"], default=["local"]))
def test_a_node_restarts_only_when_all_its_processes_are_gone(cli, tmp_path, cluster):
    kill = {
        "id": "kill",
        "start_ms": 1500,
        "stop_ms": 1501,
        "fault": {"fault": "kill", "aim": "named", "nodes": ["n1"]},
    }
    (tmp_path / "kill.json").write_text(json.dumps([kill]))
    options = ("--fault-plan", "kill.json", "--restart", "1", "--time-limit", "4", "--rate", "5")
    done = cli("run", "--system", "db.py:WithPidFile", "--cluster", cluster, *options, cwd=tmp_path)
    assert done.returncode in (0, 2), done  # on a busy machine, the restart may take most of the run
    assert json.loads((tmp_path / "store/latest/results.json").read_text())["facts"]["processes_started"] == 2
    assert "already running" not in (tmp_path / "store/latest/nodes/n1.log").read_text()


@pytest.mark.usefixtures("engine")
@pytest.mark.parametrize(
    "cluster",
    cases(["docker", "compose", "compose with a terminal"], default=["docker", "compose with a terminal"]),
)
def test_an_early_panic_is_found_and_kept(run, tmp_path, cluster):
    has_terminal = cluster.endswith("terminal")
    script = "echo 'panic: early'; echo last" if has_terminal else FLOOD
    service = {
        "image": images.node_image(),
        "command": ["sh", "-c", f"cd /data; {script}; {SERVE.format('/store.py')}"],
        "volumes": [f"{tmp_path}/store.py:/store.py:ro"],
        "logging": {"driver": "none"},
        "tty": has_terminal,
    }
    (tmp_path / "compose.yaml").write_text(json.dumps({"version": "2.4", "services": {"n1": service}}))
    options = ("--system-option", f"before={script}") if cluster == "docker" else ("--file", "compose.yaml")
    done, log = run(cluster.split()[0], *options)
    assert (done.returncode, "panic: early\n  | " in done.stdout) == (1, True)
    assert {"panic: early", "last"} <= set(log.splitlines())
    assert len(log) <= LOG_BYTES_MAX


@pytest.mark.usefixtures("engine")
@pytest.mark.parametrize(("adapter", "user"), [("Db", "root"), ("AsNobody", "nobody")])
def test_an_image_runs_as_root_unless_the_adapter_names_a_user(run, adapter, user):
    options = ("--system", f"db.py:{adapter}", "--system-option", "before=echo I am `whoami`")
    done, log = run("docker", "--image", images.BASE, *options)
    assert done.returncode == 0
    assert f"I am {user}" in log.splitlines()


@pytest.mark.usefixtures("engine", "run")
@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--system", "db.py:AsStranger"), "the user stranger, which the image"),
        (("--system", "db.py:Db", "--system-option", f"before={REFUSAL}"), "panic: not as root"),
    ],
)
def test_no_user_is_made_up_for_an_image(cli, tmp_path, options, message):
    done = cli(
        "run", "--cluster", "docker", "--image", images.BASE, "--fault", "none", *options, cwd=tmp_path
    )
    assert done.returncode in (254, 255)
    assert message in " ".join(done.stderr.split())
