"""Stories that explain: faults in words, and the sentence that says why no correct system could have done it."""

from __future__ import annotations

import json

import msgspec
import pytest

from splitbrain.checkers import Op, model_by_name
from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.invariants import INVARIANTS
from splitbrain.harness.definition.drivers.raft import simulated
from splitbrain.harness.definition.plan.liveness import LivenessRecord
from splitbrain.harness.definition.plan.operations import LivenessPlan, PlannedOp
from splitbrain.harness.definition.plan.search import nondefault_settings
from splitbrain.harness.report.timeline import cluster
from splitbrain.harness.report.timeline.explanation import explain
from splitbrain.harness.report.timeline.text import ROWS_MAX, render
from splitbrain.harness.run.checks.history.linearizable import check_model
from splitbrain.harness.run.checks.history.workload import check_with
from splitbrain.harness.search.shrink import edits
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.subjects.shrinking import timeline
from splitbrain.harness.store.events import Event, Kind
from splitbrain.harness.store.failure import CRASH, INVARIANT, LIVENESS, Failure
from splitbrain.nemesis.plan import descriptions
from splitbrain.nemesis.plan.faults import Kill, Membership, Partition, Pause
from splitbrain.nemesis.plan.impacts import Now, resolve
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.raft.node import Node

ONE_WAY = "one-way partition: messages from"
WHOLE = "the partition ends"
NODES = ("n1", "n2", "n3", "n4", "n5")


@pytest.mark.parametrize(
    ("fault", "begins", "heals"),
    [
        (Partition(topology="leader", nodes=("n2",)), "n2 is cut off from n1, n3, n4, n5", WHOLE),
        (Partition(topology="one", nodes=("n1",), hearing="deaf"),
         f"{ONE_WAY} n2, n3, n4, n5 to n1 are dropped", WHOLE),
        (Partition(topology="one", nodes=("n1",), hearing="mute"),
         f"{ONE_WAY} n1 to n2, n3, n4, n5 are dropped", WHOLE),
        (Kill(aim="leader", nodes=("n2",)), "n2 (the leader) is killed", "n2 is allowed to restart"),
        (Pause(aim="one", nodes=("n3", "n4")), "n3, n4 are paused", "n3, n4 are resumed"),
        (Membership(change="remove", aim="one", nodes=("n3",)), "n3 is removed from the cluster", "n3 is added back"),
    ],
)  # fmt: skip
def test_a_fault_is_told_in_words_that_need_no_manual(fault, begins, heals):
    text = descriptions.describe(fault, resolve(fault, NODES, Now(leader="n2")).details)
    assert (text.injection, text.heal) == (begins, heals)


@pytest.mark.parametrize(
    ("first", "second", "heals"),
    [
        (
            Partition(topology="one", nodes=("n1",)), Partition(topology="halves", nodes=("n2", "n3")),
            ['"n1 is cut off from n2, n3, n4, n5" is over, but n2, n3 are cut off from n1, n4, n5', WHOLE],
        ),
        (
            Pause(aim="one", nodes=("n1",)), Pause(aim="one", nodes=("n1", "n2")),
            ['"n1 is paused" is over, but n1, n2 are paused', "n1, n2 are resumed"],
        ),
        (Pause(aim="one", nodes=("n1",)), Pause(aim="one", nodes=("n2",)), ["n1 is resumed", "n2 is resumed"]),
    ],
)  # fmt: skip
def test_nothing_is_called_healed_that_another_fault_keeps_broken(first, second, heals):
    events = tuple(
        FaultEvent(id=str(at_ms), start_ms=at_ms, stop_ms=at_ms + 20, fault=fault)
        for at_ms, fault in ((10, first), (20, second))
    )
    plan = plans.draw(Config(time_limit_s=0.1, faults=()), 1)
    lines = timeline(msgspec.structs.replace(plan, faults=events)).splitlines()
    assert [line.partition("heal: ")[2] for line in lines if "heal: " in line] == heals


