"""Libraries as nodes, and what default sweeps reach in them."""

import json
import shlex
from pathlib import Path

import pytest

from tests.support import log_store

pytestmark = [pytest.mark.usefixtures("host_tracer", "inline_workers"), pytest.mark.integration]

STORE = ("--cluster", "virtual", "--system", f"{log_store.__file__}:LogStore")
SQLITE = ("--cluster", "virtual", "--system", "sqlite")
DELETES = shlex.split(
    "--time-limit 1 --rate 150 --keys 1 --ops-per-key 3 --payload-bytes 50 --seed 1 "
    "--option delete=true --option scan=true"
)
SHORT = ("--time-limit", 3, "--rate", 20, "--recovery", 0)


def results_in(run_dir):
    return json.loads(Path(run_dir, "results.json").read_text())


@pytest.mark.long
@pytest.mark.parametrize("first", [0, 1, 5, 17, 1008])
def test_a_sweep_crashes_a_compaction_and_prints_a_command_for_the_same_run(cli, tmp_path, first):
    options = ("--system-option", "defect=in-place", "--seeds", f"{first}:{first + 4}")
    summary = cli("sweep", *STORE, *options, "--jobs", 1, "--json", cwd=tmp_path).json
    assert summary["valid"] is False
    seeds = map(json.loads, (tmp_path / summary["results_file"]).read_text().splitlines()[1:])
    last = [seed for seed in seeds if seed["valid"] == "invalid"][-1]
    assert last["seed"] == first or "--covered-sites" in last["command"]
    again = cli(*shlex.split(last["command"])[1:], "--json", cwd=tmp_path).json
    digests = {results_in(tmp_path / run["run_dir"])["history_sha256"] for run in (last, again)}
    assert len(digests) == 1


def test_a_pass_states_what_it_did_not_reach(cli, tmp_path):
    options = ("--fault", "failpoint", "--system-option", "defect=scratch-files", "--seed", 1)
    done = cli("run", *STORE, *SHORT, *options, cwd=tmp_path)
    assert (done.returncode, "untested  " in done.stdout) == (0, True), done
    assert "no node lost its unsynced data" in (tmp_path / "store/latest/report.txt").read_text()
    assert "no file was truncated, renamed or removed" in (tmp_path / "store/latest/report.txt").read_text()
    reach = results_in(tmp_path / "store/latest")["reach"]
    assert 0 < reach["sites_crashed"] < reach["sites_seen"] < 15
    faults = {"pause", "clock", "power-loss", "disk-error"}
    assert set(reach["gaps"]) == {*faults, "payloads", "rewritten-files", "deletes", "scans"}


@pytest.mark.parametrize(
    ("defect", "fault", "evidence"),
    [
        ("short-values", "none", "damaged from byte 500 on"),
        ("no-reopen", "failpoint", 'raise ValueError("bad header")'),
    ],
)
def test_a_defect_is_reported_with_its_evidence(cli, tmp_path, defect, fault, evidence):
    options = ("--fault", fault, "--system-option", f"defect={defect}", "--payload-bytes", 2000, "--seed", 1)
    assert cli("run", *STORE, *SHORT, *options, cwd=tmp_path).returncode == 1
    assert evidence in (tmp_path / "store/latest/report.txt").read_text()
    assert results_in(tmp_path / "store/latest")["sim_seconds"] < 10


@pytest.mark.parametrize(("synchronous", "processes", "code"), [("FULL", 2, 0), ("OFF", 1, 1)])
def test_sqlite_survives_power_losses_only_if_it_syncs(cli, tmp_path, synchronous, processes, code):
    options = ("--system-option", f"synchronous={synchronous}", "--system-option", f"processes={processes}")
    done = cli("run", *SQLITE, *SHORT, *options, "--fault", "failpoint-power-loss", "--seed", 1, cwd=tmp_path)
    assert done.returncode == code, done


@pytest.mark.long
def test_the_template_passes_until_its_store_loses_data(cli, tmp_path):
    assert cli("init", "--embedded", "mylib", cwd=tmp_path).returncode == 0
    sweep = ("sweep", "--cluster", "virtual", *SHORT, "--seeds", 1, "--jobs", 1, "--system")
    assert cli(*sweep, "mylib.py:Mylib", cwd=tmp_path).returncode == 0
    text = (tmp_path / "mylib.py").read_text()
    (tmp_path / "lossy.py").write_text(text.replace('"test.db"', '"test.db"; path.unlink(missing_ok=True)'))
    assert cli(*sweep, "lossy.py:Mylib", cwd=tmp_path).returncode == 1


