"""Which suite gets the next fresh seed, and with which settings."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.nightly.findings import SuiteCampaign
from splitbrain.harness.nightly.settings import Suite
from splitbrain.harness.plan import timing_of
from splitbrain.harness.reproduce.trials import SEED_MAX
from splitbrain.harness.subjects.base import Task

SHORT_S = 5.0
LONG_EVERY = 8  # one run of so many has the whole length


def fresh_tasks(
    campaigns: Sequence[SuiteCampaign], seed: int, until_s: float, runs_max: int | None
) -> Iterator[Task]:
    """Yield tasks for the suite that has had the least of its share; each suite gets one, however late it is."""
    streams = {one.suite.name: Streams(seed).stream(one.suite.stream_name) for one in campaigns}
    started: Counter[str] = Counter()

    def is_waiting(campaign: SuiteCampaign) -> bool:
        runs = started[campaign.suite.name]
        is_over = runs > 0 and time.monotonic() >= until_s
        return not is_over and not campaign.is_given_up and (runs_max is None or runs < runs_max)

    def share_used(campaign: SuiteCampaign) -> tuple[bool, float, int]:
        runs = started[campaign.suite.name]
        return runs > 0, campaign.tally.wall_seconds / campaign.suite.share, runs

    while waiting := list(filter(is_waiting, campaigns)):
        suite = min(waiting, key=share_used).suite
        started[suite.name] += 1
        task = task_of(suite, is_long=not started[suite.name] % LONG_EVERY)
        yield replace(task, seed=int(streams[suite.name].random() * SEED_MAX))


def task_of(suite: Suite, *, is_long: bool) -> Task:
    """Return the template of a suite's tasks. A long run lasts as the suite says.

    In the simulator the seed draws the length of a short one, since some workloads need more time than others. A
    system whose recovery times are known gets no short runs: its faults would not fit into them.
    """
    config, stated = suite.config, None
    if config.scenario is None and suite.is_simulated:
        stated = tuple(name for name in suite.stated if name != "time_limit_s") + ("time_limit_s",) * is_long
    elif config.scenario is None:
        stated = suite.stated if not config.cluster_kind.is_simulated else None
        if not is_long and timing_of(config) is None:
            config = replace(config, time_limit_s=min(config.time_limit_s, SHORT_S))
    return Task(config, 0, suite=suite.name, stated=stated)
