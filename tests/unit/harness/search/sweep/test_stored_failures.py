"""A failure that a worker has stored is reported, however its task ends."""

import functools
import os
import signal
import threading

import pytest

from splitbrain.harness.definition.config import Config
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.subjects.stored_failures import note_stored
from splitbrain.harness.search.sweep import pool
from splitbrain.harness.search.sweep.loop import Campaign


def fail_and_hang(folder, task):
    result = note_stored(task, Result(task.seed, "invalid", "set: lost (db)", run_dir="."))
    if task.seed:
        (folder / str(task.seed)).touch()
        threading.Event().wait()
    return result


def fail_and_die(task):
    note_stored(task, Result(task.seed, "invalid", "set: lost (db)", run_dir="."))
    os._exit(1)


@pytest.mark.integration
def test_an_interrupted_campaign_counts_each_stored_failure_once(tmp_path):
    def interrupt():
        if len(list(tmp_path.iterdir())) == 2:
            signal.raise_signal(signal.SIGINT)

    campaign, work = Campaign(Task(Prepared(Config()), 0)), functools.partial(fail_and_hang, tmp_path)
    with pytest.raises(KeyboardInterrupt):
        list(campaign.run(range(3), pool.local_workers(2), work=work, idle=interrupt))
    assert (campaign.tally.exit_code, campaign.tally.failures()[0].seeds) == (1, [0, 1, 2])


def test_a_stored_failure_outlasts_its_worker():
    (result,) = Campaign(Task(Prepared(Config()), 0)).run([7], pool.local_workers(1), work=fail_and_die)
    assert (result.seed, result.valid) == (7, "invalid")


@pytest.mark.integration
def test_a_failure_is_reported_while_its_task_still_runs(tmp_path):
    def report(result):
        reported.append((result.seed, result.run_dir, campaign.tally.seeds))
        signal.raise_signal(signal.SIGINT)

    campaign, reported = Campaign(Task(Prepared(Config()), 0)), []
    with pytest.raises(KeyboardInterrupt):
        list(
            campaign.run(
                [1], pool.local_workers(1), work=functools.partial(fail_and_hang, tmp_path), on_stored=report
            )
        )
    assert reported == [(1, ".", 0)]
