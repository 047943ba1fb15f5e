"""Checks that a failure on a virtual cluster repeats, by running its plan a second time.

A virtual cluster runs real programs on virtual time, so it should be deterministic. A run is "exact" if the second run
has the same history and the same failure signature.
"""

from __future__ import annotations

import contextlib

from splitbrain.harness.errors import SetupError
from splitbrain.harness.record import divergence
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.run.rerun import Execute, rerun
from splitbrain.harness.subjects.environment import environment_of


def check(first: Execution, run: Execute | None = None, *, equals_original: bool = False) -> Execution:
    """Record in the results of the run `first` whether it is exact, and what it depends on; return the updated run.

    A replay that `equals_original` needs no further run.
    """
    try:
        differences = [] if equals_original else _differences(first, run)
        environment = environment_of(first.plan.config, first.results.facts)
    except KeyboardInterrupt:  # the first failure stands
        return first.revise(interrupted=True)
    facts = {"is_exact": not differences, "divergence": differences, "environment": environment}
    return first.revise(stored_facts=first.results.stored_facts | facts)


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
