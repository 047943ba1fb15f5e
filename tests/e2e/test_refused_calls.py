"""A call that the virtual cluster refuses is named, and excuses only the failures that it causes."""

import json

import pytest

from tests.support import ring_store

pytestmark = [pytest.mark.usefixtures("host_tracer", "inline_workers"), pytest.mark.integration]

STORE = ("--cluster", "virtual", "--system", f"{ring_store.__file__}:RingStore", "--workload", "set")
SHORT = ("--time-limit", 1, "--rate", 40, "--recovery", 0, "--fault", "none")


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.mark.parametrize("command", [("run", "--seed", 1), long(("sweep", "--seeds", 2, "--jobs", 1))])
def test_a_pass_names_the_call_but_no_probe(cli, tmp_path, command):
    done = cli(*command, *STORE, *SHORT, cwd=tmp_path)
    assert (done.returncode, "needs io_uring_setup, which" in done.stdout) == (0, True), done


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
