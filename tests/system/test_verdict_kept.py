"""Whatever becomes of the engine, a container, the terminal or the harness: what was recorded is judged."""

import fcntl
import json
import os
import pty
import signal
import subprocess
import sys
import termios
import time
from pathlib import Path

import pytest

from splitbrain.harness.clusters import leftovers
from splitbrain.harness.clusters.docker.leftovers import OWNER_LABEL
from tests.system.engine_proxy import EngineProxy

pytestmark = [pytest.mark.system, pytest.mark.timeout(300)]


def start(store, *options, cluster="docker", **popen):
    argv = [sys.executable, "-m", "splitbrain", "run", "--cluster", cluster, "--store", str(store)]
    argv += ["--nodes", "3", "--rate", "50", "--fault", "none", *options]
    return subprocess.Popen(
        argv, **{"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True} | popen
    )


def wait_for_load(store, lines=30):
    deadline_s = time.monotonic() + 90
    while time.monotonic() < deadline_s:
        for history in Path(store).glob("*/history.jsonl"):
            if history.read_bytes().count(b"\n") > lines:
                return history.parent
        time.sleep(0.05)
    raise AssertionError("no load")


def left_by(engine, pid):
    of_ours = {"label": OWNER_LABEL}
    found = [
        (one.name, one.labels)
        for one in engine.containers.list(all=True, filters=of_ours, ignore_removed=True)
    ]
    found += [(one.name, one.attrs["Labels"]) for one in engine.networks.list(filters=of_ours)]
    return [name for name, labels in found if labels[OWNER_LABEL].startswith(f"{pid}:")]


def soon_nothing(look, seconds=40):
    deadline_s = time.monotonic() + seconds
    while (found := look()) and time.monotonic() < deadline_s:
        time.sleep(0.2)
    return found


def test_the_container_of_a_node_is_removed_in_the_middle(engine, tmp_path):
    with start(tmp_path, "--time-limit", "4") as process:
        run_dir = wait_for_load(tmp_path)
        (victim,) = [name for name in left_by(engine, process.pid) if name.endswith("-n2")]
        engine.containers.get(victim).remove(force=True, v=True)
        said, _ = process.communicate(timeout=100)
    assert process.returncode == 2, said
    results = json.loads((run_dir / "results.json").read_text())
    assert results["valid"] == "unknown"
    assert results["checks"]["linearizable"]["valid"] is True
    assert "n2 ended with its container, which was removed externally" in said
    assert left_by(engine, process.pid) == []


@pytest.mark.long
@pytest.mark.exclusive
@pytest.mark.usefixtures("no_other_cleanup")
def test_the_engine_is_gone_at_the_end(engine, tmp_path):
    proxy = EngineProxy(tmp_path)
    with start(tmp_path, "--time-limit", "4", env=os.environ | {"DOCKER_HOST": proxy.url}) as process:
        run_dir = wait_for_load(tmp_path)
        proxy.cut()
        said, _ = process.communicate(timeout=100)
    try:
        assert process.returncode == 2, said
        assert json.loads((run_dir / "results.json").read_text())["checks"]["linearizable"]["valid"] is True
        assert "the engine did not remove all that is named splitbrain-" in said
        assert "Traceback" not in said
    finally:
        healed = leftovers.sweep()
    assert any("removed network splitbrain-" in line for line in healed)
    assert left_by(engine, process.pid) == []


@pytest.mark.exclusive
def test_after_a_kill_somebody_removes_all_of_it(engine, tmp_path):
    with start(tmp_path, "--time-limit", "60", stdout=subprocess.DEVNULL) as process:
        wait_for_load(tmp_path)
        assert left_by(engine, process.pid)
        process.send_signal(signal.SIGKILL)
        process.wait()
    assert soon_nothing(lambda: left_by(engine, process.pid)) == []
    assert soon_nothing(lambda: list(Path("/tmp").glob(f"sb-*-{process.pid}-*"))) == []


def has_a_terminal():
    """Standard input is the terminal of the process, which hears of its end even if the tests run below `nohup`."""
    os.setsid()
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)


def test_a_closed_terminal_ends_a_run_that_is_judged(tmp_path):
    ours, theirs = pty.openpty()
    with start(
        tmp_path, "--time-limit", "60", cluster="local", stdin=theirs, stdout=theirs, stderr=theirs,
        preexec_fn=has_a_terminal,
    ) as process:  # fmt: skip
        os.close(theirs)
        run_dir = wait_for_load(tmp_path)
        os.close(ours)
        process.wait(60)
    assert json.loads((run_dir / "results.json").read_text())["checks"]["linearizable"]["valid"] is True
    assert soon_nothing(lambda: list(Path("/tmp").glob(f"sb-*-{process.pid}-*"))) == []
