"""The runs that recheck a saved failure.

A deterministic plan that passes proves little: after a small change of the code the same bug needs other timings. So
the evidence comes from trials, which are independent of each other and of such changes: the saved plans with another
seed and nearby timings, and fresh seeds of the same configuration. On real nodes every run differs anyway, so the saved
plans themselves are trials.

Trial number i of a failure is always the same, and each number is used once, so no night counts a run twice.
"""

from __future__ import annotations

from pathlib import Path
from random import Random

from msgspec.structs import replace

from splitbrain.harness.config import Config
from splitbrain.harness.config.cluster_kinds import CLUSTER_KINDS, cluster_kind
from splitbrain.harness.config.requirements import waived
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.config.table import SETTINGS
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.plan import Plan
from splitbrain.harness.record.divergence import has_diverged
from splitbrain.harness.record.performed import performed
from splitbrain.harness.reproduce.corpus import Saved
from splitbrain.harness.subjects.base import Result, Task
from splitbrain.nemesis.plan.faults import Hold
from splitbrain.nemesis.plan.schedule import FaultEvent

SEED_MAX = 1_000_000_000
STRETCH_MAX = 0.1  # of all times of a plan, either way
SHIFT_SHARE = 0.1  # of a fault's length, by which its start and its end move
#: Checks that need no answer to a client to have something to look at.
_INSIDE = ("invariants", "test", "property", "harness")


def exact_tasks(saved: Saved) -> list[Task]:
    """Return the saved plans as they are: the best reproduction, then the original if that is another."""
    plans = [saved.plan] + [saved.original] * (saved.original not in (None, saved.plan))
    return [task_of(plan) for plan in plans if plan is not None]


def trial_task(saved: Saved, number: int, fresh: Task | None = None) -> Task:
    """Return a trial. `fresh` is the template of fresh seeds for a failure without an original plan."""
    rng = Streams(number).stream(f"trial/{saved.name}")
    seed = int(rng.random() * SEED_MAX)
    plan, original = saved.plan, saved.original or saved.plan
    turn = number % 4
    if turn == 3:
        template = fresh if fresh is not None and saved.original is None else Task(original.config, seed)
        return replace(template, seed=seed, config=waived(template.config))
    source = original if turn == 1 else plan
    return task_of(
        nearby(source, seed, rng) if plan.config.repeatability != "statistical" or turn == 2 else source
    )


def task_of(plan: Plan) -> Task:
    """Return the task that runs a saved plan."""
    config = waived(plan.config)
    return Task(config, plan.seed, plan=for_replay(replace(plan, config=config)))


def for_replay(plan: Plan) -> Plan:
    """Return a saved plan as it is run again. On a virtual cluster any change would give another history."""
    kind = plan.config.cluster_kind
    return plan if kind.is_traced else replace(plan, is_replay=not kind.is_simulated)


def reproduction_of(plan: Plan, run_dir: Path) -> Plan:
    """Return the plan that is most likely to repeat a stored run."""
    is_exact = plan.config.repeatability == "checked" and not has_diverged(run_dir)
    return plan if is_exact else performed(plan, run_dir)


def destinations(config: Config) -> list[str]:
    """Return the kinds of cluster that can run the same servers, without further settings."""
    needed = "compose_file" if config.compose_file else "image" if config.image is not None else None
    if config.is_scenario or (config.cluster_kind.names_nodes and needed is None):
        return []
    return [
        name
        for name, kind in CLUSTER_KINDS.items()
        if (
            needed in kind.settings
            if needed
            else not (kind.is_simulated or kind.names_nodes or kind.needs_hosts)
        )
    ]


def moved(plan: Plan, cluster: str) -> Plan:
    """Return the plan for another kind of cluster, without the settings that only its own kind has."""
    old, new, choices = plan.config.cluster_kind, cluster_kind(cluster), destinations(plan.config)
    if cluster not in choices:
        remedy = f"give one of {', '.join(choices)}" if choices else "remove --cluster"
        raise ConfigError(f"this run cannot be moved to cluster {cluster!r}; {remedy}")
    defaults = {name: SETTINGS[name].default for name in old.settings if name not in new.settings}
    if not plan.config.compose_file:
        defaults["hosts"] = ()
    config = replace(plan.config, cluster=cluster, shuffled_wakeups=False, random_commands=False, **defaults)
    faults = (
        plan.faults
        if new.is_traced
        else tuple(_timed(event) for event in plan.faults if not isinstance(event.fault, Hold))
    )
    return replace(plan, config=config, faults=faults, is_replay=True)


def _timed(event: FaultEvent) -> FaultEvent:
    """Replace a fault at a site, which only a virtual cluster has, with one at about the same time."""
    if event.when is None or not event.is_at_site:
        return event
    return replace(event, when=None, stop_ms=min(event.stop_ms, event.start_ms + 1 + int(event.when.hold_ms)))


def nearby(plan: Plan, seed: int, rng: Random) -> Plan:
    """Return the plan with another seed, all times stretched alike, and each fault shifted a little."""
    # The liveness phase has times of its own, which begin at the time limit.
    stretch = 1.0 if plan.liveness is not None else 1 + rng.uniform(-STRETCH_MAX, STRETCH_MAX)

    def shifted(event: FaultEvent) -> FaultEvent:
        reach_ms = SHIFT_SHARE * (event.stop_ms - event.start_ms)
        start_ms = max(0, round(event.start_ms * stretch + rng.uniform(-reach_ms, reach_ms)))
        stop_ms = round(event.stop_ms * stretch + rng.uniform(-reach_ms, 0 if plan.liveness else reach_ms))
        return replace(event, start_ms=start_ms, stop_ms=max(start_ms + 1, stop_ms))

    limit_s = max(plan.config.time_limit_s * stretch, 0.001)
    return replace(
        plan,
        seed=seed,
        config=replace(plan.config, seed=seed, time_limit_s=limit_s),
        faults=tuple(sorted(map(shifted, plan.faults), key=lambda event: event.start_ms)),
        ops=tuple(replace(op, at_us=int(op.at_us * stretch)) for op in plan.ops),
    )


def is_clean(result: Result, check: str) -> bool:
    """Whether a run is evidence that this check passes.

    A shrunk run is often too small for a verdict of all checks. It counts if nothing failed, the harness did all that
    the plan asks for, and the check had something to look at.
    """
    if result.valid != "unknown":
        return result.valid == "valid"
    has_input = check in _INSIDE or result.answered > 0
    return (
        not result.broken
        and result.checks.get(check) == result.checks.get("harness") == "valid"
        and has_input
    )
