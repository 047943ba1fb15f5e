"""A system's wait for a silent follower is no bug, and excuses none."""

import json
import re
from unittest import mock

import pytest

from splitbrain.harness.errors import SetupError
from splitbrain.harness.run.probes import silent_follower
from splitbrain.harness.store.facts import FollowerWait, RunRecord
from tests.support import in_sync

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]

LONG = pytest.mark.long
PAUSE = {
    "id": "a",
    "start_ms": 2000,
    "stop_ms": 20_000,
    "fault": {"fault": "pause", "aim": "named", "nodes": ["n3"]},
}
STALL = ("--fault-plan", "pause.json", "--time-limit", 28)
MAJORITIES = ("--fault", "none", "--bare-majorities", "--time-limit", 2)


@pytest.fixture
def run(cli, tmp_path):
    (tmp_path / "pause.json").write_text(json.dumps([PAUSE]))

    def run(adapter, *options):
        system = ("--cluster", "virtual", "--system", f"{in_sync.__file__}:{adapter}", "--failover", 0.5)
        return cli("run", *system, "--rate", 4, "--seed", 1, "--json", *options, cwd=tmp_path)

    return run


def test_a_stall_may_last_until_the_system_gives_up_and_a_replay_measures_that_anew(
    run, cli, tmp_path, monkeypatch
):
    with monkeypatch.context() as before_the_fix:
        before_the_fix.setattr(silent_follower, "measure", mock.Mock(return_value=FollowerWait()))
        assert run("InSync", *STALL).returncode == 1
    done = cli("replay", "store/latest/plan.json", "--tries", 1, cwd=tmp_path)
    assert done.returncode == 0, done
    assert re.search(r"with 1[56](\.\d)? s to give up", (tmp_path / "store/latest/report.txt").read_text())
    assert "to forbid that, add `stall_bound_s = SECONDS`" in done.stdout
    assert "excused   silent-follower" in done.stdout


@pytest.mark.parametrize("options", [pytest.param(STALL, marks=LONG), MAJORITIES])
def test_a_declared_bound_is_final(run, options):
    done = run("Bounded", *options)
    assert done.returncode == 1, done
    assert not silent_follower._known_waits()


@pytest.mark.parametrize(
    ("adapter", "fault"),
    [
        ("Unpausable", {"fault": "partition", "topology": "one", "nodes": ["n3"]}),
        pytest.param("Restartable", {"fault": "kill", "aim": "named", "nodes": ["n3"]}, marks=LONG),
        pytest.param("BlocksReads", PAUSE["fault"], marks=LONG),
    ],
)
def test_the_wait_is_measured_with_the_fault_of_the_run(run, tmp_path, adapter, fault):
    (tmp_path / "pause.json").write_text(json.dumps([PAUSE | {"fault": fault}]))
    done = run(adapter, *STALL)
    assert done.returncode == 0, done
    (wait,) = silent_follower._known_waits().values()
    assert wait.seconds >= 15
    assert wait.blocks_reads == (adapter == "BlocksReads")


def test_the_wait_is_unknown_if_the_system_allows_no_fault_that_measures_it():
    with pytest.raises(SetupError, match="stall_bound_s"):
        silent_follower._fault_like_those_of(RunRecord(), {"pause", "partition", "kill"})


@LONG
def test_a_bare_majority_may_wait_as_long(run):
    done = run("InSync", *MAJORITIES)
    assert done.returncode == 0, done
    (wait,) = silent_follower._known_waits().values()
    assert wait.seconds >= 15


@LONG
def test_a_wait_that_begins_late_is_measured_too(run):
    done = run("NoticesLate", *STALL)
    assert done.returncode == 0, done
    (wait,) = silent_follower._known_waits().values()
    assert wait.seconds >= 15


def test_a_pass_measures_nothing(run, monkeypatch):
    monkeypatch.setattr(silent_follower, "measure", mock.Mock(side_effect=AssertionError))
    assert run("InSync", "--fault", "none", "--time-limit", 2).returncode == 0


@pytest.mark.parametrize(
    ("adapter", "options", "anomaly"),
    [
        ("Sulks", STALL, "updates stall"),
        pytest.param("Sulks", MAJORITIES, "majority cannot serve", marks=LONG),
        pytest.param("NeverGivesUp", STALL, "updates stall", marks=LONG),
        pytest.param("NeverGivesUp", MAJORITIES, "majority cannot serve", marks=LONG),
    ],
)
def test_a_bug_that_also_stalls_the_measurement_still_fails(run, adapter, options, anomaly):
    done = run(adapter, *options)
    assert done.returncode == 1, done
    assert anomaly in done.json["signature"]
