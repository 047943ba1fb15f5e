"""The recorders for Python, Go and Java, against a real Redis and its replica."""

import contextlib
import json
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

import jsonschema
import pytest
import redis

import splitbrain

pytestmark = pytest.mark.system

ROOT = Path(__file__).parents[2]
EXAMPLES = ROOT / "examples" / "recorders"


def installed(program):
    return shutil.which(program) or pytest.skip(f"no {program}; .ci/prepare installs it")


def wait_until(condition):
    for _ in range(600):
        with contextlib.suppress(redis.ConnectionError):
            if condition():
                return
        time.sleep(0.05)
    pytest.fail("Redis is not ready")


@contextlib.contextmanager
def server(directory, *options):
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    command = [installed("redis-server"), "--bind", "127.0.0.1", "--port", str(port), "--save", "", *options]
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as process:
        try:
            with redis.Redis("127.0.0.1", port) as db:
                wait_until(db.ping)
                yield str(port), db
        finally:
            process.kill()


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    """The ports of a primary, and of a replica that lags behind it."""
    with (
        server(tmp_path_factory.mktemp("primary"), "--repl-diskless-sync-delay", "0") as (primary, _),
        server(tmp_path_factory.mktemp("replica"), "--replicaof", "127.0.0.1", primary) as (replica, db),
    ):
        wait_until(lambda: db.info("replication")["master_link_status"] == "up")
        db.client_pause(600_000, all=False)
        yield primary, replica


@pytest.fixture(scope="module", params=["python", "go", "java"])
def record(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp(request.param)
    command = [sys.executable, EXAMPLES / "replica_reads.py"]
    if request.param == "go":
        command = [directory / "program"]
        subprocess.run([installed("go"), "build", "-o", *command, *EXAMPLES.glob("*.go")], check=True)
    elif request.param == "java":
        command = [installed("java"), "-cp", directory, "ReplicaReads"]
        compiler = [installed("javac"), "-Xlint:all", "-Werror", "-d", directory]
        subprocess.run([*compiler, *EXAMPLES.glob("*.java")], check=True)
    schema = jsonschema.Draft202012Validator(json.loads((ROOT / "docs/history.schema.json").read_text()))

    def run(write_port, read_port):
        subprocess.run([*command, write_port, read_port], cwd=directory, check=True, timeout=120)
        for line in (directory / "history.jsonl").read_text().splitlines()[:100]:
            schema.validate(json.loads(line))
        return splitbrain.read_history(directory / "history.jsonl")

    return run


def test_reads_from_the_primary_are_valid(record, ports):
    history = record(ports[0], ports[0])
    assert [operation.status for operation in history.operations] == ["ok"] * 1600
    assert splitbrain.check(history, strict=True).valid == "valid"


def test_reads_from_the_replica_are_stale(record, ports):
    assert splitbrain.check(record(*ports), strict=True).valid == "invalid"


def test_an_undeclared_error_is_indeterminate_and_retires_the_process(record, ports):
    history = record(*reversed(ports))  # a replica rejects writes
    writes = [operation for operation in history.operations if operation.f == "write"]
    assert {write.status for write in writes} == {"info"}
    assert len({write.process for write in writes}) == 800


@pytest.mark.parametrize("language", ["go", "java"])
def test_values_and_errors_keep_their_meaning(language, tmp_path):
    cases = Path(__file__).with_name("recorder_cases")
    if language == "go":
        sources = [shutil.copy(source, tmp_path) for source in (EXAMPLES / "recorder.go", cases / "cases.go")]
        subprocess.run([installed("go"), "run", *sources], cwd=tmp_path, check=True)
    else:
        subprocess.run(
            [installed("javac"), "-d", tmp_path, EXAMPLES / "Recorder.java", cases / "Cases.java"], check=True
        )
        subprocess.run([installed("java"), "-cp", tmp_path, "Cases"], cwd=tmp_path, check=True)
    paths = sorted(tmp_path.glob("*.jsonl"))
    assert len(paths) > 10
    for path in paths:
        history = splitbrain.read_history(path)
        try:
            outcome = splitbrain.check(history, strict=True).valid
        except splitbrain.HistoryError:
            outcome = "refused"
        assert path.name.startswith(outcome), history.lines[-1]
