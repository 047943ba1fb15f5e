"""The check `online`: the verdict of the checker that ran while the history was recorded (`--online`)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.linearizable import details
from splitbrain.harness.store.ending import Reason

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "online"


def evaluate(run: FinishedRun) -> Iterator[Check]:
    checker = run.recorder.online
    if checker is None:
        return
    verdict = replace(checker.verdict(), checker=CHECK)
    lines = verdict.lines()
    if run.record.ended_by(Reason.ONLINE_CHECK):
        ended_s = run.recorder.ops[-1].time_ns / 1e9
        lines.append(
            f"  the run ended early, after {ended_s:.3f} s of the planned {run.config.time_limit_s:g} s"
        )
    yield Check(CHECK, verdict.valid, tuple(lines), details(verdict))
