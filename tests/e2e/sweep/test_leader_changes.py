"""The runs with changes of leader of a default virtual sweep, on a Raft server with seeded protocol bugs."""

from itertools import islice
from pathlib import Path

import pytest

from splitbrain.harness.definition.config import Config, Resolved
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import prepare

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]

SYSTEM = f"{Path(__file__).parents[3]}/benchmarks/raftkv/adapter.py:RaftKv"
BUGS = {"succession-late-vote": "stale-vote", "succession-retry": "no-sessions"}


def verdicts(bug, fault, store):
    config = Config(cluster="virtual", system=SYSTEM, system_options={"bug": bug}, store=str(store))
    sweep = prepare(Resolved(config, ("cluster", "system")), "campaign", variation="search")
    for seed in range(1000, 1225):
        if sweep.config_of(seed).faults == (fault,):
            yield run_task(Task(sweep, seed, keep=False)).valid


@pytest.mark.long
@pytest.mark.parametrize("fault", BUGS)
def test_most_runs_of_a_kind_find_the_bug_against_its_guarantee(fault, tmp_path):
    assert list(islice(verdicts(BUGS[fault], fault, tmp_path), 4)).count("invalid") >= 3


@pytest.mark.long
@pytest.mark.parametrize("fault", BUGS)
def test_the_correct_server_passes_those_runs(fault, tmp_path):
    assert set(verdicts("none", fault, tmp_path)) == {"valid"}
