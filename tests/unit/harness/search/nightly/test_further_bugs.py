"""A run's second bug is shrunk and explained as itself, and not as the first."""

import pytest
from msgspec.structs import replace

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan.model import draw
from splitbrain.harness.search.reproduce.trials import task_of
from splitbrain.harness.search.shrink.driver import Shrinker
from splitbrain.harness.search.subjects.cluster import ClusterSubject
from tests.tiers import found_within

LOST, STALE = "linearizable: lost write (raft)", "linearizable: stale read (raft)"


@pytest.mark.integration
def test_a_stale_read_beside_a_lost_write(monkeypatch, tmp_path):
    monkeypatch.setattr(Shrinker, "spent", lambda shrinker: shrinker.attempts / 3)
    monkeypatch.chdir(tmp_path)
    subject = ClusterSubject()
    config = Config(bug="ack-before-majority", faults=("partition-leader",), time_limit_s=3, rate_hz=40)
    config = config.replace(fault_interval_s=1, keep_going=True)

    def has_both(plan):
        result = subject.run(replace(task_of(plan), keep=False))
        return result.signatures[:2] == (LOST, STALE)

    plan = found_within(60, lambda seed: draw(config, seed), until=has_both)
    reduction = subject.shrink(plan, None, None, STALE)
    assert reduction.failure.anomaly == "stale read"
    for story in reduction.story, subject.timeline(plan, STALE):
        assert ("stale read" in story, "lost write" in story) == (True, False)
