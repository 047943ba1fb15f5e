"""How long the runs of a night last."""

import pytest

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan.search import SHORT_S
from splitbrain.harness.search.nightly.schedule import task_of
from splitbrain.harness.search.nightly.settings import Suite


def lengths(suite, *, is_long, seeds=300):
    task = task_of(suite, is_long=is_long)
    runs = [task.prepared.config_of(seed) for seed in range(seeds)]
    return {(run.time_limit_s, run.workload == "lease") for run in runs}


@pytest.mark.integration
def test_a_long_run_lasts_as_the_suite_says_and_most_short_ones_do_not():
    for stated in ((), ("time_limit_s",)):
        suite = Suite("raft", 1, Config(time_limit_s=20.0), stated)
        assert lengths(suite, is_long=True) == {(20.0, False), (20.0, True)}
        assert lengths(suite, is_long=False) == {
            (SHORT_S, False), (SHORT_S, True), (20.0, False), (20.0, True)
        }  # fmt: skip


@pytest.mark.integration
def test_on_real_nodes_no_length_is_drawn_and_only_long_runs_have_leases(monkeypatch):
    monkeypatch.setattr(
        "splitbrain.harness.search.subjects.variation._can_inject_disk_faults", lambda _config: True
    )
    suite = Suite("etcd", 1, Config(system="etcd", cluster="local", time_limit_s=20.0))
    assert lengths(suite, is_long=True, seeds=60) == {(20.0, False), (20.0, True)}
    assert lengths(suite, is_long=False, seeds=60) == {(5.0, False)}
