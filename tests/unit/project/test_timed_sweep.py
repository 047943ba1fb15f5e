"""The CPU clock of `benchmarks/timed_sweep.py` sees every descendant."""

import subprocess
import sys
from pathlib import Path

import pytest

#: A running child, a reaped one and an orphan each use 0.1 s. The clock adopts orphans, so it needs its own process.
PROGRAM = """
import os, time, timed_sweep

timed_sweep.adopt_orphans()
done, report = os.pipe()
released, release = os.pipe()
for kind in ("running", "reaped", "orphan"):
    if not (pid := os.fork()):
        os.close(release)
        if kind == "orphan" and os.fork():
            os._exit(0)
        while time.process_time() < 0.1:
            pass
        os.write(report, b".")
        if kind == "running":
            os.read(released, 1)
        os._exit(0)
    os.read(done, 1)
    if kind != "running":
        os.waitpid(pid, 0)
print(timed_sweep.descendants_cpu_s())
"""


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_running_reaped_and_orphaned_processes_count():
    benchmarks = Path(__file__).parents[3] / "benchmarks"
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], cwd=benchmarks, timeout=60)
    assert float(output) > 0.23  # the kernel rounds each figure down to 0.01 s
