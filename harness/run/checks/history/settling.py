"""The check `settling`, which is only a note: the final reads may have failed because they came too early.

Some systems apply an operation after they have answered it. So the final reads wait for such delayed effects.
If the system cannot report that they are over, the length of that wait is a guess.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from splitbrain.harness.run.checks.base import Check, merged
from splitbrain.harness.store.check_kinds import check_kind

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "settling"


def evaluate(run: FinishedRun) -> Iterator[Check]:
    """Yield the note if the wait for delayed effects was a guess, and a check of the history is invalid."""
    waited_s = run.record.assumed_settle_s  # 0 if the wait was no guess
    if not waited_s:
        return
    # The checks of what clients saw: linearizability, that all nodes return the same data, and the workload's own.
    checkers = {call.name for call in run.components.checkers}
    history_checks = [
        check
        for check in run.checks
        if check.name in checkers
        or check_kind(check.name).has_model
        or check_kind(check.name).compares_final_reads
    ]
    if merged(history_checks) == "invalid":  # any of them is
        note = f"delayed effects were given {waited_s:g} s; if they may take longer, raise --settle"
        yield Check(CHECK, "valid", (note,))
