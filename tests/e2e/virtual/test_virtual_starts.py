"""How the servers of a virtual cluster are started, and what a user learns if one does not come back."""

import json
import shutil
from pathlib import Path
from unittest import mock

import pytest

import splitbrain
from splitbrain.harness.definition.config.situations import NO_FAULTS_CHECK
from splitbrain.harness.run.probes import calibration
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.store.performed import performed
from splitbrain.harness.store.results import read_results

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]

ADAPTER = """
import time

from adapter import RaftKv

class Logged(RaftKv):
    environment = {"GREETING": "hello"}
    remove_if_empty = ("lock",)
    script = 'echo "$GREETING" $(cat settings) $(ls lock 2>/dev/null); : > lock'

    def files(self, node):
        return {"settings": "world"}

    def start(self, node):
        return ["sh", "-c", self.script + '; exec "$@"', "sh", *super().start(node)]

class DiesAtRestart(Logged):
    failover_s = restart_s = None
    script = 'if [ $2 = 0 -a -e log ]; then echo cannot recover; exit 1; fi'

class NeverRestarts(DiesAtRestart):
    script = 'if [ -e log ]; then echo cannot recover; exit 1; fi'

class NeedsOperator(RaftKv):
    failover_s = restart_s = None

    def start(self, node):
        has_peer = " || ".join(f"(: </dev/tcp/{address}/{self.port})" for address in node.nodes.values())
        script = f'if [ -e log ] && ! ({has_peer}); then echo no peer to join; exit 1; fi; exec "$@"'
        return ["bash", "-c", script, "bash", *super().start(node)]

class FencesItself(RaftKv):
    failover_s = None

    def start(self, node):
        tick = "t=${EPOCHREALTIME/./}; read -t 0.1 <>tick; (( ${EPOCHREALTIME/./} - t < 150000 ))"
        script = f'mkfifo tick; (while {tick}; do :; done; echo fenced; kill -ABRT $$) & exec "$@"'
        return ["bash", "-c", script, "bash", *super().start(node)]

class DiesAtTakeover(RaftKv):
    failover_s = None

    def start(self, node):
        watch = 'while read line; do [[ $line != *"leader in term 2" ]] || kill -ABRT $$; done'
        return ["bash", "-c", f'exec "$@" &> >({watch})', "bash", *super().start(node)]

class DiesEarly(Logged):
    script = '(sleep 1; echo disk is gone; echo; echo; kill -ABRT $$) & :'

class DiesEarlyUnmeasured(DiesEarly):
    failover_s = restart_s = None

class AllLead(RaftKv):
    def leads(self, node):
        self._status(node, "S")
        return True

class Sluggish(RaftKv):
    def read(self, db, key):
        time.sleep(1.2)
        return super().read(db, key)

class NoProgram(RaftKv):
    def start(self, node):
        return [__file__.replace("db.py", "server")]

class NoProgramOnPath(RaftKv):
    programs = ()

    def start(self, node):
        return ["server"]
"""
KILL = {
    "id": "a",
    "start_ms": 100,
    "stop_ms": 200,
    "fault": {"fault": "kill", "aim": "named", "nodes": ["n1"]},
}


@pytest.fixture
def project(tmp_path):
    folder = shutil.copytree(Path(__file__).parents[3] / "benchmarks/raftkv", tmp_path / "benchmarks/raftkv")
    (folder / "db.py").write_text(ADAPTER)
    return folder


@pytest.fixture
def run(cli, project):
    common = ("run", "--cluster", "virtual", "--nodes", 3, "--seed", 1, "--rate", 20, "--recovery", 0)
    return lambda adapter, *options: cli(*common, "--system", f"db.py:{adapter}", *options, cwd=project)


def test_a_restart_without_the_launcher_sees_what_the_first_start_saw(run, project):
    (project / "kill.json").write_text(json.dumps([KILL]))
    run("Logged", "--fault-plan", "kill.json", "--time-limit", 1)
    assert (project / "store/latest/nodes/n1.log").read_text().count("hello world\n") == 2


@pytest.mark.parametrize("recorded", ["n1", "n2"])
def test_the_current_leader_takes_the_place_of_a_fault_plans_leader(run, project, recorded):
    kill = KILL | {"leader": recorded, "fault": KILL["fault"] | {"nodes": [recorded]}}
    (project / "kill.json").write_text(json.dumps([kill]))
    run("RaftKv", "--fault-plan", "kill.json", "--time-limit", 1)
    run_dir = project / "store/latest"
    (fault,) = read_results(run_dir).fault_events
    assert fault.hit_leader
    (replayed,) = performed(splitbrain.read_plan(run_dir / "plan.json"), run_dir).faults
    assert replayed.fault.nodes == (replayed.leader,)


