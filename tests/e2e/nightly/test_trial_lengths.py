"""Most new seeds of `confirm` last only as long as their failure needs, and enough of them stay whole."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.search.nightly import quotas
from splitbrain.harness.search.nightly.findings import Finding
from splitbrain.harness.search.nightly.recheck import Recheck
from splitbrain.harness.search.reproduce import corpus, trials
from splitbrain.harness.search.reproduce.evidence import Evidence
from splitbrain.harness.search.reproduce.forms import FormName
from splitbrain.harness.search.shrink import cut
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import Prepared

RECORD = corpus.FailureRecord(suite="s", signature="", since="", found_by="", in_suite=Evidence(1, 1))


def recheck_of(cluster, best_s, record=RECORD):
    """Return the recheck of a failure whose suite has seeds of 200 s, and whose best plan has this length."""
    config = Config(cluster=cluster, time_limit_s=200, rate_hz=0.1, faults=())
    original = draw(config, 1)
    saved = corpus.Saved(Path("a"), record, cut.at(original, 1000 * best_s))
    finding = Finding("s", "a", "", "not-reproduced", "", saved=saved.with_plan(FormName.ORIGINAL, original))
    return Recheck(finding, [trials.Kind("seeds", "suite", config, None)], "")


@pytest.mark.parametrize(
    ("cluster", "best_s", "expected"),
    [
        pytest.param("virtual", 109, {"seeds": 30}, id="a late cut"),
        pytest.param("virtual", 9, {"seeds": 3, "the first 27 s of seeds": 27}, id="a short plan"),
        pytest.param("virtual", 1, {"seeds": 3, "the first 20 s of seeds": 27}, id="a very short plan"),
        pytest.param("local", 7, {"seeds": 3, "the first 21 s of seeds": 8}, id="real time"),
        pytest.param("sim", 7, {"seeds": 100}, id="the simulator"),
    ],
)
def test_new_seeds_are_sized_by_the_load_that_the_failure_needs(cluster, best_s, expected):
    finding = recheck_of(cluster, best_s).finding
    seeds = {kind.name: finding.quotas[kind.name] for kind in finding.kinds if kind.group == "suite"}
    assert seeds == expected


@pytest.mark.parametrize(
    ("found", "whole_seeds"), [(Evidence(1, 5), 15), (Evidence(1, 20), 60), (Evidence(), 30)]
)
def test_whole_seeds_are_enough_for_the_rate_at_which_the_suite_failed(found, whole_seeds):
    recheck = recheck_of("virtual", 8, replace(RECORD, in_suite=found))
    assert recheck.finding.quotas["seeds"] == whole_seeds
    assert recheck.finding.quotas["the first 24 s of seeds"] == max(0, 30 - whole_seeds)
    assert recheck.next_kind(is_parallel=True).name == trials.BEST


def test_a_short_form_takes_seeds_only_from_its_own_kind():
    config = Config(cluster="virtual", time_limit_s=200)
    saved, long = trials.Kind("saved", "saved", config, None), trials.Kind("long", "suite", config, None)
    brief = trials.Kind("brief", "suite", replace(config, time_limit_s=5), None)
    short = trials.shortened(long, 8.0)
    needed = quotas.needed(replace(RECORD, in_suite=Evidence(3, 4)), [saved, short, long, brief])
    assert needed["brief"] == 15
    assert needed["long"] == 2
    assert needed[short.name] == 13


@pytest.mark.parametrize("cluster", ["sim", "local"])
def test_a_short_seed_keeps_its_first_fault_and_is_no_replay(cluster):
    config = Config(cluster=cluster, time_limit_s=100, rate_hz=1, faults=("partition",), fault_length_s=20)
    task = Task(Prepared(config), 1)
    short = trials.shortened(trials.Kind("whole", "suite", config, lambda *_: task), 1.0)
    plan = short.task(1, 0, None).plan
    assert plan.faults[0] == task.draw().faults[0]
    assert plan.config.time_limit_s < 50
    assert not plan.is_replay


@pytest.mark.parametrize(("best_s", "has_trials"), [(8, False), (195, True)])
def test_a_much_longer_first_plan_runs_only_once(best_s, has_trials):
    kinds = recheck_of("virtual", best_s).finding.kinds
    assert ("first plan" in [kind.name for kind in kinds]) is has_trials


@pytest.mark.parametrize(
    ("lengths_s", "order"),
    [
        ({"best": 20, "original": 200, "recurrence": 50}, "best recurrence original"),
        ({"best": 200, "original": 200, "recurrence": 50}, "recurrence best"),
        ({"best": 50, "original": 20, "exact": 100}, "exact best original"),
    ],
)
def test_trials_start_from_the_best_plan(lengths_s, order):
    whole = draw(Config(cluster="local", time_limit_s=200, rate_hz=1, faults=()), 1)
    plans = {FormName(name): cut.at(whole, 1000 * length_s) for name, length_s in lengths_s.items()}
    saved = corpus.Saved(Path("a"), RECORD, plans.pop(FormName.BEST), plans)
    assert [form.name for form in saved.ranked_forms] == order.split()
    assert [kind.plan for kind in trials.kinds_of(saved) if kind.plan] == [
        form.plan for form in saved.ranked_forms
    ]
