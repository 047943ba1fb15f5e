"""The one function that raises the soft limit on open files, and the programs that call it."""

import resource
import subprocess
import sys

import pytest

from splitbrain._open_files import FILES_MAX, limit_restorer, raise_limit, raised_limit

LOW_LIMIT = 1_000
RUN_AND_PRINT_LIMIT = """
import resource, runpy, sys
try:
    runpy.run_module(sys.argv[1], run_name="__main__")
finally:
    print(resource.getrlimit(resource.RLIMIT_NOFILE)[0], file=sys.stderr)
"""


def soft_limit():
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


@pytest.fixture
def hard_limit():
    """Lower the soft limit for the test."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (LOW_LIMIT, hard))
    yield hard
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.usefixtures("hard_limit")
def test_the_limit_is_raised_until_the_last_block_ends_but_not_for_a_child():
    with raised_limit():
        with raised_limit():
            child = subprocess.check_output(["sh", "-c", "ulimit -Sn"], preexec_fn=limit_restorer())
        assert soft_limit() > LOW_LIMIT
    assert int(child) == LOW_LIMIT
    assert soft_limit() == LOW_LIMIT
    assert limit_restorer() is None


@pytest.mark.usefixtures("hard_limit")
def test_the_limit_is_never_lowered():
    assert raise_limit(10) == 10
    assert soft_limit() == LOW_LIMIT


def test_a_system_that_allows_less_than_it_reports(monkeypatch):
    def setrlimit(_kind, limits):
        if limits[0] > 10_240:
            raise ValueError("current limit exceeds maximum limit")

    monkeypatch.setattr(resource, "getrlimit", lambda _kind: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", setrlimit)
    assert raise_limit() == 8_192


@pytest.mark.parametrize("program", ["relay", "fork_server"])
def test_a_helper_with_many_sockets_raises_its_limit(hard_limit, program):
    module = f"splitbrain.nemesis.linux.{program}"
    done = subprocess.run(
        [sys.executable, "-c", RUN_AND_PRINT_LIMIT, module],
        input="",
        capture_output=True,
        text=True,
        check=True,
    )
    assert int(done.stderr) == min(hard_limit, FILES_MAX)
