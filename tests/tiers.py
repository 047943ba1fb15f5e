"""Helpers that split one test between `make test` and `make test-long`, and that search for a failing seed."""

import pytest

from splitbrain.harness.definition import plan as plans
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import Prepared

#: Options of a short run in which about every second seed has a stale read.
STALE_READ = (
    "--bug", "stale-read", "--nodes", "3", "--keys", "1", "--rate", "60", "--time-limit", "3",
    "--fault", "partition-leader", "--fault-interval", "1",
)  # fmt: skip


def cases(values, *, default):
    """Parameters of which those in `default` run in `make test`, and the others in `make test-long`."""
    values = list(values)
    assert all(value in values for value in default), "a default case is not among the values"
    return [
        pytest.param(
            *(value if type(value) is tuple else (value,)), marks=() if value in default else pytest.mark.long
        )
        for value in values
    ]


def found_within(seeds, run, *, until):
    """The first result of `run(seed)` that satisfies `until`. Which seed that is changes with the code under test."""
    for seed in range(seeds):
        result = run(seed)
        if until(result):
            return result
    pytest.fail(f"not found within {seeds} seeds")


def failing_plan(config, check="linearizable"):
    """The plan of the first seed for which that check is invalid; the seed of the configuration is ignored."""
    result = found_within(
        40,
        lambda seed: run_task(Task(Prepared(config), seed, keep=False)),
        until=lambda one: check in one.broken,
    )
    return plans.draw(config, result.seed)


def stale_read_run(cli, cwd):
    """Store a run of `STALE_READ` that is not linearizable below `cwd`, and return its summary."""
    return found_within(
        20,
        lambda seed: cli("run", *STALE_READ, "--seed", seed, "--json", cwd=cwd).json,
        until=lambda summary: any("invalid: not linearizable" in line for line in summary["explanation"]),
    )
