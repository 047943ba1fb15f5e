"""The trials that run new seeds of a suite: one kind of trial for each kind of run that a nightly run makes."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from random import Random

from msgspec.structs import replace

from splitbrain.harness.nightly import schedule
from splitbrain.harness.nightly.settings import Suite
from splitbrain.harness.plan.focus import FULL_RUN, PERIOD, ROUND, Focus
from splitbrain.harness.plan.profiles import cycle_of, focus_of
from splitbrain.harness.reproduce.trials import Kind
from splitbrain.harness.subjects.base import Task


def _cycle(template: Task) -> int:
    """Return a number of seeds after which the kinds of run repeat, except for the simulator's `ROUND`."""
    return math.lcm(cycle_of(template.config), PERIOD)


def kinds_of(suite: Suite) -> list[Kind]:
    """Return the kinds, each weighted by its share of the suite's seeds."""
    short, long = (schedule.task_of(suite, is_long=is_long) for is_long in (False, True))
    long_share = 0.0 if long == short else 1 / schedule.LONG_EVERY
    kinds = [
        Kind(
            name,
            "suite",
            short.config,
            partial(_seed_of, short, seeds),
            (1 - long_share) * len(seeds) / _cycle(short),
        )
        for name, seeds in _seeds_by_kind(short).items()
    ]
    if long_share:
        kinds.append(
            Kind("long runs", "suite", long.config, partial(_seed_of, long, range(_cycle(long))), long_share)
        )
    for name, why_skipped in long.prepared.basic_checks().items():
        if not why_skipped:
            config = long.prepared.for_basic_check(name, 0).config
            kinds.append(Kind(f"check {name}", "suite", config, partial(_basic_check, long, name), 0.0))
    return kinds


def _seeds_by_kind(template: Task) -> dict[str, list[int]]:
    config = template.config
    if config.cluster_kind.is_simulated or config.scenario is not None:
        return {"all profiles" if config.scenario is None else "the test": list(range(_cycle(template)))}
    names: dict[str, str] = {}
    seeds = defaultdict(list)
    for seed in range(_cycle(template)):
        focus = focus_of(config, seed, template.prepared.explicit)
        if (key := repr(focus)) not in names:
            names[key] = _name_of(template, focus, seed)
        seeds[names[key]].append(seed)
    return seeds


def _name_of(template: Task, focus: Focus, seed: int) -> str:
    """Name a kind of run by what the seed really changes; the user's settings may leave little to it."""
    if focus is FULL_RUN:
        return "full runs"
    given, drawn = template.config.faults, template.prepared.config_of(seed).faults
    if drawn == given:
        return "the suite's faults"
    faults = drawn[len(given) :] if drawn[: len(given)] == given else drawn
    return " + ".join(faults) + " with snapshots" * focus.has_low_thresholds


def _seed_of(template: Task, seeds: Sequence[int], seed: int, turn: int, _rng: Random) -> Task:
    """Take the kind's places in the cycle in turn, so that a few trials have all its loads and profiles."""
    return replace(template, seed=seed - seed % (_cycle(template) * len(ROUND)) + seeds[turn % len(seeds)])


def _basic_check(template: Task, name: str, seed: int, _turn: int, _rng: Random) -> Task:
    return replace(template, prepared=template.prepared.for_basic_check(name, seed), seed=seed)
