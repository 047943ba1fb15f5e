"""A program that follows the manual of the last release keeps working, or the changelog has its upgrade step."""

import fnmatch
import os
import re
import shutil
import socket
import subprocess
import sys
import time
from contextlib import closing

import pytest

from splitbrain import checkers
from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.engine import connect_engine
from splitbrain.harness.errors import SetupError
from tests.support.comparison.versions import RELEASE, ROOT, MissingCommit, unpack
from tests.support.reference.shown_names import shown_names
from tests.support.released_examples import EXAMPLES, NOT_RUN

RELEASED = ROOT / "tests/released" / RELEASE
#: The deliberate breaks: patterns of the names that are gone, under the words of their upgrade step.
BREAKS: dict[str, list[str]] = {}


def test_the_manual_still_shows_each_name():
    """Other tests keep the reference pages true."""
    gone = set((RELEASED / "manual.txt").read_text().splitlines()) - shown_names(ROOT / "docs")
    for step, patterns in BREAKS.items():
        assert step in (ROOT / "CHANGELOG.md").read_text()
        for pattern in patterns:
            assert fnmatch.filter(gone, pattern), f"{pattern} is no break"
            gone -= set(fnmatch.filter(gone, pattern))
    assert gone == set()


def test_the_other_names_of_the_guides():
    assert checkers.values.TRUE != 1
    assert checkers.values.FALSE != 0
    assert callable(checkers.linearizations)
    assert issubclass(checkers.WeakPassWarning, Warning)


def commands():
    for line in (RELEASED / "programs/commands.txt").read_text().splitlines():
        tier = pytest.mark.system if "myredis" in line else pytest.mark.integration
        yield pytest.param(int(line.split()[0]), line.split()[1:], marks=tier, id=line)


@pytest.mark.parametrize(("code", "command"), list(commands()))
def test_a_program_of_the_manual(cli, tmp_path, request, code, command):
    shutil.copytree(RELEASED / "programs", tmp_path, dirs_exist_ok=True)
    program, *arguments = command
    if "virtual" in arguments:
        request.getfixturevalue("host_tracer")
        if not shutil.which("redis-server"):
            pytest.skip("no Redis; on Debian: apt-get install redis-server")
    if program == "splitbrain":
        done = cli(*arguments, cwd=tmp_path)
    else:
        done = subprocess.run(
            [sys.executable, *arguments], cwd=tmp_path, capture_output=True, text=True, check=False
        )
    assert done.returncode == code, done.stdout + done.stderr


# -- the examples of the release

SHELL_FUNCTIONS = 'python() { "$PYTHON" "$@"; }; splitbrain() { python -m splitbrain "$@"; }'


@pytest.fixture
def examples(tmp_path):
    try:
        unpack(RELEASE, tmp_path, "examples")
    except MissingCommit as error:
        pytest.skip(str(error))
    return tmp_path / "examples"


@pytest.fixture
def redis_port(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as server:
        try:
            wait_until_open(port)
            yield port
        finally:
            server.kill()


def wait_until_open(port):
    for _ in range(600):
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.05)
    pytest.fail(f"nothing listens on port {port}")


def require_engine():
    try:
        with closing(connect_engine()) as engine:
            why = images.why_unusable(engine)
    except SetupError as error:
        why = str(error)
    if why is not None:
        pytest.skip(why)


def environment_for(example, request, packages_dir):
    """Provide what the example needs, or skip the test; return the variables of its command."""
    variables = {"PYTHON": sys.executable}
    for need in example.needs:
        if need == "tracer":
            request.getfixturevalue("host_tracer")
        elif need == "engine":
            require_engine()
            variables["IMAGE"] = images.BASE
        elif not shutil.which(need):
            pytest.skip(f"no {need}; .ci/prepare installs it")
    if "redis-server" in example.needs:
        variables["PORT"] = str(request.getfixturevalue("redis_port"))
    if example.packages:
        pip = [sys.executable, "-m", "pip", "install", "-q", "--target", packages_dir]
        if subprocess.run([*pip, *example.packages.split()], capture_output=True, check=False).returncode:
            pytest.skip(f"{example.packages} cannot be installed: there is no package index")
        variables["PYTHONPATH"] = str(packages_dir)
    return os.environ | variables


def example_cases():
    for file, example in EXAMPLES.items():
        needs_only_python = not (example.needs or example.packages or file.startswith("maelstrom/"))
        marks = [pytest.mark.integration if needs_only_python else pytest.mark.system]
        if example.is_long:
            marks.append(pytest.mark.long)
        yield pytest.param(example, marks=marks, id=file)


@pytest.mark.parametrize("example", list(example_cases()))
def test_an_example_of_the_release(examples, tmp_path, request, example):
    done = subprocess.run(
        ["sh", "-c", f"{SHELL_FUNCTIONS}; {example.command}"],
        cwd=examples,
        env=environment_for(example, request, tmp_path / "site-packages"),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert done.returncode == example.code, done.stdout
    assert example.words in done.stdout


@pytest.mark.integration
def test_each_example_that_imports_splitbrain_has_a_command(examples):
    importing = {
        file.relative_to(examples).as_posix()
        for file in examples.rglob("*.py")
        if re.search(r"^(import|from) splitbrain\b", file.read_text(), re.MULTILINE)
    }
    assert importing - EXAMPLES.keys() == NOT_RUN.keys()