def history(*lines):
    """Of lines (process, type, f, value), a millisecond apart, all on one key."""
    return [
        Op(at, at * 10**6, process, kind, f, key="k", value=value)
        for at, (process, kind, f, value) in enumerate(lines)
    ]


WRITTEN = [(1, "invoke", "write", 1), (1, "ok", "write", 1)]
REPLACED = [*WRITTEN, (2, "invoke", "write", 2), (2, "ok", "write", 2)]


def read(process, value):
    return [(process, "invoke", "read", None), (process, "ok", "read", value)]


@pytest.mark.parametrize(
    ("lines", "says", "proof"),
    [
        (
            [*WRITTEN, *read(3, None)],
            "Process 3 found no value, although process 1 had already written 1",
            (0, 2),
        ),
        ([*REPLACED, *read(3, 1)], "although process 2 had already written 2", (0, 2, 4)),
        ([*WRITTEN, *read(3, 7)], "A read may return only values that were written.", (2,)),
    ],
)
def test_a_wrong_read_is_explained_with_the_write_that_it_missed(lines, says, proof):
    failure = check_model(history(*lines), model_by_name("etcd-register")).failure
    assert says in explain(failure, None)
    assert failure.operations == proof


def test_a_transaction_that_misses_a_committed_one_is_explained():
    append, asked = [["append", "x", 1]], [["r", "x", None]]
    ops = history(
        (0, "invoke", "txn", append),
        (0, "ok", "txn", append),
        (1, "invoke", "txn", asked),
        (1, "ok", "txn", asked),
    )
    failure = check_with(ops, CheckerCall("list-append")).failure
    assert failure.operations == (0, 2)
    assert explain(failure, None).endswith("must see every transaction that committed before it began.")


def test_each_other_kind_of_failure_has_its_reason():
    demand = LivenessPlan(("n1", "n2"), (), (PlannedOp(0, 0, "write", "k", 1),), 3, 10_000, by_kind=True)
    silent = LivenessRecord(demand, {0: 2}, {0: "write"})
    assert "some clients got no response to any write." in explain(Failure(None, 0, 0, LIVENESS), silent)
    assert "crashed by itself" in explain(Failure(None, 0, 0, CRASH), None)
    known = Failure(None, 0, 0, INVARIANT + "Election Safety")
    assert explain(known, None) == INVARIANTS["Election Safety"].rationale


def test_a_story_names_the_bug_the_settings_and_the_members_and_leaves_out_who_was_turned_away():
    config = Config(
        nodes=3, time_limit_s=0.6, rate_hz=20.0, faults=(), bug="stale-read",
        system_options={"snapshot_entries": 3, "lease_reads": False},
    )  # fmt: skip
    plan = plans.draw(config, 3)
    gone = FaultEvent(
        id="m", start_ms=100, stop_ms=300, fault=Membership(change="remove", aim="leader", nodes=("n1",))
    )
    text = timeline(msgspec.structs.replace(plan, faults=(gone,)))
    assert "the seeded bug: the leader answers reads from its memory" in text
    assert "settings: snapshot_entries 3 (default 500)" in text
    assert "lease_reads" not in text
    assert "is removed from the cluster" in text
    assert "now has the members n" in text
    assert "NotLeader" not in text
    assert "rejected" not in text


class Dies(Node):
    """A program that cannot take a write."""

    def on_request(self, request, reply):
        if type(request.command).__name__ == "Put":
            raise ValueError("what is this?")
        super().on_request(request, reply)


