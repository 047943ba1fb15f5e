"""The spread of one request, in invented runs, and the budget for proofs."""

import pytest
from msgspec.structs import replace

from splitbrain.checkers import Op
from splitbrain.harness.definition.config import Config
from splitbrain.harness.run.early_responses import FIRST_READS, judge
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.sweep.loop import run_tasks, unique_label
from splitbrain.harness.search.sweep.proof_budget import HARMLESS_MAX, ProofBudget
from splitbrain.harness.store.quorums import Step
from tests.support.figures import all_figures

ROUND_TRIP = "ab 10 20, ba 40 50"


def judged(f, *requests, nodes="abc", needs_syncs=False):
    """Each request reaches the node a at 10, which answers at 80. "ab 10 20" is a segment, and "aa 10 20" a sync."""
    ops, steps = [], []
    for number, text in enumerate(requests):
        at = 10_000 * number
        ops += [Op(2 * number, 1000 * at, 0, "invoke", f), Op(2 * number + 1, 1000 * (at + 99), 0, "ok", f)]
        steps += [Step(at, at + 10, "clients", "a"), Step(at + 80, at + 90, "a", "clients")]
        for ends, began, ended in map(str.split, filter(None, text.split(", "))):
            steps.append(Step(at + int(began), at + int(ended), *ends))
    quorums = judge(ops, sorted(steps, key=lambda step: step.ended_us), nodes, needs_syncs=needs_syncs)
    return [(suspect.kind, "".join(suspect.holders)) for suspect in quorums.suspects]


@pytest.mark.parametrize(
    ("steps", "nodes", "holders"),
    [
        (ROUND_TRIP, "abc", None),
        (ROUND_TRIP, "abcd", "ab"),
        ("ab 10 20, bc 20 30, ca 30 40", "abcde", None),  # a chain
        ("ab 10 20, ac 10 20", "abc", "a"),
        ("ab 10 20, ba 15 30", "abc", "a"),  # they crossed
        ("ab 5 20, ba 20 30", "abc", "a"),  # the answer to an earlier message
        ("ab 10 20, ba 70 85", "abc", "a"),  # too late
    ],
)
def test_a_write_must_be_known_to_have_reached_a_majority(steps, nodes, holders):
    assert judged("write", steps, nodes=nodes) == ([("unreplicated-write", holders)] if holders else [])


@pytest.mark.parametrize(
    ("syncs", "holders"),
    [
        ("aa 10 80, bb 20 40", None),
        ("aa 10 81, bb 20 40", "b"),
        ("aa 10 30, bb 19 40", "a"),
        ("aa 10 30, bb 20 41", "a"),
    ],
)
def test_a_sync_counts_if_it_lies_between_the_news_and_the_answer(syncs, holders):
    assert judged("write", f"{ROUND_TRIP}, {syncs}", needs_syncs=True) == (
        [("unsynced-write", holders)] if holders else []
    )


def test_one_informed_node_among_those_that_may_have_answered_is_enough():
    ops = [Op(0, 0, 0, "invoke", "write"), Op(1, 99_000, 0, "ok", "write")]
    requests = [Step(0, 10, "clients", node) for node in "ac"]
    answers = [Step(80, 90, node, "clients") for node in "ac"]
    steps = [*requests, Step(10, 20, "a", "b"), Step(40, 50, "b", "a"), *answers]
    assert judge(ops, steps, "abc", needs_syncs=False).suspects == ()


def test_a_single_node_is_its_own_majority():
    assert judged("write", "aa 10 70", "aa 10 90", nodes="a", needs_syncs=True) == [("unsynced-write", "")]


def test_reads_are_judged_only_if_the_first_ones_ask_a_majority():
    assert judged("read", *[ROUND_TRIP] * FIRST_READS, "") == [("unconfirmed-read", "a")]
    assert judged("read", "", *[ROUND_TRIP] * FIRST_READS, "") == []


def test_proofs_get_a_fifth_of_the_time_until_they_have_proved_harmless():
    budget = ProofBudget()
    for _ in range(HARMLESS_MAX):
        assert (budget.has_time, budget.harmless_kinds()) == (True, ())
        budget.observe(
            Result(0, "valid", wall_seconds=2, figures=all_figures(proofs_s=1, harmless_proofs={"k": 1}))
        )
        assert not budget.has_time
        budget.observe(Result(1, "valid", wall_seconds=3))
    assert budget.harmless_kinds() == ("k",)


def test_the_runs_of_a_nightly_suite_share_one_budget():
    tasks = [Task(Prepared(Config()), 0, suite=suite) for suite in "aab"]
    allowed = []

    def work(task):
        allowed.append((task.may_prove, task.harmless_suspicions))
        figures = all_figures(proofs_s=1, harmless_proofs={"k": HARMLESS_MAX})
        return Result(0, "valid", wall_seconds=2, figures=figures).labelled(task)

    list(run_tasks((replace(task, suite=unique_label(task, n)) for n, task in enumerate(tasks)), work=work))
    assert allowed == [(True, ()), (False, ("k",)), (True, ())]
