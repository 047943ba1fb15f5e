"""Checks that a failure on a virtual cluster repeats, by running its plan a second time.

A virtual cluster runs real programs on virtual time, so it should be deterministic. A run is "exact" if the second run
has the same history and the same failure signature. If an exact run lost a change that ext4 would have kept, a third
run uses that crash model.
"""

from __future__ import annotations

import contextlib

from msgspec.structs import replace

from splitbrain.harness.errors import SetupError
from splitbrain.harness.record import divergence
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.run.rerun import Execute, rerun
from splitbrain.harness.subjects.environment import environment_of
from splitbrain.harness.verdict.disk import has_strict_only_loss


def check(first: Execution, run: Execute | None = None, *, equals_original: bool = False) -> Execution:
    """Record in the results of the run `first` whether it is exact, and what it depends on; return the updated run.

    A replay that `equals_original` needs no further run.
    """
    try:
        differences = [] if equals_original else _differences(first, run)
        environment = environment_of(first.plan.config, first.results.facts)
        may_need_strict = not (differences or equals_original) and has_strict_only_loss(first.checks)
        on_ext4 = _rerun_on_ext4(first, run) if may_need_strict else {}
    except KeyboardInterrupt:  # the first failure stands
        return first.revise(interrupted=True)
    facts = {"is_exact": not differences, "divergence": differences, "environment": environment}
    return first.revise(stored_facts=first.results.stored_facts | facts | on_ext4)


def _rerun_on_ext4(first: Execution, run: Execute | None) -> dict[str, bool]:
    """Return the fact `fails_on_ext4`; nothing if that run neither passes nor has the same failure."""
    plan = replace(first.plan, config=replace(first.plan.config, crash_model="ext4"))
    with contextlib.suppress(SetupError), rerun(plan, run=run) as attempt:
        results = attempt.execution.results
        if results.valid is True or results.signature == first.results.signature:
            return {"fails_on_ext4": results.valid is not True}
    return {}


def _differences(first: Execution, run: Execute | None) -> list[str]:
    """Describe how a second run differs."""
    with contextlib.ExitStack() as stack:
        try:
            second = stack.enter_context(rerun(first.plan, run=run)).execution
        except SetupError as error:
            return [f"the second run did not start: {error}"]
        if second.results.history_sha256 != first.results.history_sha256:
            difference = divergence.difference(
                *map(divergence.history_bytes, (first.run_dir, second.run_dir))
            )
        elif second.results.signature != first.results.signature:
            difference = f"the history is the same, but the result is: {second.results.signature or 'valid'}"
        else:
            return []
        return [
            difference,
            *divergence.first_divergence(first.run_dir, second.run_dir),
            divergence.likely_source(first.results.facts, second.results.facts),
        ]
