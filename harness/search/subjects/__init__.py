"""Subjects: the things under test, behind one interface.

    base           the interface `Subject`, with its input `Task` and its output `Result`
    prepare        the one way from settings to a plan; it uses `fitting` and `variation`
    cluster        a workload on a cluster of any kind; the subjects of async tests are in `harness.addons.asyncio`
    shrinking      shrinks a cluster's failure, and builds its timeline
    environment    the versions on which a repeatable run depends
    starved_runs   what the runs that the machine has starved mean for a verdict
    stored_failures  reports a failure whose worker is stopped before its task ends
    settings       resolves settings: flags override the file, then the test's decorator, then the defaults;
                   and `Setup`, through which an optional part adds a kind of subject

A `Config` describes any of them, and a `Plan` any of their runs. So run directories, sweeps, nightly suites and the
regression corpus are the same for all.
"""

from __future__ import annotations

import time

import msgspec

from splitbrain.checkers.validity import Validity
from splitbrain.harness import parts
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials.settings import give_named_variables
from splitbrain.harness.errors import DisagreementError
from splitbrain.harness.search.subjects.base import DISAGREEMENT, Result, Subject, Task, error_result


def subject_of(config: Config) -> Subject:
    """Return the subject that a configuration describes. Each kind is imported on demand, for a quick start."""
    if config.subject_kind.has_workload:
        from splitbrain.harness.search.subjects.cluster import ClusterSubject  # noqa: PLC0415

        return ClusterSubject()
    subject: Subject = parts.load("setup of async tests").setup_of(config).subject()
    return subject


def run_task(task: Task) -> Result:
    """Run one seed of any subject. An exception becomes an unknown result that names it."""
    started_s = time.monotonic()
    try:
        give_named_variables(task.config)
        result = subject_of(task.config).run(task)
    except DisagreementError as error:
        result = Result(
            task.seed,
            Validity.UNKNOWN,
            DISAGREEMENT,
            evidence=(str(error),),
            run_dir=error.run_dir,
            code="checkers-disagree",
        )
    except Exception as error:  # noqa: BLE001 - an error in one seed must not end the campaign
        result = error_result(task, f"{type(error).__name__}: {error}")
    wall_s = round(time.monotonic() - started_s, 3)
    return msgspec.structs.replace(result, wall_seconds=wall_s).labelled(task)
