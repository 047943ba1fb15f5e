"""The trials that run new seeds of a suite: one kind of trial for each kind of run that a nightly run makes.

Each value in the adapter's `option_values` has a kind too. It runs only if no other whole seed has drawn that value.
"""

from __future__ import annotations

from functools import partial
from random import Random

from msgspec.structs import replace

from splitbrain.harness.definition.plan.run_kinds import RunKind, kinds_by_option
from splitbrain.harness.search.nightly import schedule
from splitbrain.harness.search.nightly.settings import Suite
from splitbrain.harness.search.reproduce.trials import Kind
from splitbrain.harness.search.subjects.base import Task


def kinds_of(suite: Suite) -> list[Kind]:
    """Return the kinds, each weighted by its share of the suite's seeds."""
    short, long = (schedule.task_of(suite, is_long=is_long) for is_long in (False, True))
    long_share = 0.0 if long == short else 1 / schedule.LONG_EVERY
    kinds = []
    for seeds in short.prepared.kinds():
        if seeds.share:
            task, weight = partial(_seed_of, short, seeds), (1 - long_share) * seeds.share
            kinds.append(Kind(seeds.name, "suite", short.config, task, weight, seeds=seeds))
    if long_share:
        kinds.append(Kind("long runs", "suite", long.config, partial(_any_seed, long), long_share))
    for name, why_skipped in long.prepared.basic_checks().items():
        if not why_skipped:
            config = long.prepared.for_basic_check(name, 0).config
            kinds.append(Kind(f"check {name}", "suite", config, partial(_basic_check, long, name), 0.0))
    for seeds in kinds_by_option(long.prepared.sweep()):
        task = partial(_seed_of, long, seeds)
        kinds.append(Kind(f"with {seeds.name}", "suite", long.config, task, 0.0, seeds=seeds))
    return kinds


def _seed_of(template: Task, kind: RunKind, seed: int, turn: int, _rng: Random) -> Task:
    return replace(template, seed=kind.seed_near(seed, turn))


def _any_seed(template: Task, seed: int, _turn: int, _rng: Random) -> Task:
    return replace(template, seed=seed)


def _basic_check(template: Task, name: str, seed: int, _turn: int, _rng: Random) -> Task:
    return replace(template, prepared=template.prepared.for_basic_check(name, seed), seed=seed)
