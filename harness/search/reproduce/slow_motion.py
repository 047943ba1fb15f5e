"""Trials that run a saved plan several times slower, to find a fix that only waits longer.

Suppose that a relay skips a row if a commit is 200 ms late, and that the fix waits a second for commits. No drawn
latency is that long, so every other trial passes. Here the plan's times, delays and timeouts all grow, while the
system's own timers stay. So the same race outlasts the wait.

Only a built-in check of the history is judged like this: it holds however slow the network is. A system may rightly
stall or exit under such faults. What the user has stated stays as it is: the length of faults, and a delay such as
`latency:50ms`.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.judge.catalogue import CHECKERS
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.search.reproduce import trials
from splitbrain.harness.search.reproduce.trials import Kind
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.nemesis.plan import amounts
from splitbrain.nemesis.plan.composition import names_in
from splitbrain.nemesis.plan.faults import Disk, Latency, Reorder
from splitbrain.nemesis.plan.schedule import FaultEvent

FACTORS = (4, 8, 16)
LENGTH_S_MAX = 240.0


class Stated(NamedTuple):
    """Whether the user has said how long faults last, and how long a latency is."""

    length: bool = False
    latency: bool = False


def kinds_of(saved_kinds: Sequence[Kind], suite_kinds: Sequence[Kind], check: str) -> list[Kind]:
    """Return the slow forms of the first of a failure's kinds that varies a saved plan on virtual time."""
    if not check_kind(check).has_model and check not in CHECKERS:
        return []
    kind = next((kind for kind in saved_kinds if kind.plan and kind.config.cluster_kind.is_traced), None)
    if kind is None or kind.plan is None or not kind.plan.faults or kind.plan.liveness is not None:
        return []
    configs = [other.config for other in suite_kinds]
    stated = Stated(
        length=any(config.fault_length_s is not None for config in configs),
        latency=any(_states_delay(name) for config in configs for name in names_in(config.faults)),
    )
    return [
        Kind(
            f"{kind.name}, {factor} times slower",
            "slow",
            _slow_config(kind.config, factor),
            partial(_slow_trial, kind, factor, stated),
            weight=0.0,
            slowdown=factor,
        )
        for factor in FACTORS
        if factor * kind.config.time_limit_s <= LENGTH_S_MAX
    ]


def _states_delay(name: str) -> bool:
    return amounts.split(name)[1].endswith("s")  # the other amounts are shares


def _slow_trial(kind: Kind, factor: int, stated: Stated, seed: int, turn: int, rng: Random) -> Task:
    return trials.task_of(slowed(kind.task(seed, turn, rng).draw(), factor, stated))


def slowed(plan: Plan, factor: int, stated: Stated) -> Plan:
    """Return the plan with all its times, delays and timeouts multiplied."""
    return replace(
        plan,
        config=_slow_config(plan.config, factor),
        faults=tuple(_slow_event(event, factor, stated) for event in plan.faults),
        ops=tuple(replace(op, at_us=factor * op.at_us) for op in plan.ops),
        load_end_ms=plan.load_end_ms and factor * plan.load_end_ms,
    )


def _slow_config(config: Config, factor: int) -> Config:
    length_s = factor * config.time_limit_s
    return replace(
        config,
        time_limit_s=length_s,
        op_timeout_ms=SETTINGS["op_timeout_ms"].capped(factor * config.op_timeout_ms),
        attempt_timeout_ms=SETTINGS["attempt_timeout_ms"].capped(factor * config.attempt_timeout_ms),
        recovery_s=max(config.recovery_s, length_s),  # a backoff may have grown as long as the fault
    )


def _slow_event(event: FaultEvent, factor: int, stated: Stated) -> FaultEvent:
    fault = event.fault
    if isinstance(fault, Latency) and not stated.latency:
        fault = replace(fault, delay_ms=factor * fault.delay_ms, jitter_ms=factor * fault.jitter_ms)
    elif isinstance(fault, Reorder):
        fault = replace(fault, delay_ms=factor * fault.delay_ms)
    elif isinstance(fault, Disk):
        fault = replace(fault, sync_delay_ms=factor * fault.sync_delay_ms)
    length_ms = event.stop_ms - event.start_ms
    if not stated.length:
        length_ms *= factor
    return replace(
        event,
        fault=fault,
        start_ms=factor * event.start_ms,
        stop_ms=factor * event.start_ms + length_ms,
        when=event.when and replace(event.when, hold_ms=factor * event.when.hold_ms),
    )
