"""The exact form of a real cluster's failure: a plan that shows the same signature on virtual time.

The user chose the real cluster, and not the other one. So servers that ran in containers or on other hosts never get
this machine's files: they run in their image, or not at all.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from random import Random
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition import drivers
from splitbrain.harness.definition.config import Config, availability
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.errors import ConfigError, SplitbrainError
from splitbrain.harness.search.reproduce import trials
from splitbrain.harness.search.reproduce.forms import FormState, Move
from splitbrain.harness.search.shrink import edits
from splitbrain.harness.search.subjects import subject_of
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.seeds import below

#: After so many tries on each cluster, a failure is taken to have no exact form.
TRIES_MAX = {"sim": 600, "virtual": 12}
#: A recording with more operations is too slow on virtual time to be tried whole.
OPERATIONS_MAX = 3_000


def runs_in_simulator(config: Config) -> bool:
    """Whether the exact runs of a configuration are simulated, and not those of the virtual cluster."""
    kind = config.cluster_kind
    has_other_code = config.has_containers or config.binaries or config.upgrade_to or kind.names_nodes
    return kind.is_simulated or (
        drivers.is_reference(config.system) and not kind.is_traced and not has_other_code
    )


def config_of(config: Config) -> Config:
    """Return the settings that may run a real cluster's system on virtual time, or raise `ConfigError`."""
    exact = requested_config_of(config)
    trials.require_no_wider_access(config, exact)
    return exact


def requested_config_of(config: Config) -> Config:
    """Like `config_of`, for a user who has asked for virtual time."""
    if config.cluster_kind.has_virtual_time:
        raise ConfigError(f"its suite now runs on {config.cluster}")
    if runs_in_simulator(config):
        return trials.moved_config(config, "sim")
    kind, system = config.cluster_kind, resolve(config).system
    if kind.needs_hosts or "virtual" not in trials.destinations(config):
        raise ConfigError("its servers are installed on other hosts, or in running containers")
    if why := availability.why_unavailable("virtual"):
        raise ConfigError(f"the virtual cluster is not available: {why}")
    virtual = trials.moved_config(config, "virtual")
    if kind.programs == "machine" or config.has_containers or config.binaries is not None:
        return virtual
    from splitbrain.harness.clusters.docker.system_image import image_of  # noqa: PLC0415 - loads the Docker SDK

    return replace(virtual, image=image_of(system.service))


class Tries(NamedTuple):
    """Runs that may show a real failure, and their cluster."""

    cluster: str
    tasks: Iterator[Task]


def tries(best: Plan, recorded: Plan, key: Any, rng: Random) -> Tries | Move:
    """Return the tries for a real failure on this key, or the result that says why there are none.

    `recorded` is the plan with which it was found, and `best` the smallest that is known to fail.
    """
    try:
        config = config_of(best.config)
        tasks = _tasks(best, recorded, config, key, rng)
        first = next(tasks)
        subject_of(config).validate(first.draw())
    except SplitbrainError as error:
        return Move(FormState.UNTRIED, f"not tried on virtual time: {error}")
    return Tries(config.cluster, itertools.chain([first], tasks))


def _tasks(best: Plan, recorded: Plan, config: Config, key: Any, rng: Random) -> Iterator[Task]:
    plans = [recorded] if len(recorded.ops) <= OPERATIONS_MAX else []
    if best != recorded:
        plans.insert(0, best)
    elif key is not None and (on_key := edits.keep_keys(recorded, [key])).ops:
        plans.insert(0, on_key)
    sources = [*(_moved(plan, config) for plan in plans), None]
    for plan in itertools.islice(itertools.cycle(sources), TRIES_MAX[config.cluster]):
        seed = below(rng, trials.SEED_MAX)
        if plan is None:
            # Only a stored run has the operations that a following load has chosen.
            follows = bool(recorded.config.workload_options.get("follow"))
            yield replace(trials.new_exact_plans(recorded, config), seed=seed, keep=follows)
        else:
            yield replace(trials.task_of(trials.nearby(plan, seed, rng)), keep=False)


def success(cluster: str) -> Move:
    """Return the result of tries of which one showed the failure."""
    return Move(FormState.UNSHRUNK, f"replays exactly on {cluster}")


def conclusion(check: str, cluster: str, results: Sequence[Result]) -> Move:
    """Return the result of tries of which none showed the failure of this check."""
    state = FormState.NOT_REPRODUCED if len(results) >= TRIES_MAX[cluster] else FormState.UNTRIED
    if not results:
        return Move(state, f"not tried on {cluster}: the budget ran out")
    if clean := sum(trials.is_clean(result, check) for result in results):
        return Move(state, f"not reproduced in {counted(clean, 'try', 'tries')} on {cluster}")
    return Move(state, f"not reproduced on {cluster}: {results[-1].reason}")


def _moved(plan: Plan, config: Config) -> Plan:
    if config.cluster_kind.is_traced:
        plan = trials.moved(plan, config.cluster)
        return replace(plan, config=replace(plan.config, image=config.image))
    # The other fields of a plan concern only real servers.
    simulated = trials.moved_config(plan.config, config.cluster)
    faults = tuple(replace(event, failover_ms=None) for event in plan.faults)
    return Plan(
        plan.version, plan.seed, simulated, plan.nodes, plan.network, plan.disk, faults, plan.ops, plan.final,
        plan.liveness, suite_options=plan.suite_options,
    )  # fmt: skip
