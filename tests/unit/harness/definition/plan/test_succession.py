"""Faults that follow the elections: when they strike, and that clients see the bugs that they are for."""

import json
from pathlib import Path

import msgspec
import pytest

from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config, validate
from splitbrain.harness.definition.plan import focus, search
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.search.shrink import edits
from splitbrain.harness.search.shrink.attempt import attempt
from splitbrain.harness.search.shrink.driver import Budget
from splitbrain.harness.search.shrink.simulated import shrink
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.subjects.settings import setup_of
from splitbrain.harness.store.check_kinds import KINDS
from splitbrain.nemesis.plan.faults import FaultError, Kill, Partition
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.plan.trigger import Trigger
from tests.tiers import cases

replace = msgspec.structs.replace
CUT = Partition(topology="trigger", nodes=("n1",))


def performed(*script):
    """The elections of a run with these faults, and the faults that struck, by their places in the script."""
    events = tuple(
        FaultEvent(id=str(place), start_ms=100, stop_ms=2900, fault=fault, when=Trigger(on="leader", **when))
        for place, (fault, when) in enumerate(script)
    )
    plan = plans.draw(Config(nodes=3, time_limit_s=3.0, rate_hz=5.0, faults=()), 1)
    record = attempt(replace(plan, faults=events)).record
    struck = {int(one.event.id[0]): one for one in record.faults if one.started_ns is not None}
    return [event for event in record.events if event.event == "leader"], struck


def test_a_turn_lasts_from_its_election_to_the_next():
    leaders, struck = performed(
        *((CUT, {"skip": skip, "hold_ms": 2000, "until_next": True}) for skip in range(3))
    )
    assert len(leaders) == 4
    for turn in (1, 2):
        assert struck[turn].started_ns / 1e6 == leaders[turn].at_s * 1000
        assert struck[turn].stopped_ns / 1e6 == leaders[turn + 1].at_s * 1000
        assert f": {leaders[turn].node} |" in struck[turn].description


def test_a_turn_without_an_election_ends_in_time():
    _, struck = performed((Kill(aim="others", nodes=("n1",)), {"hold_ms": 400, "until_next": True}))
    assert struck[0].stopped_ns - struck[0].started_ns == 400_000_000


def test_others_are_all_but_the_node_that_set_it_off():
    leaders, struck = performed((Kill(aim="others", nodes=("n1",)), {"hold_ms": 1}))
    assert {*struck[0].description.split(": ")[1].split()} == {"n1", "n2", "n3"} - {leaders[0].node}


def test_a_fault_whose_turn_is_over_before_its_delay_is_left_out():
    _, struck = performed(
        (CUT, {"hold_ms": 800}), (CUT, {"delay_ms": 1500, "hold_ms": 100, "until_next": True})
    )
    assert list(struck) == [0]


def test_what_cannot_be_is_refused():
    with pytest.raises(FaultError, match="skip is -1"):
        Trigger(on="leader", hold_ms=1, skip=-1)
    with pytest.raises(ConfigError, match="shuffled_wakeups is set"):
        validate(Config(depth="whole", shuffled_wakeups=True))


def test_hasty_changes_set_off_faults_as_other_changes_do():
    config = Config(faults=("membership-hasty", "split-in-change"))
    assert setup_of(config).validate() == config


@pytest.mark.integration
@pytest.mark.parametrize(
    ("name", "bug"),
    cases(
        [
            ("LOGS", "commit-prior-term"),
            ("VOTES", "vote-before-fsync"),
            ("DISKS", "durable-index-kept"),
            ("READS", "lease-survives-pause"),
            ("READS", "lease-counted-from-answer"),
            ("MEMBERS", "joint-skipped"),
            ("SNAPSHOTS", "old-order-kept"),
            ("ECHOES", "purged-prefix-taken-for-conflict"),
        ],
        default=[("VOTES", "vote-before-fsync")],
    ),
)
def test_clients_see_a_bug_under_its_focus_and_nothing_without_the_bug(monkeypatch, name, bug):
    monkeypatch.setattr(search, "ROUND", (getattr(focus, name),))
    tasks = (
        Task(Prepared(Config(bug=bug), ("bug",), "search"), seed, keep=False, monitors_invariants=False)
        for seed in range(0, 200, 2)
    )
    internal = {name for name, kind in KINDS.items() if kind.needs_more_than_history}
    plan = next(task for task in tasks if set(run_task(task).broken) - internal).draw()
    right = attempt(replace(plan, config=replace(plan.config, bug=None)))
    assert (right.error, right.violations) == (None, ())


def test_of_many_turns_and_operations_a_few_are_left():
    """No turn can simply be left out: the later ones wait for its election."""
    plan = plans.read(Path(__file__).parents[4] / "plans" / "forgotten-vote.json")
    shrunk = shrink(plan, Budget(seconds=1e9, attempts=80))
    assert not shrunk.run.violations[0].inside
    assert (len(plan.ops), len(plan.faults)) == (194, 23)
    assert len(shrunk.case.ops) <= 5
    assert len(shrunk.case.faults) <= 3


def test_a_run_is_the_same_without_the_faults_that_never_struck():
    plan = plans.draw(Config(faults=("succession",), time_limit_s=2.0, via="own"), 1)
    whole = attempt(plan)
    fewer = edits.without_untriggered(plan, whole.record.faults)
    assert 0 < len(fewer.faults) < len(plan.faults)
    seen, again = (
        [(op.time_ns, op.type, op.value) for op in run.ops if op.process != "nemesis"]
        for run in (whole, attempt(fewer))
    )
    assert seen == again


def test_report_and_page_list_the_faults_that_struck(cli, tmp_path):
    assert (
        cli(
            "run", "--fault", "succession", "--time-limit", "2", "--seed", "1", "--store", tmp_path
        ).returncode
        == 0
    )
    run_dir = tmp_path / "latest"
    injected = json.loads((run_dir / "results.json").read_text())["faults"]
    armed = [line for line in (run_dir / "report.txt").read_text().splitlines() if "triggered" in line]
    assert armed == [
        f"  the succession fault was triggered {injected} times (it is injected when a node becomes leader)"
    ]
    events = json.loads((run_dir / "results.json").read_text())["fault_events"]
    never_triggered = sum(event.get("set_off") == 0 for event in events)
    heading = f"<h2>{injected} faults injected, {never_triggered} more planned but not injected</h2>"
    assert heading in (run_dir / "report.html").read_text()
