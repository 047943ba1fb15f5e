"""A call that the virtual cluster refuses is named, and excuses only the failures that it causes."""

import json

import pytest

from splitbrain.harness.definition.config.situations import NO_FAULTS_CHECK
from splitbrain.harness.search.subjects.prepare import Prepared
from tests.support import ring_store

pytestmark = [pytest.mark.usefixtures("host_tracer", "inline_workers"), pytest.mark.integration]

STORE = ("--cluster", "virtual", "--system", f"{ring_store.__file__}:RingStore", "--workload", "set")
SHORT = ("--time-limit", 1, "--rate", 40, "--recovery", 0, "--fault", "none")


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.mark.parametrize("command", [("run", "--seed", 1), long(("sweep", "--seeds", 2, "--jobs", 1))])
def test_a_pass_names_the_call_but_no_probe(cli, tmp_path, command):
    done = cli(*command, *STORE, *SHORT, cwd=tmp_path)
    assert (done.returncode, "the code that needs io_uring_setup" in done.stdout) == (0, True), done


@pytest.mark.parametrize("reaction", ["panics", long("cannot-open"), long("fails-writes")])
def test_a_failure_without_the_call_is_unknown(cli, tmp_path, reaction):
    done = cli("run", *STORE, *SHORT, "--seed", 1, "--system-option", f"reaction={reaction}", cwd=tmp_path)
    assert (done.returncode, "called io_uring_setup" in done.stdout) == (2, True), done
    assert json.loads((tmp_path / "store/latest/results.json").read_text())["code"] == "refused-call"


@pytest.mark.parametrize(
    ("reaction", "evidence"), [("crashes", "n1 crashed"), long("has-bug", "logged a panic")]
)
def test_a_crash_after_a_fallback_is_invalid(cli, tmp_path, reaction, evidence):
    done = cli("run", *STORE, *SHORT, "--seed", 1, "--system-option", f"reaction={reaction}", cwd=tmp_path)
    assert (done.returncode, evidence in done.stdout) == (1, True), done


def test_a_refusal_during_the_calibration_of_a_sweep(cli, tmp_path, monkeypatch):
    monkeypatch.setattr(
        Prepared, "basic_checks", lambda _: {NO_FAULTS_CHECK: ""}
    )  # as for a replicated system
    system = f"{ring_store.__file__}:UnmeasuredRingStore"
    done = cli(
        "sweep",
        *STORE,
        "--system",
        system,
        "--time-limit",
        1,
        "--rate",
        40,
        "--jobs",
        1,
        "--json",
        cwd=tmp_path,
    )
    assert done.stdout, done
    summary = json.loads(done.stdout)
    assert (done.returncode, summary["code"], summary["interrupted"]) == (2, "refused-call", False), done
    assert "called io_uring_setup" in done.stderr


def test_a_refusal_during_the_calibration_of_a_night(cli, tmp_path):
    (tmp_path / "night.toml").write_text(
        f'[suites.ring]\ncluster = "virtual"\nsystem = "{ring_store.__file__}:UnmeasuredRingStore"\n'
        'workload = "set"\n'
    )
    done = cli("nightly", "night.toml", "--budget", "3s", "--jobs", 1, "--json", cwd=tmp_path)
    assert (done.returncode, "called io_uring_setup" in done.stdout) == (2, True), done
    assert json.loads(done.stdout)["code"] == "refused-call"
