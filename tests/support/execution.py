"""Runs a plan in a run directory."""

from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.run import execute as steps


def execute(plan, run_dir, progress, **options):
    return steps.execute(plan, resolve(plan.config), run_dir, progress, **options)