@pytest.mark.parametrize(
    ("adapter", "measurements"),
    [
        ("RaftKv", 0),
        pytest.param("AllLead", 1, marks=pytest.mark.long),
        pytest.param("Sluggish", 1, marks=pytest.mark.long),
    ],
)
@pytest.mark.usefixtures("inline_workers")
def test_a_sweep_with_given_times_measures_only_if_its_first_check_leaves_doubt(
    cli, project, monkeypatch, adapter, measurements
):
    measure = mock.Mock(wraps=calibration.measure)
    monkeypatch.setattr(calibration, "measure", measure)
    monkeypatch.setattr(Prepared, "basic_checks", lambda _: {NO_FAULTS_CHECK: ""})
    system = ("--cluster", "virtual", "--system", f"db.py:{adapter}", "--time-limit", 1)
    done = cli("sweep", *system, "--seeds", 1, "--jobs", 1, "--json", cwd=project)
    assert [check["status"] for check in done.json["basic_checks"]] == ["passed"]
    assert measure.call_count == measurements


def test_a_program_that_cannot_be_executed_is_named(run, project):
    (project / "server").write_bytes(b"\0")
    (project / "server").chmod(0o755)
    assert "server: Exec format error" in run("NoProgram", "--fault", "none").stderr


def test_a_script_without_an_interpreter_is_not_passed_to_the_shell(run, project, monkeypatch):
    (project / "server").write_text("sleep 100\n")
    (project / "server").chmod(0o755)
    monkeypatch.setenv("PATH", str(project), prepend=":")
    assert "server: Exec format error" in run("NoProgramOnPath", "--fault", "none").stderr


def test_a_node_that_dies_in_the_measurement_fails_the_run(run):
    done = run("DiesAtRestart", "--fault", "kill", "--time-limit", 3, "--json")
    assert done.returncode == 1, done
    assert done.json["signature"] == "harness: crash: cannot recover (DiesAtRestart)"
    assert "n1 could not restart" in done.stderr
    assert "did not fail over" not in done.stderr


@pytest.mark.parametrize(
    "faults",
    [("--fault", "kill", "--spare", "n1"), pytest.param(("--fault", "kill:n2"), marks=pytest.mark.long)],
)
def test_the_measurement_kills_no_node_that_the_faults_leave_alone(run, faults):
    done = run("NeedsOperator", *faults, "--failover", 1, "--time-limit", 8, "--rate", 5)
    assert done.returncode == 0, done
    assert "no peer to join" not in done.stderr


def test_an_exit_after_a_total_outage_that_no_fault_causes_is_only_a_warning(cli, project):
    system = ("--cluster", "virtual", "--nodes", 3, "--system", "db.py:NeedsOperator", "--failover", 1)
    sweep = ("sweep", "--as-stated", "--seeds", 1, "--jobs", 1)
    done = cli(*sweep, *system, "--fault", "kill-leader", "--time-limit", 8, "--rate", 5, cwd=project)
    assert done.returncode == 0, done
    assert "no peer to join" in done.stderr
    assert "total_outage_needs_operator" in done.stderr


def test_a_node_that_cannot_restart_alone_fails_the_measurement_of_any_kills(run):
    done = run("DiesAtRestart", "--fault", "kill-leader", "--time-limit", 3)
    assert done.returncode == 1, done
    assert "a node exited while the system was measured" in done.stdout


@pytest.mark.parametrize(
    ("faults", "passes"),
    [
        (("--fault", "partition"), True),
        (("--fault", "pause"), False),
        pytest.param(("--fault", "succession-unnoticed"), False, marks=pytest.mark.long),
    ],
)
def test_the_exit_of_the_paused_leader_counts_only_if_a_fault_pauses(run, faults, passes):
    done = run("FencesItself", *faults, "--time-limit", 6, "--restart", 0)
    assert (done.returncode == 0) == passes, done
    assert "fenced" in done.stdout + done.stderr
    assert ("a node exited while the system was measured" in done.stdout) != passes


def test_a_pause_of_the_leader_excuses_no_exit_of_its_successor(run):
    done = run("DiesAtTakeover", "--fault", "partition", "--time-limit", 1, "--restart", 0)
    assert done.returncode == 1, done
    assert "a node exited while the system was measured" in done.stdout
