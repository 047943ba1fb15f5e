"""`verify` passes for a correct adapter of any kind, says what it has skipped, and offers only steps that apply."""

import re
import shlex

import pytest

from splitbrain.harness.addons.compose import project

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]

#: Each node passes requests on to the first, which keeps the counters.
SERVER = """
import socket, socketserver, sys
counts = {}
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            if sys.argv[1] == "api":
                with socket.create_connection((sys.argv[2], 5000), 1) as db:
                    db.sendall(line)
                    self.wfile.write(db.makefile("rb").readline())
            else:
                key, amount = line.split()
                counts[key] = counts.get(key, 0) + int(amount)
                self.wfile.write(b"%d\\n" % counts[key])
socketserver.ThreadingTCPServer(("", 5000), Handler).serve_forever()
"""
ADAPTER = """
import socket, splitbrain, splitbrain.generators
from pathlib import Path
class Own(splitbrain.System):
    roles, port, restart_s = ["db"], 5000, 0.5
    programs = [Path(__file__).with_name("server.py")]
    def start(self, node):
        return [node.python, "-S", "server.py", self.role_of(node), node.first]
    def connect(self, node, timeout_s):
        return socket.create_connection((node.address, self.port), timeout_s).makefile("rw")
    def bump(self, db, key, number=1):
        print(key, number, file=db, flush=True)
        return int(db.readline())
class Counter(Own):
    roles, client_roles = ["db", "api"], ["api"]
    increase = Own.bump
    def count(self, db, key):
        return self.bump(db, key, 0)
class Forgetful(Counter):
    def increase(self, db, key, number):
        self.bump(db, key, 0)
class Witness(Counter):
    roles, system_profile, failover_s = ["db", "api", "api"], "database", 0
class Bumps(splitbrain.Workload):
    def operations(self, settings, random):
        while True:
            yield splitbrain.generators.ask("bump", "x")
class Anything:
    def check(self, history):
        return []
"""


@pytest.fixture
def perform(cli, tmp_path):
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "adapter.py").write_text(ADAPTER)
    return lambda line: cli(*shlex.split(line), cwd=tmp_path)


def test_an_application_with_a_counter_passes_without_advice_for_replicas(perform):
    done = perform("verify adapter.py:Counter --cluster virtual")
    assert done.returncode == 0, done
    assert re.search("ok +a read returns the value that was written", done.stdout)
    assert "leads" not in done.stdout
    assert "digests" not in done.stdout


@pytest.mark.parametrize(
    "methods",
    [
        "next_id",
        *(
            pytest.param(methods, marks=pytest.mark.long)
            for methods in ("enqueue = dequeue", "acquire = release", "send = poll = assign", "txn")
        ),
    ],
)
def test_an_adapter_of_a_workload_without_a_probe_passes(perform, tmp_path, methods):
    (tmp_path / "adapter.py").write_text(f"{ADAPTER}class Other(Own):\n    {methods} = Own.bump\n")
    done = perform("verify adapter.py:Other --cluster virtual")
    assert done.returncode == 0, done
    assert re.search("ok +`connect` raises no error", done.stdout)


def test_a_counter_that_does_not_count_fails(perform):
    done = perform("verify adapter.py:Forgetful --cluster virtual")
    assert done.returncode == 1, done
    assert "after a write of 1 a read ended with 0" in done.stdout


def test_with_a_witness_the_step_for_three_servers_is_skipped(perform):
    done = perform("verify adapter.py:Witness --cluster virtual --nodes 3")
    assert done.returncode == 0, done
    assert "skipped  an isolated node serves no stale reads" in done.stdout


def test_a_workload_in_the_adapters_file_is_found_and_named_in_the_next_step(perform, tmp_path):
    (tmp_path / "adapter.py").write_text(f'{ADAPTER}Bumps.model = "counter"\n')
    done = perform("verify adapter.py:Own --cluster virtual")
    assert done.returncode == 0, done
    assert "no operation was tested" in done.stdout
    assert re.search("next +.* --workload adapter.py:Bumps", done.stdout)


def test_a_workload_that_needs_a_checker_gets_lines_and_a_command_that_work(perform, tmp_path):
    refused = perform("verify adapter.py:Own --cluster virtual")
    lines = "\n".join(re.findall(r"`(\w+ = .*?)`", refused.stderr))
    lines = lines.replace("FILE.py:CLASS", "adapter.py:Bumps", 1).replace(
        "FILE.py:CLASS", "adapter.py:Anything"
    )
    assert "into adapter.toml, and run `splitbrain verify adapter.toml`" in refused.stderr
    (tmp_path / "adapter.toml").write_text(lines)

    refused = perform("verify adapter.py:Own --cluster virtual")
    assert "with its own, run `splitbrain verify adapter.toml`" in refused.stderr
    assert perform("verify adapter.toml").returncode == 0


def test_the_application_that_init_writes_passes_without_advice_for_its_stubs(perform, tmp_path, monkeypatch):
    monkeypatch.setattr(project, "document_of", lambda *_: {"services": {"api": {"image": "api"}}})
    assert perform("init --compose compose.yaml --port 5000").returncode == 0
    # Start the server as a program, in place of its container.
    with (tmp_path / "deployment.py").open("a") as file:
        file.write(f"\nDeployment.roles, Deployment.programs = ['api'], ['{tmp_path}/server.py']")
        file.write("\nDeployment.start = lambda self, node: [node.python, '-S', 'server.py', 'db']\n")
    suite = tmp_path / "deployment.toml"
    suite.write_text(re.sub(r"compose_file = .*\n", "", suite.read_text()).replace('"compose"', '"virtual"'))

    done = perform("verify deployment.toml")
    assert done.returncode == 0, done
    assert "no operation was tested" in done.stdout
    assert "sweep_workloads" not in done.stdout

    with (tmp_path / "deployment.py").open("a") as file:
        file.write("Deployment.next_id = lambda self, api, key: 1\n")
    suite.write_text(suite.read_text().replace("deployment.py:Pings", "unique-ids"))
    done = perform("verify deployment.toml")
    assert done.returncode == 0, done
