"""The check `online`: the verdict of the checker that ran while the history was recorded (`--online`)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from splitbrain.checkers.linear.online import Online
from splitbrain.checkers.models import Register
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import Components
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.history.linearizable import details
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
    yield Check(CHECK, verdict.valid, tuple(lines), details(verdict), has_headline=True)


def checker_for(plan: Plan, components: Components) -> Online | None:
    """Return the checker that runs while the history is recorded; None without the setting `online`.

    Raises:
        ConfigError: the workload is not a register with only reads and writes.
    """
    if not plan.config.online:
        return None
    model = components.model
    if not isinstance(model, Register):
        raise ConfigError(
            f"--online checks only registers, and the workload {plan.config.workload} has none; remove "
            "--online"
        )
    unsupported = next((op.f for op in (*plan.ops, *plan.final) if op.f not in ("read", "write")), None)
    if unsupported is not None:
        raise ConfigError(
            f"--online checks only reads and writes, and the plan has {unsupported}; add --option cas=false, or "
            "remove --online"
        )
    return Online(model.start, silent_nil=not model.strict_nil, model=model.name)
