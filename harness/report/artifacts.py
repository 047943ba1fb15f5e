"""The files of a run directory that are made for people: the plot, the message trace and the page."""

from __future__ import annotations

from dataclasses import replace

from splitbrain.harness.run.execute import Execution
from splitbrain.harness.store import files


def present(execution: Execution) -> Execution:
    """Write the plot, the trace and the page of a finished run, and return it with the timeline in its report.

    Raises:
        SetupError: the directory cannot be written.
    """
    from splitbrain.harness.report import page, plot, trace  # noqa: PLC0415 - most seeds of a campaign are not stored
    from splitbrain.harness.report.timeline import excerpt  # noqa: PLC0415

    run_dir = execution.run_dir
    if (failure := execution.results.failure) is not None:
        execution = replace(execution, timeline=excerpt.read(run_dir, failure).section()).revise()
    plot.save(run_dir, execution.results, run_dir / files.PLOT)
    trace.save(run_dir, execution.plan, execution.results)
    page.save(run_dir)
    return execution
