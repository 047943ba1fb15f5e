"""Runs of real servers are fitted into the time that is left."""

import math
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from splitbrain.harness.campaign import time_budget
from splitbrain.harness.campaign.loop import Campaign
from splitbrain.harness.campaign.time_budget import TimeBudget
from splitbrain.harness.config import Config
from splitbrain.harness.nightly import schedule
from splitbrain.harness.nightly.backlog import Backlog
from splitbrain.harness.nightly.findings import SuiteCampaign
from splitbrain.harness.nightly.settings import Suite
from splitbrain.harness.subjects.base import Task, error_result
from splitbrain.harness.subjects.prepare import Prepared

CONFIG = Config(cluster="local", time_limit_s=100, recovery_s=0, failover_s=1.0, restart_s=1.0)


def task(explicit=(), **settings):
    return Task(Prepared(replace(CONFIG, **settings), explicit), 0)


def passed(run):
    return replace(error_result(run, ""), valid="valid")


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=0.0, monotonic=lambda: clock.now_s)
    for module in ("time_budget", "loop"):
        monkeypatch.setattr(f"{time_budget.__package__}.{module}.time", clock)
    return clock


@pytest.mark.parametrize(("left_s", "limit_s"), [(105, 100), (60, 55), (12, None)])
def test_a_run_is_shortened_as_long_as_a_fault_fits(left_s, limit_s):
    fitted = TimeBudget(left_s).fitted(task())
    assert (fitted and fitted.config.time_limit_s) == limit_s


def test_a_required_run_is_as_short_as_it_can_be():
    assert TimeBudget(1).fitted(task(), is_required=True).config.time_limit_s == 9


def test_a_given_time_limit_and_a_basic_check_are_never_shortened():
    assert TimeBudget(60).fitted(task(["time_limit_s"])) is None
    assert TimeBudget(60).fitted(replace(task(), basic_check="restart")) is None


def test_quick_and_simulated_runs_always_fit():
    assert TimeBudget(0).fits(task(time_limit_s=5))
    assert TimeBudget(0).fits(task(cluster="sim"))


@pytest.mark.parametrize(("cluster", "expected_s"), [("local", [110, 70]), ("virtual", [80, 60])])
def test_estimates_follow_earlier_runs_and_forget_a_slow_first_one(clock, cluster, expected_s):
    budget, estimates = TimeBudget(1000), []
    for run, wall_s in zip(budget.timed([task(cluster=cluster)] * 2), (160, 120), strict=True):
        clock.now_s += wall_s
        budget.observe(passed(run))
        estimates.append(budget.seconds_of(task(cluster=cluster, time_limit_s=50)))
    assert estimates == pytest.approx(expected_s)


@pytest.mark.parametrize(
    ("left_s", "says"), [(5, "one run takes about 14 s"), (150, "checks take about 210 s")]
)
def test_a_short_budget_is_announced_once(left_s, says):
    budget = TimeBudget(left_s)
    assert says in budget.new_warning([task()] * 2, task())
    assert not budget.new_warning([task()] * 2, task())
    assert not TimeBudget(210).new_warning([task()] * 2, task())


def test_a_sweep_ends_within_its_time(clock):
    limits_s = []

    def work(run):
        limits_s.append(run.config.time_limit_s)
        clock.now_s += limits_s[-1] + 10
        return passed(run)

    list(Campaign(task(), until_s=275).run(range(9), work=work))
    assert (limits_s, clock.now_s) == ([100, 100, 45], 275)


@pytest.mark.parametrize(("has_failed", "limits_s"), [(False, [9]), (True, [])])
def test_a_night_without_time_runs_a_seed_only_for_a_verdict(tmp_path, has_failed, limits_s):
    campaign = SuiteCampaign(Suite("db", 1.0, CONFIG))
    if has_failed:
        campaign.add(
            replace(passed(task()), valid="invalid", basic_check="restart", broken=("linearizable",))
        )
    jobs = schedule.fresh_seeds([campaign], 1, math.inf, None, Backlog(tmp_path), TimeBudget(1))
    assert [run.draw().config.time_limit_s for _, run in jobs] == limits_s


def test_a_short_virtual_budget_is_announced_at_once_or_after_the_first_run(clock):
    run, night = task(cluster="virtual"), TimeBudget(200)
    assert "checks take about 35 s" in night.until(20).new_warning([run] * 7, run)
    search = night.until(150)
    assert not search.new_warning([run] * 7, run)
    list(night.timed([run]))
    clock.now_s += 30
    night.observe(passed(run))
    assert "checks take about 180 s" in search.new_warning([run] * 6, run)
