"""`make test-long` runs in parts, and resumes."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
TESTS = """
import os, pytest

@pytest.fixture
def cleanup(number):
    yield
    assert number != 1 or os.path.exists("fixed")

@pytest.mark.parametrize("number", range(8))
def test_it(number, cleanup):
    with open("ran", "a") as file:
        file.write(str(number))
    if number == 5 and not os.path.exists("fixed"):
        os._exit(9)
"""


@pytest.fixture
def run(tmp_path):
    """Run pytest with the plugin; return its exit code and the numbers of the tests that ran."""
    (tmp_path / "test_eight.py").write_text(TESTS)
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    def run(*options):
        (tmp_path / "ran").write_text("")
        command = [sys.executable, "-m", "pytest", "-p", "tests.parts", "--journal=journal", *options]
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, check=False)
        return done.returncode, (tmp_path / "ran").read_text()

    return run


@pytest.mark.integration
def test_the_parts_together_run_each_test_once(run, tmp_path):
    (tmp_path / "fixed").touch()
    parts = [run(f"--part={number}/2")[1] for number in (1, 2)]
    assert all(parts)
    assert sorted("".join(parts)) == list("01234567")


@pytest.mark.long
def test_a_killed_run_resumes_with_the_tests_that_have_not_passed(run, tmp_path):
    assert run() == (9, "012345")
    (tmp_path / "fixed").touch()
    assert run("--resume") == (0, "1567")
    assert run("--resume", "-p", "xdist.plugin", "-n", "1") == (0, "")
    assert run("--resume", "-k", "misspelled") == (pytest.ExitCode.NO_TESTS_COLLECTED, "")
