"""Plans and performs a single run, as opposed to a campaign of many seeds.

`run` is `splitbrain.run`. The commands `run` and `replay` use the same steps, and add a progress display.
"""

from __future__ import annotations

import warnings
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.verdict.strength import WeakPassWarning
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config, Resolved
from splitbrain.harness.definition.config.requirements import for_single_run
from splitbrain.harness.definition.config.resolve import resolve_object
from splitbrain.harness.definition.config.validation import mistakes, validate
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.process.command_cache import begin_command
from splitbrain.harness.run.checks.base import weak_passes
from splitbrain.harness.run.execute import CrashInMeasurementError
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.search.subjects import subject_of
from splitbrain.harness.search.subjects.cluster import ClusterSubject
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.harness.store import store
from splitbrain.harness.store.results import Run, run_of


def draw_plan(config: Config, seed: int | None = None) -> Plan:
    """Generate a plan from a configuration, with the defaults of its system, as `run` does.

    No cluster is started, so faults are fitted only to recovery times that the adapter or the configuration gives.

    Raises:
        ConfigError: the system, the workload or a kind of fault is unknown, or a setting is outside its limits.
    """
    begin_command()
    return prepare(_validated(config), "draft").plan(seed)


def _validated(config: Config) -> Resolved:
    resolved = resolve_object(config)
    validate(resolved.config)
    return resolved


def validate_plan(plan: Plan) -> Plan:
    """Validate the plan of a single run, and decide which of its faults must take effect."""
    subject_of(plan.config).validate(plan)
    return replace(plan, config=for_single_run(plan.config, has_fault_plan=bool(plan.faults)))


def run(test: Config | Plan, *, store_in: str | Path | None = None, generator: Any = None) -> Run:
    """Run a test against a cluster under faults, check the recorded history, and return the result.

    Args:
        test: a plan, or a configuration from which to generate one.
        store_in: the directory in which to create the run directory; by default `Config.store`.
        generator: a generator that chooses client operations during the run, instead of the plan's operations.

    Raises:
        SplitbrainError: the test is invalid (`ConfigError`), or there is a problem with the environment (`SetupError`).
    """
    begin_command()
    choices = None
    if isinstance(test, Config):
        try:
            prepared = prepare(_validated(test), "run")
        except CrashInMeasurementError as crash:
            return run_of(crash.execution.results, crash.execution.run_dir)
        test = prepared.plan()
        choices = prepared.choices(test.seed)
    else:
        for mistake in mistakes(resolve_object(test.config).config):
            warnings.warn(str(mistake), stacklevel=2)
        if generator is None:
            plans.check_operations(test, "the plan")  # `read_plan` cannot do so for user-defined code
    plan = validate_plan(test)
    run_dir = store.create(Path(store_in if store_in is not None else plan.config.store), plan)
    subject = subject_of(plan.config) if generator is None else ClusterSubject(generator)
    execution = subject.execute(plan, run_dir, QuietProgress()).explained(choices)
    for warning in weak_passes(execution.checks) if execution.results.valid is True else ():
        warnings.warn(warning, WeakPassWarning, stacklevel=2)
    return run_of(execution.results, run_dir)
