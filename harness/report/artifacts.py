"""The files of a run directory that are made for people: the plot, the message trace and the page."""

from __future__ import annotations

from splitbrain.harness.record import store
from splitbrain.harness.run.execute import Execution


def present(execution: Execution) -> None:
    """Write the plot, the trace and the page of a finished run.

    Raises:
        SetupError: the directory cannot be written.
    """
    from splitbrain.harness.report import page, plot, trace  # noqa: PLC0415 - most seeds of a campaign are not stored

    run_dir = execution.run_dir
    plot.save(run_dir, execution.results, run_dir / store.PLOT)
    trace.save(run_dir, execution.plan, execution.results)
    page.save(run_dir)