def test_a_run_in_which_a_node_died_by_itself_is_stored_and_becomes_one_operation(cli, monkeypatch, tmp_path):
    monkeypatch.setattr(simulated, "_node_class", lambda *_: Dies)
    config = Config(nodes=3, time_limit_s=0.5, rate_hz=40.0, faults=(), recovery_s=0.0, store=str(tmp_path))
    result = run_task(Task(Prepared(config), 3))
    assert (result.valid, result.broken) == ("unknown", (CRASH,))
    assert result.run_dir is not None
    done = cli("shrink", result.run_dir, "--json", "--verbose")
    assert done.returncode == 2
    assert json.loads(done.stdout.splitlines()[-1])["operations"] == 1
    assert "CRASH" in done.stderr
    assert "died of ValueError('what is this?') in on_request" in done.stderr
    assert "Explanation:" in done.stderr


def test_of_fewer_nodes_a_majority_must_still_be_healthy_where_progress_is_missing():
    """A cluster whose only node is dead makes no progress, and nobody is to blame."""
    plan = plans.draw(Config(time_limit_s=0.5, faults=(), liveness=True), 3)
    core, outside = plan.liveness.core, [node for node in plan.nodes if node not in plan.liveness.core]
    assert edits.keep_nodes(plan, outside[:1]) == plan
    assert edits.keep_nodes(plan, [core[0], *outside]) == plan
    small = edits.keep_nodes(plan, [*core[:2], outside[0]])
    assert small.liveness.core == core[:2]
    assert [event.fault.nodes for event in small.liveness.outside] == [(outside[0],)]
    homes = {small.nodes[op.worker % 3] for op in small.liveness.ops}
    assert homes <= {*core[:2]}
    assert homes


def test_settings_go_back_to_what_is_usual_but_for_those_that_are_kept():
    config = Config(time_limit_s=0.5, via="mixed", session_ttl_ms=200, system_options={"heartbeat_ms": 20})
    plan = plans.draw(config, 3)
    assert nondefault_settings(plan.config) == {"via": "mixed", "session_ttl_ms": 200, "heartbeat_ms": 20}
    kept = edits.keep_settings(plan, ["session_ttl_ms"])
    assert nondefault_settings(kept.config) == {"session_ttl_ms": 200}
    assert nondefault_settings(edits.keep_settings(plan, []).config) == {}
    assert kept.ops == plan.ops


def test_who_asks_for_progress_becomes_load_where_something_else_is_looked_for():
    plan = plans.draw(Config(time_limit_s=0.5, faults=(), liveness=True, liveness_bound_s=2.0), 3)
    without = edits.without_liveness_check(plan)
    assert (without.liveness, without.config.liveness, without.config.time_limit_s) == (None, False, 2.5)
    assert len(without.ops) == len(plan.ops) + len(plan.liveness.ops)
    assert without.faults == plan.liveness.outside


def test_the_liveness_phase_is_shown_up_to_the_third_election():
    elected = [Event(at * 10**9, "n1", f"becomes leader of term {at}", Kind.ELECTION) for at in range(10)]
    kept = cluster._first_elections(elected, healed_ns=2 * 10**9, end_ns=10**10)
    assert kept[:-1] == elected[:5]
    assert (kept[-1].time_ns, kept[-1].text) == (10**10, "elected 5 more leaders")


def test_a_long_timeline_omits_old_operations_and_counts_them():
    writes = [Event(at, "client 0", f"ok: write {at}", Kind.OPERATION) for at in range(200)]
    _, omitted, first, *rows = render([Event(0, "n1", "becomes leader"), *writes])
    assert len(rows) == ROWS_MAX - 2
    assert omitted.strip() == f"... {200 - len(rows)} less relevant lines are left out ..."
    assert first.endswith("becomes leader")
    assert rows[-1].endswith("ok: write 199")


def test_the_last_operations_stay_however_much_else_happens():
    events = [Event(at, "n1", f"event {at}", Kind.OPERATION if at % 2 else Kind.NOTABLE) for at in range(400)]
    rows = render(events)
    assert len(rows) <= ROWS_MAX + 2
    assert [row.split()[-1] for row in rows[-20:]] == [str(at) for at in range(380, 400)]
