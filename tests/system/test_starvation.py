"""On one busy core, a correct server is starved, and one that spins in a livelock fails."""

import os
import subprocess
import sys

import pytest

import splitbrain
from tests.support import compacting_store

pytestmark = [pytest.mark.system, pytest.mark.exclusive]

BUSY_LOOP = "import time\nend_s = time.monotonic() + 60\nwhile time.monotonic() < end_s: pass"


@pytest.fixture
def busy_core():
    core = max(os.sched_getaffinity(0))
    with subprocess.Popen([sys.executable, "-c", BUSY_LOOP]) as loop:
        os.sched_setaffinity(loop.pid, [core])
        yield core
        loop.kill()


def run_with(trouble, core, store):
    config = splitbrain.Config(
        system=f"{compacting_store.__file__}:Compacting",
        system_options={"trouble": trouble, "core": core},
        cluster="local",
        nodes=1,
        faults=(),
        time_limit_s=9,
        recovery_s=0.5,
        rate_hz=20,
        concurrency=8,
        op_timeout_ms=500,
        seed=1,
        store=str(store),
    )
    return splitbrain.run(config)


def test_a_correct_server_that_gets_no_cpu_is_starved(busy_core, tmp_path):
    run = run_with("starved", busy_core, tmp_path)

    assert run.valid == "unknown", run.report
    assert run.code == "starved", run.report
    assert "n1 waited for a CPU" in run.report
    assert "  starved, from " in run.report


def test_a_server_that_spins_on_an_equally_busy_core_fails(busy_core, tmp_path):
    run = run_with("livelock", busy_core, tmp_path)

    assert run.valid == "invalid", run.report
    assert run.signature == "liveness: updates stall (Compacting)"
