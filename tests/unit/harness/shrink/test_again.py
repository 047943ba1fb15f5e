"""Shrinking where runs do not repeat themselves: real nodes are stood for by simulated ones with another seed a run."""

import itertools
import time

import msgspec
import pytest

from splitbrain.checkers import Op, read_history
from splitbrain.harness import plan as plans
from splitbrain.harness.config import Config
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.record import store
from splitbrain.harness.run.execute import execute
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.shrink import again, guesses
from splitbrain.harness.shrink.attempt import Violation, attempt, violations_of

CONFIG = Config(time_limit_s=5.0, rate_hz=20.0, bug="stale-read")


@pytest.fixture(scope="module")
def failing(tmp_path_factory):
    """A run that went wrong: its plan, and what was recorded."""
    directory = tmp_path_factory.mktemp("again")
    drawn = (plans.draw(CONFIG, seed=seed) for seed in range(10, 40))
    plan = next(plan for plan in drawn if attempt(plan).violations)
    execution = execute(plan, store.create(directory, plan), QuietProgress())
    lines = read_history(execution.run_dir / store.HISTORY).lines
    found = violations_of(lines, plan.config, configurations=again.CONFIGURATIONS_MAX)
    return again.Smallest(plan, lines, execution.result, found[0])


def search(tmp_path, monkeypatch, tries=3, run=execute, until_s=120.0):
    """A search whose runs each go another way, and what it tells of them."""
    told, seeds = [], itertools.count(1000)

    def another(plan, run_dir, progress):
        return run(msgspec.structs.replace(plan, seed=next(seeds)), run_dir, progress)

    monkeypatch.setattr(again, "execute", another)

    def report(what, plan, number, failed):
        told.append((what, len(plan.ops), number, failed))

    return again.Search(tmp_path, time.monotonic() + until_s, tries, report), told


def test_a_run_comes_down_to_a_small_one_that_is_stored_and_invalid(failing, tmp_path, monkeypatch):
    looking, told = search(tmp_path, monkeypatch)
    best = looking.run(failing)
    assert best.execution is not None, told
    assert len(best.plan.ops) + len(best.plan.final) <= len(failing.plan.ops) // 4
    assert best.execution.result["valid"] is False
    assert best.violation.what == failing.violation.what
    assert 1 <= best.tried <= 3
    assert [run[2] for run in told] == list(range(1, looking.runs + 1))
    # Nothing is left of the other runs.
    assert [path for path in tmp_path.iterdir() if not path.is_symlink()] == [best.execution.run_dir]


def test_what_never_fails_again_is_tried_so_often_and_no_more(failing, tmp_path, monkeypatch):
    def healthy(plan, run_dir, progress):
        config = msgspec.structs.replace(plan.config, bug=None)
        return execute(msgspec.structs.replace(plan, config=config), run_dir, progress)

    looking, told = search(tmp_path, monkeypatch, tries=2, run=healthy)
    best = looking.run(failing)
    assert (best.execution, looking.complete) == (None, False)
    assert sum(what == "all of it" for what, *_ in told) == 2
    assert list(tmp_path.iterdir()) == []


def test_ctrl_c_ends_the_search_and_not_only_a_run(failing, tmp_path, monkeypatch):
    def interrupted(plan, run_dir, progress):
        execution = execute(plan, run_dir, progress)
        execution.result["interrupted"] = True
        return execution

    looking, told = search(tmp_path, monkeypatch, run=interrupted)
    assert looking.run(failing).execution is None
    assert (looking.interrupted, told, list(tmp_path.iterdir())) == (True, [], [])


def test_the_first_guess_is_what_the_report_names_with_the_first_operation_of_its_clients(failing):
    plan = failing.plan
    (what, small), *_ = guesses.guesses(plan, failing.lines, failing.result, failing.violation)
    assert "contradict each other" in what
    named = guesses.contradicting(failing.result)
    done = guesses.performed(plan, failing.lines)
    assert named
    wanted = {(op.at_us, op.worker) for at in named if (op := done[at]) in plan.ops}
    kept = {(op.at_us, op.worker) for op in small.ops}
    assert wanted <= kept
    assert len(kept) <= 2 * len(wanted) + 2
    assert {op.f for op in small.ops} <= {"read", "write"}


def test_keys_of_transactions_are_those_of_their_parts():
    txn = PlannedOp(0, 0, "txn", None, [["r", "a", None], ["append", "b", 1]])
    assert guesses.keys_of(txn) == {"a", "b"}
    assert guesses.keys_of(PlannedOp(0, 0, "read", "x")) == {"x"}
    assert guesses.keys_of(PlannedOp(0, 0, "drain", None, 5)) == frozenset()


def test_who_added_what_a_wrong_read_lacks_is_in_the_first_guess():
    """Ten elements were added, and the final read lacks one of another client."""
    plan = plans.draw(Config(workload="set", time_limit_s=5.0, rate_hz=20.0, concurrency=5), seed=1)
    adds = [op for op in plan.ops if op.f == "add"][:10]
    read = next(op for op in plan.final if op.f == "read")
    plan = msgspec.structs.replace(plan, ops=tuple(adds), final=(read,))
    lines = []
    for op in adds:
        for kind in ("invoke", "ok"):
            lines.append(Op(len(lines), op.at_us * 1000, op.worker, kind, "add", read.key, op.value))
    lost = next(op for op in adds if op.worker != read.worker)
    seen = [op.value for op in adds if op is not lost]
    lines.append(Op(len(lines), 6 * 10**9, read.worker, "invoke", "read", read.key))
    lines.append(Op(len(lines), 6 * 10**9 + 1, read.worker, "ok", "read", read.key, seen))
    violation = Violation(read.key, lines[-1].index, lines[-1].time_ns, "set")
    (_, small), *_ = guesses.guesses(plan, lines, {"checks": {}}, violation)
    assert lost in small.ops
    assert len(small.ops) < len(adds)
