"""The next step of a pass is performed as printed, and tests the same system."""

import json
import re
import shlex

import pytest

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("project")]

SERVER = """
import os, socketserver, sys
if sys.argv[1] == "stale-lock":
    if os.path.exists("server.pid"):
        sys.exit('FATAL: lock file "server.pid" is empty')
    open("server.pid", "w").close()
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            key, *amount = line.decode().split()
            with open(key, "a+") as file:
                file.write("".join(f"{word} " for word in amount))
                file.seek(0)
                self.wfile.write(b"%d\\n" % sum(map(int, file.read().split())))
socketserver.TCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("", 5000), Handler).serve_forever()
"""
ADAPTER = """
import socket, splitbrain
from pathlib import Path
class Base(splitbrain.System):
    port, restart_s, failover_s, settle_s, ready_timeout_s, bug = 5000, 0.5, 0, 1, 10, "none"
    programs = [Path(__file__).with_name("server.py")]
    def start(self, node):
        return [node.python, "-S", "server.py", self.bug]
    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port), timeout_s).makefile("rw")
    def increase(self, db, key, number):
        self.count(db, f"{key} {number}")
    def count(self, db, key):
        print(key, file=db, flush=True)
        return int(db.readline())
class Db(Base):
    node_count = 1
class App(Base):
    system_profile, roles, client_roles, supervised_roles = "application", ["api", "cache"], ["api"], ["api"]
    holds_no_data = ["cache"]
class BrokenModel:
    name = "broken"
    def initial(self):
        return 0
    def step(self, state, op):
        return state + len(op.result)
class WithModel:
    def check(self, history):
        return splitbrain.check(history, BrokenModel())
class Broken:
    def check(self, history):
        return [len(op.result) for op in history.operations]
"""
SHORT = 'time_limit_s = 8\nrate_hz = 5\ncluster = "virtual"\nworkload = "counter"\n'
SETTINGS = {
    "raft": 'system = "raft"\nnodes = 3\ntime_limit_s = 3\n',
    "raft-on-virtual": 'system = "raft"\nnodes = 3\ntime_limit_s = 3\nrate_hz = 10\ncluster = "virtual"\n',
    "Db": f'system = "adapter.py:Db"\n{SHORT}',
    "App": f'system = "adapter.py:App"\n{SHORT}',
}
COMMANDS = {
    "run": "run --config my.toml --seed 1 --fault pause",
    "verify": "verify my.toml",
    "sweep": "sweep --config my.toml --seeds 1 --jobs 1",
    "nightly": "nightly my.toml --seed 1 --jobs 1",
}
#: The built-in store has no adapter to verify, and its single runs have next steps only outside the simulator.
COMMANDS_OF = {"raft": ["sweep", "nightly"], "raft-on-virtual": ["run"], "Db": COMMANDS, "App": COMMANDS}
CASES = [
    pytest.param(system, command, marks=[] if (system, command) == ("Db", "run") else [pytest.mark.long])
    for system, commands in COMMANDS_OF.items()
    for command in commands
]


@pytest.fixture
def project(tmp_path):
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "adapter.py").write_text(ADAPTER)


@pytest.fixture
def perform(cli, tmp_path):
    return lambda line: cli(*shlex.split(line), cwd=tmp_path)


@pytest.mark.parametrize(("system", "command"), CASES)
def test_the_one_next_step_tests_the_same_system(perform, tmp_path, system, command):
    runs = 3 if system == "App" else 1  # its first seed has faults of requests, and its nodes send none
    (tmp_path / "my.toml").write_text(f'{SETTINGS[system]}budget = "5m"\nruns = {runs}\n')
    done = perform(COMMANDS[command])
    assert done.returncode == 0, done
    (line,) = re.findall(r"^  next +.*: splitbrain (.*)$", done.stdout, re.MULTILINE)
    if "--budget" in line:
        line += " --seeds 1 --jobs 1"
    followed = perform(f"{line} --json")
    assert followed.returncode in (0, 2), followed
    summary = json.loads(followed.stdout.splitlines()[-1])
    if line.startswith("sweep"):
        assert re.search(rf"-sweep-{system.removesuffix('-on-virtual')}\b", summary["results_file"])
    else:
        assert [suite["name"] for suite in summary["suites"]] == ["my"]


@pytest.mark.parametrize("command", ["sweep", pytest.param("nightly", marks=pytest.mark.long)])
def test_an_error_in_the_users_checker_stops_at_once(perform, tmp_path, command):
    (tmp_path / "my.toml").write_text(
        f'{SETTINGS["Db"]}checkers = ["adapter.py:Broken"]\nbudget = "5m"\nruns = 4\n'
    )
    done = perform(COMMANDS[command].replace("--seeds 1", "--seeds 4"))
    assert done.returncode == 2
    assert "return [len(op.result) for op in history.operations]" in done.stdout
    assert re.search("1 of 4 seeds|Tested 1 new random seed", done.stdout)


@pytest.mark.parametrize("command", ["sweep", pytest.param("nightly", marks=pytest.mark.long)])
def test_an_error_in_the_users_model_stops_at_once(perform, tmp_path, command):
    (tmp_path / "my.toml").write_text(
        f'{SETTINGS["raft"]}checkers = ["adapter.py:WithModel"]\nbudget = "5m"\nruns = 4\n'
    )
    done = perform(COMMANDS[command].replace("--seeds 1", "--seeds 4"))
    assert done.returncode == 2
    assert "return state + len(op.result)" in done.stdout
    assert re.search("1 of 4 seeds|Tested 1 new random seed", done.stdout)


def test_a_service_that_its_policy_restarts_in_vain_is_invalid_and_gets_its_remedy(perform, tmp_path):
    kill = {
        "id": "k",
        "start_ms": 7000,
        "stop_ms": 7500,
        "fault": {"fault": "kill", "aim": "named", "nodes": ["n1"]},
    }
    (tmp_path / "kill.json").write_text(json.dumps([kill]))
    (tmp_path / "my.toml").write_text(SETTINGS["App"])
    done = perform("run --config my.toml --system-option bug=stale-lock --fault-plan kill.json --seed 1")
    assert done.returncode == 1
    assert "n1 could not restart" in done.stdout
    assert '`remove_if_empty = ["server.pid"]`' in done.stdout
    assert "--settle" not in done.stdout


def test_a_sweep_prints_the_remedy_as_a_run_does(perform, tmp_path):
    (tmp_path / "my.toml").write_text(SETTINGS["Db"])
    done = perform("sweep --config my.toml --system-option bug=stale-lock --fault kill --seeds 1 --jobs 1")
    assert done.returncode == 1
    assert '`remove_if_empty = ["server.pid"]` to the adapter' in done.stdout