def test_a_library_is_rejected_where_nodes_lack_this_python(cli, tmp_path):
    done = cli("run", "--system", "sqlite", "--cluster", "docker", cwd=tmp_path)
    assert (done.returncode, "give --cluster virtual or local" in done.stderr) == (254, True), done


@pytest.mark.parametrize(("kind", "code"), [("failpoint-disk-error", 0), ("failpoint-disk", 1)])
def test_only_the_disk_errors_of_a_default_sweep_may_need_a_restart(cli, tmp_path, kind, code):
    fault = {"fault": "disk", "aim": "named", "nodes": ["n1"], "write_error": 1.0}
    event = {"id": "a", "start_ms": 2000, "stop_ms": 2900, "fault": fault, "kind": kind}
    (tmp_path / "faults.json").write_text(json.dumps([event]))
    done = cli("run", *STORE, *SHORT, "--fault-plan", "faults.json", "--seed", 1, cwd=tmp_path)
    assert (done.returncode, "last error: Refused: read-only" in done.stdout) == (code, bool(code)), done


COPIES_THEN_EXITS = """
import contextlib, os, splitbrain

class Store(splitbrain.Embedded):
    always_exits = False

    def open(self, directory):
        return os.open("log", os.O_RDWR | os.O_CREAT | os.O_APPEND)

    def add(self, file, key, value):
        with contextlib.suppress(OSError):
            os.copy_file_range(file, file, 0)
        with contextlib.suppress(OSError):
            os.write(file, f"{key:7} {value:7}\\n".encode())  # a full disk never cuts 16 aligned bytes
            if not self.always_exits:
                return
        os._exit(1)

    def elements(self, file, key):
        lines = map(str.split, os.pread(file, 1 << 20, 0).decode().splitlines())
        return [int(value) for name, value in lines if name == key]
"""


@pytest.mark.parametrize(("always_exits", "code"), [("false", 0), ("true", 2)])
def test_an_unavailable_call_is_not_blamed_for_an_exit_that_a_fault_explains(
    cli, tmp_path, always_exits, code
):
    fault = {"fault": "disk", "aim": "named", "nodes": ["n1"], "write_error": 1.0}
    (tmp_path / "faults.json").write_text(
        json.dumps([{"id": "a", "start_ms": 1000, "stop_ms": 1500, "fault": fault}])
    )
    (tmp_path / "copies.py").write_text(COPIES_THEN_EXITS)
    system = (
        "--cluster",
        "virtual",
        "--system",
        "copies.py:Store",
        "--system-option",
        f"always_exits={always_exits}",
    )
    done = cli(
        "run", *system, *SHORT, "--workload", "set", "--fault-plan", "faults.json", "--seed", 1, cwd=tmp_path
    )
    assert (done.returncode, "it called copy_file_range" in done.stdout) == (code, bool(code)), done


def test_a_deleted_key_that_returns_is_reported_with_its_delete_and_the_fault(cli, tmp_path):
    kill = {
        "id": "kill",
        "start_ms": 900,
        "stop_ms": 950,
        "fault": {"fault": "kill", "aim": "named", "nodes": ["n1"]},
    }
    (tmp_path / "kill.json").write_text(json.dumps([kill]))
    options = ("--cluster", "virtual", "--system", f"{log_store.__file__}:WithDeletes")
    defect = ("--system-option", "defect=delete-not-logged", "--fault-plan", "kill.json")
    done = cli("run", *options, *DELETES, *defect, "--no-require-effect", cwd=tmp_path)
    assert done.returncode == 1, done
    for text in ("linearizable: a deleted key came back (WithDeletes)", "delete k", "n1 is killed"):
        assert text in done.stdout
    assert "another purpose" not in done.stdout


def test_a_delete_that_never_has_an_effect_may_have_another_purpose(cli, tmp_path):
    other = "\nclass Other(WithDeletes):\n    def delete(self, db, key): ...\n"
    (tmp_path / "other.py").write_text(Path(log_store.__file__).read_text() + other)
    done = cli(
        "run", "--cluster", "virtual", "--system", "other.py:Other", *DELETES, "--fault", "none", cwd=tmp_path
    )
    assert (done.returncode, "give --option delete=false" in done.stdout) == (1, True), done


@pytest.mark.parametrize(("defect", "result"), [("none", "ok"), ("wrong-requests", "wrong")])
def test_verify_tests_deletes_and_scans(cli, tmp_path, defect, result):
    options = ("--cluster", "virtual", "--system-option", f"defect={defect}", "--json")
    done = cli("verify", f"{log_store.__file__}:WithDeletes", *options, cwd=tmp_path)
    findings = json.loads(done.stdout.splitlines()[-1])["findings"]
    assert [one["result"] for one in findings if one["what"].startswith(("a delete", "a scan"))] == [
        result
    ] * 2
