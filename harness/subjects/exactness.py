"""Checks that a failure on a virtual cluster repeats, by running its plan a second time.

A virtual cluster runs real programs on virtual time, so it should be deterministic. A run is "exact" if the second run
has the same history and the same failure signature.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.errors import SetupError
from splitbrain.harness.record import divergence, store
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.verdict import report


def check(
    first: Execution, run_again: Callable[[Path], Execution], original_sha256: str | None = None
) -> Execution:
    """Record in the results of the run `first` whether it is exact, and return the updated run.

    If `first` is a replay, `original_sha256` is the digest of the original history. If they match, no run is needed.
    """
    try:
        differences = (
            [] if first.results.history_sha256 == original_sha256 else _differences(first, run_again)
        )
    except KeyboardInterrupt:  # while the second run was set up or checked; the first failure stands
        differences = None
    if differences is None:
        results = replace(first.results, interrupted=True)
    else:
        results = replace(
            first.results,
            facts=first.results.facts | {"is_exact": not differences, "divergence": differences},
        )
    text = report.text(results, first.checks)
    store.seal(first.run_dir, results, text)
    return dataclasses.replace(first, results=results, report=text)


def _differences(first: Execution, run_again: Callable[[Path], Execution]) -> list[str] | None:
    """Describe how a second run differs; return None if the user interrupts it."""
    with scratch.temporary("repeat") as directory:
        try:
            second = run_again(store.create(Path(directory), first.plan))
        except SetupError as error:
            return [f"the second run did not start: {error}"]
        if second.results.interrupted:
            return None
        if second.results.history_sha256 != first.results.history_sha256:
            difference = divergence.difference(
                *map(divergence.history_bytes, (first.run_dir, second.run_dir))
            )
        elif second.results.signature != first.results.signature:
            difference = f"the history is the same, but the result is: {second.results.signature or 'valid'}"
        else:
            return []
        return [difference, *divergence.explain(first.run_dir, second.run_dir)]
