"""Many seeds of a scenario, on several processes.

Theory of operation
    A worker loads the scenario by its name, runs a seed and sends back what counts. What its programs print is dropped:
    a seed repeats itself, so one that fails is run again where its output is shown.

Rules of this module
    1. Seeds are begun in their order, and after a failure none that is higher: the lowest failing seed is always found.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from splitbrain.harness.errors import ConfigError, Valid
from splitbrain.harness.own_code import load
from splitbrain.harness.scenario.conduct import Events
from splitbrain.harness.scenario.execute import Ran
from splitbrain.harness.scenario.failure import Settings
from splitbrain.harness.scenario.given import Scenario
from splitbrain.harness.scenario.struck import struck
from splitbrain.harness.scenario.watch import Watcher
from splitbrain.harness.sim.patches import install as patches


def load_scenario(name: str) -> Scenario:
    """The scenario `MODULE:FACTORY` or `FILE.py:FACTORY`, or that of a test with `@splitbrain.simulate`."""
    with patches.importing():
        factory = load("scenario", name, "FACTORY")
    if not callable(factory):
        raise ConfigError(f"scenario {name}: that is a {type(factory).__name__}; give a function")
    return getattr(factory, "scenario", factory)  # type: ignore[no-any-return]  # as its decorator leaves it


@dataclass(frozen=True, slots=True)
class Outcome:
    """What counts of one seed.

    Attributes:
        why: the first line of what is wrong; empty where it is valid.
        ops, faults: how many there were.
        reached: for each `splitbrain.sometimes` that the program came to, whether it ever held.
        struck: kinds of faults.
    """

    seed: int
    valid: Valid
    why: str
    ops: int = 0
    faults: int = 0
    sim_seconds: float = 0.0
    reached: Mapping[str, bool] = field(default_factory=dict)
    struck: tuple[str, ...] = ()


def outcome(ran: Ran) -> Outcome:
    """Of a run."""
    ops = sum(1 for op in ran.ops if op.type == "invoke")
    why = ran.lines[0] if ran.lines else ""
    return Outcome(ran.seed, ran.valid, why, ops, ran.faults, ran.sim_seconds, dict(ran.reached), struck(ran))


class _Task(NamedTuple):
    name: str
    settings: Settings
    events: Events | None
    seed: int


def outcomes(
    name: str, settings: Settings, events: Events | None, seeds: range, *, jobs: int, goes_on: bool,
    idle: Callable[[], None],
) -> Iterator[Outcome]:  # fmt: skip
    """Of all seeds as they come, or until one has failed.

    Args:
        name: of the scenario.
        settings: how to run it.
        events: faults in place of drawn ones.
        seeds: which ones.
        jobs: how many processes.
        goes_on: a failure ends nothing.
        idle: called about twice a second while no result comes.
    """
    from splitbrain.harness.sweep import pool  # noqa: PLC0415 - seldom, and slow to load

    is_over = False

    def tasks() -> Iterator[_Task]:
        for seed in seeds:
            if is_over:
                return
            yield _Task(name, settings, events, seed)

    stream = pool.results(tasks(), jobs, pool.local(jobs), work=_run, failed=_lost, idle=idle)
    with contextlib.closing(stream):
        for found in stream:
            is_over = is_over or (found.valid != "valid" and not goes_on)
            yield found


_loaded = functools.cache(load_scenario)


def _run(task: _Task) -> Outcome:
    return outcome(task.settings.run(_loaded(task.name), task.seed, task.events, Watcher()))


def _lost(task: _Task, why: str) -> Outcome:
    return Outcome(task.seed, "unknown", f"the process that ran the seed failed: {why}")
