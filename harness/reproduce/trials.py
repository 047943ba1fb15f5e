"""The runs that recheck a saved failure.

A saved failure has two plans: its best (shrunk) reproduction, and the original with which it was found. That a
deterministic plan passes proves little: after a small change of the code the same bug needs other timings. So the
evidence comes from trials, which are independent of each other and of such changes: the saved plans with another seed
and slightly shifted times, and newly drawn plans of the same configuration. On real nodes every run differs anyway, so
the saved plans themselves are trials.

Trial number i of a failure is always the same, and each number is used once, so no run is counted twice.

`Config.repeatability` is "exact" in the simulator, "checked" on the virtual cluster (real servers on simulated time;
`ClusterKind.is_traced`) and "statistical" on real time.
"""

from __future__ import annotations

import enum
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
from splitbrain.harness.plan.model import cpu_model_of, draw
from splitbrain.harness.record.divergence import has_diverged
from splitbrain.harness.record.performed import performed
from splitbrain.harness.reproduce.corpus import FailureRecord, Saved
from splitbrain.harness.subjects.base import Result, Task
from splitbrain.harness.subjects.prepare import Prepared
from splitbrain.nemesis.plan.faults import Hold
from splitbrain.nemesis.plan.schedule import FaultEvent

SEED_MAX = 1_000_000_000
TRIAL_S_MAX = 60.0  # a longer original plan of a virtual application is rerun once, but is no trial
STRETCH_MAX = 0.1  # `nearby` scales all times of a plan by up to this fraction, up or down
SHIFT_SHARE = 0.1  # and moves the start and the end of a fault by up to this fraction of its length
#: The checks that are meaningful even if no client operation succeeded.
_CHECKS_WITHOUT_CLIENTS = ("invariants", "test", "property", "harness")
#: Trials rotate through these variants. On real time, only `shifted best` changes the times of a saved plan.
_VARIANTS = ("best", "original", "shifted best", "new plan")


class Outcome(enum.IntEnum):
    """The results of a rerun, in the order of relevance."""

    PASSED = 0
    UNDECIDED = 1
    OTHER_FAILURE = 2
    REPRODUCED = 3


def outcome_of(result: Result, wanted: FailureRecord | None) -> Outcome:
    """Judge a rerun. Without a wanted failure, any failure counts."""
    if result.is_failure:
        return Outcome.REPRODUCED if wanted is None or wanted.signature_in(result) else Outcome.OTHER_FAILURE
    return Outcome.PASSED if is_clean(result, wanted.check if wanted else "") else Outcome.UNDECIDED


def exact_tasks(saved: Saved) -> list[Task]:
    """Return the saved plans as they are: the best reproduction, then the original if that is another."""
    if saved.original is None or saved.original == saved.plan:
        return [task_of(saved.plan)]
    return [task_of(saved.plan), task_of(saved.original)]


def trial_task(saved: Saved, number: int, fresh: Task | None = None) -> Task:
    """Return the trial with this number. `fresh` is the template for new plans if the failure has no original plan."""
    rng = Streams(number).stream(f"trial/{saved.name}")
    seed = int(rng.random() * SEED_MAX)
    plan, original = saved.plan, saved.original or saved.plan
    variant = _VARIANTS[number % len(_VARIANTS)]
    # The rate of a failure from an earlier release, which has no profile, was measured without this rule.
    is_virtual_application = plan.profile and plan.is_application and plan.config.cluster_kind.is_traced
    if (
        is_virtual_application
        and plan.config.scenario is None
        and (variant != "original" or original.config.time_limit_s > TRIAL_S_MAX)
    ):
        return task_of(_with_full_load(nearby(plan, seed, rng), original.config))
    if variant == "new plan":
        template = (
            fresh if fresh is not None and saved.original is None else Task(Prepared(original.config), seed)
        )
        return replace(
            template, seed=seed, prepared=replace(template.prepared, config=waived(template.config))
        )
    source = original if variant == "original" else plan
    is_shifted = plan.config.repeatability != "statistical" or variant == "shifted best"
    return task_of(nearby(source, seed, rng) if is_shifted else source)


def _with_full_load(plan: Plan, config: Config) -> Plan:
    """Return the faults of a shrunk plan with new operations at the original rate.

    An application's full run takes minutes, and its few shrunk operations rarely meet a shifted fault.
    """
    loaded = draw(replace(config, time_limit_s=plan.config.time_limit_s, faults=()), plan.seed)
    return replace(plan, config=loaded.config, ops=loaded.ops, final=loaded.final)


def task_of(plan: Plan) -> Task:
    """Return the task that runs a saved plan, without the requirement that its faults take effect (`waived`)."""
    config = waived(plan.config)
    return Task(Prepared(config), plan.seed, plan=for_replay(replace(plan, config=config)))


def for_replay(plan: Plan) -> Plan:
    """Return a saved plan for a rerun. On real time it is marked as a replay, so that all its faults are injected.

    A virtual cluster's plan stays as it is, because any change would give another history.
    """
    kind = plan.config.cluster_kind
    return plan if kind.is_traced else replace(plan, is_replay=not kind.is_simulated)


def reproduction_of(plan: Plan, run_dir: Path) -> Plan:
    """Return the plan that is most likely to repeat a stored run.

    That is the plan itself if its runs repeat exactly, and else the plan as the run really `performed` it.
    """
    is_exact = plan.config.repeatability == "checked" and not has_diverged(run_dir)
    return plan if is_exact else performed(plan, run_dir)


def destinations(config: Config) -> list[str]:
    """Return the kinds of cluster that can run the same servers, without further settings.

    An image or a Compose file needs a kind that has that setting. Other servers need a kind that runs local programs.
    """
    needed_setting = "compose_file" if config.compose_file else "image" if config.image is not None else None
    if config.is_scenario or (config.cluster_kind.names_nodes and needed_setting is None):
        return []
    return [
        name
        for name, kind in CLUSTER_KINDS.items()
        if (
            needed_setting in kind.settings
            if needed_setting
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
    return replace(plan, config=config, faults=faults, is_replay=True, cpu_model=cpu_model_of(config))


def _timed(event: FaultEvent) -> FaultEvent:
    """Give a fault that a site triggers (a failpoint, which only a virtual cluster has) a fixed time instead."""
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

    A shrunk run is often too small for every check to reach a verdict, and is then unknown. It still counts if no check
    failed, the harness carried out the whole plan, and this check passed on some input.
    """
    if result.valid != "unknown":
        return result.valid == "valid"
    has_input = check in _CHECKS_WITHOUT_CLIENTS or result.answered > 0
    return (
        not result.broken
        and result.checks.get(check) == result.checks.get("harness") == "valid"
        and has_input
    )
