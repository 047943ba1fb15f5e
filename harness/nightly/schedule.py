"""Chooses the suite that runs the next fresh (newly drawn) seed of a nightly run, and the length of that run.

Most runs are short, so that many seeds fit into the budget.
"""

from __future__ import annotations

import itertools
import time
from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.nightly.findings import SuiteCampaign
from splitbrain.harness.nightly.settings import Suite
from splitbrain.harness.plan import timing_of
from splitbrain.harness.plan.focus import FULL_RUN
from splitbrain.harness.plan.profiles import focus_of
from splitbrain.harness.reproduce.trials import SEED_MAX
from splitbrain.harness.subjects.base import Task
from splitbrain.harness.subjects.prepare import Prepared

SHORT_S = 5.0  # the time limit of a short run outside the simulator
#: A virtual suite begins with so many short runs. Their failures are much cheaper to shrink, measure and confirm.
FIRST_SHORT_RUNS = 4
LONG_EVERY = 8  # every eighth run of a suite has the suite's full time limit


def fresh_tasks(
    campaigns: Sequence[SuiteCampaign], seed: int, until_s: float, runs_max: int | None
) -> Iterator[Task]:
    """Yield tasks until the monotonic time `until_s`, each for the suite that has used the least of its time share.

    The suites' basic checks come first. Every suite then gets at least one seed, even after `until_s`, and at most
    `runs_max`.
    """
    yield from _basic_checks(campaigns, seed, until_s)
    streams = {
        campaign.suite.name: Streams(seed).stream(campaign.suite.stream_name) for campaign in campaigns
    }
    runs_started: Counter[str] = Counter()

    def wants_run(campaign: SuiteCampaign) -> bool:
        runs = runs_started[campaign.suite.name]
        is_over = runs > 0 and time.monotonic() >= until_s
        return not is_over and not campaign.is_given_up and (runs_max is None or runs < runs_max)

    def share_used(campaign: SuiteCampaign) -> tuple[bool, float, int]:
        """Return the sort key: suites without a run first, then by the time used per share, then by runs."""
        runs = runs_started[campaign.suite.name]
        return runs > 0, campaign.tally.wall_seconds / campaign.suite.share, runs

    while waiting := list(filter(wants_run, campaigns)):
        campaign = min(waiting, key=share_used)
        suite = campaign.suite
        runs_started[suite.name] += 1
        task = task_of(suite, is_long=runs_started[suite.name] % LONG_EVERY == 0)
        run_seed = int(streams[suite.name].random() * SEED_MAX)
        if (
            runs_max is None
            and runs_started[suite.name] <= FIRST_SHORT_RUNS
            and suite.config.cluster_kind.is_traced
        ):
            # Full and short runs alternate.
            run_seed += focus_of(suite.config, run_seed, suite.explicit) is FULL_RUN
        yield replace(task, seed=run_seed, covered_sites=campaign.tally.sites.covered())


def _basic_checks(campaigns: Sequence[SuiteCampaign], seed: int, until_s: float) -> Iterator[Task]:
    """Yield the checks of all suites in turn, for at most half of the time."""
    deadline_s = (time.monotonic() + until_s) / 2
    checks = []
    for campaign in campaigns:
        check_seed = int(Streams(seed).stream(f"{campaign.suite.stream_name}/basic").random() * SEED_MAX)
        checks.append(
            campaign.tally.checklist.open(replace(task_of(campaign.suite, is_long=True), seed=check_seed))
        )
    for tasks in itertools.zip_longest(*checks):
        for campaign, task in zip(campaigns, tasks, strict=True):
            if task is not None and not campaign.is_given_up and time.monotonic() < deadline_s:
                yield task


def task_of(suite: Suite, *, is_long: bool) -> Task:
    """Return the template of a suite's tasks, with seed 0. A long run has the suite's full time limit.

    In the simulator the seed draws the length of a short run, since some workloads need more time than others.
    Elsewhere a short run lasts `SHORT_S`. But if the system's recovery times are known (`timing_of`), all its runs are
    long: its faults are scaled to those times and would not fit. A scenario (an asyncio test) is left unchanged.
    """
    config, explicit = suite.config, suite.explicit
    if config.scenario is None and suite.is_simulated:
        # Leave the time limit to the seed, unless this is a long run.
        explicit = tuple(name for name in explicit if name != "time_limit_s")
        if is_long:
            explicit += ("time_limit_s",)
    elif config.scenario is None and not is_long and timing_of(config) is None:
        config = replace(config, time_limit_s=min(config.time_limit_s, SHORT_S))
    return Task(Prepared(config, explicit, "search"), 0, suite=suite.name)
