"""Each test of CPython and of Go that passes on Linux passes on a virtual host, or falls under a documented limit.

The suites are the installed copies. `pytest -s` prints the counts.
"""

import importlib.util
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from splitbrain.harness.errors import CutShort
from tests.support.hosts import native_output, run_on_hosts

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

DRIVER = Path(__file__).parent / "programs" / "suite.py"
MANUAL = Path(__file__).parents[2] / "docs" / "virtual.md"
RESTARTS_MAX = 100
#: The words of each limit in the manual, and the tests that it excuses.
LIMITS = {
    "raw socket": r"^Test(DialError|IPConn\w+|DialListenIPArgs)$",
    "other socket families": "VSOCK|UDPLITE|SCTP|CAN|RDS|TIPC|QIPCRTR|Bluetooth",
}


def statuses(output):
    return dict(re.findall(r"^@ (\S+) (\w+)$", output, re.MULTILINE))


def statuses_as_node(tracer, directory, suite):
    found = {}
    for attempt in range(RESTARTS_MAX):
        folder, reason = directory / f"virtual-{attempt}", None
        try:
            run_on_hosts(tracer, folder, [[sys.executable, DRIVER, len(found), *suite]], limit_s=10_000)
        except CutShort as error:
            reason = str(error)
        new = statuses((folder / "nodes" / "n1.log").read_text(errors="replace"))
        found |= {name: reason if status == "started" else status for name, status in new.items()}
        if reason is None:
            return found
        assert "started" in new.values(), reason
    pytest.fail(f"the suite ended {RESTARTS_MAX} runs")


def compare(tracer, directory, *suite):
    here = statuses_as_node(tracer, directory, suite)
    native = statuses(native_output(directory / "native", [sys.executable, DRIVER, 0, *suite], timeout_s=900))
    passed = [name for name, status in native.items() if status == "passed"]
    limits = {
        name: next((limit for limit, pattern in LIMITS.items() if re.search(pattern, name)), None)
        for name in passed
        if here.get(name) != "passed"
    }
    print(
        f"\n{Path(suite[0]).name}: {len(passed)} passed natively, {len(passed) - len(limits)} here",
        dict(Counter(limits.values())),
    )
    assert len(passed) > len(native) / 3
    unexplained = [f"{name}: {here.get(name)}" for name, limit in limits.items() if limit is None]
    assert not unexplained, "\n".join(unexplained)
    assert [limit for limit in limits.values() if limit not in MANUAL.read_text()] == []


@pytest.mark.parametrize(
    "module", ["socket", "selectors", "epoll", "poll", "select", "asyncio.test_streams", "time", "signal"]
)
def test_cpython(host_tracer, tmp_path, module):
    if not importlib.util.find_spec("test") or not importlib.util.find_spec("test.test_socket"):
        pytest.skip("CPython's tests are not installed; on Debian: apt-get install libpython3.11-testsuite")
    compare(host_tracer, tmp_path, f"test.test_{module}")


@pytest.mark.parametrize("package", ["net", "os", "time"])
def test_go(host_tracer, tmp_path, package):
    if shutil.which("go") is None:
        pytest.skip("Go is not installed")
    binary, variables = tmp_path / f"{package}.test", os.environ | {"GOPROXY": "off", "GOTOOLCHAIN": "local"}
    subprocess.run(
        ["go", "test", "-vet=off", "-tags=timetzdata", "-c", "-o", binary, package],
        cwd=tmp_path,
        env=variables,
        check=True,
    )
    root = subprocess.check_output(["go", "env", "GOROOT"], env=variables, text=True).strip()
    compare(host_tracer, tmp_path, binary, Path(root, "src", package))
