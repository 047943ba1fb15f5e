"""A campaign names its starved runs, replaces them, and does not count them."""

import pytest
from msgspec.structs import replace

from splitbrain import Config
from splitbrain.harness.definition.config.deadline import Deadline
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.search.subjects import cluster
from splitbrain.harness.search.subjects.base import Task, Totals, result_of
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.sweep import summary, time_budget
from splitbrain.harness.search.sweep.loop import Campaign
from tests.support.made_up_runs import CASES, Case, sealed_run

STARVED = Check("liveness", "unknown", ("n1 waited for a CPU",), code="starved")
PREPARED = Prepared(Config(faults=()))


def result(seed, *checks):
    return replace(
        result_of(seed, checks, "db"), totals=Totals(ops=10), run_dir=f"store/{seed}" if checks else None
    )


def swept(seeds, starved, earlier=(), **options):
    """Return the tally, and the seeds that ran."""
    campaign = Campaign(Task(PREPARED, 0), **options)
    campaign.resume(earlier)
    results = campaign.run(
        seeds, work=lambda task: result(task.seed, STARVED) if task.seed in starved else result(task.seed)
    )
    return campaign.tally, [one.seed for one in results]


def test_a_new_seed_takes_the_place_of_a_starved_one():
    tally, seeds = swept(range(9), starved={3})

    assert seeds == list(range(10))
    assert tally.seeds == 9
    assert tally.valid == "valid"
    assert [run["run_dir"] for run in summary.to_json(tally)["starved_runs"]] == ["store/3"]
    assert "seed 3 was starved, and does not count (kept in store/3)" in "\n".join(summary.lines(tally))


def test_more_than_a_tenth_is_unknown():
    tally, _ = swept(range(8), starved={3})

    assert tally.valid == "unknown"
    assert tally.code == "starved"


def test_replacements_at_most_double_the_runs():
    tally, seeds = swept(range(3), starved=range(100))

    assert seeds == list(range(6))
    assert tally.code == "starved"


def test_no_replacement_starts_after_the_budget(monkeypatch):
    monkeypatch.setattr(time_budget.TimeBudget, "left_s", 0.0)

    assert swept(range(3), starved={0}, until_s=1)[1] == [0]


def test_a_single_run_is_not_replaced():
    tally, seeds = swept([5], starved={5}, is_single_run=True)

    assert seeds == [5]
    assert tally.code == "starved"


@pytest.mark.parametrize(("seeds", "verdict"), [([], "unknown"), ([1], "valid")])
def test_an_earlier_starved_run_stands_until_it_is_made_again(seeds, verdict):
    tally, _ = swept(seeds, starved=(), earlier=[result(0), result(1, STARVED), result(2)])

    assert tally.valid == verdict


def test_an_accepted_bug_does_not_turn_a_starved_run_into_a_pass():
    crash = Check("harness", "invalid", ("n1 died",), {"anomaly": "crash: boom"})

    assert result(0, crash, STARVED).excused().is_starved


def test_a_stall_in_a_run_that_the_budget_has_cut_still_counts(tmp_path):
    record = {"ending": CASES["budget"].record["ending"]._replace(at_ms=40_000)}
    stall = CASES["liveness.stall"]
    execution = sealed_run(
        Case(record, stall.settings | {"cluster": "local"}, completion=stall.completion), tmp_path
    )
    task = Task(
        Prepared(execution.plan.config, ("time_limit_s",)), 1, plan=execution.plan, deadline=Deadline(40)
    )

    cut = cluster._result_of_task(execution, task)

    assert cut.is_unconfirmed
    assert cut.is_counted
