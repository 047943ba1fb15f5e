"""A Redis behind a password, whose adapter repeats that password in its log, its kept files and its errors."""

import json
import os
import shutil
import subprocess
import sys
import time

import pytest

from tests.support.leaks import PASSWORD, leaks

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(shutil.which("redis-server") is None, reason="needs redis-server"),
]

ADAPTER = """
import redis, splitbrain

class Db(splitbrain.System):
    port, node_count, failover_s, restart_s, keep = 6379, 1, 0.0, 0.5, ("login",)
    password, greeting = "", "starting"

    def files(self, node):
        return {"login": self.password}

    def start(self, node):
        server = ["redis-server", "--bind", node.address, "--save", "", "--requirepass", self.password]
        return ["sh", "-c", 'echo "$0 $(cat login)"; exec "$@"', self.greeting, *server]

    def connect(self, node, timeout_s):
        return redis.Redis(node.address, password=self.password, socket_timeout=timeout_s)

    def leads(self, node):
        with self.connect(node, 1) as db:
            return db.ping()

    def add(self, db, key, element):
        if element % 5 == 0:
            print(self.password, flush=True)
            db.execute_command("." * element, self.password)  # Redis quotes it in the error
        db.rpush(key, element)

    def elements(self, db, key):
        return list(map(int, db.lrange(key, 0, -1)))
"""
SUITE = """
runs = 1
[suites.db]
system = "db.py:Db"
cluster = "local"
workload = "set"
faults = []
time_limit_s = 1
recovery_s = 0
system_options = {{ password = {password}, greeting = "panic:" }}
"""
RUN = ("run", "--system=db.py:Db", "--cluster=local", "--workload=set", "--fault=none", "--recovery=0")


@pytest.fixture
def project(tmp_path, monkeypatch):
    (tmp_path / "db.py").write_text(ADAPTER)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "job-page.md")
    return tmp_path


def command(*words):
    """A process of its own, so that the output of its children is searched too."""
    argv = [sys.executable, "-m", "splitbrain", *words]
    return subprocess.run(argv, capture_output=True, text=True, check=False, timeout=200)


def test_a_failing_night_shows_its_password_nowhere(project):
    (project / "splitbrain.toml").write_text(SUITE.format(password=json.dumps(PASSWORD)))
    night = command("nightly", "--budget=1s", "--seed=1")
    (project / "splitbrain.toml").unlink()
    (failure,) = project.glob("failures/*")
    done = [night, command("replay", failure)]
    # If the night had time to shrink the plan, only the original has the requests that fail.
    done += [command("replay", original) for original in failure.glob("original.json")]
    done.append(command("check", "store/latest"))
    assert {(one.returncode, "panic: ***" in one.stdout) for one in done} == {(1, True)}
    assert "unknown command" in (project / "store/latest/history.jsonl").read_text()
    assert leaks(project, *done) == []


@pytest.mark.long
@pytest.mark.parametrize(("greeting", "code"), [("starting", 0), ("panic:", 1)])
def test_a_password_that_is_a_common_word_changes_no_verdict(project, greeting, code):
    options = ("--system-option=password=panic", f"--system-option=greeting={greeting}")
    assert command(*RUN, "--time-limit=1", *options).returncode == code


@pytest.mark.long
def test_the_logs_of_a_killed_run_are_masked(project):
    def wait_until(condition):
        deadline = time.monotonic() + 60
        while not condition():
            assert time.monotonic() < deadline, leaks(project)
            time.sleep(0.1)

    argv = [sys.executable, "-m", "splitbrain", *RUN, "--system-option=password=env:DB_PASSWORD"]
    with subprocess.Popen(argv, env=os.environ | {"DB_PASSWORD": PASSWORD}) as run:
        try:
            wait_until(lambda: any(name.endswith("clients.log") for name in leaks(project)))
        finally:
            run.kill()
    wait_until(lambda: not leaks(project))
